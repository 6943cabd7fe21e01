package data

import (
	"bytes"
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

var emptyObject = []byte("{}")

// expandPaths converts a row to a patch of the stored object. It replaces each name with dots by
// the top-level property that contains the path, with the other members that are stored in it. A
// name stays unchanged if the stored object has a property with the whole name.
func expandPaths(tx *Tx, stored, row []byte) ([]byte, error) {
	if err := tx.ChargeFind(row, 2); err != nil {
		return nil, err
	}
	topLevel := jsontext.BuildObject(nil)
	var paths []jsontext.Member
	for m := range jsontext.Members(row) {
		if strings.Contains(m.Name(), ".") {
			paths = append(paths, m)
		} else {
			topLevel.Key(m.Key).Raw(m.Value)
		}
	}
	if len(paths) == 0 {
		return row, nil
	}
	e := pathExpansion{tx: tx, stored: stored, topLevel: topLevel.Finish()}
	e.patch = e.topLevel
	for _, m := range paths {
		if err := e.add(m.Name(), m.Value); err != nil {
			return nil, err
		}
	}
	return e.patch, nil
}

// pathExpansion is the state of [expandPaths].
type pathExpansion struct {
	tx       *Tx
	stored   []byte
	topLevel []byte // members of the row whose names have no dots
	patch    []byte
}

// add extends the patch so that it sets or removes the property at a path.
func (e *pathExpansion) add(column string, value []byte) error {
	if strings.Count(column, ".") > maxColumnDots {
		return command.Reject(fault.IllegalArgument, "column %s must have at most %d dots", command.Excerpt(column), maxColumnDots)
	}
	name, rest, current, err := e.resolve(e.stored, column)
	if err != nil {
		return err
	}
	if rest != "" {
		return e.addNested(column, name, rest, current, value)
	}
	e.patch, err = e.withMember(e.patch, name, value)
	return err
}

// addNested is like add for the path rest within a top-level property, whose stored value is given.
func (e *pathExpansion) addNested(column, name, rest string, current, value []byte) error {
	if err := e.tx.ChargeFind(e.patch, 2); err != nil {
		return err
	}
	patched, isPatched := jsontext.Find(e.patch, casefold.String(name))
	if isPatched {
		current = patched.Value
	}
	parent, hasParent := jsontext.Find(e.topLevel, casefold.String(name))
	setsParent := hasParent && !jsontext.IsEmpty(parent.Value)
	if setsParent && jsontext.IsEmpty(value) {
		return nil // The column of the whole property takes precedence over an empty cell.
	}
	next, err := e.withPath(current, column, rest, value)
	if err != nil {
		return err
	}
	if bytes.Equal(next, current) {
		return nil
	}
	if setsParent {
		return command.Reject(fault.IllegalArgument, "columns %s and %s contradict each other; omit one of them", command.Excerpt(name), command.Excerpt(column))
	}
	e.patch, err = e.withMember(e.patch, name, next)
	return err
}

// resolve returns the name of the member of an object that contains a path, the rest of the path,
// and the member's value, which is nil if it is missing. Names can contain dots, so it prefers the
// longest one.
func (e *pathExpansion) resolve(object []byte, path string) (name, rest string, value []byte, err error) {
	for end := len(path); end >= 0; end = strings.LastIndexByte(name, '.') {
		name = path[:end]
		rest = strings.TrimPrefix(path[end:], ".")
		if err := e.tx.ChargeFind(object, 1); err != nil {
			return "", "", nil, err
		}
		m, found := jsontext.Find(object, casefold.String(name))
		if found {
			return name, rest, m.Value, nil
		}
	}
	return name, rest, nil, nil
}

// withPath returns parent, which may be nil, with a value at a path. An empty value removes the
// property, unless that is already empty.
func (e *pathExpansion) withPath(parent []byte, column, path string, value []byte) ([]byte, error) {
	isMissing := parent == nil || jsontext.IsEmpty(parent)
	hasMembers := !isMissing && (parent[0] == '{' || (parent[0] == '[' && string(parent) != "[]"))
	switch {
	case !hasMembers && jsontext.IsEmpty(value):
		return parent, nil
	case isMissing:
		parent = emptyObject
	case parent[0] != '{':
		return nil, command.Reject(fault.IllegalArgument, "column %s is inside a value that is not an object, such as an array; import that value as one column", command.Excerpt(column))
	}
	name, rest, current, err := e.resolve(parent, path)
	if err != nil {
		return nil, err
	}
	if rest != "" {
		value, err = e.withPath(current, column, rest, value)
		if err != nil {
			return nil, err
		}
	}
	staysEmpty := (value == nil || jsontext.IsEmpty(value)) && (current == nil || jsontext.IsEmpty(current))
	if staysEmpty || bytes.Equal(value, current) {
		return parent, nil
	}
	return e.tx.Writer.Merge(parent, model.With([]byte("{}"), name, value))
}

// withMember returns a patch in which a member has the given value, even if that is empty.
func (e *pathExpansion) withMember(patch []byte, name string, value []byte) ([]byte, error) {
	if err := e.tx.ChargeFind(patch, 2); err != nil {
		return nil, err
	}
	if err := e.tx.Charge(work.Of(len(patch)+len(value), txn.PriceWriteByte)); err != nil {
		return nil, err
	}
	patch = model.With(withoutMember(patch, casefold.String(name)), name, value)
	return patch, revision.CheckSize(patch)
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
