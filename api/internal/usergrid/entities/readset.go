package entities

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// ReadSet lists the data on which the results of reads depend. Mutations validate it at commit, and
// live queries watch it. The zero value is empty.
type ReadSet struct {
	Entries []Dependency
	// Deployment is the number of the deployment whose function made the reads, or 0.
	Deployment uint64
}

// Dependency is an entry of a [ReadSet].
type Dependency struct {
	// Kind is ReadEntity for a lookup, ReadSettings for the settings of a collection, and ReadMatches
	// for all entities that match a condition. It is ReadQuery for the first results of a query, each
	// of which also has a lookup in the set.
	Kind       command.ReadKind
	Collection string // canonical name; the collection need not exist

	Target command.Target // UUID or names that were looked up
	ID     entity.ID      // entity that the lookup found; zero for a miss
	Rev    entity.Seq

	// Where is a resolved condition without variables, or nil for all entities. Its subqueries have
	// their own entries.
	Where ql.Node
	// Property is set for a list step of an expansion, which depends only on the entities in which
	// the property equals one of Values.
	Property string
	Values   []entity.ID

	// Times lists the paths that a rule compares with ${now}. If TimeOnly is true, other entries cover
	// the writes. Functions have neither, because rules do not apply to them.
	Times    []query.TimePath
	TimeOnly bool

	// SeesPending reports whether the read includes [query.Request.Pending]. Subqueries and expansions
	// do not.
	SeesPending bool
}

// Condition returns Where combined with the restriction of Property to Values.
func (d *Dependency) Condition() ql.Node {
	if d.Property == "" {
		return d.Where
	}
	terms := make([]ql.Node, len(d.Values))
	for i, id := range d.Values {
		terms[i] = refersTo(d.Property, id)
	}
	return both(d.Where, ql.Any(terms...))
}

// both returns the conjunction of two conditions, each of which may be nil.
func both(a, b ql.Node) ql.Node {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return ql.All(a, b)
}

// dependencyBytes is the memory of a [Dependency] without its condition, names and values,
// including spare capacity.
const dependencyBytes = 256

// Size estimates the memory of the set, in bytes.
func (s *ReadSet) Size() (size int) {
	for i := range s.Entries {
		d := &s.Entries[i]
		size += dependencyBytes + 2*len(d.ID)*len(d.Values)
		for _, alias := range d.Target.Aliases {
			size += len(alias.Value)
		}
		if d.Where != nil {
			size += query.ParsedSize(&ql.Query{Where: d.Where})
		}
	}
	return size
}

// addLookup adds a lookup by UUID. e is the zero entity for a miss.
func (s *ReadSet) addLookup(collection string, id entity.ID, e *entity.Entity) {
	s.Entries = append(s.Entries, Dependency{Kind: command.ReadEntity, Collection: collection, Target: command.Target{ID: id}, ID: e.ID, Rev: e.Rev})
}

func (s *ReadSet) addSettings(collection string) {
	s.Entries = append(s.Entries, Dependency{Kind: command.ReadSettings, Collection: collection})
}

// IsFirstPage reports whether a request returns only the first entities that match its condition.
// Its result can then change only if one of them changes or another entity starts to match.
func IsFirstPage(req *query.Request) bool {
	return req.Query.Aggregate == nil && req.Query.Direct == nil && !req.Total && req.Cursor == "" && req.Offset == 0
}

// runRecorded is like [Call.Run], but adds the dependencies of a query on a collection to set,
// unless set is nil.
func (c *Call) runRecorded(v *storage.View, req *query.Request, set *ReadSet) (*query.Page, error) {
	if set == nil {
		return c.Run(v, req)
	}
	d := Dependency{Kind: command.ReadMatches, Collection: req.From.Name, SeesPending: true}
	if IsFirstPage(req) {
		d.Kind = command.ReadQuery
	}
	// Record the query first, because an error is also an observation.
	if err := c.addQuery(v, set, d, req.From, req.Query); err != nil {
		return nil, err
	}
	page, err := c.Run(v, req)
	if err != nil {
		return page, err
	}
	if d.Kind == command.ReadQuery {
		for i := range page.Rows {
			// The caller records the stored version from which it computed a pending one.
			if e := &page.Rows[i].Entity; req.Pending.Find(e.Seq) == nil {
				set.addLookup(d.Collection, e.ID, e)
				set.Entries[len(set.Entries)-1].SeesPending = true
			}
		}
	}
	return page, nil
}

