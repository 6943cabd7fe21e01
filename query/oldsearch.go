package query

import (
	"bytes"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file serves searches while an index still has words of protocol 11 (decision 0153). Such an
// index can lack matches, so a query first runs without it. If that is too costly, the query runs
// again and looks up the words of both protocols.

// oldSearchMode specifies how a request treats a search index of protocol 11.
type oldSearchMode byte

const (
	undecided oldSearchMode = iota
	scanInstead
	useOldIndex
)

// asciiScanDivisor reduces the limits of a scan for ASCII words. An old index rarely lacks their
// matches, so a long scan is not worthwhile.
const asciiScanDivisor = 50

// nestedScanDivisor reduces the limits of a scan for [Request.IsNested], to fit into the CPU time
// of a hook.
const nestedScanDivisor = 200

// scanTimeDivisor reduces the time limit of a scan, to leave time for the second run.
const scanTimeDivisor = 8

// errScanAbandoned makes the engine repeat a request with useOldIndex.
var errScanAbandoned = errors.New("search is too costly without its index")

// IsUpgradingSearch reports whether a search index of protocol 11 is being rebuilt.
func IsUpgradingSearch(s *entity.Settings) bool { return s.HasOldSearch() && !s.Plan.HasOldSearch() }

// prepareOldSearch decides whether the request runs without the search indexes.
func (s *search) prepareOldSearch() {
	if s.order.search == nil || s.req.oldSearch != undecided || s.req.From.ID == 0 {
		return
	}
	settings, _, err := storage.SharedSettings(s.view, s.req.App, s.req.From.ID)
	if s.fail(err) || !settings.HasOldSearch() {
		return
	}
	if slices.ContainsFunc(s.order.search.Properties, func(name string) bool {
		_, indexed := s.newCatalog(settings).searchIndex(name)
		return !indexed
	}) {
		return // The query scans anyway.
	}
	limit, timeout := s.meter.limit, s.cfg.MaxTime/scanTimeDivisor
	if s.req.IsNested {
		limit, timeout = limit/nestedScanDivisor, timeout/nestedScanDivisor
	} else if isASCII(s.order.search.Text) {
		limit, timeout = limit/asciiScanDivisor, timeout/asciiScanDivisor
	}
	switch _, isOnlyCondition := conditionOf(s.req.Query).(*ql.Search); {
	case s.meter.restricted: // The plan must not depend on the number of hidden entities.
		s.req.oldSearch = scanInstead
		s.meter.restrict(s.started.Add(timeout))
	case !isOnlyCondition || s.newCatalog(settings).entityCount() < uint64(max(limit, 0)):
		s.req.oldSearch, s.meter.limit, s.meter.deadline = scanInstead, limit, s.started.Add(timeout)
	}
}

// oldSearchWords returns the words of a search under protocol 11, or nil if they need no lookups in
// addition to those of the current words.
func (c *catalog) oldSearchWords(n *ql.Search, current []searchWord) (words []searchWord) {
	if !c.settings.HasOldSearch() {
		return nil
	}
	for text, isRun := range index.SearchWords11(n.Text) {
		if words = append(words, searchWord{text: cutWord(text, keys.MaxWord), isRun: isRun}); len(words) == maxSearchWords {
			break
		}
	}
	if words == nil || slices.EqualFunc(words, current, func(a, b searchWord) bool { return !b.isRun && bytes.Equal(a.text, b.text) }) {
		return nil
	}
	words[len(words)-1].isPrefix = true
	return words
}

// oldWord is like [searchIndex.word] for protocol 11, which indexes each character of a run.
func (x *searchIndex) oldWord(word searchWord) *term {
	if !word.isRun {
		return x.word(word)
	}
	all := &term{kind: allOf}
	for _, character := range slices.Compact(slices.Sorted(strings.SplitSeq(string(word.text), ""))) {
		all.parts = append(all.parts, x.lookup(character, true))
	}
	return all
}
