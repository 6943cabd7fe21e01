package storage

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxListed is the maximum length of [PropertyStats.Listed]. It is part of the replication
// protocol.
const MaxListed = 100

// PropertyStats describes the ordered index of a property.
type PropertyStats struct {
	// With is the number of entities that have at least one value in the index. Several is the number
	// of entities that have more than one value.
	With, Several uint64
	// Listed holds either all entities that Several counts, in ascending order, or none. Copies of
	// the statistics share its elements, so they are never modified.
	Listed []entity.Seq
}

// ListsAll reports whether Listed holds every entity that has several values.
func (p *PropertyStats) ListsAll() bool { return uint64(len(p.Listed)) == p.Several }

// AddSeveral records that an entity now has several values. If the entity cannot be listed, the
// list stays empty until no entity has several values. Writes to a property that usually holds
// arrays therefore do no additional work.
func (p *PropertyStats) AddSeveral(seq entity.Seq) {
	if p.ListsAll() && p.Several < MaxListed {
		at, _ := slices.BinarySearch(p.Listed, seq)
		p.Listed = slices.Concat(p.Listed[:at], []entity.Seq{seq}, p.Listed[at:])
	} else {
		p.Listed = nil
	}
	p.Several++
}

// RemoveSeveral records that an entity no longer has several values.
func (p *PropertyStats) RemoveSeveral(seq entity.Seq) {
	if at, found := slices.BinarySearch(p.Listed, seq); found {
		p.Listed = slices.Concat(p.Listed[:at], p.Listed[at+1:])
	} else {
		p.Listed = nil
	}
	p.Several--
}

// fields encodes or decodes a version byte, followed by With and Several as uvarints. Version 2
// adds a list that is not empty: its length and the differences between its elements.
func (p *PropertyStats) fields(c *record.Codec) {
	version := byte(1)
	if len(p.Listed) > 0 {
		version = 2
	}
	c.Byte(&version)
	c.Uvarint(&p.With, &p.Several)
	if version == 1 {
		return
	}
	var previous entity.Seq
	for i, seq := range record.List(c, &p.Listed, 1) {
		gap := uint64(seq - previous)
		c.Uvarint(&gap)
		seq = previous + entity.Seq(gap)
		c.Check(seq > previous)
		if c.Reading() {
			p.Listed[i] = seq
		}
		previous = seq
	}
	c.Check(version == 2 && p.Several > 0 && p.ListsAll())
}

// AppendPropertyStats appends the encoding of a property's statistics to dst.
func AppendPropertyStats(dst []byte, stats PropertyStats) []byte {
	c := record.Writer(dst)
	stats.fields(&c)
	return c.Written()
}

// DecodePropertyStats is the inverse of AppendPropertyStats.
func DecodePropertyStats(b []byte) (stats PropertyStats, ok bool) {
	c := record.Reader(b)
	stats.fields(&c)
	return stats, c.Done()
}

// ReadPropertyStats returns the statistics of a property, which are zero if no entity has it.
func ReadPropertyStats(r Reader, app entity.AppID, c entity.StorageID, prop entity.PropertyID) (PropertyStats, error) {
	var buf, val [32]byte
	raw, ok, err := r.Get(val[:0], keys.AppendPropertyStats(buf[:0], r.Partition(), app, c, prop))
	if err != nil {
		return PropertyStats{}, err
	}
	if !ok {
		return PropertyStats{}, nil
	}
	stats, ok := DecodePropertyStats(raw)
	if !ok {
		return PropertyStats{}, fault.New(fault.Corrupt, "partition %d: malformed statistics of property %d in collection %d of application %d", r.Partition(), prop, c, app)
	}
	return stats, nil
}

// ReadPresent returns a property's presence bitmap for the block of entities that contains sequence
// number seq. Each bit records whether one entity has a value in the property's ordered index.
func ReadPresent(r Reader, app entity.AppID, c entity.StorageID, prop entity.PropertyID, seq entity.Seq) (Bitmap, error) {
	var buf [32]byte
	var val [1 + keys.PresentBlock/8]byte
	raw, ok, err := r.Get(val[:0], keys.AppendPresent(buf[:0], r.Partition(), app, c, prop, seq))
	if err != nil {
		return Bitmap{}, err
	}
	if !ok {
		return Bitmap{}, nil // No entity in the block has a value.
	}
	b, ok := DecodeBitmap(raw)
	if !ok {
		err = fault.New(fault.Corrupt, "partition %d: malformed bitmap for property %d in collection %d of application %d at sequence number %d", r.Partition(), prop, c, app, seq)
	}
	return b, err
}

