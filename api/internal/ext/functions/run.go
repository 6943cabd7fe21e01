package functions

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/ext/functions/spelling"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxErrorText is the maximum length of a logged error message or stack trace, in bytes.
const maxErrorText = 4 << 10

// caller describes on whose behalf a function runs.
type caller struct {
	entity.Cause
	username string // name of Cause.User
	label    string // name in the log, such as "guest", "user:NAME" or "cron"
	action   bool   // whether the call is from ctx.app, so that it may serve a user
}

// hostOp serves one operation of guest code. A client error is thrown in the guest, which can catch
// it, so it must leave no partial effect. Any other error aborts the run.
type hostOp func(ctx context.Context, r *run, payload string) (string, error)

// runtime holds the limits and the host operations of one kind of function.
type runtime struct {
	cpu        time.Duration // limit per attempt; see also [transaction.extendCPU]
	elapsed    time.Duration // limit for all attempts
	maxArgs    int
	maxResult  int
	background bool
	ops        []map[string]hostOp
	writes     map[string]hostOp // unavailable operations that a mutation has
}

// inputCPU returns the CPU time that is added to a limit for moving size bytes of JSON into and out
// of the sandbox. The rate allows for JSON that consists of small values. The maximum keeps a run
// within the limit of an action.
func inputCPU(size int) time.Duration {
	const bytesPerSecond, maxSeconds = 64 << 10, 9
	return time.Duration(min(size, maxSeconds*bytesPerSecond)) * time.Second / bytesPerSecond
}

// runtimeOf returns the runtime for a kind of function. The kind must not be FunctionBefore, for
// which the result is nil: the limits of a hook depend on the request, so [hookRunner.run] builds
// its runtime.
func runtimeOf(kind entity.FunctionKind) *runtime {
	switch kind {
	case entity.FunctionQuery:
		return &queryRuntime
	case entity.FunctionMutation, entity.FunctionAfter:
		return &mutationRuntime
	case entity.FunctionMigration:
		return &migrationRuntime
	case entity.FunctionAction, entity.FunctionEndpoint:
		return &actionRuntime
	default:
		return nil
	}
}

// callOps are the operations that the function "respond" in js/core.js uses.
var callOps = map[string]hostOp{"start": opStart, "return": opReturn, "reject": opReject}

// run is one call of a function, with all of its attempts. It is not safe for concurrent use.
type run struct {
	service *Service
	app     *wire.Application
	caller  caller
	args    []byte // valid JSON
	runtime *runtime
	budget  *fairshare.ResourceBudget // nil until the first attempt
	started time.Time
	record  logRecord

	// deployment and function can change between attempts; see [run.refresh].
	deployment *deployed
	function   *entity.Function
	// admit, if not nil, decides whether the caller may call a function of a newer deployment. Its
	// argument is nil if the function no longer exists.
	admit func(context.Context, *entity.Function) error
	// omitRecord, if not nil, reports whether the finished run is left out of the log.
	omitRecord func(*logRecord) bool
	// queued is set for a queued call. No caller receives its result, which is therefore null.
	queued bool
	// watched receives the reads of a live function. It is nil for other runs.
	watched *entities.ReadSet
	// endpoint is nil unless the function is an endpoint.
	endpoint *endpointCall
	// step is nil unless the function is a migration.
	step       *migrationStep
	undeclared *spelling.Input // valid if isExamined is set; see [run.undeclaredInput]
	isExamined bool
	// hooked is nil unless the function is a hook. It can block.
	hooked spelling.Declared
	// inputBytes is the size of the request body and the secrets that an action keeps.
	inputBytes int
	// onStart, if not nil, is called when an action has been admitted.
	onStart func()

	// The following fields are valid during an attempt.
	guest     *sandbox.Run
	tx        *transaction
	integers  validation.Integers
	result    *command.FunctionResult
	loop      *eventLoop        // only for actions and endpoints
	stream    *responseStream   // set if the run continues after its handler has returned
	secrets   map[string]string // nil until they are needed
	unhandled string            // first rejected promise without a handler
}

// newRun returns a run of f, which must be a function of d. The caller must call [run.finish].
func (s *Service) newRun(app *wire.Application, d *deployed, f *entity.Function, by caller, args []byte) *run {
	return s.newRunWith(runtimeOf(f.Kind), app, d, f, by, args)
}

