package data

import (
	"strconv"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file enforces unique keys and maintains sequence counters.
//
// The index of a unique key can hold duplicates that were restored or that release 0.3 accepted.
// Each hash that several entities have is recorded in a marker, so that the state of a key is known
// without a scan.

// modelWrite is a pending change to a data modeling record.
type modelWrite struct {
	key, value []byte
	remove     bool
}

// applyModelWrites performs writes that have already been charged to the work budget.
func applyModelWrites(tx *Tx, writes []modelWrite) {
	for _, w := range writes {
		tx.Ledger.ChangeKey(w.key, w.value, w.remove)
		if w.remove {
			tx.Unmetered.Delete(w.key)
		} else {
			tx.Unmetered.Set(w.key, w.value)
		}
	}
}

// propertyValues returns the JSON values of an entity's top-level properties; see [index.Values].
func propertyValues(tx *Tx, e *entity.Entity, names ...string) ([][]byte, error) {
	values, err := index.Values(&tx.Meter, e.JSON, names...)
	return values, txn.OverBudget(err)
}

// otherEntities returns the sequence numbers of at most limit entities, other than self, that have
// the given value in a constraint's index.
func otherEntities(tx *Tx, c *catalog.Collection, number uint32, value []byte, self entity.Seq, limit int) (seqs []entity.Seq, err error) {
	if !c.Exists {
		return nil, nil
	}
	lower, upper := keys.ConstraintRange(c.Partition, c.App, c.Storage, number, value)
	err = tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		if seq := keys.Tail(key); seq != self {
			seqs = append(seqs, seq)
		}
		return len(seqs) < limit
	})
	return seqs, err
}

func duplicateKey(tx *Tx, c *catalog.Collection, number uint32, hash keys.KeyHash) []byte {
	return tables.Duplicates.In(tx.App).Of(tables.Constraint{Collection: c.ID, Number: number}).Key(tx.Partition, hash)
}

// planConstraints sets d.modelWrites and d.violated from the index entries in d. For an update, old
// is the stored version, and tx.before must contain its entries. For a new entity, old is nil.
func planConstraints(tx *Tx, d *draft, c *catalog.Collection, old *entity.Entity) (err error) {
	if d.modelWrites, d.violated = d.modelWrites[:0], nil; !c.Settings.Modeled {
		return nil
	}
	if old != nil {
		if d.modelWrites, err = releaseKeys(tx, d.modelWrites, c, old.Seq, &d.entries); err != nil {
			return err
		}
	}
	for _, entry := range d.entries.Entries() {
		if number, hash, ok := keys.DecodeKeyEntry(entry.Key); ok && (old == nil || !tx.before.Has(entry.Key)) {
			if err := claimKey(tx, d, c, old, c.Settings.Plan.Constraint(number), hash); err != nil {
				return err
			}
		}
	}
	for i := range c.Model().Sequences {
		if err := planCounter(tx, d, c, old, &c.Model().Sequences[i]); err != nil {
			return err
		}
	}
	return tx.Charge(work.Of(len(d.modelWrites), 2*txn.PriceSet))
}

// claimKey records in d whether another entity has the same hash in a unique key.
func claimKey(tx *Tx, d *draft, c *catalog.Collection, old *entity.Entity, key *entity.Constraint, hash keys.KeyHash) error {
	others, err := otherEntities(tx, c, key.Number, hash[:], d.entity.Seq, 1)
	if err != nil || len(others) == 0 {
		return err
	}
	d.modelWrites = append(d.modelWrites, modelWrite{key: duplicateKey(tx, c, key.Number, hash)})
	if old != nil { // An entity that was a duplicate before the key was declared remains editable.
		if before, state, err := index.KeyOf(&tx.Meter, key, old.JSON); err != nil || state == index.KeyPresent && before == hash {
			return txn.OverBudget(err)
		}
	}
	if d.violated == nil {
		d.violated = key
	}
	return nil
}

