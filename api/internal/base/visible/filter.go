package visible

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Filter converts the stored entities of one collection to the form that a [Reader] may receive.
// Its methods return the zero [Entity] if the reader may not see an entity. A Filter is valid while
// its view is open, and is not safe for concurrent use.
type Filter struct {
	reader     Reader
	view       *storage.View
	typ        *schema.Type
	collection entity.CollectionID
	mask       *model.Mask // nil if the reader can read all properties
	profile    *model.Mask // nil until it is needed
	grant      PathGrant   // may be nil
	mayList    *bool       // cached result of Reader.MayList
}

// Filter returns the filter for the collection of the given type. The view may be nil if the reader
// has full access.
func (r Reader) Filter(v *storage.View, typ *schema.Type) (_ *Filter, err error) {
	var id entity.CollectionID
	if !r.Access.Everything() {
		if id, _, err = storage.ReadCollectionID(v, r.App, typ.Collection); err != nil {
			return nil, err
		}
	}
	return r.FilterByID(v, typ, id)
}

// FilterByID is like [Reader.Filter], for a collection whose ID is already known.
func (r Reader) FilterByID(v *storage.View, typ *schema.Type, id entity.CollectionID) (*Filter, error) {
	mask, err := ViewerOf(r.User, r.Access).MaskIn(v, r.App, id)
	if err != nil {
		return nil, err
	}
	return &Filter{reader: r, view: v, typ: typ, collection: id, mask: mask}, nil
}

// Size estimates the memory that the filter's mask uses, in bytes.
func (f *Filter) Size() int { return len(f.mask.Key()) }

// A PathGrant reports whether the caller's permission for the request path, such as
// /users/me/devices, includes reading an entity that the path selects.
type PathGrant func(*query.Row) (bool, error)

// SetPathGrant makes the filter accept grant in place of the permission for an entity's own path.
// The read rule and the mask still apply.
func (f *Filter) SetPathGrant(grant PathGrant) { f.grant = grant }

// Row returns an entity of the filter's collection as a row that has not been checked yet.
func (f *Filter) Row(e *entity.Entity) *query.Row {
	return &query.Row{Collection: f.collection, Entity: *e, Distance: query.NoDistance}
}

// Read returns a row without its hidden properties, if the get permission and the read rule allow
// it. It does not evaluate the rule again for the result of a query or lookup by the same caller.
func (f *Filter) Read(row *query.Row) (Entity, error) {
	granted, err := f.pathGrants(row)
	if err != nil {
		return Entity{}, err
	}
	if !granted && !f.reader.May(auth.Get, f.typ, &row.Entity) {
		return Entity{}, f.reader.Access.Err()
	}
	ok, err := f.canSee(row)
	if err != nil {
		return Entity{}, err
	}
	if !ok {
		return Entity{}, nil
	}
	return masked(&row.Entity, f.mask), nil
}

func (f *Filter) pathGrants(row *query.Row) (bool, error) {
	if everything := f.reader.Access.Everything(); everything || f.grant == nil {
		return everything, nil
	}
	return f.grant(row)
}

func (f *Filter) canSee(row *query.Row) (bool, error) {
	if row.Collection != f.collection { // The mask belongs to another collection.
		return f.reader.Access.Everything(), nil
	}
	return f.reader.CanSee(f.view, f.typ, row)
}

// canSeeProfile is like [Filter.canSee] for a user whom the caller may lack the permission to read.
// A key bypasses the read rule only if it has that permission.
func (f *Filter) canSeeProfile(row *query.Row) (bool, error) {
	r := f.reader
	if r.Access.BypassesRules() && !r.May(auth.Get, f.typ, &row.Entity) {
		return query.Viewer{}.Admit(f.view, r.App, row)
	}
	return f.canSee(row)
}

// Referenced is like [Filter.Read], for the target of a reference. Another user needs no permission
// but is reduced to a profile, and a team is always visible to its members.
func (f *Filter) Referenced(row *query.Row) (Entity, error) {
	if f.typ.Grantee == schema.User && !f.reader.IsCaller(f.typ, row.Entity.ID) {
		ok, err := f.canSeeProfile(row)
		if err != nil {
			return Entity{}, err
		}
		if !ok {
			return Entity{}, nil
		}
		return f.profileOf(&row.Entity)
	}
	direct := *f
	direct.grant = nil // The request path does not select the target.
	e, err := direct.Read(row)
	if err != nil {
		return e, err
	}
	if e.IsZero() && f.typ.Grantee == schema.Group {
		return f.Team(&row.Entity)
	}
	return e, nil
}

// Team returns a group if it is a team of the caller, or if the caller's command has returned it.
// Membership replaces the permission and the read rule.
func (f *Filter) Team(group *entity.Entity) (Entity, error) {
	if !f.reader.Writes.returned[group.ID] {
		ok, err := f.inTeam(group.ID)
		if err != nil {
			return Entity{}, err
		}
		if !ok {
			return Entity{}, nil
		}
	}
	return masked(group, f.mask), nil
}

// Members returns a function that reduces the members of a team to their profiles. The function
// returns the zero Entity unless the caller belongs to the team, or the caller's command has
// returned the member. Membership replaces the permission and the read rule.
func (f *Filter) Members(team entity.ID) (func(member *entity.Entity) (Entity, error), error) {
	inTeam, err := f.inTeam(team)
	return func(member *entity.Entity) (Entity, error) {
		if !inTeam && !f.reader.Writes.returned[member.ID] {
			return Entity{}, nil
		}
		return f.profileOf(member)
	}, err
}

// inTeam reports whether the caller has full access or is a member of a team.
func (f *Filter) inTeam(team entity.ID) (bool, error) {
	r := f.reader
	if r.Access.Everything() {
		return true, nil
	}
	_, isTeam, err := tables.Teams.In(r.App).Get(f.view, team)
	if err != nil {
		return false, err
	}
	if !isTeam || r.User.IsZero() {
		return false, nil
	}
	role, err := storage.RoleIn(f.view, r.App, r.User, team)
	return role != "", err
}

// profileOf reduces a user to a profile, unless the caller has full access.
func (f *Filter) profileOf(user *entity.Entity) (Entity, error) {
	if f.profile == nil && !f.reader.Access.Everything() {
		settings, err := storage.ReadSettings(f.view, f.reader.App, f.collection)
		if err != nil {
			return Entity{}, err
		}
		f.profile = model.ProfileMask(&settings)
	}
	return masked(user, f.profile), nil
}
