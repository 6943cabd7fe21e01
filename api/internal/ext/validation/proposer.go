package validation

import (
	"bytes"
	"context"
	"errors"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxCollections = 256 // maximum number of collections whose schema is cached
	maxAttempts    = 200 // maximum number of attempts per command
)

// Proposer proposes commands and ensures that the entities they write conform to their collections'
// schemas and hooks. It is safe for concurrent use.
type Proposer struct {
	inner     cluster.Proposer
	validator *Validator
	declared  *lru.Cache[collectionKey, seenSchema] // most recently seen schema of each collection
	locks     *entityLocks
	hooks     Hooks
}

type collectionKey struct {
	app        entity.AppID
	collection string
}

// seenSchema describes a collection well enough to predict the versions that need validation.
type seenSchema struct {
	text  string
	times []string // paths whose times the collection is believed to convert
}

// NewProposer returns a Proposer that passes commands to inner. The function passed as others must
// return all live nodes in the cluster except this node.
func NewProposer(inner cluster.Proposer, validator *Validator, others func() []string) *Proposer {
	declared, _ := lru.New[collectionKey, seenSchema](maxCollections) // lru.New fails only if the size is less than 1.
	return &Proposer{inner: inner, validator: validator, declared: declared, locks: newEntityLocks(others)}
}

// Propose proposes a command. If the command would write entity content that has not been
// validated, the state machine returns that content, and Propose validates it and retries. An
// update therefore takes two attempts, or more if a concurrent write changes the result. After such
// a conflict, writes to the entity are serialized; see [entityLocks]. Hooks run in the same
// way, but their verdicts cannot be computed in advance, so every hooked write takes two attempts.
func (p *Proposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	op := cmd.Op
	verdicts, err := p.validate(ctx, nil, p.newEntities(app, op))
	if err != nil {
		return command.Outcome{}, err
	}
	var held *lease
	if !isAccountWrite(&cmd) {
		if held, err = p.locks.join(ctx, app, op); err != nil {
			return command.Outcome{}, err
		}
	}
	defer func() { held.release() }()
	lockedFrom := 0 // index of the first attempt made while holding the locks
	hooks := commandHooks{isImport: isImport(cmd.Op)}
	defer hooks.close()
	versions := p.validator.budgetFor(ctx).Reservation(freeMemory) // pays for those that await a verdict
	defer versions.Release()
	for attempt := range maxAttempts {
		cmd.Validated = hooks.validated(verdicts)
		if step, ok := op.(command.StepTask); ok { // A step encodes the results with its effect.
			step.Validated = cmd.Validated
			cmd.Op, cmd.Validated = step, nil
		}
		start := time.Now()
		out, err := p.inner.Propose(ctx, app, cmd)
		if err != nil || len(out.Unvalidated)+len(out.Unhooked) == 0 {
			held.finish(attempt + 1 - lockedFrom)
			return out, err
		}
		if size := pendingBytes(&out); !versions.TryGrow(size) {
			// A small update can return a large entity, so drop the versions while waiting.
			out = command.Outcome{}
			if err := versions.Grow(ctx, size); err != nil {
				return notWritten(err)
			}
			continue
		}
		p.locks.observe(time.Since(start))
		conflict := (attempt > 0 && len(out.Unvalidated) > 0) || hooks.conflicts(out.Unhooked)
		if conflict {
			p.validator.conflicts.Inc()
		}
		if verdicts, err = p.validate(ctx, verdicts, out.Unvalidated); err != nil {
			return notWritten(err)
		}
		for i, u := range out.Unvalidated {
			if i == 0 || u.Collection != out.Unvalidated[i-1].Collection {
				p.remember(app, &u)
			}
		}
		// A hook sees the stored version, so it conflicts with every other write to the entity.
		// A command whose lease has expired queues again, so that competing commands do not pile up.
		if !held.isActive() && (conflict || (len(out.Unhooked) > 0 && p.locks.isContended(app, op, out.Unhooked...))) {
			held.release()
			lockedFrom = attempt + 1
			if held, err = p.locks.acquire(ctx, app, op, out.Unhooked...); err != nil {
				return notWritten(err)
			}
			continue // The versions may have changed during the wait, so do not run hooks on them.
		}
		if len(out.Unhooked) > 0 {
			if err := p.runHooks(ctx, app, cmd.Actor(), &hooks, out.Unhooked); err != nil {
				return notWritten(err)
			}
		}
	}
	return notWritten(errContended(nil))
}

