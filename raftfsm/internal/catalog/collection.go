package catalog

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// MaxName is the maximum length, in bytes, of the name of a collection or unique property. It is
// not configurable because all replicas must reach the same decision.
const MaxName = 1024

// Collection is the in-memory state of a collection. Callers may read its fields but must modify
// them only through its methods, which track the changes to be written.
type Collection struct {
	// The embedded index.Collection is used to build index entries. Its Unique field lists every
	// property that was ever declared unique: first the properties in the stored settings, then any
	// that the current command added. Its Properties field points back to the enclosing Collection.
	index.Collection

	Name             string
	Exists           bool       // whether the collection has been created; its ID is 0 until then
	Next             entity.Seq // sequence number that the next entity creation or update will use
	Count            uint64     // number of entities
	PartiallyIndexed uint64     // number of entities that are not completely indexed
	Settings         entity.Settings
	Older            []storage.GenerationCount // entity counts for the index plans in Settings.Older
	// Journaled reports whether the collection has a change journal for live queries.
	Journaled bool
	// Dropped reports whether the collection has been dropped and not written since. It then keeps
	// its ID, but has the settings of a new collection.
	Dropped bool

	catalog         *Catalog
	changed         bool         // whether changes are waiting to be flushed
	settingsChanged bool         // whether Settings must be written by the next flush
	model           *model.Model // compiled from Settings on first use
	rules           *Rules       // compiled rules from Settings, built on first use
	// paths is compiled from Settings on first use. A savepoint shares the pointer, so that rejected
	// commands do not compile the schema repeatedly.
	paths *cachedPaths

	last        entity.PropertyID    // highest property ID that has been stored
	properties  map[string]*property // recently used and provisional properties, by path
	numbered    map[entity.PropertyID]*property
	provisional []*property // properties added by the current command, which are discarded if it is rejected
	kept        int         // number of provisional properties that Prepare added; DiscardProvisional keeps these
	counted     []*property // properties whose statistics have changed

	saved      uint64 // serial number of the most recent savepoint into which this collection was copied
	paid       uint64 // serial number of the last command that was charged the cost of loading this collection
	configured uint64 // serial number of the last command that changed the settings

	plannedID entity.CollectionID // ID that Register will assign if the collection does not exist yet
}

// Layout returns the [index.Collection] to use when building the collection's index entries. If the
// collection does not exist yet, the result carries the ID that [Collection.Register] will assign.
// That ID is valid only if no other collection is registered first.
func (c *Collection) Layout() *index.Collection {
	if c.Exists {
		return &c.Collection
	}
	planned := c.Collection
	planned.ID, planned.Storage = c.plannedID, c.plannedID.FirstStorage()
	return &planned
}

// Prepare sets up the collection for a command that declares the given properties unique. It
// performs no writes and discards the effects of any earlier call.
func (c *Collection) Prepare(unique []string) error {
	c.Unique = slices.Clip(c.Settings.Unique)
	c.kept = 0
	c.DiscardProvisional()
	c.catalog.save.saveCollection(c)
	if c.Dropped { // The defaults may have changed since the collection was dropped.
		c.Settings = c.droppedSettings()
		c.rules = nil
		c.model = nil
		c.paths = new(cachedPaths)
		if err := c.initDefaults(); err != nil {
			return err
		}
	}
	c.ChargeLoad()
	for _, property := range unique {
		if _, ok := c.UniqueID(property); ok {
			continue
		}
		p, err := c.property(property)
		if err != nil {
			return err
		}
		c.Unique = append(c.Unique, entity.Unique{Name: property, ID: p.id})
	}
	c.kept = len(c.provisional)
	return nil
}

// DiscardProvisional discards the property IDs that were assigned provisionally after
// [Collection.Prepare]. Call it when an item of the command is rejected.
func (c *Collection) DiscardProvisional() {
	for _, p := range c.provisional[c.kept:] {
		c.evict(p)
	}
	clear(c.provisional[c.kept:])
	c.provisional = c.provisional[:c.kept]
}

// UniqueID returns the ID of a unique property and reports whether the property is unique.
func (c *Collection) UniqueID(property string) (entity.PropertyID, bool) {
	for i := range c.Unique {
		if c.Unique[i].Name == property {
			return c.Unique[i].ID, true
		}
	}
	return 0, false
}

// property returns the property with the given path, assigning a provisional ID if it has no ID
// yet.
func (c *Collection) property(path string) (*property, error) {
	if p := c.properties[path]; p != nil {
		return p, nil
	}
	p, err := c.read(path)
	if err != nil {
		return nil, err
	}
	if p == nil {
		p = &property{name: path, id: c.last + entity.PropertyID(len(c.provisional)+1)}
		c.provisional = append(c.provisional, p)
	}
	c.properties[path], c.numbered[p.id] = p, p
	c.catalog.paths++
	c.catalog.bytes += len(path) + 128 // The maps keep their slots if the property is discarded.
	return p, nil
}

