package storage

import (
	"encoding/binary"
	"errors"
	"math"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// Collection holds the name, ID and counters of a collection.
type Collection struct {
	ID      entity.CollectionID
	Name    string
	NextSeq entity.Seq // sequence number to assign to the next entity or revision
	Count   uint64     // number of entities in the collection
	// LeftOut is the number of entities that are too large to be indexed fully.
	LeftOut uint64
	// Older holds, for each outdated index plan, the number of entities that are still indexed
	// under it.
	Older []GenerationCount
	// Dropped is set from the time that the collection is dropped until it is written again. Its
	// name keeps its ID, because IDs are cached indefinitely.
	Dropped bool
}

// GenerationCount is the number of entities indexed under one outdated generation of a collection's
// index plan.
type GenerationCount struct {
	Generation uint32
	Count      uint64
}

// Fields encodes or decodes a collection's counters: a version byte; NextSeq, Count and LeftOut as
// uvarints; and the length of Older followed by each element's generation and count, all as
// uvarints. The name and ID are stored in keys instead.
// The version is 4 for a dropped collection and 3 otherwise.
func (c *Collection) Fields(r *record.Codec) {
	version := byte(3)
	if c.Dropped {
		version = 4
	}
	r.Byte(&version)
	if r.Reading() {
		c.Dropped = version == 4
	}
	r.Check(version == 3 || version == 4)
	r.Uvarint((*uint64)(&c.NextSeq), &c.Count, &c.LeftOut)
	for i := range record.List(r, &c.Older, 2) {
		r.Uvarint32(&c.Older[i].Generation)
		r.Uvarint(&c.Older[i].Count)
	}
}

// AppendCollection appends the encoding of a collection's counters to dst.
func AppendCollection(dst []byte, c *Collection) []byte { return record.Append(dst, c) }

// decodeCounters decodes a record written by AppendCollection. It returns false if b is malformed.
func (c *Collection) decodeCounters(b []byte) (ok bool) {
	r := record.Reader(b)
	c.Fields(&r)
	return r.Done()
}

// AppendNumber appends the encoding of a dictionary ID, a uvarint, to dst.
func AppendNumber(dst []byte, n uint32) []byte { return binary.AppendUvarint(dst, uint64(n)) }

// DecodeNumber decodes an ID written by [AppendNumber]. It returns false if b is malformed or the
// ID is 0, which is never assigned.
func DecodeNumber(b []byte) (uint32, bool) {
	v, n := binary.Uvarint(b)
	return uint32(v), n > 0 && n == len(b) && v > 0 && v <= math.MaxUint32
}

// readNumber returns the ID that a dictionary has assigned to a name.
func readNumber(r Reader, app entity.AppID, owner entity.StorageID, text string) (uint32, bool, error) {
	view, cacheable := r.(*View) // Cache the ID only if it is read from a view. An ID read from a batch may be rolled back.
	var cacheKey name
	if cacheable {
		cacheKey, cacheable = view.cacheKey(app, owner, text)
		if number, ok := view.state.names.get(cacheKey); ok {
			return number, true, nil
		}
	}
	var buf [96]byte
	var val [binary.MaxVarintLen64]byte
	raw, ok, err := r.Get(val[:0], keys.AppendName(buf[:0], r.Partition(), app, owner, text))
	if err != nil || !ok {
		return 0, false, err
	}
	n, ok := DecodeNumber(raw)
	if !ok {
		return 0, false, fault.New(fault.Corrupt, "partition %d: malformed ID for name %q in dictionary %d of application %d", r.Partition(), text, owner, app)
	}
	isCollectionOrVerb := owner == 0 || owner == keys.Verbs
	if cacheable && (isCollectionOrVerb || IsPermanentName(text, n)) {
		view.state.names.put(cacheKey, n)
	}
	return n, true, nil
}

// ReadCollectionID returns the ID of the collection with the given case-folded name. A collection
// has no ID until its first entity is created.
func ReadCollectionID(r Reader, app entity.AppID, name string) (entity.CollectionID, bool, error) {
	if name == "" { // The empty name is not a collection; its dictionary entry stores the next ID to assign.
		return 0, false, nil
	}
	number, ok, err := readNumber(r, app, 0, name)
	return entity.CollectionID(number), ok, err
}

// ReadBuiltInID is like [ReadCollectionID] for the built-in collection that has the given name in
// Usergrid, whatever its current name is.
func ReadBuiltInID(r Reader, app entity.AppID, name string) (entity.CollectionID, bool, error) {
	if entity.RenameOf(name) == 0 {
		return ReadCollectionID(r, app, name)
	}
	renames, err := r.Renames(app)
	if err != nil {
		return 0, false, err
	}
	return ReadCollectionID(r, app, renames.NameOf(name))
}

// CollectionName returns the case-folded name of the collection with the given ID.
func CollectionName(v *View, app entity.AppID, c entity.CollectionID) (string, bool, error) {
	at := number{partition: v.partition, epoch: v.snapshot.epoch, app: app, id: c}
	if text, ok := v.state.names.name(at); ok {
		return text, true, nil
	}
	found := ""
	lower, upper := keys.NameRange(v.Partition(), app, 0)
	err := v.Each(lower, upper, func(key, value []byte) error {
		text, id, err := decodeDictionaryEntry(v, key, value)
		if err != nil {
			return err
		}
		if text == "" {
			return nil
		}
		at.id = entity.CollectionID(id)
		v.state.names.putName(at, text)
		if at.id == c {
			found = text
		}
		return nil
	})
	return found, err == nil && found != "", err
}

// ReadCollection returns the collection with the given case-folded name. A collection does not
// exist until its first entity is created.
func ReadCollection(r Reader, app entity.AppID, name string) (Collection, bool, error) {
	id, ok, err := ReadCollectionID(r, app, name)
	if err != nil || !ok {
		return Collection{}, false, err
	}
	c := Collection{ID: id, Name: name, NextSeq: 1}
	var buf [32]byte
	var val [3 * binary.MaxVarintLen64]byte
	raw, ok, err := r.Get(val[:0], keys.AppendCollection(buf[:0], r.Partition(), app, c.ID))
	if err != nil {
		return c, false, err
	}
	if !ok {
		return c, true, nil // The counters still have their initial values.
	}
	if !c.decodeCounters(raw) {
		return Collection{}, false, fault.New(fault.Corrupt, "partition %d: malformed counters for collection %d of application %d", r.Partition(), c.ID, app)
	}
	return c, true, nil
}

// ReadCounters returns the stored entity counts and next sequence number of the collection with the
// given ID. The Name field of the result is empty. It returns false if these values are not stored.
func ReadCounters(r Reader, app entity.AppID, id entity.CollectionID) (Collection, bool, error) {
	c := Collection{ID: id, NextSeq: 1}
	var buf, val [32]byte
	raw, ok, err := r.Get(val[:0], keys.AppendCollection(buf[:0], r.Partition(), app, id))
	if err != nil {
		return c, false, err
	}
	if ok && !c.decodeCounters(raw) {
		return c, false, fault.New(fault.Corrupt, "partition %d: malformed counters for collection %d of application %d", r.Partition(), id, app)
	}
	return c, ok, nil
}

// DroppedCollections returns the set of an application's collections that are stored as dropped.
func DroppedCollections(b *Batch, app entity.AppID) (map[entity.CollectionID]bool, error) {
	dropped := map[entity.CollectionID]bool{}
	var malformed error
	lower, upper := keys.CollectionRange(b.Partition(), app)
	err := b.Scan(lower, upper, func(key, value []byte) bool {
		var c Collection
		if id, ok := keys.DecodeCollection(key); !ok || !c.decodeCounters(value) {
			malformed = fault.New(fault.Corrupt, "partition %d: malformed collection counters at key %x", b.Partition(), key)
		} else if c.Dropped {
			dropped[id] = true
		}
		return malformed == nil
	})
	return dropped, errors.Join(err, malformed)
}

// maxCollectionListBytes limits the result of [Collections]. It exceeds
// [entity.MaxCollectionListBytes], so only collections that release 0.2 created can reach it.
const maxCollectionListBytes = 8 << 20

// Collections returns the collections of an application, sorted by name. It omits dropped
// collections. It returns a QueryTooCostly error if the list would take too much memory.
func Collections(v *View, app entity.AppID) (list []Collection, err error) {
	size := 0
	it, err := v.Scan(keys.NameRange(v.Partition(), app, 0))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		_, name, ok := keys.DecodeName(it.Key())
		if !ok {
			return nil, fault.New(fault.Corrupt, "partition %d: malformed dictionary key %x", v.Partition(), it.Key())
		}
		if name == "" {
			continue
		}
		c, ok, err := ReadCollection(v, app, name)
		if err != nil {
			return nil, err
		}
		if ok && !c.Dropped {
			list = append(list, c)
			size += len(name) + entity.ListedCollectionBytes
		}
		if size > maxCollectionListBytes {
			return nil, fault.New(fault.QueryTooCostly, "list of collections exceeds %d bytes; drop some collections, such as %q", maxCollectionListBytes, name)
		}
	}
	return list, it.Err()
}
