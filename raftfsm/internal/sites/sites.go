// Package sites applies the commands that change the releases and host names of static sites.
package sites

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// activeSite reads the application's site. It rejects the command if no release is active.
func activeSite(tx *txn.Tx) (entity.Site, error) {
	site, _, err := tables.Site.In(tx.App).Get(tx.Batch)
	if err != nil {
		return site, err
	}
	if site.Active == 0 {
		return site, command.Reject(fault.EntityNotFound, "the application has no site")
	}
	return site, nil
}

// store writes a site and returns a result with the number of its active release.
func store(tx *txn.Tx, site *entity.Site) txn.Result {
	tables.Site.In(tx.App).Put(tx.Batch, *site)
	return txn.Result{Outcome: command.Outcome{Handled: int(site.Active)}} // #nosec G115 -- counts deployments
}

// Deploy applies a [command.DeploySite].
func Deploy(tx *txn.Tx, op *command.DeploySite) (txn.Result, error) {
	site, _, err := tables.Site.In(tx.App).Get(tx.Batch)
	if err != nil {
		return txn.Result{}, err
	}
	attach := command.AttachBlob{Blob: op.Blob, Whole: op.Whole, Data: op.Data}
	b, err := blobs.Attachable(tx, &attach)
	if err != nil {
		return txn.Result{}, err
	}
	if op.ManifestSize == 0 || op.ManifestSize > b.Size {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "manifest of a release must be 1 to %d bytes long (got %d)", b.Size, op.ManifestSize)
	}
	b.State = entity.BlobAttached // The blob of a release has no owning entity.
	if err := blobs.PutAttached(tx, &attach, &b); err != nil {
		return txn.Result{}, err
	}
	site.Last++
	r := entity.SiteRelease{Number: site.Last, Blob: op.Blob, Files: op.Files, Size: op.Size, ManifestSize: op.ManifestSize}
	if !op.Staged {
		return addRelease(tx, &site, r)
	}
	if err := removeStaged(tx); err != nil {
		return txn.Result{}, err
	}
	tables.StagedRelease.In(tx.App).Put(tx.Batch, r)
	tables.Site.In(tx.App).Put(tx.Batch, site)
	return txn.Result{Outcome: command.Outcome{Handled: int(r.Number)}}, nil // #nosec G115 -- counts uploads
}

// addRelease adds a release to a site and activates it.
func addRelease(tx *txn.Tx, site *entity.Site, r entity.SiteRelease) (txn.Result, error) {
	if len(site.Releases) >= entity.MaxSiteReleases {
		oldest := slices.IndexFunc(site.Releases, func(r entity.SiteRelease) bool { return r.Number != site.Active })
		if err := blobs.Remove(tx, site.Releases[oldest].Blob); err != nil {
			return txn.Result{}, err
		}
		site.Releases = slices.Delete(site.Releases, oldest, oldest+1)
	}
	r.Replaced, r.Time = site.Active, tx.Time
	site.Releases = append(site.Releases, r)
	slices.SortFunc(site.Releases, func(a, b entity.SiteRelease) int { return cmp.Compare(a.Number, b.Number) })
	site.Active, site.Previous = r.Number, site.Active
	return store(tx, site), nil
}

// stagedRelease returns the staged release, if there is one. The read is not metered, because
// protocol 13 fixes the price of the commands that call it.
func stagedRelease(tx *txn.Tx) (entity.SiteRelease, bool, error) {
	return tables.StagedRelease.In(tx.App).Get(tx.Unmetered)
}

func removeStaged(tx *txn.Tx) error {
	staged, found, err := stagedRelease(tx)
	if !found {
		return err
	}
	tables.StagedRelease.In(tx.App).Delete(tx.Batch)
	return blobs.Remove(tx, staged.Blob)
}

// RollBack applies a [command.RollBackSite].
func RollBack(tx *txn.Tx, op *command.RollBackSite) (txn.Result, error) {
	staged, found, err := stagedRelease(tx)
	if err != nil {
		return txn.Result{}, err
	}
	if found && staged.Number == op.Release {
		site, _, err := tables.Site.In(tx.App).Get(tx.Batch)
		if err != nil {
			return txn.Result{}, err
		}
		tables.StagedRelease.In(tx.App).Delete(tx.Batch)
		return addRelease(tx, &site, staged)
	}
	site, err := activeSite(tx)
	if err != nil {
		return txn.Result{}, err
	}
	number := op.Release
	if active := site.Release(site.Active); number == 0 && active != nil {
		number = active.Replaced
		if number == 0 {
			return txn.Result{}, command.Reject(fault.EntityNotFound, "release %d has no previous release", site.Active)
		}
	}
	if site.Release(number) == nil {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "release %d not found; a site keeps %d releases", number, entity.MaxSiteReleases)
	}
	if number != site.Active {
		site.Active, site.Previous = number, site.Active
	}
	return store(tx, &site), nil
}

// Remove applies a [command.RemoveSite].
func Remove(tx *txn.Tx, _ *command.RemoveSite) (txn.Result, error) {
	site, err := activeSite(tx)
	if err != nil {
		return txn.Result{}, err
	}
	for i := range site.Releases {
		if err := blobs.Remove(tx, site.Releases[i].Blob); err != nil {
			return txn.Result{}, err
		}
	}
	return store(tx, &entity.Site{Last: site.Last}), removeStaged(tx)
}

// ChangeHost applies a [command.ChangeSiteHost].
func ChangeHost(tx *txn.Tx, op *command.ChangeSiteHost) (txn.Result, error) {
	validName := op.Name != "" && len(op.Name) <= entity.MaxHostName
	validChange := op.Change >= command.ApproveHost && op.Change <= command.ForgetHost
	if !validName || !validChange {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "invalid change of host name %q", command.Excerpt(op.Name))
	}
	head, _, err := tables.SiteHostsHead.Get(tx.Batch)
	if err != nil {
		return txn.Result{}, err
	}
	host, known, err := tables.SiteHosts.Get(tx.Batch, op.Name)
	switch {
	case err != nil:
		return txn.Result{}, err
	case op.Change != command.ApproveHost && !known:
		return txn.Result{}, command.Reject(fault.EntityNotFound, "host name %s is not approved for any site", op.Name)
	case op.Change == command.ForgetHost:
		head.Count--
		tables.SiteHosts.Delete(tx.Batch, op.Name)
	case op.Change == command.RevokeHost:
		tables.SiteHosts.Put(tx.Batch, op.Name, entity.SiteHost{Application: host.Application, Revoked: true, Modified: tx.Time})
	case known && host.Application != op.Application:
		return txn.Result{}, command.Reject(fault.Conflict, "host name %s belongs to application %s, whose scripts may remain in browsers; revoke and forget the name first", op.Name, host.Application)
	case !known && head.Count >= entity.MaxSiteHosts:
		return txn.Result{}, command.Reject(fault.Conflict, "too many host names (maximum %d); forget a revoked name", entity.MaxSiteHosts)
	default:
		if err := tx.RequireEntity(op.Application); err != nil {
			return txn.Result{}, err
		}
		if !known {
			head.Count++
		}
		tables.SiteHosts.Put(tx.Batch, op.Name, entity.SiteHost{Application: op.Application, Modified: tx.Time})
	}
	head.Generation++
	tables.SiteHostsHead.Put(tx.Batch, head)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}
