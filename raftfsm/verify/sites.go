package verify

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// site checks that a site has its active release, and that each release has its blob.
func (c *checker) site(k, v []byte) error {
	var s entity.Site
	if entity.Decode(v, &s) != nil || !bytes.Equal(k, keys.Site(c.view.Partition(), c.app)) || len(s.Releases) > entity.MaxSiteReleases {
		c.problem(k, "malformed site record")
		return nil
	}
	if (s.Active != 0 || len(s.Releases) > 0) && s.Release(s.Active) == nil {
		c.problem(k, "active release %d of the site does not exist", s.Active)
	}
	for _, r := range s.Releases {
		b, known, err := storage.ReadBlob(c.view, c.app, r.Blob)
		if err != nil {
			return err
		}
		if !known || b.State != entity.BlobAttached || b.Owner != (entity.End{}) || b.Size < r.ManifestSize {
			c.problem(k, "release %d refers to blob %s, which is not attached to it", r.Number, r.Blob)
		}
	}
	return nil
}

// releaseBlob checks that an attached blob without an owning entity belongs to a release.
func (c *checker) releaseBlob(k []byte, id entity.ID) error {
	s, err := storage.ReadSite(c.view, c.app)
	if err == nil && !slices.ContainsFunc(s.Releases, func(r entity.SiteRelease) bool { return r.Blob == id }) {
		c.problem(k, "blob is not referenced by an entity or by a release of the site")
	}
	return err
}

// siteHost checks the record of a host name, or the count in the head of those records. A record
// may outlive its application.
func (c *checker) siteHost(k, v []byte) error {
	if !bytes.Equal(k, keys.SiteHostsHead()) {
		if entity.Decode(v, new(entity.SiteHost)) != nil || !bytes.HasPrefix(k, keys.SiteHostsHead()) {
			c.problem(k, "malformed host name record")
		}
		return nil
	}
	var head entity.SiteHostsHead
	if err := entity.Decode(v, &head); err != nil {
		return err
	}
	hosts, err := storage.ReadSiteHosts(c.view)
	if err == nil && uint64(len(hosts)) != head.Count {
		c.problem(k, "stored host name count is %d, but found %d", head.Count, len(hosts))
	}
	return err
}
