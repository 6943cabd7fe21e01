package write

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

// PrepareCreate runs the checks of p for a new entity. It writes nothing.
func (w *Writer) PrepareCreate(p Policy, c *catalog.Collection, rules *command.Rules, item *command.NewEntity) (*Draft, error) {
	d := w.newDraft(p, c, nil)
	return w.result(d, w.checkCreate(d, rules, item, c.Next))
}

// checkCreate lists the steps of a creation. seq is the sequence number that the entity will get.
func (w *Writer) checkCreate(d *Draft, rules *command.Rules, item *command.NewEntity, seq entity.Seq) error {
	if err := checkType(d.collection, rules); err != nil {
		return err
	}
	idCheck := d.policy.ID
	if idCheck == IDCheckedLast && w.tx.Has(protocol.EarlyIDCheck) {
		idCheck = IDCheckedFirst
	}
	if idCheck == IDCheckedFirst {
		if err := w.checkID(d, rules, item); err != nil {
			return err
		}
	}
	if err := w.checkNewContent(d, item, seq); err != nil {
		return err
	}
	if err := w.checkUniqueKeys(d, rules, nil); err != nil {
		return err
	}
	if err := w.checkUniqueValues(d, rules, nil); err != nil {
		return err
	}
	if idCheck == IDCheckedLast {
		return w.checkID(d, rules, item)
	}
	return nil
}

// checkNewContent lists the steps of a creation that do not depend on which IDs and values are in
// use.
func (w *Writer) checkNewContent(d *Draft, item *command.NewEntity, seq entity.Seq) error {
	if err := startNew(d, item, seq); err != nil {
		return err
	}
	if err := w.checkNewProperties(d.policy, verdicts.Write{Collection: d.collection, Next: &d.next}); err != nil {
		return err
	}
	if err := w.checkReferences(d); err != nil {
		return err
	}
	if err := w.assignNumbers(d); err != nil {
		return err
	}
	if err := w.checkUserSize(d); err != nil {
		return err
	}
	if err := w.buildEntries(d); err != nil {
		return err
	}
	if err := checkRuleIndex(d); err != nil {
		return err
	}
	if err := w.tx.Charge(recordCost(&d.next) + entriesCost(&d.after)); err != nil {
		return err
	}
	if err := w.admitTrigger(d.policy, d.collection, nil, &d.next); err != nil {
		return err
	}
	return w.planConstraints(d)
}

// checkType rejects a write that was prepared before its collection was renamed. It recognizes the
// rules of a data collection by their unique name.
func checkType(c *catalog.Collection, rules *command.Rules) error {
	m := &c.Settings.Model
	if m.Renamed && m.IsBuiltIn(c.Name) == slices.Contains(rules.Unique, "name") {
		return lookup.ErrRenamed(c.Name)
	}
	return nil
}

// checkID rejects an ID that another entity has, or that the dependents of a deleted one refer to.
func (w *Writer) checkID(d *Draft, rules *command.Rules, item *command.NewEntity) error {
	err := w.constraints.CheckIDUnused(d.collection, rules, item.ID)
	if lookup.IsNotFound(err) {
		return w.RejectHidden(d.policy, d.collection, rules, item, nil)
	}
	if err != nil {
		return err
	}
	return w.constraints.CheckIDReusable(d.collection, item.ID)
}

// startNew sets d.next to the entity that item describes, unless the item is malformed.
func startNew(d *Draft, item *command.NewEntity, seq entity.Seq) error {
	if item.ID.IsZero() {
		return command.Reject(fault.IllegalArgument, "missing entity ID")
	}
	if err := revision.CheckSize(item.JSON); err != nil {
		return err
	}
	if err := access.CheckCredentialKinds(item.Credentials); err != nil {
		return err
	}
	if object := jsontext.NewObject(item.JSON); object.Err() != nil {
		return command.RejectWith(object.Err())
	}
	d.credentials = item.Credentials
	d.next = versionOf(item)
	d.next.Seq = seq
	d.next.Rev = seq
	return nil
}

// versionOf returns the ID, the times and the properties of an item.
func versionOf(item *command.NewEntity) entity.Entity {
	return entity.Entity{ID: item.ID, Created: item.Created, Modified: max(item.Created, item.Modified), JSON: item.JSON}
}

