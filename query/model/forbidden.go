package model

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/bytecache"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file rejects the queries that name a property which the schema forbids, usually by a typing
// mistake. The state machine does not use it.

// rejectForbidden returns an IllegalArgument error if the schema in s forbids a case-folded path or
// a column. The types argument may be nil.
func rejectForbidden(paths []string, columns []ql.Column, s *entity.Settings, types PropertyTypes) error {
	if s.Schema == "" {
		return nil
	}
	root := allowedPaths(s.Schema)
	check := func(path string) error {
		checked := path
		if reference := FollowedReference(s, path); reference != "" {
			checked = reference // The subquery on the target checks the rest.
		}
		if !root.forbids(checked) || escapesSchema(topLevel(path), s, types) {
			return nil
		}
		return errUnevaluable(path, "the collection's schema does not allow it; correct its name, or add it to the schema")
	}
	for _, path := range paths {
		if err := check(path); err != nil {
			return err
		}
	}
	for _, column := range columns {
		if err := check(casefold.String(column.Property)); err != nil {
			return err
		}
	}
	return nil
}

// rejectForbiddenNegations is like [rejectForbidden], for the paths of the tests that an entity
// passes by lacking the property.
func rejectForbiddenNegations(condition ql.Node, s *entity.Settings, types PropertyTypes) error {
	if s.Schema == "" {
		return nil
	}
	var paths []string
	rest := ql.MapTests(condition, true, func(n ql.Node, positive bool) ql.Node {
		_, isComparison := n.(*ql.Compare)
		if !positive {
			paths = ql.AppendProperties(paths, n)
		} else if isComparison && rejectForbidden(ql.AppendProperties(nil, n), nil, s, types) != nil {
			return &ql.Truth{}
		}
		return n
	})
	if truth, isConstant := rest.(*ql.Truth); isConstant && !truth.Value {
		return nil // The condition is meant for another collection.
	}
	f := fault.ClientError(rejectForbidden(paths, nil, s, types))
	if f != nil {
		return fault.New(f.Code, "%s; to select one type of entity, end the path with its collection", f.Message)
	}
	return nil
}

// WithUnvalidated returns a copy of settings that are not stored yet, with the properties that
// their schema does not validate. It omits the schema if the settings are invalid.
func WithUnvalidated(collection string, s *entity.Settings) *entity.Settings {
	completed := *s
	completed.Plan.Stamped = foldAll(memberNames(s.Stamp))
	if Compile(&completed).completeSchema(nil, collection, &completed) != nil {
		completed.Schema = ""
	}
	return &completed
}

// escapesSchema reports whether a query may name a top-level property that the schema omits.
func escapesSchema(name string, s *entity.Settings, types PropertyTypes) bool {
	if systemClasses[name] != 0 || name == "metadata" || name == fileMetadata {
		return true
	}
	if slices.Contains(s.Unvalidated, name) {
		return true
	}
	// Generic clients, such as the portal, search every application's users by name.
	return name == "name" && types != nil && types.ValueClass("username") != 0
}

// forbids reports whether a case-folded path names a member that a closed object does not declare.
func (n *pathNode) forbids(path string) bool {
	for segment := range strings.SplitSeq(path, ".") {
		child := n.children[segment]
		if child == nil {
			child = n.shared[segment]
		}
		if child == nil {
			return segment != "" && n.hasClosed && !n.hasOpen
		}
		n = child
	}
	return false
}

// maxCheckedPaths is the largest [Paths.Size] for which nested paths are checked. It keeps a few
// large schemas from evicting all others from the cache.
const maxCheckedPaths = 8192

// allowedPathsCache holds the results of [allowedPaths] by schema, so that queries do not decode
// it.
var allowedPathsCache = bytecache.New[string, *pathNode](8 << 20)

// allowedPaths returns the root of a schema's paths. The caller must not modify it.
func allowedPaths(schema string) *pathNode {
	if root, ok := allowedPathsCache.Get(schema); ok {
		return root
	}
	paths := SchemaPaths(schema)
	root := &paths.root
	steps := paths.Size
	switch {
	case len(paths.Conflicts) > 0: // Some declarations may be missing.
		root = new(pathNode)
		steps = 0
	case steps > maxCheckedPaths:
		root = root.withoutNested()
		steps = stepsPerNode * len(root.children)
	}
	if len(paths.Conflicts) == 0 && isClosed([]byte(schema)) {
		root.hasClosed = true
		root.hasOpen = false
	}
	root.addValues([]byte(schema))
	allowedPathsCache.Add(strings.Clone(schema), root, 8*len(schema)+(stepsPerNode+steps)*BytesPerStep)
	return root
}

// withoutNested returns a copy of n whose children allow any members.
func (n *pathNode) withoutNested() *pathNode {
	flat := &pathNode{children: map[string]*pathNode{}, hasClosed: n.hasClosed, hasOpen: n.hasOpen}
	for segment := range n.children {
		flat.children[segment] = new(pathNode)
	}
	return flat
}

// isClosed reports whether the root of a schema forbids undeclared members, whatever its branches
// allow.
func isClosed(schema []byte) bool {
	if jsontext.First(schema) != '{' {
		return false
	}
	isFalse := func(keyword string) bool {
		m, _ := jsontext.Find(schema, keyword)
		return string(m.Value) == "false"
	}
	has := func(keyword string) bool {
		_, found := jsontext.Find(schema, keyword)
		return found
	}
	// Before draft 2019-09, $ref disables the keywords beside it.
	return isFalse("additionalProperties") && !has("patternProperties") && !has("$ref")
}
