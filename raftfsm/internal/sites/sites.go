package raftfsm

import (
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// changeSite applies an operation on the releases of a site. It must run inside
// [Machine.atomically].
func (m *Machine) changeSite(cmd *command.Command) (result, error) {
	site, err := storage.ReadSite(m.batch, cmd.App)
	if err != nil {
		return result{}, err
	}
	if _, deploys := cmd.Op.(command.DeploySite); !deploys && site.Active == 0 {
		return result{}, command.Reject(fault.EntityNotFound, "the application has no site")
	}
	switch op := cmd.Op.(type) {
	case command.DeploySite:
		err = m.deploySite(cmd.App, &site, &op)
	case command.RollBackSite:
		err = rollBackSite(&site, op.Release)
	case command.RemoveSite:
		err = m.removeSite(cmd.App, &site)
	}
	if err != nil {
		return result{}, err
	}
	m.putModel(keys.Site(m.cfg.Partition, cmd.App), &site)
	return result{Outcome: command.Outcome{Handled: int(site.Active)}}, nil // #nosec G115 -- counts deployments
}

func (m *Machine) deploySite(app entity.AppID, site *entity.Site, op *command.DeploySite) error {
	attach := command.AttachBlob{Blob: op.Blob, Whole: op.Whole, Data: op.Data}
	b, err := m.attachableBlob(app, &attach)
	if err != nil {
		return err
	}
	if op.ManifestSize == 0 || op.ManifestSize > b.Size {
		return command.Reject(fault.IllegalArgument, "manifest of a release must be 1 to %d bytes long (got %d)", b.Size, op.ManifestSize)
	}
	b.State = entity.BlobAttached // The blob of a release has no owning entity.
	if err := m.putAttachedBlob(app, &attach, &b); err != nil {
		return err
	}
	if len(site.Releases) >= entity.MaxSiteReleases {
		oldest := slices.IndexFunc(site.Releases, func(r entity.SiteRelease) bool { return r.Number != site.Active })
		if err := m.removeBlob(app, site.Releases[oldest].Blob); err != nil {
			return err
		}
		site.Releases = slices.Delete(site.Releases, oldest, oldest+1)
	}
	site.Last++
	site.Releases = append(site.Releases, entity.SiteRelease{
		Number: site.Last, Replaced: site.Active, Time: m.time, Blob: op.Blob, Files: op.Files, Size: op.Size, ManifestSize: op.ManifestSize,
	})
	site.Active, site.Previous = site.Last, site.Active
	return nil
}

func rollBackSite(site *entity.Site, number uint64) error {
	if active := site.Release(site.Active); number == 0 && active != nil {
		if number = active.Replaced; number == 0 {
			return command.Reject(fault.EntityNotFound, "release %d has no previous release", site.Active)
		}
	}
	if site.Release(number) == nil {
		return command.Reject(fault.EntityNotFound, "release %d not found; a site keeps %d releases", number, entity.MaxSiteReleases)
	}
	if number != site.Active {
		site.Active, site.Previous = number, site.Active
	}
	return nil
}

func (m *Machine) removeSite(app entity.AppID, site *entity.Site) error {
	for i := range site.Releases {
		if err := m.removeBlob(app, site.Releases[i].Blob); err != nil {
			return err
		}
	}
	*site = entity.Site{Last: site.Last}
	return nil
}

func (m *Machine) changeSiteHost(op *command.ChangeSiteHost) error {
	if op.Name == "" || len(op.Name) > entity.MaxHostName || op.Change < command.ApproveHost || op.Change > command.ForgetHost {
		return command.Reject(fault.IllegalArgument, "invalid change of host name %q", command.Excerpt(op.Name))
	}
	head, err := storage.ReadSiteHostsHead(m.batch)
	if err != nil {
		return err
	}
	var host entity.SiteHost
	key := keys.SiteHost(op.Name)
	known, err := storage.ReadModel(m.batch, key, &host)
	switch {
	case err != nil:
		return err
	case op.Change != command.ApproveHost && !known:
		return command.Reject(fault.EntityNotFound, "host name %s is not approved for any site", op.Name)
	case op.Change == command.ForgetHost:
		head.Count--
		m.batch.Delete(key)
	case op.Change == command.RevokeHost:
		m.putModel(key, &entity.SiteHost{Application: host.Application, Revoked: true, Modified: m.time})
	case known && host.Application != op.Application:
		return command.Reject(fault.Conflict, "host name %s belongs to application %s, whose scripts may remain in browsers; revoke and forget the name first", op.Name, host.Application)
	case !known && head.Count >= entity.MaxSiteHosts:
		return command.Reject(fault.Conflict, "too many host names (maximum %d); forget a revoked name", entity.MaxSiteHosts)
	default:
		if err := m.requireOwner(entity.Management, op.Application); err != nil {
			return err
		}
		if !known {
			head.Count++
		}
		m.putModel(key, &entity.SiteHost{Application: op.Application, Modified: m.time})
	}
	head.Generation++
	m.putModel(keys.SiteHostsHead(), &head)
	m.touched = append(m.touched, entity.Management)
	return nil
}
