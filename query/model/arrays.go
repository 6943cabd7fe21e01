package model

import (
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// A comparison is true if any array element matches, so ["draft", "published"] would satisfy both
// status = 'draft' and status = 'published'. This file prevents users from writing such arrays.

// arrayNode is one segment of a path that must have a single value. These nodes are separate from
// those of type [pathNode], because they include the paths whose spelling is exempt.
type arrayNode struct {
	children map[string]*arrayNode // by case-folded segment
	path     string
	rule     *RulePath // first rule that forbids an array here, or nil if the schema declares one
	element  *RulePath // a rule whose "any" selects the objects at or below the path, or nil
	isToken  bool      // whether the path is a push token, whose spelling is exempt
}

// forbidArrays forbids the arrays at and above a path that neither the schema nor an
// enclosing "any" declares.
func (p *Paths) forbidArrays(r *RulePath) {
	at := &p.arrays
	declared := &p.root
	end := -1
	hasDeclaredArray := false
	for i, segment := range strings.Split(r.Path, ".") {
		end += 1 + len(segment)
		folded := casefold.String(segment)
		if declared != nil {
			declared = declared.child(folded)
		}
		if at.children == nil {
			at.children = map[string]*arrayNode{}
		}
		if at.children[folded] == nil {
			p.Size += stepsPerNode
			at.children[folded] = &arrayNode{path: r.Path[:end]}
		}
		at = at.children[folded]
		allowsArray := i < r.ElementDepth || (declared != nil && declared.allowsArray)
		hasDeclaredArray = hasDeclaredArray || (allowsArray && i >= r.ElementDepth)
		if at.rule == nil && !allowsArray {
			at.rule = r
		}
		if i < r.ElementDepth {
			at.element = r
		}
		at.isToken = p.hasTokens && strings.HasSuffix(casefold.String(at.path), ".notifier."+folded)
	}
	if hasDeclaredArray {
		p.watch(ambiguousPath{RulePath: *r, isArray: true})
	}
}

// CheckUser is like [Paths.Check] for the write of a user or guest. It also rejects an undeclared
// array at or above a path that is [entity.RulePath.Single], unless stored has the same top-level
// value. The properties that mask hides count as changed, so that the result does not reveal them.
// Both stored and mask may be nil.
func (p *Paths) CheckUser(meter *work.Meter, object, stored []byte, mask *Mask) ([]byte, error) {
	return p.check(meter, object, func(name string, m jsontext.Member) error {
		violation := p.arrays.checkMember(meter, name, m.Value)
		return unlessUnchanged(meter, violation, name, m.Value, stored, mask)
	})
}

// unlessUnchanged returns the violation of a top-level property, which may be nil, unless the
// caller can read the same value in stored.
func unlessUnchanged(meter *work.Meter, violation error, name string, value, stored []byte, mask *Mask) error {
	if violation == nil || stored == nil || mask.Hides(name) {
		return violation
	}
	former, err := index.Values(meter, stored, name)
	if err != nil {
		return err
	}
	same, err := Equal(meter, former[0], value)
	if err != nil {
		return err
	}
	if same {
		return nil
	}
	return violation
}

// checkMember checks one member of the object at n. Its name is case-folded, and may contain dots.
func (n *arrayNode) checkMember(meter *work.Meter, name string, value []byte) error {
	for segment := range strings.SplitSeq(name, ".") {
		n = n.children[segment]
		if n == nil {
			return nil
		}
		if n.isToken && !casefold.Equal(name, n.path) { // Any other form would be a second value.
			return invalid("%.100s: must be written as one name with dots", n.path)
		}
	}
	switch {
	case n.rule != nil && jsontext.First(value) == '[':
		return n.errArray()
	case len(n.children) == 0:
		return nil
	}
	if err := n.checkNotNested(meter, value); err != nil {
		return err
	}
	return eachNested(meter, value, func(m jsontext.Member) error { return n.checkMember(meter, m.Folded(), m.Value) })
}

// checkNotNested rejects an array within an array if a rule's "any" would ignore its objects.
func (n *arrayNode) checkNotNested(meter *work.Meter, value []byte) error {
	if n.element == nil || jsontext.First(value) != '[' {
		return nil
	}
	for element := range jsontext.Elements(value) {
		if !meter.Charge(priceMember + jsontext.SkipCost(element)) {
			return work.ErrExceeded
		}
		if jsontext.First(element) == '[' {
			err := invalid("%.100s: must not contain an array, because %s cannot test its elements", n.path, n.element.source())
			return fault.ClientError(err).WithProperty(n.path)
		}
	}
	return nil
}

func (n *arrayNode) errArray() error {
	remedy, collection := "send one value", n.rule.Collection
	if collection == users || collection == groups || !entity.IsBuiltIn(collection) {
		remedy += `, or, only if the rule should accept any matching element, declare "type": "array" in the schema of ` + collection
	}
	err := invalid("%.100s: must not be an array, because any one element could satisfy %s; %s", n.path, n.rule.source(), remedy)
	return fault.ClientError(err).WithProperty(n.path)
}
