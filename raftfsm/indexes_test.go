package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// isIndex reports whether a key belongs to an index that can be rebuilt from the entities.
func isIndex(k []byte) bool {
	if app := k[4] | k[5] | k[6] | k[7]; app == 0 {
		return false
	}
	_, _, _, _, ok := keys.DecodeIndex(k)
	return ok
}

// indexesOf returns all index keys. It omits the empty bitmaps that remain after entities are
// deleted.
func indexesOf(t *testing.T, s *storage.State) map[string]string {
	t.Helper()
	all := map[string]string{}
	v := s.View(testPartition)
	err := v.Each(nil, nil, func(k, value []byte) error {
		if isIndex(k) && !(k[8] == keys.KindPresent && bytes.Equal(value, []byte{1})) {
			all[string(k)] = string(value)
		}
		return nil
	})
	if err := errors.Join(err, v.Close()); err != nil {
		t.Fatal(err)
	}
	return all
}

// checkIndexesMatchRebuild fails the test unless the stored indexes equal indexes rebuilt from the
// entities.
func checkIndexesMatchRebuild(t *testing.T, s *storage.State) {
	t.Helper()
	want := indexesOf(t, s)
	b := s.NewBatch(testPartition)
	v := s.View(testPartition)
	stats := map[string]*storage.PropertyStats{}
	for k := range want {
		b.Delete([]byte(k))
	}
	err := v.Each(nil, nil, func(k, value []byte) error {
		id, seq, ok := keys.DecodeEntity(k)
		if !ok || k[4]|k[5]|k[6]|k[7] == 0 {
			return nil
		}
		app := entity.AppID(uint32(k[4])<<24 | uint32(k[5])<<16 | uint32(k[6])<<8 | uint32(k[7]))
		e, err := entity.DecodeRecord(value)
		if err != nil {
			return err
		}
		settings, err := storage.ReadSettings(v, app, id.Collection())
		if err != nil {
			return err
		}
		plan, ok := settings.PlanOf(e.Generation)
		if !ok {
			return fmt.Errorf("no plan of generation %d", e.Generation)
		}
		c := index.Collection{Partition: testPartition, App: app, ID: id.Collection(), Storage: id, Properties: dictionary{v, app, id.Collection()}}
		var set index.Set
		if err := set.Build(&c, plan, &e); err != nil {
			return err
		}
		for _, entry := range set.Entries() {
			if !entry.IsExclusive() {
				b.Set(entry.Key, entry.Value)
			}
		}
		for _, u := range set.Uses() {
			b.Merge(keys.AppendPresent(nil, testPartition, app, id, u.Property, seq), storage.AppendPresence(nil, seq, true))
			key := string(keys.AppendPropertyStats(nil, testPartition, app, id, u.Property))
			if stats[key] == nil {
				stats[key] = new(storage.PropertyStats)
			}
			stats[key].With++
			if u.MultiValued {
				stats[key].AddSeveral(seq)
			}
		}
		return nil
	})
	for key, n := range stats {
		if stored, _ := storage.DecodePropertyStats([]byte(want[key])); stored.Listed == nil {
			n.Listed = nil // Whether the list exists depends on earlier writes.
		}
		b.Set([]byte(key), storage.AppendPropertyStats(nil, *n))
	}
	if err := errors.Join(err, b.Commit(), b.Close(), v.Close()); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, indexesOf(t, s)); d != "" {
		t.Errorf("indexes (-incremental +rebuilt):\n%s", d)
	}
}

// dictionary implements index.Properties by reading the stored state.
type dictionary struct {
	r   storage.Reader
	app entity.AppID
	c   entity.CollectionID
}

func (d dictionary) Number(path []byte) (entity.PropertyID, error) {
	id, ok, err := storage.PropertyID(d.r, d.app, d.c.FirstStorage(), string(path))
	if err == nil && !ok {
		err = fmt.Errorf("no number of %s", path)
	}
	return id, err
}

func (d dictionary) Known(path string) (entity.PropertyID, bool) {
	id, ok, _ := storage.PropertyID(d.r, d.app, d.c.FirstStorage(), path)
	return id, ok
}

var itemRules = command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}

// must applies an operation to the test application (ID 16) and fails the test if the operation is
// rejected.
func (f *fixture) must(op command.Op) command.Outcome {
	f.t.Helper()
	out := f.apply(command.Command{Time: 1000 + int64(f.index), App: 16, Op: op})[0]
	if out.Fault != nil {
		f.t.Fatalf("%T: %v", op, out.Fault)
	}
	return out
}

func (f *fixture) createItem(n int, json string) {
	f.t.Helper()
	f.must(command.CreateEntities{Rules: itemRules, Items: []command.NewEntity{{ID: idOf(n), Created: int64(n), JSON: []byte(json)}}})
}