// releaseKeys appends the removals of the duplicate markers that become obsolete when an entity
// loses the entries in tx.before that are not in kept, which may be nil.
func releaseKeys(tx *Tx, writes []modelWrite, c *catalog.Collection, seq entity.Seq, kept *index.Set) ([]modelWrite, error) {
	for _, entry := range tx.before.Entries() {
		number, hash, ok := keys.DecodeKeyEntry(entry.Key)
		if !ok || kept != nil && kept.Has(entry.Key) {
			continue
		}
		marker := duplicateKey(tx, c, number, hash)
		_, marked, err := tx.Get(marker)
		if err != nil {
			return writes, err
		}
		if !marked {
			continue
		}
		others, err := otherEntities(tx, c, number, hash[:], seq, 2)
		if err != nil {
			return writes, err
		}
		if len(others) < 2 {
			writes = append(writes, modelWrite{key: marker, remove: true})
		}
	}
	return writes, nil
}

// checkKeys rejects a write that violates a unique key. before holds the entries of the stored
// version, and is nil for a new entity. The error names only the key, because the other entity may
// be hidden from the caller.
func checkKeys(tx *Tx, d *draft, c *catalog.Collection, rules *command.Rules, before *index.Set) error {
	if tx.restoring { // A key may have been declared over entities that violate it.
		return nil
	}
	if d.violated != nil && mayBeStale(tx, d.entity.ID, d.violated.Properties) {
		return nil
	}
	invalid := d.entries.InvalidKey()
	if before != nil && before.InvalidKey() != nil {
		invalid = nil
	}
	return checkKey(c, rules, invalid, d.violated)
}

// checkKey returns the rejection for a key that has an array or an object, or for a key that has
// duplicates. Each may be nil.
func checkKey(c *catalog.Collection, rules *command.Rules, invalid, violated *entity.Constraint) error {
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

// findByNameKey returns the entity that a name refers to in a collection whose names are not
// unique; see [model.NameKey].
func findByNameKey(tx *Tx, c *catalog.Collection, name string) (entity.Entity, bool, error) {
	tx.Meter.Add(work.Of(len(name), 2*txn.PriceUniqueByte))
	key, hash, err := model.NameKey(&c.Settings, name, !tx.caller.subjectToRules, tx.caller.identity.User)
	if err != nil {
		return entity.Entity{}, false, command.RejectWith(err)
	}
	seqs, err := otherEntities(tx, c, key.Number, hash[:], 0, 1)
	if len(seqs) > 0 {
		return readIndexed(tx, c, seqs[0])
	}
	if err != nil || !c.Settings.Building(key.Number) {
		return entity.Entity{}, false, err
	}
	// An entity that has not been reindexed yet still has its entry in the index of unique names.
	e, found, err := findAlias(tx, c, []command.Alias{{Property: "name", Value: name}})
	if !found {
		return e, false, err
	}
	if stored, state, err := index.KeyOf(&tx.Meter, key, e.JSON); err != nil || state != index.KeyPresent || stored != hash {
		return entity.Entity{}, false, txn.OverBudget(err)
	}
	return e, true, nil
}

// countersOf returns the counters of the sequence with the given constraint number.
func countersOf(c *catalog.Collection, number uint32) tables.Table[entity.ID, entity.Counter] {
	return tables.Sequences.In(c.App).Of(tables.Constraint{Collection: c.ID, Number: number})
}

// numbering is the state of an entity in a sequence.
type numbering struct {
	value  []byte    // JSON value of the sequence property; nil if it is missing
	per    entity.ID // entity that the counter belongs to; zero for a collection-wide counter
	hasPer bool      // false if the sequence requires a reference that the entity lacks
}

func numberingOf(tx *Tx, e *entity.Entity, s *model.Sequence) (n numbering, err error) {
	values, err := propertyValues(tx, e, s.Property, s.Per)
	if err != nil {
		return n, err
	}
	if n.value, n.hasPer = values[0], true; s.Per != "" {
		n.per, n.hasPer = index.Target(values[1])
	}
	return n, nil
}

func (n *numbering) equal(o *numbering) bool {
	return n.per == o.per && n.hasPer == o.hasPer && string(n.value) == string(o.value)
}

// check rejects an entity that lacks the sequence's reference or has an invalid number.
func (n *numbering) check(s *model.Sequence) error {
	if !n.hasPer {
		return command.RejectProperty(s.Per, fault.RequiredProperty, "property %s is required, because the sequence %s is numbered per %s", s.Per, s.Name, s.Per)
	}
	if _, ok := model.ParseNumber(n.value); n.value != nil && !ok {
		return command.RejectProperty(s.Name, fault.IllegalArgument, "sequence number %s must be a positive integer", s.Name)
	}
	return nil
}

// assignNumbers adds the next number of each sequence to a new entity that does not have one. The
// counters are advanced when the entity is written, so a rejected write consumes no number.
func assignNumbers(tx *Tx, c *catalog.Collection, e *entity.Entity) error {
	if len(c.Settings.Model.Sequences) == 0 || tx.restoring {
		return nil
	}
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		if c.Settings.Building(s.Number) {
			return command.Reject(fault.Conflict, "sequence %s of collection %s is being built; retry later", s.Name, c.Name)
		}
		n, err := numberingOf(tx, e, s)
		if err == nil {
			err = n.check(s)
		}
		if err != nil {
			return err
		}
		if n.value != nil {
			continue
		}
		last, _, err := countersOf(c, s.Number).Get(tx.Batch, n.per)
		if err != nil {
			return err
		}
		if last >= model.MaxNumber {
			return command.Reject(fault.Conflict, "sequence %s has reached its largest number", s.Name)
		}
		e.JSON = model.With(e.JSON, s.Name, strconv.AppendUint(nil, uint64(last)+1, 10))
		if w := tx.validation.hooks.writers[e.ID]; w != nil {
			w.assigned = append(w.assigned, command.SequenceNumber{Property: s.Name, Per: n.per, Value: uint64(last) + 1})
		}
	}
	return revision.CheckSize(e.JSON)
}

