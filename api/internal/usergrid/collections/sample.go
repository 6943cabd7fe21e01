package collections

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Limits on the entity sampling that is used to infer a collection's properties.
const (
	maxSampled = 100 // maximum number of recent entities sampled per collection
	// maximum number of index lookups per collection to find properties that are missing from the
	// sampled entities
	maxCollectionLookups = 200
	maxDescribed         = 500 // maximum number of collections described

	maxSampledEntity   = 64 << 10  // maximum size of an entity that is decoded, in bytes
	maxNewestBytes     = 128 << 10 // maximum number of bytes to read from a collection's most recent entities
	maxCollectionBytes = 512 << 10 // maximum number of bytes to read from one collection

	// Limits across all collections. When a limit is reached, the remaining collections are
	// described without properties.
	maxSampleBytes   = 4 << 20
	maxDeclaredBytes = 4 << 20
	maxLookups       = 5_000
	maxShapes        = 10_000 // maximum combined number of properties and array element types to describe

	// skipDiscount is the cost of decoding an entity divided by the cost of skipping it.
	skipDiscount = 8
)

// Estimates of the memory needed to build an API description, in bytes. Given the limits above, the
// total fits in a request's budget. Entities and schemas are decoded one at a time, in a CPU slot.
const (
	declaredFactor  = 3        // memory per byte of a declared schema
	modeledBytes    = 128      // size of a schema that is equivalent to one modeled property
	shapeBytes      = 1 << 10  // memory for the description of one property or array element type
	collectionBytes = 32 << 10 // memory for the route descriptions of one collection
)

// samplingBudget tracks how much more work may be spent on describing an application.
type samplingBudget struct {
	bytes, declared, lookups, shapes int
}

// Describer returns a function that describes the collections that the caller is allowed to list.
// The function also reserves the memory needed to render the result.
func Describer(data *entities.Handlers) func(*wire.Request) ([]openapi.Collection, error) {
	return func(req *wire.Request) ([]openapi.Collection, error) { return describeAll(data.NewCall(req)) }
}

// describeAll implements [Describer]. If a collection has a schema, its properties are taken from
// the schema. Otherwise they are inferred from a sample of the newest entities, supplemented by
// entities that contain indexed properties missing from that sample.
func describeAll(c *entities.Call) ([]openapi.Collection, error) {
	req := c.Req
	all := []openapi.Collection{}
	remaining := samplingBudget{bytes: maxSampleBytes, declared: maxDeclaredBytes, lookups: maxLookups, shapes: maxShapes}
	return all, c.Read(func(v *storage.View) error {
		stored, err := storage.Collections(v, req.App.Number)
		if err != nil {
			return err
		}
		for i := range stored {
			typ, err := c.TypeNamed(stored[i].Name)
			if err != nil {
				continue
			}
			if !typ.Supported {
				continue
			}
			if !req.Access.Everything() && !req.Access.May(auth.Get, []string{stored[i].Name}) {
				continue
			}
			if len(all) == maxDescribed {
				return nil
			}
			before := remaining
			described, err := describeCollection(c, v, &stored[i], typ, &remaining)
			if err != nil {
				return err
			}
			size := collectionBytes + declaredFactor*(before.declared-remaining.declared) + shapeBytes*(before.shapes-remaining.shapes)
			if err := req.Reserve(size); err != nil {
				return err
			}
			all = append(all, described)
		}
		return req.Access.Err()
	})
}

func describeCollection(c *entities.Call, v *storage.View, col *storage.Collection, typ *schema.Type, remaining *samplingBudget) (openapi.Collection, error) {
	d := openapi.Collection{Name: typ.Collection, Type: typ.Name}
	settings, err := storage.ReadSettings(v, c.Req.App.Number, col.ID)
	if err != nil {
		return d, err
	}
	d.Rename = settings.Model.Renames(col.Name)
	mask := c.Viewer().Mask(&settings)
	modeled := openapi.ModeledProperties(&settings)
	maps.DeleteFunc(modeled, func(name string, _ openapi.Property) bool { return mask.Hides(casefold.String(name)) })
	size := len(settings.Model.Defaults)
	for name, property := range modeled {
		size += modeledBytes + len(name) + len(property.Target)
	}
	if size > remaining.declared {
		return d, nil
	}
	remaining.declared -= size
	d.Modeled = modeled
	if settings.Schema != "" {
		if len(settings.Schema) > remaining.declared {
			return d, nil
		}
		remaining.declared -= len(settings.Schema)
		d.Declared, d.Properties = true, json.RawMessage(settings.Schema)
		return d, nil
	}
	// Omit the properties if a read rule restricts the caller, because their names could reveal
	// information about hidden entities.
	if c.Viewer().RestrictedBy(&settings) || mask != nil {
		return d, nil
	}
	s := sample{req: c.Req, view: v, app: c.Req.App.Number, collection: col.ID, names: map[string]bool{}, remaining: remaining}
	if err := s.read(); err != nil {
		return d, err
	}
	d.Properties = s.shape.Schema()
	return d, nil
}

