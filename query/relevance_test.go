package query

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

var searchOwner = Viewer{User: entity.ID{1}}

// searchableNotes returns n entities with a search index, half of which searchOwner may read. text
// returns the JSON value of a title or a body with about the given number of words.
func searchableNotes(t testing.TB, n int, text func(words int) string) *testCollection {
	// The usual test store has a tiny block cache, which would dominate the benchmark.
	cfg, _ := storagetest.Config(storagetest.NewDisk())
	cfg.CacheBytes, cfg.StateMemtableBytes = 128<<20, 8<<20
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	w := newFixture(t)
	w.state = store.State()
	k := w.notesWithRule("owner = ${user}")
	for i, name := range []string{"title", "body"} {
		k.settings.Plan.Constraints = append(k.settings.Plan.Constraints, entity.Constraint{Number: uint32(i + 1), Kind: entity.SearchConstraint, AllScripts: true, Symbols: true, Properties: []string{name}})
	}
	for from := 0; from < n; from += 100 {
		k.w.commit(func(b *storage.Batch) {
			k.putSettings(b)
			for i := from; i < from+100; i++ {
				k.add(b, entity.ID{3, byte(i >> 8), byte(i)}, 1, 1,
					fmt.Sprintf(`{"owner":%q,"n":%d,"title":%s,"body":%s}`, entity.ID{byte(1 + i%2)}, i%3, text(6), text(60)))
			}
		})
	}
	return k
}

// TestRankedPagesMatchFullRanking compares small pages with one page that never fills, for which
// every match is evaluated.
func TestRankedPagesMatchFullRanking(t *testing.T) {
	m, texts := newGenerator(1400), 0
	words := []string{"a", "ant", "Anteater", "bee", "béer", "cat", "北京", "кот", "коты", strings.Repeat("b", 70), "x", "y", "z",
		"الكتاب", "كتاب", "والكتاب", "می\u200cرود", "رود", "aʻbee", "한국", "하", "ㅎ", "ビール", "ひる", "ひ", "น้ำ", "हिन्दी", "हिंदी"}
	k := searchableNotes(t, 100, func(n int) string {
		list := make([]string, m.IntN(n/2+2))
		for i := range list {
			list[i] = pick(m, words...)
		}
		if texts++; texts == 41 { // Too much text for the search index.
			list = append(list, "ant", strings.Repeat(".", 64<<10))
		}
		return `["` + strings.Join(list, pick(m, " ", " ", `","`)) + `"]`
	})
	for range 200 {
		text := fmt.Sprintf("search('%s%s', %s)%s", pick(m, "", "", "cat "), pick(m, append(words, "an", "b")...),
			pick(m, "title", "title, body", "title, body", "body, title", "title, owner"), pick(m, "", "", " and n = 1", " and n > 0"))
		req := Request{From: k.source(), For: pick(m, searchOwner, Unrestricted), Query: mustParse(t, text)}
		read := func(limit int) (seqs []entity.Seq) {
			for req.Limit = limit; ; {
				page, err := k.w.page(&req)
				if err != nil {
					t.Fatal(err)
				}
				for i := range page.Rows {
					seqs = append(seqs, page.Rows[i].Entity.Seq)
				}
				if req.Cursor = page.Cursor; req.Cursor == "" {
					return seqs
				}
			}
		}
		// These settings select a scan or the base plan.
		k.w.engine.cfg.MaxSet, k.w.engine.tune = 0, tuning{baseSlice: checkEvery, rivalSlice: 1}
		want := read(1000)
		m.tune(k.w)
		if got := read(pick(m, 4, 15)); !slices.Equal(got, want) {
			t.Fatalf("%s for %v:\n%v\nwant:\n%v", text, req.For, got, want)
		}
	}
}

func TestASCIISearchMatchesGeneralSearch(t *testing.T) {
	m := newGenerator(1401)
	text := func(n int) (s string) {
		for range 1 + m.IntN(n) {
			s += pick(m, "a", "a", "z", "0", "9", " ", " ", "{", ":", strings.Repeat("a", 63))
		}
		return s
	}
	for range 3000 {
		var l matcher
		q, stored := mustParse(t, "search('"+text(4)+"', s)"), text(100)
		l.init(q.Where, nil, &entity.IndexPlan{All: true}, "note")
		rank := func(s string) int64 {
			if ok, _ := l.match(&entity.Entity{JSON: []byte(`{"s":"` + s + `"}`)}); !ok {
				return -1
			}
			return l.Rank
		}
		if got, want := rank(stored), rank(stored+"—"); got != want {
			t.Fatalf("%s in %q: got rank %d, want %d", q, stored, got, want)
		}
	}
}

// proseNotes returns entities with a vocabulary of 1,000 words. Every 50th word is "common".
func proseNotes(t testing.TB, n int) *testCollection {
	r := rand.New(rand.NewPCG(1, 2))
	return searchableNotes(t, n, func(words int) string {
		text := []byte(`"The`)
		for range words/2 + r.IntN(words) {
			if i := r.IntN(1000); i < 20 {
				text = append(text, " common"...)
			} else {
				text = fmt.Appendf(text, " %cor%d", 'a'+i%26, i)
			}
		}
		return string(text) + `"`
	})
}

func TestRankedSearchSkipsLaterTiers(t *testing.T) {
	k := proseNotes(t, 1000)
	k.w.engine.tune.baseSlice = 1 // Count mainly the keys of the winning plan.
	for _, viewer := range []Viewer{searchOwner, Unrestricted} {
		for _, word := range []string{"common", "s"} {
			page, err := k.w.page(&Request{From: k.source(), For: viewer, Limit: 10, Query: mustParse(t, "search('"+word+"', title, body)")})
			if err != nil {
				t.Fatal(err)
			}
			if len(page.Rows) != 10 || page.Examined > 800 {
				t.Errorf("%s for %v: got %d rows for %d keys", word, viewer, len(page.Rows), page.Examined)
			}
		}
	}
}

func BenchmarkRankedSearch(b *testing.B) {
	k := proseNotes(b, 20_000)
	for _, arguments := range []string{"'s', title, body", "'common', title, body", "'the', title, body", "'s', body", "'common', body"} {
		b.Run(arguments, func(b *testing.B) {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			req, start := Request{From: k.source(), For: searchOwner, Limit: 20, Query: mustParse(b, "search("+arguments+")")}, threadTime()
			for b.Loop() {
				if _, err := k.w.page(&req); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(threadTime()-start)/float64(b.N)/1e6, "cpu-ms/op")
		})
	}
}
