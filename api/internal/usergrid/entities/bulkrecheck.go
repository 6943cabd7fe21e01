package entities

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A write by query selects entities from a view, so they can change before its commands are
// applied. The code in this file makes each write conditional on the version that matched. If that
// version is no longer current, it evaluates the query's condition again, and retries or skips the
// entity.

// maxConflicts is the number of consecutive version conflicts after which a write by query fails.
const maxConflicts = 64

func errContended() error {
	return fault.New(fault.Conflict, "an entity that matches the query is being modified concurrently; retry later (earlier changes remain)")
}

// HasQueryCondition reports whether the request has selected entities for a write by a condition.
func (c *Call) HasQueryCondition() bool { return c.selected.condition != nil }

// Recheck returns [NotFound] if the request is a write by query, and the entity with the given ID
// does not satisfy the query's condition in v. The caller must make its write conditional on the
// entity's version in v.
func (c *Call) Recheck(v *storage.View, id entity.ID) error {
	if !c.HasQueryCondition() {
		return nil
	}
	from, err := c.Source(v, c.Type)
	if err != nil {
		return err
	}
	q := &ql.Query{Direct: []string{id.String()}, Where: c.selected.condition, Exact: true}
	page, err := c.Run(v, &query.Request{App: c.Req.App.Number, From: from, Query: q, Limit: 1, Transient: true})
	if err != nil {
		return err
	}
	if len(page.Rows) == 0 {
		return NotFound()
	}
	return nil
}

// Change is the write to one entity that a query has selected. If both Patch and Edge are nil, it
// deletes the entity.
type Change struct {
	query.Row
	Type  *schema.Type
	Patch []byte
	// Edge is a Connect that accompanies Patch, a Disconnect or an Unlist if there is no Patch, or
	// nil.
	Edge command.Op

	matched bool // whether the version in Row is known to satisfy the condition
}

func (ch *Change) deletes() bool { return ch.Patch == nil && ch.Edge == nil }

// appendOps appends the operations of the change, subject to the conditions in when.
func (ch *Change) appendOps(ops []command.Op, when command.When) []command.Op {
	target := command.Target{ID: ch.Entity.ID}
	when.Op = command.UpdateEntity{Rules: ch.Type.Rules(), Target: target, Patch: ch.Patch}
	// A patch or a disconnection can revoke the caller's access to the entity, so it comes last.
	switch {
	case ch.deletes():
		when.Op = command.DeleteEntity{Collection: ch.Type.Collection, Target: target}
	case ch.Patch == nil:
		return append(ops, when, ch.Edge)
	case ch.Edge != nil:
		ops = append(ops, ch.Edge)
	}
	return append(ops, when)
}

// Written is the result of [Call.WriteSelected].
type Written struct {
	Entities    []entity.Entity
	Collections []string // name of each entity's collection
	Denied      error    // a denial by a row-level rule, if the write skipped entities for that reason
}

// conditionalWriter holds the state of [Call.WriteSelected].
type conditionalWriter struct {
	Written
	call         *Call
	pending      []Change
	opsPerChange int
	// size is the maximum number of changes in the next command. It shrinks after a rejection and
	// doubles up to maxSize after a success, so that little work is rolled back.
	size, maxSize int
	stale         bool   // whether pending entities must be read again before they are written
	equivalent    string // the condition as a rule, if possible; set after the first conflict
	conflicts     int    // version conflicts since the last progress
	wasted        int    // see maxWastedPatch
}

// WriteSelected applies changes in order, and takes ownership of the slice. All changes must set
// the same fields. It skips an entity that no longer satisfies the query's condition, that a
// row-level rule protects, or whose deletion is restricted. If it fails, earlier changes remain,
// and a retry with the same idempotency key resumes after them.
func (c *Call) WriteSelected(changes []Change) (Written, error) {
	w := conditionalWriter{call: c, pending: changes, opsPerChange: 1, stale: c.IsResumed()}
	for i := range changes {
		changes[i].matched = !c.IsResumed()
		if changes[i].Edge != nil {
			w.opsPerChange = 2
		}
	}
	w.maxSize = command.MaxBatch / w.opsPerChange
	w.size = w.maxSize
	for i := 0; len(w.pending) > 0; i++ {
		if w.wasted > maxWastedPatch {
			return Written{}, errWastedPatch(len(w.Entities))
		}
		replayed, err := w.replay(Nth(i))
		if err != nil {
			return Written{}, err
		}
		if !replayed {
			if err = w.propose(Nth(i)); err != nil {
				return Written{}, err
			}
		}
	}
	return w.Written, nil
}

