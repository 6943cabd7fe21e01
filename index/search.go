package index

import (
	_ "embed"
	"iter"
	"sort"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

// searchTableText pins the Unicode data for [SearchWords]. Each line is a kind followed by code
// points: "map" lists a character and its normalized form, "compose" lists two characters and their
// composition, and "marks" lists the first and last character of a range of combining marks.
//
//go:embed searchtable.txt
var searchTableText string

type searchTable struct {
	normalized map[rune][]rune
	composed   map[[2]rune]rune
	marks      [][2]rune
}

var loadSearchTable = sync.OnceValue(func() *searchTable {
	t := &searchTable{normalized: map[rune][]rune{}, composed: map[[2]rune]rune{}}
	for line := range strings.Lines(searchTableText) {
		fields := strings.Fields(line)
		var runes []rune
		for _, field := range fields[1:] {
			r, _ := strconv.ParseInt(field, 16, 32) // Only the comment has other fields.
			runes = append(runes, rune(r))
		}
		switch fields[0] {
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
func (t *searchTable) compose(first, second rune) (rune, bool) {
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

// maxRun is the length in bytes at which [SearchWords] splits a run into overlapping parts.
const maxRun = 4 * keys.MaxWord

// wordScanner collects normalized characters into words.
type wordScanner struct {
	yield   func(word []byte, isRun bool) bool
	word    []byte
	isRun   bool
	cut     bool // whether the word has reached its maximum length
	stopped bool
}

func (s *wordScanner) flush() {
	s.stopped = s.stopped || len(s.word) > 0 && !s.yield(s.word, s.isRun)
	s.word, s.isRun, s.cut = s.word[:0], false, false
}

// add appends a character that belongs to a word or a run.
func (s *wordScanner) add(r rune, isRun bool) {
	if isRun != s.isRun {
		s.flush()
		s.isRun = isRun
	}
	if isRun && len(s.word) >= maxRun {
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
func (s *wordScanner) addNormalized(t *searchTable, r rune) {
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

// SearchWords returns the words of a case-folded string for the search operator. Each word is valid
// only until the next one is produced.
//
// Characters are decomposed (NFKD), stripped of the accents U+0300 to U+036F, converted to lower
// case and composed again; letters such as ß and ø become ss and o. A word is a sequence of
// letters, marks and digits, cut at [keys.MaxWord] bytes. The second value is true for a run: a
// sequence of letters in a script without spaces, of which every substring counts as a word. A long
// run is returned in parts that overlap by more than [keys.MaxWord] bytes.
//
// The result is part of the on-disk format.
func SearchWords(folded string) iter.Seq2[[]byte, bool] {
	return func(yield func([]byte, bool) bool) {
		s := wordScanner{yield: yield, word: make([]byte, 0, keys.MaxWord)}
		for _, r := range folded {
			switch {
			case s.stopped:
				return
			case r >= 'a' && r <= 'z' || r >= '0' && r <= '9':
				s.add(r, false)
			case r < utf8.RuneSelf:
				s.flush()
			default:
				t := loadSearchTable()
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

// Limits on the search entries of one property of an entity. They are part of the on-disk format.
const (
	maxSearchWords = 2000
	maxSearchBytes = 64 << 10
)

// priceSearchByte is the cost of normalizing one byte of text that is not ASCII, which can expand
// to several characters.
const priceSearchByte = 400

// searchCost returns the cost of calling [SearchWords] and collecting its words.
func searchCost(folded string) (cost work.Units) {
	for i := range len(folded) {
		if folded[i] < utf8.RuneSelf {
			cost += priceWordByte
		} else {
			cost += priceSearchByte
		}
	}
	return cost
}

// searchCollector collects the distinct search words of one property. It implements [Visitor].
type searchCollector struct {
	path  string
	meter *work.Meter
	words map[string]struct{}
	bytes int
	// exceeded is set if a string was skipped for lack of budget. A failed charge costs nothing, so
	// later, smaller charges can still succeed.
	exceeded bool
}

func (c *searchCollector) overflows() bool {
	return len(c.words) > maxSearchWords || c.bytes > maxSearchBytes
}

// Scalar implements [Visitor].
func (c *searchCollector) Scalar(path []byte, v *entity.Value) {
	if string(path) != c.path || c.exceeded {
		return
	}
	if c.bytes += len(v.String); c.overflows() {
		return
	}
	if c.exceeded = !c.meter.Charge(priceToken + searchCost(v.String)); c.exceeded {
		return
	}
	for word, isRun := range SearchWords(v.String) {
		if !isRun {
			c.words[string(word)] = struct{}{}
			continue
		}
		for _, r := range string(word) {
			c.words[string(r)] = struct{}{}
		}
	}
}

// Point implements [Visitor].
func (*searchCollector) Point([]byte, float64, float64) {}

// addSearch adds the entries of a search index: one for each word and for each character of a run.
// An entity with too much text instead gets one entry for the empty word, and every search
// evaluates it.
func (s *Set) addSearch(c *Collection, k *entity.Constraint, e *entity.Entity) error {
	found := searchCollector{path: k.Properties[0], meter: c.Meter, words: map[string]struct{}{}}
	if err := FlattenPaths(e.JSON, k.Properties, &found, c.Meter); err != nil {
		return err
	}
	if found.overflows() {
		found.words = map[string]struct{}{"": {}}
	}
	if found.exceeded || !c.Meter.Charge(work.Of(len(found.words), priceEntry+keys.MaxWord*priceEntryByte)) {
		return work.ErrExceeded
	}
	for word := range found.words { // The order is irrelevant, because the set is sorted later.
		start := len(s.arena)
		s.arena = keys.AppendTail(keys.AppendWord(keys.AppendSearch(s.arena, c.Partition, c.App, c.ID, k.Number), word), e.Seq)
		s.add(start, len(s.arena))
	}
	return nil
}
