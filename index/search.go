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

// searchCollector collects the distinct search words of one property. It implements [Visitor].
type searchCollector struct {
	path    string
	symbols bool // see [entity.Constraint.Symbols]
	meter   *work.Meter
	words   map[string]struct{}
	bytes   int
	// exceeded is set if a string was skipped for lack of budget. A failed charge costs nothing, so
	// later, smaller charges can still succeed.
	exceeded bool
}

func (c *searchCollector) overflows() bool {
	return len(c.words) > maxSearchWords || c.bytes > maxSearchBytes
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
				c.add(gram)
			}
		} else {
			c.words[string(word.Text)] = struct{}{}
			if word.MayHaveVariants() {
				word.EachVariant(true, c.add)
			}
		}
		if c.overflows() {
			return
		}
	}
}

// add adds a term, without allocating if it is a duplicate.
func (c *searchCollector) add(term []byte) {
	if _, ok := c.words[string(term)]; !ok {
		c.words[string(term)] = struct{}{}
	}
}

// Point implements [Visitor].
func (*searchCollector) Point([]byte, float64, float64) {}

// addSearch adds the entries of a search index: one for each word, variant and n-gram.
// An entity with too much text instead gets one entry for the empty word, and every search
// evaluates it.
func (s *Set) addSearch(c *Collection, k *entity.Constraint, e *entity.Entity) error {
	found := searchCollector{path: k.Properties[0], symbols: k.Symbols, meter: c.Meter, words: map[string]struct{}{}}
	if err := FlattenPaths(e.JSON, k.Properties, &found, c.Meter); err != nil {
		return err
	}
	if found.overflows() {
		found.words = map[string]struct{}{"": {}}
	}
	if found.exceeded || !c.Meter.Charge(work.Of(len(found.words), priceEntry+keys.MaxWord*priceEntryByte)) {
		return work.ErrExceeded
	}
	for word := range found.words { // The order is irrelevant, because the set is sorted later.
		start := len(s.arena)
		s.arena = keys.AppendTail(keys.AppendWord(keys.AppendSearch(s.arena, c.Partition, c.App, c.Storage, k.Number), word), e.Seq)
		s.add(start, len(s.arena))
	}
	return nil
}
