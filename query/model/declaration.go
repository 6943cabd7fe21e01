package model

import (
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
)

// Declaration describes what settings declare about a member of a JSON object. The zero value
// describes a member that they do not name.
type Declaration struct {
	paths     *Paths // set only for the whole object
	node      *pathNode
	array     *arrayNode
	isSpelled bool
	// isOpaque is true at and below the keys of a map, and the names that the server or a push service
	// chooses.
	isOpaque bool
}

// Root returns the declaration of the whole object.
func (p *Paths) Root() Declaration {
	return Declaration{paths: p, node: &p.root, array: &p.arrays, isOpaque: p.hasPayloads}
}

// Member returns the declaration of a member of the object that d describes. A nested object is a
// map if its schema explicitly allows any member, and names none.
func (d Declaration) Member(name string) Declaration {
	if d.node == nil && !d.isOpaque {
		return Declaration{}
	}
	folded := casefold.String(name)
	isExempt := d.paths != nil && d.paths.isExempt(folded)
	if d.isOpaque || isExempt || d.isMap() {
		return Declaration{isSpelled: true, isOpaque: true}
	}
	var member Declaration
	member.node, _ = d.node.find(folded)
	if member.node != nil {
		member.isSpelled = member.node.builtIn || slices.Contains(member.node.names, name)
	}
	if d.array != nil {
		member.array = d.array.children[folded]
	}
	return member
}

func (d Declaration) isMap() bool {
	return d.paths == nil && d.node.allowsAny && len(d.node.children)+len(d.node.shared) == 0
}

// IsDeclared reports whether the member's name is declared in any spelling.
func (d Declaration) IsDeclared() bool { return d.isSpelled || d.node != nil }

// IsSpelled reports whether the member's name is declared in its own spelling.
func (d Declaration) IsSpelled() bool { return d.isSpelled }

// AllowsArray reports whether the schema or the "any" of a rule expects an array.
func (d Declaration) AllowsArray() bool {
	inSchema := d.node != nil && (d.node.allowsArray || d.node.hasItems)
	return d.isOpaque || inSchema || (d.array != nil && d.array.element != nil)
}
