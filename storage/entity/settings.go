package entity

import (
	"slices"
	"strings"
)

// Settings holds the settings of a collection. Changing which properties are indexed creates a new
// [IndexPlan], and each entity records the plan under which it was indexed. Settings keeps each
// older plan until no entity uses it; the change is complete once no older plans remain.
type Settings struct {
	Plan  IndexPlan   // index plan for entities written from now on
	Older []IndexPlan // plans of entities that have not been reindexed yet, oldest first
	// Composites is the highest number assigned to any of the collection's composite indexes so
	// far.
	Composites uint32
	// Unique lists the collection's unique properties in declaration order.
	Unique []Unique
	// HasPartialEntities reports whether any entity in the collection has ever been too large to be
	// indexed fully. It is never cleared. While it is false, queries need not check for partially
	// indexed entities.
	HasPartialEntities bool

	Rules RowRules
	// Stamp specifies the properties that the server assigns to a new entity, or is empty if there
	// are none. They are assigned only if the caller that creates the entity is subject to
	// row-level rules. Package query/rule defines the format.
	Stamp string

	// Schema is the JSON Schema that entities must satisfy when they are written, or empty if there
	// is none. The API layer validates entities; the state machine does not.
	Schema string
	// Times lists the sorted, case-folded paths at which every stored time is in UTC with
	// milliseconds. Writes and conditions convert their times at exactly these paths. Schema declares
	// all of them, but may declare others whose stored values are not converted. It needs protocol 14.
	Times []string

	// Model holds the data modeling settings. It is zero unless Modeled is set.
	Model   Model
	Modeled bool
	// Unvalidated lists the case-folded properties that are removed from an entity before it is
	// validated against Schema. It is derived from the other settings.
	Unvalidated []string
	Referrers   []Referrer // references that target this collection
	Dropping    bool       // whether a task is deleting the collection
	// Dependents lists the collections whose rules have subqueries on this collection, sorted by
	// name.
	Dependents []Dependent

	// The remaining fields are only reported to clients and do not affect behavior.
	Declared bool  // whether the settings were set by a client rather than being the defaults
	Updated  int64 // time of the last update, in Unix milliseconds
	// UpdatedBy identifies the caller that last updated the settings. It is an administrator's
	// email address or a description such as "app credentials". An import also uses it to recognize
	// the collections that a restore has locked.
	UpdatedBy        string
	Reindexed        int64 // time of the last reindex request, in Unix milliseconds; 0 means never
	QueueIndex       string
	IndexConsistency string
	Region           string
	Job              ID // ID of the most recently created reindex task
}

// Dependent is a collection whose rules have subqueries on the collection that lists it.
type Dependent struct {
	Collection string
	// Required lists the sorted inner properties that queries under the dependent's read rule look
	// up by index. They are treated like the properties of the inner collection's own read rule.
	Required []string
	// Paths lists the paths that the dependent's rules read from the inner collection.
	Paths []RulePath
	// Listed reports whether Paths is valid. It is false if a command of protocol 12 has resolved the
	// dependent's rules; see [TaskUpgradeRules].
	Listed bool
}

// PathsSize returns the total length of d.Paths, in bytes.
func (d *Dependent) PathsSize() (size int) {
	for _, p := range d.Paths {
		size += len(p.Path)
	}
	return size
}

// RulePath is a property path that a rule reads.
type RulePath struct {
	Path   string // as the rule spells it, without the references that lead to its collection
	Rule   byte   // position of the rule, such as [RuleCreate]
	Single bool   // whether the rule's comparison is meant for one value, not for an array
	// ElementDepth is the number of leading segments of Path that may be arrays although Single is
	// true, because the comparison is inside an "any" with that path. It needs protocol 14.
	ElementDepth int
}

// Unique is a property whose value must be unique within its collection.
type Unique struct {
	Name string // case-folded property name
	ID   PropertyID
}

// RowRules holds a collection's row-level rules, which restrict the entities that a caller may
// read, create, update and delete. The rules apply in addition to permissions. Package query/rule
// parses and evaluates them.
type RowRules [4]RowRule

