package functions

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// stepCPU is the CPU time after which a run of a migration takes no further entity.
const stepCPU = 100 * time.Millisecond

// maxMigrationResult is the maximum size of a handler's result. It exceeds the size of an entity,
// because JavaScript does not keep the notation of numbers.
const maxMigrationResult = 2 * command.MaxEntity

// migrationRuntime has more CPU time than a query, because it must process the largest entities.
var migrationRuntime = runtime{
	cpu: 10 * time.Second, elapsed: time.Minute, maxResult: len("null"),
	ops: []map[string]hostOp{{"nextEntity": opNextEntity, "replaceEntity": opReplaceEntity}, callOps, readOps},
}

// Migrator runs the migrations of a pending deployment. It is not safe for concurrent use.
type Migrator struct {
	service    *Service
	app        *wire.Application
	bundle     *deployed // nil if the deployment keeps the functions
	migrations []entity.Function
}

// MigrationError reports that the code or the data of a migration has made it fail.
type MigrationError struct {
	Index   int // position of the entity in the argument of [Migrator.Migrate]
	Message string
}

func (e *MigrationError) Error() string { return e.Message }

// NewMigrator returns the migrator of a deployment. The caller must close it.
func (s *Service) NewMigrator(ctx context.Context, app *wire.Application, op *command.SubmitDeployment) (*Migrator, error) {
	bundle, migrations := submitted(op)
	m := &Migrator{service: s, app: app, migrations: migrations}
	if bundle == nil {
		return m, nil
	}
	if err := s.checkEnabled(ctx, app); err != nil {
		return nil, err
	}
	m.bundle = &deployed{app: app.Number, org: app.Organization, manifest: bundle.Manifest}
	m.bundle.programs[basicProgram] = s.newProgram(app, func(ctx context.Context) (sandbox.Bundle, error) {
		b := sandbox.Bundle{Code: string(bundle.Code), SourceMap: string(bundle.SourceMap)}
		return b, s.programs.scan(ctx, m.bundle, b.Code)
	})
	return m, nil
}

// Close frees the migrator's program.
func (m *Migrator) Close() {
	if m.bundle != nil {
		m.bundle.programs[basicProgram].Close()
	}
}

// CheckQueuedCalls returns a ConfirmationRequired error if the activation would make queued calls
// fail. Otherwise, it adds the [CallGuards] to op, which must have been prepared with the same
// view.
func (m *Migrator) CheckQueuedCalls(ctx context.Context, v *storage.View, op *command.ActivateDeployment) error {
	if m.bundle == nil {
		return nil
	}
	guards, err := m.service.checkQueuedCalls(ctx, v, m.app, &m.bundle.manifest)
	if err != nil {
		return err
	}
	return guards.AddTo(&op.History)
}

// PrepareActivation sets the values of op that depend on the time of the activation.
func (m *Migrator) PrepareActivation(v *storage.View, build *entity.Build, op *command.ActivateDeployment) (err error) {
	if m.bundle == nil {
		return nil
	}
	op.FirstDue, err = firstDue(v, m.app.Number, &m.bundle.manifest)
	if err == nil {
		op.History, err = history.Finish(v, m.app.Number, m.migrations, build)
	}
	return err
}

// DeclaredChain returns the pending declarative migrations of a collection.
func (m *Migrator) DeclaredChain(collection string) (*DeclaredChain, error) {
	return NewDeclaredChain(m.migrations, collection)
}

// CountFinished counts the migrations in the metrics. Call it after the activation.
func (m *Migrator) CountFinished() {
	m.service.migrations.WithLabelValues(stateFinished).Add(float64(len(m.migrations)))
}

// Migrate passes entities through the pending migrations of their collection, and replaces their
// JSON with the results. It returns the number of leading entities that it has migrated, which is
// less than all if their results exceed maxBytes or a handler is slow, but never 0. It returns a
// [*MigrationError] if a retry would not help. protected lists the properties whose stored values
// must not survive a rename to their name.
func (m *Migrator) Migrate(ctx context.Context, collection string, protected []string, list []entity.Entity, maxBytes int) (int, error) {
	n, err := m.runChain(ctx, collection, migrationStep{entities: list, maxBytes: maxBytes, protected: protected})
	if errors.As(err, new(*MigrationError)) {
		m.service.migrations.WithLabelValues(stateFailed).Inc()
	}
	m.service.migrated.Add(float64(n))
	return n, err
}

// runChain runs a copy of step for each migration of a collection, and returns the number of
// leading entities that have passed through all of them.
func (m *Migrator) runChain(ctx context.Context, collection string, step migrationStep) (int, error) {
	typ, err := schema.Of(collection)
	if err != nil {
		return 0, err
	}
	step.typ = typ.AsData()
	for i := 0; i < len(m.migrations) && err == nil; i++ {
		f := &m.migrations[i]
		if f.Collection != collection {
			continue
		}
		current := step
		if f.Args != "" {
			err = current.edit(f.Args)
		} else {
			err = m.runHandler(ctx, f, &current)
		}
		step.entities = step.entities[:current.done]
		if failed, ok := errors.AsType[*MigrationError](err); ok {
			failed.Message = fmt.Sprintf("migration %s failed: %s", f.Name, failed.Message)
		}
	}
	return len(step.entities), err
}

