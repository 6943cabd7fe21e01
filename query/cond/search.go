package cond

import (
	"bytes"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file implements the search operator.

const (
	maxSearchWords  = 16 // number of words of a search string that are used
	maxCountedWords = 16 // number of words above which the length of a property does not affect its rank
	runWordBytes    = 9  // length of the part of a run that counts as one word for the rank

	// RanksPerTier is the number of relevance ranks in a tier, one for each length of the text.
	RanksPerTier = maxCountedWords + 1
)

// SearchWord is a word of a search string; see [index.SearchWords].
type SearchWord struct {
	Text []byte
	// Alternative is another spelling that matches with a lower rank, or nil.
	Alternative []byte
	// Joined is the joined form of the compound that the word is a part of, or nil. It matches with a
	// lower rank.
	Joined         []byte
	IsRun          bool
	IsPrefix       bool // whether the word may be incomplete, because it is the last one or was cut
	IsJoinedPrefix bool // whether Joined may be incomplete, because it ends with the last word
}

// SearchWords returns the words that a search looks for.
func SearchWords(n *ql.Search) (words []SearchWord) {
	last, compound := 0, 0 // positions at which the last word and its compound start
	for word := range index.SearchWords(n.Text, !n.IgnoresSymbols) {
		text := cutWord(word.Text, index.MaxWantedRun)
		last = len(words)
		for _, alternative := range word.Alternatives() {
			words = append(words, SearchWord{Text: text, Alternative: alternative, IsRun: word.IsRun, IsPrefix: len(text) < len(word.Text)})
		}
		if word.Joined == nil {
			compound = last
		}
		joined := bytes.Clone(word.Joined)
		for i := compound; i < len(words); i++ {
			words[i].Joined = joined
		}
		if len(words) >= maxSearchWords {
			words = words[:maxSearchWords]
			break
		}
	}
	for i := last; i < len(words); i++ {
		words[i].IsPrefix = true
	}
	for i := compound; i < len(words); i++ {
		words[i].IsJoinedPrefix = words[i].Joined != nil
	}
	return words
}

// cutWord returns a copy of the characters in the first limit bytes of text.
func cutWord(text []byte, limit int) []byte {
	end := min(len(text), limit)
	for end < len(text) && !utf8.RuneStart(text[end]) {
		end--
	}
	return bytes.Clone(text[:end])
}

// accepts reports whether w matches a word or a variant that is not a run.
func (w *SearchWord) accepts(text []byte) bool {
	if bytes.Equal(text, w.Joined) || (w.IsJoinedPrefix && bytes.HasPrefix(text, w.Joined)) {
		return true
	}
	if w.IsPrefix {
		return bytes.HasPrefix(text, w.Text) || (w.Alternative != nil && bytes.HasPrefix(text, w.Alternative))
	}
	return bytes.Equal(text, w.Text) || bytes.Equal(text, w.Alternative)
}

// searchTest is a compiled search.
type searchTest struct {
	words           []SearchWord
	leaf            int32
	first           int // position of the first property in Matcher.found
	properties      []string
	hasAlternatives bool // whether any word has an alternative or a joined form
	symbols         bool // whether symbols affect the words
}

// foundWords describes the words of one property. Bit i of a mask stands for word i of the search.
type foundWords struct {
	whole  uint32
	prefix uint32 // words that match at least as a prefix or in another spelling
	count  int
	joined [maxSearchWords]uint8 // bytes of each word that the preceding runs have matched
}

// searchedProperty links a property to a search that includes it.
type searchedProperty struct {
	test     *searchTest
	position int // position in Matcher.found
}

func (b *Builder) addSearch(n *ql.Search, leaf int32) {
	t := &searchTest{words: SearchWords(n), leaf: leaf, properties: n.Properties, first: b.condition.searched}
	t.symbols = !n.IgnoresSymbols
	t.hasAlternatives = slices.ContainsFunc(t.words, func(w SearchWord) bool { return w.Alternative != nil || w.Joined != nil })
	b.condition.searches = append(b.condition.searches, t)
	b.condition.searched += len(n.Properties)
	for position, property := range n.Properties {
		if w := b.testsFor(property, false); w != nil {
			w.searches = append(w.searches, searchedProperty{t, t.first + position})
		}
	}
}

// searchText records which words of the given searches occur in a case-folded string.
func (m *Matcher) searchText(searches []searchedProperty, text string) {
	isSimpleSearch := len(searches) == 1 && !searches[0].test.hasAlternatives
	if isSimpleSearch && len(text) <= YieldBytes && isASCII(text) && !searches[0].test.dependsOnSymbols(text) {
		m.searchASCII(searches[0], text)
		return
	}
	for _, symbols := range [...]bool{true, false} { // Live queries that share a matcher can differ.
		if slices.ContainsFunc(searches, func(s searchedProperty) bool { return s.test.symbols == symbols }) {
			m.searchWords(searches, text, symbols)
		}
	}
}

// searchWords implements [Matcher.searchText] for the searches that treat symbols as specified.
func (m *Matcher) searchWords(searches []searchedProperty, text string, symbols bool) {
	if !m.Spend(len(text) / StepBytes) { // Ignored characters produce no words.
		return
	}
	afterRun := false
	for word := range index.SearchWords(text, symbols) {
		final := true // whether further words cannot change any rank
		if !m.Spend(len(searches) * (1 + len(word.Text)/16)) {
			return
		}
		for _, s := range searches {
			if s.test.symbols != symbols {
				continue
			}
			found := &m.found[s.position]
			if word.IsRun {
				if !afterRun {
					clear(found.joined[:])
				}
				m.Spend(found.addRun(s.test.words, word.Text))
			} else {
				found.addWord(s.test.words, word.Text)
				if word.MayHaveVariants() {
					m.Spend(found.addVariants(s.test.words, word))
				}
			}
			final = final && found.count >= maxCountedWords && found.whole == 1<<len(s.test.words)-1
		}
		afterRun = word.IsRun
		if final {
			return
		}
	}
}

// addWord records the wanted words that match a word of the property.
func (f *foundWords) addWord(wanted []SearchWord, text []byte) {
	f.count++
	for i := range wanted {
		if w := &wanted[i]; w.accepts(text) {
			f.prefix |= 1 << i
			if bytes.Equal(text, w.Text) {
				f.whole |= 1 << i
			}
		}
	}
}

// addVariants records the wanted words that match a variant of a word. It returns the work done.
func (f *foundWords) addVariants(wanted []SearchWord, word index.SearchWord) (steps int) {
	// A short stem is ambiguous unless another word narrows the search.
	word.EachVariant(len(wanted) > 1, func(variant []byte) {
		steps++
		for i := range wanted {
			if wanted[i].accepts(variant) {
				f.prefix |= 1 << i
			}
		}
	})
	return steps
}

// addRun records the wanted words that occur in a run. It returns the work done.
func (f *foundWords) addRun(wanted []SearchWord, run []byte) (steps int) {
	f.count += 1 + len(run)/runWordBytes
	for i := range wanted {
		if w := &wanted[i]; w.IsRun && f.whole&(1<<i) == 0 {
			match, compared := index.FindInRun(run, w.Text, w.IsPrefix)
			steps += compared
			if match == index.ExactMatch {
				f.whole |= 1 << i
			} else if match == index.LooseMatch {
				f.prefix |= 1 << i
			} else if f.prefix&(1<<i) == 0 {
				steps += bit(f.joined[i] > 0) * min(len(run), len(w.Text)) / 3
				f.joined[i] = uint8(index.ContinueInRun(run, w.Text, int(f.joined[i]), w.IsPrefix))
				f.prefix |= uint32(bit(int(f.joined[i]) == len(w.Text))) << i
			}
		}
	}
	return steps
}

// dependsOnSymbols reports whether the symbols in an ASCII text can affect the search: if a word
// has a suffix, or if a wanted word starts with a part of a compound.
func (t *searchTest) dependsOnSymbols(text string) bool {
	if !t.symbols {
		return false
	}
	start := 0 // start of the current word
	for i := range len(text) {
		c := text[i]
		if isWordByte(c) {
			continue
		}
		word := text[start:i]
		start = i + 1
		if word == "" {
			continue
		}
		if c == '#' || c == '+' {
			return true
		}
		connects := (c == '-' || c == '\'' || c == '.') && start < len(text) && isWordByte(text[start])
		if connects && t.hasWordWithPrefix(word) {
			return true
		}
	}
	return false
}

func (t *searchTest) hasWordWithPrefix(prefix string) bool {
	return slices.ContainsFunc(t.words, func(w SearchWord) bool { return strings.HasPrefix(unsafeString(w.Text), prefix) })
}

// isWordByte reports whether a byte of a case-folded string is an ASCII letter or digit.
func isWordByte(c byte) bool { return c-'a' < 26 || c-'0' < 10 }

// searchASCII is a fast path of [Matcher.searchText]. It looks for each wanted word instead of
// splitting the whole text.
func (m *Matcher) searchASCII(s searchedProperty, text string) {
	inWord := func(i int) bool { return i >= 0 && i < len(text) && isWordByte(text[i]) }
	found := &m.found[s.position]
	for i := 0; i < len(text) && found.count < maxCountedWords; i++ {
		found.count += bit(inWord(i) && !inWord(i-1))
	}
	for i := range s.test.words {
		wanted := &s.test.words[i]
		steps := 1 + len(text)/StepBytes
		for end := 0; found.whole&(1<<i) == 0; steps++ {
			at := strings.Index(text[end:], unsafeString(wanted.Text))
			if at < 0 {
				break
			}
			at += end
			switch end = at + len(wanted.Text); {
			case inWord(at - 1):
			case !inWord(end) || len(wanted.Text) == keys.MaxWord:
				found.whole |= 1 << i
			case wanted.IsPrefix:
				found.prefix |= 1 << i
			}
		}
		if !m.Spend(steps) {
			return
		}
	}
}

func isASCII(s string) bool {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return false
		}
	}
	return true
}

