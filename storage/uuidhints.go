package storage

import (
	"hash/maphash"
	"math"
	"math/rand/v2"
	"sync"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	hintShards = 1024 // number of independently locked and allocated parts of the table
	hintWays   = 8    // number of hints in a bucket
	hintBytes  = 16   // size of a hint
)

// hintTable remembers the probable sequence numbers of entities, so that a read by UUID takes one
// lookup instead of two. It learns from commits, lookups and query results, and never scans.
//
// A hint may be missing or wrong, so the reader compares the UUID in the entity's record, and
// otherwise uses the UUID index. A matching record proves what the index would return, because the
// state machine writes and deletes a record in a collection's active storage together with its
// index entry.
//
// A wrong hint would make a reader load another entity, whose size the delay could reveal. The
// table therefore accepts only committed entities, matches the application and the collection
// exactly, and hashes with a secret seed. It is safe for concurrent use.
type hintTable struct {
	seed    maphash.Seed
	buckets uint64 // number of buckets in each shard; 0 disables the table
	shards  [hintShards]hintShard
}

type hintShard struct {
	mu      sync.Mutex
	buckets []hintBucket // nil until the first hint is added, so that a small store uses little memory
}

type hintBucket [hintWays]hint

// hint is the location of one entity. The zero value is a free slot.
type hint struct {
	app        entity.AppID
	tag        uint32 // part of the hash of the UUID
	collection entity.CollectionID
	seq        uint32
}

func newHintTable(size int64) *hintTable {
	return &hintTable{seed: maphash.MakeSeed(), buckets: uint64(max(size, 0)) / (hintShards * hintWays * hintBytes)}
}

// locate returns the shard, the index of the bucket and the tag of a UUID.
func (t *hintTable) locate(app entity.AppID, id entity.ID) (_ *hintShard, bucket uint64, tag uint32) {
	hash := maphash.Comparable(t.seed, struct {
		id  entity.ID
		app entity.AppID
	}{id, app})
	position := hash & math.MaxUint32
	return &t.shards[position%hintShards], position / hintShards % max(t.buckets, 1), uint32(hash >> 32)
}

// get returns the probable sequence number of an entity in collection c.
func (t *hintTable) get(app entity.AppID, c entity.CollectionID, id entity.ID) (entity.Seq, bool) {
	s, bucket, tag := t.locate(app, id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.find(bucket, app, tag); h != nil && h.collection == c {
		return entity.Seq(h.seq), true
	}
	return 0, false
}

// put adds or replaces the hint for an entity, unless its sequence number is too large for a hint.
// It reports whether the hint has taken a free slot.
func (t *hintTable) put(app entity.AppID, id entity.ID, at entity.End) bool {
	if t.buckets == 0 || at.Seq > math.MaxUint32 {
		return false
	}
	s, bucket, tag := t.locate(app, id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.buckets == nil {
		s.buckets = make([]hintBucket, t.buckets)
	}
	h := s.find(bucket, app, tag)
	if h == nil {
		h = s.buckets[bucket].slotFor(app)
	}
	free := *h == hint{}
	*h = hint{app: app, tag: tag, collection: at.Collection, seq: uint32(at.Seq)}
	return free
}

// drop removes the hint for an entity, if there is one.
func (t *hintTable) drop(app entity.AppID, id entity.ID) {
	s, bucket, tag := t.locate(app, id)
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.find(bucket, app, tag); h != nil {
		*h = hint{}
	}
}

// update applies a committed change of a key, if it belongs to the UUID index. The value of a
// deleted key is empty.
func (t *hintTable) update(key, value []byte) {
	id, ok := keys.DecodeUUID(key)
	if !ok {
		return
	}
	app, _ := keys.AppOf(key)
	if at, exists := keys.DecodeEnd(value); exists {
		t.put(app, id, at)
	} else {
		t.drop(app, id)
	}
}

// find returns the hint with the given application and tag, or nil. The caller must hold s.mu.
func (s *hintShard) find(bucket uint64, app entity.AppID, tag uint32) *hint {
	if s.buckets == nil {
		return nil
	}
	for i := range hintWays {
		if h := &s.buckets[bucket][i]; h.tag == tag && h.app == app {
			return h
		}
	}
	return nil
}

// slotFor returns the slot for a new hint of an application. In a full bucket, that is a random
// slot of the application that has the most. An application thus evicts the hints of another only
// while it has fewer.
func (b *hintBucket) slotFor(app entity.AppID) *hint {
	var victim *hint
	most, start := 0, rand.IntN(hintWays)
	for i := range hintWays {
		h := &b[(start+i)%hintWays]
		if *h == (hint{}) {
			return h
		}
		if n := b.count(h.app); n > most || (n == most && h.app == app) {
			victim, most = h, n
		}
	}
	return victim
}

// count returns the number of an application's hints in the bucket.
func (b *hintBucket) count(app entity.AppID) (n int) {
	for i := range b {
		if b[i].app == app {
			n++
		}
	}
	return n
}

// AddHint records the location of an entity that the caller has read through the view, which makes
// later reads by its UUID cheaper. It affects no result. It reports whether the number of hints has
// grown, which is false if the entity had a hint or has replaced another.
func (v *View) AddHint(app entity.AppID, id entity.ID, at entity.End) bool {
	return v.state.hints.put(app, id, at)
}

// AddHint is like [View.AddHint]. It ignores an entity that the batch has created, because the
// creation can still be rolled back.
func (b *Batch) AddHint(app entity.AppID, id entity.ID, at entity.End) {
	var buf [32]byte
	if b.table[b.slot(keys.AppendUUID(buf[:0], b.partition, app, id))] == 0 {
		b.state.hints.put(app, id, at)
	}
}

// Hint returns the probable sequence number of the entity with the given UUID in collection c. The
// caller must compare the UUID in the entity's record. Replicas have different hints, so a hint
// must affect neither the result nor the cost of a command.
func (b *Batch) Hint(app entity.AppID, c entity.CollectionID, id entity.ID) (entity.Seq, bool) {
	return b.state.hints.get(app, c, id)
}

// readByID implements [ReadEntityByID] with the help of hints.
func (v *View) readByID(app entity.AppID, c entity.CollectionID, id entity.ID) (entity.Entity, bool, error) {
	if seq, ok := v.state.hints.get(app, c, id); ok {
		e, found, err := ReadEntity(v, app, c, seq)
		if err != nil {
			return e, found, err
		}
		if found && e.ID == id {
			return e, true, nil
		}
		v.state.hints.drop(app, id)
	}
	e, found, err := readByUUIDIndex(v, app, c, id)
	if found {
		v.AddHint(app, id, entity.End{Collection: c, Seq: e.Seq})
	}
	return e, found, err
}