// migrationStep passes consecutive entities through one migration.
type migrationStep struct {
	typ         *schema.Type
	entities    []entity.Entity
	done, bytes int // number and size of the results
	maxBytes    int
	protected   []string // see [Migrator.Migrate]

	offered      *entity.Entity // argument of the running handler, or nil
	numbers      *validation.NumberMap
	offeredBytes int // memory of offered and numbers
}

func (s *migrationStep) isDone() bool { return s.done == len(s.entities) || s.bytes >= s.maxBytes }

// accept applies a patch, which may be nil, to the current entity, and advances to the next.
func (s *migrationStep) accept(patch []byte) error {
	e := &s.entities[s.done]
	if patch != nil {
		if err := applyPatch(s.typ, e, patch); err != nil {
			return err
		}
	}
	s.done++
	s.bytes += len(e.JSON)
	return nil
}

// edit runs a declarative migration.
func (s *migrationStep) edit(declared string) error {
	var e edits
	if err := json.Unmarshal([]byte(declared), &e); err != nil {
		return fault.Wrap(err, fault.Corrupt, "decode declarative migration")
	}
	for !s.isDone() {
		patch := e.patchFor(s.entities[s.done].JSON, s.protected)
		if err := s.accept(patch); err != nil {
			return &MigrationError{s.done, fault.ClientError(err).Message}
		}
	}
	return nil
}

// runHandler passes at least one entity through a migration that has a handler. The entities share
// the limits of the run, so a failure counts only if it concerns the first.
func (m *Migrator) runHandler(ctx context.Context, f *entity.Function, step *migrationStep) error {
	r := m.service.newRun(m.app, m.bundle, f, caller{Cause: entity.Cause{Admin: true}, label: "migration"}, []byte("null"))
	defer r.release()
	r.step = step
	r.omitRecord = func(rec *logRecord) bool { return rec.Outcome == "ok" && len(rec.Console) == 0 }
	ctx, cancel := context.WithTimeout(m.service.withBudget(ctx, m.app), r.runtime.elapsed)
	defer cancel()
	_, cause := r.attempt(ctx)
	if cause == nil && r.result.Rejected {
		cause = &failure{message: r.result.Reason + ": " + r.result.Message}
	}
	if cause == nil && (step.offered != nil || step.done == 0) {
		cause = sandbox.ErrMisuse
	}
	if isMigrationFault(cause) && step.offered != nil && step.done > 0 {
		return nil
	}
	err := r.finish(r.result, cause)
	if isMigrationFault(cause) {
		return &MigrationError{min(step.done, len(step.entities)-1), r.record.Error}
	}
	return err
}

// isMigrationFault reports whether the code or the data of a migration caused an error.
func isMigrationFault(err error) bool {
	return guestFailure(err) != nil || errors.Is(err, sandbox.ErrInternal) || (fault.ClientError(err) != nil && !fault.Is(err, fault.TooManyRequests))
}

// opNextEntity returns the next argument of the handler, or null at the end of the run. It encodes
// the entity like that of a hook, so that long numbers keep their digits even if they move to
// another property.
func opNextEntity(_ context.Context, r *run, _ string) (string, error) {
	const cpuCheckInterval = 8 // Reading the CPU time takes a system call.
	s := r.step
	if s.offered != nil {
		return "", sandbox.ErrMisuse
	}
	if s.isDone() || (s.done%cpuCheckInterval == 1 && r.guest.CPU() >= stepCPU) {
		return "null", nil
	}
	e := s.entities[s.done]
	c, err := r.tx.collection(r.function.Collection)
	if err != nil {
		return "", err
	}
	e.JSON, err = r.deployment.names.Load().Respell(e.JSON, r.tx.declared(c), nil)
	if err != nil {
		return "", err
	}
	s.offered = &e
	s.offeredBytes = len(s.offered.JSON) + validation.NumberMapBytes(s.offered.JSON)
	clear(r.integers)
	r.integers.Add(s.offered.JSON)
	s.numbers = validation.NewNumberMap(s.offered.JSON)
	s.offered.JSON = s.numbers.ToJavaScript(s.offered.JSON)
	return string(wire.AppendSystem(nil, s.offered, s.typ.Name)), nil
}

// opReplaceEntity applies the difference between a handler's argument and its result.
func opReplaceEntity(_ context.Context, r *run, payload string) (string, error) {
	s, replacement := r.step, []byte(payload)
	if s.offered == nil {
		return "", sandbox.ErrMisuse
	}
	if len(replacement) > maxMigrationResult {
		return "", exceeded("the result must be at most %d bytes long (got %d)", command.MaxEntity, len(replacement))
	}
	if err := wire.CheckJSON(replacement); err != nil {
		return "", err
	}
	// A handler that returned only its changes would otherwise erase all other properties.
	if id, _ := jsontext.FindText(replacement, "uuid"); id != s.offered.ID.String() {
		return "", invalid("a migration must return nothing, or the whole entity with its uuid, as in { ...entity, amount }")
	}
	patch, err := validation.MigrationPatch(s.typ, s.offered, s.numbers, replacement)
	if patch != nil {
		patch, _ = r.integers.Restore(patch) // s.numbers has resolved the entity's own ambiguities.
	}
	if err == nil {
		err = s.accept(patch)
	}
	if err == nil {
		s.offered = nil
		s.numbers = nil
		s.offeredBytes = 0
	}
	guestErr := r.guest.Check()
	return "null", cmp.Or(guestErr, err)
}
