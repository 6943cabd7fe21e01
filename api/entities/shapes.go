package entities

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"

	"github.com/trellisdb/trellis/api/auth"
	"github.com/trellisdb/trellis/api/openapi"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/api/wire"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Limits of what is read to find out which properties the entities of a collection have.
const (
	maxSampled   = 100 // newest entities
	maxLookedUp  = 200 // properties that none of these has
	maxDescribed = 500 // collections
	// All collections together; what comes later has no properties.
	maxSampleBytes = 32 << 20
	maxLookUps     = 5_000
)

// budget is what the description of an application may still read.
type budget struct{ bytes, lookUps int }

// Collections describes the collections of an application that the caller may list. The properties
// are those that a schema declares, or else those of stored entities: of the newest, and of one entity
// for each other property that is indexed.
func (h *Handlers) Collections(req *wire.Request) ([]openapi.Collection, error) {
	c := &Call{Handlers: h, Req: req}
	all, left := []openapi.Collection{}, budget{maxSampleBytes, maxLookUps}
	return all, c.Read(func(v *storage.View) error {
		stored, err := storage.Collections(v, req.App.Number)
		if err != nil {
			return err
		}
		for i := range stored {
			typ, err := c.types.Of(stored[i].Name)
			if err != nil || !typ.Offered || !req.Access.Everything() && !req.Access.May(auth.Get, []string{stored[i].Name}) {
				continue
			}
			if len(all) == maxDescribed {
				return nil
			}
			described, err := c.describe(v, &stored[i], typ, &left)
			if err != nil {
				return err
			}
			all = append(all, described)
		}
		return req.Access.Err()
	})
}

func (c *Call) describe(v *storage.View, col *storage.Collection, typ *schema.Type, left *budget) (openapi.Collection, error) {
	d := openapi.Collection{Name: typ.Collection, Type: typ.Name}
	settings, err := storage.ReadSettings(v, c.Req.App.Number, col.ID)
	if err != nil {
		return d, err
	}
	if settings.Schema != "" {
		d.Declared, d.Properties = true, json.RawMessage(settings.Schema)
		return d, nil
	}
	if c.Viewer().Bound(&settings) { // the names tell of entities that he may not see
		return d, nil
	}
	s := sample{v: v, app: c.Req.App.Number, c: col.ID, names: map[string]bool{}, left: left}
	if err := s.read(); err != nil {
		return d, err
	}
	d.Properties = s.shape.Schema()
	return d, nil
}

// sample is what was read of the entities of a collection.
type sample struct {
	v     *storage.View
	app   entity.AppID
	c     entity.CollectionID
	shape openapi.Shape
	names map[string]bool // of properties so far, folded
	left  *budget
}

func (s *sample) read() error {
	if err := s.newest(); err != nil {
		return err
	}
	names, _, err := storage.IndexedProperties(s.v, s.app, s.c, "", MaxLimit)
	if err != nil {
		return err
	}
	looked := 0
	for _, name := range names {
		top, _, _ := strings.Cut(name, ".")
		if s.names[top] || looked == maxLookedUp || s.left.lookUps <= 0 || s.left.bytes <= 0 {
			continue
		}
		looked++
		s.left.lookUps--
		if err := s.with(name); err != nil {
			return err
		}
	}
	return nil
}

func (s *sample) newest() (err error) {
	it, err := s.v.Scan(keys.EntityRange(s.v.Partition(), s.app, s.c))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for n, more := 0, it.First(); more && n < maxSampled && s.left.bytes > 0; n, more = n+1, it.Next() {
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

// with adds the entities that have the smallest and the largest value of an indexed property.
func (s *sample) with(name string) (err error) {
	id, ok, err := storage.PropertyID(s.v, s.app, s.c, name)
	if err != nil || !ok {
		return err
	}
	lower := keys.AppendOrdered(nil, s.v.Partition(), s.app, s.c, id)
	it, err := s.v.Scan(lower, keys.AppendOrdered(nil, s.v.Partition(), s.app, s.c, id+1))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for _, found := range []func() bool{it.First, it.Last} {
		if !found() {
			return it.Err()
		}
		e, ok, err := storage.ReadEntity(s.v, s.app, s.c, keys.Tail(it.Key()))
		if err == nil && ok {
			err = s.add(&e)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *sample) add(e *entity.Entity) error {
	s.left.bytes -= len(e.JSON)
	dec := json.NewDecoder(bytes.NewReader(e.JSON))
	dec.UseNumber()
	var value map[string]any
	if err := dec.Decode(&value); err != nil {
		return err
	}
	for name := range value {
		s.names[keys.Fold(name)] = true
	}
	s.shape.Add(value)
	return nil
}
