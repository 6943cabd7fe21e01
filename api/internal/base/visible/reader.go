package visible

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Reader is a caller who receives the entities of one application.
type Reader struct {
	App    entity.AppID
	User   entity.ID    // zero unless the caller is a user of App
	Access *auth.Access // must not be nil
	Writes *Writes      // writes of the current request; must not be nil
}

// User returns the Reader for an application's user, without any permissions. It can read only the
// user's own account and teams.
func User(app entity.AppID, user entity.ID) Reader {
	return Reader{App: app, User: user, Access: &auth.Access{}, Writes: &Writes{}}
}

// ViewerOf returns the identity under which read rules are evaluated for a caller. The user is zero
// unless the caller is a user of the application.
func ViewerOf(user entity.ID, access *auth.Access) query.Viewer {
	if access.Everything() {
		return query.Unrestricted
	}
	if access.BypassesRules() {
		return query.Bypassing(access.May(auth.Get, []string{schema.User.Type().Collection}))
	}
	return query.Viewer{User: user, Anonymous: access.AnonymousUser}
}

// IsCaller reports whether an entity is the caller's own account.
func (r Reader) IsCaller(typ *schema.Type, id entity.ID) bool {
	return typ.Grantee == schema.User && !r.User.IsZero() && r.User == id
}

// CanSee reports whether the read rule lets the caller see a row. Users can always see themselves.
func (r Reader) CanSee(v *storage.View, typ *schema.Type, row *query.Row) (bool, error) {
	if r.IsCaller(typ, row.Entity.ID) {
		return true, nil
	}
	viewer := ViewerOf(r.User, r.Access)
	if row.Entity.Truncated { // A rule cannot be evaluated without properties.
		restricted, err := viewer.RestrictedIn(v, r.App, row.Collection)
		return !restricted && err == nil, err
	}
	return viewer.Admit(v, r.App, row)
}

// MayList reports whether the caller has the permission to query a collection.
func (r Reader) MayList(typ *schema.Type) bool {
	return r.Access.May(auth.Get, []string{typ.Collection})
}

// InnerSource implements [query.InnerSource].
func (r Reader) InnerSource(name string) (query.Collection, bool, error) {
	typ, err := schema.Of(name)
	if err != nil {
		return query.Collection{}, false, err
	}
	return query.Collection{Name: typ.Collection, Type: typ.Name, Properties: typ.AsData()}, r.MayList(typ), nil
}

// May reports whether the caller has the permission for an operation on an entity's own path.
func (r Reader) May(op auth.Op, typ *schema.Type, e *entity.Entity) bool {
	if r.Access.Everything() || (op == auth.Get && r.IsCaller(typ, e.ID)) {
		return true
	}
	return r.Access.MayAt(op, append(auth.Literal([]string{typ.Collection}), r.PathElementOf(typ, e)))
}

// MaxNameBytes is the length of the longest name that a permission can match.
const MaxNameBytes = 12 << 10

// PathElementOf returns a path element that lists an entity's UUID and all of its names, for use in
// permission checks. It omits names that are too long for a request path.
func (r Reader) PathElementOf(typ *schema.Type, e *entity.Entity) auth.PathElement {
	element := auth.PathElement{Spellings: [][]string{{e.ID.String()}}, User: typ.Grantee == schema.User}
	element.Self = r.IsCaller(typ, e.ID)
	for _, property := range typ.Aliases {
		name, ok := jsontext.FindText(e.JSON, property)
		switch {
		case !ok || len(name) > MaxNameBytes:
		case property == "path":
			if path := auth.SplitPath(name); len(path) > 0 && len(path) < auth.MaxPathSegments {
				element.Spellings = append(element.Spellings, path)
			}
		default:
			element.Spellings = append(element.Spellings, []string{name})
		}
	}
	if element.Self {
		element.Spellings = append(element.Spellings, []string{"me"})
	}
	return element
}
