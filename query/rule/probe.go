package rule

import (
	"bytes"
	"encoding/json"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Subquery is a compiled subquery of a rule.
type Subquery struct {
	*ql.Subquery
	Inner *Rule // condition that a probe tests
	// Implied is true if the subquery is not in the rule's text, and only tests that a target exists.
	Implied bool
	// FromParent is true if the condition is all or part of a rule that has been inherited.
	FromParent bool
	probed     *ql.Subquery // form in which the subquery is evaluated
	// Identity is equal for the same subquery of two results of [Decode]. Other rules have none.
	Identity Identity
	// inverted is true if the evaluated form must be false for the rule to grant access.
	inverted bool
}

// Identity identifies a subquery of a stored rule. The zero value identifies none.
type Identity struct {
	tree     string
	position int
}

// identifySubqueries sets [Subquery.Identity] in a rule that has the given encoding.
func (r *Rule) identifySubqueries(tree string) {
	for i, s := range r.subqueries {
		s.Identity = Identity{tree, i}
	}
}

// lower returns n with each subquery in a form that is false if the subquery is unknown, and adds
// the subqueries to r. It keeps the positions of all operands. positive is false if n must be false
// for the rule to grant access.
func (r *Rule) lower(n ql.Node, positive bool) ql.Node {
	lowerAll := func(list []ql.Node) (lowered []ql.Node) {
		for _, part := range list {
			lowered = append(lowered, r.lower(part, positive))
		}
		return lowered
	}
	switch n := n.(type) {
	case *ql.And:
		return &ql.And{List: lowerAll(n.List)}
	case *ql.Or:
		return &ql.Or{List: lowerAll(n.List)}
	case *ql.Not:
		return &ql.Not{Of: r.lower(n.Of, !positive)}
	case *ql.Element:
		return &ql.Element{Property: n.Property, Where: r.lower(n.Where, positive)}
	case *ql.Caller:
		if n.Variable == ql.Now && !positive && !cond.IsSystem(n.Property) {
			return ql.Any(n, hasInvalidTime(n))
		}
	case *ql.Subquery:
		s := r.addSubquery(n)
		s.inverted = !positive
		if !n.Negated || n.Target == "" {
			return s.probed
		}
		exists := r.addSubquery(&ql.Subquery{Property: n.Property, Negated: true, Column: "uuid", Collection: n.Target, Where: &ql.Truth{}, Resolved: true})
		exists.Implied = true
		return &ql.And{List: []ql.Node{s.probed, exists.probed}}
	}
	return n
}

// hasInvalidTime returns the condition under which a comparison with ${now} is unknown: its path
// has a value, but none that is a time.
func hasInvalidTime(n *ql.Caller) ql.Node {
	past, future := *n, *n
	past.Op, future.Op = ql.LessEqual, ql.Greater
	return ql.All(&ql.Exists{Property: n.Property}, &ql.Not{Of: ql.Any(&past, &future)})
}

// addSubquery compiles a subquery, so that deleting a target grants no access.
func (r *Rule) addSubquery(n *ql.Subquery) *Subquery {
	probed := *n
	probed.Stored, probed.Origin = true, n
	switch {
	case n.Negated && n.Column == "uuid": // Each target must exist, and the condition must be false for it.
		probed.Negated = false
		probed.Every = true
		probed.Where = ql.Negate(n.Where, ql.HasSubquery)
	case n.Negated && n.Guarded: // An inner entity for which a nested subquery is unknown must count.
		probed.Where = ql.MapTests(n.Where, true, func(test ql.Node, _ bool) ql.Node {
			if ql.HasSubquery(test) {
				return &ql.Not{Of: ql.Negate(test, ql.HasSubquery)}
			}
			return test
		})
	}
	s := &Subquery{Subquery: n, Inner: compile(probed.Where, !probed.Negated), probed: &probed}
	added := append([]*Subquery{s}, s.Inner.subqueries...)
	for _, sub := range added {
		sub.FromParent = sub.FromParent || n.IsInherited()
	}
	r.subqueries = append(r.subqueries, added...)
	return s
}

// subquery returns the subquery that has the given evaluated form.
func (r *Rule) subquery(probed *ql.Subquery) *Subquery {
	return r.subqueries[slices.IndexFunc(r.subqueries, func(s *Subquery) bool { return s.probed == probed })]
}

// isUnknown reports whether the subquery is "not in" a set that needs a variable without a value.
func (s *Subquery) isUnknown(c *Caller) bool {
	return s.probed.Negated && slices.ContainsFunc(s.Inner.variables, func(n ql.Node) bool { return !c.IsKnown(n) })
}

// Subqueries returns the rule's subqueries. Each is followed by the subqueries that it contains.
// The caller must not modify the result.
func (r *Rule) Subqueries() []*Subquery { return r.subqueries }

// IsResolved reports whether all subqueries of the rule are resolved.
func (r *Rule) IsResolved() bool {
	return !slices.ContainsFunc(r.subqueries, func(s *Subquery) bool { return !s.Resolved })
}

// Unresolved returns a copy of the rule whose subqueries must be resolved again. It lacks the
// inherited conditions.
func (r *Rule) Unresolved() *Rule {
	root := ql.MapTests(r.root, true, simplify)
	dropInherited(root)
	for _, s := range ql.Subqueries(root) {
		s.Resolved = false
		s.Key = nil
		s.Lookup = false
		s.Guarded = false
		s.Target = ""
	}
	return Compile(root)
}

// ErrUnresolved is the error of a subquery that has not been resolved. Only an import can store a
// rule that has one.
var ErrUnresolved = fault.New(fault.Conflict, "rule has a subquery that cannot be evaluated; an administrator must save the collection's settings again")

// ErrProbeLimit is the error of a probe that has reached its limit. A rule treats the test of that
// value as unknown, because an error would reveal the entity and fail the reads of all others.
var ErrProbeLimit = errors.New("probe exceeds its limit")

// errNoProbe prevents a subquery that cannot be evaluated from granting or denying access.
var errNoProbe = fault.New(fault.IllegalArgument, "subquery cannot be evaluated in this context")

// SingleID returns the UUID in a case-folded top-level property, which may be "uuid". It returns
// false unless the property holds exactly one UUID that is not in an array. It fails only if meter,
// which may be nil, reaches its limit.
func SingleID(meter *work.Meter, e *entity.Entity, property string) (id entity.ID, ok bool, err error) {
	if property == "uuid" {
		return e.ID, true, nil
	}
	count := 0
	for m := range jsontext.Members(e.JSON) {
		if meter != nil {
			if cost := m.Cost(); !meter.Charge(cost.Scan + cost.Compare) {
				return id, false, work.ErrExceeded
			}
		}
		if m.Is(property) && !jsontext.IsEmpty(m.Value) {
			count++
			if count > 1 {
				return id, false, nil
			}
			id, ok = index.Target(m.Value)
		}
	}
	return id, ok, nil
}

// Contribution returns the sorted, distinct values that an inner entity adds to the set of a
// resolved subquery, provided that it matches the subquery's condition.
func Contribution(s *ql.Subquery, e *entity.Entity) []entity.ID {
	if s.Key != nil && !s.Lookup { // No probe finds an entity that is exempt from a unique key.
		id, ok, _ := SingleID(nil, e, s.Column)
		values, _ := index.Values(nil, e.JSON, s.Key...)
		if !ok || slices.ContainsFunc(values, func(v []byte) bool { return v == nil || v[0] == '[' || v[0] == '{' }) {
			return nil
		}
		return []entity.ID{id}
	}
	return idsIn(e, s.Column)
}

// idsIn returns the sorted, distinct UUIDs at a path of an entity.
func idsIn(e *entity.Entity, path string) (ids []entity.ID) {
	_ = cond.EachID(nil, e, path, func(id entity.ID, isID bool) bool { // Without a meter, EachID cannot fail.
		if isID {
			ids = append(ids, id)
		}
		return true
	})
	slices.SortFunc(ids, func(a, b entity.ID) int { return bytes.Compare(a[:], b[:]) })
	return slices.Compact(ids)
}

// Reader reads a view, or the batch of a command.
type Reader interface {
	storage.Reader
	tables.Scanner
}

// Source looks up the inner entities of subqueries in one application. It is not safe for
// concurrent use.
type Source struct {
	Reader Reader
	App    entity.AppID
	Meter  *work.Meter // may be nil
	// Collection returns the ID and the settings of a collection. The settings are nil if the
	// collection does not exist, and must not be modified.
	Collection func(name string) (entity.CollectionID, *entity.Settings, error)
	// MaxCandidates is the total weight of the entities after which the probe of a lookup fails with
	// [ErrProbeLimit], or with a QueryTooCostly error if Draft is set. 0 means no limit.
	MaxCandidates int
	// Effort grows with each call of [Source.Probe], and by the weight of each entity that it tests.
	Effort int
	// Draft specifies that the rules are not deployed, so that a probe scans the inner collection if
	// its lookup is not ready.
	Draft bool
	// RejectsExempt makes a rule fail while a key that it needs has an exempt entity, instead of
	// testing that entity. Commands before protocol 16 require it.
	RejectsExempt bool

	// rejected holds the large inner entities that do not satisfy a subquery, so that one with a long
	// list is not read again for each element. It is nil unless Reader is a view.
	rejected map[candidate]bool
	// complete lists the subqueries whose keys have no exempt entity. It is empty unless Reader is a
	// view.
	complete []*ql.Subquery
	// ancestors is the cache of [Source.HasQueuedAncestor].
	ancestors map[ancestor]bool
}

type candidate struct {
	subquery *ql.Subquery
	seq      entity.Seq
}

// Only entities of at least minRejectedSize bytes enter Source.rejected, up to maxRejected of them.
const minRejectedSize, maxRejected = 4096, 1024

// MaxCandidates is the usual [Source.MaxCandidates]. It is part of the replication protocol.
const MaxCandidates = 10_000

// weightOf returns the number of candidates that an entity counts as. It is part of the replication
// protocol.
func weightOf(e *entity.Entity) int { return 1 + len(e.JSON)/(4<<10) }

// ViewSource returns a source that reads a view. All of its probes must be for the same caller.
func ViewSource(v *storage.View, app entity.AppID) *Source {
	type collection struct {
		name     string
		id       entity.CollectionID
		settings *entity.Settings
	}
	var known []collection
	return &Source{Reader: v, App: app, MaxCandidates: MaxCandidates, rejected: map[candidate]bool{}, Collection: func(name string) (entity.CollectionID, *entity.Settings, error) {
		for _, c := range known {
			if c.name == name {
				return c.id, c.settings, nil
			}
		}
		// A dropped collection keeps its ID, but has neither entities nor keys.
		id, exists, err := storage.ReadCollectionID(v, app, name)
		c := collection{name: name, id: id}
		if exists {
			c.settings, _, err = storage.SharedSettings(v, app, id)
		}
		if err == nil {
			known = append(known, c)
		}
		return c.id, c.settings, err
	}}
}

// Settings returns the settings of a collection, or nil if the collection does not exist.
func (src *Source) Settings(collection string) (*entity.Settings, error) {
	_, settings, err := src.Collection(collection)
	return settings, err
}

// Probe implements [Caller.Probe] without a cache.
func (src *Source) Probe(c *Caller, s *Subquery, value entity.ID) (bool, error) {
	src.Effort++
	return src.FindForRule(s, c.User, value, func(e *entity.Entity) (bool, error) {
		src.Effort += weightOf(e)
		return s.Inner.MatchesMetered(src.Meter, c, e, Stored)
	})
}

// IsLocked reports whether a collection is being restored or dropped. Its entities may then be
// incomplete, and its rules are placeholders.
func IsLocked(s *entity.Settings) bool {
	return s.Dropping || strings.HasPrefix(s.UpdatedBy, entity.RestoreLockPrefix)
}

// CheckReady returns a Conflict error if the subquery of a rule is unresolved, or if a probe could
// miss an inner entity.
func (src *Source) CheckReady(s *Subquery) error {
	if !s.Resolved {
		return ErrUnresolved
	}
	settings, err := src.Settings(s.Collection)
	switch {
	case err != nil:
	case settings != nil && IsLocked(settings):
		err = fault.New(fault.Conflict, "rule needs collection %.100s, which is being restored or dropped; retry later", s.Collection)
	case s.Lookup && src.Draft:
	case s.Key != nil:
		err = src.checkKey(s, settings)
	}
	return err
}

// FindForRule calls [Source.CheckReady] and [Source.Find], and applies
// [ql.Subquery.DeniesOrphans]. accept must evaluate s.Inner.
func (src *Source) FindForRule(s *Subquery, user, value entity.ID, accept func(*entity.Entity) (bool, error)) (bool, error) {
	if err := src.CheckReady(s); err != nil {
		return false, err
	}
	if s.DeniesOrphans {
		accept = src.exceptOrphans(s.Collection, accept)
	}
	return src.Find(s.probed, user, value, accept)
}

// Find reports whether accept, which must evaluate s.Where, returns true for an inner entity whose
// column has the given value. It ignores s.Negated, and substitutes user for ${user} in the key. It
// returns a Conflict error while the key is being built. s must have a key or select uuid.
func (src *Source) Find(s *ql.Subquery, user, value entity.ID, accept func(*entity.Entity) (bool, error)) (bool, error) {
	if !s.Resolved {
		return false, ErrUnresolved
	}
	if truth, ok := s.Where.(*ql.Truth); ok && !truth.Value {
		return false, nil
	}
	c, settings, err := src.Collection(s.Collection)
	if err != nil {
		return false, err
	}
	if s.Column == "uuid" {
		if settings == nil {
			return false, nil
		}
		e, found, err := storage.ReadEntityByID(src.Reader, src.App, c, value)
		if !found {
			return false, err
		}
		return accept(&e)
	}
	prefixes, err := src.prefixes(s, c, settings, user, value)
	if err != nil {
		return false, err
	}
	if s.Lookup {
		return src.findInLookup(s, c, prefixes, value, accept)
	}
	found, err := src.findInRange(s, c, prefixes[0], keyPageSize, func(e *entity.Entity) (bool, error) {
		// A key ignores white space around a value, but a subquery does not.
		if id, ok, err := SingleID(src.Meter, e, s.Column); !ok || id != value {
			return false, err
		}
		return accept(e)
	})
	if err != nil {
		return found, err
	}
	if found {
		return true, nil
	}
	return false, src.probeExempt(s, value, accept)
}

// These constants are the numbers of index entries that a probe reads before it tests their
// entities. They are part of the replication protocol.
const keyPageSize, lookupPageSize = 16, 4

// prefixes returns the prefixes of the storage keys that list the candidates of a probe.
func (src *Source) prefixes(s *ql.Subquery, c entity.CollectionID, settings *entity.Settings, user, value entity.ID) ([][]byte, error) {
	key, err := ReadyKey(s, settings)
	if err != nil && s.Lookup && src.Draft {
		id, err := src.Reader.StorageOf(src.App, c)
		all, _ := keys.EntityRange(src.Reader.Partition(), src.App, id)
		return [][]byte{all}, err
	}
	if err != nil {
		return nil, err
	}
	values := make([][]byte, len(s.Key))
	for i := range values {
		values[i], err = keyValue(s, s.Key[i], user, value)
		if err != nil {
			return nil, err
		}
	}
	list, err := src.hashes(key, values)
	if err != nil {
		return nil, err
	}
	id, err := src.Reader.StorageOf(src.App, c)
	for i, hash := range list {
		list[i] = keys.AppendConstraint(make([]byte, 0, 64), src.Reader.Partition(), src.App, id, key.Number, hash)
	}
	return list, err
}

// hashes returns the hashes under which a key or lookup can list an entity with the given values.
func (src *Source) hashes(key *entity.Constraint, values [][]byte) ([][]byte, error) {
	if key.Kind == entity.KeyConstraint {
		hash, _, err := index.HashKey(src.Meter, key, values)
		return [][]byte{hash[:]}, err
	}
	hash, err := index.HashLookup(src.Meter, key, values)
	if err != nil {
		return [][]byte{hash}, err
	}
	if len(values) == 1 {
		return [][]byte{hash}, nil
	}
	columnHash, err := index.HashLookup(src.Meter, key, values[:1])
	return [][]byte{hash, columnHash}, err
}

// findInLookup implements [Source.Find] for a subquery that has a lookup.
func (src *Source) findInLookup(s *ql.Subquery, c entity.CollectionID, prefixes [][]byte, value entity.ID, accept func(*entity.Entity) (bool, error)) (found bool, err error) {
	candidates := 0
	test := func(e *entity.Entity) (bool, error) {
		candidates += weightOf(e)
		if src.MaxCandidates > 0 && candidates > src.MaxCandidates {
			return false, src.limitError(s)
		}
		hasValue, err := cond.HasID(src.Meter, e, s.Column, value)
		if err != nil {
			return false, err
		}
		if !hasValue {
			return false, nil
		}
		ok, err := accept(e)
		if err != nil {
			return ok, err
		}
		hasCapacity := src.rejected != nil && len(src.rejected) < maxRejected
		if !ok && hasCapacity && len(e.JSON) >= minRejectedSize {
			src.rejected[candidate{s, e.Seq}] = true
		}
		return ok, nil
	}
	for _, prefix := range prefixes {
		found, err = src.findInRange(s, c, prefix, lookupPageSize, test)
		if err != nil {
			return found, err
		}
		if found {
			return true, nil
		}
	}
	return false, nil
}

// limitError returns the error of a probe that exceeds src.MaxCandidates. A draft may have scanned
// the inner collection, so its limit must not look like a denial by the deployed rule.
func (src *Source) limitError(s *ql.Subquery) error {
	if !src.Draft {
		return ErrProbeLimit
	}
	return fault.New(fault.QueryTooCostly, "subquery of a rule would examine more than %d entities of collection %.100s; "+
		"an administrator must narrow its condition with an = comparison, or deploy the rule to build its index", src.MaxCandidates, s.Collection)
}

// findInRange reports whether accept returns true for an entity that is listed under the prefix
// lower. Each scan ends before accept runs, because a nested subquery starts another scan.
func (src *Source) findInRange(s *ql.Subquery, c entity.CollectionID, lower []byte, pageSize int, accept func(*entity.Entity) (bool, error)) (bool, error) {
	upper := keys.Successor(lower)
	for from := lower; ; {
		var seqs []entity.Seq
		err := src.Reader.While(from, upper, func(key, _ []byte) (bool, error) {
			seqs = append(seqs, keys.Tail(key))
			return len(seqs) <= pageSize, nil
		})
		if err != nil {
			return false, err
		}
		for _, seq := range seqs[:min(len(seqs), pageSize)] {
			if src.rejected[candidate{s, seq}] {
				continue
			}
			e, ok, err := storage.ReadEntity(src.Reader, src.App, c, seq)
			if ok {
				ok, err = accept(&e)
			} else if err == nil {
				err = fault.New(fault.Corrupt, "index of collection %d refers to missing entity %d", c, seq)
			}
			if err != nil {
				return false, err
			}
			if ok {
				return true, nil
			}
		}
		if len(seqs) <= pageSize {
			return false, nil
		}
		from = keys.AppendTail(slices.Clip(lower), seqs[pageSize])
	}
}

// ReadyKey returns the constraint for s.Key in the inner collection's settings, which may be nil.
// It returns a Conflict error unless the key covers every entity, because a missed entity would
// make "not in" true.
func ReadyKey(s *ql.Subquery, settings *entity.Settings) (*entity.Constraint, error) {
	kind := entity.KeyConstraint
	name := "unique key"
	state := "missing"
	if s.Lookup {
		kind, name = entity.LookupConstraint, "index"
	}
	if settings != nil {
		for i := range settings.Plan.Constraints {
			if k := &settings.Plan.Constraints[i]; k.Kind == kind && !k.Exact && slices.Equal(k.Properties, s.Key) {
				if !settings.Building(k.Number) {
					return k, nil
				}
				state = "still building; retry later"
			}
		}
	}
	return nil, fault.New(fault.Conflict, "subquery needs the %s [%.200s] of collection %.100s, which is %s", name, strings.Join(s.Key, ", "), s.Collection, state)
}

// keyValue returns the JSON value that a probe looks up for one property of the key.
func keyValue(s *ql.Subquery, property string, user, value entity.ID) ([]byte, error) {
	if property == s.Column {
		return quoteID(value), nil
	}
	switch n := ql.Fixed(s.Where, property).(type) {
	case *ql.Caller:
		return quoteID(user), nil
	case *ql.Compare:
		switch v := &n.Value; v.Class {
		case entity.BoolClass:
			return strconv.AppendBool(nil, v.Bool), nil
		case entity.NumberClass:
			return ql.AppendNumber(nil, v.Number), nil
		}
		if id, ok := entity.ParseID(n.Value.String); ok {
			return quoteID(id), nil
		}
		return json.Marshal(n.Value.String)
	}
	return nil, ErrUnresolved
}

func quoteID(id entity.ID) []byte {
	return append(id.AppendText(append(make([]byte, 0, 38), '"')), '"')
}
