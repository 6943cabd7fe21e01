package query

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// published returns a random publication time from a small set that includes extreme values.
func (m generator) published() int64 {
	return pick(m, int64(m.IntN(10)), int64(m.IntN(10)), -3, math.MinInt64, math.MaxInt64)
}

// fillList adds random entities to activity lists, including entries for entities that no longer
// exist.
func (m generator) fillList(w *fixture, k *testCollection, at List) {
	w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted() {
			if m.oneIn(2) {
				w.list(b, at, d.Seq, m.published(), true)
			}
			w.list(b, List{Owner: at.Owner, List: 3 - at.List}, d.Seq, m.published(), true)
			w.list(b, List{Owner: entity.End{Collection: at.Owner.Collection, Seq: at.Owner.Seq + 1}, List: at.List}, d.Seq, m.published(), true)
		}
	})
	w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted()[1:] {
			if m.oneIn(8) {
				k.remove(b, d)
			}
		}
	})
}

// TestRandomQueriesOverLists compares the engine's results for activity lists with the reference
// implementation.
func TestRandomQueriesOverLists(t *testing.T) {
	for seed := range uint64(rounds(8)) {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			m, w := newGenerator(2000+seed), newFixture(t)
			k := w.addCollection("activities", "activity")
			m.changeSettings(k)
			m.fill(k, 60)
			at := List{Owner: entity.End{Collection: 7, Seq: 4}, List: pick(m, keys.Outbox, keys.Feed)}
			m.fillList(w, k, at)
			for i := range 60 {
				text := m.query(k)
				if i%3 == 0 {
					text = ""
				}
				req := Request{From: k.source(), List: &at, Query: mustParse(t, text), OldestFirst: m.oneIn(3)}
				w.compare(m, req, fmt.Sprintf("%q, oldest %v", text, req.OldestFirst))
			}
		})
	}
}

// TestListPaginationWithConcurrentChanges modifies the data between pages, and verifies that each
// activity whose position is unchanged is returned exactly once.
func TestListPaginationWithConcurrentChanges(t *testing.T) {
	for seed := range uint64(rounds(20)) {
		m, w := newGenerator(3000+seed), newFixture(t)
		k := w.addCollection("activities", "activity")
		m.fill(k, 80)
		at := List{Owner: entity.End{Collection: 7, Seq: 4}, List: keys.Feed}
		m.fillList(w, k, at)
		req := Request{From: k.source(), List: &at, Query: mustParse(t, ""), OldestFirst: m.oneIn(2)}
		order := naiveOrder(&req)
		var last *candidate
		for {
			req.Limit = 1 + m.IntN(6)
			got, err := w.page(&req)
			if err != nil {
				t.Fatal(err)
			}
			want := slices.DeleteFunc(w.naive(&req, planOf), func(c candidate) bool { return last != nil && order(c, *last) <= 0 })
			if full := len(want) >= req.Limit; full != (got.Cursor != "") {
				t.Fatalf("seed %d: has cursor = %v with %d remaining matches", seed, got.Cursor != "", len(want))
			}
			want = want[:min(len(want), req.Limit)]
			if d := difference(got.Rows, want); d != "" {
				t.Fatalf("seed %d: %s", seed, d)
			}
			if req.Cursor = got.Cursor; req.Cursor == "" {
				break
			}
			last = &want[len(want)-1]
			w.commit(func(b *storage.Batch) {
				list := k.sorted()
				for range m.IntN(5) {
					d := pick(m, list...)
					switch m.IntN(3) {
					case 0:
						w.list(b, at, d.Seq, 0, false)
					case 1:
						if _, in := w.lists[at][d.Seq]; !in {
							w.list(b, at, d.Seq, m.published(), true)
						}
					default:
						w.list(b, at, m.add(b, k).Seq, m.published(), true)
					}
				}
			})
		}
	}
}