// RejectHidden rejects the creation of an item whose name or ID belongs to an entity that the
// caller cannot read. If the item could not be created anyway, the error is the same as for an
// unused name. hidden is nil if only the ID is taken.
func (w *Writer) RejectHidden(p Policy, c *catalog.Collection, rules *command.Rules, item *command.NewEntity, hidden *entity.Entity) error {
	if w.tx.HidesOrphans && !w.tx.By.SubjectToRules { // Only an orphan can be hidden from this caller.
		return command.Reject(fault.Conflict, "a cascade is still deleting this entity of collection %s; retry later", c.Name)
	}
	d := w.newDraft(p, c, nil)
	defer w.release(d)
	if err := w.checkNewContent(d, item, c.Next); err != nil {
		return err
	}
	var taken *index.Set // values of the hidden entity, which would be unused without it
	if hidden != nil {
		taken = &d.before
		if err := buildStoredEntries(taken, c, hidden); err != nil {
			return err
		}
	}
	if err := w.checkUniqueKeys(d, rules, taken); err != nil {
		return err
	}
	if err := w.checkUniqueValues(d, rules, taken); err != nil {
		return err
	}
	return lookup.ErrNoSuchEntity(c.Name)
}

// Group prepares several new entities of one collection before any of them is committed. The
// collection must have no unique keys, references or sequences, because the entities of a group are
// checked only against each other's IDs and unique values.
type Group struct {
	Drafts []*Draft // to be committed in order
	claims constraints.Claims
}

// PrepareInGroup is like [Writer.PrepareCreate], but adds the draft to g.
func (w *Writer) PrepareInGroup(g *Group, p Policy, c *catalog.Collection, rules *command.Rules, item *command.NewEntity) error {
	position := len(g.Drafts)
	d := w.newDraft(p, c, nil)
	if err := w.checkCreate(d, rules, item, c.Next+entity.Seq(position)); err != nil {
		return err
	}
	if g.claims == nil {
		g.claims = constraints.Claims{}
	}
	g.Drafts = append(g.Drafts, d)
	return w.constraints.Claim(g.claims, position, c, rules, d.next.ID, &d.after)
}

// Precheck rejects the command if any of n new entities lacks a schema result or a hook's verdict,
// and reports all such entities, so that the proposer needs only one more attempt. It has no effect
// on the checks that each entity must pass afterward.
//
// It returns the number of entities that it has examined; the caller must not write any later ones.
// It can examine fewer than n only if partial is true and the command may stop early.
func (w *Writer) Precheck(p Policy, c *catalog.Collection, n int, item func(i int) *command.NewEntity, partial bool) (examined int, err error) {
	hook, err := w.requiredHook(p, c)
	if err != nil {
		return n, err
	}
	if p.Properties == Exported || (c.Settings.Schema == "" && hook == "") {
		return n, nil
	}
	mayStop := partial && w.tx.MayStop
	var missing error
	for i := range n {
		e := versionOf(item(i))
		if hook == "" { // Only a hook reads the times, and the rules are charged without them.
			e.Created = 0
			e.Modified = 0
		}
		isLater := i > 0 && mayStop
		err := w.precheckOne(p, c, &e, isLater)
		switch {
		case verdicts.IsUnhooked(err) && missing == nil && isLater && w.verdicts.HasHookVerdicts():
			// Write the items that have verdicts, so that the verdicts of one command stay bounded.
			w.verdicts.ReleaseNumbers()
			return i, nil
		case verdicts.IsUnhooked(err) && w.verdicts.IsFull():
			return i, err
		case verdicts.IsMissing(err):
			missing = err
		case txn.IsOverBudget(err) && isLater:
			return i, missing
		case txn.IsOverBudget(err) && !mayStop:
			return 0, err
		case err != nil && command.RejectionCause(err) == nil:
			return 0, err
		}
	}
	return n, missing
}

func (w *Writer) precheckOne(p Policy, c *catalog.Collection, e *entity.Entity, isLater bool) error {
	check := func() error {
		return w.checkNewProperties(p, verdicts.Write{Collection: c, Next: e, IsPrecheck: true})
	}
	if !isLater {
		return check()
	}
	return w.tx.Budget.With(work.Precheck, check)
}