// replay processes the outcome that an earlier attempt of the request recorded for a step, if there
// is one. The command cannot be rebuilt, because it depended on the data at that time. A rejection
// does not identify its entity, which therefore remains pending.
func (w *conditionalWriter) replay(step Step) (found bool, err error) {
	c := w.call
	idem, _, err := c.Req.IdempotencyKey(step.number())
	if err != nil {
		return false, err
	}
	if !c.IsResumed() {
		return false, nil
	}
	rec, found, err := cluster.Recorded(c.Req.Context(), c.handlers.parts.Cluster, c.Req.App.Number, idem.Key, idem.Fingerprint, idem.Command)
	switch out := &rec.Outcome; {
	case err != nil || !found:
		return false, err
	case out.Fault == nil:
		c.writes.RecordOutcome(command.Batch{}, out)
		return true, w.collect(out, true)
	case w.skips(out.Fault), out.Fault.Code == fault.PreconditionFailed, out.Fault.Code == fault.RequestTooLarge, out.Handled > w.opsPerChange:
		return true, nil
	}
	return true, rec.Outcome.Fault
}

// propose proposes one command for the first pending changes, and processes its outcome.
func (w *conditionalWriter) propose(step Step) error {
	if w.stale {
		if err := w.call.ReadLatest(w.refresh); err != nil {
			return err
		}
		if len(w.pending) == 0 {
			return nil
		}
	}
	n := 0
	for bytes := 0; w.hasCapacity(n, bytes); n++ {
		bytes += len(w.pending[n].Entity.JSON) + len(w.pending[n].Patch)
	}
	var ops []command.Op
	for i := range n {
		ch := &w.pending[i]
		var when command.When
		switch {
		case !w.call.HasQueryCondition():
		// A frequently updated entity might never keep its version for long enough, so let the
		// state machine evaluate the condition. A batch of deletions compares versions instead.
		case w.equivalent != "" && (n == 1 || !ch.deletes()):
			when.If = w.equivalent
		default:
			when.Versions = []entity.ETag{ch.Entity.ETag()}
		}
		ops = ch.appendOps(ops, when)
	}
	op := ops[0]
	if len(ops) > 1 {
		op = command.Batch{Ops: ops, Returning: true}
	}
	out, err := w.call.ProposeStep(op, step)
	switch {
	case err == nil:
		w.size = min(2*w.size, w.maxSize)
		return w.collect(&out, false)
	case out.Fault == nil:
		return err
	case fault.Is(err, fault.RequestTooLarge) && n > 1:
		w.size, w.maxSize = n/2, n/2
		return nil
	}
	return w.handleRejection(min(max(out.Handled-1, 0)/w.opsPerChange, n-1), err)
}

// hasCapacity reports whether another pending change can join a command that has n changes with the
// given total size.
func (w *conditionalWriter) hasCapacity(n, bytes int) bool {
	return n < min(w.size, len(w.pending)) && bytes < command.MaxManyBytes
}

// skips reports whether a rejection only excludes one entity from the write.
func (w *conditionalWriter) skips(rejection error) bool {
	switch ch := &w.pending[0]; fault.CodeOf(rejection) {
	case fault.ServiceResourceNotFound, fault.UnexpectedEntityType:
		return true
	case fault.Unauthorized:
		return ch.deletes() || ch.Patch != nil
	case fault.EntityReferenced, fault.LastAdmin:
		return ch.deletes()
	}
	return false
}

