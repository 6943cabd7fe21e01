package lookup

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Located is an entity together with its collection.
type Located struct {
	Collection *catalog.Collection
	entity.Entity
}

// End returns the position of the entity.
func (l *Located) End() entity.End { return entity.End{Collection: l.Collection.ID, Seq: l.Seq} }

// ErrNoSuchEntity returns the rejection for an entity that is missing or hidden from the caller.
func ErrNoSuchEntity(collection string) error {
	return command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", collection)
}

// IsNotFound reports whether err is a rejection like [ErrNoSuchEntity].
func IsNotFound(err error) bool {
	cause := command.RejectionCause(err)
	return cause != nil && cause.Code == fault.ServiceResourceNotFound
}

// LookUp combines [Finder.Open] and [Finder.Find].
func (f *Finder) LookUp(collection string, unique []string, t *command.Target) (*catalog.Collection, entity.Entity, bool, error) {
	c, err := f.Open(collection, unique)
	if err != nil {
		return c, entity.Entity{}, false, err
	}
	e, found, err := f.Find(c, t)
	return c, e, found, err
}

// FindExisting is like [Finder.LookUp], but rejects the command unless an entity has the given ID.
func (f *Finder) FindExisting(collection string, unique []string, id entity.ID) (*catalog.Collection, entity.Entity, error) {
	c, e, found, err := f.LookUp(collection, unique, &command.Target{ID: id})
	if err != nil {
		return c, e, err
	}
	if !found {
		return c, e, ErrNoSuchEntity(collection)
	}
	return c, e, nil
}

// Find returns the entity that a target refers to. The entity's JSON is valid until the next call
// that finds an entity. [Finder.EntityAt] is not such a call.
func (f *Finder) Find(c *catalog.Collection, t *command.Target) (entity.Entity, bool, error) {
	switch {
	case !c.Exists:
		return entity.Entity{}, false, nil
	case !t.ID.IsZero():
		return f.FindID(c, t.ID)
	case c.Settings.Model.OrdinaryName && len(t.Aliases) > 0:
		return f.findByNameKey(c, t.Aliases[0].Value)
	}
	return f.FindAlias(c, t.Aliases)
}

// FindAlias returns the entity that has the first of the given unique values that is in use. A
// value does not resolve if the caller cannot read its property.
func (f *Finder) FindAlias(c *catalog.Collection, aliases []command.Alias) (entity.Entity, bool, error) {
	for _, alias := range aliases {
		property := casefold.String(alias.Property)
		number, isUnique := c.UniqueID(property)
		if !isUnique {
			continue
		}
		f.tx.Key = keys.AppendUnique(f.tx.Key[:0], c.Partition, c.App, c.Storage, number, alias.Value)
		seq, taken, err := f.OwnerOf(f.tx.Key)
		if err != nil {
			return entity.Entity{}, false, err
		}
		if !taken {
			continue
		}
		e, found, err := f.ReadIndexed(c, seq)
		if err != nil {
			return e, found, err
		}
		if !f.MaskOf(c, e.ID).Hides(property) {
			return e, found, nil
		}
	}
	return entity.Entity{}, false, nil
}

// OwnerOf returns the sequence number of the entity that has the key of a unique value.
func (f *Finder) OwnerOf(key []byte) (seq entity.Seq, taken bool, err error) {
	raw, taken, err := f.tx.Get(key)
	if err != nil {
		return 0, false, err
	}
	if !taken {
		return 0, false, nil
	}
	seq, ok := keys.DecodeSeq(raw)
	if !ok {
		return 0, false, fault.New(fault.Corrupt, "malformed value at unique key %x", key)
	}
	return seq, true, nil
}

// findByNameKey returns the entity that a name refers to in a collection whose names are not
// unique; see [model.NameKey].
func (f *Finder) findByNameKey(c *catalog.Collection, name string) (entity.Entity, bool, error) {
	tx := f.tx
	tx.Meter.Add(work.Of(len(name), 2*txn.PriceUniqueByte))
	key, hash, err := model.NameKey(&c.Settings, name, !tx.By.SubjectToRules, tx.By.User)
	if err != nil {
		return entity.Entity{}, false, command.RejectWith(err)
	}
	seqs, err := f.ListByValue(c, key.Number, hash[:], 0, 1)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if len(seqs) > 0 {
		return f.ReadIndexed(c, seqs[0])
	}
	if !c.Settings.Building(key.Number) {
		return entity.Entity{}, false, nil
	}

	// An entity that has not been reindexed yet still has its entry in the index of unique names.
	e, found, err := f.FindAlias(c, []command.Alias{{Property: "name", Value: name}})
	if err != nil || !found {
		return entity.Entity{}, false, err
	}
	storedHash, state, err := index.KeyOf(tx.Meter, key, e.JSON)
	if err != nil {
		return entity.Entity{}, false, txn.OverBudget(err)
	}
	if state != index.KeyPresent || storedHash != hash {
		return entity.Entity{}, false, nil
	}
	return e, true, nil
}