// newRunWith is like [Service.newRun] but takes the runtime.
func (s *Service) newRunWith(rt *runtime, app *wire.Application, d *deployed, f *entity.Function, by caller, args []byte) *run {
	return &run{
		service: s, app: app, caller: by, args: args, runtime: rt, started: time.Now(), deployment: d, function: f,
		record: logRecord{ID: entity.NewID().String(), Node: s.parts.Node, Function: f.Name, Kind: kindNames[f.Kind], Caller: by.label},
	}
}

// refresh switches the run to the deployment in v.
func (r *run) refresh(ctx context.Context, v *storage.View) error {
	if r.deployment.number == 0 { // The bundle of a build is not active yet.
		return nil
	}
	d, err := r.service.programs.get(v, r.app)
	if err != nil {
		return err
	}
	f := d.manifest.Function(r.function.Name)
	if d.number != r.deployment.number && r.admit != nil {
		if err := r.admit(ctx, f); err != nil {
			return err
		}
	}
	if f == nil || f.Kind != r.function.Kind {
		return tenantOverload{fault.New(fault.Overloaded, "function %s was replaced during the call; retry (nothing was written)", r.function.Name)}
	}
	r.isExamined = r.isExamined && d == r.deployment
	r.deployment, r.function = d, f
	return nil
}

// start creates the sandbox instance for an attempt. The caller must stop r.guest. Only the last
// attempt's console output is logged.
func (r *run) start(ctx context.Context) error {
	r.release()
	r.budget = fairshare.BudgetOf(ctx)
	r.record.Attempts++
	r.record.Console = nil
	r.result = nil
	r.unhandled = ""
	r.integers = validation.Integers{}
	program, err := r.service.program(r.deployment, r.runtime)
	if err != nil {
		return err
	}
	r.guest, err = program.Start(ctx, sandbox.Options{
		Budget: r.budget, Retained: r.retainedBytes, CPU: r.runtime.cpu, Host: r.host, Console: r.console, Background: r.runtime.background,
	})
	return err
}

// retainedBytes estimates the memory that the run keeps outside the sandbox.
func (r *run) retainedBytes() int {
	const integerBytes, collectionBytes, numberBytes = 80, 2 << 10, 1 << 10
	n := 2*len(r.args) + r.inputBytes + integerBytes*len(r.integers)
	if r.result != nil {
		n += len(r.result.JSON)
	}
	if tx := r.tx; tx != nil {
		n += tx.size + tx.decoded + tx.bytesRead + collectionBytes*len(tx.collections) + numberBytes*len(tx.numbers)
	}
	if r.loop != nil {
		n += r.loop.requestBytes + r.loop.responseBytes
	}
	if r.step != nil {
		n += r.step.offeredBytes
	}
	return n
}

// release ends the charge for the result and the writes of the last attempt.
func (r *run) release() {
	if r.guest != nil {
		r.guest.Close()
	}
}

// execute runs one attempt of a function that waits for nothing outside the sandbox, and sets
// r.result.
func (r *run) execute(ctx context.Context) error {
	if err := r.start(ctx); err != nil {
		return err
	}
	defer r.guest.Stop()
	if err := r.guest.Call(ctx, kindNames[r.function.Kind], r.function.Name); err != nil {
		return err
	}
	if r.result == nil {
		return r.stalled("the function returned a promise that never settles")
	}
	if r.guest.Unhandled() && !r.result.Rejected { // For example, a write that was not awaited has failed.
		return r.withRejection("a promise was rejected without a handler; check for a missing await")
	}
	return nil
}

// stalled returns the error of a run that waits although nothing can happen. An unhandled rejection
// is the likely cause.
func (r *run) stalled(message string) *failure {
	if r.unhandled == "" {
		return &failure{message: message}
	}
	return r.withRejection(message + ", after a promise was rejected without a handler")
}

// withRejection returns a failure that reports the first unhandled rejection, which it removes from
// the console output.
func (r *run) withRejection(message string) *failure {
	if at := slices.Index(r.record.Console, consoleLine{"error", r.unhandled}); at >= 0 {
		r.record.Console = slices.Delete(r.record.Console, at, at+1)
	}
	reason, stack, _ := strings.Cut(strings.TrimPrefix(r.unhandled, "Unhandled promise rejection: "), "\n")
	return &failure{message: message + ": " + reason, stack: stack}
}

func (r *run) console(level, text string) {
	if level == "unhandled" {
		level, r.unhandled = "error", cmp.Or(r.unhandled, text)
	}
	r.record.Console = append(r.record.Console, consoleLine{level, text})
}

