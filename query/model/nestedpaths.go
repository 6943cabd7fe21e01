package model

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file rejects the rules whose nested paths do not read what their authors expect. The state
// machine does not use it, so stored rules keep their meaning.

// checkNestedPaths returns an IllegalArgument error for each place in which an unresolved rule
// joins tests that can match different elements of an array, relies on a nested path that may lack
// its reference, or has a test that the schema rules out. which is the position of the rule.
func checkNestedPaths(collection string, which int, root ql.Node, lookup SettingsLookup, schemas SchemaCache) []error {
	c := nestingCheck{collection: collection, lookup: lookup, schemas: schemas, guardsWrite: which == entity.RuleCreate || which == entity.RuleUpdate}
	c.visit(testContext{collection: collection}, root)
	c.checkFlooding(collection, root)
	return c.errs
}

type nestingCheck struct {
	collection  string // collection that has the rule
	lookup      SettingsLookup
	schemas     SchemaCache
	guardsWrite bool // whether the rule is a create or update rule
	errs        []error
}

// testContext describes the position of a condition in its rule.
type testContext struct {
	collection string
	element    string // path of the innermost enclosing "any", or ""
	negated    bool   // whether an odd number of negations encloses the condition
}

// testedPath is the path of a test, relative to the entity of an enclosing condition.
type testedPath struct {
	path    string
	negated bool // whether the test is negated within that condition
	// collection has the part of path that follows the last reference, which starts at offset.
	collection string
	offset     int
	lists      []string // prefixes of path that are lists of references
	// selected is the prefix of path of which "any" or a written subquery selects one element, or "".
	selected string
}

func (c *nestingCheck) fail(err error) {
	if err != nil {
		c.errs = append(c.errs, err)
	}
}

func (c *nestingCheck) settings(collection string) *entity.Settings {
	s, err := c.lookup(collection)
	c.fail(err)
	return cmp.Or(s, &entity.Settings{})
}

// declared returns the schema's node for a path. The node is empty if the schema lacks the path.
func (c *nestingCheck) declared(collection, path string) *pathNode {
	return c.schemas.declared(c.settings(collection).Schema, path)
}

// visit checks a condition, and returns the paths of its tests.
func (c *nestingCheck) visit(in testContext, written ql.Node) []testedPath {
	expanded := written
	if in.element == "" {
		expanded = expand(written, c.settings(in.collection))
	}
	switch n := expanded.(type) {
	case *ql.And:
		return c.visitOperands(in, n.List, func(a, b *testedPath) bool { return !a.negated || !b.negated })
	case *ql.Or:
		if n.Written == nil { // Two negated operands are a negated conjunction.
			return c.visitOperands(in, n.List, func(a, b *testedPath) bool { return a.negated && b.negated })
		}
	case *ql.Not:
		in.negated = !in.negated
		paths := c.visit(in, n.Of)
		for i := range paths {
			paths[i].negated = !paths[i].negated
		}
		return paths
	case *ql.Subquery:
		return c.visitSubquery(in, n, expanded == written)
	case *ql.Element:
		c.checkPossible(in, n.Property+".")
		c.checkPrefixes(in, n)
		in.element = n.Property
		c.visit(in, n.Where)
		return []testedPath{{path: n.Property + ".", collection: in.collection, selected: n.Property}}
	}
	ql.Walk(expanded, func(test ql.Node) { c.checkTime(in, test) })
	path := pathOf(expanded)
	if path == "" {
		return nil
	}
	c.checkPossible(in, path)
	c.checkPrefixes(in, expanded)
	return []testedPath{{path: path, collection: in.collection}}
}

// visitSubquery implements [nestingCheck.visit] for a subquery. isWritten is false if the text has
// a path through a reference instead.
func (c *nestingCheck) visitSubquery(in testContext, n *ql.Subquery, isWritten bool) []testedPath {
	if n.IsInherited() { // The parent's rule has been checked itself.
		return nil
	}
	c.checkTopLevel(in, n.Property)
	c.checkTopLevel(testContext{collection: n.Collection}, n.Column)
	paths := c.visit(testContext{collection: n.Collection, negated: in.negated != n.Negated}, n.Where)
	if n.Column != "uuid" { // Two such subqueries are not expected to select the same entity.
		return []testedPath{{path: n.Property, negated: n.Negated, collection: in.collection}}
	}
	prefix := n.Property + "."
	isList := IsList(c.settings(in.collection), n.Property)
	for i := range paths {
		p := &paths[i]
		p.path = prefix + p.path
		p.offset += len(prefix)
		p.negated = p.negated != n.Negated
		for j := range p.lists {
			p.lists[j] = prefix + p.lists[j]
		}
		if isList {
			p.lists = append(p.lists, n.Property)
		}
		if isList && isWritten {
			p.selected = n.Property
		} else if p.selected != "" {
			p.selected = prefix + p.selected
		}
	}
	return paths
}

