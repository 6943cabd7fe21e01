package functions

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/ext/functions/spelling"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	hookCPU         = 100 * time.Millisecond // limit for one run of a hook, excluding [inputCPU]
	requestHookCPU  = time.Second            // limit for all runs of one request, excluding [inputCPU]
	requestSetupCPU = 4 * time.Second        // limit for the top-level code that those runs repeat
	hookTimeout     = 15 * time.Second       // applies only if the write has no deadline
	maxHookRecords  = 20                     // log records of one request, excluding a failure
)

// hookRunner runs the hooks of one request, or of one attempt of a mutation. Each run has a fresh
// instance and no operations on data.
type hookRunner struct {
	service *Service
	app     *wire.Application
	caller  caller
	cpu     time.Duration // total of all runs so far
	setup   time.Duration // total of [sandbox.Run.SetupCPU] so far
	input   int           // size of all versions so far, in bytes
	logged  int           // number of log records so far

	isNested    bool // whether the hooks run for the writes of a mutation
	isImport    bool // see [validation.HookCall.IsImport]
	isExhausted bool // whether the runs have exceeded a limit of the whole request
}

// run runs the hook f on one version. If it fails, cause is the original error and err is the error
// for the client. If the deployment has been replaced, both are errReplaced. The context must have
// a budget, to which the caller must charge the patch.
func (h *hookRunner) run(ctx context.Context, d *deployed, f *entity.Function, typ string, v *command.HookVersion, declared spelling.Declared) (result validation.HookResult, cause, err error) {
	numbers := hookNumbers{offered: v.Numbers}
	// The arguments, and the write that waits for the hook, each hold copies of the versions.
	budget := fairshare.BudgetOf(ctx)
	size := len(v.Entity) + len(v.Former)
	memory := budget.Reservation(storage.FreeValueBytes)
	defer memory.Release()
	if err := memory.Grow(ctx, 3*size); err != nil {
		return result, err, err
	}
	var args []byte
	err = budget.Compute(ctx, size, func() (err error) {
		args, err = hookArgs(typ, v)
		return err
	})
	if err != nil {
		return result, err, err
	}
	h.input += size
	runCPU := hookCPU + inputCPU(size)
	limits := &runtime{cpu: min(runCPU, requestHookCPU+inputCPU(h.input)-h.cpu), maxResult: command.MaxEntity + 64<<10, ops: []map[string]hostOp{callOps, {"number": numbers.serve}}}
	r := h.service.newRunWith(limits, h.app, d, f, h.caller, args)
	defer r.release()
	r.omitRecord = h.omitRecord
	r.hooked = declared
	cause = sandbox.ErrCPU
	if r.runtime.cpu > 0 {
		cause = r.execute(ctx)
	}
	if r.guest != nil {
		h.cpu += r.guest.CPU()
		h.setup += r.guest.SetupCPU()
	}
	r.args = nil
	switch {
	case errors.Is(cause, errReplaced), errors.Is(cause, sandbox.ErrClosed):
		return result, errReplaced, errReplaced
	case errors.Is(cause, sandbox.ErrCPU) && r.runtime.cpu < runCPU:
		h.isExhausted = true
		cause = exceeded("the hooks of one request exceeded their CPU time limit of %v plus the allowance for their input; write fewer entities per request", requestHookCPU)
	case errors.Is(cause, sandbox.ErrCPU):
		cause = exceeded("the hook exceeded its CPU time limit of %v plus %v for its input", hookCPU, inputCPU(size).Round(time.Millisecond))
	case cause != nil:
	case h.setup > requestSetupCPU:
		h.isExhausted = true
		cause = exceeded("the top-level code runs before each hook because it uses random values, and exceeded its CPU time limit of %v per request; move that use into a handler, or write fewer entities per request", requestSetupCPU)
	case r.result.Rejected:
		result = validation.HookResult{Rejected: true, Reason: r.result.Reason, Message: r.result.Message, Property: r.result.Property}
	default:
		result, cause = h.resultOf(ctx, f.Collection, v, r.result.JSON, numbers.read...)
		r.result.JSON = nil
		if cause == nil && result.Invalid == nil {
			cause = h.checkNames(ctx, r, v, &result)
		}
	}
	if err = r.finish(r.result, cause); cause == nil {
		result.Numbers = numbers.read
		return result, nil, nil
	}
	if fault.Is(err, fault.Overloaded) {
		err = wire.InRun(r.record.ID, err)
	}
	return result, cause, err
}

