package model

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// RulePath is an [entity.RulePath] together with the collections that it concerns.
type RulePath struct {
	entity.RulePath
	Collection     string // collection whose entities have the path
	RuleCollection string // collection that has the rule
	Inner          bool   // whether the rule reads the path in a subquery or through a reference
	timed          bool   // whether the rule compares the path with ${now}; it is not stored
}

func (p *RulePath) source() string {
	return "the " + entity.RuleNames[p.Rule] + " rule of collection " + p.RuleCollection
}

// needsOneValue reports whether a test of the path is meant for a single value.
func (p *RulePath) needsOneValue(test ql.Node) bool {
	switch test := test.(type) {
	case *ql.Exists, *ql.Subquery, *ql.Element:
		return false
	case *ql.Caller:
		if test.Variable == ql.User { // Elsewhere, a list of users shares an entity with them.
			return !p.Inner && (p.Rule == entity.RuleCreate || p.Rule == entity.RuleUpdate)
		}
		return test.Variable != ql.Groups
	}
	return true
}

// requireOneValue forbids arrays at and above the path, except in its first elementDepth segments.
// If the rule tests the path several times, the strictest test applies.
func (p *RulePath) requireOneValue(elementDepth int) {
	if !p.Single || elementDepth < p.ElementDepth {
		p.ElementDepth = elementDepth
	}
	p.Single = true
}

// elementDepths returns the [entity.RulePath.ElementDepth] for each node that is inside "any".
func elementDepths(condition ql.Node) map[ql.Node]int {
	depths := map[ql.Node]int{}
	ql.Walk(condition, func(n ql.Node) {
		if element, ok := n.(*ql.Element); ok { // An inner "any" is visited later.
			ql.Walk(element.Where, func(test ql.Node) { depths[test] = 1 + strings.Count(element.Property, ".") })
		}
	})
	return depths
}

// RulePathsCost returns the cost of [RulePaths] for stored rules.
func RulePathsCost(s *entity.Settings) (cost work.Units) {
	for _, row := range s.Rules {
		cost += work.Of(2*len(row.Text)+len(row.Tree), priceRuleByte)
	}
	return cost
}

// RulePaths returns the paths that the rules of a collection read. It needs lookup only to resolve
// rules that are not stored yet; otherwise lookup is nil. It skips rules that cannot be resolved.
func RulePaths(collection string, s *entity.Settings, lookup SettingsLookup) (list []RulePath) {
	for which := range byte(len(s.Rules)) {
		row := s.Rules[which]
		r, err := rule.Decode(row.Tree)
		if err == nil && lookup != nil {
			r, err = ResolveRule(r, s, lookup)
		}
		if err != nil { // An empty tree does not decode.
			continue
		}
		c := pathCollector{base: RulePath{RulePath: entity.RulePath{Rule: which}, RuleCollection: collection}, spellings: spellingsOf(row.Text)}
		c.collect(r.Root(), nil)
		list = append(list, c.list...)
	}
	return list
}

// PathsInto returns the [entity.Dependent.Paths] for an inner collection, given the dependent's
// [RulePaths].
func PathsInto(collection string, list []RulePath) (paths []entity.RulePath) {
	for _, p := range list {
		if p.Inner && p.Collection == collection {
			paths = append(paths, p.RulePath)
		}
	}
	return paths
}

// InnerPaths returns the paths that the rules of a collection's dependents read from it. It calls
// lookup only for the dependents that are not [entity.Dependent.Listed].
func InnerPaths(collection string, s *entity.Settings, lookup SettingsLookup) (list []RulePath, err error) {
	for _, d := range s.Dependents {
		if !d.Listed {
			outer, err := lookup(d.Collection)
			if err != nil {
				return nil, err
			}
			if outer != nil {
				d.Paths = PathsInto(collection, RulePaths(d.Collection, outer, nil))
			}
		}
		for _, p := range d.Paths {
			list = append(list, RulePath{RulePath: p, Collection: collection, RuleCollection: d.Collection, Inner: true})
		}
	}
	return list, nil
}

// writtenPath identifies a path in the text of a rule by the collection of the enclosing subquery,
// which is empty outside subqueries, and by the case-folded path.
type writtenPath struct{ collection, path string }

// spellingsOf returns the first spelling of each path in the text of a rule. A stored tree has only
// case-folded paths.
func spellingsOf(text string) map[writtenPath]string {
	spellings := map[writtenPath]string{}
	root, byPosition := ql.RuleSpellings(text)
	add := func(key writtenPath, at ql.Position) { spellings[key] = cmp.Or(spellings[key], byPosition[at]) }
	walkCollections("", root, func(collection string, n ql.Node) {
		add(writtenPath{collection, pathOf(n)}, n.Pos())
		if sub, ok := n.(*ql.Subquery); ok {
			add(writtenPath{sub.Collection, sub.Column}, sub.ColumnAt)
		}
	})
	return spellings
}

