package storage_test

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestPropertiesMatchDictionary verifies that Properties returns the entries of a collection's
// property dictionary. If the dictionary is inconsistent, Properties must return a Corrupt error,
// whatever value is stored as the next ID to assign.
func TestPropertiesMatchDictionary(t *testing.T) {
	const p, app, things = entity.Partition(3), entity.AppID(16), entity.CollectionID(1)
	number := func(b *storage.Batch, name string, n uint32) {
		b.Set(keys.AppendName(nil, p, app, things.FirstStorage(), name), storage.AppendNumber(nil, n))
	}
	counted := func(b *storage.Batch, id entity.PropertyID) {
		b.Set(keys.AppendPropertyStats(nil, p, app, things.FirstStorage(), id), storage.AppendPropertyStats(nil, storage.PropertyStats{With: 7, Several: 2}))
	}
	sound := []storage.Property{{Name: "age", ID: 2, PropertyStats: storage.PropertyStats{With: 7, Several: 2}}, {Name: "name", ID: 1}}
	for name, tc := range map[string]struct {
		change func(*storage.Batch)
		want   []storage.Property // nil if a Corrupt error is expected
	}{
		"sound":                     {func(*storage.Batch) {}, sound},
		"a number twice":            {func(b *storage.Batch) { number(b, "age", 1) }, nil},
		"a number never given":      {func(b *storage.Batch) { number(b, "age", 1<<32-1) }, nil},
		"freed names":               {func(b *storage.Batch) { number(b, "", 1<<32-1) }, sound},
		"no counter":                {func(b *storage.Batch) { b.Delete(keys.AppendName(nil, p, app, things.FirstStorage(), "")) }, nil},
		"no number":                 {func(b *storage.Batch) { b.Set(keys.AppendName(nil, p, app, things.FirstStorage(), "age"), []byte{0}) }, nil},
		"statistics of no property": {func(b *storage.Batch) { counted(b, 3) }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := storagetest.Open(t, storagetest.NewDisk()).State()
			b := s.NewBatch(p)
			number(b, "name", 1)
			number(b, "age", 2)
			number(b, "", 3)
			counted(b, 2)
			tc.change(b)
			if err := errors.Join(b.Commit(), b.Close()); err != nil {
				t.Fatal(err)
			}
			v := s.View(p)
			list, err := storage.Properties(v, app, things.FirstStorage())
			if fault.Is(err, fault.Corrupt) != (tc.want == nil) || err != nil && tc.want != nil {
				t.Errorf("error %v", err)
			}
			if diff := cmp.Diff(tc.want, list); diff != "" {
				t.Error(diff)
			}
			if err := v.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
