package storage

import (
	"strings"
	"sync"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxNames is the maximum number of cached dictionary entries. The cache is cleared when it reaches
// this size.
const maxNames = 1 << 16

// These limits are part of the replication protocol.
const (
	permanentNames   = 256
	maxPermanentName = 64 // in bytes
)

// IsPermanentName reports whether a name is short and among the first of its dictionary. Any other
// property name is deleted with its last value, and gets a new ID when it is used again.
func IsPermanentName(text string, id uint32) bool {
	return id <= permanentNames && len(text) <= maxPermanentName
}

// name is the key for looking up an ID by name in a [nameCache]. If text is empty, the ID is the
// storage that is in use for the collection of owner.
type name struct {
	partition       entity.Partition
	epoch, switches uint64 // see [statePart]
	app             entity.AppID
	owner           entity.StorageID
	text            string
}

// cacheKey returns the key of a name in the [nameCache], and reports whether v may use the cache.
func (v *View) cacheKey(app entity.AppID, owner entity.StorageID, text string) (name, bool) {
	s := v.snapshot
	return name{partition: v.partition, epoch: s.epoch, switches: s.switches, app: app, owner: owner, text: text}, s.switches%2 == 0
}

var allSwitched, _ = tables.Switched.In(0).Range(0)

// StorageOf implements [Reader].
func (v *View) StorageOf(app entity.AppID, c entity.CollectionID) (entity.StorageID, error) {
	key, cacheable := v.cacheKey(app, c.FirstStorage(), "")
	if id, ok := v.state.names.get(key); ok {
		return entity.StorageID(id), nil
	}
	id, err := readStorage(v, app, c)
	if err != nil {
		return id, err
	}
	if cacheable {
		v.state.names.put(key, uint32(id))
	}
	return id, nil
}

// StorageOf implements [Reader].
func (b *Batch) StorageOf(app entity.AppID, c entity.CollectionID) (entity.StorageID, error) {
	return readStorage(b, app, c)
}

func readStorage(r Reader, app entity.AppID, c entity.CollectionID) (entity.StorageID, error) {
	switched, err := tables.Switched.In(app).Has(r, c)
	if switched {
		return c.FirstStorage().Other(), err
	}
	return c.FirstStorage(), err
}

// ScanEntities is like [View.Scan] for the entity records of a collection, which sort newest first.
// The range has only the sequence numbers above after and below before. Zero means no bound.
func ScanEntities(v *View, app entity.AppID, c entity.CollectionID, after, before entity.Seq) (*Iterator, error) {
	id, err := v.StorageOf(app, c)
	if err != nil {
		return nil, err
	}
	lower, upper := keys.EntityRange(v.partition, app, id)
	if before != 0 {
		lower = append(keys.AppendEntity(nil, v.partition, app, id, before), 0)
	}
	if after != 0 {
		upper = keys.AppendEntity(nil, v.partition, app, id, after)
	}
	return v.Scan(lower, upper)
}

// nameCache caches the IDs that dictionaries assign to names. An ID changes only when its partition
// is replaced or dropped, or when a collection switches its storage. Each of these changes a part
// of the cache key, so entries need no invalidation. Names that can be deleted are not cached.
type nameCache struct {
	mu struct {
		sync.RWMutex
		numbers         map[name]uint32
		collectionNames map[number]string // reverse mapping from ID to name, for collections only
	}
}

// number is the key for looking up a collection's name by ID in the cache. It includes the
// partition's epoch, a counter that changes when the partition is replaced or dropped.
type number struct {
	partition entity.Partition
	epoch     uint64
	app       entity.AppID
	id        entity.CollectionID
}

func (c *nameCache) get(n name) (uint32, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	number, ok := c.mu.numbers[n]
	return number, ok
}

func (c *nameCache) put(n name, number uint32) {
	n.text = strings.Clone(n.text) // Copy the string, because it may point into a request buffer.
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.numbers == nil || len(c.mu.numbers) >= maxNames {
		c.mu.numbers = make(map[name]uint32)
	}
	c.mu.numbers[n] = number
}

func (c *nameCache) name(n number) (string, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	text, ok := c.mu.collectionNames[n]
	return text, ok
}

func (c *nameCache) putName(n number, text string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.collectionNames == nil || len(c.mu.collectionNames) >= maxNames {
		c.mu.collectionNames = make(map[number]string)
	}
	c.mu.collectionNames[n] = text
}
