package query

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// benchEntities is the number of entities in the benchmark collection.
const benchEntities = 100_000

// benchCollection returns a large collection in an in-memory store.
func benchCollection(b *testing.B) *testCollection {
	cfg, _ := storagetest.Config(storagetest.NewDisk())
	cfg.CacheBytes = 512 << 20
	cfg.StateMemtableBytes = 64 << 20
	s, err := storage.Open(cfg)
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = s.Close() })
	engine := DefaultConfig()
	engine.CursorKey = cursor.Key{7}
	w := &fixture{t: b, state: s.State(), engine: New(engine), kinds: map[entity.CollectionID]*testCollection{}}
	k := w.addCollection("things", "thing")
	w.commit(func(b *storage.Batch) {
		k.setPlan(b, entity.IndexPlan{All: true, MarksRepeats: true, Composites: []entity.Composite{
			{Number: 1, Keys: []entity.CompositeKey{{Property: "category"}, {Property: "score", Desc: true}}},
		}})
	})
	k.reindexAll()
	fillSampleCollection(k, benchEntities)
	if err := s.State().Flush(); err != nil {
		b.Fatal(err)
	}
	return k
}

func BenchmarkQueries(b *testing.B) {
	k := benchCollection(b)
	v := k.w.state.View(testPartition)
	defer v.Close()
	for _, bc := range []struct {
		name  string
		text  string
		limit int
		page  int // number of pages that precede the measured page
	}{
		{"listing 10", "", 10, 0},
		{"listing 100", "", 100, 0},
		{"equality 2000 of 100000", "category = 'c7'", 10, 0},
		{"equality half", "half = true", 10, 0},
		{"equality none", "category = 'nothing'", 10, 0},
		{"unique name", "name = 'n777'", 10, 0},
		{"equality and order, composite", "category = 'c7' order by score desc", 10, 0},
		{"equality and order, composite reversed", "category = 'c7' order by score", 10, 0},
		{"equality 5000 and order, none", "status = 's3' order by score desc", 10, 0},
		{"equality half and order, none", "half = true order by score desc", 10, 0},
		{"range page 100", "price > 500 order by price", 100, 0},
		{"range page 100, tenth", "price > 500 order by price", 100, 9},
		{"order by desc", "order by serial desc", 10, 0},
		{"order by created desc", "order by created desc", 10, 0},
		{"contains rare", "title contains 'rare'", 10, 0},
		{"contains common", "title contains 'common'", 10, 0},
		{"words like", "title contains 'word49*'", 10, 0},
		{"within 100 km", "loc within 100000 of 10, 20", 10, 0},
		{"within 5000 km", "loc within 5000000 of 10, 20", 10, 0},
		{"and of three", "half = true and status = 's4' and category = 'c4'", 10, 0},
		{"or of two ranges", "price > 998 or serial < 50", 10, 0},
		{"and of range and equality", "status = 's3' and price > 990", 10, 0},
		{"unhelped filter, common", "title = '*word1*'", 10, 0},
		{"unhelped filter, rare", "title = '*word33 of things rare'", 10, 0},
		{"missing group", "order by rating", 100, 250},
	} {
		b.Run(bc.name, func(b *testing.B) {
			req := Request{App: testApp, From: k.source(), Query: mustParse(b, bc.text), Limit: bc.limit}
			for range bc.page {
				page, err := k.w.engine.Run(context.Background(), v, &req)
				if err != nil {
					b.Fatal(err)
				}
				req.Cursor = page.Cursor
			}
			b.ReportAllocs()
			examined, rows := 0, 0
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			started := threadTime()
			for b.Loop() {
				page, err := k.w.engine.Run(context.Background(), v, &req)
				if err != nil {
					b.Fatal(err)
				}
				examined, rows = page.Examined, len(page.Rows)
			}
			b.ReportMetric(float64(threadTime()-started)/float64(b.N), "cpu-ns/op")
			b.ReportMetric(float64(examined), "keys")
			b.ReportMetric(float64(rows), "rows")
		})
	}
}

// BenchmarkSums measures whole aggregates over several kinds of numbers. The sum of one property
// reads an index, and the additional column makes a query load the entities.
func BenchmarkSums(b *testing.B) {
	k := newFixture(b).addCollection("things", "thing")
	k.w.commit(func(b *storage.Batch) { k.setPlan(b, entity.IndexPlan{All: true, MarksRepeats: true}) })
	k.reindexAll()
	r := rand.New(rand.NewPCG(1, 0))
	k.w.commit(func(b *storage.Batch) {
		for i := range 10_000 {
			extreme := math.Ldexp(r.Float64(), r.IntN(2000)-1000)
			text := fmt.Sprintf(`{"g":%d,"integer":%d,"price":%v,"float":%v,"extreme":%v}`,
				i%500, r.IntN(1e6), float64(r.IntN(1e6))/100, r.Float64()*1000, extreme)
			k.add(b, entity.ID{9, byte(i), byte(i >> 8)}, 1, 1, text)
		}
	})
	if err := k.w.state.Flush(); err != nil {
		b.Fatal(err)
	}
	for _, property := range []string{"integer", "price", "float", "extreme"} {
		for _, bc := range []struct{ name, format string }{
			{"index", "select sum(%s)"},
			{"entities", "select sum(%s), max(g)"},
			{"groups", "select g, sum(%s) group by g"},
		} {
			b.Run(property+"/"+bc.name, func(b *testing.B) {
				req := Request{From: k.source(), Query: mustParse(b, fmt.Sprintf(bc.format, property)), Limit: 500, MaxGroups: 500}
				runtime.LockOSThread()
				defer runtime.UnlockOSThread()
				started := threadTime()
				for b.Loop() {
					page, err := k.w.page(&req)
					if err != nil {
						b.Fatal(err)
					}
					page.Aggregation.Rows(req.Limit)
				}
				b.ReportMetric(float64(threadTime()-started)/float64(b.N), "cpu-ns/op")
			})
		}
	}
}

func BenchmarkFilter(b *testing.B) {
	e := entity.Entity{JSON: []byte(`{"name":"n1","serial":1,"half":false,"status":"s1","category":"c1","score":7919,"price":907.5,"title":"common word1 of things","loc":{"latitude":-10.8,"longitude":-100.9},"filler":"some text that makes it as long as usual"}`)}
	plan := entity.DefaultSettings().Plan
	f := NewFilter(mustParse(b, "category = 'c7' and price > 500 or title contains 'rare'").Where, &plan, "thing")
	b.ReportAllocs()
	for b.Loop() {
		if _, err := f.Match(&e); err != nil {
			b.Fatal(err)
		}
	}
}
