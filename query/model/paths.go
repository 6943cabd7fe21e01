package model

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// builtInNames lists the properties that the server interprets in each built-in collection. In
// every other collection, it interprets only "name". The lists affect the outcome of commands, so
// changing one requires a new protocol version.
var builtInNames = map[string][]string{
	"activities":    {"actor", "verb", "published", "content", "title", "category"},
	"assets":        {"path", "name", "owner"},
	"devices":       {"name", "badge"},
	"events":        {"timestamp", "category", "message"},
	"folders":       {"path", "name", "owner"},
	"groups":        {"path", "title", "name"},
	"notifications": {"state", "debug", "saveReceipts", "useGraph", "pathQuery"},
	"receipts":      {"notificationUUID", "deviceId"},
	"roles":         {"name", "roleName", "role name", "title", "inactivity", "group"},
	"users":         {"username", "email", "name", "picture", "activated", "confirmed", "disabled", "deactivated"},
}

// IsAlwaysIndexed reports whether a collection's type declares a case-folded property, so that
// every list of indexed fields includes it. builtIn is its [entity.Model.BuiltInName].
func IsAlwaysIndexed(builtIn, property string) bool {
	return property == "name" || (property != "actor" && casefold.Contains(builtInNames[builtIn], property))
}

// actorNames lists the members that the server adds to the actor of an activity. They are declared
// only if a setting names them, and then in this spelling.
var actorNames = []string{"uuid", "email", "username", "displayName", "picture", "image", "entityType", "objectType"}

// Paths is the tree of a collection's declared property paths: those that its schema, built-in
// type, stamp, model or rules name.
//
// Rules, queries and merges ignore case, and read the name "a.b" as a nested path. JavaScript and
// JSON Schema do neither. If a document passes [Paths.Check], both kinds of reader find the same
// values at every declared path.
//
// Paths is immutable.
type Paths struct {
	root   pathNode
	arrays arrayNode
	// ambiguous holds the paths of [Paths.CheckUnambiguous], by case-folded top-level name.
	ambiguous map[string][]ambiguousPath
	timed     []RulePath // paths of [Paths.CheckRuleTimes]
	// Warnings describes the paths that a subquery spells differently from an earlier declaration.
	Warnings []string
	// Conflicts describes the declarations that cannot be enforced, such as two spellings of one
	// path. The first source in the list above determines the spelling of such a path.
	Conflicts []string
	// Size is the number of steps that compiling took, apart from decoding the schema. It bounds the
	// memory of the tree.
	Size        int
	Cost        work.Units // cost of compiling
	hasTokens   bool       // whether the entities are devices, whose push tokens have names with dots
	hasPayloads bool       // whether the entities are push notifications
	hasTimes    bool       // whether any node is a time
	Depth       int        // upper bound on the number of segments that Check follows in a request body
}

// pathNode is one segment of a path. As in queries, array elements share the node of their array.
type pathNode struct {
	children map[string]*pathNode // by case-folded segment
	// shared holds the children that the schema declares below the top level. Other nodes may have
	// the same map, so a child is copied to children before another setting changes it.
	shared  map[string]*pathNode
	parent  *pathNode
	segment string
	source  string // setting that first declared the segment
	depth   int
	// names lists the member names that may lead to this node. A name contains dots only if the
	// schema declares it in that form. If the list is empty, the node is only a part of such a name.
	names       []string
	declared    bool // whether a setting names this path itself, and not only paths below it
	builtIn     bool // whether other spellings are corrected instead of rejected
	allowsArray bool // whether this is a list of references, or a branch of the schema has the type "array"
	isTime      bool // whether a branch of the schema has the format "date-time"
	allowsAny   bool // whether a branch of the schema explicitly allows members that it does not name
	// Only [checkNestedPaths] and [timeCheck] use the following fields.
	allowsObject bool // whether a branch of the schema has the type "object"
	hasItems     bool // whether a branch of the schema describes the elements of an array
	allowsScalar bool // whether a branch of the schema has the type of a string, number or boolean
	allowsText   bool // whether a branch of the schema allows a string that is not a date or time
	hasClosed    bool // whether a branch of the schema forbids the members that it does not name
	hasOpen      bool // whether a branch of the schema describes an object and allows other members
	allowsOther  bool // whether a branch of the schema may allow a scalar that is not a time

	values *allowedValues // set only by [allowedPaths], and only at the top level
}

