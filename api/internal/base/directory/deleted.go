package directory

import (
	"context"
	"slices"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// The server reserves some properties of an application's record for its own use. Clients can
// neither set nor read them.
const (
	// RestoreLock is the property that stores the hash of the password required to restore a
	// deleted application or organization.
	RestoreLock = "s:restore"

	serverPrefix = "s:"
)

// DeletedApplication is the record of a deleted application.
type DeletedApplication struct {
	Name string // "org/app", in lowercase
	Lock string // value of the RestoreLock property; empty if not set
}

// DeletedApplication returns a deleted application of an organization, or nil if there is no such
// application.
func (d *Directory) DeletedApplication(ctx context.Context, org, id entity.ID) (deleted *DeletedApplication, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		ids, err := tables.Keys(v, tables.OrgDeletedApps.Of(org))
		if err != nil {
			return wrapRead("list deleted applications of "+org.String(), err)
		}
		if !slices.Contains(ids, id) {
			return nil
		}
		e, ok, err := find(v, entity.Management, deletedName, id)
		if err != nil {
			return err
		}
		if !ok {
			return nil
		}
		record, err := parseRecord(&e)
		if err != nil {
			return err
		}
		deleted = &DeletedApplication{Name: casefold.String(text(record, "name")), Lock: text(record, RestoreLock)}
		return nil
	})
	return deleted, err
}

// isDeleted reports whether an organization's record is marked as deleted.
func isDeleted(e *entity.Entity) bool {
	_, deleted := jsontext.Find(e.JSON, command.DeletedAt)
	return deleted
}

// AnyOrganization is like [Directory.Organization], but also finds a deleted organization.
func (d *Directory) AnyOrganization(ctx context.Context, segment string) (org *Organization, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
		org, err = readAnyOrganization(v, segment)
		return err
	})
	if err != nil {
		return org, err
	}
	if org == nil {
		return nil, fault.New(fault.Management, "Could not find organization for ID: %s", clip(segment))
	}
	return org, nil
}

// DeletedOrganizationsOf returns the deleted organizations that an administrator belongs to. It
// examines at most limit memberships, and reports whether there are more. Only the ID and Name
// fields of the results are set.
func (d *Directory) DeletedOrganizationsOf(ctx context.Context, admin entity.ID, limit int) (list []*Organization, more bool, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		ids, err := organizationIDs(v, admin)
		if err != nil {
			return err
		}
		more = len(ids) > limit
		list, err = namedOrganizations(v, ids[:min(limit, len(ids))], true)
		return err
	})
	return list, more, err
}

// IsApplicationDeleted reports whether an application or its organization is deleted and not yet
// purged. It reads the local replica of the registry, so it needs no quorum.
func (d *Directory) IsApplicationDeleted(ctx context.Context, app entity.AppID) (bool, error) {
	ctx = entity.WithFreshness(ctx, entity.Freshness{Stale: true})
	var route tables.Route
	var known bool
	err := d.withView(ctx, entity.Management, func(v *storage.View) (err error) {
		route, known, err = tables.Routes.Get(v, app)
		return err
	})
	if err != nil {
		return false, err
	}
	if !known {
		return false, nil
	}
	if _, err = d.ApplicationByID(ctx, route.ID); fault.Is(err, fault.OrganizationApplicationNotFound) {
		return true, nil
	}
	return false, err
}

// ApplicationByNumber is like [Directory.ApplicationByID], but takes the application's number.
func (d *Directory) ApplicationByNumber(ctx context.Context, number entity.AppID) (*Application, error) {
	id, err := d.applicationIDByNumber(ctx, number)
	if err != nil {
		return nil, err
	}
	return d.ApplicationByID(ctx, id)
}

// namedOrganizations loads the organizations with the given IDs. If deleted is true, it returns
// only the deleted ones; otherwise it returns only the active ones. Only the ID and Name fields are
// set.
func namedOrganizations(v *storage.View, ids []entity.ID, deleted bool) (list []*Organization, err error) {
	for _, id := range ids {
		e, ok, err := find(v, entity.Management, organizationsName, id)
		if err != nil {
			return nil, err
		}
		if !ok || isDeleted(&e) != deleted {
			continue
		}
		name, err := recordName(&e)
		if err != nil {
			return nil, err
		}
		list = append(list, &Organization{ID: id, Name: name})
	}
	return list, nil
}
