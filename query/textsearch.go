package query

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file finds the candidates of a search in the search indexes.

// maxGrams is the number of n-grams of a run that are looked up in an index.
const maxGrams = 8

// searchTerm returns the term for a search. It is opaque unless every property has a complete
// search index.
func (c *catalog) searchTerm(n *ql.Search) *term {
	words := cond.SearchWords(n)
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
		x.hasOtherTerms = x.hasSymbols && n.IgnoresSymbols
		// The plan of a restricted search must not depend on whether a hidden entity is too large.
		tooLarge := x.lookup("", true)
		hasTooLarge := c.search.meter.restricted || c.search.estimate(tooLarge.leaf.run) > 0
		for i, word := range words {
			all.parts[i].parts = append(all.parts[i].parts, x.word(word))
			if hasTooLarge {
				all.parts[i].parts = append(all.parts[i].parts, tooLarge)
			}
		}
	}
	return all
}

// searchIndex is the search index of one property.
type searchIndex struct {
	name       string
	prefix     []byte
	hasSymbols bool // see [entity.Constraint.Symbols]
	// hasOtherTerms reports whether the index has terms that the search must not match.
	hasOtherTerms bool
}

// searchIndex returns the search index of a property, or false if it has no complete one.
func (c *catalog) searchIndex(property string) (searchIndex, bool) {
	at := slices.IndexFunc(c.settings.Plan.Constraints, func(k entity.Constraint) bool {
		return k.Kind == entity.SearchConstraint && k.Properties[0] == property
	})
	if at < 0 || c.settings.Building(c.settings.Plan.Constraints[at].Number) {
		return searchIndex{}, false
	}
	k := &c.settings.Plan.Constraints[at]
	prefix := keys.AppendSearch(nil, c.search.view.Partition(), c.search.req.App, c.storage, k.Number)
	return searchIndex{name: property + " search", prefix: prefix, hasSymbols: k.Symbols}, true
}

func (x *searchIndex) lookup(word string, inexact bool) *term {
	return &term{kind: atRun, leaf: &leaf{index: x.name, run: keys.AppendWord(bytes.Clone(x.prefix), word), inexact: inexact}}
}

// word returns the term that finds a word of a search string.
func (x *searchIndex) word(word cond.SearchWord) *term {
	if word.IsRun {
		return x.run(word.Text)
	}
	parts := []*term{x.spelling(word.Text, word.IsPrefix)}
	if word.Alternative != nil {
		parts = append(parts, x.spelling(word.Alternative, word.IsPrefix))
	}
	if word.Joined != nil {
		parts = append(parts, x.spelling(word.Joined, word.IsJoinedPrefix))
	}
	if len(parts) == 1 {
		return parts[0]
	}
	return &term{kind: anyOf, parts: parts}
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
	inexact := x.hasOtherTerms || text[0] >= utf8.RuneSelf // An n-gram does not prove a match.
	if !isPrefix {
		return x.lookup(string(text), inexact)
	}
	lower := keys.AppendWordPrefix(bytes.Clone(x.prefix), string(text))
	return &term{kind: inRanges, leaf: &leaf{index: x.name, ranges: []keyRange{{lower, keys.Successor(lower)}}, inexact: inexact}}
}
