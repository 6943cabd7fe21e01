package directory

import (
	"context"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file limits the unrestricted access that no administrator has chosen to local callers; see
// docs/design/access-control.md#access-that-nobody-chose.

// OpenChosen is the property of an application's record that is true if an administrator or the
// operator has chosen the access mode "open".
const OpenChosen = serverPrefix + "access.open"

// AllApplicationsEntry is the entry of [Config.OpenApplications] that matches every application.
const AllApplicationsEntry = "*"

// SetOpenChosen adds the change of [OpenChosen] to a patch for an application's record.
func (f Fields) SetOpenChosen(chosen bool) {
	f[OpenChosen] = []byte("null")
	if chosen {
		f.Set(OpenChosen, true)
	}
}

// RecordOpenChoice returns the command of the registry that sets or removes [OpenChosen].
func RecordOpenChoice(app entity.ID, chosen bool) command.Op {
	patch := Fields{}
	patch.SetOpenChosen(chosen)
	return command.UpdateEntity{Rules: command.Applications(), Target: command.Target{ID: app}, Patch: patch.JSON()}
}

// IsApplicationEntry reports whether text is a valid entry of [Config.OpenApplications].
func IsApplicationEntry(text string) bool {
	_, isID := entity.ParseID(text)
	org, app, _ := strings.Cut(text, "/")
	isName := org != "" && app != "" && !strings.ContainsAny(app, "/*")
	return isID || isName || text == AllApplicationsEntry
}

// MayStayOpen reports whether an administrator or the server's settings allow an application to be
// open to all callers. It reads no data.
func (d *Directory) MayStayOpen(app *wire.Application) bool {
	return app.OpenChosen || slices.ContainsFunc(d.cfg.OpenApplications, func(entry string) bool {
		if org, name, isName := strings.Cut(entry, "/"); isName {
			return casefold.String(org) == app.OrganizationName && casefold.String(name) == app.Name
		}
		id, _ := entity.ParseID(entry)
		return id == app.ID || entry == AllApplicationsEntry
	})
}

// UnknownOpenApplications returns the entries of [Config.OpenApplications] that certainly name no
// application.
func (d *Directory) UnknownOpenApplications(ctx context.Context) (entries []string) {
	for _, entry := range d.cfg.OpenApplications {
		org, name, isName := strings.Cut(entry, "/")
		if !isName {
			continue
		}
		if _, err := d.Application(ctx, org, name); fault.Is(err, fault.OrganizationApplicationNotFound) {
			entries = append(entries, entry)
		}
	}
	return entries
}

// IsOpenByDefault reports whether an application's guests or users have the unrestricted access of
// the mode "open", although [Directory.MayStayOpen] is false.
func (d *Directory) IsOpenByDefault(ctx context.Context, app *wire.Application) (open bool, err error) {
	if d.MayStayOpen(app) {
		return false, nil
	}
	err = d.withView(ctx, app.Number, func(v *storage.View) error {
		_, initialized, err := storage.ReadCollectionID(v, app.Number, "roles")
		if err != nil {
			return wrapRead("read collection roles", err)
		}
		if !initialized {
			open = !app.Owned
			return nil
		}
		_, owned, err := tables.CollectionDefaults.In(app.Number).Get(v)
		if err != nil || owned {
			return wrapRead("read collection defaults", err)
		}
		open, err = hasOpenPermission(v, app.Number)
		return err
	})
	return open, err
}

// hasOpenPermission reports whether the role guest or default has the unrestricted permission of
// [auth.DefaultRoles].
func hasOpenPermission(v *storage.View, app entity.AppID) (bool, error) {
	for _, name := range []string{defaultRole, guestRole} {
		role, exists, err := findBy(v, app, "roles", "name", name)
		if err != nil {
			return false, err
		}
		if !exists {
			continue
		}
		for _, permission := range []string{auth.UserEverything, auth.OpenEverything} {
			granted, err := tables.Grants.In(app).Of(role.ID).Has(v, permission)
			if err != nil || granted {
				return granted, wrapRead("read permissions", err)
			}
		}
	}
	return false, nil
}

// CheckOpenAccess returns a ForbiddenOperation error if p is a guest or a user, the application
// [Directory.IsOpenByDefault], and isLocal returns false.
func (d *Directory) CheckOpenAccess(ctx context.Context, p *auth.Principal, app *wire.Application, isLocal func() bool) error {
	if app.OpenChosen || (p.Kind != auth.Anonymous && p.Kind != auth.AppUser) {
		return nil
	}
	if err := d.Initialize(ctx, &app.Application, app.Number); err != nil {
		return err
	}
	unrestricted, err := d.isUnrestricted(ctx, app.Number)
	if err != nil {
		return err
	}
	if !unrestricted || isLocal() {
		return nil
	}
	open, err := d.IsOpenByDefault(ctx, app)
	if err != nil {
		return err
	}
	if !open || !d.cfg.RecordsOpenChoice() {
		return nil
	}
	return fault.New(fault.ForbiddenOperation, "application %[1]s/%[2]s is open by default, so only programs and pages on the machine of a loopback "+
		`server may use it; an administrator must set its access to "owner" or "open" with PUT /management/orgs/%[1]s/apps/%[2]s/access`,
		app.OrganizationName, app.Name)
}

// isUnrestricted returns the result of [hasOpenPermission], which is cached like the permissions.
func (d *Directory) isUnrestricted(ctx context.Context, app entity.AppID) (unrestricted bool, err error) {
	version, err := d.cluster.Version(ctx, app)
	if err != nil {
		return false, err
	}
	if cached, at, ok := d.unrestricted.get(app); ok && at == version.Grants {
		return cached, nil
	}
	err = d.withView(ctx, app, func(v *storage.View) (err error) {
		unrestricted, err = hasOpenPermission(v, app)
		return err
	})
	if err == nil {
		d.unrestricted.put(app, unrestricted, version.Grants)
	}
	return unrestricted, err
}