// isAccountWrite reports whether the server or an administrator changes only the state of an
// account. Such a command must not queue behind the user's own writes, which could delay it.
func isAccountWrite(cmd *command.Command) bool {
	update, ok := command.Main(cmd.Op).(command.UpdateEntity)
	return ok && !cmd.By.SubjectToRules && len(update.Patch) > len("{}") &&
		(&revision.Writer{Collection: update.Rules.Collection}).IsAccountWrite(update.Patch)
}

// pendingBytes returns the size of the versions that await a schema's or a hook's verdict.
func pendingBytes(out *command.Outcome) (size int) {
	for _, u := range out.Unvalidated {
		size += len(u.JSON)
	}
	for _, u := range out.Unhooked {
		for _, v := range u.Versions {
			size += len(v.Former) + len(v.Entity)
		}
	}
	return size
}

// notWritten returns the results of Propose for a command that has had no effect. It also sets the
// outcome's Fault, so that callers release what they prepared for the command, such as a blob.
func notWritten(err error) (command.Outcome, error) {
	f, ok := errors.AsType[*fault.Error](err)
	if !ok {
		f = fault.Wrap(err, fault.Uncaught, "failed to validate the write")
	}
	return command.Outcome{Fault: f}, err
}

func errContended(cause error) error {
	return fault.Wrap(cause, fault.Overloaded, "too many concurrent writes to the same entity; retry later (nothing was written)")
}

// validate validates the given entity versions and appends the results to verdicts.
func (p *Proposer) validate(ctx context.Context, verdicts []command.ValidationResult, versions []command.Unvalidated) ([]command.ValidationResult, error) {
	if len(versions) == 0 {
		return verdicts, nil
	}
	s := p.validator.Start(ctx)
	defer s.Close()
	for i := range versions {
		verdict, err := s.verdict(&entity.Settings{Schema: versions[i].Schema}, versions[i].JSON, nil)
		if err != nil {
			return nil, err
		}
		verdicts = append(verdicts, verdict)
	}
	return verdicts, nil
}

// remember records the schema of a version that has just been validated. It assumes that the
// collection converts the declared times, unless the version has one in another form. A wrong
// assumption costs a later write one more attempt.
func (p *Proposer) remember(app entity.AppID, u *command.Unvalidated) {
	seen := seenSchema{text: u.Schema}
	if c, ok := p.validator.schemas.Get(u.Schema); ok {
		converted, err := model.ConvertTimes(nil, c.times, u.JSON)
		if err == nil && bytes.Equal(converted, u.JSON) {
			seen.times = c.times
		}
	}
	p.declared.Add(collectionKey{app, u.Collection}, seen)
}

// newEntities returns the entities that op creates in collections known to have a schema.
// Validating them in advance avoids a retry.
func (p *Proposer) newEntities(app entity.AppID, op command.Op) (list []command.Unvalidated) {
	if p.declared.Len() == 0 {
		return nil
	}
	meter := work.NewMeter(command.DefaultBudget)
	add := func(collection string, item *command.NewEntity) {
		schema, ok := p.declared.Get(collectionKey{app, collection})
		if !ok {
			return
		}
		converted, err := model.ConvertTimes(meter, schema.times, item.JSON)
		if err == nil { // Otherwise, the state machine reports the error.
			list = append(list, command.Unvalidated{Schema: schema.text, JSON: converted})
		}
	}
	for op := range command.All(op) {
		switch op := op.(type) {
		case command.CreateEntities:
			for i := range op.Items {
				add(op.Rules.Collection, &op.Items[i])
			}
		case command.ImportEntities:
			if op.Restore {
				continue
			}
			for i := range op.Items {
				add(op.Rules.Collection, &op.Items[i].NewEntity)
			}
		}
	}
	return list
}