// ListByValue returns the sequence numbers of at most limit entities, other than except, that have
// a value in the index of the constraint with the given number.
func (f *Finder) ListByValue(c *catalog.Collection, number uint32, value []byte, except entity.Seq, limit int) ([]entity.Seq, error) {
	if !c.Exists {
		return nil, nil
	}
	var seqs []entity.Seq
	lower, upper := keys.ConstraintRange(c.Partition, c.App, c.Storage, number, value)
	err := f.tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
		if seq := keys.Tail(key); seq != except {
			seqs = append(seqs, seq)
		}
		return len(seqs) < limit
	})
	return seqs, err
}

// FindID is like [Finder.Find] for a UUID. c must not be a deployment's copy.
func (f *Finder) FindID(c *catalog.Collection, id entity.ID) (entity.Entity, bool, error) {
	e, found, err := f.findByHint(c, id)
	if err != nil || found {
		return e, found, err
	}
	end, found, err := f.Locate(id)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if !found || end.Collection != c.ID {
		return entity.Entity{}, false, nil
	}
	f.tx.Unmetered.AddHint(f.tx.App, id, end)
	return f.ReadIndexed(c, end.Seq)
}

// findByHint is like [Finder.FindID], but finds an entity only if this node has a correct hint for
// it. Replicas have different hints, so a success has exactly the effects of [Finder.Locate] and
// [Finder.ReadIndexed] on the meter and on f.stored, and a failure has none.
func (f *Finder) findByHint(c *catalog.Collection, id entity.ID) (entity.Entity, bool, error) {
	tx := f.tx
	seq, hinted := tx.Unmetered.Hint(tx.App, c.ID, id)
	if !hinted {
		return entity.Entity{}, false, nil
	}
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, seq)
	raw, found, err := tx.Unmetered.Get(nil, tx.Key)
	if err != nil || !found {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if e.ID != id {
		return entity.Entity{}, false, nil
	}
	tx.Meter.Add(txn.ReadCost(keys.EndBytes) + txn.ReadCost(len(raw)))
	return f.keepRecord(append(f.emptyBuffer(), raw...), seq)
}

// Locate returns the position of the entity with the given ID.
func (f *Finder) Locate(id entity.ID) (end entity.End, found bool, err error) {
	tx := f.tx
	tx.Key = keys.AppendUUID(tx.Key[:0], tx.Partition, tx.App, id)
	raw, found, err := tx.Get(tx.Key)
	if err != nil || !found {
		return end, false, err
	}
	end, ok := keys.DecodeEnd(raw)
	if !ok {
		return end, false, fault.New(fault.Corrupt, "malformed location record for entity %s", id)
	}
	return end, true, nil
}

// ReadIndexed is like [Finder.Find] for an entity that an index refers to. It returns a Corrupt
// error if the entity is missing.
func (f *Finder) ReadIndexed(c *catalog.Collection, seq entity.Seq) (entity.Entity, bool, error) {
	tx := f.tx
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, seq)
	raw, _, err := tx.Batch.Get(f.emptyBuffer(), tx.Key)
	if err != nil {
		return entity.Entity{}, false, err
	}
	return f.keepRecord(raw, seq)
}

// emptyBuffer returns a buffer for the record that replaces f.stored.
func (f *Finder) emptyBuffer() []byte {
	if cap(f.stored) > txn.MaxBuffer {
		return nil
	}
	return f.stored[:0]
}

// keepRecord stores the record that was read from tx.Key in f.stored, and decodes it. raw is empty
// if the record is missing.
func (f *Finder) keepRecord(raw []byte, seq entity.Seq) (entity.Entity, bool, error) {
	f.stored = raw
	e, err := entity.DecodeRecord(raw)
	if err != nil || e.Seq != seq {
		return entity.Entity{}, false, fault.New(fault.Corrupt, "index refers to entity %d, which is missing or malformed at key %x", seq, f.tx.Key)
	}
	f.tx.Volume.Read += len(e.JSON)
	return e, true, nil
}

