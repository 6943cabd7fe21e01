package query

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestTotalsUseCompositePrefix(t *testing.T) {
	w := newFixture(t)
	k, user := w.notesWithRule("owner = ${user}"), Viewer{User: entity.ID{1}}
	k.settings.Plan.Composites = []entity.Composite{
		{Number: 1, Keys: []entity.CompositeKey{{Property: "owner"}, {Property: "a", Desc: true}, {Property: "tags"}}},
		{Number: 2, Keys: []entity.CompositeKey{{Property: "a"}, {Property: "b"}, {Property: "created"}}},
	}
	w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range 840 {
			text := fmt.Sprintf(`{"owner":%q,"a":%d,"b":%d,"tags":%s}`, entity.ID{byte(1 + i%4)}, i%5, i%7, []string{`[]`, `1`, `[1,"x"]`}[i%3])
			k.add(b, entity.ID{9, byte(i >> 8), byte(i)}, int64(i), int64(i), text)
		}
	})
	for _, tc := range []struct {
		viewer      Viewer
		condition   string
		total, keys int
	}{
		{user, "a = 1", 42, 60},
		{user, "a = 1 and tags = 'x'", 14, 20},
		{user, "a = 1 and b = 1", 6, 1000}, // The index on a and b includes hidden entities.
		{user, fmt.Sprintf("a = 1 and owner = '%s'", entity.ID{2}), 0, 1000},
		{Unrestricted, "a = 1 and b = 1", 24, 30},
		{Unrestricted, "a = 1 and b = 1 and tags = 'x'", 8, 1000},
	} {
		page, err := w.page(&Request{From: k.source(), For: tc.viewer, Limit: 1, MaxGroups: 1, Query: mustParse(t, "select count(*) where "+tc.condition)})
		if err != nil {
			t.Fatalf("%q: %v", tc.condition, err)
		}
		if got := int(page.Aggregation.matches); got != tc.total || page.Examined > tc.keys {
			t.Errorf("%q: got %d for %d keys, want %d for at most %d", tc.condition, got, page.Examined, tc.total, tc.keys)
		}
	}
}
