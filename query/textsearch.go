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
)

// searchWord is a word of a search string; see [index.SearchWords].
type searchWord struct {
	text  []byte
	isRun bool
}

func searchWordsOf(n *ql.Search) (words []searchWord) {
	for text, isRun := range index.SearchWords(n.Text) {
		end := min(len(text), keys.MaxWord)
		for end < len(text) && !utf8.RuneStart(text[end]) {
			end--
		}
		if words = append(words, searchWord{bytes.Clone(text[:end]), isRun}); len(words) == maxSearchWords {
			break
		}
	}
	return words
}

// searchTest evaluates a search for one entity at a time.
type searchTest struct {
	words []searchWord
	leaf  int32
	found []foundWords // by position in the list of searched properties
	rank  int64        // relevance of the most recent match; lower ranks come first

	properties []string
	flat       index.PathFlattener // see [matcher.isOutranked]
}

// foundWords describes the words of one property. Bit i of a mask stands for word i of the search.
type foundWords struct {
	whole, prefix uint32
	count         int
}

// searchedProperty links a property to a search that includes it.
type searchedProperty struct {
	test     *searchTest
	position int
}

func (l *matcher) addSearch(n *ql.Search, leaf int32) {
	t := &searchTest{words: searchWordsOf(n), leaf: leaf, properties: n.Properties, found: make([]foundWords, len(n.Properties))}
	l.searches = append(l.searches, t)
	for position, property := range n.Properties {
		if w := l.testsFor(property); w != nil {
			w.searches = append(w.searches, searchedProperty{t, position})
		}
	}
}

// searchText records which words of the given searches occur in a case-folded string.
func (l *matcher) searchText(searches []searchedProperty, text string) {
	if len(searches) == 1 && len(text) <= yieldBytes && isASCII(text) {
		l.searchASCII(searches[0], text)
		return
	}
	for word, isRun := range index.SearchWords(text) {
		final := true // whether further words cannot change any rank
		if !l.spend(len(searches) * (1 + len(word)/16)) {
			return
		}
		for _, s := range searches {
			found := &s.test.found[s.position]
			found.count++
			for i, wanted := range s.test.words {
				switch {
				case isRun != wanted.isRun:
				case isRun && bytes.Contains(word, wanted.text), bytes.Equal(word, wanted.text):
					found.whole |= 1 << i
				case i == len(s.test.words)-1 && bytes.HasPrefix(word, wanted.text):
					found.prefix |= 1 << i
				}
			}
			final = final && found.count >= maxCountedWords && found.whole == 1<<len(s.test.words)-1
		}
		if final {
			return
		}
	}
}

// searchASCII is a fast path of [matcher.searchText]. It looks for each wanted word instead of
// splitting the whole text.
func (l *matcher) searchASCII(s searchedProperty, text string) {
	inWord := func(i int) bool { return i >= 0 && i < len(text) && (text[i]-'a' < 26 || text[i]-'0' < 10) }
	found := &s.test.found[s.position]
	for i := 0; i < len(text) && found.count < maxCountedWords; i++ {
		found.count += bit(inWord(i) && !inWord(i-1))
	}
	for i, wanted := range s.test.words {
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
			case i == len(s.test.words)-1:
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
// of leading properties that are needed to find all words, then by whether the last word is only a
// prefix, and then by the length of the last needed property. The rank depends on no other entity,
// so it reveals nothing about hidden entities and stays valid in cursors.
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
			if all.parts[i].parts = append(all.parts[i].parts, x.word(word, i == len(words)-1)); hasTooLarge {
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

// searchIndex returns the search index of a property, or false if it has no complete one.
func (c *catalog) searchIndex(property string) (searchIndex, bool) {
	at := slices.IndexFunc(c.settings.Plan.Constraints, func(k entity.Constraint) bool {
		return k.Kind == entity.SearchConstraint && k.Properties[0] == property
	})
	if at < 0 || c.settings.Building(c.settings.Plan.Constraints[at].Number) {
		return searchIndex{}, false
	}
	return searchIndex{property + " search", keys.AppendSearch(nil, c.s.view.Partition(), c.s.req.App, c.c, c.settings.Plan.Constraints[at].Number)}, true
}

func (x *searchIndex) lookup(word string, inexact bool) *term {
	return &term{kind: atRun, leaf: &leaf{index: x.name, run: keys.AppendWord(bytes.Clone(x.prefix), word), inexact: inexact}}
}

// word returns the term that finds a word of a search string, or the words that start with it.
func (x *searchIndex) word(word searchWord, isPrefix bool) *term {
	switch text := string(word.text); {
	case word.isRun: // The index has the characters of a run, but not their positions.
		all := &term{kind: allOf}
		for _, character := range slices.Compact(slices.Sorted(strings.SplitSeq(text, ""))) {
			all.parts = append(all.parts, x.lookup(character, true))
		}
		return all
	case isPrefix:
		lower := keys.AppendWordPrefix(bytes.Clone(x.prefix), text)
		// A mark can start a word, and can also be a character of a run.
		first, _ := utf8.DecodeRuneInString(text)
		return &term{kind: inRanges, leaf: &leaf{index: x.name, ranges: []keyRange{{lower, keys.Successor(lower)}}, inexact: first >= utf8.RuneSelf}}
	default:
		return x.lookup(text, text[0] >= utf8.RuneSelf)
	}
}
