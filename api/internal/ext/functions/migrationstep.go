package functions

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/readset"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A step takes no further entity once it has reached one of these limits. They are far below the
// limits of a mutation, so that the last entity usually fits and other writes wait only briefly.
const (
	stepEntities = 200
	stepBytes    = 512 << 10
	stepCPU      = 100 * time.Millisecond
)

var migrationRuntime = runtime{
	cpu: mutationRuntime.cpu, elapsed: mutationRuntime.elapsed, maxResult: len("null"),
	ops: []map[string]hostOp{{"nextEntity": opNextEntity, "replaceEntity": opReplaceEntity}, callOps, readOps, writeOps, scheduleOps},
}

// migrationStep passes consecutive entities of a collection to migrations, in one transaction.
type migrationStep struct {
	chain []string   // migrations that each entity passes through; only a dry run has several
	after entity.Seq // the step starts after this entity
	limit int        // maximum number of entities
	// inspect is set only in a dry run. It receives the resulting entities at the end of an attempt.
	inspect func(context.Context, *entity.Settings, *model.Paths, []entity.Entity) error
	// proposed replaces the stored settings for inspect, unless it is nil.
	proposed *entity.Settings

	stepAttempt
}

// stepAttempt is the state of one attempt of a step.
type stepAttempt struct {
	collection *collection      // nil before the first host operation
	records    []history.Record // progress of the chain in the attempt's view
	entities   []entity.Entity  // candidates for the step, as stored
	more       bool             // whether other entities follow the candidates

	done, changed int                  // processed entities, and those among them that caused a write
	link          int                  // position in the chain for entities[done]
	offered       *command.HookVersion // argument of the running handler, or nil
	writes        int                  // writes before entities[done]
	ended         bool
	removes       bool // whether a handler has removed a property
}

// newStepRun returns a run of a step that starts with the migration f.
func (s *Service) newStepRun(app *wire.Application, d *deployed, f *entity.Function, step *migrationStep) *run {
	r := s.newRun(app, d, f, caller{Cause: entity.Cause{Admin: true}, label: "migration"}, []byte("null"))
	r.step = step
	r.admit = func(context.Context, *entity.Function) error { return errCallChanged }
	r.omitRecord = func(rec *logRecord) bool { return rec.Outcome == "ok" && len(rec.Console) == 0 }
	return r
}

// attemptStep is like [run.attempt], but treats a Rejection as a failure.
func (r *run) attemptStep(ctx context.Context) (*transaction, error) {
	r.step.stepAttempt = stepAttempt{}
	tx, err := r.attempt(ctx)
	for i := range r.step.entities { // The run is no longer charged for the entities.
		r.step.entities[i].JSON = nil
	}
	r.step.collection, r.step.offered = nil, nil
	switch {
	case err != nil:
	case r.result.Rejected:
		err = &failure{message: r.result.Reason + ": " + r.result.Message}
	case !r.step.ended:
		err = sandbox.ErrMisuse
	}
	return tx, err
}

// isMigrationFault reports whether the code or the data of a migration caused an error.
func isMigrationFault(err error) bool {
	return guestFailure(err) != nil || errors.Is(err, sandbox.ErrInternal) ||
		fault.ClientError(err) != nil && !fault.Is(err, fault.TooManyRequests) && !errors.Is(err, errCallChanged)
}

// shrink lowers the limit after a failed attempt. It returns false if the attempt involved only one
// entity. A migration fails only then, because entities that share a step also share its limits.
func (s *migrationStep) shrink() bool {
	limit := s.done
	if s.ended || s.done == s.limit {
		limit /= 2
	}
	s.limit = max(limit, 1)
	return limit > 0
}

// nextLimit returns the limit for the step that follows a successful one.
func (s *migrationStep) nextLimit() int { return min(stepEntities, 2*s.done+8) }

// cursor returns the last processed entity, and whether it is the last of the collection.
func (s *migrationStep) cursor() (_ entity.Seq, isLast bool) {
	if s.done == 0 {
		return s.after, len(s.entities) == 0
	}
	return s.entities[s.done-1].Seq, s.done == len(s.entities) && !s.more
}

// stepFailure describes the failure of a finished run whose step could not shrink.
func (r *run) stepFailure() history.Failure {
	f := history.Failure{Deployment: r.deployment.number, Error: fault.Truncate(r.record.Error, entity.MaxCallError)}
	if len(r.step.entities) > 0 {
		f.Entity = r.step.entities[0].ID.String()
	}
	return f
}

// load reads the progress of the chain and the candidates, oldest first.
func (s *migrationStep) load(tx *transaction) (err error) {
	if s.collection, err = tx.collection(tx.run.function.Collection); err != nil {
		return err
	}
	for _, name := range s.chain {
		record, err := readProgress(tx.view, tx.app, tx.run.deployment.manifest.Function(name))
		if err != nil {
			return err
		}
		s.records = append(s.records, record)
	}
	id, exists, err := storage.ReadCollectionID(tx.view, tx.app, s.collection.Collection)
	if err != nil || !exists {
		return err
	}
	it, err := storage.ScanEntities(tx.view, tx.app, id, s.after, 0)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	size := 0
	for s.more = it.Last(); s.more && len(s.entities) < s.limit && size < stepBytes; s.more = it.Prev() {
		const copies = 4 // allows for the conversion to JavaScript
		if err := tx.run.guest.Charge(copies * int64(len(it.Value()))); err != nil {
			return err
		}
		e, err := entity.DecodeRecord(slices.Clone(it.Value()))
		if err != nil {
			return err
		}
		s.entities, size = append(s.entities, e), size+len(e.JSON)
	}
	return it.Err()
}