// Names of the sources that get special treatment.
const (
	schemaSource  = "the schema"
	builtInSource = "the built-in type"
)

// BytesPerStep is the estimated maximum memory for each unit of [Paths.Size].
const BytesPerStep = 128

// Costs of compiling paths. They are part of the replication protocol; see package work.
const (
	stepsPerNode      = 3
	stepsPerSubschema = 3
	stepsPerConflict  = 16

	priceStep       work.Units = 200
	priceSchemaByte work.Units = 15  // cost per byte of decoding a schema
	priceValue      work.Units = 600 // cost of decoding and indexing one value of a schema
	priceRuleByte   work.Units = 60
)

// maxConflicts is the maximum length of [Paths.Conflicts].
const maxConflicts = 64

// CompilePaths returns the declared paths of a collection. It ignores the index settings, because
// they must not change the result of a request. A write also needs [Paths.AddRules].
func CompilePaths(collection string, s *entity.Settings) *Paths {
	p := SchemaPaths(s.Schema)
	defer func(size int) { p.Cost += work.Of(p.Size-size, priceStep) }(p.Size)
	p.hasTokens = collection == "devices"
	p.hasPayloads = s.Model.BuiltInName(collection) == "notifications"
	if n := p.root.children[fileMetadata]; n != nil && (n.segment != fileMetadata || len(n.names) == 0) {
		p.conflict("the schema must declare the metadata of a file as an object named " + excerpt(fileMetadata))
	}
	names, ok := builtInNames[s.Model.BuiltInName(collection)]
	if !ok {
		names = []string{"name"}
	}
	for _, name := range names {
		n := p.root.children[casefold.String(name)] // A schema may choose another spelling.
		if n == nil || len(n.names) == 0 {
			n = p.addMember(&p.root, name, builtInSource)
		}
		n.builtIn = true
	}
	if s.Model.BuiltInName(collection) == "activities" {
		for _, name := range actorNames {
			p.addSegment(p.root.children["actor"], name, builtInSource)
		}
	}
	m := &s.Model
	p.addPaths("the stamp", memberNames(s.Stamp))
	p.addPaths("the setting defaults", memberNames(m.Defaults))
	for _, q := range m.Sequences {
		p.addPaths("the setting sequences", []string{q.Property, q.Per})
	}
	for _, r := range m.References {
		p.addPaths("the setting references", slices.Concat([]string{r.Property, r.MemberOf}, r.Match))
		if n := p.root.children[casefold.String(r.Property)]; r.List && n != nil {
			n.allowsArray = true
		}
	}
	p.addPaths("the setting unique", slices.Concat(m.AllKeys()...))
	p.addPaths("the setting readOnly", m.ReadOnly)
	p.addPaths("the setting immutable", m.Immutable)
	p.addPaths("the setting hidden", m.Hidden)
	p.addPaths("the setting public", m.Public)
	if m.LimitsWrites() {
		p.addPaths("the setting writable", m.Writable)
	}
	p.addPaths("the setting choices", m.Choices)
	for i, row := range s.Rules {
		p.Cost += work.Of(len(row.Text), priceRuleByte)
		p.addPaths("the "+entity.RuleNames[i]+" rule", ql.RulePaths(row.Text))
	}
	p.Cost += work.Of(len(s.Stamp)+(1+p.Depth)*len(m.Defaults), priceSchemaByte)
	if _, err := p.Check(nil, []byte(m.Defaults)); err != nil {
		p.conflict("defaults are invalid: " + fault.ClientError(err).Message)
	}
	return p
}

func memberNames(object string) (names []string) {
	for m := range jsontext.Members([]byte(object)) {
		names = append(names, m.Name())
	}
	return names
}

func (p *Paths) conflict(description string) {
	p.Size += stepsPerConflict
	if len(p.Conflicts) < maxConflicts && !slices.Contains(p.Conflicts, description) {
		p.Conflicts = append(p.Conflicts, description)
	}
}

// isExempt reports whether the server chooses the spelling of a case-folded path, or of a top-level
// name. No client can write the metadata of a file, and devices have no schema and no hook.
func (p *Paths) isExempt(path string) bool {
	return topLevel(path) == fileMetadata || (p.hasTokens && strings.Contains(path, ".notifier."))
}