func (r *run) host(ctx context.Context, _ *sandbox.Run, op, payload string) (string, error) {
	for _, ops := range r.runtime.ops {
		serve := ops[op]
		if serve == nil {
			continue
		}
		result, err := r.serveExactly(ctx, serve, op, payload)
		if f := fault.ClientError(err); f != nil && !errors.As(err, new(callError)) {
			err = sandbox.ThrowError(f.Message)
		}
		return result, err
	}
	if isMigration(r.function) {
		return "", sandbox.ThrowError("a migration can only read and return its entity, because it can run several times; use a mutation")
	}
	kind := "an action"
	if r.runtime.writes[op] != nil {
		kind = "a mutation"
	}
	return "", sandbox.ThrowError(fmt.Sprintf("%.40s is not available in a %s; use %s", op, kindNames[r.function.Kind], kind))
}

// serveExactly serves an operation so that large integers keep their digits on their way through
// JavaScript.
func (r *run) serveExactly(ctx context.Context, serve hostOp, op, payload string) (string, error) {
	if r.function.Kind == entity.FunctionBefore || op == "nextEntity" { // These use a NumberMap.
		return serve(ctx, r, payload)
	}
	// An update restores its own digits, because it also restores those of stored decimals.
	if len(r.integers) > 0 && slices.Contains([]string{"create", "createTeam", "add", "schedule", "return"}, op) {
		restored, err := r.integers.Restore([]byte(payload))
		if err != nil && op != "return" { // One user's entity must not make a list fail for all.
			return "", err
		}
		payload = string(restored)
	}
	result, err := serve(ctx, r, payload)
	r.integers.Add([]byte(result))
	return result, err
}

// callError is a client error that aborts the run instead of being thrown in the guest.
type callError struct{ error }

func (e callError) Unwrap() error { return e.error }

// validateArgs returns an IllegalArgument error unless args match the schema of f. It releases the
// CPU slot, because the validator can block.
func (r *run) validateArgs(ctx context.Context, f *entity.Function, args []byte) (err error) {
	if f.Args == "" {
		return nil
	}
	var reason, property string
	blockErr := r.guest.BlockCounted(func() {
		session := r.service.parts.Validator.Start(ctx)
		defer session.Close()
		reason, err = session.Validate(f.Args, args)
		property = session.InvalidProperty()
	})
	if err := cmp.Or(blockErr, err); err != nil {
		return err
	}
	if reason != "" {
		return fault.New(fault.IllegalArgument, "invalid arguments for function %s: %s", f.Name, reason).WithProperty(property)
	}
	return nil
}

// opStart validates the arguments and returns them with the caller.
func opStart(ctx context.Context, r *run, _ string) (string, error) {
	if r.tx != nil {
		r.tx.extendCPU(len(r.args))
	}
	if err := r.validateArgs(ctx, r.function, r.args); fault.Is(err, fault.IllegalArgument) {
		return "", callError{err}
	} else if err != nil {
		return "", err
	}
	args, err := r.input()
	if err != nil {
		return "", err
	}
	user := "null"
	if !r.caller.User.IsZero() {
		user = fmt.Sprintf(`{"uuid":"%s","username":%s}`, r.caller.User, jsontext.AppendString(nil, r.caller.username))
	}
	return fmt.Sprintf(`{"user":%s,"admin":%t,"args":%s}`, user, r.caller.Admin, args), nil
}

func opReturn(_ context.Context, r *run, payload string) (string, error) {
	if len(payload) > r.runtime.maxResult {
		return "", exceeded("the result of a %s must be at most %d bytes long (got %d)", kindNames[r.function.Kind], r.runtime.maxResult, len(payload))
	}
	result := []byte(payload)
	if r.result != nil || !json.Valid(result) {
		return "", sandbox.ErrMisuse
	}
	if r.queued {
		result = []byte("null")
	}
	r.result = &command.FunctionResult{JSON: result}
	return "null", nil
}

func opReject(_ context.Context, r *run, payload string) (string, error) {
	const maxReason, maxMessage = command.MaxHookReason, command.MaxHookMessage
	var in struct{ Reason, Message, Property string }
	if r.result != nil || decode([]byte(payload), &in) != nil || in.Reason == "" {
		return "", sandbox.ErrMisuse
	}
	if len(in.Reason) > maxReason || len(in.Message) > maxMessage {
		return "", exceeded("a Rejection must have a reason of at most %d bytes and a message of at most %d bytes", maxReason, maxMessage)
	}
	r.result = &command.FunctionResult{Rejected: true, Reason: in.Reason, Message: in.Message, Property: fault.Truncate(in.Property, fault.MaxProperty)}
	return "null", nil
}

// failure is an exception or an exceeded limit. Only administrators may see its text.
type failure struct{ message, stack string }

