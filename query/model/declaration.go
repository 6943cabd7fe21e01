package model

import "strings"

// Declaration describes what the settings of a collection declare about one path. The zero value
// describes a path that they do not name.
type Declaration struct {
	paths *Paths // set only for the entity itself
	node  *pathNode
	array *arrayNode
	// isOpaque is true at and below the properties whose names the server or a push service chooses.
	isOpaque bool
}

// Root returns the declaration of the entity itself.
func (p *Paths) Root() Declaration {
	return Declaration{paths: p, node: &p.root, array: &p.arrays, isOpaque: p.hasPayloads}
}

// Member returns the declaration for a case-folded member name, and reports whether [Paths.Check]
// or the server determines the spelling of that name.
func (d Declaration) Member(name string) (Declaration, bool) {
	if d.isOpaque || (d.paths != nil && d.paths.isExempt(name)) {
		return Declaration{isOpaque: true}, true
	}
	var member Declaration
	if d.node != nil {
		member.node, _ = d.node.find(name)
	}
	member.array = d.array
	for segment := range strings.SplitSeq(name, ".") {
		if member.array != nil {
			member.array = member.array.children[segment]
		}
	}
	return member, member.node != nil && len(member.node.names) > 0
}

// IsMap reports whether the schema explicitly allows other names in a nested object.
func (d Declaration) IsMap() bool { return d.paths == nil && d.node != nil && d.node.isMap }

// AllowsArray reports whether the schema or the "any" of a rule expects an array.
func (d Declaration) AllowsArray() bool {
	inSchema := d.node != nil && (d.node.allowsArray || d.node.hasItems)
	return d.isOpaque || inSchema || (d.array != nil && d.array.element != nil)
}

// RuleNeedsObject reports whether a rule compares a single value at or below a case-folded member.
func (d Declaration) RuleNeedsObject(member string) bool {
	return d.array != nil && d.array.rule != nil && d.array.children[member] != nil
}
