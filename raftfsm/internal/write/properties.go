package write

import (
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file connects the state machine to package revision, which mutations share. That package
// runs these steps on the properties of an [Input], in this order:
//
//  1. protection: users cannot change read-only, immutable or hidden properties;
//  2. spelling: a declared property must be spelled as it was declared;
//  3. the merge of a patch, or the default values of a new entity;
//  4. the stamp: the properties that the server sets for a user's entity, such as its owner;
//  5. the create or update rule;
//  6. the hook;
//  7. the maximum size of an entity, the range of integers, and the form of vectors;
//  8. the schema.
//
// Declared times are converted to UTC before the rule, the hook and the schema see them.

// checkNewProperties rejects a collection that is being dropped, runs the steps of package revision
// on the properties of write.Next, and checks the size limit for guests.
func (w *Writer) checkNewProperties(p Policy, write verdicts.Write) error {
	c, e := write.Collection, write.Next
	w.constraints.NoteNewCollection(c)
	if err := lookup.CheckNotDropping(c); err != nil {
		return err
	}
	r, err := w.revisionWriter(p, write)
	if err != nil {
		return err
	}
	r.Anonymous = p.signUp.anonymous && p.signUp.account == e.ID
	if p.signUp.provider && p.signUp.account == e.ID { // The user has not chosen these properties.
		r.Model = r.Model.WithoutAllowList()
	}
	if err := r.Create(e); err != nil {
		return txn.OverBudget(err)
	}
	return w.constraints.CheckGuestSize(c, e)
}

// checkPatchedProperties is like [Writer.checkNewProperties] for an update. A patch cannot remove
// the required properties.
func (w *Writer) checkPatchedProperties(d *Draft, patch []byte, required []string) error {
	c := d.collection
	r, err := w.revisionWriter(d.policy, verdicts.Write{Collection: c})
	if err != nil {
		return err
	}
	if c.Name == txn.Users {
		// The read bypasses the meter, because released protocols fix the price of an update.
		r.Anonymous, err = storage.IsAnonymous(w.tx.Unmetered, w.tx.App, d.old.ID)
		if err != nil {
			return err
		}
	}
	r.Upgrade = w.rules.IsUpgrading(d.old.ID)
	if err := r.Update(d.old, &d.next, patch, required); err != nil {
		return txn.OverBudget(err)
	}
	// A guest may update an entity that already exceeds the limit, unless it grows.
	if len(d.next.JSON) <= len(d.old.JSON) {
		return nil
	}
	return w.constraints.CheckGuestSize(c, &d.next)
}

// AddIncrements computes the new value of each incremented property, and returns the values as JSON
// numbers. It also adds them to change.Patch, or to change.Create if stored is nil.
func (w *Writer) AddIncrements(p Policy, c *catalog.Collection, change *command.UpdateEntity, addends []command.Addend, stored *entity.Entity) ([]string, error) {
	r, err := w.revisionWriter(p, verdicts.Write{Collection: c})
	if err != nil {
		return nil, err
	}
	exists := stored != nil
	var current []byte
	if exists {
		current = stored.JSON
	} else {
		current = change.Create.JSON
	}
	sums, patch, err := r.Sums(current, addends, exists)
	if err != nil {
		return nil, txn.OverBudget(err)
	}
	*change, err = r.WithSums(*change, patch, exists)
	return sums, txn.OverBudget(err)
}

// revisionWriter returns the [revision.Writer] for a write. It is valid until the next call.
func (w *Writer) revisionWriter(p Policy, write verdicts.Write) (*revision.Writer, error) {
	c := write.Collection
	paths, err := c.Paths(w.dependentSettings)
	if err != nil {
		return nil, err
	}
	source, err := w.sourceOf(p, c)
	if err != nil {
		return nil, err
	}
	w.host = host{writer: w, hook: p.Hook, skipSchema: p.SkipSchema, write: write}
	w.revision = revision.Writer{
		Host:        &w.host,
		Meter:       w.tx.Meter,
		Merger:      &w.merger,
		App:         c.App,
		Collection:  c.Name,
		Settings:    &c.Settings,
		Model:       c.Model(),
		Paths:       paths,
		Protocol:    w.tx.Protocol,
		By:          w.tx.By,
		Source:      source,
		Strict:      w.strict,
		AnyIntegers: p.Properties == Exported || w.isPlain(c),
		IsRestore:   p.Properties == Exported,
	}
	return &w.revision, nil
}

// sourceOf reports whether the properties have already passed through package revision once.
func (w *Writer) sourceOf(p Policy, c *catalog.Collection) (revision.Source, error) {
	if p.Properties == Exported {
		return revision.Final, nil
	}
	if p.Hook != HookAlreadyRun {
		return revision.Client, nil
	}
	hook, err := w.verdicts.HookOf(c)
	if hook.Function != "" {
		return revision.Final, nil
	}
	return revision.Client, err
}

// isPlain reports whether Usergrid has an equivalent of the write. Usergrid accepts any integer,
// but it has no batches and no settings that compare values.
func (w *Writer) isPlain(c *catalog.Collection) bool {
	s := &c.Settings
	if w.strict || w.batch != nil {
		return false
	}
	if s.Schema != "" || s.HasRules() || len(s.Referrers) > 0 {
		return false
	}
	declared := s.Model
	declared.Words = entity.WordIndex{} // This setting must change only the cost of a write.
	return declared.IsZero()
}

// dependentSettings is the lookup for [model.InnerPaths]. It charges for listing the paths.
func (w *Writer) dependentSettings(name string) (*entity.Settings, error) {
	_, s, err := w.finder.InnerCollection(name)
	if err != nil || s == nil {
		return nil, err
	}
	return s, w.tx.Charge(model.RulePathsCost(s))
}

// requiredHook returns the function whose verdict a write needs, or "".
func (w *Writer) requiredHook(p Policy, c *catalog.Collection) (string, error) {
	if p.Hook != HookRequired {
		return "", nil
	}
	hook, err := w.verdicts.HookOf(c)
	return hook.Function, err
}

// host implements [revision.Host] for one write.
type host struct {
	writer     *Writer
	hook       HookMode
	skipSchema bool
	write      verdicts.Write
}

// Stamp implements [revision.Host].
func (h *host) Stamp(id entity.ID) (*rule.Stamp, error) {
	return h.writer.rules.Stamp(h.write.Collection, id)
}

// CheckRule implements [revision.Host].
func (h *host) CheckRule(which int, e *entity.Entity) error {
	return h.writer.rules.CheckWritten(h.write.Collection, e, which)
}

// RunHook implements [revision.Host].
func (h *host) RunHook(r *revision.Writer, former, next *entity.Entity) (changed bool, err error) {
	if h.hook != HookRequired {
		return false, nil
	}
	h.write.Former = former
	h.write.Next = next
	patch, err := h.writer.verdicts.CheckHook(&h.write)
	if err != nil {
		return false, err
	}
	if patch == nil {
		return false, nil
	}
	if err := r.ApplyHookPatch(next, patch, former != nil); err != nil {
		return false, err
	}
	h.writer.verdicts.RecordPatch(next.ID, patch, h.writer.finder.MaskOf(h.write.Collection, next.ID))
	return true, nil
}

// CheckSchema implements [revision.Host].
func (h *host) CheckSchema(properties []byte) error {
	if h.skipSchema {
		return nil
	}
	return h.writer.verdicts.CheckSchema(h.write.Collection, properties)
}
