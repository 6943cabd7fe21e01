package raftfsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// distinctWords returns a JSON string of n words that take 11 bytes each.
func distinctWords(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "Word%06d ", i)
	}
	return `"` + b.String() + `"`
}

func (f *fixture) setSearch(properties ...string) {
	f.do(command.Configure{Collections: []command.CollectionChange{{
		Settings: command.PutSettings{Collection: "items", Task: idOf(1000 + int(f.index))}, Changed: command.AllModelFields, Model: entity.Model{Search: properties},
	}}}, "")
}

func patchItem(id int, format string, args ...any) command.UpdateEntity {
	return command.UpdateEntity{Rules: typeOf("items"), Target: command.Target{ID: idOf(id)}, Patch: fmt.Appendf(nil, format, args...)}
}

func TestUpdateDoesNotPayForUnchangedValues(t *testing.T) {
	for _, layout := range []string{`{"n":%d,"a":%s}`, `{"n":%d,"a":["x",%s]}`, `{"a":{"n":%d,"b":%s}}`, `{"a":[{"n":%d,"b":%s}]}`} {
		f := newFixture(t, testPartition, 0)
		f.setSearch("a", "a.b")
		creation := f.do(newItem(1, fmt.Sprintf(layout, 1, distinctWords(1800))), "").Work
		if got := f.do(patchItem(1, layout, 2, distinctWords(1800)), "").Work; got > creation/5 {
			t.Errorf("%s: the update costs %d, and the creation %d", layout, got, creation)
		}
		f.mustVerify()
	}
}

func TestSkippingManySmallValuesIsNotExpensive(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.do(command.PutSettings{Collection: "items", Task: idOf(99), Fields: &command.Fields{List: []string{"n"}}}, "")
	creation := f.do(newItem(1, `{"`+strings.Repeat("k", 500)+`":[`+strings.Repeat("1,", 80_000)+`1],"n":0}`), "").Work
	// A full rebuild indexes two versions.
	if got := f.do(patchItem(1, `{"n":1}`), "").Work; got > 3*creation {
		t.Errorf("the update costs %d, and the creation %d", got, creation)
	}
	f.mustVerify()
}

func TestFullRebuildPaysForNewNames(t *testing.T) {
	cost := func(textBytes, count int) work.Units {
		f := newFixture(t, testPartition, 0)
		f.do(newItem(1, `{"text":"`+strings.Repeat("x", textBytes)+`"}`), "")
		var names strings.Builder
		for i := range count {
			fmt.Fprintf(&names, `"p%d":1,`, i)
		}
		op := patchItem(1, `{%s"z":1}`, names.String())
		return f.apply(command.Command{Request: requestOf(5000), App: 16, Budget: 20 * work.Millisecond, Op: op})[0].Work
	}
	// The estimated cost of the long text exceeds half of the budget, so the first build is discarded.
	if want, got := cost(1, 30)-cost(1, 0), cost(20_000, 30)-cost(20_000, 0); got < want*9/10 {
		t.Errorf("the names cost %d, and %d without discarded builds", got, want)
	}
}

func TestBatchUpdatesSearchableDocuments(t *testing.T) {
	// The second string is the longest encoding of 10,000 characters.
	for _, text := range []string{distinctWords(1800), `"` + strings.Repeat(`\ud840\udc00`, 10_000) + `"`} {
		f := newFixture(t, testPartition, 0)
		f.setSearch("title", "text")
		var batch command.Batch
		for id := 1; id <= 20; id++ {
			f.do(newItem(id, `{"text":`+text+`}`), "")
			batch.Ops = append(batch.Ops, patchItem(id, `{"done":true}`))
		}
		f.do(batch, "")
	}
}

// TestUpdatesKeepIndexesComplete relies on the verifier, which builds all entries of each entity.
func TestUpdatesKeepIndexesComplete(t *testing.T) {
	f, r := newFixture(t, testPartition, 0), rand.New(rand.NewPCG(1, 2))
	// Two of the long arrays exceed the indexing limits.
	values := []string{`null`, `1`, distinctWords(3), `{"b":"x y","n":1}`, `{"b":"x y","n":2}`,
		"[" + strings.Repeat("1,", 4200) + "2]", "[" + strings.Repeat("3,", 4100) + "4]"}
	f.do(newItem(1, `{}`), "")
	for i := range 100 {
		if i%25 == 10 {
			f.setSearch([]string{"a", "b.b", "c", "b"}[i/25:]...)
		}
		f.do(patchItem(1, `{"%c":%s}`, 'a'+r.IntN(3), values[r.IntN(len(values))]), "")
		f.mustVerify()
	}
}

// TestSmallUpdatesCannotOutgrowTheBudget verifies that an entity remains cheap enough to reindex.
func TestSmallUpdatesCannotOutgrowTheBudget(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.do(newItem(1, `{}`), "")
	for i := range 100 {
		op := patchItem(1, `{"p%d":%s}`, i, distinctWords(50))
		if out := f.apply(command.Command{Request: requestOf(5000 + i), App: 16, Budget: 4 * work.Millisecond, Op: op})[0]; out.Fault != nil {
			if i < 10 || out.Fault.Code != fault.RequestTooLarge {
				t.Errorf("update %d failed: %v", i, out.Fault)
			}
			return
		}
	}
	t.Error("all updates succeeded")
}

func BenchmarkUpdateOfLargeDocument(b *testing.B) {
	for _, name := range []string{"searchable", "unindexed"} {
		b.Run(name, func(b *testing.B) {
			f := newFixture(b, testPartition, 0)
			if name == "unindexed" {
				f.do(command.PutSettings{Collection: "items", Task: idOf(99), Fields: &command.Fields{List: []string{"n", "title"}}}, "")
			} else {
				f.setSearch("title", "text")
			}
			f.do(newItem(1, `{"n":0,"title":"A title","text":`+distinctWords(1800)+`}`), "")
			var cost work.Units
			for i := 1; b.Loop(); i++ {
				cost = f.do(patchItem(1, `{"n":%d}`, i), "").Work
			}
			b.ReportMetric(float64(cost), "units/op")
		})
	}
}

func TestUserPaysForEachPropertyAsInProtocol13(t *testing.T) {
	cost := func(protocol uint32, count int) work.Units {
		f := &functionsFixture{fixture: newFixture(t, testPartition, 0)}
		f.protocol = protocol
		f.must(newOne("users", 7, `{"username":"ann"}`))
		own := ruleOf(t, "owner = ${user}")
		settings := command.PutSettings{Rules: &entity.RowRules{entity.RuleRead: own}, Stamp: new(`{"owner":"${user}"}`)}
		f.declare(settings, entity.Model{Keys: [][]string{{"owner", "slug"}}})
		var names strings.Builder
		for i := range count {
			fmt.Fprintf(&names, `"p%d":1,`, i)
		}
		by := command.Caller{SubjectToRules: true, User: idOf(7)}
		out := f.apply(command.Command{App: 16, By: by, Op: newItem(1, `{`+names.String()+`"slug":"a"}`)})[0]
		if out.Fault != nil {
			t.Fatal(out.Fault)
		}
		return out.Work
	}
	if got, want := cost(14, 2000)-cost(14, 1500), cost(13, 2000)-cost(13, 1500); got > want {
		t.Errorf("500 properties cost %d, and %d in protocol 13", got, want)
	}
}
