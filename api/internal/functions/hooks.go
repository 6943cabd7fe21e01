package functions

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/document"
	"github.com/trellisdb/trellis/api/internal/fairshare"
	"github.com/trellisdb/trellis/api/internal/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/validation"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

const (
	hookCPU         = 100 * time.Millisecond // limit for one run of a hook
	requestHookCPU  = time.Second            // limit for all runs of one request
	hookTimeout     = 15 * time.Second       // applies only if the write has no deadline
	maxHookRecords  = 20                     // log records of one request, excluding a failure
	hookResultBytes = 64 << 20               // total size of the large results that wait for conversion on a node
	smallConversion = 8 << 10                // size of the largest conversion without a slot, in bytes
)

// hookRunner runs the hooks of one request, or of one attempt of a mutation. Each run has a fresh
// instance and no operations on data.
type hookRunner struct {
	s      *Service
	app    *wire.Application
	caller caller
	cpu    time.Duration // total of all runs so far
	logged int           // number of log records so far
}

// run runs the hook f on one version. If it fails, cause is the original error and err is the error
// for the client. If the deployment has been replaced, both are errReplaced.
func (h *hookRunner) run(ctx context.Context, d *deployed, f *entity.Function, typ string, v *command.HookVersion) (result validation.HookResult, cause, err error) {
	limits := &runtime{cpu: min(hookCPU, requestHookCPU-h.cpu), maxResult: command.MaxEntity + 64<<10, ops: []map[string]hostOp{callOps}}
	args, err := h.args(ctx, typ, v)
	if err != nil {
		return result, err, err
	}
	r := h.s.newRunWith(limits, h.app, d, f, h.caller, args)
	r.omitRecord = h.omitRecord
	cause = sandbox.ErrCPU
	if r.runtime.cpu > 0 {
		cause = r.execute(ctx)
	}
	if r.guest != nil {
		h.cpu += r.guest.CPU()
	}
	var replacement []json.RawMessage
	switch {
	case errors.Is(cause, errReplaced), errors.Is(cause, sandbox.ErrClosed):
		return result, errReplaced, errReplaced
	case errors.Is(cause, sandbox.ErrCPU) && r.runtime.cpu < hookCPU:
		cause = exceeded("the hooks of one request exceeded their CPU time limit of %v; write fewer entities per request", requestHookCPU)
	case errors.Is(cause, sandbox.ErrCPU):
		cause = exceeded("the hook exceeded its CPU time limit of %v", hookCPU)
	case cause != nil:
	case r.result.Rejected:
		result = validation.HookResult{Rejected: true, Reason: r.result.Reason, Message: r.result.Message}
	case json.Unmarshal(r.result.JSON, &replacement) != nil || len(replacement) > 1:
		cause = sandbox.ErrMisuse
	case len(replacement) == 1:
		result.Replacement, cause = replacement[0], h.check(ctx, f.Collection, v, replacement[0])
	}
	if err = r.finish(r.result, cause); cause == nil {
		return result, nil, nil
	}
	if fault.Is(err, fault.Overloaded) {
		err = wire.InRun(r.record.ID, err)
	}
	return result, cause, err
}

// check calls [checkReplacement] within the limits on memory.
func (h *hookRunner) check(ctx context.Context, collection string, v *command.HookVersion, replacement []byte) error {
	if size := len(replacement); size > storage.FreeValueBytes { // The run no longer pays for its result.
		client := fairshare.ID(h.app.ID)
		if !h.s.hookResults.Take(client, int64(size)) {
			return fault.New(fault.Overloaded, "not enough memory for the result of the hook; retry later")
		}
		defer h.s.hookResults.Release(client, int64(size))
	}
	return h.convert(ctx, len(v.Entity)+len(v.Former)+len(replacement), func() error { return checkReplacement(collection, v, replacement) })
}

// checkReplacement returns a failure if a hook returned a value that is invalid regardless of the
// collection's settings. A repeated name is not a failure of the hook, because the caller chooses
// the spellings of its input. It only rejects the write.
func checkReplacement(collection string, v *command.HookVersion, replacement []byte) error {
	patch, err := validation.HookPatch(collection, v, replacement)
	if errors.Is(err, document.ErrDuplicateName) {
		return nil
	}
	if err == nil && patch != nil {
		err = model.CheckHookPatch(nil, collection, &entity.Settings{}, patch, false)
	}
	if f := fault.ClientError(err); f != nil {
		const usage = "A hook must return nothing to accept the write, return an object such as { ...entity, text } to change it, or throw a Rejection"
		return &failure{message: fmt.Sprintf("the hook returned an invalid value: %s. %s", f.Message, usage)}
	}
	return err
}