// read loads a property that is not cached. It returns nil if the property has no ID.
func (c *Collection) read(path string) (*property, error) {
	if !c.Exists {
		return nil, nil
	}
	batch := c.catalog.batch
	id, ok, err := storage.PropertyID(batch, c.App, c.Storage, path)
	if err != nil || !ok {
		return nil, err
	}
	p := &property{name: path, id: id}
	p.stats, err = storage.ReadPropertyStats(batch, c.App, c.Storage, id)
	c.catalog.bytes += seqSize * len(p.stats.Listed)
	return p, err
}

// Number implements [index.Properties]. A newly assigned ID is provisional until
// [Collection.Register] is called.
func (c *Collection) Number(path []byte) (entity.PropertyID, error) {
	p := c.properties[string(path)]
	if p == nil {
		var err error
		if p, err = c.property(string(path)); err != nil {
			return 0, err
		}
	}
	if c.catalog.firstUse(&p.paid) {
		c.Meter.Add(priceProperty + work.Of(len(path), priceNameByte))
		if !storage.IsPermanentName(p.name, uint32(p.id)) {
			c.catalog.freeable = append(c.catalog.freeable, propertyName{c, p.name})
		}
	}
	return p.id, nil
}

// Known implements [index.Properties].
func (c *Collection) Known(path string) (entity.PropertyID, bool) {
	if p := c.properties[path]; p != nil {
		return p.id, true
	}
	return 0, false
}

// initDefaults initializes the settings of a collection that does not exist yet. It copies the
// row-level rules and server-assigned properties from the application's defaults.
func (c *Collection) initDefaults() error {
	next, err := c.catalog.next(c.App, 0)
	if err != nil {
		return err
	}
	c.plannedID = entity.CollectionID(next)
	initial, err := storage.InitialSettings(c.catalog.batch, c.App, c.Name)
	if err != nil {
		return err
	}
	initial.Plan.Generation = c.Settings.Plan.Generation
	initial.Unique = c.Settings.Unique
	c.Settings = initial
	stamp, err := rule.ParseStamp(c.Settings.Stamp)
	if err != nil {
		return fault.Wrap(err, fault.Corrupt, "parse default stamp for new collections")
	}
	c.Settings.Plan.Stamped = stamp.Folded()
	return nil
}

// Register creates the collection if it does not exist, and stores the provisional property IDs. A
// command must call it before any other write, and only after passing all checks that could reject
// the command.
func (c *Collection) Register() error {
	cat := c.catalog
	if !c.Exists {
		next, err := cat.next(c.App, 0)
		if err != nil {
			return err
		}
		c.ID = entity.CollectionID(next)
		c.Exists = true
		c.Storage = c.ID.FirstStorage()
		cat.putNumber(c.App, 0, c.Name, next)
		cat.putNumber(c.App, 0, "", next+1)
		c.markSettingsChanged()
		cat.known[name{c.App, c.Name}] = c
		if err := c.resizeList(1); err != nil {
			return err
		}
	}
	if c.Dropped {
		if err := c.setDropped(false); err != nil {
			return err
		}
	}
	if len(c.provisional) > 0 {
		for _, p := range c.provisional {
			cat.putNumber(c.App, c.Storage, p.name, uint32(p.id))
		}
		c.last += entity.PropertyID(len(c.provisional))
		cat.putNumber(c.App, c.Storage, "", uint32(c.last)+1)
		clear(c.provisional)
		c.provisional = c.provisional[:0]
		c.kept = 0
	}
	if len(c.Unique) > len(c.Settings.Unique) {
		c.Settings.Unique = c.Unique
		c.markSettingsChanged()
	}
	return nil
}

// markChanged schedules the collection to be written by the next flush.
func (c *Collection) markChanged() {
	if !c.changed {
		c.changed = true
		c.catalog.changed = append(c.catalog.changed, c)
	}
}

// markSettingsChanged schedules the collection and its settings to be written by the next flush.
func (c *Collection) markSettingsChanged() {
	c.settingsChanged, c.configured = true, c.catalog.command
	c.markChanged()
}

// Created records that an entity was created with the next sequence number.
func (c *Collection) Created() {
	c.Next++
	c.Count++
	c.markChanged()
}

// Revised records that an entity was updated. The update consumes the next sequence number, which
// becomes the entity's revision.
func (c *Collection) Revised() {
	c.Next++
	c.markChanged()
}

// Deleted records that an entity was deleted.
func (c *Collection) Deleted() {
	c.Count--
	c.markChanged()
}

// SetJournaled records whether the collection has a journal. The caller is responsible for writing
// or deleting the journal's header.
func (c *Collection) SetJournaled(has bool) { c.Journaled = has }

