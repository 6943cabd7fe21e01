package write

import (
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

// PrepareUpdate runs the checks of p for a patch of the stored entity old. It writes nothing. old
// must stay unchanged until the draft is committed. rules may be nil if p skips the unique keys.
func (w *Writer) PrepareUpdate(p Policy, c *catalog.Collection, rules *command.Rules, old *entity.Entity, patch []byte) (*Draft, error) {
	d := w.newDraft(p, c, old)
	return w.result(d, w.checkUpdate(d, rules, patch))
}

// checkUpdate lists the steps of an update.
func (w *Writer) checkUpdate(d *Draft, rules *command.Rules, patch []byte) error {
	if err := w.authorizeUpdate(d); err != nil {
		return err
	}
	if err := w.patchAndCheckProperties(d, rules, patch); err != nil {
		return err
	}
	if err := w.checkReferences(d); err != nil {
		return err
	}
	if err := w.checkStaysInCascade(d); err != nil {
		return err
	}
	if err := w.checkNumbers(d); err != nil {
		return err
	}
	if err := w.checkReferrers(d); err != nil {
		return err
	}
	if err := w.checkPatchedSize(d, patch); err != nil {
		return err
	}
	if err := w.renameDuplicate(d); err != nil {
		return err
	}
	if err := w.checkEffects(d); err != nil {
		return err
	}
	if err := w.checkUniqueKeys(d, rules, &d.before); err != nil {
		return err
	}
	// An entity that is already too large remains editable.
	if d.before.OmittedRequired() == "" {
		if err := checkRuleIndex(d); err != nil {
			return err
		}
	}
	if err := w.checkUniqueValues(d, rules, &d.before); err != nil {
		return err
	}
	return w.checkAccountUpdate(d)
}

// checkEffects lists the steps that determine the effects of a new version, and charge for them. It
// rejects the write if that work exceeds its limit, or if the queue of triggers is full.
func (w *Writer) checkEffects(d *Draft) error {
	if err := w.buildBothVersions(d); err != nil {
		return err
	}
	if err := w.planConstraints(d); err != nil {
		return err
	}
	if err := w.admitTrigger(d.policy, d.collection, d.old, &d.next); err != nil {
		return err
	}
	if err := w.planCopyEffects(d, &d.next); err != nil {
		return err
	}
	// A collection has a journal only while live queries need one, and the cost of a write must not
	// depend on whether such queries exist.
	journalCost := recordCost(d.old)
	return w.tx.Charge(recordCost(&d.next) + differenceCost(&d.before, &d.after) + journalCost)
}

func (w *Writer) authorizeUpdate(d *Draft) error {
	if d.policy.SkipAuthorization {
		return nil
	}
	return w.rules.CheckUpdate(d.collection, d.old)
}

// patchAndCheckProperties sets d.next to the patched version. Unless the properties are [Managed],
// it runs the steps that properties.go lists, which include the rule, the hook and the schema.
func (w *Writer) patchAndCheckProperties(d *Draft, rules *command.Rules, patch []byte) (err error) {
	d.next = *d.old
	switch d.policy.Revision {
	case RevisionUnchanged:
		return nil
	case RevisionKeepsTime:
		d.next.Rev = d.collection.Next
	case RevisionNew:
		w.revise(d)
	}
	if d.policy.Properties != Managed {
		return w.checkPatchedProperties(d, patch, rules.Required)
	}
	d.next.JSON, err = w.Merge(d.old.JSON, patch)
	return err
}

// revise gives d.next a new revision and a later time of modification.
func (w *Writer) revise(d *Draft) {
	d.next.Rev = d.collection.Next
	d.next.Modified = max(w.tx.Time, d.next.Modified+1)
}

// Merge merges a patch into a JSON object without any checks, and charges for doing so.
func (w *Writer) Merge(object, patch []byte) ([]byte, error) {
	merged, err := revision.Merge(w.tx.Meter, &w.merger, object, patch)
	return merged, txn.OverBudget(err)
}

// maxStatusPatch is the size, in bytes, up to which a patch of an account's state is exempt from
// [entity.Model.EntityBytes].
const maxStatusPatch = 128

func (w *Writer) checkPatchedSize(d *Draft, patch []byte) error {
	if d.policy.SkipSizes {
		return nil
	}
	if err := revision.CheckSize(d.next.JSON); err != nil {
		return err
	}
	// A user must not be able to prevent a suspension by filling the profile.
	if d.collection.Name == txn.Users && len(patch) <= maxStatusPatch && model.HasOnlyAccountState(patch, false) {
		return nil
	}
	return w.checkUserSize(d)
}

// renameDuplicate implements [DuplicatesRenamed].
func (w *Writer) renameDuplicate(d *Draft) error {
	c := d.collection
	if d.policy.Duplicates != DuplicatesRenamed || c.Settings.Plan.OrdinaryName {
		return nil
	}
	oldPlan, known := c.Settings.PlanOf(d.old.Generation)
	if !known || !oldPlan.OrdinaryName {
		return nil
	}
	if err := w.tx.ChargeFind(d.next.JSON, 1); err != nil {
		return err
	}
	name, hasName := jsontext.FindText(d.next.JSON, "name")
	if !hasName {
		return nil
	}
	taken, err := w.constraints.IsTaken(c, name)
	if err != nil {
		return err
	}
	if !taken {
		return nil
	}
	patch, err := w.constraints.RenamePatch(c, &d.next, "name")
	if err != nil {
		return err
	}
	w.revise(d)
	d.next.JSON, err = w.Merge(d.next.JSON, patch)
	return err
}

// ReplaceBlob makes an update attach a blob to the entity instead of its current one, which
// [Writer.Commit] then removes.
func (d *Draft) ReplaceBlob(blob entity.ID) { d.next.Blob = blob }
