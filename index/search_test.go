package index

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// The table is part of the on-disk format, so it must never change.
func TestSearchTableIsPinned(t *testing.T) {
	if got := fmt.Sprintf("%x", sha256.Sum256([]byte(searchTableText))); got != "8c511cc9ea994f3eeab711bdf341b8cf90ff11c5a2b1a87b30f2837f6cc63b71" {
		t.Errorf("SHA-256 of searchtable.txt is %s", got)
	}
}

func searchWords(text string) (words []string) {
	for word := range SearchWords(casefold.String(text), true) {
		words = append(words, string(word.Text))
	}
	return words
}

func TestLongRunsKeepEverySubstring(t *testing.T) {
	var run []rune
	for i := range rune(900) {
		run = append(run, 0xa000+i)
	}
	parts := searchWords(string(run))
	for i := 0; i+MaxWantedRun/3 <= len(run); i++ {
		if !slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(part, string(run[i:i+MaxWantedRun/3])) }) {
			t.Errorf("no part has the substring at %d", i)
		}
	}
}

func FuzzSearchWords(f *testing.F) {
	f.Add("Café 東京 \u1112\u1161 ก\u0e48\xff")
	f.Add("ولل\u200cكتاب ובה׳ הִ हिन्दी ーｶﾞｰ・ㅋㅋ ก" + strings.Repeat("\u0e48", 200))
	f.Add("والكتابC++ وa+b ובF#")
	f.Add("C++17 a+b Wi-Fi’s м'я-со# " + strings.Repeat("ab-", 40) + strings.Repeat("c", 62) + "++")
	f.Fuzz(func(t *testing.T, text string) {
		terms := searchTerms(text, true)
		for _, term := range searchTerms(text, false) {
			if !slices.Contains(terms, term) && len(terms) <= maxSearchWords {
				t.Errorf("%q loses the term %q with symbols", text, term)
			}
		}
		for _, term := range terms {
			if term == "" && len(text) < maxSearchWords/2 || len(term) > keys.MaxWord || !utf8.ValidString(term) {
				t.Errorf("%q has the term %q", text, term)
			}
		}
		for word := range SearchWords(casefold.String(text), true) {
			if match, _ := FindInRun(word.Text, word.Text, false); word.IsRun && match != ExactMatch {
				t.Errorf("run %q does not match itself", word.Text)
			}
		}
	})
}

// buildSearch builds only the search entries of an entity with the given text.
func buildSearch(meter *work.Meter, text string) (entries int, err error) {
	var s Set
	k := entity.Constraint{Kind: entity.SearchConstraint, AllScripts: true, Properties: []string{"body"}}
	err = s.addSearch(&Collection{Meter: meter}, &k, &entity.Entity{JSON: []byte(`{"body":["` + text + `","end"]}`)})
	return len(s.entries), err
}

func TestSearchEntriesAreCompleteOrExceedTheLimit(t *testing.T) {
	text := strings.Repeat("ж word ", 100)
	var full work.Meter
	if entries, err := buildSearch(&full, text); entries != 3 || err != nil {
		t.Fatalf("got %d entries and error %v, want 3 entries", entries, err)
	}
	for limit := full.Used() - 1; limit > 0; limit -= full.Used() / 100 {
		if entries, err := buildSearch(work.NewMeter(limit), text); !errors.Is(err, work.ErrExceeded) {
			t.Fatalf("with %d of %d units: got %d entries and error %v", limit, full.Used(), entries, err)
		}
	}
}

func TestOneAccentDoesNotMultiplyTheSearchCost(t *testing.T) {
	var plain work.Meter
	text := strings.Repeat("word ", 1000)
	if _, err := buildSearch(&plain, "cafe "+text); err != nil {
		t.Fatal(err)
	}
	if _, err := buildSearch(work.NewMeter(3*plain.Used()), "café "+text); err != nil {
		t.Error(err)
	}
}

func searchTerms(text string, symbols bool) []string {
	c := searchCollector{symbols: symbols, words: new(termSet)}
	c.Scalar(nil, &entity.Value{String: casefold.String(text)})
	return slices.Sorted(maps.Keys(c.words.seen))
}

// The terms and their prices are part of the replication protocol.
func TestSearchTermsArePinned(t *testing.T) {
	var cost work.Units
	for text, want := range map[string]string{
		"E-Mail l'été Þór co\u00adop ۱۲": "12 coop e ete l mail thor",
		"وَالْكِتَاب للبيت":              "البيت الكتاب بيت كتاب للبيت والكتاب",
		"ובבית הים":                      "בבית בית הימ ובבית ימ",
		"м'ясо":                          "м мясо ясо",
		"हिन्दी":                         "हिंदी हिन्दी",
		"東京のバース":                         "す のは はす 东 京",
		"น้ำดี":                          "ด นา าด",
		"한국":                             "\u1100\u116e\u1100 \u1112\u1161\u1102\u1100",
		strings.Repeat("é", 63) + "жa b": "b " + strings.Repeat("e", 63),
	} {
		if got := strings.Join(searchTerms(text, false), " "); got != want {
			t.Errorf("terms of %q are %q, want %q", text, got, want)
		}
		cost += searchCost(text)
	}
	if cost != 44310 {
		t.Errorf("total cost is %d", cost)
	}
}

// The terms are part of the replication protocol.
func TestSymbolTermsArePinned(t *testing.T) {
	for text, want := range map[string]string{
		"C++17 F♯ a+b 5+":    "17 5 5+ a a+ b c c++ f f#",
		"U.S.A. O’Neil":      "a neil o oneil s sa u us usa",
		"3.14 x-1 y - z 東-k": "1 14 3 k x x1 y z 东",
	} {
		if got := strings.Join(searchTerms(text, true), " "); got != want {
			t.Errorf("terms of %q are %q, want %q", text, got, want)
		}
	}
}

// [Set.skipSearch] relies on the upper bound.
func TestExpansionIsChargedWithinTheBound(t *testing.T) {
	if searchCost("ﷺ") <= 2*searchCost("中") {
		t.Error("expansion to 18 characters is not charged")
	}
	for r := range rune(0x30000) {
		if text := string(r); searchCost(text) > work.Of(len(text), priceSearchByte) {
			t.Errorf("%U costs %d units", r, searchCost(text))
		}
	}
}

func BenchmarkSearchTerms(b *testing.B) {
	for _, text := range []string{"the quick brown fox, ", "déjà l'été à zürich ", "للكتاب ", "ובהבית ", "괜찮습니다", "イヤホン", "हिन्दी ", "ﷺ", "㌖"} {
		b.Run(text, func(b *testing.B) {
			var meter work.Meter
			value := entity.Value{String: strings.Repeat(text, 20)}
			for b.Loop() {
				c := searchCollector{meter: &meter, words: new(termSet)}
				c.Scalar(nil, &value)
			}
			b.ReportMetric(float64(meter.Used())/float64(b.N), "units/op")
		})
	}
}