// checkNumbers rejects an update that invalidates an entity's state in a sequence.
func checkNumbers(tx *Tx, c *catalog.Collection, old, e *entity.Entity) error {
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		before, err := numberingOf(tx, old, s)
		if err != nil {
			return err
		}
		after, err := numberingOf(tx, e, s)
		if err == nil && !after.equal(&before) {
			err = after.check(s)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// planCounter adds a write to d that raises a sequence's counter to the number of d's entity, if
// that number is new and larger.
func planCounter(tx *Tx, d *draft, c *catalog.Collection, old *entity.Entity, s *model.Sequence) error {
	n, err := numberingOf(tx, &d.entity, s)
	number, ok := model.ParseNumber(n.value)
	if err != nil || !ok || !n.hasPer {
		return err
	}
	if old != nil && old.Generation == d.entity.Generation {
		if before, err := numberingOf(tx, old, s); err != nil || before.equal(&n) {
			return err
		}
	}
	counters := countersOf(c, s.Number)
	last, _, err := counters.Get(tx.Batch, n.per)
	if next := entity.Counter(number); err == nil && next > last {
		d.modelWrites = append(d.modelWrites, modelWrite{key: counters.Key(tx.Partition, n.per), value: record.Append(nil, &next)})
	}
	return err
}

// ImportModel applies a [command.ImportModel].
func ImportModel(tx *Tx, op *command.ImportModel) (txn.Result, error) {
	if len(op.Items) > command.MaxMany {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(op.Items), command.MaxMany)
	}
	var res txn.Result
	done, err := tx.EachItem(len(op.Items), func(i int) error {
		restore := importCounter
		if op.Items[i].Collection == "" {
			restore = importTeam
		} else if op.Items[i].Property == "" {
			restore = importCascade
		}
		if err := restore(tx, &op.Items[i]); err != nil {
			return skipItem(tx, &res, i, err)
		}
		res.Handled++
		return nil
	})
	if err != nil {
		return txn.Result{}, err
	}
	res.Remaining = len(op.Items) - done
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, 0, func(i int) uint64 { return op.Items[i].Line }, func(*entity.JobFile) {})
}

// importCounter raises the counter of a sequence.
func importCounter(tx *Tx, item *command.ModelItem) error {
	c, err := Open(tx, item.Collection, nil)
	if err != nil {
		return err
	}
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		if !casefold.Equal(s.Property, item.Property) || (s.Per == "") != item.Target.IsZero() {
			continue
		}
		counters := countersOf(c, s.Number)
		last, _, err := counters.Get(tx.Batch, item.Target)
		if next := entity.Counter(min(item.Value, model.MaxNumber)); err == nil && next > last {
			counters.Put(tx.Batch, item.Target, next)
		}
		return err
	}
	return command.Reject(fault.IllegalArgument, "collection %s has no matching sequence %s", c.Name, command.Excerpt(item.Property))
}
