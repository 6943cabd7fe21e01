package query

import (
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Network decides for many scopes of one collection at once which of them have an entity. It is not
// safe for concurrent use.
//
// A comparison that many scopes make is made once. Each scope waits for some of its comparisons,
// without which it has no entity, and only those are looked at whose comparison holds: ten thousand
// scopes of "owner = … and done = false" cost what one does.
//
// Patterns are the exception. The time to match one depends on the value, and the client chooses the
// pattern, so a scope's patterns are matched only against entities that its viewer may read.
type Network struct {
	lens   lens
	leaves map[string]int32 // gates of the comparisons, by their text
	uses   []int64          // of each gate: how many scopes compare so
	tests  []test           // of the scopes
	wait   [][]int32        // of each gate: the scopes that wait for it
	always []int32          // scopes that may have an entity of which no comparison holds
	found  []int32

	deferred map[int32]*lens // conditions with patterns, of scopes whose test is only the read rule
}

// test is a part of a condition.
type test struct {
	kind  testKind
	gate  int32 // of a comparison
	equal bool  // it is a comparison with one value
	parts []test
}

type testKind uint8

const (
	never testKind = iota
	comparison
	all
	some
	not
)

// NewNetwork returns the network of one or more scopes. Building the network and every call to
// [Network.Match] report their work to meter, which may be nil.
func NewNetwork(scopes []*Scope, meter Meter) *Network {
	n := &Network{leaves: map[string]int32{}, tests: make([]test, len(scopes)), deferred: map[int32]*lens{}}
	l := &n.lens
	l.meter = meter
	l.begin(nil, &scopes[0].plan, scopes[0].From.Type)
	for i, s := range scopes {
		n.tests[i] = test{kind: all}
		if s.rule != nil { // first, so that the test of a hidden entity ends before the condition
			n.tests[i].parts = append(n.tests[i].parts, n.add(s.rule))
		}
		if s.rule != nil && hasPattern(s.condition) {
			l.Pace(conditionSize(s.condition) / 4)
			own := &lens{meter: meter}
			own.init(s.condition, nil, &s.plan, s.From.Type)
			n.deferred[int32(i)] = own
		} else if s.condition != nil {
			n.tests[i].parts = append(n.tests[i].parts, n.add(s.condition))
		}
		if l.blind {
			n.tests[i], l.blind = test{kind: never}, false
		}
	}
	l.ofType()
	n.wait = make([][]int32, len(l.gates.all))
	for i := range n.tests {
		gates, _, always := n.needs(&n.tests[i])
		if always {
			n.always = append(n.always, int32(i))
			continue
		}
		for _, gate := range gates {
			n.wait[gate] = append(n.wait[gate], int32(i))
		}
	}
	n.leaves, n.uses = nil, nil
	return n
}

// hasPattern reports whether a condition, which may be nil, searches within strings: with a wildcard,
// or for letters of a script without spaces.
func hasPattern(n ql.Node) bool {
	switch n := n.(type) {
	case *ql.And:
		return slices.ContainsFunc(n.List, hasPattern)
	case *ql.Or:
		return slices.ContainsFunc(n.List, hasPattern)
	case *ql.Not:
		return hasPattern(n.Of)
	case *ql.Compare:
		return n.Op == ql.Equal && ql.HasWildcard(n.Value.String)
	case *ql.Contains:
		return ql.HasWildcard(n.Text) || index.HasRuns(n.Text)
	}
	return false
}

// add makes the test of a condition.
func (n *Network) add(node ql.Node) test {
	switch node := node.(type) {
	case *ql.And:
		return test{kind: all, parts: n.addAll(node.List)}
	case *ql.Or:
		return test{kind: some, parts: n.addAll(node.List)}
	case *ql.Not:
		return test{kind: not, parts: n.addAll([]ql.Node{node.Of})}
	case *ql.Truth:
		if node.Holds {
			return test{kind: all}
		}
		return test{kind: never}
	}
	l, text := &n.lens, ql.Print(node)
	l.Pace(keySteps + len(text)) // only to yield: Match reports a canceled context
	c, compares := node.(*ql.Compare)
	if compares && c.Stored {
		text += " stored"
	} else {
		l.blind = l.blind || l.plan.None
	}
	gate, known := n.leaves[text]
	if !known {
		gate = int32(len(l.gates.all))
		l.gates.add(node, -1, l.leaf)
		n.leaves[text], n.uses = gate, append(n.uses, 0)
	}
	n.uses[gate]++
	return test{kind: comparison, gate: gate, equal: compares && c.Op == ql.Equal}
}

func (n *Network) addAll(nodes []ql.Node) []test {
	parts := make([]test, len(nodes))
	for i, node := range nodes {
		parts[i] = n.add(node)
	}
	return parts
}

// needs returns comparisons of which one holds whenever the test does, and how many scopes are
// looked at because of them, roughly; always if there are none such.
func (n *Network) needs(t *test) (gates []int32, cost int64, always bool) {
	const unequal = 1 << 32 // a range has more entities than a value: better to wait for the value
	switch t.kind {
	case never:
		return nil, 0, false
	case comparison:
		if n.lens.gates.all[t.gate].holds() { // it is one with the type
			return nil, 0, true
		}
		if cost = n.uses[t.gate]; !t.equal {
			cost += unequal
		}
		return []int32{t.gate}, cost, false
	case all:
		always = true
		for i := range t.parts {
			if g, c, a := n.needs(&t.parts[i]); !a && (always || c < cost) {
				gates, cost, always = g, c, false
			}
		}
		return gates, cost, always
	case some:
		for i := range t.parts {
			g, c, a := n.needs(&t.parts[i])
			if a {
				return nil, 0, true
			}
			gates, cost = append(gates, g...), cost+c
		}
		return gates, cost, false
	default:
		return nil, 0, true
	}
}

// Match returns the sorted indexes of the scopes that contain an entity. The result is valid until
// the next call. Match returns an error if the entity is corrupt or if the meter stops it.
func (n *Network) Match(e *entity.Entity) ([]int32, error) {
	n.found = n.found[:0]
	if _, err := n.lens.look(e); err != nil {
		return nil, err
	}
	n.try(n.always)
	for _, gate := range n.lens.gates.changed {
		n.try(n.wait[gate])
	}
	if n.lens.err != nil {
		return nil, n.lens.err
	}
	slices.Sort(n.found)
	n.found = slices.Compact(n.found) // a scope can wait for several comparisons
	if len(n.deferred) == 0 {
		return n.found, nil
	}
	return n.matchDeferred(e)
}

// matchDeferred removes the scopes whose deferred condition does not match from n.found.
func (n *Network) matchDeferred(e *entity.Entity) ([]int32, error) {
	kept := n.found[:0]
	for _, i := range n.found {
		if l := n.deferred[i]; l != nil {
			if !n.lens.Pace(keySteps) {
				return nil, n.lens.err
			}
			l.steps = n.lens.steps // all lenses together must pause as often as one does
			matches, err := l.look(e)
			if n.lens.steps = l.steps; err != nil {
				return nil, err
			}
			if !matches {
				continue
			}
		}
		kept = append(kept, i)
	}
	return kept, nil
}

func (n *Network) try(scopes []int32) {
	for _, i := range scopes {
		if !n.lens.spend(1) {
			return
		}
		if n.holds(&n.tests[i]) {
			n.found = append(n.found, i)
		}
	}
}

func (n *Network) holds(t *test) bool {
	switch t.kind {
	case comparison:
		n.lens.work++
		n.lens.steps++
		return n.lens.gates.all[t.gate].holds()
	case all:
		for i := range t.parts {
			if !n.holds(&t.parts[i]) {
				return false
			}
		}
		return true
	case some:
		for i := range t.parts {
			if n.holds(&t.parts[i]) {
				return true
			}
		}
		return false
	case not:
		return !n.holds(&t.parts[0])
	default:
		return false
	}
}