// visitOperands implements [nestingCheck.visit] for "and" and "or". areJoined reports whether the
// operator requires both tests.
func (c *nestingCheck) visitOperands(in testContext, operands []ql.Node, areJoined func(a, b *testedPath) bool) (paths []testedPath) {
	for _, operand := range operands {
		next := c.visit(in, operand)
		for _, a := range paths {
			for _, b := range next {
				if areJoined(&a, &b) {
					c.checkPair(in, &a, &b)
				}
			}
		}
		paths = append(paths, next...)
	}
	return paths
}

// checkPair rejects two joined tests if a common prefix of their paths is an array, unless both
// explicitly select one of its elements, or an enclosing "any" does.
func (c *nestingCheck) checkPair(in testContext, a, b *testedPath) {
	if a.selected != "" && a.selected == b.selected {
		return
	}
	for end := len(a.path) - 1; end > len(in.element); end-- {
		if a.path[end] != '.' || !strings.HasPrefix(b.path, a.path[:end+1]) {
			continue
		}
		prefix := a.path[:end]
		if slices.Contains(a.lists, prefix) {
			c.fail(illegal("two tests through the list %.100s can match different entities; "+
				"put both in one subquery, as in %.100s in (select uuid from … where … and …), or write a subquery for each", prefix, prefix))
			return
		}
		if end <= a.offset || end <= b.offset {
			continue
		}
		if n := c.declared(a.collection, prefix[a.offset:]); n.allowsArray || n.hasItems {
			c.fail(illegal("two tests below the array %.100s can match different elements; "+
				"write %.100s any (… and …) with both tests in one pair of parentheses", prefix, prefix))
			return
		}
	}
}

// checkPrefixes rejects a test outside "any" that is negated, depends on the caller or guards a
// write, unless the schema gives each proper prefix of its path a type. The author may have
// forgotten a reference.
func (c *nestingCheck) checkPrefixes(in testContext, test ql.Node) {
	path := pathOf(test)
	if in.element != "" || c.isWrittenByServer(in.collection, path) {
		return
	}
	if isForeignVariable(path) && !c.declared(in.collection, topLevel(path)).allowsObject {
		c.fail(illegal("path %.100s reads a nested value that the writer chooses; write ${user} for the caller, "+
			"${groups} = '$registered' for a signed-in user, and a plain name for a property", path))
		return
	}
	isForgeable := c.guardsWrite && !isReadOnly(in.collection, &c.settings(in.collection).Model, topLevel(path))
	if !isForgeable && !in.negated && !rule.Compile(test).UsesCaller() {
		return
	}
	for end := range len(path) {
		if path[end] != '.' {
			continue
		}
		prefix := path[:end]
		n := c.declared(in.collection, prefix)
		isTyped := n.allowsObject || n.allowsArray || n.hasItems
		if !isTyped && prefix == in.collection {
			c.fail(illegal("path %.100s must not start with the name of its collection", path))
			return
		}
		if !isTyped {
			c.fail(illegal("%.100s is not a reference in %.100s, so the path %.100s reads a nested value that the writer chooses; "+
				`declare the reference, declare "type": "object" in the schema, or write %.100s any (…)`, prefix, in.collection, path, prefix))
		}
	}
}

// fileMembers lists the members that the server writes in the metadata of a file.
var fileMembers = []string{"content-type", "charset", "content-length", "last-modified", "etag", "checksum", "filename", "width", "height", "error"}