// latest returns a candidate as the step's writes have left it, or nil if they have deleted it.
func (s *migrationStep) latest(stored *entity.Entity) *version {
	at := slices.IndexFunc(s.collection.versions, func(v *version) bool { return v.ID == stored.ID })
	if at < 0 {
		return &version{Entity: *stored}
	}
	if v := s.collection.versions[at]; !v.deleted {
		return v
	}
	return nil
}

// isFull reports whether the step must not start another entity.
func (s *migrationStep) isFull(tx *transaction) bool {
	const cpuCheckInterval = 8 // Reading the CPU time takes a system call.
	return s.writes >= stepEntities || max(tx.size, tx.bytesRead) >= stepBytes || tx.queries >= command.MaxQueries/2 ||
		s.done%cpuCheckInterval == 1 && tx.run.guest.CPU() >= stepCPU ||
		// A transaction cannot query what it has written, so the next entity could not repeat the query.
		tx.queries > 0 && slices.ContainsFunc(tx.commit.Reads, func(read command.Read) bool {
			return read.Kind == command.ReadEdges && s.writes > 0 || read.Kind != command.ReadEntity && tx.written[subjectOf(&read)]
		})
}

// opNextEntity returns the next migration to call with its entity, or null at the end of the step.
func opNextEntity(ctx context.Context, r *run, _ string) (string, error) {
	s, tx := r.step, r.tx
	if s.offered != nil || s.ended {
		return "", sandbox.ErrMisuse
	}
	if s.collection == nil {
		if err := s.load(tx); err != nil {
			return "", callError{err}
		}
	}
	for s.done < len(s.entities) {
		stored := &s.entities[s.done]
		for ; s.link < len(s.chain); s.link++ {
			if v, p := s.latest(stored), &s.records[s.link].Value; v != nil && p.Finished == 0 && stored.Seq > p.Cursor {
				return s.offer(v.Entity)
			}
		}
		// An entity that causes no write is not validated, so it cannot conflict.
		if writes := len(tx.commit.Ops) + len(tx.commit.Calls); writes > s.writes {
			s.writes, s.changed = writes, s.changed+1
			if err := tx.record(readset.Listed(s.collection.Collection, stored)); err != nil {
				return "", err
			}
		}
		if s.done, s.link = s.done+1, 0; s.isFull(tx) {
			break
		}
	}
	if s.ended = true; s.inspect == nil {
		return "null", nil
	}
	var results []entity.Entity
	for i := range s.done {
		if v := s.latest(&s.entities[i]); v != nil {
			results = append(results, v.Entity)
		}
	}
	settings, err := tx.settingsOf(s.collection)
	if err != nil {
		return "", err
	}
	if s.proposed != nil {
		s.proposed.Rules = settings.Rules // Rules declare the spelling of properties.
		settings = s.proposed
	}
	paths, err := compiled.Paths(compiled.InSlot(r.guest.Charge), s.collection.Collection, settings)
	if err != nil {
		return "", err
	}
	ended := r.guest.Block(func() { err = s.inspect(ctx, settings, paths, results) })
	return "null", cmp.Or(ended, err)
}

// offer encodes the argument of a handler like that of a hook, so that long numbers keep their
// digits even if they move to another property.
func (s *migrationStep) offer(e entity.Entity) (_ string, err error) {
	s.offered = new(command.NewHookVersion(nil, &e))
	if e.JSON, _, err = validation.HookVersions(s.offered); err != nil {
		return "", err
	}
	return fmt.Sprintf(`{"migration":"%s","entity":%s}`, s.chain[s.link], wire.AppendSystem(nil, &e, s.collection.Name)), nil
}

// opReplaceEntity buffers the difference between a handler's argument and its result.
func opReplaceEntity(ctx context.Context, r *run, payload string) (string, error) {
	s, replacement := r.step, []byte(payload)
	if s.offered == nil {
		return "", sandbox.ErrMisuse
	}
	if len(replacement) > maxCommand {
		return "", exceeded("the result of a migration must be at most %d bytes long (got %d)", maxCommand, len(replacement))
	}
	if err := wire.CheckJSON(replacement); err != nil {
		return "", err
	}
	// A handler that returned only its changes would otherwise erase all other properties.
	if id, _ := jsontext.FindText(replacement, "uuid"); id != s.offered.ID.String() {
		return "", invalid("a migration must return nothing, or the whole entity with its uuid, as in { ...entity, amount }")
	}
	parsing := int64(wire.MembersCost(replacement) + wire.MembersCost(s.offered.Entity))
	if err := r.guest.Charge(parsing); err != nil {
		return "", err
	}
	defer r.guest.Release(parsing)
	patch, err := validation.HookPatch(s.collection.Collection, s.offered, replacement)
	if former := s.latest(&s.entities[s.done]); err == nil && patch != nil && former != nil {
		for m := range jsontext.Members(patch) {
			s.removes = s.removes || string(m.Value) == "null"
		}
		if err = checkBody(s.collection, patch, true); err == nil {
			_, err = r.tx.patch(ctx, s.collection, former, patch)
		}
	}
	if err == nil {
		s.offered, s.link = nil, s.link+1
	}
	return "null", cmp.Or(r.guest.Check(), err)
}
