package constraints

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// The index of a unique key can hold duplicates that were restored or that release 0.3 accepted.
// Each hash that several entities have is recorded in a marker, so that the state of a key is known
// without a scan.

// Plan holds the consequences of a write for the unique keys and sequences of its collection.
type Plan struct {
	// Writes lists the changes to sequence counters and duplicate markers that must accompany the
	// entity. They have already been charged.
	Writes []RecordWrite
	// Violated is a unique key for which the entity would be a new duplicate, or nil.
	Violated *entity.Constraint
}

// RecordWrite is a pending change to a key.
type RecordWrite struct {
	Key, Value []byte
	Remove     bool
}

// Version is a version of an entity together with its index entries.
type Version struct {
	*entity.Entity
	Entries *index.Set
}

// PlanWrite returns the plan for writing next. old is the stored version, or zero for a new entity.
func (k *Checker) PlanWrite(c *catalog.Collection, old, next Version) (Plan, error) {
	var plan Plan
	if !c.Settings.Modeled {
		return plan, nil
	}
	if old.Entity != nil {
		if err := k.releaseKeys(&plan, c, old, next.Entries); err != nil {
			return plan, err
		}
	}
	if err := k.claimKeys(&plan, c, old, next); err != nil {
		return plan, err
	}
	for i := range c.Model().Sequences {
		if err := k.planCounter(&plan, c, old.Entity, next.Entity, &c.Model().Sequences[i]); err != nil {
			return plan, err
		}
	}
	return plan, k.tx.Charge(work.Of(len(plan.Writes), 2*txn.PriceSet))
}

// PlanDeletion returns the plan for deleting an entity. Its writes are free.
func (k *Checker) PlanDeletion(c *catalog.Collection, old Version) (Plan, error) {
	var plan Plan
	if !c.Settings.Modeled {
		return plan, nil
	}
	err := k.releaseKeys(&plan, c, old, nil)
	return plan, err
}

// claimKeys adds a marker for each new hash of an entity that another entity also has.
func (k *Checker) claimKeys(plan *Plan, c *catalog.Collection, old, next Version) error {
	for _, entry := range next.Entries.Entries() {
		number, hash, isKey := keys.DecodeKeyEntry(entry.Key)
		if !isKey || (old.Entity != nil && old.Entries.Has(entry.Key)) {
			continue
		}
		others, err := k.finder.ListByValue(c, number, hash[:], next.Seq, 1)
		if err != nil {
			return err
		}
		if len(others) == 0 {
			continue
		}
		plan.Writes = append(plan.Writes, RecordWrite{Key: markerKey(c, number, hash)})
		// An entity that was a duplicate before the key was declared remains editable.
		key := c.Settings.Plan.Constraint(number)
		wasDuplicate, err := k.hasHash(old.Entity, key, hash)
		if err != nil {
			return err
		}
		if !wasDuplicate && plan.Violated == nil {
			plan.Violated = key
		}
	}
	return nil
}

// hasHash reports whether e, which may be nil, has the given hash in a unique key.
func (k *Checker) hasHash(e *entity.Entity, key *entity.Constraint, hash keys.KeyHash) (bool, error) {
	if e == nil {
		return false, nil
	}
	actual, state, err := index.KeyOf(k.tx.Meter, key, e.JSON)
	return state == index.KeyPresent && actual == hash, txn.OverBudget(err)
}

// releaseKeys removes the markers that become obsolete when an entity loses those of its entries
// that are not in kept, which may be nil.
func (k *Checker) releaseKeys(plan *Plan, c *catalog.Collection, old Version, kept *index.Set) error {
	for _, entry := range old.Entries.Entries() {
		number, hash, isKey := keys.DecodeKeyEntry(entry.Key)
		if !isKey || (kept != nil && kept.Has(entry.Key)) {
			continue
		}
		marker := markerKey(c, number, hash)
		_, marked, err := k.tx.Get(marker)
		if err != nil {
			return err
		}
		if !marked {
			continue
		}
		others, err := k.finder.ListByValue(c, number, hash[:], old.Seq, 2)
		if err != nil {
			return err
		}
		if len(others) < 2 {
			plan.Writes = append(plan.Writes, RecordWrite{Key: marker, Remove: true})
		}
	}
	return nil
}

func markerKey(c *catalog.Collection, number uint32, hash keys.KeyHash) []byte {
	return tables.Duplicates.In(c.App).Of(tables.Constraint{Collection: c.ID, Number: number}).Key(c.Partition, hash)
}

// ChangedInvalidKey returns a unique key in which next has an array or an object, and whose values
// differ from those of old. It returns nil if there is none.
func (k *Checker) ChangedInvalidKey(c *catalog.Collection, old, next *entity.Entity) (*entity.Constraint, error) {
	for i := range c.Settings.Plan.Constraints {
		key := &c.Settings.Plan.Constraints[i]
		if key.Kind != entity.KeyConstraint {
			continue
		}
		after, err := k.tx.PropertyValues(next.JSON, key.Properties...)
		if err != nil {
			return nil, err
		}
		_, state, err := index.HashKey(k.tx.Meter, key, after)
		if err != nil {
			return nil, txn.OverBudget(err)
		}
		if state != index.KeyInvalid {
			continue
		}
		before, err := k.tx.PropertyValues(old.JSON, key.Properties...)
		if err != nil {
			return nil, err
		}
		if !slices.EqualFunc(before, after, bytes.Equal) {
			return key, nil
		}
	}
	return nil, nil
}

// CheckKeyIntegers rejects an entity that has an integer beyond 64 bits in a unique key, because
// the key would confuse it with its neighbors. Protocol 13 has no such check.
func (k *Checker) CheckKeyIntegers(c *catalog.Collection, key *entity.Constraint, e *entity.Entity) error {
	if !k.tx.Has(protocol.ExactIntegers) {
		return nil
	}
	values, err := k.tx.PropertyValues(e.JSON, key.Properties...)
	if err != nil {
		return err
	}
	isAmbiguous := func(value []byte) bool {
		isNumber := len(value) > 0 && (value[0] == '-' || (value[0] >= '0' && value[0] <= '9'))
		return isNumber && entity.IsAmbiguousInteger(string(value))
	}
	if !slices.ContainsFunc(values, isAmbiguous) {
		return nil
	}
	name := model.KeyName(c.Meter, &c.Settings, key)
	return command.RejectProperty(name, fault.IllegalArgument,
		"integers in the unique key (%s) must be between -2^63 and 2^63-1 to be compared exactly; store them as strings", name)
}

// CheckKeys returns the rejection for a key that has an array or an object, or else for a key that
// has duplicates. Each may be nil. The error names only the key, because the other entity may be
// hidden from the caller.
func CheckKeys(c *catalog.Collection, rules *command.Rules, invalid, violated *entity.Constraint) error {
	if invalid != nil {
		name := model.KeyName(c.Meter, &c.Settings, invalid)
		return command.RejectProperty(name, fault.IllegalArgument, "properties of the unique key (%s) must not be arrays or objects", name)
	}
	if violated != nil {
		name := model.KeyName(c.Meter, &c.Settings, violated)
		return command.RejectProperty(name, fault.Duplicate, "another %s has the same values for the unique key (%s)", rules.Type, name)
	}
	return nil
}