// sample accumulates the properties found in a sample of a collection's entities.
type sample struct {
	req        *wire.Request
	view       *storage.View
	app        entity.AppID
	collection entity.CollectionID
	shape      openapi.Shape
	names      map[string]bool // case-folded names of the properties seen so far
	remaining  *samplingBudget
	used       int // bytes counted for this collection
}

// mayRead reports whether another entity may be sampled. It returns false once limit bytes have
// been read from this collection, or once the budget shared by all collections is exhausted.
func (s *sample) mayRead(limit int) bool {
	return s.used < limit && s.remaining.bytes > 0 && s.remaining.shapes > 0
}

func (s *sample) count(bytes int) {
	s.used += bytes
	s.remaining.bytes -= bytes
}

func (s *sample) read() error {
	if err := s.addNewest(); err != nil {
		return err
	}
	if !s.mayRead(maxCollectionBytes) {
		return nil
	}
	names, _, err := storage.IndexedProperties(s.view, s.app, s.collection, "", entities.MaxLimit)
	if err != nil {
		return err
	}
	lookups := 0
	for _, name := range names {
		s.count(len(name))
		top, _, _ := strings.Cut(name, ".")
		mayLookUp := lookups != maxCollectionLookups && s.remaining.lookups > 0
		if s.names[top] || !mayLookUp || !s.mayRead(maxCollectionBytes) {
			continue
		}
		lookups++
		s.remaining.lookups--
		if err := s.addByProperty(name); err != nil {
			return err
		}
	}
	return nil
}

func (s *sample) addNewest() (err error) {
	it, err := storage.ScanEntities(s.view, s.app, s.collection, 0, 0)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for n, more := 0, it.First(); more && n < maxSampled && s.mayRead(maxNewestBytes); n, more = n+1, it.Next() {
		e, err := entity.DecodeRecord(it.Value())
		if err == nil {
			err = s.add(&e)
		}
		if err != nil {
			return err
		}
	}
	return it.Err()
}

// addByProperty samples the entities with the smallest and largest values of an indexed property.
func (s *sample) addByProperty(name string) (err error) {
	stored, err := s.view.StorageOf(s.app, s.collection)
	if err != nil {
		return err
	}
	id, ok, err := storage.PropertyID(s.view, s.app, stored, name)
	if err != nil || !ok {
		return err
	}
	lower := keys.AppendOrdered(nil, s.view.Partition(), s.app, stored, id)
	it, err := s.view.Scan(lower, keys.AppendOrdered(nil, s.view.Partition(), s.app, stored, id+1))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for _, found := range []func() bool{it.First, it.Last} {
		if !found() {
			return it.Err()
		}
		e, ok, err := storage.ReadEntity(s.view, s.app, s.collection, keys.Tail(it.Key()))
		if err != nil {
			return err
		}
		if ok {
			if err = s.add(&e); err != nil {
				return err
			}
		}
	}
	return nil
}

// add merges an entity's properties into the inferred schema, unless the entity is too large to
// decode.
func (s *sample) add(e *entity.Entity) error {
	size := len(e.JSON)
	if size > maxSampledEntity {
		s.count(size / skipDiscount)
		// Charge the client for the CPU time spent reading the entity.
		return s.req.Compute(size, func() error { return nil })
	}
	s.count(size)
	return s.req.Compute(skipDiscount*size, func() error {
		dec := json.NewDecoder(bytes.NewReader(e.JSON))
		dec.UseNumber()
		var value map[string]any
		if err := dec.Decode(&value); err != nil {
			return err
		}
		s.shape.Add(value, &s.remaining.shapes)
		for name := range value {
			if s.shape.Has(name) {
				s.names[casefold.String(name)] = true
			}
		}
		return nil
	})
}
