package index

import (
	_ "embed"
	"iter"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/trellisdb/trellis/storage/keys"
)

// searchTableText pins the Unicode data for [SearchWords]. Each line is a kind followed by code
// points: "map" lists a character and its normalized form, and the name of a [searchClass] lists
// the first and last character of a range.
//
//go:embed searchtable.txt
var searchTableText string

// searchClass is the role of a normalized character in [SearchWords].
type searchClass byte

const (
	classSeparator searchClass = iota
	classIgnored
	classLetter   // letter or digit of a script with spaces
	classJoiner   // apostrophe or zero-width non-joiner, which users also omit or type as a space
	classDivider  // middle dot or zero-width space, which ends a word but not a run
	classMark     // mark that is part of the spelling, such as a vowel sign
	classOptional // mark in a run that a search may omit: tone, voicing or vowel length
	// The remaining classes are the letters of runs.
	classIdeograph
	classUnspaced // kana, or a letter of Thai or a similar script
	classJamo
)

func (c searchClass) isMark() bool { return c == classMark || c == classOptional }

// searchChar describes one character. If size is not 0, the character has a replacement.
type searchChar struct {
	offset uint32
	size   uint8
	class  searchClass
}

// searchTable is a two-level lookup table of all characters.
type searchTable struct {
	pages        [utf8.MaxRune>>8 + 1]*[256]searchChar
	replacements []byte
}

func (t *searchTable) at(r rune) searchChar {
	if page := t.pages[r>>8]; page != nil {
		return page[r&0xff]
	}
	return searchChar{}
}

func (t *searchTable) replacement(c searchChar) string {
	return unsafeString(t.replacements[c.offset:][:c.size])
}

// next returns the class and the length of the first character of text, which may be empty.
func (t *searchTable) next(text []byte) (searchClass, int) {
	r, size := utf8.DecodeRune(text)
	return t.at(r).class, size
}

func (t *searchTable) edit(r rune) *searchChar {
	if t.pages[r>>8] == nil {
		t.pages[r>>8] = new([256]searchChar)
	}
	return &t.pages[r>>8][r&0xff]
}

// replace maps r to the normalized forms of the given characters.
func (t *searchTable) replace(r rune, with []rune) {
	start := len(t.replacements)
	for _, part := range with {
		if c := t.at(part); c.size > 0 {
			t.replacements = append(t.replacements, t.replacement(c)...)
		} else {
			t.replacements = utf8.AppendRune(t.replacements, part)
		}
	}
	*t.edit(r) = searchChar{offset: uint32(start), size: uint8(len(t.replacements) - start)}
}

// tableLines returns the kind and the code points of each line of an embedded table.
func tableLines(table string) iter.Seq2[string, []rune] {
	return func(yield func(string, []rune) bool) {
		for line := range strings.Lines(table) {
			kind, fields, _ := strings.Cut(line, " ")
			var runes []rune
			for field := range strings.FieldsSeq(fields) {
				r, _ := strconv.ParseInt(field, 16, 32) // Only the comment has other fields.
				runes = append(runes, rune(r))
			}
			if kind != "#" && !yield(kind, runes) {
				return
			}
		}
	}
}

var loadSearchTable = sync.OnceValue(func() *searchTable {
	t, classes := &searchTable{}, map[string]searchClass{
		"ignored": classIgnored, "letter": classLetter, "joiner": classJoiner, "divider": classDivider, "mark": classMark,
		"optional": classOptional, "ideograph": classIdeograph, "unspaced": classUnspaced, "jamo": classJamo,
	}
	for kind, runes := range tableLines(searchTableText) {
		if kind == "map" {
			t.replace(runes[0], runes[1:])
			continue
		}
		for r, class := runes[0], classes[kind]; r <= runes[1]; r++ {
			t.edit(r).class = class
		}
	}
	// Hangul syllables are decomposed as described in section 3.12 of the Unicode Standard.
	const leads, vowels, trails = 19, 21, 28
	for i := range rune(leads * vowels * trails) {
		jamo := []rune{0x1100 + i/(vowels*trails), 0x1161 + i/trails%vowels, 0x11a7 + i%trails}
		t.replace(0xac00+i, jamo[:2+min(1, i%trails)])
	}
	return t
})

// A SearchWord is a normalized word, or a run: a sequence of letters in a script whose words are
// not reliably separated by spaces. A search can match any part of a run.
type SearchWord struct {
	Text []byte
	// Joined is the compound that ends with this word, without its separators: "wifi" for the second
	// word of "wi-fi". It is nil unless the word continues a compound.
	Joined []byte
	IsRun  bool
	joints uint64   // bit i is set if a joiner was removed, or is implied, before byte i
	others [][]byte // variants that result from symbols; see [symbolScanner]
}

// MaxWantedRun is the length in bytes of the longest match that is found anywhere in a run.
const MaxWantedRun = 3 * keys.MaxWord

// A run that reaches maxRun bytes is split into parts that share about runOverlap bytes.
const (
	maxRun     = 16 * keys.MaxWord
	runOverlap = MaxWantedRun + keys.MaxWord
)

// wordScanner collects normalized characters into words.
type wordScanner struct {
	SearchWord
	yield   func(SearchWord) bool
	gap     gap  // separators before the word
	cut     bool // whether the word has reached its maximum length
	stopped bool
}