// Positions of the individual rules in a [RowRules] array.
const (
	RuleRead = iota
	RuleCreate
	RuleUpdate
	RuleDelete
)

// RuleNames holds the names of the rules in the REST API.
var RuleNames = [4]string{RuleRead: "read", RuleCreate: "create", RuleUpdate: "update", RuleDelete: "delete"}

// RowRule is a single row-level rule. The zero value means that no rule is set.
type RowRule struct {
	Text string // rule expression as returned to clients, with groups identified by UUID
	Tree string // encoded expression tree used for evaluation; empty if no rule is set
}

// Limits on collection settings.
const (
	MaxFields        = 1000 // maximum number of explicitly indexed properties
	MaxComposites    = 16
	MaxCompositeKeys = 4
	MinCompositeKeys = 2
	MaxSchema        = 64 << 10 // maximum size of a JSON Schema, in bytes
	MaxTimeBytes     = 16 << 10 // maximum total length of [Settings.Times], in bytes
)

// FirstPlan is the generation of the default index plan, which indexes every property.
const FirstPlan = 1

// MaxPlans is the maximum number of older index plans per collection. At this limit, the settings
// cannot be changed until reindexing has made progress.
const MaxPlans = 16

// IndexPlan determines which index entries are written for an entity. A change that would affect
// the index entries of a stored entity never modifies an existing plan; it creates a new plan with
// the next generation number.
type IndexPlan struct {
	Generation uint32
	None       bool     // if true, nothing is indexed, and queries with conditions or a sort order return no entities
	All        bool     // if true, every property is indexed
	Fields     []string // case-folded paths of the properties to index if All is false; nested properties are included
	// Declared lists the paths of additional properties to index, together with any properties
	// nested within them. It contains the properties that the entity type declares and those that
	// the collection's row-level read rule uses.
	Declared []string
	// Stamped lists the case-folded names of the server-assigned properties. If an entity is too
	// large to be indexed fully, these properties take priority over its other properties.
	Stamped []string
	// Required lists the property paths that the collection's row-level read rule uses, in sorted
	// order. If an entity is too large to be indexed fully, these properties are indexed first.
	Required   []string
	Composites []Composite
	// Constraints lists the unique keys, references and sequences. Their index entries are written
	// even if None is set.
	Constraints  []Constraint
	OrdinaryName bool // if true, no entries are written for unique properties
	// MarksRepeats reports whether an index entry is marked if the entity has its number more than
	// once. Sums can be computed only from such indexes.
	MarksRepeats bool
	// GeoJSON reports whether GeoJSON points have geo entries. A collection gets such a plan when a
	// command of protocol 13 writes its first nested property named "coordinates".
	GeoJSON bool
	Words   WordIndex // [Model.Words], with sorted and case-folded paths
}

// FieldsSetting returns the value of the collection setting "fields" for encoding as JSON: "all",
// "none", or a non-nil copy of Fields.
func (p *IndexPlan) FieldsSetting() any {
	switch {
	case p.None:
		return "none"
	case p.All:
		return "all"
	}
	return append([]string{}, p.Fields...)
}

// Composite defines an index on several properties. Its Number is never reused within the
// collection.
type Composite struct {
	Number uint32
	Keys   []CompositeKey // the properties in the index, in order; there are 2 to 4
}

// CompositeKey is one property of a composite index and its sort direction.
type CompositeKey struct {
	Property string // case-folded property path
	Desc     bool
}

// Indexes reports whether the plan indexes anything besides UUIDs and unique values, which are
// always indexed.
func (p *IndexPlan) Indexes() bool { return !p.None && p.Generation != 0 }

// Covers reports whether the plan indexes the property with the given case-folded path. Unless
// indexing is disabled, the properties "uuid", "type", "name", "created" and "modified" are always
// indexed.
func (p *IndexPlan) Covers(path string) bool {
	if !p.Indexes() {
		return false
	}
	switch path {
	case "uuid", "type", "name", "created", "modified":
		return true
	}
	if p.All {
		return true
	}
	return containsPath(p.Fields, path) || containsPath(p.Declared, path)
}

