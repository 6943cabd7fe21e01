package directory

import (
	"context"
	"encoding/base64"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	maxReportedName = 256  // length in bytes at which a name in a grant or warning is truncated
	maxRuleWarnings = 1000 // maximum number of warnings about missing rules
)

// UnrestrictedCallers reports which kinds of callers have unrestricted access to an application
// through the guest and default roles. The result contains "guests", "users", both or neither.
func (d *Directory) UnrestrictedCallers(ctx context.Context, app entity.AppID) ([]string, error) {
	open := []string{}
	err := d.withView(ctx, app, func(v *storage.View) error {
		for _, caller := range [...]struct{ name, role string }{{"guests", guestRole}, {"users", defaultRole}} {
			e, ok, err := findBy(v, app, "roles", "name", caller.role)
			if err != nil {
				return err
			}
			if !ok {
				continue
			}
			list, err := permissionsOf(v, grantee{app, e.ID})
			if err != nil {
				return err
			}
			if len(list) > 0 && auth.NewSet(list).Everything() {
				open = append(open, caller.name)
			}
		}
		return nil
	})
	return open, err
}

// AuditRules returns the names of the data collections that have no row-level read rule, and a
// warning for each update or delete rule that is missing from a collection with other rules.
func (d *Directory) AuditRules(ctx context.Context, app entity.AppID) (names, warnings []string, err error) {
	names = []string{}
	err = d.withView(ctx, app, func(v *storage.View) error {
		all, err := storage.Collections(v, app)
		if err != nil {
			return wrapRead("read collections", err)
		}
		renames, err := v.Renames(app)
		if err != nil {
			return wrapRead("read renames", err)
		}
		for i := range all {
			if renames.IsBuiltIn(all[i].Name) {
				continue
			}
			s, err := storage.ReadSettings(v, app, all[i].ID)
			if err != nil {
				return wrapRead("read settings of "+all[i].Name, err)
			}
			if s.Rules[entity.RuleRead].Tree == "" {
				names = append(names, all[i].Name)
			}
			for _, warning := range schema.OpenRuleWarnings(&s.Rules) {
				if len(warnings) < maxRuleWarnings {
					warnings = append(warnings, "collection "+fault.Ellipsize(all[i].Name, maxReportedName)+": "+warning)
				} else if len(warnings) == maxRuleWarnings {
					warnings = append(warnings, "further warnings about missing rules are omitted")
				}
			}
		}
		return nil
	})
	return names, warnings, err
}

// Grant is a permission or role assigned to a specific user or group, in addition to the
// permissions that all users have, or a permission of the role that anonymous users hold.
type Grant struct {
	Type       string `json:"type" enum:"user,group,role"`
	UUID       string `json:"uuid"`
	Name       string `json:"name" doc:"username, path of a group, or anonymous"`
	Permission string `json:"permission,omitempty"`
	Role       string `json:"role,omitempty"`

	collection  string // "users", "groups" or "roles"
	owner, role entity.ID
}

// Grants returns one page of the permissions and roles assigned to users and groups, with at most
// limit entries. It also returns the cursor for the next page, or "" after the last page. The last
// page may be empty. Grants returns an IllegalArgument error if cursor is invalid.
func (d *Directory) Grants(ctx context.Context, app entity.AppID, cursor string, limit int) (list []Grant, next string, err error) {
	err = d.withView(ctx, app, func(v *storage.View) error {
		w := &grantWalk{view: v, app: app, limit: limit, list: []Grant{}}
		roles, _, err := storage.ReadCollectionID(v, app, "roles")
		if err == nil {
			w.verb, _, err = storage.VerbID(v, app, entity.VerbRoles)
		}
		if err != nil {
			return wrapRead("read roles", err)
		}
		// The listing scans two key ranges: first the permissions, then the role memberships. The
		// cursor encodes a key in one of these ranges.
		parts := [...]struct {
			lower, upper []byte
			visit        func(key []byte) error
		}{{visit: w.permission}, {visit: w.membership}}
		parts[0].lower, parts[0].upper = tables.Grants.In(app).Range(v.Partition())
		parts[1].lower, parts[1].upper = keys.EndsRange(v.Partition(), app, keys.Inbound, roles)
		after, err := afterCursor(v.Partition(), app, cursor)
		if err != nil {
			return err
		}
		for _, part := range parts {
			lower, upper := part.lower, part.upper
			if after != nil && keys.KindOf(after) != keys.KindOf(lower) {
				continue
			}
			if string(after) > string(lower) {
				lower = after
			}
			after = nil
			if err := w.scan(lower, upper, part.visit); err != nil {
				return err
			}
			if w.last != nil {
				break
			}
		}
		list = w.list
		if w.last != nil {
			next = base64.RawURLEncoding.EncodeToString(w.last[8:])
		}
		return nil
	})
	return list, next, err
}

