package model

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// Guard rejects the values that would satisfy a rule in a way that its author did not intend:
//   - an undeclared array at or above a path that a create or update rule compares with a constant,
//     because a comparison is true if any element matches;
//   - another spelling of a path that a rule reads in a subquery or through a reference, because
//     hooks and schemas would not find that value.
//
// The state machine of protocol 12 makes neither check, so they must precede the proposal. A Guard
// is immutable. A nil Guard accepts every value.
type Guard struct {
	collection string
	root       guardNode
	paths      *Paths // nil if there is no inner path
	Size       int    // like [Paths.Size]
}

// guardNode is one segment of a guarded path.
type guardNode struct {
	children map[string]*guardNode // by case-folded segment
	path     string
	single   string // first rule that forbids an array at the path, or empty
	inner    bool   // whether an inner path starts with this segment
}

// CompileGuard returns the guard of a collection, or nil if it needs none. inner is the result of
// [InnerPaths].
func CompileGuard(collection string, s *entity.Settings, inner []RulePath) *Guard {
	list := slices.DeleteFunc(RulePaths(collection, s, nil), func(p RulePath) bool { return p.Inner || !p.rejectsArrays() })
	if len(list)+len(inner) == 0 {
		return nil
	}
	paths := CompilePaths(collection, s)
	paths.AddInner(inner)
	return newGuard(collection, paths, append(list, inner...))
}

func newGuard(collection string, paths *Paths, list []RulePath) *Guard {
	g := &Guard{collection: collection}
	for i := range list {
		p, at := &list[i], &g.root
		if p.Inner {
			g.paths = paths
		}
		for _, n := range paths.nodesOf(p.Path) {
			segment := casefold.String(n.segment)
			if at.children == nil {
				at.children = map[string]*guardNode{}
			}
			if at.children[segment] == nil {
				at.children[segment] = &guardNode{path: n.path()}
				g.Size += 2*stepsPerNode + len(p.Path)/BytesPerStep
			}
			at = at.children[segment]
			at.inner = at.inner || p.Inner
			if at.single == "" && p.rejectsArrays() && !n.allowsArray {
				at.single = p.source()
			}
		}
	}
	if g.paths != nil {
		g.Size += paths.Size
	}
	return g
}

// find returns the node of a case-folded member name, which may contain dots, or nil.
func (n *guardNode) find(name string) *guardNode {
	for segment := range strings.SplitSeq(name, ".") {
		n = n.children[segment]
		if n == nil {
			break
		}
	}
	return n
}

func (g *Guard) rejectsArray(path string) bool {
	n := g.root.find(casefold.String(path))
	return n != nil && n.single != ""
}

// Check applies [Guard.CheckMember] to each member of a document or a patch.
func (g *Guard) Check(meter *work.Meter, object []byte, byUser bool) error {
	if g == nil {
		return nil
	}
	for m := range jsontext.Members(object) {
		err := g.CheckMember(meter, m, byUser)
		if err != nil {
			return err
		}
	}
	return nil
}

// CheckMember returns an IllegalArgument error if a top-level property is invalid, and
// [work.ErrExceeded] if the meter reaches its limit. Arrays are invalid only if byUser is true,
// which means that the writer is a user or a guest. A removal is always valid.
func (g *Guard) CheckMember(meter *work.Meter, m jsontext.Member, byUser bool) error {
	if g == nil || jsontext.IsEmpty(m.Value) {
		return nil
	}
	if !meter.Charge(memberCost(m)) {
		return work.ErrExceeded
	}
	name := m.Folded()
	top := g.root.children[topLevel(name)]
	if top == nil {
		return nil
	}
	if top.inner {
		_, err := g.paths.Check(meter, jsontext.ObjectOf(m))
		if err != nil {
			return err
		}
	}
	n := g.root.find(name)
	if n == nil || !byUser {
		return nil
	}
	return g.checkValue(meter, n, m.Value)
}

// checkValue checks the value at n for arrays.
func (g *Guard) checkValue(meter *work.Meter, n *guardNode, value []byte) error {
	isArray := jsontext.First(value) == '['
	switch {
	case isArray && n.single != "":
		return g.errArray(n)
	case len(n.children) == 0:
		return nil
	case !isArray:
		return g.checkObject(meter, n, value)
	}
	for element := range jsontext.Elements(value) { // Rules do not enter arrays within arrays.
		if !meter.Charge(priceMember + jsontext.SkipCost(element)) {
			return work.ErrExceeded
		}
		err := g.checkObject(meter, n, element)
		if err != nil {
			return err
		}
	}
	return nil
}

// checkObject checks the members of the value at n, if it is an object.
func (g *Guard) checkObject(meter *work.Meter, n *guardNode, value []byte) error {
	if jsontext.First(value) != '{' {
		return nil
	}
	for m := range jsontext.Members(value) {
		if !meter.Charge(memberCost(m)) {
			return work.ErrExceeded
		}
		child := n.find(m.Folded())
		if child == nil {
			continue
		}
		err := g.checkValue(meter, child, m.Value)
		if err != nil {
			return err
		}
	}
	return nil
}

func (g *Guard) errArray(n *guardNode) error {
	remedy := "send one value"
	if mayHaveSchema(g.collection) {
		remedy += `, or, only if the rule should accept any matching element, declare "type": "array" in the schema of ` + g.collection
	}
	return fault.New(fault.IllegalArgument, "%.100s: must not be an array, because any one element could satisfy %s; %s", n.path, n.single, remedy).WithProperty(n.path)
}
