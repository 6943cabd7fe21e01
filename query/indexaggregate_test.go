package query

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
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

// newSumCollection returns a collection of random entities, which depend only on seed.
func newSumCollection(t *testing.T, seed uint64, marksRepeats bool) *testCollection {
	k := newFixture(t).notesWithRule("owner = ${user}")
	m, desc := generator{Rand: rand.New(rand.NewPCG(seed, 0))}, seed%2 == 0
	k.settings.Plan.MarksRepeats = marksRepeats
	k.settings.Plan.Composites = []entity.Composite{
		{Number: 1, Keys: []entity.CompositeKey{{Property: "owner"}, {Property: "g", Desc: desc}, {Property: "a"}, {Property: "n", Desc: desc}}},
		{Number: 2, Keys: []entity.CompositeKey{{Property: "g"}, {Property: "n", Desc: !desc}}},
	}
	k.w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range 60 {
			n := m.scalar()
			if seed%3 == 0 && i == 0 {
				n = "[2,2.0]"
			}
			text := fmt.Sprintf(`{"owner":%q,"g":%s,"a":%s,"n":%s}`, entity.ID{byte(1 + i%3)}, pick(m, `"x"`, `"X"`, `["x",1]`, `null`), m.value(), n)
			k.add(b, entity.ID{9, byte(i)}, int64(i), int64(i), text)
		}
	})
	return k
}

func TestSumsFromIndexesEqualSumsFromEntities(t *testing.T) {
	rows := func(k *testCollection, viewer Viewer, text string) string {
		page, err := k.w.page(&Request{From: k.source(), For: viewer, Limit: 100, MaxGroups: 100, Query: mustParse(t, text)})
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		encoded, _ := page.Aggregation.Rows(100)
		return fmt.Sprint(page.Aggregation.matches, " ", string(encoded))
	}
	for seed := range uint64(12) {
		marked, unmarked := newSumCollection(t, seed, true), newSumCollection(t, seed, false)
		for _, viewer := range []Viewer{Unrestricted, {User: entity.ID{1}}, {User: entity.ID{2}}, {User: entity.ID{7}}} {
			for _, text := range []string{
				"select count(*), sum(n), avg(n)", "select count(*), sum(a)", "select sum(missing)", "select sum(a) as x, sum(n)",
				"select count(*), sum(n) where g = 'x'", "select count(*), avg(n) where n > 1", "select sum(n) where n = 2",
				"select g, count(*), sum(n) group by g", "select g, count(*), avg(a) group by g", "select g, sum(g) group by g",
				"select a, count(*), sum(n) where g = 1 group by a",
			} {
				if got, want := rows(marked, viewer, text), rows(unmarked, viewer, text); got != want {
					t.Errorf("seed %d, user %s, %q:\n got %s\nwant %s", seed, viewer.User, text, got, want)
				}
			}
		}
	}
}

func TestSumsDoNotLoadEntities(t *testing.T) {
	k, user := newFixture(t).notesWithRule("owner = ${user}"), Viewer{User: entity.ID{1}}
	k.settings.Plan.MarksRepeats = true
	k.settings.Plan.Composites = []entity.Composite{
		{Number: 1, Keys: []entity.CompositeKey{{Property: "owner"}, {Property: "g"}, {Property: "n"}}},
		{Number: 2, Keys: []entity.CompositeKey{{Property: "g"}, {Property: "n"}}},
	}
	k.w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range 4 {
			d := k.add(b, entity.ID{9, byte(i)}, 1, 1, fmt.Sprintf(`{"owner":%q,"g":true,"n":%d}`, entity.ID{byte(1 + i%2)}, i))
			b.Delete(keys.AppendEntity(nil, testPartition, testApp, k.id.FirstStorage(), d.Seq))
		}
	})
	for _, tc := range []struct {
		viewer     Viewer
		text, want string
	}{
		{Unrestricted, "select sum(n)", `[{"sum":6}]`},
		{Unrestricted, "select g, sum(n) group by g", `[{"g":true,"sum":6}]`},
		{user, "select sum(n)", `[{"sum":2}]`},
		{user, "select g, count(*), avg(n) group by g", `[{"g":true,"count":2,"avg":1}]`},
	} {
		page, err := k.w.page(&Request{From: k.source(), For: tc.viewer, Limit: 1, MaxGroups: 1, Query: mustParse(t, tc.text)})
		if err != nil {
			t.Fatalf("%q: %v", tc.text, err)
		}
		if got, _ := page.Aggregation.Rows(1); string(got) != tc.want {
			t.Errorf("%q: got %s, want %s", tc.text, got, tc.want)
		}
	}
}

func TestLargestAggregateFitsARestrictedSearch(t *testing.T) {
	const groups, sums = 10_000, 16
	a := &Aggregation{grouping: []int{0}, computed: make([]int, sums)}
	if size := groups * a.sizeOf(make([]byte, 256)); size > MaxMemory/2 {
		t.Errorf("%d groups with %d sums need %d bytes, but a user's query may retain only %d", groups, sums, size, MaxMemory/2)
	}
}

func TestResetReleasesMemoryOfGroups(t *testing.T) {
	const other = 1000 // memory that the search uses for other purposes
	a := &Aggregation{grouping: []int{0}, computed: []int{1}, maxGroups: 1, meter: &searchMeter{retained: other}}
	a.reset()
	if err := a.addTotals([]cell{{}}, &groupTotals{count: 1}); err != nil {
		t.Fatal(err)
	}
	if a.reset(); a.meter.retained != other {
		t.Errorf("search retains %d bytes, want %d", a.meter.retained, other)
	}
}

func TestAggregateOfRarePropertyStaysWithinKeyLimit(t *testing.T) {
	w := newFixture(t)
	k := w.addCollection("things", "thing")
	k.settings.Plan.MarksRepeats, w.engine.cfg.MaxKeys = true, 10
	w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range 600 {
			k.add(b, entity.ID{9, byte(i >> 8), byte(i)}, 1, 1, []string{`{}`, `{"n":2}`}[bit(i < 3)])
		}
	})
	for text, want := range map[string]string{
		"select n, count(*) group by n": `[{"n":2,"count":3},{"n":null,"count":597}]`,
		"select count(*), sum(n)":       `[{"count":600,"sum":6}]`,
	} {
		page, err := w.page(&Request{From: k.source(), For: Unrestricted, Limit: 2, MaxGroups: 2, Query: mustParse(t, text)})
		if err != nil {
			t.Errorf("%q: %v", text, err)
		} else if got, _ := page.Aggregation.Rows(2); string(got) != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
