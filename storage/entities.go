package storage

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// ReadEntity returns the entity with the given sequence number. The caller may retain the entity's
// JSON but must not modify it, because it is shared with other readers.
func ReadEntity(r Reader, app entity.AppID, c entity.CollectionID, seq entity.Seq) (entity.Entity, bool, error) {
	id, err := r.StorageOf(app, c)
	if err != nil {
		return entity.Entity{}, false, err
	}
	var buf [32]byte
	raw, ok, err := getShared(r, keys.AppendEntity(buf[:0], r.Partition(), app, id, seq))
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw)
	if err == nil && e.Seq != seq {
		err = fault.New(fault.Corrupt, "entity %s is stored under sequence number %d, but its record contains %d", e.ID, seq, e.Seq)
	}
	if err != nil {
		return entity.Entity{}, false, fault.Wrap(err, fault.Corrupt, "partition %d: invalid record for entity %d in collection %d of application %d", r.Partition(), seq, c, app)
	}
	return e, true, nil
}

// getShared returns the value of key, avoiding a copy if r is a view. The caller must not modify
// the result.
func getShared(r Reader, key []byte) ([]byte, bool, error) {
	if v, ok := r.(*View); ok {
		return v.Shared(key)
	}
	return r.Get(nil, key)
}

// readReferenced returns the entity that an index entry refers to. It returns a Corrupt error if
// the entity does not exist.
func readReferenced(r Reader, app entity.AppID, c entity.CollectionID, seq entity.Seq) (entity.Entity, bool, error) {
	e, ok, err := ReadEntity(r, app, c, seq)
	if err != nil {
		return e, false, err
	}
	if !ok {
		return e, false, fault.New(fault.Corrupt, "partition %d: index entry in collection %d of application %d refers to missing entity %d", r.Partition(), c, app, seq)
	}
	return e, true, nil
}

// ReadEntityByID returns the entity with the given UUID in collection c.
func ReadEntityByID(r Reader, app entity.AppID, c entity.CollectionID, id entity.ID) (entity.Entity, bool, error) {
	if v, ok := r.(*View); ok {
		return v.readByID(app, c, id)
	}
	return readByUUIDIndex(r, app, c, id)
}

// readByUUIDIndex implements [ReadEntityByID] with two lookups.
func readByUUIDIndex(r Reader, app entity.AppID, c entity.CollectionID, id entity.ID) (entity.Entity, bool, error) {
	end, found, err := LocateID(r, app, id)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if !found || end.Collection != c {
		return entity.Entity{}, false, nil
	}
	return readReferenced(r, app, c, end.Seq)
}

// ReadEntityByAlias returns the entity whose unique property has the given value. The property name
// must be case-folded; the value is matched case-insensitively.
func ReadEntityByAlias(r Reader, app entity.AppID, c entity.CollectionID, property, value string) (entity.Entity, bool, error) {
	id, err := r.StorageOf(app, c)
	if err != nil {
		return entity.Entity{}, false, err
	}
	prop, ok, err := PropertyID(r, app, id, property)
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	var val [8]byte
	raw, ok, err := r.Get(val[:0], keys.AppendUnique(nil, r.Partition(), app, id, prop, value))
	if err != nil || !ok {
		return entity.Entity{}, false, err
	}
	seq, ok := keys.DecodeSeq(raw)
	if !ok {
		return entity.Entity{}, false, fault.New(fault.Corrupt, "partition %d: malformed unique index entry for property %d in collection %d of application %d", r.Partition(), prop, c, app)
	}
	return readReferenced(r, app, c, seq)
}

// LocateID returns the collection ID and sequence number of the entity with the given UUID.
func LocateID(r Reader, app entity.AppID, id entity.ID) (end entity.End, found bool, err error) {
	var buf [32]byte
	raw, found, err := getShared(r, keys.AppendUUID(buf[:0], r.Partition(), app, id))
	if err != nil || !found {
		return end, false, err
	}
	end, found = keys.DecodeEnd(raw)
	if !found {
		return end, false, fault.New(fault.Corrupt, "partition %d: malformed UUID index entry for entity %s", r.Partition(), id)
	}
	return end, true, nil
}

// Locate is like [LocateID] but also returns the case-folded collection name.
func Locate(v *View, app entity.AppID, id entity.ID) (name string, end entity.End, found bool, err error) {
	end, found, err = LocateID(v, app, id)
	if err != nil || !found {
		return "", end, false, err
	}
	name, found, err = CollectionName(v, app, end.Collection)
	return name, end, found, err
}
