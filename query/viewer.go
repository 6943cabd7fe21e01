package query

import (
	"cmp"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Viewer identifies the caller on whose behalf a query runs. Results exclude the entities that read
// rules hide from the viewer. The zero value is a guest, so forgetting to set a viewer cannot
// expose data.
type Viewer struct {
	User entity.ID // ID of the application user; zero for a guest
	// Anonymous is true if the caller was authorized as an anonymous user. Rules then treat User as
	// anonymous, even if the account has been upgraded to a registered one in the meantime.
	Anonymous    bool
	unrestricted bool
	// bypassesRules exempts the viewer from read rules, but not from masks. bypassesProfiles extends
	// that to the subqueries on users, which need no permission.
	bypassesRules, bypassesProfiles bool
}

// Unrestricted is the viewer that is exempt from row-level rules. It is used for administrators and
// for the server's internal operations.
var Unrestricted = Viewer{unrestricted: true}

// Bypassing returns a viewer to which no read rule applies, and which is otherwise a guest. The
// caller must check its permission for each collection. Because a subquery on users needs no
// permission, it still applies the rule unless mayListUsers is true.
func Bypassing(mayListUsers bool) Viewer {
	return Viewer{bypassesRules: true, bypassesProfiles: mayListUsers}
}

// BypassesRules reports whether the viewer is a result of [Bypassing].
func (w Viewer) BypassesRules() bool { return w.bypassesRules }

// WithoutBypass returns the viewer for data that no permission protects: a guest in place of a
// result of [Bypassing], and otherwise w itself.
func (w Viewer) WithoutBypass() Viewer {
	w.bypassesRules = false
	w.bypassesProfiles = false
	return w
}

// inSubquery returns the viewer for a query's subquery on the named collection.
func (w Viewer) inSubquery(collection string) Viewer {
	if collection == usersName && !w.bypassesProfiles {
		return w.WithoutBypass()
	}
	return w
}

// RestrictedBy reports whether the given collection settings contain a read rule that applies to
// the viewer.
func (w Viewer) RestrictedBy(settings *entity.Settings) bool {
	return !w.unrestricted && !w.bypassesRules && settings.Rules[entity.RuleRead].Tree != ""
}

// RestrictedIn is like [Viewer.RestrictedBy], but reads the settings of collection c from v.
func (w Viewer) RestrictedIn(v *storage.View, app entity.AppID, c entity.CollectionID) (bool, error) {
	if w.unrestricted {
		return false, nil
	}
	settings, _, err := storage.SharedSettings(v, app, c)
	if err != nil {
		return false, err
	}
	return w.RestrictedBy(settings), nil
}

// Admit reports whether the read rule allows the viewer to read a row, and records the result in
// the row. It does not evaluate the rule if it has already admitted the row, or if the row is the
// result of a query for the same viewer.
func (w Viewer) Admit(v *storage.View, app entity.AppID, row *Row) (bool, error) {
	if w.unrestricted {
		return true, nil
	}
	if row.admitted && row.viewer == w {
		return true, nil
	}
	ok, err := w.canRead(v, app, row.Collection, &row.Entity)
	row.viewer = w
	if err != nil {
		row.admitted = false
		return false, err
	}
	row.admitted = ok
	return ok, nil
}

// canRead evaluates the read rule of collection c for a stored entity.
func (w Viewer) canRead(v *storage.View, app entity.AppID, c entity.CollectionID, e *entity.Entity) (bool, error) {
	settings, _, err := storage.SharedSettings(v, app, c)
	if err != nil {
		return false, err
	}
	if !w.RestrictedBy(settings) {
		return true, nil
	}
	caller := caller{viewer: w}
	r, err := caller.rule(v, app, settings)
	if err != nil {
		return false, err
	}
	caller.probeOn(v, app, r)
	ok, err := caller.matches(r, e)
	if err != nil {
		return ok, err
	}
	if !ok || !r.DeniesOrphans(settings) {
		return ok, nil
	}
	orphan, err := mayBeOrphan(rule.ViewSource(v.Streaming(), app), settings, e)
	return !orphan, err
}

// IsOrphan reports whether a pending cascade will delete an entity of collection c, because one of
// its ancestors has been deleted.
//
// It returns a Conflict error if both the entity's ancestors and the cascade are too large to
// examine. Orphans are hidden from functions, for which neither guess is safe: a function that does
// not find the entity that bans a user, for example, would grant that user access.
func IsOrphan(v *storage.View, app entity.AppID, c entity.CollectionID, e *entity.Entity) (bool, error) {
	settings, _, err := storage.SharedSettings(v, app, c)
	if err != nil {
		return false, err
	}
	if !settings.Model.HasAction(entity.Cascade) {
		return false, nil
	}
	found, err := isOrphan(rule.ViewSource(v.Streaming(), app), settings, e)
	if !errors.Is(err, rule.ErrTooManyAncestors) {
		return found, err
	}
	orphans, err := newOrphanLister(nil, v, app, c).listAll()
	if err != nil {
		return false, err
	}
	return orphans.has(e.Seq), nil
}

// IsCascading reports whether an application has a pending cascade.
func IsCascading(r storage.Reader, app entity.AppID) (bool, error) {
	a, _, err := tables.AppModel.In(app).Get(r)
	return a.Queued > 0, err
}

// cascadeReaches reports whether a pending cascade can delete entities of a collection. It
// follows the cascading references from collection to collection, and checks each target collection
// for a queued cascade.
func cascadeReaches(v *storage.View, app entity.AppID, settings *entity.Settings) (bool, error) {
	src := rule.ViewSource(v, app)
	seen := map[string]bool{}
	references := slices.Clone(settings.Model.References)
	for i := 0; i < len(references); i++ { // The loop appends to references.
		r := references[i]
		if r.OnDelete != entity.Cascade || seen[r.Collection] {
			continue
		}
		seen[r.Collection] = true
		id, target, err := src.Collection(r.Collection)
		if err != nil {
			return false, err
		}
		if target == nil {
			continue
		}
		references = append(references, target.Model.References...)
		queued, err := hasQueuedCascade(v, app, id)
		if err != nil {
			return queued, err
		}
		if queued {
			return true, nil
		}
	}
	return false, nil
}

// hasQueuedCascade reports whether a cascade is queued for a deleted entity of collection c.
func hasQueuedCascade(v *storage.View, app entity.AppID, c entity.CollectionID) (bool, error) {
	lower, upper := tables.Cascades.In(app).Of(c).Range(v.Partition())
	found := false
	err := v.While(lower, upper, func(_, _ []byte) (bool, error) {
		found = true
		return false, nil
	})
	return found, err
}

// mayBeOrphan is like [isOrphan] for a rule, which denies an entity with too many ancestors,
// because one entity must not fail the queries of all users.
func mayBeOrphan(src *rule.Source, settings *entity.Settings, e *entity.Entity) (bool, error) {
	found, err := isOrphan(src, settings, e)
	if errors.Is(err, rule.ErrTooManyAncestors) {
		return true, nil
	}
	return found, err
}

// isOrphan is like [IsOrphan], but only examines the ancestors, and can therefore return
// [rule.ErrTooManyAncestors].
func isOrphan(src *rule.Source, settings *entity.Settings, e *entity.Entity) (bool, error) {
	cascading, err := IsCascading(src.Reader, src.App)
	if err != nil {
		return false, err
	}
	if !cascading {
		return false, nil
	}
	return src.HasAncestor(settings, e, src.IsQueued)
}

// RuleMatcher returns a function that reports whether a stored entity satisfies a row-level rule
// for the viewer. An absent rule matches every entity. The function is valid while v is open.
func (w Viewer) RuleMatcher(v *storage.View, app entity.AppID, row entity.RowRule) (func(*entity.Entity) (bool, error), error) {
	if w.unrestricted || w.bypassesRules || row.Tree == "" {
		return func(*entity.Entity) (bool, error) { return true, nil }, nil
	}
	caller := caller{viewer: w}
	r, err := caller.decode(v, app, row.Tree)
	if err != nil {
		return nil, err
	}
	caller.probeOn(v, app, r)
	return func(e *entity.Entity) (bool, error) { return caller.matches(r, e) }, nil
}

// caller holds the viewer's identity for rule evaluation. Group memberships are loaded only if a
// rule refers to groups.
type caller struct {
	rule.Caller
	viewer       Viewer
	groupsLoaded bool       // whether the group memberships have been loaded
	probes       work.Meter // limits the subquery work of one call to [caller.matches]
	reachedLimit bool       // see [probeCache.reachedLimit]
}

// probeOn prepares c to evaluate the subqueries of a rule by reading v. Each evaluation is a probe,
// which tests whether one value is in the result of a subquery. A search has its own prober, so
// probeOn is needed only to check individual entities without running a query.
func (c *caller) probeOn(v *storage.View, app entity.AppID, r *rule.Rule) {
	if len(r.Subqueries()) > 0 {
		source := rule.ViewSource(v.Streaming(), app)
		source.Meter = &c.probes
		cache := &probeCache{costly: costlyProbesOf(v), reachedLimit: &c.reachedLimit}
		c.Probe = cache.ruleProbe(source)
	}
}

// maxProbeWork limits the work that [caller.matches] spends on a rule's subqueries for one entity.
// Further subqueries are unknown. It is twice command.DefaultBudget, the work limit of a write.
const maxProbeWork = 500 * work.Millisecond

// matches evaluates the rule that was passed to probeOn.
func (c *caller) matches(r *rule.Rule, e *entity.Entity) (bool, error) {
	c.probes = *work.NewMeter(maxProbeWork)
	return r.Matches(&c.Caller, e, rule.Stored)
}

// rule decodes a collection's read rule and loads the caller data that the rule needs. The rule
// must apply to the viewer.
func (c *caller) rule(v *storage.View, app entity.AppID, settings *entity.Settings) (*rule.Rule, error) {
	return c.decode(v, app, settings.Rules[entity.RuleRead].Tree)
}

// decode decodes a rule and loads the caller data that the rule needs.
func (c *caller) decode(v *storage.View, app entity.AppID, tree string) (*rule.Rule, error) {
	r, err := rule.Decode(tree)
	if err != nil {
		return nil, err
	}
	c.User = c.viewer.User
	if err := LoadVariables(v, app, &c.Caller, r); err != nil {
		return nil, err
	}
	if r.UsesGroups() && !c.groupsLoaded && !c.User.IsZero() {
		if err := LoadGroups(v, app, &c.Caller); err != nil {
			return nil, err
		}
		c.groupsLoaded = true
		if c.viewer.Anonymous && c.Registered {
			// The account was upgraded after the caller was authorized. See [Viewer.Anonymous].
			c.Groups = append(c.Groups, entity.AnonymousGroup)
			c.Registered = false
		}
	}
	if r.UsesRoles() && c.Roles == nil {
		if c.Roles, err = storage.RolesOf(v, app, c.User); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// LoadVariables loads the values of a rule's variables into c. It sets c.Now to the time of v
// unless c.Now is already set, and reads the properties of the user's entity that the rule uses.
func LoadVariables(v *storage.View, app entity.AppID, c *rule.Caller, r *rule.Rule) error {
	c.Now = cmp.Or(c.Now, v.Now())
	if !r.UsesCallerProperties() {
		return nil
	}
	return model.LoadCallerValues(rule.ViewSource(v.Transient(), app), c, r)
}

// LoadGroups reads the memberships of c.User into c, including those in the built-in groups. A
// deleted user belongs to no group.
func LoadGroups(v *storage.View, app entity.AppID, c *rule.Caller) (err error) {
	if c.Groups, err = storage.GroupsOf(v, app, c.User, rule.MaxGroups); err != nil {
		return err
	}
	anonymous, err := storage.IsAnonymous(v, app, c.User)
	if err != nil {
		return err
	}
	if anonymous {
		c.Groups = append(c.Groups, entity.AnonymousGroup)
		return nil
	}
	// A user who is not anonymous is registered, provided that the user's entity still exists.
	userKey := keys.AppendUUID(nil, v.Partition(), app, c.User)
	_, c.Registered, err = v.Shared(userKey)
	return err
}

// Mask returns the mask that removes the properties that the viewer cannot read in a collection
// with the given settings. It returns nil if the viewer can read all properties.
func (w Viewer) Mask(settings *entity.Settings) *model.Mask {
	if w.unrestricted {
		return nil
	}
	return model.MaskOf(settings, w.User)
}

// MaskIn is like [Viewer.Mask], but reads the settings of collection c from v.
func (w Viewer) MaskIn(v *storage.View, app entity.AppID, c entity.CollectionID) (*model.Mask, error) {
	if w.unrestricted {
		return nil, nil
	}
	settings, _, err := storage.SharedSettings(v, app, c)
	if err != nil {
		return nil, err
	}
	return w.Mask(settings), nil
}

// FindByName returns the entity that a name in a path refers to, where property is the case-folded
// name of the property that identifies entities in collection c. The name resolves only if the
// viewer can read that property. FindByName does not apply the read rule.
func (w Viewer) FindByName(v *storage.View, app entity.AppID, c entity.CollectionID, property, name string) (entity.Entity, bool, error) {
	settings, _, err := storage.SharedSettings(v, app, c)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if settings.Model.OrdinaryName {
		return w.findByNameKey(v, app, c, settings, name)
	}
	e, found, err := storage.ReadEntityByAlias(v, app, c, property, name)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if !found || w.Mask(settings).For(e.ID).Hides(property) {
		return entity.Entity{}, false, nil
	}
	return e, true, nil
}

// findByNameKey implements [Viewer.FindByName] for a collection whose names are not unique. It
// looks the name up in the unique key that [model.NameKey] selects.
func (w Viewer) findByNameKey(v *storage.View, app entity.AppID, c entity.CollectionID, settings *entity.Settings, name string) (entity.Entity, bool, error) {
	key, hash, err := model.NameKey(settings, name, w.unrestricted, w.User)
	if err != nil { // This viewer cannot address the collection's entities by name.
		return entity.Entity{}, false, nil
	}
	seqs, err := storage.Constrained(v, app, c, key.Number, hash[:], 0, 1)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if len(seqs) > 0 {
		return storage.ReadEntity(v, app, c, seqs[0])
	}
	if !settings.Building(key.Number) {
		return entity.Entity{}, false, nil
	}
	// The key is still being built. An entity that has not been reindexed yet has its entry in the
	// index of unique names instead. That index ignores the owner, so compare the entity's key.
	e, found, err := storage.ReadEntityByAlias(v, app, c, "name", name)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if !found {
		return entity.Entity{}, false, nil
	}
	stored, state, err := index.KeyOf(nil, key, e.JSON)
	if err != nil {
		return entity.Entity{}, false, err
	}
	if state != index.KeyPresent || stored != hash {
		return entity.Entity{}, false, nil
	}
	return e, true, nil
}

// CheckQuery returns an Unauthorized error if a query names a property that the settings hide from
// the viewer, and an IllegalArgument error if it violates [ql.Query.Exact].
// The types argument may be nil. Inner collections are not checked.
func (w Viewer) CheckQuery(q *ql.Query, settings *entity.Settings, types PropertyTypes) error {
	if q == nil {
		return nil
	}
	settings = settingsFor(q, settings)
	if err := validateProperties(q); err != nil {
		return err
	}
	if err := checkVisible(q, w.Mask(settings)); err != nil {
		return err
	}
	if !q.Literal && model.HasRelations(q.Where, settings) {
		return nil // The other checks need the resolved query, so the search makes them.
	}
	return model.Check(model.InQuery, q, settings, types)
}

// checkVisible returns an Unauthorized error if a query names a property that the mask hides.
func checkVisible(q *ql.Query, mask *model.Mask) error {
	if q == nil || mask == nil {
		return nil
	}
	paths := q.Properties()
	for _, column := range q.Columns {
		paths = append(paths, casefold.String(column.Property))
	}
	return mask.Check(paths...)
}
