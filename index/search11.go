package index

import (
	_ "embed"
	"iter"
	"sort"
	"sync"
	"unicode/utf8"

	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// This file defines the words in the search indexes of protocol 11. They are needed to update and
// rebuild such indexes, which backups of release 0.2 also contain.

// searchTableText11 pins the Unicode data for [SearchWords11]. Each line is a kind followed by
// code points: "map" lists a character and its normalized form, "compose" lists two characters and
// their composition, and "marks" lists the first and last character of a range of combining marks.
//
//go:embed searchtable11.txt
var searchTableText11 string

type searchTable11 struct {
	normalized map[rune][]rune
	composed   map[[2]rune]rune
	marks      [][2]rune
}

var loadSearchTable11 = sync.OnceValue(func() *searchTable11 {
	t := &searchTable11{normalized: map[rune][]rune{}, composed: map[[2]rune]rune{}}
	for kind, runes := range tableLines(searchTableText11) {
		switch kind {
		case "map":
			t.normalized[runes[0]] = runes[1:]
		case "compose":
			t.composed[[2]rune(runes)] = runes[2]
		case "marks":
			t.marks = append(t.marks, [2]rune(runes))
		}
	}
	return t
})

func inRanges(ranges [][2]rune, r rune) bool {
	i := sort.Search(len(ranges), func(i int) bool { return ranges[i][1] >= r })
	return i < len(ranges) && ranges[i][0] <= r
}

// compose returns the canonical composition of two characters, if there is one. Hangul syllables
// are composed arithmetically, as described in section 3.12 of the Unicode Standard.
func (t *searchTable11) compose(first, second rune) (rune, bool) {
	const syllables, leads, vowels, trails, vowelCount, trailCount = 0xac00, 0x1100, 0x1161, 0x11a7, 21, 28
	switch {
	case first >= leads && first < leads+19 && second >= vowels && second < vowels+vowelCount:
		return syllables + ((first-leads)*vowelCount+second-vowels)*trailCount, true
	case first >= syllables && first <= 0xd7a3 && (first-syllables)%trailCount == 0 && second > trails && second < trails+trailCount:
		return first + second - trails, true
	}
	r, ok := t.composed[[2]rune{first, second}]
	return r, ok
}

// maxRun11 is the length in bytes at which [SearchWords11] splits a run into overlapping parts.
const maxRun11 = 4 * keys.MaxWord

// wordScanner11 collects normalized characters into words.
type wordScanner11 struct {
	yield   func(word []byte, isRun bool) bool
	word    []byte
	isRun   bool
	cut     bool // whether the word has reached its maximum length
	stopped bool
}

func (s *wordScanner11) flush() {
	s.stopped = s.stopped || len(s.word) > 0 && !s.yield(s.word, s.isRun)
	s.word, s.isRun, s.cut = s.word[:0], false, false
}

// add appends a character that belongs to a word or a run.
func (s *wordScanner11) add(r rune, isRun bool) {
	if isRun != s.isRun {
		s.flush()
		s.isRun = isRun
	}
	if isRun && len(s.word) >= maxRun11 {
		overlap := s.word[len(s.word)-keys.MaxWord-utf8.UTFMax:]
		for !utf8.RuneStart(overlap[0]) {
			overlap = overlap[1:]
		}
		s.flush()
		s.word, s.isRun = append(s.word, overlap...), true
	}
	if s.cut = s.cut || !isRun && len(s.word)+utf8.RuneLen(r) > keys.MaxWord; !s.cut {
		s.word = utf8.AppendRune(s.word, r)
	}
}

// addNormalized processes one normalized character.
func (s *wordScanner11) addNormalized(t *searchTable11, r rune) {
	if last, size := utf8.DecodeLastRune(s.word); size > 1 && !s.cut {
		if composed, ok := t.compose(last, r); ok {
			s.word, r = s.word[:len(s.word)-size], composed
		}
	}
	switch {
	case r >= 'a' && r <= 'z' || r >= '0' && r <= '9':
		s.add(r, false)
	case inRanges(wordRunes[:], r):
		s.add(r, scriptOf(string(r)) != Spaced)
	case inRanges(t.marks, r):
		s.add(r, s.isRun)
	default:
		s.flush()
	}
}

// SearchWords11 returns the words of a case-folded string in an index of protocol 11. Each word is
// valid only until the next one is produced.
//
// Characters are decomposed (NFKD), stripped of the accents U+0300 to U+036F, converted to lower
// case and composed again; letters such as ß and ø become ss and o. A word is a sequence of
// letters, marks and digits, cut at [keys.MaxWord] bytes. The second value is true for a run: a
// sequence of letters in a script without spaces, of which every substring counts as a word. A long
// run is returned in parts that overlap by more than [keys.MaxWord] bytes.
//
// The result is part of the on-disk format.
func SearchWords11(folded string) iter.Seq2[[]byte, bool] {
	return func(yield func([]byte, bool) bool) {
		s := wordScanner11{yield: yield, word: make([]byte, 0, keys.MaxWord)}
		for _, r := range folded {
			switch {
			case s.stopped:
				return
			case r >= 'a' && r <= 'z' || r >= '0' && r <= '9':
				s.add(r, false)
			case r < utf8.RuneSelf:
				s.flush()
			default:
				t := loadSearchTable11()
				normalized, changed := t.normalized[r]
				if !changed {
					s.addNormalized(t, r)
				}
				for _, r := range normalized {
					s.addNormalized(t, r)
				}
			}
		}
		s.flush()
	}
}

// priceSearchByte is the cost of normalizing one byte of text that is not ASCII, which can expand
// to several characters. It is also the upper bound for [searchCost].
const priceSearchByte = 400

// searchCost11 returns the cost of calling [SearchWords11] and collecting its words.
func searchCost11(folded string) (cost work.Units) {
	for i := range len(folded) {
		if folded[i] < utf8.RuneSelf {
			cost += priceWordByte
		} else {
			cost += priceSearchByte
		}
	}
	return cost
}
