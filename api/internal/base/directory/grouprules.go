package directory

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// A row-level rule that depends on the caller's groups is ineffective if any caller may join any
// group. An application therefore cannot have both such a rule and a permission that allows anyone
// to join. A request that would create this combination is rejected.

// PublicRoles returns the roles that any client can obtain.
func PublicRoles() []string { return []string{guestRole, defaultRole, anonymousRole} }

// CheckGroupRules returns an IllegalArgument error if the rules depend on group membership and the
// application allows any caller to join any group.
func (d *Directory) CheckGroupRules(ctx context.Context, app auth.Application, number entity.AppID, rules *entity.RowRules) error {
	if rules == nil {
		return nil
	}
	named, err := ReferencesGroups(rules)
	if err != nil {
		return err
	}
	if !named {
		return nil
	}
	return d.withView(ctx, number, func(v *storage.View) error {
		for _, role := range PublicRoles() {
			permission, err := storedJoinPermission(v, app, number, role, nil)
			if err != nil {
				return err
			}
			if permission != "" {
				return fault.New(fault.IllegalArgument, "cannot use ${groups} in a rule: permission post:%s of role %s lets anyone join any group", permission, role)
			}
		}
		return nil
	})
}

// CheckGrants validates permissions that are about to be granted to a role. It returns an
// IllegalArgument error if they would let any caller join any group while a row-level rule depends
// on groups.
func (d *Directory) CheckGrants(ctx context.Context, app auth.Application, number entity.AppID, role entity.ID, permissions []string) error {
	return d.withView(ctx, number, func(v *storage.View) error {
		for _, name := range PublicRoles() {
			e, ok, err := findBy(v, number, "roles", "name", name)
			if err != nil {
				return err
			}
			if ok && e.ID == role {
				return checkGrants(v, app, number, name, permissions)
			}
		}
		return nil
	})
}

// CheckRole is like [Directory.CheckGrants], but is used when a role is replaced. The permissions
// argument is the role's complete new list, so the role's stored permissions are ignored.
func (d *Directory) CheckRole(ctx context.Context, app auth.Application, number entity.AppID, role string, permissions []string) error {
	if !slices.Contains(PublicRoles(), role) {
		return nil
	}
	permission, err := joinPermission(app, role, nil, permissions)
	if err != nil {
		return err
	}
	if permission == "" {
		return nil
	}
	return d.withView(ctx, number, func(v *storage.View) error { return checkNoGroupRules(v, number, role, permission) })
}

func checkGrants(v *storage.View, app auth.Application, number entity.AppID, role string, permissions []string) error {
	permission, err := storedJoinPermission(v, app, number, role, permissions)
	if err != nil {
		return err
	}
	if permission == "" {
		return nil
	}
	return checkNoGroupRules(v, number, role, permission)
}

// checkNoGroupRules rejects a permission that lets any caller join any group, if any row-level rule
// in the application depends on groups.
func checkNoGroupRules(v *storage.View, number entity.AppID, role, permission string) error {
	all, err := storage.Collections(v, number)
	if err != nil {
		return wrapRead("read collections", err)
	}
	for i := range all {
		s, err := storage.ReadSettings(v, number, all[i].ID)
		if err != nil {
			return wrapRead("read settings of "+all[i].Name, err)
		}
		if named, err := ReferencesGroups(&s.Rules); err != nil {
			return err
		} else if named {
			return fault.New(fault.IllegalArgument, "cannot grant post:%s to role %s: anyone could join any group and bypass the rules of %s that use ${groups}",
				permission, role, all[i].Name)
		}
	}
	return nil
}

// ReferencesGroups reports whether any of the rules depends on groups that a caller can join.
func ReferencesGroups(rules *entity.RowRules) (bool, error) {
	for i := range rules {
		if rules[i].Tree == "" {
			continue
		}
		r, err := rule.Decode(rules[i].Tree)
		if err != nil {
			return false, err
		}
		if r.WithoutInherited().UsesJoinableGroups() {
			return true, nil
		}
	}
	return false, nil
}

// storedJoinPermission looks for a permission that lets anyone with the given role join any group.
// It searches the role's stored permissions and the additional permissions passed as the last
// argument. It returns the path pattern of the permission that it finds, or "" if there is none.
func storedJoinPermission(v *storage.View, app auth.Application, number entity.AppID, role string, more []string) (string, error) {
	e, ok, err := findBy(v, number, "roles", "name", role)
	if err != nil {
		return "", err
	}
	var held []*auth.Permission
	if ok {
		if held, err = permissionsOf(v, grantee{number, e.ID}); err != nil {
			return "", err
		}
	}
	return joinPermission(app, role, held, more)
}

// joinPermission is like storedJoinPermission, but considers only the given permissions and does
// not read storage.
func joinPermission(app auth.Application, role string, held []*auth.Permission, more []string) (string, error) {
	for _, text := range more {
		p, err := auth.ParsePermission(text)
		if err != nil {
			return "", err
		}
		held = append(held, p)
	}
	if len(held) == 0 {
		return "", nil
	}
	// Use random user and group IDs, so that only permissions that apply to every user and group
	// can match.
	user := entity.NewID()
	group := entity.NewID().String()
	principal := auth.Guest()
	if role != guestRole {
		principal = &auth.Principal{Kind: auth.AppUser, App: app.ID, ID: user}
	}
	access := principal.Permissions([]*auth.Set{auth.NewSet(held)})
	// Joining a group requires permission for both /groups/{group}/users/{user} and
	// /users/{user}/groups/{group}.
	path := []string{"groups", group, "users", user.String()}
	if !access.May(auth.Post, path) || !access.May(auth.Post, []string{"users", user.String(), "groups", group}) {
		return "", access.Err()
	}
	granting := access.GrantingPattern(auth.Post, path, auth.Literal(path))
	return granting, access.Err()
}

// CheckJoinable is like [Directory.CheckRole], but does not read storage. It checks the permissions
// of a role against the rules of the named collection.
func CheckJoinable(app auth.Application, role string, permissions []string, collection string, rules *entity.RowRules) error {
	named, err := ReferencesGroups(rules)
	if err != nil {
		return err
	}
	if !named || !slices.Contains(PublicRoles(), role) {
		return nil
	}
	permission, err := joinPermission(app, role, nil, permissions)
	if err != nil {
		return err
	}
	if permission != "" {
		return fault.New(fault.IllegalArgument, "rules of %s cannot use ${groups}: permission post:%s of role %s lets anyone join any group", collection, permission, role)
	}
	return nil
}
