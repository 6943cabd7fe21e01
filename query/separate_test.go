package query

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// addOrder adds an order to a [rangeCollection].
func (k *testCollection) addOrder(b *storage.Batch, buyer int, paid string) {
	text := fmt.Sprintf(`{"buyer":%q,"paid":%s,"kind":%d}`, memberOfFirst(buyer).User, paid, k.next%3)
	k.add(b, entity.ID{9, byte(k.next >> 8), byte(k.next)}, 1, 1, text)
}

func TestArrayOfAnotherUserKeepsRangePlans(t *testing.T) {
	k := rangeCollection(newFixture(t), "buyer = ${user}", "buyer, paid")
	k.w.commit(func(b *storage.Batch) {
		for i := range 1000 {
			k.addOrder(b, 1+i%2, strconv.Itoa(i))
		}
	})
	measure := func() map[string]int {
		examined := map[string]int{}
		for _, format := range []string{"select count(*) where %s", "select sum(paid) where %s", "select max(paid) where %s", "%s", "%s order by paid"} {
			for _, condition := range []string{"paid >= 400 and paid < 500", "paid < 100", fmt.Sprintf("buyer = '%s' and paid > 400 and paid < 500", memberOfFirst(1).User)} {
				for _, viewer := range []Viewer{Unrestricted, memberOfFirst(1)} {
					text := fmt.Sprintf(format, condition)
					examined[fmt.Sprintf("%q for %v", text, viewer)] = k.checkAgainstScan(viewer, text, 5)
				}
			}
		}
		return examined
	}
	before := measure()
	k.w.commit(func(b *storage.Batch) { k.addOrder(b, 2, "[1,2]") })
	for what, got := range measure() {
		if got > before[what]+10 {
			t.Errorf("%s examined %d keys, but %d without the array", what, got, before[what])
		}
	}
}

// TestRangesFindArrays uses arrays that match without having an element in the range.
func TestRangesFindArrays(t *testing.T) {
	for _, arrays := range []int{3, 30, storage.MaxListed + 1} {
		m := newGenerator(uint64(arrays))
		k := rangeCollection(newFixture(t), "buyer = ${user}", "buyer, paid", "buyer, kind, paid desc")
		k.w.commit(func(b *storage.Batch) {
			for _, i := range m.Perm(150) {
				paid := strconv.Itoa(m.IntN(50))
				if i < arrays {
					paid = fmt.Sprintf("[%d,%d]", m.IntN(25), 25+m.IntN(25))
				}
				k.addOrder(b, 1+i%2, paid)
			}
		})
		for range 100 {
			m.tune(k.w)
			viewer := pick(m, Unrestricted, memberOfFirst(1))
			where := fmt.Sprintf(pick(m, "where paid > %d and paid < %d", "where kind = 1 and paid > %d and paid < %d", "where not (paid > %d and paid < %d)"), m.IntN(30), 20+m.IntN(30))
			text := where + pick(m, "", " order by paid", " order by paid desc", " order by kind, paid desc")
			k.checkAgainstScan(viewer, text, m.IntN(40))
			k.w.compare(m, Request{From: k.source(), For: viewer, Query: mustParse(t, text), OldestFirst: m.oneIn(3)}, text)
			k.checkAgainstScan(viewer, fmt.Sprintf(pick(m, "select sum(paid), count(*) %s", "select min(paid), max(paid) %s",
				"select kind, sum(paid) %s group by kind", "select paid, count(*) %s group by paid"), where), 0)
		}
	}
}

// writePending makes random writes to the model of a collection, but not to the store.
func (m generator) writePending(k *testCollection, object func() string) {
	pending := &k.w.pending
	write := func(e entity.Entity) {
		e.Rev, e.Modified, e.JSON = k.next, e.Modified+int64(m.IntN(3)), []byte(object())
		k.next++
		k.docs[e.Seq] = &doc{collection: k, Entity: e}
		pending.Entities = append(pending.Entities, e)
	}
	for _, d := range k.sorted() {
		switch m.IntN(12) {
		case 0:
			write(entity.Entity{ID: entity.ID{10, byte(k.next)}, Seq: k.next, Created: d.Created, Modified: d.Modified})
		case 1:
			pending.Replaced = append(pending.Replaced, d.Seq)
			write(d.Entity)
		case 2:
			pending.Replaced = append(pending.Replaced, d.Seq)
			delete(k.docs, d.Seq)
		}
	}
}

func TestRandomPendingWrites(t *testing.T) {
	for seed := range rounds(6) {
		t.Run(strconv.Itoa(seed), func(t *testing.T) {
			m := newGenerator(uint64(seed))
			k := rangeCollection(newFixture(t).withSmallLimits(seed%3 == 2), "team = ${groups}", "team, n, a", "team, status, created")
			object := func() string { return fmt.Sprintf(`{"team":%q,%s`, rangeTeam(m.IntN(3)), m.object(int(k.next))[1:]) }
			k.w.commit(func(b *storage.Batch) {
				for i := range 90 {
					k.add(b, entity.ID{9, byte(i)}, int64(1000+m.IntN(30)), int64(1000+m.IntN(30)), object())
				}
			})
			m.writePending(k, object)
			for _, text := range []string{"", "select count(*)", "select sum(serial)", "select status, count(*) group by status"} {
				k.checkAgainstScan(Unrestricted, text, 30)
			}
			for range 30 {
				m.tune(k.w)
				m.checkRangeQuery(k, pick(m, []string{"n", "a"}, []string{"status", "created"}, []string{"modified", "s"}))
				where := "where " + m.condition(k, 2)
				k.checkAgainstScan(pick(m, Unrestricted, memberOfFirst(2)), where, m.IntN(20))
			}
		})
	}
}

// Another entity can get the sequence number that a pending entity expects.
func TestPendingEntitiesGetNoHints(t *testing.T) {
	k := rangeCollection(newFixture(t), "team = ${groups}")
	pending := entity.Entity{ID: entity.ID{9}, Seq: k.next, JSON: []byte(`{}`)}
	k.w.pending.Entities = []entity.Entity{pending}
	page, err := k.w.page(&Request{From: k.source(), Query: mustParse(t, "select *"), For: Unrestricted, Limit: 10})
	if err != nil || len(page.Rows) != 1 {
		t.Fatalf("got %v, %v; want the pending entity", page, err)
	}
	if seq, ok := k.w.state.NewBatch(testPartition).Hint(testApp, k.id, pending.ID); ok {
		t.Errorf("got the hint %d, want none", seq)
	}
}