func (s *wordScanner) flush() {
	if len(s.Text) > 0 {
		if s.Text[0] >= hebrewLead && s.Text[0] <= lastArabicLead {
			s.addImpliedJoints()
		}
		s.joints &^= 1 << len(s.Text)
		s.stopped = s.stopped || !s.yield(s.SearchWord)
		s.gap = gap{}
	}
	s.Text = s.Text[:0]
	s.IsRun = false
	s.joints = 0
	s.cut = false
}

// separate ends the current word at the separator r.
func (s *wordScanner) separate(r rune) {
	s.flush()
	s.gap.add(r)
}

// add appends a character to a word or a run.
func (s *wordScanner) add(r rune, isRun bool) {
	if isRun != s.IsRun {
		s.flush()
		s.IsRun = isRun
	}
	s.cut = s.cut || (!isRun && len(s.Text)+utf8.RuneLen(r) > keys.MaxWord)
	if !s.cut {
		s.Text = utf8.AppendRune(s.Text, r)
	}
}

// splitRun emits a long run, and starts the next part at a letter near its end.
func (s *wordScanner) splitRun(t *searchTable) {
	overlap := s.Text[len(s.Text)-runOverlap:]
	for len(overlap) > 0 && !t.startsUnit(overlap) {
		overlap = overlap[1:]
	}
	s.flush()
	s.Text = append(s.Text, overlap...)
	s.IsRun = len(overlap) > 0
}

// joins reports whether the joiner r continues the current word. A quotation mark or apostrophe
// ends a Latin word, as in "l'été".
func (s *wordScanner) joins(r rune) bool {
	const zwnj, firstModifier, lastModifier = 0x200c, 0x2bb, 0x2bf
	if s.IsRun {
		return r == zwnj
	}
	n := len(s.Text)
	return n > 0 && n < keys.MaxWord*3/4 && (s.Text[n-1] >= utf8.RuneSelf || r == zwnj || (r >= firstModifier && r <= lastModifier))
}

// respell returns the character to add in place of r. It unifies pairs of characters that look like
// another spelling, and may remove the first character of the pair.
func (s *wordScanner) respell(r rune) rune {
	canEndPair := r == 'ւ' || r == 'ដ' || r == 'เ' || r == 'ເ' || r == '\u0d57'
	if !canEndPair || s.cut {
		return r
	}
	last, size := utf8.DecodeLastRune(s.Text)
	switch [2]rune{last, r} {
	case [2]rune{'ե', 'ւ'}: // The Armenian ligature և is capitalized as Եվ.
		return 'վ'
	case [2]rune{'\u17d2', 'ដ'}: // These Khmer letters have the same subscript form.
		return 'ត'
	case [2]rune{'เ', 'เ'}, [2]rune{'ເ', 'ເ'}: // The Thai and Lao vowel AE looks like E twice.
		s.Text = s.Text[:len(s.Text)-size]
		return r + 1
	case [2]rune{'\u0d46', '\u0d57'}: // Modern Malayalam omits the left part of the vowel AU.
		s.Text = s.Text[:len(s.Text)-size]
	}
	return r
}

// addNormalized processes one normalized character.
func (s *wordScanner) addNormalized(t *searchTable, r rune) {
	if len(s.Text) >= maxRun {
		s.splitRun(t)
	}
	switch class := t.at(r).class; {
	case class == classLetter, class >= classIdeograph:
		s.add(s.respell(r), class != classLetter)
	case class == classMark && len(s.Text) > 0, class == classOptional && s.IsRun:
		s.add(s.respell(r), s.IsRun)
	case class == classIgnored, class == classDivider && s.IsRun:
	case class != classJoiner || !s.joins(r):
		s.separate(r)
	case !s.IsRun:
		s.joints |= 1 << len(s.Text)
	}
}

// SearchWords returns the words of a case-folded string for the search operator. Each word is valid
// only until the next one is produced. A word is cut at [keys.MaxWord] bytes, and a long run is
// returned in overlapping parts.
//
// Syllables and accents are not composed, so a partly typed word normalizes to a prefix of the
// whole word. The result is part of the on-disk format.
//
// If symbols is set, a trailing "#" or "+" is part of its word, and words that a hyphen, an
// apostrophe or a period connects also have joined forms; see [entity.Constraint.Symbols].
func SearchWords(folded string, symbols bool) iter.Seq[SearchWord] {
	return func(yield func(SearchWord) bool) {
		if symbols {
			s := symbolScanner{yield: yield}
			s.scan(folded)
			return
		}
		s := wordScanner{yield: yield, SearchWord: SearchWord{Text: make([]byte, 0, keys.MaxWord)}}
		s.scan(folded)
	}
}

func (s *wordScanner) scan(folded string) {
	var t *searchTable
	for _, r := range folded {
		switch {
		case (r >= 'a' && r <= 'z') || (r >= '0' && r <= '9'):
			if s.IsRun || len(s.Text) > keys.MaxWord-utf8.UTFMax {
				s.add(r, false)
			} else {
				s.Text = append(s.Text, byte(r))
			}
		case s.stopped:
			return
		case r < utf8.RuneSelf && (t == nil || r == ' '):
			s.separate(r)
		default:
			if t == nil {
				t = loadSearchTable()
			}
			c := t.at(r)
			if c.size == 0 {
				s.addNormalized(t, r)
			}
			for _, r := range t.replacement(c) {
				s.addNormalized(t, r)
			}
		}
	}
	s.flush()
}
