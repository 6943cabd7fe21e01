package appconfig

import (
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file evaluates permissions and rules for the two callers of the access report.

// policy is one version of the permissions and settings of an application.
type policy struct {
	permissions *permissions
	// changed holds the settings that differ from the stored ones, and nil for a dropped collection.
	// They keep the stored index plan, because probes read the stored indexes.
	changed map[string]*entity.Settings
	// stale has the collections whose rules must be resolved: the changed ones and their dependents.
	stale  map[string]bool
	values map[string]entity.Value // trusted properties of a new user
}

// permissions holds the permissions of the roles guest and default.
type permissions struct {
	guest, user *auth.Set
	renames     entity.Renames
}

var (
	usersCollection  = schema.User.Type().Collection
	groupsCollection = schema.Group.Type().Collection
)

// loadPolicies sets r.active and r.next.
func (r *reporter) loadPolicies() error {
	r.active = &policy{}
	r.next = &policy{changed: map[string]*entity.Settings{}, stale: map[string]bool{}}
	if err := r.loadPermissions(); err != nil {
		return err
	}
	for i := range r.change.Collections {
		change := &r.change.Collections[i]
		name := change.Settings.Collection
		stored, _, err := storage.SettingsByName(r.view, r.app, name)
		if err != nil {
			return err
		}
		next := schema.Changed(stored, change)
		next.Times = nextTimes(&stored, change)
		sameText := func(a, b entity.RowRule) bool { return a.Text == b.Text }
		keepsAccess := slices.EqualFunc(stored.Rules[:], next.Rules[:], sameText) && stored.Model.GuestRead == next.Model.GuestRead
		if !keepsAccess && r.counts[name] == 0 {
			r.report.Empty = append(r.report.Empty, name)
		}
		r.next.changed[name] = &next
		r.next.stale[name] = true
		for _, d := range stored.Dependents {
			r.next.stale[d.Collection] = true
		}
	}
	for _, name := range r.change.Drop {
		r.next.changed[name] = nil
	}
	for _, p := range []*policy{r.active, r.next} {
		users, err := r.settings(p, usersCollection)
		if err != nil {
			return err
		}
		if users != nil {
			p.values = model.DefaultCallerValues(&users.Model)
		}
	}
	return nil
}

// nextTimes returns the paths whose times a collection with entities converts after a change.
func nextTimes(stored *entity.Settings, change *command.CollectionChange) []string {
	text := change.Settings.Schema
	if text == nil || (*text == stored.Schema && !change.ConvertTimes) {
		return stored.Times
	}
	return slices.DeleteFunc(model.DeclaredTimes(nil, *text), func(path string) bool {
		return !change.ConvertTimes && !model.HasTime(stored.Times, path)
	})
}

// loadPermissions sets the permissions of both policies, to the same pointer if they are equal.
func (r *reporter) loadPermissions() error {
	renames, err := r.view.Renames(r.app)
	if err != nil {
		return err
	}
	guest, err := r.storedPermissions("guest")
	if err != nil {
		return err
	}
	user, err := r.storedPermissions("default")
	if err != nil {
		return err
	}
	r.active.permissions, err = r.parsePermissions(guest, user, renames)
	if err != nil {
		return err
	}
	r.next.permissions = r.active.permissions
	roles := r.change.Roles
	if roles == nil || (slices.Equal(roles["guest"], guest) && slices.Equal(roles["default"], user)) {
		return nil
	}
	r.next.permissions, err = r.parsePermissions(roles["guest"], roles["default"], renames|r.change.Renames)
	return err
}

// storedPermissions returns the sorted permissions of a role, or nil if it does not exist.
func (r *reporter) storedPermissions(name string) ([]string, error) {
	roles, exists, err := storage.ReadCollectionID(r.view, r.app, schema.Role.Type().Collection)
	if err != nil {
		return nil, err
	}
	if !exists {
		return nil, nil
	}
	role, exists, err := storage.ReadEntityByAlias(r.view, r.app, roles, "name", name)
	if err != nil {
		return nil, err
	}
	if !exists {
		return nil, nil
	}
	granted, err := tables.Keys(r.view, tables.Grants.In(r.app).Of(role.ID))
	return sortedSet(granted), err
}

func (r *reporter) parsePermissions(guest, user []string, renames entity.Renames) (*permissions, error) {
	guestSet, guestSize := permissionSet(guest)
	userSet, userSize := permissionSet(user)
	return &permissions{guest: guestSet, user: userSet, renames: renames}, r.req.Reserve((guestSize + userSize) * auth.UnitBytes)
}

// permissionSet parses the permissions of a role, and returns their [auth.Size]. A malformed
// permission grants nothing, and neither does a role that exceeds the size limit.
func permissionSet(texts []string) (*auth.Set, int) {
	size := auth.Size(texts...)
	if size > auth.MaxGranteeSize {
		return auth.NewSet(nil), 0
	}
	var list []*auth.Permission
	for _, text := range texts {
		if p, err := auth.ParsePermission(text); err == nil {
			list = append(list, p)
		}
	}
	return auth.NewSet(list), size
}

// settings returns the settings of a collection under a policy, or nil if it does not exist.
func (r *reporter) settings(p *policy, collection string) (*entity.Settings, error) {
	if s, ok := p.changed[collection]; ok {
		return s, nil
	}
	return rule.ViewSource(r.view, r.app).Settings(collection)
}

// priceRuleByte is the cost of decoding and resolving one byte of a rule.
const priceRuleByte = work.Microsecond / 10

// loadRule returns one rule of a collection with the settings s, or nil if the rule is not set. It
// resolves the rule if the state machine will do so when it applies the policy.
func (r *reporter) loadRule(p *policy, collection string, s *entity.Settings, which int) (*rule.Rule, error) {
	row := s.Rules[which]
	if row.Tree == "" {
		return nil, nil
	}
	if err := r.charge(work.Of(len(row.Tree), priceRuleByte)); err != nil {
		return nil, err
	}
	decoded, err := rule.Decode(row.Tree)
	if err != nil {
		return nil, err
	}
	if !p.stale[collection] {
		return decoded, nil
	}
	lookup := func(name string) (*entity.Settings, error) { return r.settings(p, name) }
	resolved, err := model.ResolveStoredRule(r.meter, decoded, row.Text, s, lookup)
	if err != nil {
		return nil, err
	}
	return model.ConvertCallerTimes(resolved, lookup)
}

// operationSet has one bit for the position of each rule whose operation is allowed.
type operationSet byte

func (s operationSet) has(which int) bool { return s&(1<<which) != 0 }

// reportedOperations lists the operations of the report, with the permission that each one needs.
var reportedOperations = []struct {
	which      int
	permission auth.Op
}{{entity.RuleRead, auth.Get}, {entity.RuleUpdate, auth.Put}, {entity.RuleDelete, auth.Delete}}

// entityPath returns the path of an entity for a permission check, with all of its names.
func entityPath(typ *schema.Type, e *entity.Entity) []auth.PathElement {
	return append(auth.Literal([]string{typ.Collection}), visible.User(0, entity.ID{}).PathElementOf(typ, e))
}

// maxCachedProbes limits the size of evaluator.probes.
const maxCachedProbes = 1024

// evaluator decides what one caller may do with the entities of one collection under one policy.
type evaluator struct {
	*reporter
	policy     *policy
	collection entity.CollectionID
	own        *entity.Settings
	rules      [len(entity.RuleNames)]*rule.Rule // nil if a rule is not set, and for create

	access auth.Access
	caller rule.Caller
	source *rule.Source
	probes map[probeKey]bool

	privateRules map[string]*rule.Rule // cache of [evaluator.privateRule]
}

type probeKey struct {
	subquery *rule.Subquery
	value    entity.ID
}

// evaluators returns the evaluators for a guest and for a new user, in that order.
func (r *reporter) evaluators(p *policy, col *storage.Collection) ([]*evaluator, error) {
	s, err := r.settings(p, col.Name)
	if err != nil {
		return nil, err
	}
	shared := evaluator{reporter: r, policy: p, collection: col.ID, own: s, privateRules: map[string]*rule.Rule{}}
	for _, op := range reportedOperations {
		shared.rules[op.which], err = r.loadRule(p, col.Name, s, op.which)
		if err != nil {
			return nil, err
		}
	}
	id := entity.NewID()
	principal := &auth.Principal{Kind: auth.AppUser, ID: id, Username: "user-" + id.String()}
	guestRead := auth.GuestRead()
	if s.Model.GuestRead {
		guestRead = auth.GuestRead(col.Name)
	}
	return []*evaluator{
		shared.forCaller(auth.Guest().Permissions([]*auth.Set{p.permissions.guest, guestRead}), rule.Caller{}),
		shared.forCaller(principal.Permissions([]*auth.Set{p.permissions.user, guestRead}), rule.Caller{User: id, Registered: true, Values: p.values}),
	}, nil
}

// forCaller returns a copy of v for a caller.
func (v *evaluator) forCaller(access auth.Access, caller rule.Caller) *evaluator {
	c := *v
	c.access = access
	c.access.SetRenames(v.policy.permissions.renames)
	c.caller = caller
	c.caller.Now = v.view.Now()
	c.caller.Probe = c.probe
	c.source = v.newSource()
	c.probes = map[probeKey]bool{}
	return &c
}

// newSource returns a source for the probes of one caller, which needs no index of a new rule.
func (r *reporter) newSource() *rule.Source {
	source := rule.ViewSource(r.view, r.app)
	source.Reader = meteredView{View: r.view, reporter: r}
	source.Meter = r.meter
	source.Draft = true
	return source
}

// meteredView charges the scans of probes to a report.
type meteredView struct {
	*storage.View
	reporter *reporter
}

// While implements [tables.Scanner].
func (m meteredView) While(lower, upper []byte, visit func(key, value []byte) (bool, error)) error {
	return m.View.While(lower, upper, func(key, value []byte) (bool, error) {
		if err := m.reporter.chargeRead(len(value)); err != nil {
			return false, err
		}
		return visit(key, value)
	})
}

// operations returns the operations that the caller may perform on a stored entity.
func (v *evaluator) operations(path []auth.PathElement, e *entity.Entity) (operationSet, error) {
	var allowed operationSet
	for _, op := range reportedOperations {
		if v.mayReach(op.permission, path) {
			allowed |= 1 << op.which
		}
	}
	if err := v.access.Err(); err != nil {
		return 0, err
	}
	for _, op := range reportedOperations {
		// Every operation needs the read rule, but not the permission to read.
		isNeeded := allowed.has(op.which) || (op.which == entity.RuleRead && allowed != 0)
		if !isNeeded {
			continue
		}
		ok, err := v.allows(v.rules[op.which], e)
		if err != nil {
			return 0, err
		}
		if !ok && op.which == entity.RuleRead {
			return 0, nil
		}
		if !ok {
			allowed &^= 1 << op.which
		}
	}
	return allowed, nil
}

// mayReach reports whether the caller's permissions allow an operation on the entity at a path,
// directly or through a query of its collection. A query also needs the permission to read.
func (v *evaluator) mayReach(op auth.Op, path []auth.PathElement) bool {
	collection := path[:1]
	return v.access.MayAt(op, path) || (v.access.MayAt(op, collection) && v.access.MayAt(auth.Get, collection))
}

// allows reports whether a rule of the collection, which may be nil, admits a stored entity.
func (v *evaluator) allows(r *rule.Rule, e *entity.Entity) (bool, error) {
	if r == nil {
		return true, nil
	}
	ok, err := r.MatchesMetered(v.meter, &v.caller, e, rule.Stored)
	if err != nil {
		return false, err
	}
	if !ok || !r.DeniesOrphans(v.own) {
		return ok, nil
	}
	orphan, err := query.IsOrphan(v.view, v.app, v.collection, e)
	return !orphan, err
}

// probe implements [rule.Caller.Probe].
func (v *evaluator) probe(c *rule.Caller, s *rule.Subquery, value entity.ID) (bool, error) {
	if v.isEmpty(s) {
		return false, nil
	}
	key := probeKey{s, value}
	if found, ok := v.probes[key]; ok {
		return found, nil
	}
	if err := v.charge(priceRead); err != nil {
		return false, err
	}
	found, err := v.source.Probe(c, s, value)
	if err != nil {
		return false, err
	}
	if len(v.probes) < maxCachedProbes {
		v.probes[key] = found
	}
	return found, nil
}

// isEmpty reports whether a subquery selects nothing for both callers, without reading entities.
func (r *reporter) isEmpty(s *rule.Subquery) bool {
	return r.counts[s.Collection] == 0 || needsRelatedEntity(s.Inner.Root())
}

// needsRelatedEntity reports whether a condition is true only if a stored entity refers to the
// caller, or to a group of the caller. No entity refers to a guest or a new user.
func needsRelatedEntity(n ql.Node) bool {
	switch n := n.(type) {
	case *ql.And:
		return slices.ContainsFunc(n.List, needsRelatedEntity)
	case *ql.Or:
		return !slices.ContainsFunc(n.List, func(part ql.Node) bool { return !needsRelatedEntity(part) })
	case *ql.Subquery:
		return !n.Negated && needsRelatedEntity(n.Where)
	case *ql.Caller:
		return n.Variable == ql.User || n.Variable == ql.Groups
	}
	return false
}

// hiddenSource examines an entity that the caller can read. If the read rule would be false without
// the inner entities that the caller cannot read, it returns the collection of such an entity.
// Otherwise it returns "".
func (v *evaluator) hiddenSource(e *entity.Entity) (string, error) {
	read := v.rules[entity.RuleRead]
	if read == nil || len(read.Subqueries()) == 0 {
		return "", nil
	}
	strict := &strictProber{evaluator: v, source: v.newSource()}
	caller := v.caller
	caller.Probe = strict.probe
	ok, err := read.MatchesMetered(v.meter, &caller, e, rule.Stored)
	if err != nil {
		return "", err
	}
	if ok {
		return "", nil
	}
	return strict.hidden, nil
}

// privateRule returns the read rule of an inner data collection if it depends on the caller, and
// otherwise nil. Content is not expected to be as private as the account or group that it names.
func (v *evaluator) privateRule(collection string) (*rule.Rule, error) {
	if r, ok := v.privateRules[collection]; ok {
		return r, nil
	}
	s, err := v.settings(v.policy, collection)
	if err != nil {
		return nil, err
	}
	if s == nil || s.Model.IsBuiltIn(collection) {
		return nil, nil
	}
	r, err := v.loadRule(v.policy, collection, s, entity.RuleRead)
	if err != nil {
		return nil, err
	}
	if r != nil && !r.UsesCaller() {
		r = nil
	}
	v.privateRules[collection] = r
	return r, nil
}

// strictProber evaluates subqueries as if they applied the inner collection's read rule.
type strictProber struct {
	*evaluator
	source *rule.Source
	hidden string // collection of the last inner entity that a read rule has excluded
}

// probe implements [rule.Caller.Probe].
func (p *strictProber) probe(strict *rule.Caller, s *rule.Subquery, value entity.ID) (bool, error) {
	found, err := p.evaluator.probe(&p.caller, s, value)
	if err != nil {
		return false, err
	}
	if !found || !selectsParent(s) {
		return found, nil
	}
	read, err := p.privateRule(s.Collection)
	if err != nil {
		return false, err
	}
	if err := p.charge(priceRead); err != nil {
		return false, err
	}
	if read == nil { // A nested subquery can still reach a private collection.
		return p.source.Probe(strict, s, value)
	}
	found, err = p.source.FindForRule(s, p.caller.User, value, func(e *entity.Entity) (bool, error) {
		ok, err := s.Inner.MatchesMetered(p.meter, &p.caller, e, rule.Stored)
		if err != nil {
			return false, err
		}
		if !ok {
			return false, nil
		}
		return read.MatchesMetered(p.meter, &p.caller, e, rule.Stored)
	})
	if !found {
		p.hidden = s.Collection
	}
	return found, err
}

// selectsParent reports whether the author of a subquery may expect it to match only readable
// entities: it follows a reference, or it grants access without testing the caller.
func selectsParent(s *rule.Subquery) bool {
	if s.FromParent { // The parent's own row has the warnings about its rule.
		return false
	}
	if s.Column == "uuid" {
		return !s.Implied
	}
	return !s.Negated && !s.Inner.UsesCaller()
}
