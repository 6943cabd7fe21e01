package connections

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Callers other than administrators can grant only the permissions that they hold themselves. This
// file enforces that rule for memberships in roles and groups.

// mayJoin checks that the caller may add an entity to a sub-collection of o. If being a member
// confers permissions, the caller must already hold those permissions, and
// [authorizeBothDirections] must also allow the request. The row argument is the entity to add, or
// nil if the request creates it.
func mayJoin(c *entities.Call, v *storage.View, o *Owner, r *relation, row *query.Row) error {
	if err := checkAccess(c, v, o, r, auth.Post, r.typ, row); err != nil {
		return err
	}
	if err := checkJoiningUser(c, v, o, r, row); err != nil {
		return err
	}
	if !needsGrantCheck(c, o, r) {
		return nil
	}
	if c.Req.Principal.IsLimitedKey() { // Even without permissions, a membership can satisfy a rule.
		return fault.New(fault.Unauthorized, "an API key needs full access to assign roles or groups")
	}
	if err := authorizeBothDirections(c, v, auth.Post, o, r, row); err != nil {
		return err
	}
	// Determine which of the two entities confers its permissions on the other. A role confers them
	// on a user or group, and a group confers them on a user.
	grantor, grantee := o, (*Owner)(nil)
	if row != nil {
		far := ownerOf(row.Collection, &row.Entity, r.typ, "/"+r.typ.Collection)
		grantee = &far
	}
	if r.typ.Grantee > o.typ.Grantee {
		grantor, grantee = grantee, o
	}
	if grantor == nil {
		return nil // A new role or group has no permissions yet.
	}
	return authorizeGrant(c, v, grantor, grantee != nil && c.Reader().IsCaller(grantee.typ, grantee.id))
}

// checkJoiningUser calls [entities.Call.CheckGrantee] if an existing user joins a role or a group.
func checkJoiningUser(c *entities.Call, v *storage.View, o *Owner, r *relation, row *query.Row) error {
	switch {
	case o.typ.Grantee == schema.NoGrantee || r.typ.Grantee == schema.NoGrantee:
	case o.typ.Grantee == schema.User:
		return c.CheckGrantee(v, o.id)
	case r.typ.Grantee == schema.User && row != nil:
		return c.CheckGrantee(v, row.Entity.ID)
	}
	return nil
}

// mayLeave checks that the caller may remove a membership. This requires permission for both paths
// to the membership, such as /users/ann/groups/staff and /groups/staff/users/ann. To remove their
// own membership, callers need permission only for the request path.
func mayLeave(c *entities.Call, v *storage.View, o *Owner, r *relation, row *query.Row) error {
	if !needsGrantCheck(c, o, r) || c.Reader().IsCaller(o.typ, o.id) || c.Reader().IsCaller(r.typ, row.Entity.ID) {
		return nil
	}
	return authorizeBothDirections(c, v, auth.Delete, o, r, row)
}

// needsGrantCheck reports whether a membership confers permissions and therefore needs additional
// checks. It returns false if the caller has full access.
func needsGrantCheck(c *entities.Call, o *Owner, r *relation) bool {
	return !c.Req.Access.Everything() && o.typ.Grantee != schema.NoGrantee && r.typ.Grantee != schema.NoGrantee
}

// authorizeBothDirections checks that the caller has permission for both paths that identify a
// membership, such as /users/ann/roles/editor and /roles/editor/users/ann. The earlier check of the
// request path is not enough, because that path may be neither of the two. The row argument is the
// target entity, or nil if the request creates it.
func authorizeBothDirections(c *entities.Call, v *storage.View, op auth.Op, o *Owner, r *relation, row *query.Row) error {
	e, found, err := storage.ReadEntity(v.Transient(), c.Req.App.Number, o.end.Collection, o.end.Seq)
	if err != nil {
		return err
	}
	if !found {
		return entities.NotFound()
	}
	words := auth.Literal([]string{o.typ.Collection, r.typ.Collection})
	near := []auth.PathElement{words[0], c.Reader().PathElementOf(o.typ, &e), words[1]}
	// An entity that the request is about to create has no name yet. Represent it with a
	// placeholder that only a wildcard matches.
	far := auth.PathElement{Spellings: [][]string{{auth.Selected}}, User: r.typ.Grantee == schema.User}
	if row != nil {
		far = c.Reader().PathElementOf(r.typ, &row.Entity)
		near = append(near, far)
	}
	if err := c.Req.Access.CheckAt(op, near...); err != nil {
		return err
	}
	return c.Req.Access.CheckAt(op, words[1], far, words[0], near[1])
}

// authorizeGrant checks that the caller holds all permissions of a role, or of a group and its
// roles.
func authorizeGrant(c *entities.Call, v *storage.View, grantor *Owner, self bool) error {
	grantorIDs := []entity.ID{grantor.id}
	var roleNames []string
	if grantor.typ.Grantee == schema.Group {
		err := EachRole(c, v, grantor, func(role *entity.Entity) error {
			name := roleName(role.JSON)
			grantorIDs, roleNames = append(grantorIDs, role.ID), append(roleNames, name)
			return nil
		})
		if err != nil {
			return err
		}
	} else {
		role, _, err := storage.ReadEntity(v, c.Req.App.Number, grantor.end.Collection, grantor.end.Seq)
		if err != nil {
			return err
		}
		roleNames = append(roleNames, roleName(role.JSON))
	}
	if err := checkFunctionRoles(c, v, roleNames); err != nil {
		return err
	}
	for _, id := range grantorIDs {
		granted, err := tables.Keys(v, tables.Grants.In(c.Req.App.Number).Of(id))
		if err != nil {
			return err
		}
		for _, text := range granted {
			// A permission that cannot be parsed grants nothing.
			if p, err := auth.ParsePermission(text); err == nil && !c.Req.Access.CanGrant(p, self) {
				if err := c.Req.Access.Err(); err != nil {
					return err
				}
				return fault.New(fault.Unauthorized, "caller must hold all permissions of %s in order to grant them", grantor.path)
			}
		}
	}
	return nil
}

func roleName(properties []byte) string {
	name, _ := jsontext.FindText(properties, "name")
	return name
}

// checkFunctionRoles returns an Unauthorized error if a deployed function allows one of the named
// roles. Only administrators may assign such a role, because no path permission includes the right
// to call a function.
func checkFunctionRoles(c *entities.Call, v *storage.View, names []string) error {
	if len(names) == 0 {
		return nil
	}
	manifest, _, err := tables.Manifest.In(c.Req.App.Number).Get(v)
	if err != nil {
		return err
	}
	allowed := map[string]bool{}
	for i := range manifest.Functions {
		for _, name := range manifest.Functions[i].Roles {
			allowed[casefold.String(strings.TrimSpace(name))] = true
		}
	}
	if slices.ContainsFunc(names, func(name string) bool { return allowed[casefold.String(strings.TrimSpace(name))] }) {
		return fault.New(fault.Unauthorized, "only administrators may assign a role that a function allows, or a group that has such a role")
	}
	return nil
}
