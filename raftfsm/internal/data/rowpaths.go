package data

import (
	"bytes"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/revision"
)

// maxColumnDots is the maximum number of dots in the name of a row's column.
const maxColumnDots = 16

// Costs of a [property], in work units.
const (
	priceProperty work.Units = 1000 // cost of allocating and indexing a property, or of looking it up
	priceNameByte work.Units = 40   // cost per byte of folding and hashing a name
)

var emptyObject = []byte("{}")

// property is a JSON value that is parsed only as far as paths lead into it, and at most once. Its
// object is written once, regardless of the number of columns that change it.
type property struct {
	key   []byte   // quoted name
	value []byte   // nil if the property is missing; obsolete if isEdited
	twins [][]byte // values of the later members whose names differ only in case

	members  []*property
	byName   map[string]*property // by case-folded name; nil until the value is parsed
	isEdited bool                 // whether a member has changed, at any depth
}

// expandPaths converts a row to a patch of the stored object. It replaces each path by the
// top-level property that contains it, with the other members that are stored in it. A name stays
// unchanged if the stored object has a property with the whole name.
func expandPaths(tx *Tx, stored *property, row []byte) ([]byte, error) {
	if err := tx.ChargeFind(row, 2); err != nil {
		return nil, err
	}
	topLevel := jsontext.BuildObject(nil)
	var paths []jsontext.Member
	for m := range jsontext.Members(row) {
		isPath, err := stored.isPath(tx, m.Name())
		if err != nil {
			return nil, err
		}
		if isPath {
			paths = append(paths, m)
		} else {
			topLevel.Key(m.Key).Raw(m.Value)
		}
	}
	if len(paths) == 0 {
		return row, nil
	}
	patch := &property{value: topLevel.Finish()}
	if err := patch.parse(tx); err != nil {
		return nil, err
	}
	for _, m := range paths {
		if err := addPath(tx, patch, stored, m.Name(), m.Value); err != nil {
			return nil, err
		}
	}
	if err := tx.Charge(work.Of(len(stored.value)+len(row), txn.PriceWriteByte)); err != nil {
		return nil, err
	}
	expanded := patch.appendMembers(nil)
	return expanded, revision.CheckSize(expanded)
}

// isPath reports whether a column is a path within p, as opposed to the whole name of a member.
func (p *property) isPath(tx *Tx, column string) (bool, error) {
	if !command.IsColumnPath(column) {
		return false, nil
	}
	if err := p.parse(tx); err != nil {
		return false, err
	}
	if err := tx.Charge(priceProperty + work.Of(len(column), priceNameByte)); err != nil {
		return false, err
	}
	m := p.byName[casefold.String(column)]
	return m == nil || m.value == nil, nil
}

// addPath extends a patch so that it sets or removes the property at a path.
func addPath(tx *Tx, patch, stored *property, column string, value []byte) error {
	if jsontext.IsEmpty(value) && strings.Count(column, ".") > maxColumnDots {
		return nil // An export has such a column if any other entity has a property with that name.
	}
	name, rest, err := stored.resolve(tx, column)
	if err != nil {
		return err
	}
	sent := patch.member(name)
	if sent.value == nil { // The row has no column for the whole property.
		parent := stored.member(name)
		if err := parent.set(tx, column, rest, value); err != nil {
			return err
		}
		sent.members = parent.members
		sent.isEdited = parent.isEdited
		return nil
	}
	setsParent := !jsontext.IsEmpty(sent.value)
	if setsParent && jsontext.IsEmpty(value) {
		return nil // The column of the whole property takes precedence over an empty cell.
	}
	if err := sent.set(tx, column, rest, value); err != nil {
		return err
	}
	if setsParent && sent.isEdited {
		return command.Reject(fault.IllegalArgument, "columns %s and %s contradict each other; omit one of them", command.Excerpt(name), command.Excerpt(column))
	}
	return nil
}

// parse indexes the members of p, unless it has already done so. A value other than an object has
// no members.
func (p *property) parse(tx *Tx) error {
	if p.byName != nil {
		return nil
	}
	p.byName = map[string]*property{}
	if jsontext.First(p.value) != '{' {
		return tx.Charge(priceProperty)
	}
	if err := tx.ChargeFind(p.value, 2); err != nil {
		return err
	}
	for m := range jsontext.Members(p.value) {
		if err := tx.Charge(priceProperty); err != nil {
			return err
		}
		member := &property{key: m.Key, value: m.Value}
		p.members = append(p.members, member)
		name := m.Folded()
		if first := p.byName[name]; first != nil {
			first.twins = append(first.twins, m.Value)
		} else {
			p.byName[name] = member
		}
	}
	return nil
}

