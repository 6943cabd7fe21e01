package directory

import (
	"cmp"
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// grantee identifies a user, group or role of an application, any of which can be granted
// permissions.
type grantee struct {
	app entity.AppID
	id  entity.ID
}

// granteePermissions holds the parsed permissions of a grantee.
type granteePermissions struct {
	set      *auth.Set
	size     int   // size of the permissions, as computed by auth.Size
	tooLarge error // non-nil if the permissions were not parsed because their size exceeds auth.MaxGranteeSize
	// how long a token may go unused before it loses this role's permissions, in milliseconds; 0
	// means no limit
	idleTimeout   int64
	isDefaultRole bool // whether the grantee is the role named "default"
}

// callerIn identifies a caller and the application that it accesses.
type callerIn struct {
	app       entity.AppID
	caller    auth.Identity
	anonymous bool // whether the caller was authenticated as an anonymous user
}

// granteeList lists the users, groups and roles from which a principal gets its permissions in an
// application.
type granteeList struct {
	ids     []entity.ID
	missing bool // true if the guest role does not exist
}

// Names of the roles that have a special meaning.
const (
	guestRole     = "guest"
	defaultRole   = "default"
	anonymousRole = "anonymous" // replaces the default role for anonymous users
)

// Access returns a principal's access to an application: either full access, or the union of the
// principal's own permissions and the permissions of its roles and groups. It returns an
// Unauthorized error if the credentials belong to another application, and a NotImplemented error
// for the management application.
//
// Roles and permissions are cached only until they change, so a change takes effect on the next
// request.
func (d *Directory) Access(ctx context.Context, p *auth.Principal, app *auth.Application, number entity.AppID) (auth.Access, error) {
	access, err := p.In(*app)
	if err != nil {
		return access, err
	}
	if err := d.Initialize(ctx, app, number); err != nil {
		return auth.Access{}, err
	}
	if p.Kind == auth.AppUser && p.App != app.ID {
		// Empty permissions are not enough, because users need none to read their own account, and
		// another tenant can create a user with any UUID.
		return auth.Access{}, access.DenialError()
	}
	if access.Everything() {
		return access, nil
	}
	version, err := d.cluster.Version(ctx, number)
	if err != nil {
		return auth.Access{}, err
	}
	granteesOf, err := d.granteesOf(ctx, number, p, version)
	if err != nil {
		return auth.Access{}, err
	}
	if granteesOf.missing {
		return auth.NoGuests(), nil
	}
	sets := make([]*auth.Set, 0, min(len(granteesOf.ids), 16))
	size := 0
	if p.Key != nil {
		size = p.Key.Size
		if err := holdSet(ctx, p.Key.Permissions, size, size); err != nil {
			return auth.Access{}, err
		}
	}
	for _, id := range granteesOf.ids {
		g, fresh, err := d.grantsOf(ctx, grantee{number, id}, version)
		if err != nil {
			return auth.Access{}, err
		}
		if g.tooLarge != nil {
			return auth.Access{}, g.tooLarge
		}
		size += g.size
		if size > auth.MaxCallerSize {
			return auth.Access{}, fault.New(fault.IllegalArgument,
				"too many paths, segments and wildcards in the caller's effective permissions (maximum %d)", auth.MaxCallerSize)
		}
		if fresh && g.isDefaultRole && g.set != nil && g.set.Everything() && (!app.Open || app.Owned) {
			d.warn(app.ID, number)
		}
		if g.set == nil {
			continue
		}
		if err := holdSet(ctx, g.set, g.size, size); err != nil {
			return auth.Access{}, err
		}
		if g.idleTimeout > 0 {
			if out, err := d.idle(ctx, number, p, g.idleTimeout); err != nil {
				return auth.Access{}, err
			} else if out {
				continue
			}
		}
		sets = append(sets, g.set)
	}
	model, err := d.modelAt(ctx, number, version)
	if err != nil {
		return auth.Access{}, err
	}
	if model.guestRead != nil && p.Kind != auth.APIKey {
		sets = append(sets, model.guestRead)
	}
	access = p.Permissions(sets)
	access.SetRenames(model.renames)
	if app.Owned && p.Kind == auth.AppUser {
		access.MentionAccessMode()
	}
	return access, nil
}

// freePermissions is the total [auth.Size] of the permissions that a request holds without charge.
const freePermissions = storage.FreeValueBytes / auth.UnitBytes

// holdSet charges a set of the given size to the request, unless the caller's total so far is free.
func holdSet(ctx context.Context, set *auth.Set, size, total int) error {
	if total <= freePermissions {
		return nil
	}
	return wire.Hold(ctx, set, size*auth.UnitBytes)
}

// HasRole reports whether a guest or a user of an application has one of the named roles, directly
// or through a group. A role whose inactivity timeout has expired does not count.
func (d *Directory) HasRole(ctx context.Context, app entity.AppID, p *auth.Principal, names []string) (has bool, err error) {
	version, err := d.cluster.Version(ctx, app)
	if err != nil {
		return false, err
	}
	list, err := d.granteesOf(ctx, app, p, version)
	if err != nil {
		return false, err
	}
	named := map[entity.ID]bool{}
	err = d.withView(ctx, app, func(v *storage.View) error {
		for _, name := range names {
			e, ok, err := findBy(v, app, "roles", "name", name)
			if err != nil {
				return err
			}
			named[e.ID] = ok
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	for _, id := range list.ids {
		if !named[id] {
			continue
		}
		g, _, err := d.grantsOf(ctx, grantee{app, id}, version)
		if err != nil {
			return false, err
		}
		if g.idleTimeout <= 0 {
			return true, nil
		}
		out, err := d.idle(ctx, app, p, g.idleTimeout)
		if err != nil {
			return false, err
		}
		if !out {
			return true, nil
		}
	}
	return false, nil
}

// granteesOf returns the roles, groups and user whose permissions apply to a guest, an
// application user or a limited API key.
func (d *Directory) granteesOf(ctx context.Context, app entity.AppID, p *auth.Principal, version entity.Version) (granteeList, error) {
	key := callerIn{app, p.Identity(), p.AnonymousUser}
	if h, at, ok := d.grantees.get(key); ok && at == version.Principals {
		return h, nil
	}
	var h granteeList
	read := func(ctx context.Context) (err error) {
		if p.Kind == auth.APIKey {
			h.ids, _, err = d.findRoles(ctx, app, p.Key.Roles)
			return err
		}
		return d.withView(ctx, app, func(v *storage.View) (err error) {
			if p.Kind == auth.Anonymous {
				h, err = guestGrantees(v, app)
			} else {
				h, err = userGrantees(v, app, p.ID, p.AnonymousUser)
			}
			return err
		})
	}
	err := read(ctx)
	if err != nil {
		return h, err
	}
	if h.missing {
		// The guest role was not found, but it may have been created very recently. Read again from
		// an up-to-date view, so that the caller is not rejected just because this replica is
		// behind.
		if err := read(entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})); err != nil {
			return h, err
		}
	}
	d.grantees.putWeighted(key, h, version.Principals, weightOf(idBytes*cap(h.ids)))
	return h, nil
}

func guestGrantees(v *storage.View, app entity.AppID) (granteeList, error) {
	e, ok, err := findBy(v, app, "roles", "name", guestRole)
	if err != nil {
		return granteeList{missing: true}, err
	}
	if !ok {
		return granteeList{missing: true}, nil
	}
	return granteeList{ids: []entity.ID{e.ID}}, nil
}

// userGrantees collects the user, the default role, the user's groups and roles, and the roles of
// those groups. A user who was anonymous during authentication stays so, because a concurrent
// upgrade may have left the account waiting for confirmation or approval.
func userGrantees(v *storage.View, app entity.AppID, user entity.ID, wasAnonymous bool) (granteeList, error) {
	h := granteeList{ids: []entity.ID{user}}
	role := defaultRole
	if anonymous, err := storage.IsAnonymous(v, app, user); err != nil {
		return h, err
	} else if anonymous || wasAnonymous {
		role = anonymousRole
	}
	e, ok, err := findBy(v, app, "roles", "name", role)
	if err != nil {
		return h, err
	}
	if ok {
		h.ids = append(h.ids, e.ID)
	}
	e, ok, err = find(v, app, "users", user)
	if err != nil {
		return h, err
	}
	if !ok || !e.HasOut {
		return h, nil
	}
	users, _, err := storage.ReadCollectionID(v, app, "users")
	if err != nil {
		return h, err
	}
	self := entity.End{Collection: users, Seq: e.Seq}
	groups, err := members(v, app, self, entity.VerbGroups)
	if err != nil {
		return h, err
	}
	seen := make(map[entity.ID]bool)
	add := func(list []member) {
		for _, m := range list {
			if !seen[m.id] {
				seen[m.id] = true
				h.ids = append(h.ids, m.id)
			}
		}
	}
	add(groups)
	for _, end := range append([]member{{end: self}}, groups...) {
		roles, err := members(v, app, end.end, entity.VerbRoles)
		if err != nil {
			return h, err
		}
		add(roles)
	}
	return h, nil
}

// member identifies a group or role that a user or group belongs to.
type member struct {
	id  entity.ID
	end entity.End
}

// members returns the entities that the given entity is connected to by a reserved verb.
func members(v *storage.View, app entity.AppID, from entity.End, verb string) ([]member, error) {
	number, ok, err := storage.VerbID(v, app, verb)
	if err != nil {
		return nil, wrapRead("read verb", err)
	}
	if !ok {
		return nil, nil
	}
	ends, err := storage.Edges(v, app, from, keys.Outbound, number)
	if err != nil {
		return nil, wrapRead("read memberships", err)
	}
	list := make([]member, 0, len(ends))
	for _, end := range ends {
		e, ok, err := storage.ReadEntity(v, app, end.Collection, end.Seq)
		if err != nil {
			return nil, wrapRead("read member", err)
		}
		if ok { // Skip deleted entities; a background task removes their edges later.
			list = append(list, member{e.ID, end})
		}
	}
	return list, nil
}

// warn reports through Config.Warn that an application's users have unrestricted access. It does so
// at most once per application.
func (d *Directory) warn(app entity.ID, number entity.AppID) {
	if d.cfg.Warn == nil {
		return
	}
	if _, _, warned := d.warned.get(number); !warned {
		d.warned.put(number, struct{}{}, 0)
		d.cfg.Warn(app)
	}
}

// permissionsOf reads and parses the permissions of a grantee.
func permissionsOf(v *storage.View, h grantee) ([]*auth.Permission, error) {
	rawPermissions, err := tables.Keys(v, tables.Grants.In(h.app).Of(h.id))
	if err != nil {
		return nil, wrapRead("read permissions", err)
	}
	return parsePermissions(rawPermissions)
}

// parsePermissions parses stored permissions. It returns an IllegalArgument error if they are too
// large.
func parsePermissions(rawPermissions []string) ([]*auth.Permission, error) {
	if err := auth.CheckSize(rawPermissions); err != nil {
		return nil, err
	}
	list := make([]*auth.Permission, 0, len(rawPermissions))
	for _, text := range rawPermissions {
		// A permission that cannot be parsed grants nothing.
		if p, err := auth.ParsePermission(text); err == nil {
			list = append(list, p)
		}
	}
	return list, nil
}

// grantsOf returns the permissions of a user, group or role. It returns fresh == false if they came
// from the cache.
func (d *Directory) grantsOf(ctx context.Context, h grantee, version entity.Version) (g granteePermissions, fresh bool, err error) {
	if g, at, ok := d.grants.get(h); ok && at == version.Grants {
		return g, false, nil
	}
	var rawPermissions []string
	err = d.withView(ctx, h.app, func(v *storage.View) (err error) {
		if rawPermissions, err = tables.Keys(v, tables.Grants.In(h.app).Of(h.id)); err != nil {
			return wrapRead("read permissions", err)
		}
		return g.readRole(v, h)
	})
	if err != nil {
		return g, true, err
	}
	size := auth.Size(rawPermissions...)
	if size > freePermissions { // Let concurrent requests share one copy.
		budget := cmp.Or(fairshare.BudgetOf(ctx), new(fairshare.ResourceBudget))
		var release func()
		err := budget.Pause(ctx, func() { release = d.compiling(ctx, budget.Client(), h.app) })
		if release == nil {
			return g, true, fault.New(fault.Overloaded, "too many requests are waiting for their permissions; retry later")
		}
		defer release()
		if g, at, ok := d.grants.get(h); ok && at == version.Grants {
			return g, false, err
		}
		budget.Begin()
		defer budget.End()
		if err := budget.Acquire(ctx); err != nil {
			return g, true, err
		}
	}
	var list []*auth.Permission
	list, g.tooLarge = parsePermissions(rawPermissions)
	if len(list) > 0 {
		g.set, g.size = auth.NewSet(list), size
	}
	d.grants.putWeighted(h, g, version.Grants, g.size+min(g.size, textWeight(rawPermissions)))
	return g, true, nil
}

// readRole fills in the role-specific fields of g. It does nothing if the grantee is a user or a
// group.
func (g *granteePermissions) readRole(v *storage.View, h grantee) error {
	e, ok, err := find(v, h.app, "roles", h.id)
	if err != nil {
		return err
	}
	if !ok {
		return nil
	}
	role, err := parseRecord(&e)
	if err != nil {
		return err
	}
	name := text(role, "name")
	g.isDefaultRole = name == defaultRole
	if limit, ok := integer(role, "inactivity"); ok && name != guestRole && name != defaultRole {
		g.idleTimeout = max(0, limit)
	}
	return nil
}