// handleRejection prepares the next command after pending change i was rejected, or returns an
// error if the request must fail.
func (w *conditionalWriter) handleRejection(i int, rejection error) error {
	ch := &w.pending[i]
	w.stale, w.size = true, max(i, 1)
	w.wasted += len(ch.Patch)
	var failure error
	switch {
	case fault.Is(rejection, fault.PreconditionFailed) && w.call.HasQueryCondition():
		w.conflicts++
		if w.conflicts == maxConflicts {
			return errContended()
		}
		w.equivalent = rule.Equivalent(w.call.selected.condition)
		return nil
	case !w.skips(rejection):
		failure = rejection
	case fault.Is(rejection, fault.Unauthorized):
		failure = w.call.ReadLatest(func(v *storage.View) error { return w.checkProtected(v, ch) })
		if failure == nil {
			w.Denied = rejection
		}
	}
	if failure != nil && i > 0 {
		return nil // Apply the earlier changes before the request fails.
	}
	w.call.bulk.reject(ch.Entity.ID, cmp.Or(failure, rejection))
	w.skip(i)
	return failure
}

func (w *conditionalWriter) skip(i int) { w.pending, w.conflicts = slices.Delete(w.pending, i, i+1), 0 }

// checkProtected returns an error if a denied change sets a protected property of an entity that
// the caller may otherwise update. Unlike a denial by a rule, this fails the request, but the state
// machine reports both with the same code.
func (w *conditionalWriter) checkProtected(v *storage.View, ch *Change) error {
	settings, err := storage.ReadSettings(v, w.call.Req.App.Number, ch.Collection)
	if err != nil {
		return err
	}
	if ch.Patch == nil {
		return nil
	}
	allowed, err := w.ruleAllows(v, ch, ruleMatchers{})
	if err != nil {
		return err
	}
	if !allowed {
		return nil
	}
	return compiled.WithModel(w.call.Req, w.call.Type.Collection, &settings, len(ch.Entity.JSON)+len(ch.Patch), func(m *model.Model) error {
		meter := work.NewMeter(command.DefaultBudget)
		_, err := m.CheckPatch(meter, ch.Entity.JSON, ch.Patch, w.call.Viewer().Mask(&settings).For(ch.Entity.ID))
		if meter.Exceeded() { // The state machine has the same limit, so this check did not cause the denial.
			return nil
		}
		return err
	})
}

// ruleMatchers caches the update or delete rules of a few collections for one view.
type ruleMatchers map[entity.CollectionID]func(*entity.Entity) (bool, error)

// maxRuleMatchers limits [ruleMatchers], because each matcher has a copy of the caller's groups.
const maxRuleMatchers = 8

// ruleAllows reports whether the stored entity satisfies the update or delete rule for a change.
func (w *conditionalWriter) ruleAllows(v *storage.View, ch *Change, cache ruleMatchers) (allowed bool, err error) {
	if cache[ch.Collection] == nil {
		if len(cache) == maxRuleMatchers {
			clear(cache)
		}
		settings, err := storage.ReadSettings(v, w.call.Req.App.Number, ch.Collection)
		if err != nil {
			return false, err
		}
		row := settings.Rules[entity.RuleUpdate]
		if ch.deletes() {
			row = settings.Rules[entity.RuleDelete]
		}
		if cache[ch.Collection], err = w.call.Viewer().RuleMatcher(v, w.call.Req.App.Number, row); err != nil {
			return false, err
		}
	}
	err = w.call.Req.Compute(len(ch.Entity.JSON), func() (err error) {
		allowed, err = cache[ch.Collection](&ch.Entity)
		return err
	})
	return allowed, err
}

