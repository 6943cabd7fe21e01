package data

import (
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// LookUp combines [Open] and [Find].
func LookUp(tx *Tx, collection string, unique []string, t *command.Target) (c *catalog.Collection, e entity.Entity, found bool, err error) {
	if c, err = Open(tx, collection, unique); err == nil {
		e, found, err = Find(tx, c, t)
	}
	return c, e, found, err
}

// findExisting is like [LookUp], but rejects the command unless an entity has the given ID.
func findExisting(tx *Tx, collection string, unique []string, id entity.ID) (*catalog.Collection, entity.Entity, error) {
	c, e, found, err := LookUp(tx, collection, unique, &command.Target{ID: id})
	if err == nil && !found {
		err = errNoSuchEntity(collection)
	}
	return c, e, err
}

// errNoSuchEntity returns the rejection for an entity that is missing or hidden from the caller.
func errNoSuchEntity(collection string) error {
	return command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", collection)
}

// Find returns the entity that a target refers to. The entity's JSON is valid until the next call
// to Find.
func Find(tx *Tx, c *catalog.Collection, t *command.Target) (entity.Entity, bool, error) {
	if !c.Exists {
		return entity.Entity{}, false, nil
	}
	if !t.ID.IsZero() {
		return findID(tx, c, t.ID)
	}
	if c.Settings.Model.OrdinaryName && len(t.Aliases) > 0 {
		return findByNameKey(tx, c, t.Aliases[0].Value)
	}
	return findAlias(tx, c, t.Aliases)
}

// findAlias returns the entity that has the first of the given unique values that is in use. A
// value does not resolve if the caller cannot read its property.
func findAlias(tx *Tx, c *catalog.Collection, aliases []command.Alias) (entity.Entity, bool, error) {
	for _, alias := range aliases {
		number, ok := c.UniqueID(casefold.String(alias.Property))
		if !ok {
			continue
		}
		tx.Key = keys.AppendUnique(tx.Key[:0], c.Partition, c.App, c.Storage, number, alias.Value)
		raw, ok, err := tx.Get(tx.Key)
		if err != nil {
			return entity.Entity{}, false, err
		}
		if !ok {
			continue
		}
		seq, ok := keys.DecodeSeq(raw)
		if !ok {
			return entity.Entity{}, false, fault.New(fault.Corrupt, "malformed value at unique key %x", tx.Key)
		}
		e, found, err := readIndexed(tx, c, seq)
		if err != nil || !maskOf(tx, c, e.ID).Hides(casefold.String(alias.Property)) {
			return e, found, err
		}
	}
	return entity.Entity{}, false, nil
}

// findID implements [Find] for a UUID. c must not be a deployment's copy.
func findID(tx *Tx, c *catalog.Collection, id entity.ID) (entity.Entity, bool, error) {
	if e, found, err := findByHint(tx, c, id); found || err != nil {
		return e, found, err
	}
	end, found, err := locate(tx, id)
	if err != nil || !found || end.Collection != c.ID {
		return entity.Entity{}, false, err
	}
	tx.Unmetered.AddHint(tx.App, id, end)
	return readIndexed(tx, c, end.Seq)
}

// findByHint is like [findID], but finds an entity only if this node has a correct hint for it.
// Replicas have different hints, so a success has exactly the effects of [locate] and [readIndexed]
// on the meter and on tx.stored, and a failure has none.
func findByHint(tx *Tx, c *catalog.Collection, id entity.ID) (entity.Entity, bool, error) {
	seq, ok := tx.Unmetered.Hint(tx.App, c.ID, id)
	if !ok {
		return entity.Entity{}, false, nil
	}
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, seq)
	raw, ok, err := tx.Unmetered.Get(nil, tx.Key)
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw)
	if err != nil || e.ID != id {
		return entity.Entity{}, false, err
	}
	tx.Meter.Add(txn.ReadCost(keys.EndBytes) + txn.ReadCost(len(raw)))
	return keepRecord(tx, append(storedBuffer(tx), raw...), seq)
}

// locate returns the collection and sequence number of the entity with the given ID.
func locate(tx *Tx, id entity.ID) (end entity.End, found bool, err error) {
	tx.Key = keys.AppendUUID(tx.Key[:0], tx.Partition, tx.App, id)
	raw, found, err := tx.Get(tx.Key)
	if err != nil || !found {
		return end, false, err
	}
	if end, found = keys.DecodeEnd(raw); !found {
		return end, false, fault.New(fault.Corrupt, "malformed location record for entity %s", id)
	}
	return end, true, nil
}

// readIndexed reads an entity that an index refers to. It returns a Corrupt error if the entity is
// missing.
func readIndexed(tx *Tx, c *catalog.Collection, seq entity.Seq) (entity.Entity, bool, error) {
	tx.Key = keys.AppendEntity(tx.Key[:0], c.Partition, c.App, c.Storage, seq)
	raw, _, err := tx.Batch.Get(storedBuffer(tx), tx.Key)
	if err != nil {
		return entity.Entity{}, false, err
	}
	return keepRecord(tx, raw, seq)
}

// storedBuffer returns an empty buffer for the record that replaces tx.stored.
func storedBuffer(tx *Tx) []byte {
	if cap(tx.stored) > txn.MaxBuffer {
		return nil
	}
	return tx.stored[:0]
}

// keepRecord stores the record that was read from tx.Key in tx.stored, and decodes it. raw is empty
// if the record is missing.
func keepRecord(tx *Tx, raw []byte, seq entity.Seq) (entity.Entity, bool, error) {
	tx.stored = raw
	e, err := entity.DecodeRecord(raw)
	if err != nil || e.Seq != seq {
		return entity.Entity{}, false, fault.New(fault.Corrupt, "index refers to entity %d, which is missing or malformed at key %x", seq, tx.Key)
	}
	tx.batchUsage.read += len(e.JSON)
	return e, true, nil
}
