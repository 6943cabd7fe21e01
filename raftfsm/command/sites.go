package command

import "github.com/trellisdb/trellis/storage/entity"

// DeploySite adds a release to an application's site and activates it. If the site then has more
// than [entity.MaxSiteReleases] releases, it removes the oldest one other than the release that was
// active. Outcome.Handled is the number of the new release.
//
// Blob, Whole and Data have the same meaning, and cause the same rejections, as in [AttachBlob].
type DeploySite struct {
	Blob                      entity.ID
	Whole                     bool
	Data                      []byte
	Files, Size, ManifestSize uint64 // see [entity.SiteRelease]
	// Staged stores the release without adding it to the site, and removes any other staged release.
	// A [RollBackSite] with its number adds and activates it.
	Staged bool
}

func (o DeploySite) kind() Kind {
	if o.Staged {
		return KindStageSite
	}
	return KindDeploySite
}

func (o DeploySite) fields(c *codec) Op {
	c.Fixed(o.Blob[:])
	c.Bool(&o.Whole)
	c.Bytes(&o.Data)
	c.Uvarint(&o.Files, &o.Size, &o.ManifestSize)
	return o
}

// RollBackSite activates a stored or staged release of a site. If Release is 0, it selects the
// release that the deployment of the active one replaced. Outcome.Handled is the number of the
// selected release. The command is rejected with EntityNotFound if there is no such release.
type RollBackSite struct{ Release uint64 }

func (RollBackSite) kind() Kind { return KindRollBackSite }

func (o RollBackSite) fields(c *codec) Op {
	c.Uvarint(&o.Release)
	return o
}

// RemoveSite removes all releases of an application's site. It is rejected with EntityNotFound if
// there are none.
type RemoveSite struct{}

func (RemoveSite) kind() Kind { return KindRemoveSite }

func (o RemoveSite) fields(*codec) Op { return o }

// HostChange selects the effect of a [ChangeSiteHost].
type HostChange byte

// The values are stored in the log.
const (
	ApproveHost HostChange = 1 // serve the site of an application on the name
	RevokeHost  HostChange = 2 // serve nothing on the name
	ForgetHost  HostChange = 3 // delete the name's record
)

// ChangeSiteHost approves, revokes or forgets the host name of a site. An approval is rejected with
// Conflict if the name has a record for another application, or if the cluster has
// [entity.MaxSiteHosts] records. The other changes are rejected with EntityNotFound if the name has
// no record.
type ChangeSiteHost struct {
	Change      HostChange
	Name        string    // in lowercase ASCII, without a port or a trailing dot
	Application entity.ID // used only by ApproveHost
}

func (ChangeSiteHost) kind() Kind { return KindChangeSiteHost }

func (o ChangeSiteHost) fields(c *codec) Op {
	c.Byte((*byte)(&o.Change))
	c.Text(&o.Name)
	c.Fixed(o.Application[:])
	return o
}
