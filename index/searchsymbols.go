package index

import (
	"math/bits"
	"unicode/utf8"

	"github.com/trellisdb/trellis/storage/keys"
)

// This file lets the symbols around a word affect its terms. It only adds terms, so an index with
// symbols also has the candidates of a search that ignores them.

// maxSuffix is the number of trailing symbols that can be part of a word, as in "c++".
const maxSuffix = 2

// gap describes the separators between two words.
type gap struct {
	size       int // number of characters
	suffix     [maxSuffix]byte
	suffixSize int  // number of leading characters that are in suffix
	connects   bool // whether the gap is exactly one hyphen, apostrophe or period
}

// add appends a normalized character.
func (g *gap) add(r rune) {
	g.connects = false
	switch r {
	case '-', '\u2010', '\'', '‘', '’', '.':
		g.connects = g.size == 0
	case '+':
		g.addSuffix('+')
	case '#', '♯':
		g.addSuffix('#')
	}
	g.size++
}

func (g *gap) addSuffix(symbol byte) {
	if g.size == g.suffixSize && g.size < maxSuffix {
		g.suffix[g.size] = symbol
		g.suffixSize++
	}
}

// symbolScanner delays each word of a [wordScanner] until the symbols that follow it are known.
type symbolScanner struct {
	yield     func(SearchWord) bool
	pending   SearchWord // its Text is empty before the first word
	continues bool       // whether pending is connected to the previous word
	compound  []byte     // the connected words before pending, without their separators
	lastPart  int        // offset of the last word in compound
	pair      []byte     // buffer for the previous word followed by pending
	others    [4][]byte  // buffer for [SearchWord.others]
}

// scan yields the words of a case-folded string.
func (s *symbolScanner) scan(folded string) {
	buffer := make([]byte, 4*keys.MaxWord)
	part := func(i int) []byte { return buffer[i*keys.MaxWord:][:0:keys.MaxWord] }
	s.pending.Text = part(0)
	s.compound = part(1)
	s.pair = part(2)
	words := wordScanner{SearchWord: SearchWord{Text: part(3)}}
	words.yield = func(next SearchWord) bool { return s.advance(words.gap, next) }
	words.scan(folded)
	if !words.stopped {
		s.advance(words.gap, SearchWord{})
	}
}

// advance yields the pending word, and replaces it with next, which is empty at the end of the
// text. It returns false if the consumer has stopped.
func (s *symbolScanner) advance(between gap, next SearchWord) bool {
	word := s.pending
	if len(word.Text) > 0 {
		isFollowed := len(next.Text) > 0 && !next.IsRun
		word.others = s.others[:0]
		word.addSuffix(between, isFollowed)
		s.join(&word)
		if !s.yield(word) {
			return false
		}
		s.continues = between.connects && isFollowed && !word.IsRun && !isOneNumber(word.Text, next.Text)
	}
	text := word.Text[:0] // Reuse the buffer, because the scanner overwrites next.Text.
	text = append(text, next.Text...)
	s.pending = next
	s.pending.Text = text
	return true
}

// isOneNumber reports whether two words meet at digits, as in "3.14" or "1-2". Joining them would
// produce another number.
func isOneNumber(before, after []byte) bool {
	return isDigitByte(before[len(before)-1]) && isDigitByte(after[0])
}

func isDigitByte(b byte) bool { return b >= '0' && b <= '9' }

// addSuffix gives the word a spelling with the symbols that follow it. That spelling becomes the
// word's Text unless the symbols only separate it from the next word, as in "a+b" or "issue#12".
// If the word has joints, as after an Arabic particle, the symbols also belong to its last part.
func (w *SearchWord) addSuffix(after gap, isFollowed bool) {
	if after.suffixSize == 0 || w.IsRun || len(w.Text) > keys.MaxWord-maxSuffix {
		return
	}
	lastPart := max(0, bits.Len64(w.joints)-1)
	if w.Text[lastPart] >= hebrewLead {
		return
	}
	suffix := after.suffix[:after.suffixSize]
	isLetter := utf8.RuneCount(w.Text[lastPart:]) == 1 && !isDigitByte(w.Text[lastPart])
	isName := string(suffix) == "++" || (isLetter && string(suffix) == "#") // as in "c++17" or "f#m"
	isSeparator := isFollowed && after.size == after.suffixSize && !isName
	bare := len(w.Text)
	w.Text = append(w.Text, suffix...)
	if lastPart > 0 {
		w.others = append(w.others, w.Text[lastPart:])
	}
	if isSeparator {
		w.others = append(w.others, w.Text)
		w.Text = w.Text[:bare]
		return
	}
	w.others = append(w.others, w.Text[:bare])
}

// join adds a word to the current compound, or starts a new one. It gives the word two joined
// forms if they fit: with all previous words of the compound, and with only the last of them.
func (s *symbolScanner) join(w *SearchWord) {
	previous := s.compound[s.lastPart:]
	fits := s.continues && len(s.compound)+len(w.Text) <= keys.MaxWord
	if s.continues && s.lastPart > 0 && len(previous)+len(w.Text) <= keys.MaxWord {
		s.pair = append(append(s.pair[:0], previous...), w.Text...)
		w.others = append(w.others, s.pair)
	}
	if !fits {
		s.compound = s.compound[:0]
	}
	s.lastPart = len(s.compound)
	s.compound = append(s.compound, w.Text...)
	if fits {
		w.Joined = s.compound
		w.others = append(w.others, s.compound)
	}
}
