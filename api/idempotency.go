package api

import (
	"errors"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxRecordedMessage is the maximum length, in bytes, of an error message that is stored for
// retries of a request.
const maxRecordedMessage = 512

// reconcileIdempotent makes the response to a write consistent with other attempts that use the
// same Idempotency-Key.
//
// The state machine deduplicates commands, but a handler may respond after only reading data,
// without proposing a command. Such a response can be wrong in two ways: an earlier attempt may
// already have changed the data, or a delayed attempt may still take effect later.
func (p *Parts) reconcileIdempotent(req *wire.Request, segments []string, resp *wire.Response, failure error) (*wire.Response, error) {
	reused := fault.Is(failure, fault.KeyReused)
	proposed := req.Proposed() && !errors.Is(failure, cluster.ErrNotProposed)
	// If a request succeeds without proposing a command, assume that its route does not support
	// idempotency keys, as is the case for sign-in. The exception is the application data route,
	// which always supports them.
	hasOutcome := proposed && !reused
	ignoresKeys := failure == nil && req.Route != route.Data
	if !isDefinitive(failure) || hasOutcome || ignoresKeys {
		return resp, failure
	}
	key, ok, err := req.IdempotencyKey(0)
	if !isDefinitive(err) { // The request body could not be read, so the request cannot be compared with earlier attempts.
		return nil, err
	}
	if !ok {
		return resp, failure
	}
	app, known := p.outcomeApp(req, segments, failure)
	if reused {
		return p.replayNoOp(req, app, key.ForNoOp(), failure)
	}
	if known {
		firstErr := p.recordNoOp(req, app, key.ForNoOp(), failure)
		switch {
		case fault.CodeOf(firstErr) == fault.CodeOf(failure):
			return resp, failure
		case firstErr == nil:
			return replayedSuccess(req), nil
		case !fault.Is(firstErr, fault.KeyReused):
			return nil, firstErr
		}
	}
	if failure == nil {
		return resp, nil
	}
	// Check whether an earlier attempt of this request succeeded. The current attempt may have
	// failed only because the earlier one already created or deleted the entity.
	succeeded, err := cluster.Succeeded(req.Context(), p.Node, app, key.Key, key.Fingerprint, command.RequestID{})
	if err != nil {
		return nil, err
	}
	if !succeeded {
		return nil, failure
	}
	if req.Route != route.Data || req.App == nil {
		return replayedSuccess(req), nil
	}
	rec, _, err := cluster.Recorded(req.Context(), p.Node, app, key.Key, key.Fingerprint, command.RequestID{})
	if err != nil {
		return nil, err
	}
	return p.Replay(req, &rec)
}

// isDefinitive reports whether failure is a final result that clients do not retry. A nil error is
// definitive.
func isDefinitive(failure error) bool {
	f := fault.ClientError(failure)
	return failure == nil || (f != nil && f.Code != fault.TooManyRequests && f.Code != fault.RequestTimeout)
}

// outcomeApp returns the application in which to store a request's result for idempotent retries.
// The boolean result reports whether the caller either belongs to that application or is authorized
// to make the request. Results must not be stored for other callers, who could otherwise fill the
// disk.
func (p *Parts) outcomeApp(req *wire.Request, segments []string, failure error) (_ entity.AppID, known bool) {
	caller := req.Principal
	if req.App != nil {
		return req.App.Number, caller.App == req.App.ID || req.Access.May(auth.OpOf(req.Method()), req.Segments())
	}
	if isApplicationPath(segments) { // The path names an application that does not exist.
		return entity.Management, false
	}
	if named := p.tables.top.find(segments).neededApplication(req.Method(), segments); named != nil {
		if app, _, err := p.resolve(req.Context(), named); err == nil {
			access, err := p.Access(req.Context(), caller, app)
			return app.Number, err == nil && access.Everything()
		}
	}
	manages := caller.Kind == auth.Admin || caller.Kind == auth.OrgClient || caller.Kind == auth.Superuser || (caller.Kind == auth.APIKey && caller.Key.FullAccess)
	return entity.Management, manages && req.Route != "" && !fault.Is(failure, fault.Unauthorized)
}

// recordNoOp records the result of a request that completed without proposing a command. If an
// earlier attempt was already recorded, it returns that attempt's result instead; nil means
// success. It returns a KeyReused error if a command has already used the idempotency key.
func (p *Parts) recordNoOp(req *wire.Request, app entity.AppID, key wire.IdempotencyKey, failure error) error {
	var op command.RecordNoOp
	if f := fault.ClientError(failure); f != nil {
		op.Code = f.Code
		op.Message = fault.Ellipsize(f.Message, maxRecordedMessage)
		op.Property = f.Property
	}
	_, err := cluster.Run(req.Context(), p.Node, command.Unrestricted(), command.Command{
		App: app, Request: key.Command, Idempotent: &command.Idempotent{Key: key.Key, Fingerprint: key.Fingerprint}, Op: op,
	})
	return err
}

// replayNoOp handles a request whose idempotency key is already in use. If recordNoOp recorded an
// earlier attempt of the same request, replayNoOp returns that attempt's result. Otherwise it
// returns the KeyReused error that the caller passed in.
func (p *Parts) replayNoOp(req *wire.Request, app entity.AppID, key wire.IdempotencyKey, reused error) (*wire.Response, error) {
	rec, found, err := cluster.Recorded(req.Context(), p.Node, app, key.Key, key.Fingerprint, command.RequestID{})
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, reused
	}
	if rec.Outcome.Fault != nil {
		return nil, rec.Outcome.Fault
	}
	return replayedSuccess(req), nil
}

// replayedSuccess returns the response for a request whose earlier attempt succeeded. The response
// says that it does not include the result.
func replayedSuccess(req *wire.Request) *wire.Response {
	if req.App == nil {
		return wire.Management(req.Action()).Field("status", "ok").Truncated()
	}
	return req.Root().Truncated()
}