// indexFixture returns a fixture that has every kind of index and whose entities are indexed under
// two different plans.
func indexFixture(t *testing.T) *fixture {
	f := newFixture(t, testPartition, 0)
	f.createItem(1, `{"name":"a","n":[1,2],"text":"two words","at":{"lat":1,"lon":2}}`)
	f.createItem(2, `{"name":"b","n":3}`)
	composites := [][]entity.CompositeKey{{{Property: "name"}, {Property: "n"}}}
	f.must(command.PutSettings{Collection: "items", Task: idOf(90), Composites: &composites})
	f.createItem(3, `{"name":"c","n":3}`)
	return f
}

func TestVerifyFindsCorruptIndexes(t *testing.T) {
	const p, app, c = testPartition, entity.AppID(16), entity.CollectionID(1)
	const name, n, text, at = 1, 2, 3, 4
	str := func(s string) *entity.Value { return &entity.Value{Class: entity.StringClass, String: s} }
	num := func(i int64) *entity.Value {
		return &entity.Value{Class: entity.NumberClass, Number: entity.Int(i)}
	}
	ordered := func(prop entity.PropertyID, v *entity.Value, seq entity.Seq) []byte {
		return keys.AppendTail(keys.AppendValue(keys.AppendOrdered(nil, p, app, c.FirstStorage(), prop), v), seq)
	}
	word := func(prop entity.PropertyID, w string, seq entity.Seq) []byte {
		return keys.AppendTail(keys.AppendWord(keys.AppendWords(nil, p, app, c.FirstStorage(), prop), w), seq)
	}
	cell, _ := index.Cell(1, 2)
	geo := keys.AppendTail(keys.AppendCell(keys.AppendGeo(nil, p, app, c.FirstStorage(), at), cell), 1)
	composite := keys.AppendTail(keys.AppendValue(keys.AppendValue(keys.AppendComposite(nil, p, app, c.FirstStorage(), 1), str("c")), num(3)), 3)
	for name, tc := range map[string]struct {
		what    string
		corrupt func(b *storage.Batch)
	}{
		"missing value":        {"missing index entry", func(b *storage.Batch) { b.Delete(ordered(n, num(3), 2)) }},
		"other flags":          {"does not match entity", func(b *storage.Batch) { b.Set(ordered(n, num(3), 2), []byte{1}) }},
		"superfluous value":    {"superfluous", func(b *storage.Batch) { b.Set(ordered(name, str("z"), 2), []byte{3}) }},
		"value of no entity":   {"superfluous", func(b *storage.Batch) { b.Set(ordered(name, str("z"), 99), []byte{3}) }},
		"value of no property": {"superfluous", func(b *storage.Batch) { b.Set(ordered(77, str("z"), 1), []byte{3}) }},
		"missing created":      {"missing index entry", func(b *storage.Batch) { b.Delete(keys.AppendCreated(nil, p, app, c.FirstStorage(), 2, 2)) }},
		"superfluous modified": {"superfluous", func(b *storage.Batch) { b.Set(keys.AppendModified(nil, p, app, c.FirstStorage(), 7, 7, 2), nil) }},
		"missing word":         {"missing index entry", func(b *storage.Batch) { b.Delete(word(text, "two", 1)) }},
		"superfluous word":     {"superfluous", func(b *storage.Batch) { b.Set(word(text, "three", 1), nil) }},
		"word with a value":    {"does not match entity", func(b *storage.Batch) { b.Set(word(text, "two", 1), []byte{1}) }},
		"missing point":        {"missing index entry", func(b *storage.Batch) { b.Delete(geo) }},
		"another point":        {"does not match entity", func(b *storage.Batch) { b.Set(geo, keys.AppendPoint(nil, 1, 1)) }},
		"missing combination":  {"missing index entry", func(b *storage.Batch) { b.Delete(composite) }},
		"one of an older plan": {"superfluous", func(b *storage.Batch) { b.Set(append(composite[:len(composite)-1:len(composite)-1], 0xfd), []byte{15}) }},
		"missing bit": {"has property", func(b *storage.Batch) {
			b.Merge(keys.AppendPresent(nil, p, app, c.FirstStorage(), n, 2), storage.AppendPresence(nil, 2, false))
		}},
		"superfluous bit": {"does not have property", func(b *storage.Batch) {
			b.Merge(keys.AppendPresent(nil, p, app, c.FirstStorage(), text, 2), storage.AppendPresence(nil, 2, true))
		}},
		"malformed bitmap": {"malformed bitmap", func(b *storage.Batch) { b.Set(keys.AppendPresent(nil, p, app, c.FirstStorage(), n, 2), []byte("x")) }},
		"missing bitmap":   {"has property", func(b *storage.Batch) { b.Delete(keys.AppendPresent(nil, p, app, c.FirstStorage(), n, 2)) }},
		"wrong statistics": {"counts 9 entities", func(b *storage.Batch) {
			b.Set(keys.AppendPropertyStats(nil, p, app, c.FirstStorage(), n), storage.AppendPropertyStats(nil, storage.PropertyStats{With: 9, Several: 1}))
		}},
		"missing statistics":     {"counts 0 entities", func(b *storage.Batch) { b.Delete(keys.AppendPropertyStats(nil, p, app, c.FirstStorage(), n)) }},
		"malformed statistics":   {"statistics of", func(b *storage.Batch) { b.Set(keys.AppendPropertyStats(nil, p, app, c.FirstStorage(), n), []byte("x")) }},
		"malformed settings":     {"settings record", func(b *storage.Batch) { b.Set(keys.AppendSettings(nil, p, app, c), []byte("x")) }},
		"settings without plans": {"unknown index generation", func(b *storage.Batch) { b.Delete(keys.AppendSettings(nil, p, app, c)) }},
		"wrong generations": {"is 1 for generation 1, but found 2", func(b *storage.Batch) {
			b.Set(keys.AppendCollection(nil, p, app, c), storage.AppendCollection(nil, &storage.Collection{NextSeq: 4, Count: 3, Older: []storage.GenerationCount{{Generation: 1, Count: 1}}}))
		}},
		"no generations": {"missing entity count", func(b *storage.Batch) {
			b.Set(keys.AppendCollection(nil, p, app, c), storage.AppendCollection(nil, &storage.Collection{NextSeq: 4, Count: 3}))
		}},
		"a name without number": {"malformed statistics", func(b *storage.Batch) { b.Delete(keys.AppendName(nil, p, app, c.FirstStorage(), "n")) }},
		"truncated key":         {"malformed index key", func(b *storage.Batch) { b.Set(keys.AppendOrdered(nil, p, app, c.FirstStorage(), 1), nil) }},
	} {
		t.Run(name, func(t *testing.T) {
			f := indexFixture(t)
			f.wantProblem(tc.what, tc.corrupt)
		})
	}
}