func (f *failure) Error() string { return f.message }

func (f *failure) describe() string {
	return strings.TrimSpace(fault.Ellipsize(f.message, maxErrorText) + "\n" + fault.Ellipsize(f.stack, maxErrorText))
}

// exceeded returns the error for an exceeded limit. Guest code cannot catch it.
func exceeded(format string, args ...any) error {
	return &failure{message: fmt.Sprintf(format, args...)}
}

// guestFailure returns nil unless the application's code caused err.
func guestFailure(err error) *failure {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if e, ok := errors.AsType[*sandbox.Exception](err); ok {
		return &failure{e.Message, e.Stack}
	}
	for _, limit := range []error{sandbox.ErrCPU, sandbox.ErrMemory, sandbox.ErrStack, sandbox.ErrMisuse} {
		if errors.Is(err, limit) {
			return &failure{message: limit.Error()}
		}
	}
	return nil
}

// sandboxError converts the errors of the sandbox that are not guest failures.
func (s *Service) sandboxError(app *wire.Application, err error) error {
	switch {
	case errors.Is(err, sandbox.ErrOverloaded), errors.Is(err, sandbox.ErrCanceled):
		return tenantOverload{fault.New(fault.Overloaded, "no CPU or memory became available for the function in time; retry later")}
	case errors.Is(err, sandbox.ErrClosed), errors.Is(err, errReplaced):
		return tenantOverload{fault.New(fault.Overloaded, "the function was replaced or the node is stopping; retry")}
	case errors.Is(err, sandbox.ErrInternal):
		s.parts.Log.Warn("JavaScript engine failed", "app", app.String(), "error", err)
		return fault.New(fault.FunctionFailed, "the JavaScript engine failed")
	}
	return err
}

// finish logs the run and returns the error for its caller, which is also set for a Rejection.
func (r *run) finish(result *command.FunctionResult, err error) error {
	defer r.release()
	rec := &r.record
	f := guestFailure(err)
	switch {
	case f != nil:
		rec.Outcome = "failed"
		rec.Error = f.message
		rec.Stack = f.stack
		err = fault.New(fault.FunctionFailed, "the function failed; an administrator can find the cause in its log")
	case err != nil:
		detail, contended := errors.AsType[contentionError](err)
		err = r.service.sandboxError(r.app, err)
		rec.Outcome, rec.Error = "failed", "internal error"
		if known, ok := errors.AsType[*fault.Error](err); ok {
			rec.Error = known.Message
		}
		if fault.ClientError(err) != nil {
			rec.Outcome = "rejected"
		} else if wire.Status(fault.CodeOf(err)) == 503 || errors.Is(err, context.DeadlineExceeded) {
			rec.Outcome = "overloaded"
		}
		if contended {
			rec.Error += "; the last conflict was on " + detail.read
		}
	case result.Rejected:
		rec.Outcome = "rejected"
		rec.Error = result.Reason + ": " + result.Message
		err = rejection(result)
	default:
		rec.Outcome = "ok"
	}
	// Masking can wait, so drop the values that are no longer needed.
	r.args, r.integers = nil, nil
	if err != nil {
		r.result, r.loop = nil, nil
	}
	r.service.maskRecord(r.app, rec, r.secrets, r.budget)
	if f != nil && r.caller.Admin {
		masked := failure{rec.Error, rec.Stack}
		err = fault.New(fault.FunctionFailed, "%s", masked.describe())
	}
	if fault.Is(err, fault.FunctionFailed) {
		err = wire.InRun(rec.ID, err)
	}
	elapsed := time.Since(r.started)
	rec.DurationMs = float64(elapsed.Microseconds()) / 1000
	rec.Error, rec.Stack = fault.Ellipsize(rec.Error, maxErrorText), fault.Ellipsize(rec.Stack, maxErrorText)
	kind := rec.Kind
	if r.stream != nil { // Streams last much longer than other endpoints, and fail after their status.
		kind = "stream"
	}
	r.service.runs.WithLabelValues(kind, rec.Outcome).Inc()
	r.service.durations.WithLabelValues(kind).Observe(elapsed.Seconds())
	if r.omitRecord == nil || !r.omitRecord(rec) {
		r.service.logs.add(r.app, rec)
	}
	return err
}

// rejection returns the error for a result that is a Rejection, and otherwise nil.
func rejection(result *command.FunctionResult) error {
	if !result.Rejected {
		return nil
	}
	return &fault.Error{Code: fault.Rejected, Message: result.Message, Reason: result.Reason, Property: result.Property}
}