// TestPerRowCursors verifies that each row has a cursor that resumes after that row and is not
// valid for any other list.
func TestPerRowCursors(t *testing.T) {
	m, w := newGenerator(1), newFixture(t)
	k := w.addCollection("activities", "activity")
	m.fill(k, 40)
	at := List{Owner: entity.End{Collection: 7, Seq: 4}, List: keys.Feed}
	m.fillList(w, k, at)
	for _, text := range []string{"", "order by created", "order by rating desc, uuid"} {
		req := Request{From: k.source(), List: &at, Query: mustParse(t, text), Limit: 100, Cursors: true}
		all, err := w.page(&req)
		if err != nil || len(all.Rows) < 10 || all.Cursor != "" {
			t.Fatalf("%q: %+v, %v", text, all, err)
		}
		req.Limit = 3
		for i := range all.Rows[:len(all.Rows)-1] {
			req.Cursor = all.Rows[i].Cursor
			rest, err := w.page(&req)
			if err != nil || rest.Rows[0].Entity.ID != all.Rows[i+1].Entity.ID {
				t.Fatalf("%q: after row %d: %v", text, i, err)
			}
		}
		for _, other := range []List{{Owner: at.Owner, List: keys.Outbox}, {Owner: entity.End{Collection: 7, Seq: 5}, List: keys.Feed}} {
			req.List = &other
			if _, err := w.page(&req); !fault.Is(err, fault.IllegalArgument) {
				t.Errorf("%q: a cursor of another list: %v", text, err)
			}
		}
		req.List = nil
		if _, err := w.page(&req); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("%q: list cursor used without the list: got %v, want IllegalArgument", text, err)
		}
	}
}

func TestListSupportsStartAndDirect(t *testing.T) {
	m, w := newGenerator(1), newFixture(t)
	k := w.addCollection("activities", "activity")
	m.fill(k, 20)
	at := List{Owner: entity.End{Collection: 7, Seq: 4}, List: keys.Outbox}
	w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted() {
			if d.Seq%2 == 0 {
				w.list(b, at, d.Seq, int64(d.Seq/3), true)
			}
		}
	})
	all := w.naive(&Request{From: k.source(), List: &at, Query: mustParse(t, "")}, planOf)
	for i, c := range all {
		for _, oldest := range []bool{false, true} {
			page, err := w.page(&Request{From: k.source(), List: &at, Query: mustParse(t, ""), Limit: 1, Start: c.doc.Seq, OldestFirst: oldest})
			if err != nil || len(page.Rows) != 1 || page.Rows[0].Entity.ID != all[i].doc.ID {
				t.Fatalf("from %d, oldest %v: %+v, %v", c.doc.Seq, oldest, page, err)
			}
		}
	}
	var ids []string
	for _, d := range k.sorted() {
		ids = append(ids, d.ID.String())
	}
	page, err := w.page(&Request{From: k.source(), List: &at, Query: mustParse(t, "select * where direct "+strings.Join(ids, ",")), Limit: 10})
	if err != nil || len(page.Rows) != len(all) {
		t.Errorf("direct: %d rows, want %d, %v", len(page.Rows), len(all), err)
	}
	if !slices.IsSortedFunc(page.Rows, func(a, b Row) int { return cmp.Compare(a.Entity.Seq, b.Entity.Seq) }) {
		t.Error("direct query did not return entities in the requested order")
	}
}

// TestListQueryCostIsLimited verifies that a list query whose filter matches nothing reaches the
// key limit and fails with advice.
func TestListQueryCostIsLimited(t *testing.T) {
	m, w := newGenerator(1), newFixture(t)
	k := w.addCollection("activities", "activity")
	m.fill(k, 400)
	at := List{Owner: entity.End{Collection: 7, Seq: 4}, List: keys.Feed}
	w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted() {
			w.list(b, at, d.Seq, 0, true)
		}
	})
	w.engine.cfg.MaxKeys = 300
	for _, text := range []string{"nosuch = 1", "order by rating"} {
		q, err := ql.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		_, err = w.page(&Request{From: k.source(), List: &at, Query: q, Limit: 10})
		if !fault.Is(err, fault.QueryTooCostly) || !strings.Contains(err.Error(), "without another order") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