// HasEntries reports whether the plan writes ordered, word and geo entries for a case-folded path.
// A property with a vector index has none, but unlike one that the plan does not cover, it never
// counts as missing.
func (p *IndexPlan) HasEntries(path string) bool { return p.Covers(path) && p.VectorIndex(path) == nil }

// Lacks reports whether the plan has indexing enabled but does not index the property with the
// given case-folded path.
func (p *IndexPlan) Lacks(path string) bool { return p.Indexes() && !p.Covers(path) }

// containsPath reports whether path is one of fields or a subpath of one.
func containsPath(fields []string, path string) bool {
	for _, field := range fields {
		if rest, ok := strings.CutPrefix(path, field); ok && (rest == "" || rest[0] == '.') {
			return true
		}
	}
	return false
}

// DefaultSettings returns the settings of a collection that has no stored settings.
func DefaultSettings() Settings {
	return Settings{Plan: IndexPlan{Generation: FirstPlan, All: true}}
}

// HasRules reports whether the collection has any row-level rules or server-assigned properties.
func (s *Settings) HasRules() bool { return s.Rules != RowRules{} || s.Stamp != "" }

// PlanOf returns the index plan with the given generation. It returns false if that generation is
// not in use.
func (s *Settings) PlanOf(generation uint32) (*IndexPlan, bool) {
	if s.Plan.Generation == generation {
		return &s.Plan, true
	}
	for i := range s.Older {
		if s.Older[i].Generation == generation {
			return &s.Older[i], true
		}
	}
	return nil, false
}

// Usable reports whether queries can use the index of a property, given its case-folded path. That
// is the case only if every index plan still in use indexes the property, so that the index covers
// all entities in the collection.
func (s *Settings) Usable(path string) bool {
	for i := range s.Older {
		if !s.Older[i].HasEntries(path) {
			return false
		}
	}
	return s.Plan.HasEntries(path)
}

// HasWords reports whether every index plan in use selects a case-folded path for the word index.
func (s *Settings) HasWords(path string) bool {
	return s.Plan.Words.Includes(path) && !slices.ContainsFunc(s.Older, func(p IndexPlan) bool { return !p.Words.Includes(path) })
}

// Requires reports whether every index plan in use lists the given case-folded property path in
// [IndexPlan.Required].
func (s *Settings) Requires(path string) bool {
	for i := range s.Older {
		if !slices.Contains(s.Older[i].Required, path) {
			return false
		}
	}
	return slices.Contains(s.Plan.Required, path)
}

// Ready reports whether a composite index of the current plan covers every entity in the
// collection. A composite index stores a property that the entity's plan omits as missing, so the
// plans must also agree on which of its properties they index.
func (s *Settings) Ready(c *Composite) bool {
	for i := range s.Older {
		differs := func(k CompositeKey) bool { return s.Older[i].HasEntries(k.Property) != s.Plan.HasEntries(k.Property) }
		if s.Older[i].composite(c.Number) == nil || slices.ContainsFunc(c.Keys, differs) {
			return false
		}
	}
	return s.Plan.composite(c.Number) != nil
}

func (p *IndexPlan) composite(number uint32) *Composite {
	if !p.Indexes() {
		return nil
	}
	for i := range p.Composites {
		if p.Composites[i].Number == number {
			return &p.Composites[i]
		}
	}
	return nil
}

// RestoreLockPrefix starts the [Settings.UpdatedBy] of a collection that a restore has locked until
// it stores the exported rules. The value is stored, so it must not change.
const RestoreLockPrefix = "unfinished restore"

// ExtendedRuleVersion is the first byte of an encoded rule or condition that has the syntax of
// protocol 13. Older ones have version 1.
const ExtendedRuleVersion = 2

// LatestRuleVersion is the first byte of an encoded rule or condition that has the syntax of
// protocol 14.
const LatestRuleVersion = 3