// refresh reads the entities of the next command again, and skips those that no longer match. After
// a denial it also evaluates the rules, so that each denied entity does not cost a command.
func (w *conditionalWriter) refresh(v *storage.View) error {
	rules := ruleMatchers{}
	for n, bytes := 0, 0; w.hasCapacity(n, bytes); {
		if err := w.call.Req.Context().Err(); err != nil {
			return fault.Wrap(err, fault.Timeout, "timed out while checking the selected entities; the request may have taken effect")
		}
		ch := &w.pending[n]
		if w.equivalent != "" { // The state machine would not follow a reference.
			settings, _, err := storage.SharedSettings(v, w.call.Req.App.Number, ch.Collection)
			if err != nil || model.HasRelations(w.call.selected.condition, settings) {
				w.equivalent = ""
			}
		}
		e, keep, err := storage.ReadEntityByID(v, w.call.Req.App.Number, ch.Collection, ch.Entity.ID)
		needsRecheck := keep && (!ch.matched || e.ETag() != ch.Entity.ETag())
		if err == nil && needsRecheck {
			ch.Entity, ch.matched = e, true
			err = w.call.ForType(ch.Type).Recheck(v, e.ID)
		}
		reason := NotFound()
		if err == nil && keep && w.Denied != nil {
			keep, err = w.ruleAllows(v, ch, rules)
			reason = w.Denied
		}
		switch {
		case err == nil && keep:
			n++
			bytes += len(ch.Entity.JSON) + len(ch.Patch)
		case err == nil, fault.Is(err, fault.ServiceResourceNotFound):
			w.call.bulk.reject(ch.Entity.ID, reason)
			w.skip(n)
		default:
			return err
		}
	}
	return nil
}

// collect adds the entities that a command has written to the result. It identifies them by UUID,
// because the outcome may belong to another attempt of the request, which skipped other entities.
// If the outcome is replayed, it truncates the entities that the caller may no longer read.
func (w *conditionalWriter) collect(out *command.Outcome, replayed bool) error {
	written := slices.Clone(out.Entities)
	for _, step := range out.Steps {
		if len(out.Entities) == 0 && step.Action != command.Connected && step.Action != command.Disconnected {
			written = append(written, entity.Entity{ID: step.ID, Rev: step.ETag.Rev, Modified: step.ETag.Modified})
		}
	}
	w.call.RecordChanged(written...)
	return w.call.ReadLatest(func(v *storage.View) (err error) {
		for _, e := range written {
			i := slices.IndexFunc(w.pending, func(ch Change) bool { return ch.Entity.ID == e.ID })
			if i < 0 {
				continue
			}
			ch := &w.pending[i]
			if len(e.JSON) == 0 {
				if e, err = w.writtenVersion(v, ch, e.ETag()); err != nil {
					return err
				}
			}
			if replayed {
				readable, err := w.call.Reader().CanSee(v, ch.Type, &query.Row{Collection: ch.Collection, Entity: e})
				if err != nil {
					return err
				}
				if !readable {
					e.Truncate()
				}
			} else if !e.Truncated {
				w.wasted += max(0, len(ch.Patch)-len(e.JSON))
			}
			w.Entities, w.Collections = append(w.Entities, e), append(w.Collections, ch.Type.Collection)
			for k := range i { // An earlier attempt has skipped these.
				w.call.bulk.reject(w.pending[k].Entity.ID, errNoLongerMatches)
			}
			clear(w.pending[:i+1]) // Free the selected versions.
			w.pending, w.conflicts = w.pending[i+1:], 0
		}
		return nil
	})
}

// writtenVersion returns the entity of a change that resulted in the given version, for a saved
// outcome that lacks the entity, as those of batches in release 0.2 do. The entity is truncated if
// that version is no longer available.
func (w *conditionalWriter) writtenVersion(v *storage.View, ch *Change, version entity.ETag) (entity.Entity, error) {
	hasVersion := ch.matched
	if !ch.deletes() {
		hasVersion = ch.Entity.ETag() == version
	}
	if hasVersion {
		return ch.Entity, nil
	}
	e, found, err := storage.ReadEntityByID(v, w.call.Req.App.Number, ch.Collection, ch.Entity.ID)
	if !found || e.ETag() != version {
		e = entity.Entity{ID: ch.Entity.ID, Created: ch.Entity.Created, Modified: version.Modified, Rev: version.Rev}
		e.Truncate()
	}
	return e, err
}