// finishSearch reports whether the entity matches, and sets its rank. Entities are ranked by the
// number of leading properties that are needed to find all words, then by whether any word matches
// only loosely, and then by the length of the last needed property. The rank depends on no other
// entity, so it reveals nothing about hidden entities and stays valid in cursors.
func (m *Matcher) finishSearch(t *searchTest) bool {
	all := uint32(1)<<len(t.words) - 1
	var whole, prefix uint32
	for k, found := range m.found[t.first:][:len(t.properties)] {
		whole |= found.whole
		prefix |= found.prefix
		if all != 0 && whole|prefix == all {
			m.Rank = int64((2*k+bit(whole != all))*RanksPerTier + min(found.count, maxCountedWords))
			return true
		}
	}
	return false
}

// SearchIn evaluates only the condition's search, which must exist, in the first n of its
// properties. It sets m.Rank if it returns true. The caller must check [Matcher.Err].
func (m *Matcher) SearchIn(e *entity.Entity, n int) bool {
	m.reset()
	t := m.condition.searches[0]
	m.flatten(e, index.Selection{Paths: t.properties[:n]}, searchVisitor{m})
	return m.err == nil && m.finishSearch(t)
}

// searchVisitor is an [index.Visitor] that evaluates only the search of a matcher.
type searchVisitor struct{ matcher *Matcher }

func (searchVisitor) Point([]byte, float64, float64) {}

func (v searchVisitor) Scalar(path []byte, value *entity.Value) {
	if w := v.matcher.condition.paths[string(path)]; w != nil && w.searches != nil && value.Class == entity.StringClass {
		v.matcher.searchText(w.searches, value.String)
	}
}

// WordCounter finds the length of a property's text, as it counts for the rank of a search.
type WordCounter struct{ matcher Matcher }

// NewWordCounter returns a counter for a case-folded property; see [ql.Search.IgnoresSymbols].
func NewWordCounter(property string, ignoresSymbols bool) *WordCounter {
	var b Builder
	b.Add(&ql.Search{Properties: []string{property}, IgnoresSymbols: ignoresSymbols})
	c := new(WordCounter)
	c.matcher.Use(b.Build(""))
	return c
}

// Count returns the number that a search adds to the first rank of the entity's tier.
func (c *WordCounter) Count(e *entity.Entity) (int, error) {
	c.matcher.SearchIn(e, 1)
	return min(c.matcher.found[0].count, maxCountedWords), c.matcher.err
}