// member returns a member of a parsed property. It adds one without a value if there is none.
func (p *property) member(name string) *property {
	folded := casefold.String(name)
	if p.byName[folded] == nil {
		p.byName[folded] = &property{key: model.Quote(name)}
		p.members = append(p.members, p.byName[folded])
	}
	return p.byName[folded]
}

// resolve parses p, and returns the name of the member that contains a path and the rest of the
// path. Names can contain dots, so it prefers the longest one that is stored.
func (p *property) resolve(tx *Tx, path string) (name, rest string, err error) {
	if strings.Count(path, ".") > maxColumnDots {
		return "", "", command.Reject(fault.IllegalArgument, "column %s must have at most %d dots", command.Excerpt(path), maxColumnDots)
	}
	if err := p.parse(tx); err != nil {
		return "", "", err
	}
	for end := len(path); end >= 0; end = strings.LastIndexByte(name, '.') {
		name = path[:end]
		rest = strings.TrimPrefix(path[end:], ".")
		if err := tx.Charge(2*priceProperty + work.Of(len(name), 2*priceNameByte)); err != nil {
			return "", "", err
		}
		if m := p.byName[casefold.String(name)]; m != nil && m.value != nil {
			break
		}
	}
	return name, rest, nil
}

// get returns the value at a path within an unedited property, or nil if there is none.
func (p *property) get(tx *Tx, path string) ([]byte, error) {
	for path != "" {
		name, rest, err := p.resolve(tx, path)
		if err != nil {
			return nil, err
		}
		p, path = p.member(name), rest
	}
	return p.value, nil
}

// set stores a value at a path within p. An empty value removes the property, unless that is
// already empty.
func (p *property) set(tx *Tx, column, path string, value []byte) error {
	isObject := p.isEdited || jsontext.First(p.value) == '{'
	hasElements := jsontext.First(p.value) == '[' && string(p.value) != "[]"
	switch {
	case len(p.twins) > 0:
		return errAmbiguous(column)
	case isObject:
	case !hasElements && isBlank(value):
		return nil
	case !isBlank(p.value):
		return command.Reject(fault.IllegalArgument, "column %s is inside a value that is not an object, such as an array; import that value as one column", command.Excerpt(column))
	}
	name, rest, err := p.resolve(tx, path)
	if err != nil {
		return err
	}
	m := p.member(name)
	if rest != "" {
		err := m.set(tx, column, rest, value)
		p.isEdited = p.isEdited || m.isEdited
		return err
	}
	if err := tx.Charge(work.Of(1+len(m.twins), priceProperty+work.Of(len(value), priceNameByte))); err != nil {
		return err
	}
	isSame := func(stored []byte) bool { return isSameValue(stored, value) }
	switch {
	case isSame(m.value) || slices.ContainsFunc(m.twins, isSame):
		return nil
	case len(m.twins) > 0:
		return errAmbiguous(column)
	case m.isEdited:
		return errContradictsInner(column)
	case isBlank(value):
		value = nil
	}
	*m = property{key: m.key, value: value}
	p.isEdited = true
	return nil
}

func errContradictsInner(column string) error {
	return command.Reject(fault.IllegalArgument, "column %s contradicts a column inside it; omit one of them", command.Excerpt(column))
}

func errAmbiguous(column string) error {
	return command.Reject(fault.IllegalArgument, "column %s matches stored names that differ only in case; import the enclosing object as one column", command.Excerpt(column))
}

// appendMembers appends the object that consists of the members of p.
func (p *property) appendMembers(dst []byte) []byte {
	dst = append(dst, '{')
	start := len(dst)
	for _, m := range p.members {
		if m.value == nil && !m.isEdited {
			continue
		}
		if len(dst) > start {
			dst = append(dst, ',')
		}
		dst = append(append(dst, m.key...), ':')
		if m.isEdited {
			dst = m.appendMembers(dst)
		} else {
			dst = append(dst, m.value...)
		}
	}
	return append(dst, '}')
}

// isBlank reports whether a JSON value is missing or empty.
func isBlank(value []byte) bool { return value == nil || jsontext.IsEmpty(value) }

// isSameValue reports whether a stored JSON value equals the value of a cell. Its time is linear in
// the length of the cell.
func isSameValue(stored, cell []byte) bool {
	if bytes.Equal(stored, cell) || (isBlank(stored) && isBlank(cell)) {
		return true
	}
	if len(stored) > len(`\u0000`)*len(cell) {
		return false
	}
	storedText, isStoredString := jsontext.Value(stored).Text()
	cellText, isCellString := jsontext.Value(cell).Text()
	return isStoredString && isCellString && storedText == cellText
}

// withoutMember returns a copy of an object without the members that have a case-folded name.
func withoutMember(object []byte, name string) []byte {
	kept := jsontext.BuildObject(nil)
	for m := range jsontext.Members(object) {
		if !m.Is(name) {
			kept.Key(m.Key).Raw(m.Value)
		}
	}
	return kept.Finish()
}
