package data

import (
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// groups is the name of the collection that stores groups.
const groups = "groups"

// writerHost implements [revision.Host] for the state machine.
type writerHost struct {
	tx *Tx
	c  *catalog.Collection
}

// writerOf returns the writer for the current command's writes to a collection. It is valid until
// the next call.
func writerOf(tx *Tx, c *catalog.Collection) (*revision.Writer, error) {
	tx.host = writerHost{tx, c}
	tx.writer = revision.Writer{
		Host: &tx.host, Meter: &tx.Meter, Merger: &tx.merger,
		App: c.App, Collection: c.Name, Settings: &c.Settings, Model: c.Model(), By: tx.By, Strict: tx.strict,
	}
	w := &tx.writer
	w.By.SubjectToRules = tx.caller.subjectToRules
	if tx.restoring {
		w.Source = revision.Final
	}
	paths, err := c.Paths(tx.dependentSettings)
	if err != nil {
		return nil, err
	}
	w.Paths = paths
	// Usergrid accepts any integer, but it has no batches and no settings that compare values.
	s, inBatch := &c.Settings, tx.dropQuota != nil
	declared := s.Model
	declared.Words = entity.WordIndex{} // This setting must change only the cost of a write.
	isPlain := !tx.strict && !inBatch && s.Schema == "" && !s.HasRules() && len(s.Referrers) == 0 && declared.IsZero()
	w.AnyVectors = tx.restoring
	w.AnyIntegers = isPlain || w.AnyVectors
	if !tx.validation.hooks.skip {
		return w, nil
	}
	// A mutation runs the hook itself, so it sends the resulting version.
	d, err := tx.Bundle(c.App)
	if err == nil && d.Bound(c.Name, entity.FunctionBefore) != "" {
		w.Source = revision.Final
	}
	return w, err
}

// Stamp implements [revision.Host].
func (h *writerHost) Stamp(id entity.ID) (*rule.Stamp, error) {
	rules, err := rulesFor(h.tx, h.c, id)
	if err != nil || rules == nil {
		return nil, err
	}
	return rules.Stamp, nil
}

// CheckRule implements [revision.Host].
func (h *writerHost) CheckRule(which int, e *entity.Entity) error {
	rules, err := rulesFor(h.tx, h.c, e.ID)
	if err != nil || rules == nil || which == entity.RuleUpdate && e.ID == h.tx.caller.team {
		return err
	}
	return checkRule(h.tx, h.c, rules, which, e, rule.Written)
}

// RunHook implements [revision.Host].
func (h *writerHost) RunHook(w *revision.Writer, former, next *entity.Entity) (bool, error) {
	patch, err := checkHook(h.tx, h.c, former, next)
	if err != nil || patch == nil {
		return false, err
	}
	if err := w.ApplyHookPatch(next, patch, former != nil); err != nil {
		return false, err
	}
	h.tx.validation.hooks.replaced[next.ID] = replacement{patch: patch, mask: maskOf(h.tx, h.c, next.ID)}
	return true, nil
}

// CheckSchema implements [revision.Host].
func (h *writerHost) CheckSchema(properties []byte) error { return checkSchema(h.tx, h.c, properties) }

// completeNew runs the write sequence on a new entity, up to the constraints.
func completeNew(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	noteNewCollection(tx, c)
	if err := checkNotDropping(c); err != nil {
		return err
	}
	w, err := writerOf(tx, c)
	if err != nil {
		return err
	}
	w.Anonymous = tx.accounts.anonymous && e.ID == tx.accounts.signingUp
	if err := w.Create(e); err != nil {
		return txn.OverBudget(err)
	}
	return checkGuestSize(tx, c, e)
}

// completeUpdate runs the write sequence on a patch, up to the constraints, and sets next.JSON.
func completeUpdate(tx *Tx, c *catalog.Collection, old, next *entity.Entity, patch []byte, required []string) error {
	w, err := writerOf(tx, c)
	if err != nil {
		return err
	}
	if c.Name == users {
		// The read bypasses the meter, because released protocols fix the price of an update.
		if w.Anonymous, err = storage.IsAnonymous(tx.Unmetered, tx.App, old.ID); err != nil {
			return err
		}
	}
	w.Upgrade = old.ID == tx.caller.upgrading
	if w.IsAccountWrite(patch) {
		tx.validation.hooks.account = old.ID
	}
	// A guest may update an entity that already exceeds the guest limit, unless it grows.
	if err := w.Update(old, next, patch, required); err != nil || len(next.JSON) <= len(old.JSON) {
		return txn.OverBudget(err)
	}
	return checkGuestSize(tx, c, next)
}

// merge calls [revision.Merge] with the command's meter.
func merge(tx *Tx, object, patch []byte) ([]byte, error) {
	merged, err := revision.Merge(&tx.Meter, &tx.merger, object, patch)
	return merged, txn.OverBudget(err)
}

func orEmpty(object []byte) []byte {
	if len(object) == 0 {
		return []byte("{}")
	}
	return object
}
