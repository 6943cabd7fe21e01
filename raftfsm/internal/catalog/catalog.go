// Package catalog caches the metadata that commands need about a partition's collections: their
// IDs, counters and settings, as well as recently used property names and connection verbs.
//
// The catalog reflects the state DB plus the uncommitted writes of the current batch. IDs are
// assigned to names in the order in which commands use them, so all replicas assign the same IDs.
// An ID is provisional until [Collection.Register] stores it, so a rejected command changes
// nothing. Frequently changing values, such as entity counts, are written to the batch by
// [Catalog.Flush].
//
// The package neither stores entities nor rejects commands; package raftfsm does both.
package catalog

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Cache size limits. They do not affect the outcome of any command.
const (
	maxCollections = 4096
	maxPaths       = 1 << 16 // maximum number of cached properties across all collections
	maxVerbs       = 4096
	maxBytes       = 16 << 20 // maximum of Catalog.bytes
)

// Catalog is the collection cache of a partition. It is not safe for concurrent use.
type Catalog struct {
	// OnName, if not nil, receives each new collection, property or verb name with sign 1, and each
	// deleted name with sign -1.
	OnName func(app entity.AppID, owner entity.StorageID, name string, number uint32, sign int64)

	state *storage.State
	batch *storage.Batch
	meter *work.Meter
	// command is a serial number that identifies the command being applied. It is never zero.
	command  uint64
	uses     []*uint64      // paid fields that the current command has set, in order
	freeable []propertyName // names that the current command has used and that are not permanent
	// extended is the serial number of the last command that created a collection that is not built
	// in.
	extended uint64
	ofCopies bool // see [Catalog.ForCopies]

	known   map[name]*Collection
	changed []*Collection
	paths   int // number of cached properties
	bytes   int // estimated memory of the cached settings, their compiled forms and property names
	verbs   map[name]entity.VerbID
	names   map[collectionKey]string // collection names cached by NameOf
	save    savepoint
	err     error // first storage failure of a method that returns no error

	key, value []byte // reusable buffers for encoding storage keys and values
}

// name identifies a collection or verb within an application.
type name struct {
	app  entity.AppID
	text string
}

type collectionKey struct {
	app entity.AppID
	id  entity.CollectionID
}

// New returns an empty catalog that reads committed data from state and writes to batch. Its work
// is added to meter, which may be nil.
func New(state *storage.State, batch *storage.Batch, meter *work.Meter) *Catalog {
	cat := &Catalog{state: state, batch: batch, meter: meter, command: 1}
	cat.Reset()
	return cat
}

// Reset clears the cache. Call it after the state has been replaced, when no changes are waiting to
// be flushed.
func (cat *Catalog) Reset() {
	cat.known = make(map[name]*Collection)
	cat.changed = nil
	cat.paths = 0
	cat.bytes = 0
	cat.verbs = make(map[name]entity.VerbID)
	cat.names = make(map[collectionKey]string)
}

// Cached returns a collection from the cache, or nil if it is not cached.
func (cat *Catalog) Cached(app entity.AppID, collection string) *Collection {
	return cat.known[name{app, collection}]
}

// Read loads a collection that is not cached. If the collection does not exist, the result has
// Exists set to false and the settings that a new collection would receive. Read consults only
// committed collection data, because every collection that the current batch has changed is cached.
func (cat *Catalog) Read(app entity.AppID, collection string) (*Collection, error) {
	view := cat.state.View(cat.batch.Partition())
	found, err := cat.readFrom(view, app, collection)
	if closed := view.Close(); err == nil {
		err = closed
	}
	if cat.bytes > maxBytes {
		cat.meter.MarkLarge()
	}
	return found, err
}

func (cat *Catalog) newCollection(layout index.Collection, name string) *Collection {
	c := &Collection{
		Collection: layout, Name: name, Next: 1, Settings: entity.DefaultSettings(),
		catalog: cat, paths: new(cachedPaths), properties: make(map[string]*property), numbered: make(map[entity.PropertyID]*property),
	}
	c.Properties, c.Meter = c, cat.meter
	return c
}

func (cat *Catalog) readFrom(view *storage.View, app entity.AppID, collection string) (*Collection, error) {
	c := cat.newCollection(index.Collection{Partition: view.Partition(), App: app}, collection)
	stored, ok, err := storage.ReadCollection(view, app, collection)
	if ok && app >= entity.FirstApp { // The committed data does not reflect a purge in the current batch.
		var purged bool
		purged, err = tables.Purged.Has(cat.batch, app)
		ok = !purged
	}
	if err != nil {
		return nil, err
	}
	if !ok {
		return c, c.initDefaults()
	}
	c.ID = stored.ID
	c.Exists = true
	c.Next = stored.NextSeq
	c.Count = stored.Count
	c.Older = stored.Older
	c.PartiallyIndexed = stored.LeftOut
	c.Dropped = stored.Dropped
	if c.Storage, err = view.StorageOf(app, c.ID); err != nil {
		return nil, err
	}
	if c.Settings, err = storage.ReadSettings(view, app, c.ID); err != nil {
		return nil, err
	}
	if _, c.Journaled, err = tables.Journals.Of(app).Get(cat.batch, c.ID); err != nil {
		return nil, err
	}
	c.Unique = slices.Clip(c.Settings.Unique)
	next, err := cat.next(app, c.Storage)
	if err != nil {
		return nil, err
	}
	c.last = entity.PropertyID(next - 1)
	cat.known[name{app, collection}] = c
	cat.bytes += c.decodedSize(c.encodeSettings())
	return c, nil
}

