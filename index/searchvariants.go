package index

import (
	"bytes"
	"math/bits"
	"strings"
	"unicode/utf8"
)

// First bytes of the letters of some scripts in UTF-8. Arabic and Hebrew letters have two bytes.
const (
	hebrewLead, arabicLead, indicLead = 0xd7, 0xd8, 0xe0
	letterBytes                       = 2
)

// These lists hold the letters that can be attached to the front of a word, in their order:
// conjunctions, prepositions and the Hebrew article.
var (
	arabicClitics = []string{"وف", "بكل"}
	hebrewClitics = []string{"ו", "כ", "ש", "בכלמ", "ה"}
)

const arabicArticle, hebrewArticle = "ال", "ה"

// nasalClusters maps each Devanagari nasal to the consonants before which it can be written as
// anusvara.
var nasalClusters = map[rune]string{'ङ': "कखगघ", 'ञ': "चछजझ", 'ण': "टठडढ", 'न': "चछजझटठडढतथदधस", 'म': "पफबभ"}

// MayHaveVariants is a fast test that is true if [SearchWord.EachVariant] can find any variant.
func (w *SearchWord) MayHaveVariants() bool { return w.joints != 0 || w.Text[0] >= hebrewLead }

// EachVariant calls visit with the other spellings by which a stored word is found: its parts
// between joiners, the word without attached Arabic or Hebrew particles, and its spelling with
// anusvara. The word must not be a run. The variants are part of the on-disk format.
func (w *SearchWord) EachVariant(visit func([]byte)) {
	w.eachPart(visit)
	switch w.Text[0] {
	case hebrewLead:
		eachHebrewStem(w.Text, visit)
	case arabicLead, arabicLead + 1:
		eachArabicStem(w.Text, visit)
	case indicLead:
		if respelled := withAnusvara(w.Text); respelled != nil {
			visit(respelled)
		}
	}
}

// Alternatives returns copies of the words that can together replace a word of a search string: its
// parts between joiners, the word without its article, or its spelling with anusvara. If there are
// none, the result has one nil element.
func (w *SearchWord) Alternatives() (list [][]byte) {
	if w.eachPart(func(part []byte) { list = append(list, bytes.Clone(part)) }); list != nil {
		return list
	}
	for _, article := range []string{arabicArticle, hebrewArticle} {
		if stem, ok := bytes.CutPrefix(w.Text, []byte(article)); ok && len(w.Text) >= 4*letterBytes {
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

// eachHebrewStem visits the word after removing each particle. Many roots start with the same
// letters, so a stem of two letters counts only after the article.
func eachHebrewStem(word []byte, visit func([]byte)) {
	for _, letters := range hebrewClitics {
		var ok bool
		if word, ok = cutClitic(word, letters); ok && (len(word) > 2*letterBytes || letters == hebrewArticle) {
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
		visit(stem)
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
			respelled, copied = append(append(respelled, word[copied:at-len(virama)-size]...), anusvara...), at
		}
	}
	if copied == 0 {
		return nil
	}
	return append(respelled, word[copied:]...)
}
