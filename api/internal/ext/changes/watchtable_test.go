package changes

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// reachedWatches returns the number of watches that a change to an entity would have to check.
func reachedWatches(table watchTable, e *entity.Entity) (n int, err error) {
	for _, buckets := range table {
		s := &watchScan{buckets: buckets, hits: map[watchKey]struct{}{}}
		s.hit(everyEntity)
		s.hit(stringKey("uuid", e.ID.String()))
		err = index.Flatten(e.JSON, s)
		for key := range s.hits {
			n += len(buckets[key])
		}
	}
	return n, err
}

func TestChangeReachesFewWatchesOfOtherRooms(t *testing.T) {
	table, watchers, tenant := watchTable{}, make([]watcher, 10_000), entity.NewID()
	var room entity.ID
	for i := range watchers {
		if i%10 == 0 {
			room = entity.NewID()
		}
		q, err := ql.Parse(fmt.Sprintf("draft = false and tenant = '%s' and room = '%s'", tenant, room))
		if err != nil {
			t.Fatal(err)
		}
		table.file(&watchers[i], newWatch(0, "posts", q.Where))
	}
	post := &entity.Entity{JSON: fmt.Appendf(nil, `{"draft":false,"tenant":"%s","room":"%s"}`, tenant, room)}
	if n, err := reachedWatches(table, post); err != nil || n < 10 || n > 20 {
		t.Errorf("a post reaches %d watches, want 10 to 20: %v", n, err)
	}
	for i := range watchers {
		table.remove(&watchers[i*7%len(watchers)])
	}
	if len(table) != 0 {
		t.Errorf("%d targets remain", len(table))
	}
}

// FuzzWatchKeys verifies that every entity that matches a condition reaches its watch.
func FuzzWatchKeys(f *testing.F) {
	for _, condition := range []string{"a = 1", "B.c = ' É'", "a in (2, 1.0)", "a = 2 or d > 0", "not a = 2", "b.c = ' *'", "e = true and type = 'item'", "created = 0"} {
		f.Add(condition, `{"A":[1.0],"b":{"c":" é"},"d":1,"e":true}`)
	}
	v := storagetest.Open(f, storagetest.NewDisk()).State().View(1)
	defer v.Close()
	f.Fuzz(func(t *testing.T, condition, object string) {
		q, err := ql.Parse(condition)
		if err != nil {
			return
		}
		s, err := query.NewScope(v, 7, query.Collection{Name: "items", Type: "item"}, q, query.Unrestricted)
		if err != nil {
			return
		}
		table, e := watchTable{}, &entity.Entity{JSON: []byte(object)}
		table.file(&watcher{}, newWatch(0, "items", s.Candidates()))
		found, _ := query.NewScopeMatcher([]*query.Scope{s}, nil).Match(e)
		if n, err := reachedWatches(table, e); err == nil && n < len(found) {
			t.Error("the entity matches, but does not reach the watch")
		}
	})
}
