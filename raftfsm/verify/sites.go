package verify

import (
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// site checks that a site has its active release, and that each release has its blob.
func (c *checker) site(k []byte, s *entity.Site) error {
	if len(s.Releases) > entity.MaxSiteReleases {
		c.problem(k, "malformed site record")
		return nil
	}
	if (s.Active != 0 || len(s.Releases) > 0) && s.Release(s.Active) == nil {
		c.problem(k, "active release %d of the site does not exist", s.Active)
	}
	for _, r := range s.Releases {
		b, known, err := tables.Blobs.In(c.app).Get(c.view, r.Blob)
		if err != nil {
			return err
		}
		attachedToSite := known && b.State == entity.BlobAttached && b.Owner == (entity.End{})
		if !attachedToSite || b.Size < r.ManifestSize {
			c.problem(k, "release %d refers to blob %s, which is not attached to it", r.Number, r.Blob)
		}
	}
	return nil
}

// releaseBlob checks that an attached blob without an owning entity belongs to a release.
func (c *checker) releaseBlob(k []byte, id entity.ID) error {
	site, _, err := tables.Site.In(c.app).Get(c.view)
	if err != nil {
		return err
	}
	staged, _, err := tables.StagedRelease.In(c.app).Get(c.view)
	if err != nil {
		return err
	}
	usesBlob := func(r entity.SiteRelease) bool { return r.Blob == id }
	if staged.Blob != id && !slices.ContainsFunc(site.Releases, usesBlob) {
		c.problem(k, "blob is not referenced by an entity or by a release of the site")
	}
	return nil
}

// siteHostsHead checks the count of host names. A host name may outlive its application.
func (c *checker) siteHostsHead(k []byte, head *entity.SiteHostsHead) error {
	hosts, err := tables.Keys(c.view, tables.SiteHosts)
	if err != nil {
		return err
	}
	if uint64(len(hosts)) != head.Count {
		c.problem(k, "stored host name count is %d, but found %d", head.Count, len(hosts))
	}
	return nil
}