// SetSettings replaces the collection's settings, except for Unique and HasPartialEntities, which
// the catalog maintains itself. The older argument lists the number of entities that still use each
// older index plan.
func (c *Collection) SetSettings(s entity.Settings, older []storage.GenerationCount) {
	s.Unique = c.Settings.Unique
	s.HasPartialEntities = c.Settings.HasPartialEntities
	c.Settings = s
	c.Older = older
	c.rules = nil
	c.model = nil
	c.paths = new(cachedPaths)
	c.markSettingsChanged()
}

// flush writes the collection's pending changes to the batch.
func (c *Collection) flush() {
	if c.catalog.ofCopies {
		c.flushCopy()
	} else {
		c.flushRecords()
	}
	for _, p := range c.counted {
		p.flush(c)
	}
	c.counted = c.counted[:0]
	c.changed, c.settingsChanged = false, false
}

// flushRecords writes the collection's counters and settings.
func (c *Collection) flushRecords() {
	cat := c.catalog
	cat.key = keys.AppendCollection(cat.key[:0], c.Partition, c.App, c.ID)
	cat.value = storage.AppendCollection(cat.value[:0], &storage.Collection{NextSeq: c.Next, Count: c.Count, LeftOut: c.PartiallyIndexed, Older: c.Older, Dropped: c.Dropped})
	cat.batch.Set(cat.key, cat.value)
	if c.settingsChanged {
		cat.key = keys.AppendSettings(cat.key[:0], c.Partition, c.App, c.ID)
		encoded := c.encodeSettings()
		cat.batch.Set(cat.key, encoded)
		cat.bytes += c.decodedSize(encoded)
	}
}

// encodeSettings returns the settings as they are stored, in the catalog's reusable buffer.
func (c *Collection) encodeSettings() []byte {
	settings := c.Settings
	if c.Dropped { // The cached settings depend on which commands have opened the collection.
		settings = c.droppedSettings()
	}
	c.catalog.value = entity.AppendSettings(c.catalog.value[:0], &settings)
	return c.catalog.value
}

// expansion is the estimated memory for each encoded byte of a structure. For example, the length
// of a string becomes a string header.
const expansion = 16

// decodedSize estimates the memory of the settings from their encoding. Text counts twice, because
// the compiled forms can copy it.
func (c *Collection) decodedSize(encoded []byte) int {
	return 2*len(encoded) + expansion*max(0, len(encoded)-c.SettingsSize())
}

// Model returns the compiled data modeling settings of the collection.
func (c *Collection) Model() *model.Model {
	if c.model == nil {
		c.model = model.CompileFor(c.Name, &c.Settings)
	}
	return c.model
}

// cachedPaths holds the result of [Collection.Paths].
type cachedPaths struct {
	*model.Paths
	paid     uint64 // serial number of the last command that was charged for compiling the paths
	validFor uint64 // serial number of the only command that may use the paths, or 0 for all
}

// Paths returns the declared paths of the collection. Each command is charged once for compiling
// them. See [model.InnerPaths] for lookup.
func (c *Collection) Paths(lookup model.SettingsLookup) (*model.Paths, error) {
	p := c.paths
	if p.Paths == nil || (p.validFor != 0 && p.validFor != c.catalog.command) {
		p.Paths = nil
		paths := model.CompilePaths(c.Name, &c.Settings)
		inner, err := model.InnerPaths(c.Name, &c.Settings, func(name string) (*entity.Settings, error) {
			p.validFor = c.catalog.command // A change of another collection does not clear this cache.
			return lookup(name)
		})
		if err != nil {
			return nil, err
		}
		paths.AddRules(c.Name, &c.Settings, inner)
		p.Paths = paths
		c.catalog.bytes += model.BytesPerStep * p.Size
	}
	if c.catalog.firstUse(&p.paid) {
		c.Meter.Add(p.Cost)
	}
	return p.Paths, nil
}

// Live reports whether the collection exists and has not been dropped.
func (c *Collection) Live() bool { return c.Exists && !c.Dropped }

// Drop removes the settings of a collection, which must be empty.
func (c *Collection) Drop() error {
	s := c.droppedSettings()
	s.Plan.Generation++
	c.Settings.HasPartialEntities = false
	c.SetSettings(s, nil)
	return c.setDropped(true)
}

// droppedSettings returns the settings that are stored for the collection while it is dropped.
func (c *Collection) droppedSettings() entity.Settings {
	s := entity.DefaultSettings()
	s.Plan.Generation = c.Settings.Plan.Generation
	s.Unique = c.Settings.Unique
	return s
}

// setDropped changes c.Dropped and the application's count of dropped collections.
func (c *Collection) setDropped(dropped bool) error {
	batch := c.catalog.batch
	a, _, err := tables.AppModel.In(c.App).Get(batch)
	if err != nil {
		return err
	}
	sign := int64(1)
	if dropped {
		a.Dropped++
		sign = -1
	} else {
		a.Dropped--
	}
	tables.AppModel.In(c.App).Put(batch, a)
	c.Dropped = dropped
	c.markSettingsChanged()
	return c.resizeList(sign)
}
