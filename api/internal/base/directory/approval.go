package directory

import (
	"context"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// CreatedBySuperuser is the field that is true in the record of an organization that the superuser
// has created, for example with the setup link. Releases before 0.3.1 do not set it.
const CreatedBySuperuser = "createdBySuperuser"

// IsApproved reports whether the operator has approved an application's organization for a feature.
// listed holds the names and UUIDs in the feature's setting, or "*" for all organizations.
//
// On an exposed server, the first organization is approved if listed is empty. On a loopback
// server, the first organization is approved in addition to the listed ones, but only if the
// superuser has created it, because any client can register there, even through a proxy.
func (d *Directory) IsApproved(ctx context.Context, listed []string, app *wire.Application) (bool, error) {
	isListed := slices.ContainsFunc(listed, func(org string) bool {
		return org == "*" || casefold.Equal(org, app.OrganizationName) || strings.EqualFold(org, app.Organization.String())
	})
	if isListed || (len(listed) > 0 && !d.cfg.Loopback) {
		return isListed, nil
	}
	first, err := d.firstOrganization(ctx)
	if err != nil {
		return false, err
	}
	if first == nil {
		return false, nil
	}
	return first.id == app.Organization && (first.bySuperuser || !d.cfg.Loopback), nil
}

// organizationOrigin records how an organization was created. It never changes.
type organizationOrigin struct {
	id          entity.ID
	bySuperuser bool
}

// firstOrganization returns the first organization that the cluster created. It returns nil if
// there is none, and may return nil if it has been purged. No other organization takes its place.
func (d *Directory) firstOrganization(ctx context.Context) (*organizationOrigin, error) {
	if first, ok := d.first.Load().(*organizationOrigin); ok {
		return first, nil
	}
	err := d.withView(ctx, entity.Management, func(v *storage.View) error {
		c, ok, err := storage.ReadCollectionID(v, entity.Management, organizationsName)
		if err != nil {
			return wrapRead("read the first organization", err)
		}
		if !ok {
			return nil
		}
		e, ok, err := storage.ReadEntity(v, entity.Management, c, 1)
		if err != nil {
			return wrapRead("read the first organization", err)
		}
		if !ok {
			return nil
		}
		record, err := parseRecord(&e)
		if err == nil {
			d.first.Store(&organizationOrigin{id: e.ID, bySuperuser: flag(record, CreatedBySuperuser, false)})
		}
		return err
	})
	first, _ := d.first.Load().(*organizationOrigin)
	return first, err
}