// pathCollector lists the paths of one rule.
type pathCollector struct {
	base      RulePath // fields that all paths of the rule share
	spellings map[writtenPath]string
	list      []RulePath
}

// collect adds the paths of a condition. enclosing lists its subqueries, outermost first.
func (c *pathCollector) collect(condition ql.Node, enclosing []*ql.Subquery) {
	depths := elementDepths(condition)
	ql.Walk(condition, func(n ql.Node) {
		path := pathOf(n)
		isServerAssigned := path == "uuid" || path == "created" || path == "modified"
		if path != "" && !isServerAssigned {
			p := c.entry(path, enclosing)
			if variable, ok := n.(*ql.Caller); ok && variable.Variable == ql.Now {
				p.timed = true
			}
			if p.needsOneValue(n) {
				p.requireOneValue(depths[n])
			}
		}
		sub, ok := n.(*ql.Subquery)
		if !ok || sub.IsInherited() { // The parent declares the paths of its rules, with its own spellings.
			return
		}
		inside := append(slices.Clip(enclosing), sub)
		c.collect(sub.Where, inside)
		if sub.Column != "uuid" {
			c.entry(sub.Column, inside)
		}
	})
}

// entry returns the element of c.list for a case-folded path, and adds it if necessary.
func (c *pathCollector) entry(path string, enclosing []*ql.Subquery) *RulePath {
	p := c.base
	p.Collection = p.RuleCollection
	p.Path = c.spell(path, enclosing)
	p.Inner = len(enclosing) > 0
	if p.Inner {
		p.Collection = enclosing[len(enclosing)-1].Collection
	}
	at := slices.IndexFunc(c.list, func(o RulePath) bool {
		return o.Collection == p.Collection && o.Inner == p.Inner && casefold.Equal(o.Path, p.Path)
	})
	if at < 0 {
		at, c.list = len(c.list), append(c.list, p)
	}
	return &c.list[at]
}

// spell returns the spelling of a case-folded path. In the text, the path may follow the references
// that became the enclosing subqueries, and may continue through a reference of its own.
func (c *pathCollector) spell(path string, enclosing []*ql.Subquery) string {
	written := path
	for level := len(enclosing); level >= 0; level-- {
		var collection string
		if level > 0 {
			collection = enclosing[level-1].Collection
		}
		spelled := c.find(collection, written)
		if spelled != "" {
			segments := strings.Split(spelled, ".")[len(enclosing)-level:]
			return strings.Join(segments[:1+strings.Count(path, ".")], ".")
		}
		if level > 0 {
			written = enclosing[level-1].Property + "." + written
		}
	}
	return path
}

// find returns the spelling of a written path or of a path below it, or "" if there is neither.
func (c *pathCollector) find(collection, path string) string {
	found := c.spellings[writtenPath{collection, path}]
	if found != "" {
		return found
	}
	for key, spelled := range c.spellings {
		isBelow := key.collection == collection && strings.HasPrefix(key.path, path+".")
		if isBelow && (found == "" || spelled < found) {
			found = spelled
		}
	}
	return found
}

// AddRules declares the [InnerPaths] of a collection, and makes [Paths.CheckUser] reject the arrays
// that could bypass those rules or its own. A path that is already declared keeps its spelling.
// AddRules also prepares [Paths.CheckUnambiguous] and [Paths.CheckRuleTimes], and must be called
// before p is shared.
func (p *Paths) AddRules(collection string, s *entity.Settings, inner []RulePath) {
	for _, r := range RulePaths(collection, s, nil) { // Cost already includes these rules.
		if r.Single && !r.Inner {
			p.forbidArrays(&r)
		}
		if !r.Inner {
			p.addAmbiguous(r, &s.Model)
		}
		if r.timed && r.Collection == collection {
			p.addTimed(r, s.Times)
		}
	}
	size, conflicts := p.Size, p.Conflicts
	p.Conflicts = nil
	for _, r := range inner {
		p.addPaths(r.source(), []string{r.Path})
		p.addAmbiguous(r, &s.Model)
		if r.Single {
			p.forbidArrays(&r)
		}
	}
	for _, conflict := range p.Conflicts {
		p.Warnings = append(p.Warnings, conflict+", so writes to "+collection+" must use the former; use one spelling")
	}
	p.Conflicts = conflicts
	p.Cost += work.Of(p.Size-size, priceStep)
}
