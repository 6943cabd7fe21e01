package management

import (
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// sizeResponse builds the response of a size endpoint. The size of a collection is the total size
// in bytes of its entities' JSON representations, without metadata. Sizes are computed on demand,
// so a request fails if it times out or covers more than Config.MaxMeasured entities.

func sizeResponse(action string, sizes map[string]int64) *wire.Response {
	return wire.Management(action).Field("metadata", map[string]any{"aggregation": map[string]any{"size": sizes}})
}

func (h *Handlers) applicationSize(c *route.Call) (*wire.Response, error) {
	sizes, err := h.measureCollections(c, func(string) bool { return true })
	if err != nil {
		return nil, err
	}
	var sum int64
	for _, n := range sizes {
		sum += n
	}
	return sizeResponse("get application size for all entities", map[string]int64{"application": sum}), nil
}

func (h *Handlers) collectionsSize(c *route.Call) (*wire.Response, error) {
	sizes, err := h.measureCollections(c, func(string) bool { return true })
	if err != nil {
		return nil, err
	}
	return sizeResponse("get collection size for all entities", sizes), nil
}

func (h *Handlers) collectionSize(c *route.Call) (*wire.Response, error) {
	t, err := schema.Of(c.Segment("collection"))
	if err != nil {
		return nil, err
	}
	sizes, err := h.measureCollections(c, func(name string) bool { return name == t.Collection })
	if err != nil {
		return nil, err
	}
	if sizes[t.Collection] == 0 {
		sizes[t.Collection] = 0 // Include the collection in the response even if it is empty.
	}
	return sizeResponse("get collection size for all entities", sizes), nil
}

// measureCollections returns the sizes of the application's collections, keyed by name. It includes
// only the collections for which wanted returns true.
func (h *Handlers) measureCollections(c *route.Call, wanted func(string) bool) (map[string]int64, error) {
	sizes := map[string]int64{}
	err := c.Read(c.App.Number, func(v *storage.View) error {
		all, err := storage.Collections(v, c.App.Number)
		if err != nil {
			return err
		}
		all = slices.DeleteFunc(all, func(c storage.Collection) bool { return !wanted(c.Name) })
		var count uint64
		for i := range all {
			count += all[i].Count
		}
		if count > h.cfg.MaxMeasured {
			return fault.New(fault.QueryTooCostly, "too many entities to measure: %d (maximum %d)", count, h.cfg.MaxMeasured)
		}
		for i := range all {
			if sizes[all[i].Name], err = measure(c, v, &all[i]); err != nil {
				return err
			}
		}
		return nil
	})
	return sizes, err
}

func measure(c *route.Call, v *storage.View, col *storage.Collection) (size int64, err error) {
	it, err := storage.ScanEntities(v, c.App.Number, col.ID, 0, 0)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	typ := inflect.Type(col.Name)
	if t, err := schema.Of(col.Name); err == nil {
		typ = t.Name
	}
	var text []byte
	for n, ok := 0, it.First(); ok; n, ok = n+1, it.Next() {
		if n%1024 == 0 && c.Req.Context().Err() != nil {
			return 0, fault.Wrap(c.Req.Context().Err(), fault.Timeout, "request timed out while measuring entities")
		}
		e, err := entity.DecodeRecord(it.Value())
		if err != nil {
			return 0, err
		}
		text = wire.AppendSystem(text[:0], &e, typ)
		size += int64(len(text))
	}
	return size, it.Err()
}

// jobSeparator separates the application ID from the task ID in a job ID.
const jobSeparator = "_"

func parseJobID(id string) (app, task entity.ID, ok bool) {
	a, t, found := strings.Cut(id, jobSeparator)
	app, okApp := entity.ParseID(a)
	task, okTask := entity.ParseID(t)
	return app, task, found && okApp && okTask
}
