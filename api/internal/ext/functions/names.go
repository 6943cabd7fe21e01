package functions

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/spelling"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file applies package spelling to the writes and the queries of an application's code.

// ambiguous is the reason of the Rejection for a [spelling.Conflict].
const ambiguous = "ambiguous_property"

// rejectionOf converts a [*spelling.Conflict] in a write to a *hookRejection, and returns any other
// error unchanged.
func rejectionOf(collection string, err error) error {
	c, isConflict := errors.AsType[*spelling.Conflict](err)
	if !isConflict {
		return err
	}
	message := fmt.Sprintf("property %.100q of the input must be declared in the schema of collection %s, because %s; "+
		"queries could otherwise find values that the application's code has missed", c.Path, collection, c.Problem)
	if c.Problem == spelling.Misspelled {
		message = fmt.Sprintf("property %.100q must be spelled and nested as the settings of collection %s declare it", c.Path, collection)
	}
	return &hookRejection{ambiguous, message, fault.Truncate(c.Path, fault.MaxProperty)}
}

// undeclaredInput returns the part of the run's input that it cannot store without a declaration.
// Only the run's goroutine may call it.
func (r *run) undeclaredInput() (_ *spelling.Input, err error) {
	if r.isExamined {
		return r.undeclared, nil
	}
	input := r.args
	switch r.function.Kind {
	case entity.FunctionMutation, entity.FunctionAction:
	case entity.FunctionEndpoint:
		input, err = endpointInput(r.args)
	default:
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	r.undeclared, err = r.deployment.names.Load().InputOf(input, func() (*model.Paths, error) {
		paths := model.SchemaPaths(r.function.Args)
		return paths, r.guest.Charge(int64(paths.Size * model.BytesPerStep))
	}, false)
	r.isExamined = err == nil
	return r.undeclared, err
}

// endpointInput returns a JSON object with the JSON body of a request, as text, and with the names
// in its query and its form. The argument is a result of [requestFilter.describe].
func endpointInput(described []byte) ([]byte, error) {
	var request struct {
		URL     string
		Headers [][2]string
		Body    []byte
	}
	if err := json.Unmarshal(described, &request); err != nil {
		return nil, err
	}
	var input jsontext.Builder
	_, form, _ := strings.Cut(request.URL, "?")
	body := bytes.TrimLeft(request.Body, "\ufeff \t\r\n")
	if bytes.HasPrefix(body, []byte("{")) || bytes.HasPrefix(body, []byte("[")) {
		input.Name("body").Raw(model.Quote(string(body)))
	}
	for _, header := range request.Headers {
		if header[0] == "content-type" && strings.Contains(strings.ToLower(header[1]), "form-urlencoded") {
			form += "&" + string(body)
			break
		}
	}
	for pair := range strings.SplitSeq(form, "&") {
		name, _, _ := strings.Cut(pair, "=")
		input.Name(wire.DecodeParam(name)).Null()
	}
	for _, match := range partNames.FindAllSubmatch(body, -1) {
		input.Name(string(match[1])).Null()
	}
	return input.Finish(), nil
}

// partNames matches the names of the parts of a multipart form.
var partNames = regexp.MustCompile(`name="([^"\r\n]{1,512})"`)

// checkNames rejects a write that a hook has accepted, if it stores an undeclared part of the
// input.
func (h *hookRunner) checkNames(ctx context.Context, r *run, v *command.HookVersion, result *validation.HookResult) error {
	isFromCode := h.isNested || ctx.Value(actionKey{}) != nil // The code's own input has been checked.
	if len(v.Entity) == 0 || isFromCode {
		return nil
	}
	check := func(lenient bool) error {
		return fairshare.BudgetOf(ctx).Compute(ctx, len(v.Entity)+len(v.Former), func() error {
			return rejectionOf(r.function.Collection, r.checkHooked(v, result.Patch, lenient))
		})
	}
	err := check(false)
	if !errors.As(err, new(*hookRejection)) {
		return err
	}
	// Administrators and Usergrid's clients can use any form that the hook cannot have missed.
	isOwned, ownedErr := h.service.parts.Directory.Owned(ctx, h.app.Application, h.app.Number)
	if ownedErr != nil {
		return ownedErr
	}
	if h.caller.Admin || !isOwned {
		err = check(true)
	}
	rejected, isRejected := errors.AsType[*hookRejection](err)
	if !isRejected {
		return err
	}
	*result = validation.HookResult{Rejected: true, Reason: rejected.reason, Message: rejected.message, Property: rejected.property}
	r.result = &command.FunctionResult{Rejected: true, Reason: rejected.reason, Message: rejected.message} // for the log
	return nil
}

// checkHooked returns the [*spelling.Conflict] of a write and its hook's patch, which may be nil.
func (r *run) checkHooked(v *command.HookVersion, patch []byte, lenient bool) (err error) {
	names := r.deployment.names.Load()
	sent := v.Entity
	if len(v.Former) > 0 {
		sent = difference(v.Former, sent)
	}
	if lenient { // The hook has seen these names in its own spelling.
		sent, err = names.Respell(sent, r.hooked, nil)
	}
	if err != nil {
		return err
	}
	input, err := names.InputOf(sent, r.hooked, lenient)
	if err != nil || input == nil {
		return err
	}
	if patch != nil {
		sent, err = new(jsontext.Merger).Merge(sent, patch, nil)
	}
	if err != nil {
		return err
	}
	return input.Check(sent, r.hooked)
}

// checkInput returns a *hookRejection if an operation stores an undeclared part of the run's input.
func (tx *transaction) checkInput(c *collection, root command.Op) error {
	input, err := tx.run.undeclaredInput()
	if err != nil || input == nil {
		return err
	}
	for op := range command.All(root) {
		_, objects := writtenBy(op)
		for _, object := range objects {
			if err := input.Check(object, tx.declared(c)); err != nil {
				return rejectionOf(c.Collection, err)
			}
		}
	}
	return nil
}

// respellResults spells the top-level names that a query has read as the code reads them.
func (tx *transaction) respellResults(c *collection, q *ql.Query, result *entities.Result) (err error) {
	paths := slices.DeleteFunc(q.Properties(), cond.IsSystem)
	for i := 0; i < len(result.Entities) && len(paths) > 0 && err == nil; i++ {
		e := &result.Entities[i]
		e.JSON, err = tx.run.deployment.names.Load().Respell(e.JSON, tx.declared(c), paths)
	}
	return err
}

// declared returns the declared paths of a collection in the transaction's view.
func (tx *transaction) declared(c *collection) spelling.Declared {
	return func() (*model.Paths, error) {
		if c.writer == nil {
			if _, err := tx.writerOf(c); err != nil {
				return nil, err
			}
		}
		return c.writer.Paths, nil
	}
}

// respelled returns the argument of a hook or a trigger, in whose entities the top-level names are
// spelled as the code reads them. Clients can choose another case if the collection declares none.
func (r *run) respelled(declared spelling.Declared) ([]byte, error) {
	var args jsontext.Builder
	for m := range jsontext.Members(r.args) {
		start := 0
		if jsontext.First(m.Value) == '[' { // See withNumbers.
			start = 1
		}
		end := start + jsontext.ValueEnd(m.Value[start:])
		version, err := r.deployment.names.Load().Respell(m.Value[start:end], declared, nil)
		if err != nil {
			return nil, err
		}
		args.Key(m.Key).Raw(slices.Concat(m.Value[:start], version, m.Value[end:]))
	}
	return args.Finish(), nil
}

// input returns the arguments that the handler receives.
func (r *run) input() ([]byte, error) {
	switch r.function.Kind {
	case entity.FunctionBefore:
		return r.respelled(func() (paths *model.Paths, err error) {
			blockErr := r.guest.Block(func() { paths, err = r.hooked() })
			return paths, cmp.Or(blockErr, err)
		})
	case entity.FunctionAfter:
		c, err := r.tx.collection(r.function.Collection)
		if err != nil {
			return nil, err
		}
		return r.respelled(r.tx.declared(c))
	case entity.FunctionQuery, entity.FunctionMutation, entity.FunctionAction:
		name, expected := r.deployment.names.Load().Misspelled(r.args)
		if name != "" {
			const format = "invalid arguments for function %s: %.100q must be spelled %.100q, as in the application's code"
			return nil, callError{fault.New(fault.IllegalArgument, format, r.function.Name, name, expected).WithProperty(name)}
		}
	}
	return r.args, nil
}