// addPaths declares paths in dot notation. It skips empty and exempt paths.
func (p *Paths) addPaths(source string, paths []string) {
	for _, path := range paths {
		if path == "" || p.isExempt(casefold.String(path)) {
			continue
		}
		n := &p.root
		for segment := range strings.SplitSeq(path, ".") {
			n = p.addSegment(n, segment, source)
			if len(n.names) == 0 {
				n.names = []string{n.segment}
			}
		}
		n.declared = true
	}
}

// addMember declares one member of the object at n, and returns the member's node.
func (p *Paths) addMember(n *pathNode, name, source string) *pathNode {
	for segment := range strings.SplitSeq(name, ".") {
		n = p.addSegment(n, segment, source)
	}
	// An existing schema that has two spellings must remain satisfiable, so both are allowed.
	p.Size += len(n.names) / 4
	acceptsSpelling := len(n.names) == 0 || (source == schemaSource && len(n.names) < maxConflicts)
	if acceptsSpelling && !slices.Contains(n.names, name) {
		n.names = append(n.names, name)
	}
	if len(n.names) > 1 && !casefold.Equal(n.names[0], name) {
		p.conflict("the schema declares " + excerpt(name) + " both as a nested property and as a name with dots")
	}
	n.declared = n.declared || source != builtInSource
	return n
}

// addSegment returns the child of n for a segment, and creates it if necessary.
func (p *Paths) addSegment(n *pathNode, segment, source string) *pathNode {
	p.Size += 1 + len(segment)/8
	folded := casefold.String(segment)
	if n.children == nil {
		n.children = map[string]*pathNode{}
	}
	child := n.children[folded]
	if child == nil && n.shared[folded] != nil {
		p.Size += stepsPerNode
		child = n.shared[folded].copyBelow(n)
		n.children[folded] = child
	}
	if child == nil {
		p.Size += stepsPerNode
		child = &pathNode{parent: n, segment: segment, source: source, depth: n.depth + 1}
		n.children[folded], p.Depth = child, max(p.Depth, child.depth)
	} else if child.segment != segment {
		p.conflict(child.source + " spells a property " + excerpt(child.segment) + ", but " + source + " spells it " + excerpt(segment))
	}
	return child
}

// copyBelow returns a copy of a shared node that has the given parent.
func (n *pathNode) copyBelow(parent *pathNode) *pathNode {
	c := *n
	c.parent, c.depth = parent, parent.depth+1
	return &c
}

// child returns the child of n for a case-folded segment, or nil.
func (n *pathNode) child(segment string) *pathNode {
	c := n.children[segment]
	if c == nil {
		c = n.shared[segment]
		if c != nil && c.parent != n {
			return c.copyBelow(n) // Error messages derive the path from the parents.
		}
	}
	return c
}

func excerpt(name string) string { return string(Quote(fault.Ellipsize(name, 100))) }

// path returns the node's path in dot notation.
func (n *pathNode) path() string {
	var segments []string
	for ; n.parent != nil; n = n.parent {
		segments = append(segments, n.segment)
	}
	slices.Reverse(segments)
	return strings.Join(segments, ".")
}

// Spelling returns the declared spelling of a top-level property, or false if it is not declared.
func (p *Paths) Spelling(name string) (string, bool) {
	n, _ := p.root.find(casefold.String(name))
	switch {
	case n == nil || len(n.names) == 0:
		return "", false
	case slices.Contains(n.names, name):
		return name, true
	}
	return n.names[0], casefold.Equal(n.names[0], name)
}

// Respell returns the segments of a path with their declared spellings, as far as they are
// declared.
func (p *Paths) Respell(segments []string) []string {
	segments = slices.Clone(segments)
	n := &p.root
	for i, name := range segments {
		n, _ = n.find(casefold.String(name))
		if n == nil || len(n.names) == 0 {
			break
		}
		if !slices.Contains(n.names, name) && casefold.Equal(n.names[0], name) {
			segments[i] = n.names[0]
		}
	}
	return segments
}

// find returns the node of a case-folded member name, or nil. If the name contains dots, it also
// returns the last declared node that the name passes through, if any.
func (n *pathNode) find(name string) (found, overlapped *pathNode) {
	for {
		segment, rest, dotted := strings.Cut(name, ".")
		n = n.child(segment)
		if n == nil || !dotted {
			return n, overlapped
		}
		name = rest
		if n.declared {
			overlapped = n
		}
		// In a recursive schema, a name with millions of dots could follow a cycle.
		if overlapped != nil && n.depth > 10*jsontext.MaxDepth {
			return nil, overlapped
		}
	}
}

