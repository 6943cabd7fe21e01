package write

import (
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file applies a policy to the checks of package constraints.

// checkReferences checks the references that the write sets or changes.
func (w *Writer) checkReferences(d *Draft) error {
	if d.policy.References == ReferencesSkipped {
		return nil
	}
	allowSelf := d.policy.References == ReferencesAllowSelf
	return w.constraints.CheckReferences(d.collection, d.old, &d.next, allowSelf)
}

// checkStaysInCascade rejects a new version that would escape a pending cascade.
func (w *Writer) checkStaysInCascade(d *Draft) error {
	if d.policy.References == ReferencesSkipped {
		return nil
	}
	return w.constraints.CheckStaysInCascade(d.collection, d.old, &d.next)
}

// checkNumbers rejects a new version that changes a sequence number.
func (w *Writer) checkNumbers(d *Draft) error {
	if d.policy.SkipSequences {
		return nil
	}
	return w.constraints.CheckNumbers(d.collection, d.old, &d.next)
}

// checkReferrers rejects a new version that changes a property which references to it must match.
func (w *Writer) checkReferrers(d *Draft) error {
	if d.policy.References == ReferencesSkipped {
		return nil
	}
	return w.constraints.CheckReferrers(d.collection, d.old, &d.next)
}

// assignNumbers adds the missing sequence numbers. A replacement keeps those of the stored version.
func (w *Writer) assignNumbers(d *Draft) error {
	if d.policy.SkipSequences {
		return nil
	}
	if d.old != nil {
		if err := w.constraints.KeepNumbers(d.collection, d.old, &d.next); err != nil {
			return err
		}
	}
	assigned, err := w.constraints.AssignNumbers(d.collection, &d.next)
	w.verdicts.RecordAssigned(d.next.ID, assigned)
	return err
}

// checkUserSize applies the size limit for users and guests.
func (w *Writer) checkUserSize(d *Draft) error {
	if d.policy.SkipSizes {
		return nil
	}
	var former []byte
	if d.old != nil {
		former = d.old.JSON
	}
	return w.constraints.CheckUserSize(d.collection, former, &d.next)
}

// planConstraints determines the changes to duplicate markers and sequence counters. Every policy
// maintains them, even if it does not enforce the constraints.
func (w *Writer) planConstraints(d *Draft) (err error) {
	old := constraints.Version{Entity: d.old, Entries: &d.before}
	next := constraints.Version{Entity: &d.next, Entries: &d.after}
	d.constraints, err = w.constraints.PlanWrite(d.collection, old, next)
	return err
}

// checkUniqueKeys rejects a write for which [Writer.planConstraints] has found a violated unique
// key. owned holds the entries that the entity already has, and may be nil.
func (w *Writer) checkUniqueKeys(d *Draft, rules *command.Rules, owned *index.Set) error {
	if d.policy.SkipKeys {
		return nil
	}
	violated := d.constraints.Violated
	if violated != nil && w.verdicts.MayBeStale(d.next.ID, violated.Properties) {
		return nil // The command will be reverted and proposed again.
	}
	if violated != nil {
		if err := w.constraints.CheckKeyIntegers(d.collection, violated, &d.next); err != nil {
			return err
		}
	}
	invalid, err := w.invalidKey(d, owned)
	if err != nil {
		return err
	}
	return constraints.CheckKeys(d.collection, rules, invalid, violated)
}

// invalidKey returns a unique key in which the write must not store its array or object, or nil. An
// entity that already has such a key remains editable, except for the properties of that key.
func (w *Writer) invalidKey(d *Draft, owned *index.Set) (*entity.Constraint, error) {
	invalid := d.after.InvalidKey()
	if !w.tx.Has(protocol.InvalidKeysByKey) { // One invalid key exempts the entity from this check for all keys.
		if owned != nil && owned.InvalidKey() != nil {
			return nil, nil
		}
		return invalid, nil
	}
	if invalid == nil || d.old == nil {
		return invalid, nil
	}
	return w.constraints.ChangedInvalidKey(d.collection, d.old, &d.next)
}

// checkUniqueValues is like [Writer.checkUniqueKeys] for the name and the other unique properties.
// Unless the policy skips keys, it also rejects an address that another account has reserved.
func (w *Writer) checkUniqueValues(d *Draft, rules *command.Rules, owned *index.Set) error {
	if d.policy.Duplicates != DuplicatesRejected {
		return nil
	}
	reserved := !d.policy.SkipKeys
	return w.constraints.CheckUnique(d.collection, rules, &d.next, &d.after, owned, reserved)
}
