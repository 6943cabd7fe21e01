package query

import (
	"bytes"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// matcher evaluates a query's condition and sort keys for the entities of one collection. It
// processes one entity at a time, in a single pass over its JSON. It implements [index.Visitor].
type matcher struct {
	settings     *entity.Settings // collection settings; nil if the matcher is used outside a search
	plan         *entity.IndexPlan
	typ          string // case-folded entity type
	neverMatches bool   // true if the query has a condition or a sort order but the collection has no indexes
	tree         conditionTree
	paths        map[string]*propertyTests // tests for the JSON properties, by path
	system       [systemProperties]*propertyTests
	order        *order
	encodedKeys  [][]byte // encoded sort values of the most recently evaluated entity
	near         *ql.Within
	// distance is the distance in millimeters between the most recently evaluated entity and the
	// center of the "within" condition.
	distance int64

	flat    index.Flattener
	scratch []byte
	idText  [36]byte
	words   []string

	meter Meter // tracks the work done and can stop the evaluation; may be nil
	// number of evaluation steps that have not yet been reported to the meter for charging against
	// the query's work limit
	work  int
	steps int   // evaluation steps since the meter was last called
	err   error // error returned by the meter, which stops the evaluation of the current entity

	searches      []*searchTest
	alwaysTrue    []int32 // condition tree nodes that are true for every entity
	testsPresence bool    // whether some property is tested with "is null"

	subqueries []subqueryTest
	search     *search // evaluates the subqueries; if it is nil, they cause an error
}

const (
	// maxKeptScratch is the size in bytes up to which a buffer is reused for the next entity. A live
	// query keeps its buffers indefinitely, and is not charged for them.
	maxKeptScratch = 4 << 10
	stringSize     = 16 // size of a string header
)

// systemProperty identifies a property that is stored outside an entity's JSON.
type systemProperty int

const (
	propCreated systemProperty = iota
	propModified
	propUUID
	propType
	systemProperties
)

var systemNames = map[string]systemProperty{"created": propCreated, "modified": propModified, "uuid": propUUID, "type": propType}

// init prepares the matcher for a condition and a sort order, either of which may be nil.
func (l *matcher) init(condition ql.Node, order *order, plan *entity.IndexPlan, typ string) {
	l.initEmpty(order, plan, typ)
	if condition != nil {
		l.tree.add(condition, -1, l.addLeaf)
	}
	if order != nil {
		if l.near = order.near; l.near != nil {
			l.testsFor(l.near.Property) // Substituting a subquery can remove "within" from the condition.
		}
		l.addSortKeys()
	}
	l.evalType()
}

// initEmpty prepares a matcher that has no condition yet.
func (l *matcher) initEmpty(order *order, plan *entity.IndexPlan, typ string) {
	l.plan, l.typ, l.order, l.distance = plan, casefold.String(typ), order, NoDistance
	l.paths = make(map[string]*propertyTests)
	l.neverMatches = plan.None && order != nil && order.explicit
}

// evalType evaluates all comparisons of the "type" property in advance, because the result is the
// same for every entity.
func (l *matcher) evalType() {
	if w := l.system[propType]; w != nil {
		meter := l.meter
		// Temporarily remove the meter so that it cannot interrupt this evaluation, because the
		// result is reused for every entity.
		l.meter, l.err = nil, nil
		l.text(w, l.typ)
		l.meter = meter
		l.tree.freeze()
		l.system[propType] = nil
	}
}

// testsFor returns the tests for a property, or nil if the property is not indexed and is therefore
// treated as missing.
func (l *matcher) testsFor(property string) *propertyTests {
	if !l.plan.Covers(property) {
		return nil
	}
	return l.testsForStored(property)
}

// testsForStored is like testsFor, but also returns tests for a property that is not indexed.
func (l *matcher) testsForStored(property string) *propertyTests {
	if p, ok := systemNames[property]; ok {
		if l.system[p] == nil {
			l.system[p] = new(propertyTests)
		}
		return l.system[p]
	}
	w := l.paths[property]
	if w == nil {
		w = new(propertyTests)
		l.paths[property] = w
	}
	return w
}

// addLeaf adds a comparison to the tests for the property that it refers to.
func (l *matcher) addLeaf(n ql.Node, leaf int32) {
	if n, ok := n.(*ql.Subquery); ok {
		l.subqueries = append(l.subqueries, subqueryTest{n, leaf})
		return
	}
	if compare, ok := n.(*ql.Compare); ok && compare.Stored {
		l.testsForStored(compare.Property).compare(compare, leaf)
		return
	}
	l.neverMatches = l.neverMatches || l.plan.None
	switch n := n.(type) {
	case *ql.Compare:
		if w := l.testsFor(n.Property); w != nil {
			w.compare(n, leaf)
		}
	case *ql.Contains:
		if w := l.testsFor(n.Property); w != nil {
			w.contains(n, leaf)
		}
	case *ql.Within:
		if w := l.testsFor(n.Property); w != nil {
			w.within(n, leaf)
		}
	case *ql.Exists:
		if _, system := systemNames[n.Property]; system {
			l.alwaysTrue = append(l.alwaysTrue, leaf)
		} else if w := l.testsFor(n.Property); w != nil {
			w.present, l.testsPresence = append(w.present, leaf), true
		}
	case *ql.Search:
		l.addSearch(n, leaf)
	}
}

// match reports whether an entity satisfies the condition, and stores its sort values. It returns
// an error if the entity is corrupt or if the meter stops the evaluation.
func (l *matcher) match(e *entity.Entity) (bool, error) {
	if l.neverMatches {
		return false, nil
	}
	err := l.read(e)
	if err == nil && l.subqueries != nil {
		err = l.testSubqueries(e)
	}
	return err == nil && l.tree.isTrue(), err
}

// read stores the sort values and the distance of an entity, and evaluates everything except the
// subqueries.
func (l *matcher) read(e *entity.Entity) error {
	l.tree.reset()
	l.distance, l.err = NoDistance, nil
	for i := range l.encodedKeys {
		l.encodedKeys[i] = l.encodedKeys[i][:0]
	}
	l.setLeaves(l.alwaysTrue)
	for _, t := range l.searches {
		clear(t.found)
	}
	if w := l.system[propCreated]; w != nil {
		l.number(w, entity.Int(e.Created))
	}
	if w := l.system[propModified]; w != nil {
		l.number(w, entity.Int(e.Modified))
	}
	if w := l.system[propUUID]; w != nil {
		l.text(w, unsafeString(e.ID.AppendText(l.idText[:0])))
	}
	if len(l.paths) > 0 {
		err := l.flat.Flatten(e.JSON, l)
		if cap(l.words)*stringSize > maxKeptScratch {
			l.words = nil
		}
		if err != nil {
			return fault.Wrap(err, fault.Corrupt, "evaluate entity %s", e.ID)
		}
	}
	for _, t := range l.searches {
		if l.spend(1) && t.evaluate() {
			l.tree.set(t.leaf)
		}
	}
	return l.err
}

// takeWork returns the work done since the previous call, expressed as an equivalent number of
// examined keys.
func (l *matcher) takeWork() int {
	keys := l.work / keySteps
	l.work -= keys * keySteps
	return keys
}

// spend is like [matcher.Pace], but also counts the evaluation steps toward the query's work limit.
func (l *matcher) spend(steps int) bool {
	l.work += steps
	return l.Pace(steps)
}

// Pace implements [ql.Pacer]. It calls the meter after every yieldSteps steps.
func (l *matcher) Pace(steps int) bool {
	if l.steps += steps; l.steps >= yieldSteps {
		l.pause()
	}
	return l.err == nil
}

func (l *matcher) pause() {
	if l.steps = 0; l.meter != nil && l.err == nil {
		l.err = l.meter.Pause(l.takeWork())
	}
}

// Scalar implements [index.Visitor].
func (l *matcher) Scalar(path []byte, v *entity.Value) {
	l.notePresent(path)
	w := l.paths[string(path)]
	if !l.Pace(1+(len(path)+len(v.String))/stepBytes) || w == nil {
		return
	}
	switch v.Class {
	case entity.NumberClass:
		l.number(w, v.Number)
	case entity.StringClass:
		l.text(w, v.String)
		if w.searches != nil {
			l.searchText(w.searches, v.String)
		}
	case entity.BoolClass:
		l.setLeaves(w.bools[bit(v.Bool)])
		l.inRanges(w, v)
	}
	for _, key := range w.values {
		l.sortValue(key, v)
		l.steps++
	}
}

// Point implements [index.Visitor].
func (l *matcher) Point(path []byte, lat, lng float64) {
	l.notePresent(path)
	w := l.paths[string(path)]
	if !l.Pace(1+len(path)/stepBytes) || w == nil || !index.InRange(lat, lng) {
		return
	}
	l.steps += 2 * (len(w.circles) + len(w.distances))
	for i := range w.circles {
		p := &w.circles[i]
		if float64(index.Distance(p.lat, p.lng, lat, lng)) <= p.mm {
			l.tree.set(p.leaf)
		}
	}
	l.work += len(w.circles)
	for _, key := range w.distances {
		l.sortDistance(key, lat, lng)
	}
	if l.near != nil && l.near.Property == string(path) {
		d := index.Distance(l.near.Lat, l.near.Lng, lat, lng)
		if l.distance == NoDistance || d < l.distance {
			l.distance = d
		}
	}
}

// notePresent records that there is a value at a path, and therefore below each of its prefixes.
func (l *matcher) notePresent(path []byte) {
	for end := len(path); l.testsPresence && end > 0; end = bytes.LastIndexByte(path[:end], '.') {
		if l.steps += 1 + end/stepBytes; l.paths[string(path[:end])] != nil {
			l.setLeaves(l.paths[string(path[:end])].present)
		}
	}
}

func (l *matcher) setLeaves(leaves []int32) {
	l.steps += len(leaves)
	for _, leaf := range leaves {
		l.tree.set(leaf)
	}
}

func (l *matcher) inRanges(w *propertyTests, v *entity.Value) {
	for i := range w.ranges {
		if r := &w.ranges[i]; r.op.Eval(v, &r.value) {
			l.tree.set(r.leaf)
		}
	}
	l.spend(len(w.ranges))
}

func (l *matcher) number(w *propertyTests, n entity.Number) {
	if w.numbers != nil {
		l.setLeaves(w.numbers[n])
	}
	if w.ranges != nil {
		l.inRanges(w, &entity.Value{Class: entity.NumberClass, Number: n})
	}
}

// longText is the length in bytes above which a string is split into words incrementally.
const longText = 2 << 10

// text tests the case-folded string s against the comparisons in w, and records which comparisons
// are true. It does not retain s.
func (l *matcher) text(w *propertyTests, s string) {
	if w.byString != nil {
		l.setLeaves(w.byString[s])
	}
	if w.ranges != nil {
		l.inRanges(w, &entity.Value{Class: entity.StringClass, String: s})
	}
	for i := range w.globs {
		if !l.spend(1 + len(s)/stepBytes) {
			return
		}
		if w.globs[i].pattern.MatchPaced(s, l) {
			l.tree.set(w.globs[i].leaf)
		}
	}
	if w.words == nil {
		return
	}
	if runs := len(w.runs)+len(w.wordGlobs) > 0 && index.HasRuns(s); runs || len(s) > longText {
		l.segments(w, s, runs)
		return
	}
	l.words = index.Words(l.words[:0], s)
	for _, word := range l.words {
		l.word(w, word)
	}
	clear(l.words) // The words alias s, which must not be retained.
}

// word evaluates the word searches in w against one word and records the matches.
func (l *matcher) word(w *propertyTests, word string) {
	if !l.spend(1) {
		return
	}
	l.setLeaves(w.words[word])
	for i := range w.wordGlobs {
		if !l.spend(1) || !l.Pace(len(word)/stepBytes) {
			return
		}
		if w.wordGlobs[i].pattern.MatchPaced(word, l) {
			l.tree.set(w.wordGlobs[i].leaf)
		}
	}
}

// segments splits s into words and tests each word against the word searches in w. If the last
// argument is true, it also tests each sequence of letters in a script that is written without
// spaces, such as Thai; see [index.Parts].
func (l *matcher) segments(w *propertyTests, s string, runs bool) {
	run, start := index.Part{Graphemes: l.words[:0]}, 0
	for seg := range index.Segments(s) {
		if !l.Pace(1 + (seg.End-seg.Start)/8) {
			break
		}
		if seg.IsWord {
			l.word(w, s[seg.Start:seg.End])
		}
		inRun := runs && seg.IsWord && seg.Script != index.Spaced
		if len(run.Graphemes) > 0 && (!inRun || seg.Script != run.Script) {
			l.run(w, &run)
			run.Graphemes = run.Graphemes[:0]
		}
		if !inRun || len(run.Graphemes) == cap(run.Graphemes) && !l.growRun(&run) {
			continue
		}
		if len(run.Graphemes) == 0 {
			run.Script, start = seg.Script, seg.Start
		}
		run.Text, run.Graphemes = s[start:seg.End], append(run.Graphemes, s[seg.Start:seg.End])
	}
	if len(run.Graphemes) > 0 {
		l.run(w, &run)
	}
	if cap(run.Graphemes) <= longText {
		l.words = run.Graphemes
	}
	clear(l.words[:cap(l.words)]) // The words alias s, which must not be retained.
}

// growRun increases the capacity of run.Graphemes, after reserving the memory from the meter. It
// returns false if the meter denies the reservation.
func (l *matcher) growRun(run *index.Part) bool {
	n := len(run.Graphemes) + len(run.Graphemes)/4 + 32
	if l.meter != nil && l.err == nil {
		l.err = l.meter.Scratch(n * stringSize)
	}
	if l.err == nil {
		run.Graphemes = append(make([]string, 0, n), run.Graphemes...)
	}
	return l.err == nil
}

// run evaluates the word searches in w against a sequence of letters, and records the matches. The
// letters belong to a writing system that does not separate words with spaces, so every substring
// counts as a word.
func (l *matcher) run(w *propertyTests, run *index.Part) {
	for i := range w.runs {
		if l.runContains(run, &w.runs[i].run) {
			l.tree.set(w.runs[i].leaf)
		}
	}
	for i := range w.wordGlobs {
		if w.wordGlobs[i].matchesRun(run, l) {
			l.tree.set(w.wordGlobs[i].leaf)
		}
	}
	l.work += len(run.Graphemes) * len(w.runs) / 16
}

// runContains reports whether the letter sequence target occurs in run. Unlike [index.Part.Has], it
// searches in short, overlapping windows, so that the meter can interrupt the search between
// windows.
func (l *matcher) runContains(run, target *index.Part) bool {
	const window = 64 // number of start positions per window
	part, n := *run, len(target.Graphemes)
	for from := 0; from+n <= len(run.Graphemes); from += window {
		part.Graphemes = run.Graphemes[from:min(len(run.Graphemes), from+window+n-1)]
		if !l.Pace(1 + (len(part.Graphemes)-n)*n/16) {
			return false
		}
		if part.Has(target) {
			return true
		}
	}
	l.steps++
	return false
}