// PropertyID returns the ID of a collection's property, given its case-folded name.
func PropertyID(r Reader, app entity.AppID, c entity.StorageID, name string) (entity.PropertyID, bool, error) {
	if name == "" || c == 0 {
		return 0, false, nil
	}
	number, ok, err := readNumber(r, app, c, name)
	return entity.PropertyID(number), ok, err
}

// Property holds the name, ID and statistics of a property of a collection.
type Property struct {
	Name string
	ID   entity.PropertyID
	PropertyStats
}

// Properties returns all properties of a collection, sorted by name. A collection can have millions
// of properties, so only consistency checks should call this function.
func Properties(v *View, app entity.AppID, c entity.StorageID) (list []Property, err error) {
	assigned := 0
	lower, upper := keys.NameRange(v.Partition(), app, c)
	err = v.Each(lower, upper, func(key, value []byte) error {
		name, n, err := decodeDictionaryEntry(v, key, value)
		if err != nil {
			return err
		}
		if name == "" { // Skip the entry for the empty name, which stores the next ID to assign.
			assigned = int(n) - 1
			return nil
		}
		list = append(list, Property{Name: name, ID: entity.PropertyID(n)})
		return nil
	})
	if err != nil {
		return nil, err
	}
	numbered := make(map[entity.PropertyID]*Property, len(list))
	for i, p := range list {
		if int(p.ID) > assigned || numbered[p.ID] != nil {
			return nil, fault.New(fault.Corrupt, "partition %d: dictionary %d of application %d has the unassigned or duplicate ID %d", v.Partition(), c, app, p.ID)
		}
		numbered[p.ID] = &list[i]
	}
	lower, upper = keys.PropertyStatsRange(v.Partition(), app, c)
	err = v.Each(lower, upper, func(key, value []byte) error {
		_, _, id, _, _ := keys.DecodeIndex(key)
		stats, ok := DecodePropertyStats(value)
		if !ok || numbered[id] == nil {
			return fault.New(fault.Corrupt, "partition %d: malformed statistics of collection %d of application %d at key %x", v.Partition(), c, app, key)
		}
		numbered[id].PropertyStats = stats
		return nil
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

func decodeDictionaryEntry(v *View, key, value []byte) (name string, number uint32, err error) {
	_, name, ok := keys.DecodeName(key)
	number, valid := DecodeNumber(value)
	if !ok || !valid {
		return "", 0, fault.New(fault.Corrupt, "partition %d: malformed dictionary entry at key %x", v.Partition(), key)
	}
	return name, number, nil
}

// maxScanFactor bounds the work of IndexedProperties, which scans at most this many property names
// for each result requested.
const maxScanFactor = 10

// IndexedProperties returns, in sorted order, up to limit names of properties that are indexed for
// at least one entity in a collection. If the after argument is not empty, the list starts with the
// name that follows it. If more names may follow, next is the name to resume from. The built-in
// properties "created", "modified" and "uuid" are not included.
func IndexedProperties(v *View, app entity.AppID, collection entity.CollectionID, after string, limit int) (names []string, next string, err error) {
	c, err := v.StorageOf(app, collection)
	if err != nil {
		return nil, "", err
	}
	lower, upper := keys.NameRange(v.Partition(), app, c)
	if after != "" {
		lower = append(keys.AppendName(nil, v.Partition(), app, c, after), 0)
	}
	it, err := v.Scan(lower, upper)
	if err != nil {
		return nil, "", err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	seen := 0
	for ok := it.First(); ok; ok = it.Next() {
		name, number, err := decodeDictionaryEntry(v, it.Key(), it.Value())
		if err != nil {
			return nil, "", err
		}
		if name == "" {
			continue
		}
		stats, err := ReadPropertyStats(v, app, c, entity.PropertyID(number))
		if err != nil {
			return nil, "", err
		}
		if stats.With > 0 {
			names = append(names, name)
		}
		seen++
		if len(names) == limit || seen == limit*maxScanFactor {
			return names, name, nil
		}
	}
	return names, "", it.Err()
}