// afterCursor returns the first key after the key encoded in cursor, or nil if cursor is empty.
func afterCursor(p entity.Partition, app entity.AppID, cursor string) ([]byte, error) {
	if cursor == "" {
		return nil, nil
	}
	rest, err := base64.RawURLEncoding.DecodeString(cursor)
	lower, _ := keys.AppRange(p, app)
	key := slices.Concat(lower, rest)
	isGrant := tables.Find(key) == tables.Grants.Schema
	direction, _, _, _, _, isEdge := keys.DecodeEdge(key)
	isInboundEdge := isEdge && direction == keys.Inbound
	isValid := err == nil && (isGrant || isInboundEdge)
	if !isValid {
		return nil, fault.New(fault.IllegalArgument, "invalid cursor for this listing")
	}
	return append(key, 0), nil
}

// grantWalk collects a page of grants.
type grantWalk struct {
	view  *storage.View
	app   entity.AppID
	verb  entity.VerbID // verb that connects users and groups to their roles
	limit int

	list  []Grant
	last  []byte // key of the last grant, set when the page is full
	owner entity.ID
	// ownerGrant caches the type and name of the entity identified by w.owner. Its Type is empty if
	// that entity is a role other than anonymous.
	ownerGrant Grant
	role       entity.End // most recently visited role
	roleID     entity.ID
	name       string // name of the most recently visited role; empty if it has been deleted
}

// scan calls visit for each key in a range until the page is full.
func (w *grantWalk) scan(lower, upper []byte, visit func(key []byte) error) (err error) {
	if string(lower) >= string(upper) {
		return nil
	}
	it, err := w.view.Scan(lower, upper)
	if err != nil {
		return wrapRead("read grants", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		before := len(w.list)
		if err := visit(it.Key()); err != nil {
			return err
		}
		if len(w.list) > before && len(w.list) == w.limit {
			w.last = append([]byte(nil), it.Key()...)
			return nil
		}
	}
	return wrapRead("read grants", it.Err())
}

// permission adds the permission stored at key to the page, if it belongs to a user, a group or the
// role anonymous.
func (w *grantWalk) permission(key []byte) error {
	owner, permission, _, err := tables.DecodeGrouped(tables.Grants.In(w.app), key, nil)
	if err != nil {
		return err
	}
	if owner != w.owner {
		w.owner, w.ownerGrant = owner, Grant{}
		for _, collection := range [...]string{"users", "groups", "roles"} {
			e, found, err := find(w.view, w.app, collection, owner)
			if err != nil {
				return err
			}
			if found {
				if w.ownerGrant, err = grantFor(collection, &e); err != nil {
					return err
				}
			}
		}
		if w.ownerGrant.Type == schema.Role.Type().Name && !casefold.Equal(w.ownerGrant.Name, anonymousRole) {
			w.ownerGrant = Grant{}
		}
	}
	if w.ownerGrant.Type != "" {
		g := w.ownerGrant
		g.Permission = permission
		w.list = append(w.list, g)
	}
	return nil
}

// membership adds the role assignment stored at key to the page.
func (w *grantWalk) membership(key []byte) error {
	_, role, verb, _, far, ok := keys.DecodeEdge(key)
	if !ok {
		return fault.New(fault.Corrupt, "malformed edge key %x", key)
	}
	if verb != w.verb {
		return nil
	}
	if role != w.role {
		e, found, err := storage.ReadEntity(w.view, w.app, role.Collection, role.Seq)
		if err != nil {
			return wrapRead("read role", err)
		}
		w.role, w.name = role, ""
		w.roleID = e.ID
		if found {
			record, err := parseRecord(&e)
			if err != nil {
				return err
			}
			w.name = fault.Ellipsize(text(record, "name"), maxReportedName)
		}
	}
	e, found, err := storage.ReadEntity(w.view, w.app, far.Collection, far.Seq)
	if err != nil {
		return wrapRead("read role member", err)
	}
	// The role or its member was deleted, so skip the edge between them. A background task will
	// remove it.
	if !found || w.name == "" {
		return nil
	}
	collection, _, err := storage.CollectionName(w.view, w.app, far.Collection)
	if err != nil {
		return wrapRead("read collection", err)
	}
	g, err := grantFor(collection, &e)
	if err == nil {
		g.Role = w.name
		g.role = w.roleID
		w.list = append(w.list, g)
	}
	return err
}

// grantFor returns a Grant that identifies the user, group or role e.
func grantFor(collection string, e *entity.Entity) (Grant, error) {
	record, err := parseRecord(e)
	if err != nil {
		return Grant{}, err
	}
	typ := schema.Default(collection)
	name := fault.Ellipsize(text(record, typ.Aliases[0]), maxReportedName)
	return Grant{Type: typ.Name, UUID: e.ID.String(), Name: name, collection: collection, owner: e.ID}, nil
}
