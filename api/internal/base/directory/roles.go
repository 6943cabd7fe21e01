package directory

import (
	"context"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Owned reports whether an application currently restricts its users to their own entities. The
// result can differ from app.Owned, which records the setting at the time the application was
// created.
func (d *Directory) Owned(ctx context.Context, app auth.Application, number entity.AppID) (owned bool, err error) {
	if err := d.Initialize(ctx, &app, number); err != nil {
		return false, err
	}
	err = d.withView(ctx, number, func(v *storage.View) error {
		f, _, err := tables.CollectionDefaults.In(number).Get(v)
		owned = !f.IsZero()
		return wrapRead("read collection defaults", err)
	})
	return owned, err
}

// Initialize stores an application's initial quota and default roles if the roles have never been
// created. It runs on the application's first request, so no request observes the application
// without them.
func (d *Directory) Initialize(ctx context.Context, app *auth.Application, number entity.AppID) error {
	if _, _, ok := d.seeded.get(number); ok {
		return nil
	}
	hasRoles, err := d.hasRoles(ctx, number)
	if err != nil {
		return err
	}
	if !hasRoles {
		if err := d.SeedRoles(ctx, *app, number); err != nil {
			return err
		}
	}
	d.seeded.put(number, struct{}{}, 0)
	return nil
}

// hasRoles reports whether an application's default roles have ever been created.
func (d *Directory) hasRoles(ctx context.Context, number entity.AppID) (has bool, err error) {
	err = d.withView(ctx, number, func(v *storage.View) (err error) {
		_, has, err = storage.ReadCollectionID(v, number, "roles")
		return wrapRead("read collection roles", err)
	})
	return has, err
}

// setInitialQuota enables counting for an application that has no roles yet, and gives it the quota
// of new applications.
func (d *Directory) setInitialQuota(ctx context.Context, number entity.AppID) error {
	hasRoles, err := d.hasRoles(ctx, number)
	if err == nil && !hasRoles {
		_, err = d.propose(ctx, number, command.SetQuota{Bytes: &d.cfg.NewApplicationQuota, Initial: true})
	}
	if fault.Is(err, fault.NotFound) {
		return nil // The application has been purged, which the creation of the roles reports.
	}
	return err
}

// SeedRoles stores an application's initial quota and creates its default roles. It has no effect
// if the roles have been created before.
func (d *Directory) SeedRoles(ctx context.Context, app auth.Application, number entity.AppID) error {
	if err := d.setInitialQuota(ctx, number); err != nil {
		return err
	}
	propose := func(op command.Op) error {
		_, err := d.propose(ctx, number, op)
		return err
	}
	if app.Owned {
		propose = configuring(propose, true)
	}
	return proposeSeedRoles(propose, app, command.SeedRoles{}, auth.DefaultRoles(app))
}

// ResetRoles creates any missing default roles and restores their default permissions, which depend
// on the application's current access mode. It does not remove permissions that were added to the
// roles.
func (d *Directory) ResetRoles(ctx context.Context, app auth.Application, number entity.AppID) error {
	// Retry a few times, because an attempt fails if the application's access mode changes
	// concurrently.
	const maxAttempts = 5
	for attempt := 1; ; attempt++ {
		var err error
		if app.Owned, err = d.Owned(ctx, app, number); err == nil {
			err = d.checkRoles(ctx, app, number, auth.DefaultRoles(app))
		}
		if err == nil {
			err = d.seed(ctx, app, number, command.SeedRoles{Reset: true}, auth.DefaultRoles(app))
		}
		if !fault.Is(err, fault.Conflict) || attempt == maxAttempts {
			return err
		}
	}
}

// SetAccess changes an application's access mode. If app.Owned is true, users are restricted to
// their own entities. SetAccess replaces the permissions of the guest and default roles, and
// updates the default settings for new collections. It calls propose to submit the command that
// makes these changes.
func (d *Directory) SetAccess(ctx context.Context, app auth.Application, number entity.AppID, propose func(command.Op) error) error {
	if err := d.Initialize(ctx, &app, number); err != nil {
		return err
	}
	roles := implicitRoles(app)
	if !app.Owned {
		if err := d.checkRoles(ctx, app, number, roles); err != nil {
			return err
		}
	}
	return proposeSeedRoles(configuring(propose, app.Owned), app, command.SeedRoles{Exact: true}, roles)
}

// RestrictRoles replaces the permissions of the guest and default roles with the permissions that
// restrict users to their own entities. The defaults for new collections are unchanged.
func (d *Directory) RestrictRoles(ctx context.Context, app auth.Application, number entity.AppID) error {
	owned, err := d.Owned(ctx, app, number)
	if err != nil {
		return err
	}
	app.Owned = true
	roles := implicitRoles(app)
	app.Owned = owned
	return d.seed(ctx, app, number, command.SeedRoles{Exact: true}, roles)
}

// implicitRoles returns the guest and default roles, which callers have without an explicit
// assignment.
func implicitRoles(app auth.Application) (roles []auth.Role) {
	for _, role := range auth.DefaultRoles(app) {
		if role.Name == guestRole || role.Name == defaultRole {
			roles = append(roles, role)
		}
	}
	return roles
}

// checkRoles returns an error if the new permissions of the given roles would let any caller join
// any group while a row-level rule depends on groups. See [Directory.CheckGrants].
func (d *Directory) checkRoles(ctx context.Context, app auth.Application, number entity.AppID, roles []auth.Role) error {
	return d.withView(ctx, number, func(v *storage.View) error {
		for _, role := range roles {
			if role.Name != guestRole && role.Name != defaultRole {
				continue
			}
			if err := checkGrants(v, app, number, role.Name, role.Permissions); err != nil {
				return err
			}
		}
		return nil
	})
}

func (d *Directory) seed(ctx context.Context, app auth.Application, number entity.AppID, op command.SeedRoles, roles []auth.Role) error {
	return proposeSeedRoles(func(op command.Op) error {
		_, err := d.propose(ctx, number, op)
		return err
	}, app, op, roles)
}

func proposeSeedRoles(propose func(command.Op) error, app auth.Application, op command.SeedRoles, roles []auth.Role) (err error) {
	if app.Owned {
		if op.CollectionDefaults, err = schema.OwnerDefaults(); err != nil {
			return err
		}
	}
	op.Rules = schema.Role.Type().Rules()
	now := time.Now().UnixMilli()
	for _, role := range roles {
		op.Roles = append(op.Roles, command.NewRole{
			Entity: command.NewEntity{ID: entity.NewID(), Created: now, Modified: now, JSON: roleJSON(role)}, Permissions: role.Permissions,
		})
	}
	err = propose(op)
	if fault.Is(err, fault.NotFound) { // The application was deleted and purged concurrently.
		err = fault.New(fault.OrganizationApplicationNotFound, "Could not find application")
	}
	return err
}

// roleJSON returns the stored properties of a default role.
func roleJSON(role auth.Role) []byte {
	name := jsontext.AppendString(nil, role.Name)
	title := jsontext.AppendString(nil, role.Title)
	return fmt.Appendf(nil, `{"name":%s,"roleName":%s,"title":%s,"inactivity":0}`, name, name, title)
}

// configuring returns a function that proposes an operation as part of a [command.Configure], which
// checks that the access mode suits the team settings. If nameKeys is set, the command also sets
// [entity.AppModel.NameKeys].
func configuring(propose func(command.Op) error, nameKeys bool) func(command.Op) error {
	return func(op command.Op) error {
		return propose(command.Configure{Before: []command.Op{op}, NameKeys: nameKeys})
	}
}

// SetRoles returns the command that creates the given roles if necessary, replaces their
// permissions, and sets the defaults for new collections according to app.Owned.
func SetRoles(app auth.Application, roles []auth.Role) (seed command.Op, err error) {
	err = proposeSeedRoles(func(op command.Op) error { seed = op; return nil }, app, command.SeedRoles{Exact: true}, roles)
	return seed, err
}