// RecordKey returns the key of an entity's record. The result aliases tx.Key.
func (f *Finder) RecordKey(end entity.End) ([]byte, error) {
	tx := f.tx
	id, err := tx.Batch.StorageOf(tx.App, end.Collection)
	tx.Key = keys.AppendEntity(tx.Key[:0], tx.Partition, tx.App, id, end.Seq)
	return tx.Key, err
}

// EntityAt reads an entity by its position. The caller owns the entity's JSON.
func (f *Finder) EntityAt(c entity.CollectionID, seq entity.Seq) (entity.Entity, bool, error) {
	key, err := f.RecordKey(entity.End{Collection: c, Seq: seq})
	if err != nil {
		return entity.Entity{}, false, err
	}
	raw, found, err := f.tx.Batch.Get(nil, key)
	if err != nil || !found {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw)
	if err != nil {
		return entity.Entity{}, false, fmt.Errorf("decode entity %d in collection %d of application %d: %w", seq, c, f.tx.App, err)
	}
	return e, true, nil
}

// Exists reports whether an entity is stored at a position.
func (f *Finder) Exists(end entity.End) (bool, error) {
	key, err := f.RecordKey(end)
	if err != nil {
		return false, err
	}
	_, exists, err := f.tx.Get(key)
	return exists, err
}

// Resolve is like [Finder.LookUp] for a reference to an entity that may be in any collection.
func (f *Finder) Resolve(ref *command.Ref) (Located, bool, error) {
	var target Located
	if ref.Collection != "" || !ref.Any {
		c, e, found, err := f.LookUp(ref.Collection, nil, &ref.Target)
		target = Located{Collection: c, Entity: e}
		if err != nil || found {
			return target, found, err
		}
	}
	if !ref.Any || ref.Target.ID.IsZero() {
		return target, false, nil
	}
	end, found, err := storage.LocateID(f.tx.Batch, f.tx.App, ref.Target.ID)
	if err != nil || !found {
		return target, false, err
	}
	c, err := f.OpenByID(end.Collection)
	if err != nil {
		return target, false, err
	}
	e, found, err := f.ReadIndexed(c, end.Seq)
	return Located{Collection: c, Entity: e}, found, err
}

// ResolveExisting is like [Finder.Resolve], but rejects the command if the entity does not exist.
func (f *Finder) ResolveExisting(ref *command.Ref) (Located, error) {
	target, found, err := f.Resolve(ref)
	if err != nil {
		return target, err
	}
	if !found {
		return target, ErrNoSuchEntity(ref.Collection)
	}
	return target, nil
}

// ListCandidates returns the sequence numbers of at most limit entities that may have a string at a
// case-folded path, in descending order. Unless before is 0, they are less than before. The caller
// must check each one, because they include the entities that may be too large to have the path
// indexed, or all entities if the path has no index.
func (f *Finder) ListCandidates(c *catalog.Collection, path, text string, before entity.Seq, limit int) ([]entity.Seq, error) {
	if !c.Live() {
		return nil, nil
	}
	prefixes, err := f.candidatePrefixes(c, path, text)
	if err != nil {
		return nil, err
	}
	var seqs []entity.Seq
	for _, prefix := range prefixes {
		lower, upper := prefix, keys.Successor(prefix)
		if before != 0 {
			lower = keys.AppendTail(prefix, before-1)
		}
		end := len(seqs) + limit
		err := f.tx.Batch.Scan(lower, upper, func(key, _ []byte) bool {
			seqs = append(seqs, keys.Tail(key))
			return len(seqs) < end
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(seqs)
	slices.Reverse(seqs)
	seqs = slices.Compact(seqs)
	return seqs[:min(len(seqs), limit)], nil
}

// candidatePrefixes returns the prefixes of the keys that [Finder.ListCandidates] scans. In each
// key, the inverted sequence number follows the prefix.
func (f *Finder) candidatePrefixes(c *catalog.Collection, path, text string) ([][]byte, error) {
	if !c.Settings.Usable(path) {
		all, _ := keys.EntityRange(c.Partition, c.App, c.Storage)
		return [][]byte{all}, nil
	}
	property, known, err := storage.PropertyID(f.tx.Batch, c.App, c.Storage, path)
	if err != nil {
		return nil, err
	}
	var prefixes [][]byte
	if known {
		ordered := keys.AppendOrdered(nil, c.Partition, c.App, c.Storage, property)
		prefixes = append(prefixes, keys.AppendValue(ordered, &entity.Value{Class: entity.StringClass, String: text}))
	}
	if c.PartiallyIndexed > 0 {
		bucket, _ := index.OmissionMark(path)
		prefixes = append(prefixes, keys.AppendLeftOut(nil, c.Partition, c.App, c.Storage, bucket))
	}
	return prefixes, nil
}