// omitRecord keeps a bulk write from evicting the application's log. It keeps the first run, a
// limited number of runs with output or a rejection, and the failure that aborts the request.
func (h *hookRunner) omitRecord(rec *logRecord) bool {
	silent := rec.Outcome == "ok" && len(rec.Console) == 0
	switch {
	case rec.Outcome != "ok" && rec.Outcome != "rejected":
		return false
	case h.logged == maxHookRecords, silent && h.logged > 0:
		return true
	}
	if h.logged++; h.logged == maxHookRecords {
		rec.Console = append(rec.Console, consoleLine{"warn", "further runs of hooks in this request are logged only if they fail"})
	}
	return false
}

// convert calls f, which converts size bytes to or from JavaScript. A large conversion waits for a
// slot, because it takes many times that size.
func (h *hookRunner) convert(ctx context.Context, size int, f func() error) error {
	if size > smallConversion {
		client := fairshare.ID(h.app.ID)
		if !h.s.converting.Enter(ctx, client, 1) {
			return fault.New(fault.Overloaded, "too many large entities are waiting for hooks; retry later")
		}
		defer h.s.converting.Leave(client, 1)
	}
	return f()
}

// args returns the two versions that a hook sees.
func (h *hookRunner) args(ctx context.Context, typ string, v *command.HookVersion) ([]byte, error) {
	var next, former []byte
	err := h.convert(ctx, len(v.Entity)+len(v.Former), func() (err error) {
		next, former, err = validation.HookVersions(v)
		return err
	})
	if err != nil {
		return nil, err
	}
	render := func(properties []byte) []byte {
		if len(properties) == 0 {
			return []byte("null")
		}
		return wire.AppendSystem(nil, &entity.Entity{ID: v.ID, Created: v.Created, Modified: v.Modified, JSON: properties}, typ)
	}
	return fmt.Appendf(nil, `{"entity":%s,"former":%s}`, render(next), render(former)), nil
}

// hookSession runs hooks for writes that do not come from a mutation.
type hookSession struct {
	runner hookRunner
	number entity.AppID
}

// NewSession implements [validation.Hooks].
func (s *Service) NewSession(app entity.AppID) validation.HookSession {
	return &hookSession{runner: hookRunner{s: s}, number: app}
}

// Run implements [validation.HookSession].
func (h *hookSession) Run(ctx context.Context, call *validation.HookCall, yield func(validation.HookResult) bool) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, hookTimeout)
		defer cancel()
	}
	s := h.runner.s
	app, err := s.parts.Directory.ApplicationByNumber(ctx, h.number)
	if err != nil {
		return err
	}
	h.runner.app = &app.Application
	if err := s.checkEnabled(ctx, h.runner.app); err != nil {
		return err
	}
	if err := h.identify(ctx, call.By); err != nil {
		return err
	}
	d, err := h.deployment(ctx, call.Deployment)
	if err != nil {
		return err
	}
	f := d.manifest.Function(call.Function)
	if f == nil || f.Kind != entity.FunctionBefore {
		return fmt.Errorf("deployment %d has no hook %s", d.number, call.Function)
	}
	typ, err := s.parts.Data.Type(call.Collection)
	if err != nil {
		return err
	}
	for i := range call.Versions {
		result, _, err := h.runner.run(ctx, d, f, typ.Name, &call.Versions[i])
		if errors.Is(err, errReplaced) {
			return validation.ErrDeploymentChanged
		}
		if err != nil || !yield(result) {
			return err
		}
	}
	return nil
}

// identify sets the caller that the hooks see.
func (h *hookSession) identify(ctx context.Context, by command.Caller) error {
	switch c := &h.runner.caller; {
	case !by.SubjectToRules:
		*c = adminCaller()
	case by.User.IsZero():
		*c = guestCaller()
	case by.User != c.User:
		account, err := h.runner.s.parts.Directory.FindAccount(ctx, h.number, by.User.String())
		if err != nil {
			return err
		}
		if account == nil {
			return fault.New(fault.Unauthorized, "the user of this request no longer exists")
		}
		*c = userCaller(by.User, account.Username)
	}
	return nil
}

// deployment returns the deployment with the given number, which the leader has already applied.
func (h *hookSession) deployment(ctx context.Context, number uint64) (d *deployed, err error) {
	s := h.runner.s
	read := func(v *storage.View) (err error) {
		d, err = s.programs.get(v, h.runner.app)
		return err
	}
	if err = cluster.Read(ctx, s.parts.Cluster, h.number, read); err == nil && d.number < number {
		// The deployment is newer than the request, and this replica has not applied it yet.
		err = cluster.Read(entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()}), s.parts.Cluster, h.number, read)
	}
	if err == nil && d.number != number {
		err = validation.ErrDeploymentChanged
	}
	return d, err
}