// addQuery adds d to set with the resolved condition of q. It then adds an entry for each subquery
// of q and of the caller's read rule.
func (c *Call) addQuery(v *storage.View, set *ReadSet, d Dependency, from query.Collection, q *ql.Query) error {
	var settings ReadSet
	resolved, inner, err := c.dependencies(v, &settings, from, q)
	if err != nil { // The error depends only on settings.
		set.addSettings(from.Name)
		set.Entries = append(set.Entries, settings.Entries...)
		return err
	}
	d.Where = resolved.Where
	set.Entries = append(set.Entries, d)
	for i := range inner {
		set.Entries = append(set.Entries, Dependency{
			Kind: command.ReadMatches, Collection: inner[i].From.Name, Where: both(inner[i].Where, inner[i].Rule),
			Times: inner[i].Times, TimeOnly: inner[i].IsTimeOnly(),
		})
	}
	return nil
}

// dependencies calls [query.Dependencies] for the caller. Unless set is nil, it adds the settings
// of each inner collection that the query names or reaches, even if the query is invalid.
func (c *Call) dependencies(v *storage.View, set *ReadSet, from query.Collection, q *ql.Query) (*ql.Query, []query.Dependency, error) {
	var added []string
	source := func(name string) (query.Collection, bool, error) {
		inner, mayList, err := c.Reader().InnerSource(name)
		if err != nil {
			return inner, mayList, err
		}
		if set != nil && !slices.Contains(added, inner.Name) {
			added = append(added, inner.Name)
			set.addSettings(inner.Name)
		}
		return inner, mayList, nil
	}
	return query.Dependencies(v, &query.Request{App: c.Req.App.Number, From: from, For: c.Viewer(), Query: q, Inner: source})
}

// recordCollection records that the expansions depend on the settings and the read rule of a
// collection. If the caller can read none of its entities, only the settings matter, so that the
// caller cannot start a journal for it.
func (x *expander) recordCollection(typ *schema.Type) error {
	if !x.isUnrecorded(typ, entity.ID{}) {
		return nil
	}
	// Profiles and teams are visible without a permission.
	if typ.Grantee != schema.User && typ.Grantee != schema.Group && !x.call.Req.Access.MayReadIn(typ.Collection) {
		x.unreadable = append(x.unreadable, typ.Collection)
		x.set.addSettings(typ.Collection)
		return nil
	}
	from, err := x.call.Source(x.view, typ)
	if err != nil {
		return err
	}
	return x.call.addQuery(x.view, x.set, Dependency{Kind: command.ReadSettings, Collection: typ.Collection}, from, wholeEntities)
}

// recordList adds a source entity to the one dependency of a reverseStep.
func (x *expander) recordList(step *expandStep, from query.Collection, source entity.ID) error {
	if x.set == nil {
		return nil
	}
	if step.dependency == nil {
		step.dependency = new(len(x.set.Entries))
		d := Dependency{Kind: command.ReadMatches, Collection: from.Name, Property: step.property}
		if err := x.call.addQuery(x.view, x.set, d, from, step.query); err != nil {
			return err
		}
	}
	d := &x.set.Entries[*step.dependency]
	d.Values = append(d.Values, source)
	return nil
}

// recordedKey identifies an entity or, if id is zero, a collection.
type recordedKey struct {
	collection string
	id         entity.ID
}

// isUnrecorded reports whether the read has a set that still lacks an entity or, if id is zero, a
// collection. It returns true at most once for each.
func (x *expander) isUnrecorded(typ *schema.Type, id entity.ID) bool {
	key := recordedKey{typ.Collection, id}
	if x.set == nil || x.recorded[key] {
		return false
	}
	x.recorded[key] = true
	return true
}
