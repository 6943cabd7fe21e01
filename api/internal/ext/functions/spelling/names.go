// Package spelling keeps JavaScript and queries in agreement about the paths of an entity.
//
// Queries and rules ignore case, split a name at its dots, and look into arrays. JavaScript does
// not, so code that removes "approved" from its input would keep "Approved", which a query then
// matches. The names in an application's code are therefore declared, like the paths in its rules,
// and the code cannot store another form of them. See docs/design/functions.md#property-names.
package spelling

import (
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
)

// Names is a set of property names, each with one spelling. It is safe for concurrent use once its
// constructor has returned.
type Names struct {
	words map[string]word // by case-folded name
	pairs map[pair]bool
	bytes int
}

// pair holds two case-folded names, of which the second is read from the first, as in shop.approved.
type pair struct{ object, member string }

// word is a name together with the evidence for its spelling.
type word struct {
	spelling string
	rival    string // another spelling that is equally certain; the name must then be declared
	isLabel  bool   // whether the only evidence is a capitalized string, such as 'Approved'
	isMember bool   // whether the spelling occurs where JavaScript expects the name of a property
}

// entryBytes is the estimated memory for a word or a pair, without its text.
const entryBytes = 112

func newNames() *Names { return &Names{words: map[string]word{}, pairs: map[pair]bool{}} }

// OfPaths returns the names of paths in dot notation.
func OfPaths(paths []string) *Names {
	n := newNames()
	for _, path := range paths {
		object := ""
		for segment := range strings.SplitSeq(path, ".") {
			n.addWord(word{spelling: segment, isMember: true})
			n.addPair(object, segment)
			object = segment
		}
	}
	return n
}

// Bytes returns the estimated memory of the set.
func (n *Names) Bytes() int { return n.bytes }

func (n *Names) addWord(w word) {
	folded := casefold.String(w.spelling)
	known, isKnown := n.words[folded]
	switch {
	case !isKnown, known.isLabel && !w.isLabel:
		n.bytes += entryBytes + 2*len(folded)
		w.spelling = strings.Clone(w.spelling) // The source must not be retained.
	case w.isLabel && !known.isLabel:
		return
	case w.spelling == known.spelling && w.isMember && !known.isMember:
		w = known
		w.isMember = true
	case w.spelling != known.spelling && known.rival == "":
		n.bytes += len(folded)
		known.rival = strings.Clone(w.spelling)
		w = known
	default:
		return
	}
	n.words[strings.Clone(folded)] = w
}

// addPair ignores an empty object.
func (n *Names) addPair(object, member string) {
	p := pair{casefold.String(object), casefold.String(member)}
	if object == "" || n.pairs[p] {
		return
	}
	n.bytes += entryBytes + len(object) + len(member)
	n.pairs[pair{strings.Clone(p.object), strings.Clone(p.member)}] = true
}
