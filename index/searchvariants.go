package index

import (
	"bytes"
	"math/bits"
	"slices"
	"strings"
	"unicode/utf8"
)

// First bytes of the letters of some scripts in UTF-8. Arabic and Hebrew letters have two bytes.
const (
	hebrewLead, arabicLead, indicLead = 0xd7, 0xd8, 0xe0
	lastArabicLead                    = 0xdb
	letterBytes                       = 2
)

// These lists hold the letters that can be attached to the front of a word, in their order:
// conjunctions, prepositions and the Hebrew article.
var (
	arabicClitics = []string{"وف", "بكل"}
	hebrewClitics = []string{"ו", "כ", "ש", "בכלמ", "ה"}
)

const arabicArticle, hebrewArticle = "ال", "ה"

// allah starts like the article, but its remainder is an unrelated word.
const allah = "الله"

// addImpliedJoints marks the positions in an Arabic or Hebrew word at which other writers put a
// space: after "Abd" and "Abu" in a name, and before a number or a Latin word.
func (w *SearchWord) addImpliedJoints() {
	text := unsafeString(w.Text)
	if strings.HasPrefix(text, "عبدال") || (strings.HasPrefix(text, "ابو") && len(text) >= 6*letterBytes) {
		w.joints |= 1 << (3 * letterBytes)
	}
	if at := slices.IndexFunc(w.Text, func(b byte) bool { return b < utf8.RuneSelf }); at > 0 {
		w.joints |= 1 << at
	}
}

// nasalClusters maps each Devanagari nasal to the consonants before which it can be written as
// anusvara.
var nasalClusters = map[rune]string{'ङ': "कखगघ", 'ञ': "चछजझ", 'ण': "टठडढ", 'न': "चछजझटठडढतथदधस", 'म': "पफबभ"}

// MayHaveVariants is a fast test that is true if [SearchWord.EachVariant] can find any variant.
func (w *SearchWord) MayHaveVariants() bool {
	return w.joints != 0 || len(w.others) > 0 || w.Text[0] >= hebrewLead
}

// EachVariant calls visit with the other spellings by which a stored word is found: its parts
// between joiners, its joined forms, the word with or without the symbols that follow it, the word
// without attached Arabic or Hebrew particles, and its spelling with anusvara. The word must not be
// a run. The variants are part of the on-disk format.
//
// Many Hebrew roots start with the letter of a particle, so a stem of two letters is visited only
// after the article, or if shortStems is set.
func (w *SearchWord) EachVariant(shortStems bool, visit func([]byte)) {
	bare := SearchWord{Text: bytes.TrimRight(w.Text, "+#"), joints: w.joints}
	bare.eachPart(visit)
	for _, other := range w.others {
		visit(other)
	}
	switch w.Text[0] {
	case hebrewLead:
		eachHebrewStem(bare.Text, shortStems, visit)
	case arabicLead, arabicLead + 1:
		eachArabicStem(bare.Text, visit)
	case indicLead:
		if respelled := withAnusvara(bare.Text); respelled != nil {
			visit(respelled)
		}
	}
}

// Alternatives returns copies of the words that can together replace a word of a search string: its
// parts between joiners, the word without its article, or its spelling with anusvara. If there are
// none, the result has one nil element.
func (w *SearchWord) Alternatives() (list [][]byte) {
	w.eachPart(func(part []byte) { list = append(list, bytes.Clone(part)) })
	if list != nil {
		return list
	}
	for _, article := range []string{arabicArticle, hebrewArticle} {
		if stem, ok := bytes.CutPrefix(w.Text, []byte(article)); ok && len(w.Text) >= 4*letterBytes && string(w.Text) != allah {
			return [][]byte{bytes.Clone(stem)}
		}
	}
	return [][]byte{withAnusvara(w.Text)}
}

func (w *SearchWord) eachPart(visit func([]byte)) {
	for start, rest := 0, w.joints; w.joints != 0 && start < len(w.Text); rest &= rest - 1 {
		end := min(bits.TrailingZeros64(rest), len(w.Text))
		visit(w.Text[start:end])
		start = end
	}
}

// cutClitic removes the first letter of word if it is one of letters and two letters remain.
func cutClitic(word []byte, letters string) ([]byte, bool) {
	if r, size := utf8.DecodeRune(word); len(word) >= 3*letterBytes && strings.ContainsRune(letters, r) {
		return word[size:], true
	}
	return word, false
}

// eachHebrewStem visits the word after removing each particle.
func eachHebrewStem(word []byte, shortStems bool, visit func([]byte)) {
	for _, letters := range hebrewClitics {
		var ok bool
		word, ok = cutClitic(word, letters)
		if !ok {
			continue
		}
		if shortStems || len(word) > 2*letterBytes || letters == hebrewArticle {
			visit(word)
		}
	}
}

// eachArabicStem visits the word without "and", and without the particles up to and including its
// article. Other particles are not removed, because many roots start with the same letters.
func eachArabicStem(word []byte, visit func([]byte)) {
	if stem, ok := cutClitic(word, "و"); ok && len(stem) > 2*letterBytes {
		visit(stem)
	}
	word, _ = cutClitic(word, arabicClitics[0])
	stem, ok := bytes.CutPrefix(word, []byte("لل")) // The article loses its alef after this preposition.
	if ok {
		word = append([]byte(arabicArticle), stem...)
	} else {
		word, _ = cutClitic(word, arabicClitics[1])
		stem, ok = bytes.CutPrefix(word, []byte(arabicArticle))
	}
	if ok && len(stem) >= 2*letterBytes {
		visit(word)
		if string(word) != allah {
			visit(stem)
		}
	}
}

// withAnusvara returns a Devanagari word with anusvara in place of its nasal clusters, or nil if it
// has none.
func withAnusvara(word []byte) (respelled []byte) {
	const virama, anusvara = "\u094d", "\u0902"
	copied := 0
	for at := 0; ; {
		before, after, ok := bytes.Cut(word[at:], []byte(virama))
		if !ok {
			break
		}
		at = len(word) - len(after)
		nasal, size := utf8.DecodeLastRune(before)
		if next, _ := utf8.DecodeRune(after); strings.ContainsRune(nasalClusters[nasal], next) {
			respelled = append(append(respelled, word[copied:at-len(virama)-size]...), anusvara...)
			copied = at
		}
	}
	if copied == 0 {
		return nil
	}
	return append(respelled, word[copied:]...)
}
