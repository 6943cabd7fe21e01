package constraints

import (
	"bytes"
	"cmp"
	"strconv"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// Counters returns the counters of the sequence with the given constraint number.
func Counters(c *catalog.Collection, number uint32) tables.Table[entity.ID, entity.Counter] {
	return tables.Sequences.In(c.App).Of(tables.Constraint{Collection: c.ID, Number: number})
}

// Numbering is the state of an entity in a sequence.
type Numbering struct {
	Value  []byte    // JSON value of the sequence property; nil if it is missing
	Per    entity.ID // entity that the counter belongs to; zero for a collection-wide counter
	HasPer bool      // false if the sequence requires a reference that the entity lacks
}

// NumberingOf returns the state of an entity with the given properties in a sequence.
func (k *Checker) NumberingOf(properties []byte, s *model.Sequence) (Numbering, error) {
	values, err := k.tx.PropertyValues(properties, s.Property, s.Per)
	if err != nil {
		return Numbering{}, err
	}
	n := Numbering{Value: values[0], HasPer: true}
	if s.Per != "" {
		n.Per, n.HasPer = index.Target(values[1])
	}
	return n, nil
}

func (n *Numbering) equal(other *Numbering) bool {
	return n.Per == other.Per && n.HasPer == other.HasPer && bytes.Equal(n.Value, other.Value)
}

// check rejects an entity that lacks the sequence's reference or has an invalid number.
func (n *Numbering) check(s *model.Sequence) error {
	if !n.HasPer {
		return command.RejectProperty(s.Per, fault.RequiredProperty, "property %s is required, because the sequence %s is numbered per %s", s.Per, s.Name, s.Per)
	}
	_, isNumber := model.ParseNumber(n.Value)
	if n.Value != nil && !isNumber {
		return command.RejectProperty(s.Name, fault.IllegalArgument, "sequence number %s must be a positive integer", s.Name)
	}
	return nil
}

// AssignNumbers adds the next number of each sequence to an entity that does not have one. It
// returns the numbers that it has added, even with an error. The counters advance when the entity
// is written, so a rejected write consumes no number.
func (k *Checker) AssignNumbers(c *catalog.Collection, e *entity.Entity) ([]command.SequenceNumber, error) {
	if len(c.Settings.Model.Sequences) == 0 {
		return nil, nil
	}
	var assigned []command.SequenceNumber
	for i := range c.Model().Sequences {
		number, isNew, err := k.nextNumber(c, e, &c.Model().Sequences[i])
		if err != nil {
			return assigned, err
		}
		if isNew {
			e.JSON = model.With(e.JSON, number.Property, strconv.AppendUint(nil, number.Value, 10))
			assigned = append(assigned, number)
		}
	}
	return assigned, revision.CheckSize(e.JSON)
}

// nextNumber returns the number that e gets in a sequence, or false if it already has a valid one.
func (k *Checker) nextNumber(c *catalog.Collection, e *entity.Entity, s *model.Sequence) (next command.SequenceNumber, isNew bool, err error) {
	if c.Settings.Building(s.Number) {
		return next, false, command.Reject(fault.Conflict, "sequence %s of collection %s is being built; retry later", s.Name, c.Name)
	}
	n, err := k.NumberingOf(e.JSON, s)
	if err != nil {
		return next, false, err
	}
	if err := n.check(s); err != nil {
		return next, false, err
	}
	if n.Value != nil {
		return next, false, nil
	}
	last, _, err := Counters(c, s.Number).Get(k.tx.Batch, n.Per)
	if err != nil {
		return next, false, err
	}
	if last >= model.MaxNumber {
		return next, false, command.Reject(fault.Conflict, "sequence %s has reached its largest number", s.Name)
	}
	return command.SequenceNumber{Property: s.Name, Per: n.Per, Value: uint64(last) + 1}, true, nil
}

// KeepNumbers copies the numbers that a replacement omits from the stored version, so that
// repeating an import changes nothing.
func (k *Checker) KeepNumbers(c *catalog.Collection, old, next *entity.Entity) error {
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		// Protocol 13 charges for the second version even if the first one exceeds the budget.
		before, beforeErr := k.NumberingOf(old.JSON, s)
		after, afterErr := k.NumberingOf(next.JSON, s)
		if err := cmp.Or(beforeErr, afterErr); err != nil {
			return err
		}
		if after.Value == nil && before.Value != nil && after.Per == before.Per {
			next.JSON = model.With(next.JSON, s.Name, before.Value)
		}
	}
	return nil
}

// CheckNumbers rejects an update that invalidates an entity's state in a sequence.
func (k *Checker) CheckNumbers(c *catalog.Collection, old, next *entity.Entity) error {
	if len(c.Settings.Model.Sequences) == 0 {
		return nil
	}
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		before, err := k.NumberingOf(old.JSON, s)
		if err != nil {
			return err
		}
		after, err := k.NumberingOf(next.JSON, s)
		if err != nil {
			return err
		}
		if after.equal(&before) {
			continue
		}
		if err := after.check(s); err != nil {
			return err
		}
	}
	return nil
}

// planCounter raises a sequence's counter to the number of next, if that number is new and larger.
// old is nil for a new entity.
func (k *Checker) planCounter(plan *Plan, c *catalog.Collection, old, next *entity.Entity, s *model.Sequence) error {
	n, err := k.NumberingOf(next.JSON, s)
	if err != nil {
		return err
	}
	number, isNumber := model.ParseNumber(n.Value)
	if !isNumber || !n.HasPer {
		return nil
	}
	if old != nil && old.Generation == next.Generation {
		before, err := k.NumberingOf(old.JSON, s)
		if err != nil {
			return err
		}
		if before.equal(&n) {
			return nil
		}
	}
	counters := Counters(c, s.Number)
	last, _, err := counters.Get(k.tx.Batch, n.Per)
	if err != nil {
		return err
	}
	if counter := entity.Counter(number); counter > last {
		plan.Writes = append(plan.Writes, RecordWrite{Key: counters.Key(c.Partition, n.Per), Value: record.Append(nil, &counter)})
	}
	return nil
}