// TestPartiallyIndexedEntitiesStayConsistent creates, updates, reindexes and deletes oversized
// entities, and verifies the indexes after each step.
func TestPartiallyIndexedEntitiesStayConsistent(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	ids := func(prefix string, n int) string {
		var b strings.Builder
		for i := range n {
			fmt.Fprintf(&b, ",%q:%d", fmt.Sprint(prefix, i), i)
		}
		return "{" + b.String()[1:] + "}"
	}
	numbers := "[" + strings.Repeat("1,", 9999) + "2]"
	f.createItem(1, `{"name":"a","ids":`+ids("x", 3000)+`,"n":1}`)
	f.createItem(2, `{"name":"b","samples":`+numbers+`,"text":"`+strings.Repeat("so many words ", 20_000)+`"}`)
	f.createItem(3, `{"name":"c"}`)
	count := func(want uint64) {
		t.Helper()
		f.mustVerify()
		v := f.state.View(testPartition)
		c, _, err := storage.ReadCollection(v, 16, "items")
		if err := errors.Join(err, v.Close()); err != nil {
			t.Fatal(err)
		}
		if c.LeftOut != want {
			t.Errorf("got %d partially indexed entities, want %d", c.LeftOut, want)
		}
	}
	count(2)
	patch := func(n int, json string) {
		f.must(command.UpdateEntity{Rules: itemRules, Target: command.Target{ID: idOf(n)}, Patch: []byte(json)})
	}
	patch(1, `{"n":2}`)
	count(2)
	patch(1, `{"ids":null}`)
	count(1)
	patch(3, `{"ids":`+ids("y", 2000)+`}`)
	count(2)
	f.must(command.PutSettings{Collection: "items", Task: idOf(90), Fields: &command.Fields{List: []string{"n"}}})
	f.must(command.ReindexStep{Collection: "items", Seqs: []entity.Seq{1, 2}})
	count(1)
	f.must(command.ReindexStep{Collection: "items", Seqs: []entity.Seq{3}})
	count(0)
	f.must(command.ClearSettings{Collection: "items", Task: idOf(91)})
	f.must(command.ReindexStep{Collection: "items", Seqs: []entity.Seq{1, 2, 3}})
	count(2)
	f.must(command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(2)}})
	count(1)
}

