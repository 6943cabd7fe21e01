package query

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
	maxGrams        = 8  // number of n-grams of a run that are looked up in an index
	runWordBytes    = 9  // length of the part of a run that counts as one word for the rank
)

// searchWord is a word of a search string; see [index.SearchWords].
type searchWord struct {
	text []byte
	// alternative is another spelling that matches with a lower rank, or nil.
	alternative []byte
	isRun       bool
	isPrefix    bool // whether the word may be incomplete, because it is the last one or was cut
}

func searchWordsOf(n *ql.Search) (words []searchWord) {
	last := 0
	for word := range index.SearchWords(n.Text) {
		text := cutWord(word.Text, index.MaxWantedRun)
		last = len(words)
		for _, alternative := range word.Alternatives() {
			words = append(words, searchWord{text, alternative, word.IsRun, len(text) < len(word.Text)})
		}
		if len(words) >= maxSearchWords {
			words = words[:maxSearchWords]
			break
		}
	}
	for i := last; i < len(words); i++ {
		words[i].isPrefix = true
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
func (w *searchWord) accepts(text []byte) bool {
	if w.isPrefix {
		return bytes.HasPrefix(text, w.text) || w.alternative != nil && bytes.HasPrefix(text, w.alternative)
	}
	return bytes.Equal(text, w.text) || bytes.Equal(text, w.alternative)
}

// searchTest evaluates a search for one entity at a time.
type searchTest struct {
	words []searchWord
	leaf  int32
	found []foundWords // by position in the list of searched properties
	rank  int64        // relevance of the most recent match; lower ranks come first

	hasAlternatives bool // whether any word has an alternative
	properties      []string
	flat            index.PathFlattener // see [matcher.isOutranked]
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
	position int
}

func (l *matcher) addSearch(n *ql.Search, leaf int32) {
	t := &searchTest{words: searchWordsOf(n), leaf: leaf, properties: n.Properties, found: make([]foundWords, len(n.Properties))}
	t.hasAlternatives = slices.ContainsFunc(t.words, func(w searchWord) bool { return w.alternative != nil })
	l.searches = append(l.searches, t)
	for position, property := range n.Properties {
		if w := l.testsFor(property); w != nil {
			w.searches = append(w.searches, searchedProperty{t, position})
		}
	}
}

// searchText records which words of the given searches occur in a case-folded string.
func (l *matcher) searchText(searches []searchedProperty, text string) {
	if len(searches) == 1 && !searches[0].test.hasAlternatives && len(text) <= yieldBytes && isASCII(text) {
		l.searchASCII(searches[0], text)
		return
	}
	if !l.spend(len(text) / stepBytes) { // Ignored characters produce no words.
		return
	}
	afterRun := false
	for word := range index.SearchWords(text) {
		final := true // whether further words cannot change any rank
		if !l.spend(len(searches) * (1 + len(word.Text)/16)) {
			return
		}
		for _, s := range searches {
			found := &s.test.found[s.position]
			if word.IsRun {
				if !afterRun {
					clear(found.joined[:])
				}
				l.spend(found.addRun(s.test.words, word.Text))
			} else if found.addWord(s.test.words, word.Text); word.MayHaveVariants() {
				l.spend(found.addVariants(s.test.words, word))
			}
			final = final && found.count >= maxCountedWords && found.whole == 1<<len(s.test.words)-1
		}
		if afterRun = word.IsRun; final {
			return
		}
	}
}

// addWord records the wanted words that match a word of the property.
func (f *foundWords) addWord(wanted []searchWord, text []byte) {
	f.count++
	for i := range wanted {
		if w := &wanted[i]; w.accepts(text) {
			f.prefix |= 1 << i
			if bytes.Equal(text, w.text) {
				f.whole |= 1 << i
			}
		}
	}
}

// addVariants records the wanted words that match a variant of a word. It returns the work done.
func (f *foundWords) addVariants(wanted []searchWord, word index.SearchWord) (steps int) {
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
func (f *foundWords) addRun(wanted []searchWord, run []byte) (steps int) {
	f.count += 1 + len(run)/runWordBytes
	for i := range wanted {
		if w := &wanted[i]; w.isRun && f.whole&(1<<i) == 0 {
			match, compared := index.FindInRun(run, w.text, w.isPrefix)
			if steps += compared; match == index.ExactMatch {
				f.whole |= 1 << i
			} else if match == index.LooseMatch {
				f.prefix |= 1 << i
			} else if f.prefix&(1<<i) == 0 {
				steps += bit(f.joined[i] > 0) * min(len(run), len(w.text)) / 3
				f.joined[i] = uint8(index.ContinueInRun(run, w.text, int(f.joined[i]), w.isPrefix))
				f.prefix |= uint32(bit(int(f.joined[i]) == len(w.text))) << i
			}
		}
	}
	return steps
}

// searchASCII is a fast path of [matcher.searchText]. It looks for each wanted word instead of
// splitting the whole text.
func (l *matcher) searchASCII(s searchedProperty, text string) {
	inWord := func(i int) bool { return i >= 0 && i < len(text) && (text[i]-'a' < 26 || text[i]-'0' < 10) }
	found := &s.test.found[s.position]
	for i := 0; i < len(text) && found.count < maxCountedWords; i++ {
		found.count += bit(inWord(i) && !inWord(i-1))
	}
	for i := range s.test.words {
		wanted := &s.test.words[i]
		steps := 1 + len(text)/stepBytes
		for end := 0; found.whole&(1<<i) == 0; steps++ {
			at := strings.Index(text[end:], unsafeString(wanted.text))
			if at < 0 {
				break
			}
			at += end
			switch end = at + len(wanted.text); {
			case inWord(at - 1):
			case !inWord(end) || len(wanted.text) == keys.MaxWord:
				found.whole |= 1 << i
			case wanted.isPrefix:
				found.prefix |= 1 << i
			}
		}
		if !l.spend(steps) {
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

// evaluate reports whether the entity matches, and sets its rank. Entities are ranked by the number
// of leading properties that are needed to find all words, then by whether any word matches only
// loosely, and then by the length of the last needed property. The rank depends on no other
// entity, so it reveals nothing about hidden entities and stays valid in cursors.
func (t *searchTest) evaluate() bool {
	all := uint32(1)<<len(t.words) - 1
	var whole, prefix uint32
	for k, found := range t.found {
		if whole, prefix = whole|found.whole, prefix|found.prefix; all != 0 && whole|prefix == all {
			t.rank = int64((2*k+bit(whole != all))*ranksPerTier + min(found.count, maxCountedWords))
			return true
		}
	}
	return false
}

// search returns the term for a search. It is opaque unless every property has a complete search
// index.
func (c *catalog) search(n *ql.Search) *term {
	words := searchWordsOf(n)
	if len(words) == 0 {
		return constant(false)
	}
	all := &term{kind: allOf}
	for range words {
		all.parts = append(all.parts, &term{kind: anyOf})
	}
	for _, property := range n.Properties {
		x, ok := c.searchIndex(property)
		if !ok {
			return &term{kind: opaque}
		}
		// The plan of a restricted search must not depend on whether a hidden entity is too large.
		tooLarge := x.lookup("", true)
		hasTooLarge := c.s.meter.restricted || c.s.estimate(tooLarge.leaf.run) > 0
		for i, word := range words {
			if all.parts[i].parts = append(all.parts[i].parts, x.word(word)); hasTooLarge {
				all.parts[i].parts = append(all.parts[i].parts, tooLarge)
			}
		}
	}
	return all
}

// searchIndex is the search index of one property.
type searchIndex struct {
	name   string
	prefix []byte
}

// searchIndex returns the search index of a property, or false if it has no complete one. An old
// index, which a node of release 0.3 can send in a snapshot or a move, may lack matches.
func (c *catalog) searchIndex(property string) (searchIndex, bool) {
	at := slices.IndexFunc(c.settings.Plan.Constraints, func(k entity.Constraint) bool {
		return k.Kind == entity.SearchConstraint && k.Properties[0] == property
	})
	if at < 0 || c.settings.HasOldSearch() || c.settings.Building(c.settings.Plan.Constraints[at].Number) {
		return searchIndex{}, false
	}
	return searchIndex{property + " search", keys.AppendSearch(nil, c.s.view.Partition(), c.s.req.App, c.storage, c.settings.Plan.Constraints[at].Number)}, true
}

func (x *searchIndex) lookup(word string, inexact bool) *term {
	return &term{kind: atRun, leaf: &leaf{index: x.name, run: keys.AppendWord(bytes.Clone(x.prefix), word), inexact: inexact}}
}

// word returns the term that finds a word of a search string.
func (x *searchIndex) word(word searchWord) *term {
	if word.isRun {
		return x.run(word.text)
	}
	t := x.spelling(word.text, word.isPrefix)
	if word.alternative == nil {
		return t
	}
	return &term{kind: anyOf, parts: []*term{t, x.spelling(word.alternative, word.isPrefix)}}
}

// run returns the term that finds the candidates for a run. The index has the n-grams of a run, but
// not their positions.
func (x *searchIndex) run(text []byte) *term {
	all := &term{kind: allOf}
	for gram, complete := range index.Grams(text) {
		if len(all.parts) == 0 {
			all.parts = append(all.parts, x.spelling(gram, !complete))
		} else if complete && len(all.parts) < maxGrams {
			t := x.spelling(gram, false)
			for _, short := range index.ShortGrams(gram) {
				t = &term{kind: anyOf, parts: []*term{t, x.lookup(short, true)}}
			}
			all.parts = append(all.parts, t)
		}
	}
	return all
}

// spelling returns the term that finds the entries that equal text, or that start with it.
func (x *searchIndex) spelling(text []byte, isPrefix bool) *term {
	inexact := text[0] >= utf8.RuneSelf // An n-gram does not prove a match.
	if !isPrefix {
		return x.lookup(string(text), inexact)
	}
	lower := keys.AppendWordPrefix(bytes.Clone(x.prefix), string(text))
	return &term{kind: inRanges, leaf: &leaf{index: x.name, ranges: []keyRange{{lower, keys.Successor(lower)}}, inexact: inexact}}
}