// checkPossible rejects a path that cannot have a value, because negating its test would admit
// every caller. The path of "any" has a final dot.
func (c *nestingCheck) checkPossible(in testContext, path string) {
	if member, inFile := strings.CutPrefix(path, fileMetadata+"."); inFile {
		if member != "" && !slices.Contains(fileMembers, member) {
			c.fail(illegal("path %.100s can never match, because %s has only the members %s", path, fileMetadata, strings.Join(fileMembers, ", ")))
		}
		return
	}
	c.checkTopLevel(in, path)
	for end := range len(path) {
		if path[end] != '.' {
			continue
		}
		prefix := path[:end]
		member := topLevel(path[end+1:])
		parent := c.declared(in.collection, prefix)
		if parent.child(member) != nil {
			continue
		}
		hasMembers := parent.allowsObject || parent.hasOpen || parent.hasClosed
		isArray := parent.allowsArray || parent.hasItems
		switch {
		case parent.allowsScalar && !hasMembers:
			c.fail(illegal("%.100s holds no objects in the schema of %.100s, so a test below it can never match; "+
				"declare a reference, or compare %.100s itself, which in an array tests each element", prefix, in.collection, prefix))
		case member == "":
		case parent.hasClosed && !parent.hasOpen:
			c.fail(illegal("path %.100s can never match, because the schema of %.100s does not allow %.100s in %.100s", path, in.collection, member, prefix))
		case prefix == in.element && slices.Contains(strings.Split(prefix, "."), member):
			c.fail(illegal("path inside %.100s any (…) is relative to the element, so it must not repeat %.100s, unless the schema declares %.100s", prefix, member, path))
		case member == "length" && isArray && end > len(in.element):
			c.fail(illegal("path %.100s does not count the elements of an array; use minItems or maxItems in the schema", path))
		}
	}
}

// checkTopLevel rejects a path whose first segment the schema forbids.
func (c *nestingCheck) checkTopLevel(in testContext, path string) {
	s := c.settings(in.collection)
	name := topLevel(path)
	root := c.schemas.root(s.Schema)
	if !root.forbids(name) || isUnvalidated(in.collection, s, name) {
		return
	}
	c.fail(illegal("property %.100s can never match, because the schema of %.100s does not allow it; correct the name, or declare it", name, in.collection))
}

// isUnvalidated reports whether an entity can have a case-folded property that its schema omits.
func isUnvalidated(collection string, s *entity.Settings, name string) bool {
	if systemClasses[name] != 0 {
		return true
	}
	completed := WithUnvalidated(collection, s)
	return completed.Schema != s.Schema || slices.Contains(completed.Unvalidated, name)
}

// checkInnerTime rejects a comparison of ${now} with a path of another collection that can hold
// times with an offset. Such a time never matches, and only the rule's own collection rejects it.
func (c *nestingCheck) checkInnerTime(in testContext, test *ql.Caller) {
	if test.Variable != ql.Now || in.collection == c.collection || c.isWrittenByServer(in.collection, test.Property) {
		return
	}
	isDeclared := c.declared(in.collection, test.Property).isTime
	if !isDeclared && c.schemas.MayHoldTimes(c.settings(in.collection), test.Property) {
		c.fail(illegal(`${now} cannot be compared with a time that has an offset, which %.100s of collection %.100s can hold; `+
			`in that schema, declare it with "format": "date-time", or with "type": "integer" for milliseconds`, test.Property, in.collection))
	}
}

// checkTime rejects a test that compares a time of the schema with a literal that is not a time. It
// also calls [nestingCheck.checkInnerTime].
func (c *nestingCheck) checkTime(in testContext, test ql.Node) {
	collection := in.collection
	var path string
	var literal entity.Value
	switch test := test.(type) {
	case *ql.Compare:
		path, literal = test.Property, test.Value
	case *ql.Caller:
		c.checkInnerTime(in, test)
		return
	case *ql.Attribute:
		collection, path, literal = users, test.Name, test.Value
	default:
		return
	}
	if path == "name" || !isFalseTime(literal) || !mayDeclareTimes(c.settings(collection).Schema) {
		return
	}
	n := c.declared(collection, path)
	if n.isTime && !n.allowsOther {
		c.fail(errFalseTime(path))
	}
}

// isForeignVariable reports whether a path is a variable in the rules of Firebase or Supabase.
func isForeignVariable(path string) bool {
	variables := []string{"request.auth.", "request.resource.", "resource.data.", "auth.uid.", "auth.role.", "auth.token."}
	return slices.ContainsFunc(variables, func(prefix string) bool { return strings.HasPrefix(path+".", prefix) })
}

// isWrittenByServer reports whether a path is in the metadata of a file, is a push token of a
// device, or describes the actor of an activity.
func (c *nestingCheck) isWrittenByServer(collection, path string) bool {
	if c.settings(collection).Model.BuiltInName(collection) == "activities" && topLevel(path) == "actor" {
		return true
	}
	paths := Paths{hasTokens: collection == "devices"}
	return paths.isExempt(path)
}