// Check returns an IllegalArgument error if a document or a patch has another spelling of a
// declared name, or a name with dots that overlaps a declared path. It returns the object with the
// names of built-in properties corrected. A top-level null is always valid, so that a patch can
// remove a property that was stored before its path was declared.
func (p *Paths) Check(meter *work.Meter, object []byte) ([]byte, error) {
	return p.check(meter, object, func(string, jsontext.Member) error { return nil })
}

// check implements [Paths.Check]. It passes each correctly spelled top-level property, and its
// case-folded name, to checkValue.
func (p *Paths) check(meter *work.Meter, object []byte, checkValue func(name string, m jsontext.Member) error) ([]byte, error) {
	respell := false
	for m := range jsontext.Members(object) {
		if !meter.Charge(memberCost(m)) {
			return nil, work.ErrExceeded
		}
		folded := m.Folded()
		if n := p.root.children[folded]; n != nil && n.builtIn && !n.allows(m) {
			m.Key, respell = Quote(n.names[0]), true
		}
		if !jsontext.IsEmpty(m.Value) && !p.isExempt(folded) {
			if err := p.root.checkMember(meter, m, folded); err != nil {
				return nil, err
			}
		}
		err := checkValue(folded, m)
		if err != nil {
			return nil, err
		}
	}
	if !respell {
		return object, nil
	}
	var b jsontext.Builder
	for m := range jsontext.Members(object) {
		meter.Add(memberCost(m))
		if n := p.root.children[m.Folded()]; n != nil && n.builtIn {
			m.Key = Quote(n.names[0])
		}
		b.Key(m.Key).Raw(m.Value)
	}
	return b.Finish(), nil
}

// allows reports whether a member's name is one of n.names. It decodes the name at most once.
func (n *pathNode) allows(m jsontext.Member) bool {
	if len(n.names) == 1 {
		return m.IsExactly(n.names[0])
	}
	return slices.Contains(n.names, m.Name())
}

// checkMember checks one member of the object at n. folded is the member's case-folded name.
func (n *pathNode) checkMember(meter *work.Meter, m jsontext.Member, folded string) error {
	child, overlapped := n.find(folded)
	switch {
	case child == nil && overlapped == nil:
		return nil
	case child == nil:
		return n.errMember(m, "name must not overlap the declared path %.100q; use nested objects", overlapped.path())
	case len(child.names) == 0, child.allows(m):
	case casefold.Equal(child.names[0], folded) && child.source == schemaSource:
		return n.errMember(m, "must be spelled %.100q", child.names[0])
	case casefold.Equal(child.names[0], folded):
		return n.errMember(m, "must be spelled %.100q, as in %s", child.names[0], child.source)
	default:
		return n.errMember(m, "must be nested as in %s, where the path %.100q ends with the name %.100q", child.source, child.path(), child.names[0])
	}
	if len(child.children)+len(child.shared) == 0 {
		return nil
	}
	return eachNested(meter, m.Value, func(m jsontext.Member) error { return child.checkMember(meter, m, m.Folded()) })
}

// eachNested calls visit for each member of an object, or of the objects in an array.
func eachNested(meter *work.Meter, value []byte, visit func(jsontext.Member) error) error {
	if jsontext.First(value) != '[' {
		return eachMember(meter, value, visit)
	}
	for element := range jsontext.Elements(value) { // Queries do not enter arrays within arrays.
		if !meter.Charge(priceMember + jsontext.SkipCost(element)) {
			return work.ErrExceeded
		}
		if err := eachMember(meter, element, visit); err != nil {
			return err
		}
	}
	return nil
}

// eachMember calls visit for each member of a value. It ignores values that are not objects.
func eachMember(meter *work.Meter, value []byte, visit func(jsontext.Member) error) error {
	if jsontext.First(value) != '{' {
		return nil
	}
	for m := range jsontext.Members(value) {
		if !meter.Charge(memberCost(m)) {
			return work.ErrExceeded
		}
		if err := visit(m); err != nil {
			return err
		}
	}
	return nil
}

// errMember returns an error whose message starts with the path of a member of the object at n.
func (n *pathNode) errMember(m jsontext.Member, format string, args ...any) error {
	path := m.Name()
	if n.parent != nil {
		path = n.path() + "." + path
	}
	return fault.ClientError(invalid("%.100s: "+format, append([]any{path}, args...)...)).WithProperty(path)
}
