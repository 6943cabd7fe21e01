package index

import (
	"errors"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// ErrOldSearch reports a search index without [entity.Constraint.AllScripts], whose entries this
// release cannot compute. Such indexes are deleted before a replica starts.
var ErrOldSearch = errors.New("search index has the words of Trellis 0.2")

// Prices of a character that is not ASCII, per byte before and after normalization.
const (
	priceOriginalByte   = 150
	priceNormalizedByte = 20
)

// priceSymbolTerm is the price of collecting a term that results from symbols.
const priceSymbolTerm = 100

// priceSearchByte is the upper bound per byte of [searchCost] and the charges of [priceSymbolTerm].
const priceSearchByte = 400

// searchCost returns the cost of calling [SearchWords] and collecting the terms.
func searchCost(folded string) (cost work.Units) {
	if isASCII(folded) {
		return work.Of(len(folded), priceWordByte)
	}
	t := loadSearchTable()
	for _, r := range folded {
		if r < utf8.RuneSelf {
			cost += priceWordByte
			continue
		}
		size := utf8.RuneLen(r)
		cost += work.Of(size, priceOriginalByte) + work.Of(max(size, len(t.replacement(t.at(r)))), priceNormalizedByte)
	}
	return cost
}

// Limits on the search entries of one property of an entity. They are part of the on-disk format.
const (
	maxSearchWords = 2000
	maxSearchBytes = 64 << 10
)

// maxKeptTerms is the number of terms above which a termSet frees its memory. It is small because
// the time to clear a map depends on its capacity.
const maxKeptTerms = 256

// termSet is a set of search terms that reuses its memory. The zero value is an empty set.
type termSet struct {
	list []string // in the order of insertion
	seen map[string]struct{}
	text []byte // storage for the terms
}

// add adds a copy of a term, unless it is a duplicate.
func (t *termSet) add(term []byte) {
	if _, isDuplicate := t.seen[string(term)]; isDuplicate {
		return
	}
	if t.seen == nil {
		t.seen = map[string]struct{}{}
	}
	start := len(t.text)
	t.text = append(t.text, term...)
	stored := unsafeString(t.text[start:])
	t.seen[stored] = struct{}{}
	t.list = append(t.list, stored)
}

func (t *termSet) reset() {
	if len(t.list) > maxKeptTerms {
		*t = termSet{}
	}
	clear(t.seen)
	clear(t.list)
	t.list, t.text = t.list[:0], t.text[:0]
}

// searchCollector collects the distinct search words of one property. It implements [Visitor].
type searchCollector struct {
	path    string
	symbols bool // see [entity.Constraint.Symbols]
	meter   *work.Meter
	words   *termSet
	bytes   int
	// exceeded is set if a string was skipped for lack of budget. A failed charge costs nothing, so
	// later, smaller charges can still succeed.
	exceeded bool
}

func (c *searchCollector) overflows() bool {
	return len(c.words.list) > maxSearchWords || c.bytes > maxSearchBytes
}

// Scalar implements [Visitor].
func (c *searchCollector) Scalar(path []byte, v *entity.Value) {
	if string(path) != c.path || c.exceeded {
		return
	}
	c.bytes += len(v.String)
	if c.overflows() {
		return
	}
	c.exceeded = !c.meter.Charge(priceToken + searchCost(v.String))
	if c.exceeded {
		return
	}
	for word := range SearchWords(v.String, c.symbols) {
		if len(word.others) > 0 && !c.meter.Charge(work.Of(len(word.others), priceSymbolTerm)) {
			c.exceeded = true
			return
		}
		if word.IsRun {
			for gram := range Grams(word.Text) {
				c.words.add(gram)
			}
		} else {
			c.words.add(word.Text)
			if word.MayHaveVariants() {
				word.EachVariant(true, c.words.add)
			}
		}
		if c.overflows() {
			return
		}
	}
}

// Point implements [Visitor].
func (*searchCollector) Point([]byte, float64, float64) {}

// addSearch adds the entries of a search index: one for each word, variant and n-gram.
// An entity with too much text instead gets one entry for the empty word, and every search
// evaluates it.
func (s *Set) addSearch(c *Collection, k *entity.Constraint, e *entity.Entity) error {
	found := searchCollector{path: k.Properties[0], symbols: k.Symbols, meter: c.Meter, words: &s.terms}
	defer s.terms.reset()
	if err := FlattenPaths(e.JSON, k.Properties, &found, c.Meter); err != nil {
		return err
	}
	words := s.terms.list
	if found.overflows() {
		words = []string{""}
	}
	if found.exceeded || !c.Meter.Charge(work.Of(len(words), priceEntry+keys.MaxWord*priceEntryByte)) {
		return work.ErrExceeded
	}
	for _, word := range words {
		start := len(s.arena)
		s.arena = keys.AppendTail(keys.AppendWord(keys.AppendSearch(s.arena, c.Partition, c.App, c.Storage, k.Number), word), e.Seq)
		s.add(start, len(s.arena))
	}
	return nil
}
