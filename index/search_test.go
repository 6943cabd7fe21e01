package index

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// The table is part of the on-disk format, so it must never change.
func TestSearchTableIsPinned(t *testing.T) {
	if got := fmt.Sprintf("%x", sha256.Sum256([]byte(searchTableText))); got != "e7bea44b81b51f09bb62c9d91e1aaf900379427d2b5753be4af00d870bf9ae28" {
		t.Errorf("SHA-256 of searchtable.txt is %s", got)
	}
}

func searchWords(text string) (words []string) {
	for word := range SearchWords(keys.Fold(text)) {
		words = append(words, string(word))
	}
	return words
}

func TestSearchWords(t *testing.T) {
	for text, want := range map[string]string{
		"E-Mail l'été snake_case":        "e mail l ete snake case",
		"ẞÆŒØŁĐıς İ ℌ ½ ＡＢ":              "ssaeoeoldiσ i h 1 2 ab",
		"か\u3099 が ｶﾞ":                   "が が ガ",
		"\u1112\u1161\u11ab 한":           "한 한",
		"abc東京1":                         "abc 東京 1",
		"हिन्दी":                         "हिन्दी",
		strings.Repeat("é", 63) + "жa b": strings.Repeat("e", 63) + " b",
	} {
		if got := strings.Join(searchWords(text), " "); got != want {
			t.Errorf("words of %q are %q, want %q", text, got, want)
		}
	}
}

func TestLongRunsKeepEverySubstring(t *testing.T) {
	var run []rune
	for i := range rune(300) {
		run = append(run, 0x4e00+i)
	}
	parts := searchWords(string(run))
	for i := 0; i+keys.MaxWord/3 <= len(run); i++ {
		if !slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(part, string(run[i:i+keys.MaxWord/3])) }) {
			t.Errorf("no part has the substring at %d", i)
		}
	}
}

func FuzzSearchWords(f *testing.F) {
	f.Add("Café 東京 \u1112\u1161 ก\u0e48\xff")
	f.Fuzz(func(t *testing.T, text string) {
		for word, isRun := range SearchWords(keys.Fold(text)) {
			if len(word) == 0 || !isRun && len(word) > keys.MaxWord || slices.Contains(word, 0) {
				t.Errorf("%q has the word %q", text, word)
			}
		}
	})
}

// buildSearch builds only the search entries of an entity with the given text.
func buildSearch(meter *work.Meter, text string) (entries int, err error) {
	var s Set
	k := entity.Constraint{Kind: entity.SearchConstraint, Properties: []string{"body"}}
	err = s.addSearch(&Collection{Meter: meter}, &k, &entity.Entity{JSON: []byte(`{"body":["` + text + `","end"]}`)})
	return len(s.entries), err
}

func TestSearchEntriesAreCompleteOrExceedTheLimit(t *testing.T) {
	text := strings.Repeat("ж word ", 100)
	var full work.Meter
	if entries, err := buildSearch(&full, text); entries != 3 || err != nil {
		t.Fatalf("got %d entries and error %v, want 3 entries", entries, err)
	}
	for limit := full.Used - 1; limit > 0; limit -= full.Used / 100 {
		if entries, err := buildSearch(&work.Meter{Limit: limit}, text); !errors.Is(err, work.ErrExceeded) {
			t.Fatalf("with %d of %d units: got %d entries and error %v", limit, full.Used, entries, err)
		}
	}
}

func TestOneAccentDoesNotMultiplyTheSearchCost(t *testing.T) {
	var plain work.Meter
	text := strings.Repeat("word ", 1000)
	if _, err := buildSearch(&plain, "cafe "+text); err != nil {
		t.Fatal(err)
	}
	if _, err := buildSearch(&work.Meter{Limit: 3 * plain.Used}, "café "+text); err != nil {
		t.Error(err)
	}
}