// TestPendingIndexPlansAreLimited verifies that index settings can change only a limited number of
// times until reindexing catches up.
func TestPendingIndexPlansAreLimited(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	for i := range entity.MaxPlans + 1 {
		f.createItem(i+1, fmt.Sprintf(`{"name":"n%d"}`, i))
		put := command.PutSettings{Collection: "items", Task: idOf(100 + i), Fields: &command.Fields{List: []string{fmt.Sprint("f", i)}}}
		out := f.apply(command.Command{App: 16, Op: put})[0]
		if rejected := out.Fault != nil; rejected != (i == entity.MaxPlans) {
			t.Fatalf("change %d: %v", i+1, out.Fault)
		}
	}
	f.must(command.ReindexStep{Collection: "items", Seqs: []entity.Seq{1}})
	f.must(command.PutSettings{Collection: "items", Task: idOf(99), Fields: &command.Fields{List: []string{"g"}}})
	f.mustVerify()
}

// TestLargeBatchesAreCommittedInParts verifies that committing a batch in several parts produces
// the same state as a single commit.
func TestLargeBatchesAreCommittedInParts(t *testing.T) {
	one, many := newFixture(t, testPartition, 0), newFixture(t, testPartition, 0)
	many.machine.maxApply = 10_000
	var log []*raft.Log
	for n := range 50 {
		item := command.NewEntity{ID: idOf(n + 1), JSON: fmt.Appendf(nil, `{"n":[%d,%[1]d5,%[1]d6]}`, n)}
		log = append(log, entryOf(uint64(n+1), command.Command{App: 16, Op: command.CreateEntities{Rules: itemRules, Items: []command.NewEntity{item}}}))
	}
	for _, entry := range log {
		one.machine.Apply(entry)
	}
	for _, response := range many.machine.ApplyBatch(log) {
		if response == nil {
			t.Error("an entry has no outcome")
		}
	}
	if one.digest() != many.digest() {
		t.Error("the digests differ")
	}
}

// TestBitmapsOfSeveralBlocksInOneBatch covers the bitmap that records which entities have a
// property. The bitmap is stored in blocks, and the test modifies two of them within one batch.
func TestBitmapsOfSeveralBlocksInOneBatch(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	const last = keys.PresentBlock + 50
	var log []*raft.Log
	add := func(op command.Op) {
		log = append(log, entryOf(uint64(len(log)+1), command.Command{App: 16, Op: op}))
	}
	for n := range last {
		add(command.CreateEntities{Rules: itemRules, Items: []command.NewEntity{{ID: idOf(n + 1), JSON: fmt.Appendf(nil, `{"name":"n%d","n":%d}`, n, n%2)}}})
	}
	for n := 0; n < last; n += 100 { // Alternate between entities in the first and second blocks of the bitmap.
		for _, id := range []int{n + 1, last - n} {
			add(command.UpdateEntity{Rules: itemRules, Target: command.Target{ID: idOf(id)}, Patch: []byte(`{"n":null}`)})
		}
	}
	f.machine.ApplyBatch(log)
	f.mustVerify()
	checkIndexesMatchRebuild(t, f.state)
}

func TestStatisticsListFewArrays(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	const paid = 2 // The first property is the name.
	items := entity.CollectionID(1).FirstStorage()
	step := func(op command.Op, want ...entity.Seq) {
		t.Helper()
		f.must(op)
		v := f.state.View(testPartition)
		stats, err := storage.ReadPropertyStats(v, 16, items, paid)
		if err := errors.Join(err, v.Close()); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(want, stats.Listed); d != "" {
			t.Fatalf("listed entities (-want +got):\n%s", d)
		}
		f.mustVerify()
	}
	step(newItem(1, `{"name":"a","paid":[1,2]}`), 1)
	f.editState(func(b *storage.Batch) { // Release 0.3 listed no entities.
		unlisted := storage.PropertyStats{With: 1, Several: 1}
		b.Set(keys.AppendPropertyStats(nil, testPartition, 16, items, paid), storage.AppendPropertyStats(nil, unlisted))
	})
	step(newItem(2, `{"name":"b","paid":[1,2]}`))
	step(changeItem("a", `{"paid":1}`))
	step(changeItem("b", `{"paid":null}`))
	step(changeItem("b", `{"paid":[1,2]}`), 2)
	step(changeItem("a", `{"paid":[1,2]}`), 1, 2)
	step(changeItem("a", `{"other":1}`), 1, 2)
	step(changeItem("b", `{"paid":[1]}`), 1)
	step(changeItem("b", `{"paid":[1,2]}`), 1, 2)
	f.wantProblem("does not list it", func(b *storage.Batch) {
		wrong := storage.PropertyStats{With: 2, Several: 2, Listed: []entity.Seq{1, 3}}
		b.Set(keys.AppendPropertyStats(nil, testPartition, 16, items, paid), storage.AppendPropertyStats(nil, wrong))
	})
}
