package history

import (
	"bytes"
	"context"
	_ "embed" // for FunctionsModule
	"encoding/json"
	"fmt"
	"net/http"
)

// FunctionsModule is the ES module that must be deployed to every application if
// Config.FunctionClients is positive, and for [ConstraintWorkload] and [EffectWorkload].
//
//go:embed functions.js
var FunctionsModule string

// functionPath returns the path segments, relative to the application, that call a function.
func functionPath(name string) []string { return []string{"_functions", name} }

func mustMarshal(v any) []byte {
	text, err := json.Marshal(v)
	if err != nil {
		panic(fmt.Sprintf("marshal request body: %v", err)) // Strings and numbers can always be encoded.
	}
	return text
}

// decodeResult decodes the result of a function into out, and reports whether the call succeeded.
func (r response) decodeResult(out any) bool {
	envelope := struct{ Data json.RawMessage }{}
	return r.status == http.StatusOK && json.Unmarshal(r.body, &envelope) == nil && json.Unmarshal(envelope.Data, out) == nil
}

// isRejection reports whether a function threw a Rejection with the given reason.
func (r response) isRejection(reason string) bool {
	var problem struct{ Error, Reason string }
	return r.status == http.StatusBadRequest && json.Unmarshal(r.body, &problem) == nil && problem.Error == "rejected" && problem.Reason == reason
}

// isException reports whether a function failed for a reason other than a time limit. A run can
// exceed a time limit on a paused node, but the functions in FunctionsModule throw only if they
// read inconsistent data.
func (r response) isException() bool {
	var problem struct {
		Error       string
		Description json.RawMessage `json:"error_description"`
	}
	return json.Unmarshal(r.body, &problem) == nil && problem.Error == "function_failed" && !bytes.Contains(problem.Description, []byte("time limit"))
}

// randomFunctionCall reads a key through a query, or writes it through a mutation. The operation
// becomes part of the same history as the plain requests of other clients.
func (s *session) randomFunctionCall(ctx context.Context) {
	k := s.recorder.keys.pick(s.rng)
	args := map[string]any{"collection": s.recorder.cfg.Collection, "name": k.name}
	app := s.recorder.cfg.Apps[k.app]
	kind := Kind(s.rng.IntN(int(Delete) + 1))
	if kind == Read {
		op := Op{Client: s.id, Node: s.node, Key: k.String(), Kind: Read, Attempts: 1, Call: s.recorder.Now()}
		resp := s.roundTrip(s.target(k.app).Request(http.MethodPost, app.Path(functionPath("read")...), mustMarshal(args)))
		op.Return = s.recorder.Now()
		if resp.retryable() {
			s.sleep(ctx)
		} else if s.applyFunctionResponse(&op, k.name, resp) {
			s.ops = append(s.ops, op)
		}
		return
	}
	op := s.newWrite(k, kind)
	args["kind"] = kind.String()
	if kind != Delete {
		args["entity"] = entityOf(k.name, op.Value)
	}
	if resp, responded := s.send(ctx, &op, k.app, http.MethodPost, app.Path(functionPath("write")...), mustMarshal(args)); responded {
		s.applyFunctionResponse(&op, k.name, resp)
	}
	s.recordWrite(op, k)
}

// applyFunctionResponse sets the outcome of op, and reports whether the response is valid. Unlike a
// plain write, a retried mutation must return its original result.
func (s *session) applyFunctionResponse(op *Op, name string, resp response) bool {
	alreadyExists := op.Kind == Create && resp.isRejection("exists")
	alreadyDeleted := op.Kind == Delete && resp.isRejection("missing")
	if alreadyExists || alreadyDeleted {
		op.Outcome = Rejected
		return true
	}
	var result json.RawMessage
	valid := resp.decodeResult(&result)
	if valid && op.Kind == Read && string(result) == "null" {
		op.Outcome, op.Value = Done, Absent
		return true
	}
	e, err := parseEntity(result)
	writesValue := op.Kind == Create || op.Kind == Update
	isExpected := e.Name == name && (!writesValue || e.Value == op.Value)
	if err != nil || !valid || !isExpected {
		s.addViolation("%s of %s through a function returned status %d: %.300q", op.Kind, op.Key, resp.status, resp.body)
		return false
	}
	op.Outcome, op.Value = Done, e.Value
	return true
}