// Flush writes all pending changes to the batch. It must be called before the batch is committed.
func (cat *Catalog) Flush() error {
	for _, c := range cat.changed {
		c.flush()
	}
	clear(cat.changed)
	cat.changed = cat.changed[:0]
	cat.freeable = nil
	if cat.IsFull() {
		cat.known = make(map[name]*Collection)
		cat.paths = 0
		cat.bytes = 0
		cat.value = nil
	}
	return cat.err
}

// IsFull reports whether the cache exceeds a size limit, so that the next flush will clear it.
func (cat *Catalog) IsFull() bool {
	return len(cat.known) > maxCollections || cat.paths > maxPaths || cat.bytes > maxBytes
}

// Forget evicts a purged application from the cache and discards the pending changes to its
// collections.
func (cat *Catalog) Forget(app entity.AppID) {
	for key, c := range cat.known {
		if key.app == app {
			cat.paths -= len(c.properties)
			delete(cat.known, key)
		}
	}
	kept := cat.changed[:0]
	for _, c := range cat.changed {
		if c.App != app {
			kept = append(kept, c)
		}
	}
	clear(cat.changed[len(kept):])
	cat.changed = kept
	clear(cat.names)
	for key := range cat.verbs {
		if key.app == app {
			delete(cat.verbs, key)
		}
	}
}

// NameOf returns the name of the collection with the given ID, which must exist.
func (cat *Catalog) NameOf(app entity.AppID, id entity.CollectionID) (string, error) {
	collections, err := cat.next(app, 0)
	if err != nil {
		return "", err
	}
	cat.meter.Add(priceCollection + work.Of(int(collections), priceName))
	at := collectionKey{app, id}
	if known, ok := cat.names[at]; ok {
		return known, nil
	}
	if len(cat.names) >= maxCollections {
		clear(cat.names)
	}
	found, decodeErr := "", error(nil)
	lower, upper := keys.NameRange(cat.batch.Partition(), app, 0)
	err = cat.batch.Scan(lower, upper, func(key, value []byte) bool {
		_, text, ok := keys.DecodeName(key)
		n, valid := storage.DecodeNumber(value)
		if !ok || !valid {
			decodeErr = fault.New(fault.Corrupt, "malformed collection name entry for application %d at key %x", app, key)
			return false
		}
		// Skip the entry with the empty name. It is not a collection, but holds the next ID to
		// assign.
		if text != "" && entity.CollectionID(n) == id {
			found = text
		}
		return found == ""
	})
	switch {
	case decodeErr != nil:
		return "", decodeErr
	case err != nil:
		return "", err
	case found == "":
		return "", fault.New(fault.Corrupt, "collection %d of application %d has no name", id, app)
	}
	cat.names[at] = found
	return found, nil
}

// next returns the ID that will be assigned to the next name added to the given name-to-ID
// dictionary.
func (cat *Catalog) next(app entity.AppID, owner entity.StorageID) (uint32, error) {
	cat.key = keys.AppendName(cat.key[:0], cat.batch.Partition(), app, owner, "")
	raw, ok, err := cat.batch.Get(cat.value[:0], cat.key)
	if err != nil {
		return 0, err
	}
	if !ok {
		return 1, nil
	}
	cat.value = raw
	n, ok := storage.DecodeNumber(raw)
	if !ok {
		return 0, fault.New(fault.Corrupt, "malformed next ID in dictionary %d of application %d", owner, app)
	}
	return n, nil
}

// putNumber stores the ID of a name in a name-to-ID dictionary. The entry for the empty name holds
// the next ID to assign.
func (cat *Catalog) putNumber(app entity.AppID, owner entity.StorageID, text string, number uint32) {
	if text != "" && cat.OnName != nil {
		cat.OnName(app, owner, text, number, 1)
	}
	cat.key = keys.AppendName(cat.key[:0], cat.batch.Partition(), app, owner, text)
	cat.value = storage.AppendNumber(cat.value[:0], number)
	cat.batch.Set(cat.key, cat.value)
}

// Created returns the number of collections that an application has ever created.
func (cat *Catalog) Created(app entity.AppID) (uint64, error) {
	next, err := cat.next(app, 0)
	return uint64(next) - 1, err
}