// resultOf converts the list of at most one replacement that a hook returned. It returns a failure
// if the replacement is invalid regardless of the collection's settings. A repeated name only
// rejects the write, because the caller chooses the spellings of its input. The replacement may
// repeat the sequence numbers that the hook has read.
func (h *hookRunner) resultOf(ctx context.Context, collection string, v *command.HookVersion, list []byte, read ...command.SequenceNumber) (result validation.HookResult, err error) {
	if jsontext.First(list) != '[' {
		return result, sandbox.ErrMisuse
	}
	var replacement []byte
	for element := range jsontext.Elements(list) {
		if replacement != nil {
			return result, sandbox.ErrMisuse
		}
		replacement = element
	}
	if replacement == nil {
		return result, nil
	}
	err = fairshare.BudgetOf(ctx).Compute(ctx, len(v.Entity)+len(v.Former)+len(replacement), func() error {
		patch, err := validation.HookPatch(collection, v, replacement)
		patch = withoutNumbers(patch, read)
		if err != nil {
			return err
		}
		if patch != nil {
			if err := model.CheckHookPatch(nil, collection, &entity.Settings{}, patch, false); err != nil {
				return err
			}
		}
		result.Patch = patch
		return nil
	})
	clientErr := fault.ClientError(err)
	switch {
	case errors.Is(err, document.ErrDuplicateName):
		result.Invalid, err = clientErr, nil
	case clientErr != nil:
		const usage = "A hook must return nothing to accept the write, return an object such as { ...entity, text } to change it, or throw a Rejection"
		err = &failure{message: fmt.Sprintf("the hook returned an invalid value: %s. %s", clientErr.Message, usage)}
	}
	return result, err
}

// omitRecord keeps a bulk write from evicting the application's log. It keeps the first run, a
// limited number of runs with output or a rejection, and the failure that aborts the request.
func (h *hookRunner) omitRecord(rec *logRecord) bool {
	silent := rec.Outcome == "ok" && len(rec.Console) == 0
	switch {
	case rec.Outcome == "failed" && h.isImport && !h.isExhausted: // The import reports the row.
		if h.logged == maxHookRecords {
			return true
		}
	case rec.Outcome != "ok" && rec.Outcome != "rejected":
		return false
	case h.logged == maxHookRecords, silent && h.logged > 0:
		return true
	}
	h.logged++
	if h.logged == maxHookRecords {
		rec.Console = append(rec.Console, consoleLine{"warn", "further runs of hooks in this request are logged only if they fail"})
	}
	return false
}

// hookArgs returns the two versions that a hook sees.
func hookArgs(typ string, v *command.HookVersion) ([]byte, error) {
	next, former, err := validation.HookVersions(v)
	if err != nil {
		return nil, err
	}
	handles := map[string]int{}
	for i, n := range v.Numbers {
		handles[n.Property] = i
	}
	render := func(properties []byte) []byte {
		if len(properties) == 0 {
			return []byte("null")
		}
		return withNumbers(wire.AppendSystem(nil, &entity.Entity{ID: v.ID, Created: v.Created, Modified: v.Modified, JSON: properties}, typ), handles)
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
	return &hookSession{runner: hookRunner{service: s}, number: app}
}

// Run implements [validation.HookSession].
func (h *hookSession) Run(ctx context.Context, call *validation.HookCall, yield func(validation.HookResult) bool) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, hookTimeout)
		defer cancel()
	}
	s := h.runner.service
	app, err := s.parts.Directory.ApplicationByNumber(ctx, h.number)
	if err != nil {
		return err
	}
	h.runner.app = &app.Application
	h.runner.isImport = call.IsImport
	ctx = s.withBudget(ctx, h.runner.app)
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
	typ, err := s.parts.Data.Type(call.Collection, 0) // Only the name is needed.
	if err != nil {
		return err
	}
	paths := s.newStoredPaths(ctx, h.number, call.Collection)
	defer paths.memory.Release()
	for i := range call.Versions {
		v := call.Versions[i]
		if len(v.Former) > 0 {
			v.Numbers = nil // They are already properties of the entity.
		}
		result, cause, err := h.runner.run(ctx, d, f, typ.Name, &v, paths.get)
		if errors.Is(err, errReplaced) {
			return validation.ErrDeploymentChanged
		}
		failed, isFault := errors.AsType[*fault.Error](err)
		switch {
		case isFault && call.IsImport && guestFailure(cause) != nil && !h.runner.isExhausted:
			result = validation.HookResult{Rejected: true, Reason: string(failed.Code), Message: "hook " + f.Name + " failed: " + failed.Message}
		case err != nil:
			return err
		}
		if !yield(result) {
			return nil
		}
	}
	return nil
}

// identify sets the caller that the hooks see.
func (h *hookSession) identify(ctx context.Context, by command.Actor) error {
	switch c := &h.runner.caller; {
	case by.Kind == command.ActorAdmin:
		*c = adminCaller()
	case by.User.IsZero():
		*c = guestCaller()
	case by.User != c.User:
		account, err := h.runner.service.parts.Directory.FindAccount(ctx, h.number, by.User.String())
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
	s := h.runner.service
	read := func(v *storage.View) (err error) {
		d, err = s.programs.get(v, h.runner.app)
		return err
	}
	err = cluster.Read(ctx, s.parts.Cluster, h.number, read)
	if err != nil {
		return d, err
	}
	if d.number < number {
		// The deployment is newer than the request, and this replica has not applied it yet.
		err = cluster.Read(entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()}), s.parts.Cluster, h.number, read)
		if err != nil {
			return d, err
		}
	}
	if d.number != number {
		return d, validation.ErrDeploymentChanged
	}
	return d, nil
}
