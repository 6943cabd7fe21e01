package write

import (
	"errors"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/access"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
)

// Replacement is an imported item that replaces a stored entity.
type Replacement struct {
	Item *command.NewEntity
	// WithFile returns the final properties and the blob of the entity, given the properties that have
	// passed the checks. An export does not contain the file itself.
	WithFile func(properties []byte) ([]byte, entity.ID, error)
	// IsStored reports whether the import would change nothing by writing the given version.
	IsStored func(next *entity.Entity) (bool, error)
}

// PrepareReplace runs the checks of p for replacing the stored entity old. The properties are
// checked like those of a new entity, and the constraints like those of an update. It writes
// nothing, and returns no draft if the replacement is already stored.
//
// Only administrators import, so it checks neither the rules for old nor the size limit for users.
func (w *Writer) PrepareReplace(p Policy, c *catalog.Collection, rules *command.Rules, old *entity.Entity, r *Replacement) (*Draft, error) {
	d := w.newDraft(p, c, old)
	err := w.checkReplace(d, rules, r)
	if errors.Is(err, errStored) {
		w.release(d)
		return nil, nil
	}
	return w.result(d, err)
}

var errStored = errors.New("replacement is already stored")

// checkReplace lists the steps of a replacement. It returns errStored if there is nothing to write.
// Its order differs from that of a creation and of an update only because protocol 13 fixes it.
func (w *Writer) checkReplace(d *Draft, rules *command.Rules, r *Replacement) error {
	d.next = versionOf(r.Item)
	if err := w.checkNewProperties(d.policy, verdicts.Write{Collection: d.collection, Next: &d.next, Replaces: d.old}); err != nil {
		return err
	}
	if err := w.assignNumbers(d); err != nil {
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
	if err := completeReplacement(d, r); err != nil {
		return err
	}
	stored, err := r.IsStored(&d.next)
	if err != nil {
		return err
	}
	if stored {
		return errStored
	}
	if err := w.rejectBypassedHook(d); err != nil {
		return err
	}
	if err := w.checkEffects(d); err != nil {
		return err
	}
	if err := w.checkUniqueKeys(d, rules, &d.before); err != nil {
		return err
	}
	if err := w.checkUniqueValues(d, rules, &d.before); err != nil {
		return err
	}
	if err := access.CheckCredentialKinds(r.Item.Credentials); err != nil {
		return err
	}
	// Both checks must run and count their work, but the error of the second one takes precedence.
	accountErr := w.checkAccountUpdate(d)
	if err := checkRuleIndex(d); err != nil {
		return err
	}
	return accountErr
}

// completeReplacement gives d.next its file and the position of the stored entity. It rejects the
// result if it exceeds the maximum size of an entity.
func completeReplacement(d *Draft, r *Replacement) error {
	properties, blob, err := r.WithFile(d.next.JSON)
	if err != nil {
		return err
	}
	if err := revision.CheckSize(properties); err != nil {
		return err
	}
	imported := d.next
	d.next = *d.old
	d.next.JSON = properties
	d.next.Blob = blob
	d.next.Created = imported.Created
	d.next.Modified = imported.Modified
	d.next.Rev = d.collection.Next
	return nil
}

// rejectBypassedHook rejects a replacement whose required hook has not run. Package revision skips
// the hook for a user without a profile, because it takes that write for an anonymous sign-in.
func (w *Writer) rejectBypassedHook(d *Draft) error {
	if d.policy.Hook != HookRequired {
		return nil
	}
	return w.verdicts.RequireChecked(d.collection, d.old.ID)
}
