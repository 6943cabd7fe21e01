package entity

import "github.com/trellisdb/trellis/storage/record"

// Site limits. They are not configurable, because all replicas must apply commands identically.
const (
	MaxSiteReleases = 5      // releases that an application keeps
	MaxSiteHosts    = 10_000 // approved and revoked host names of a cluster
	MaxHostName     = 253    // length of a host name, in bytes
)

// Site lists the releases of an application's static site. The record outlives the releases, so
// that release numbers are never reused.
type Site struct {
	Last     uint64        // number of the most recent upload
	Active   uint64        // number of the release that is served; 0 if there are no releases
	Previous uint64        // number of the release that was served before Active, or 0
	Releases []SiteRelease // in ascending order of their numbers
}

// SiteRelease describes one deployment of a site. Its blob contains the files, followed by their
// manifest.
type SiteRelease struct {
	Number       uint64
	Replaced     uint64 // number of the release that was active before the deployment, or 0
	Time         int64  // time of the deployment, in Unix milliseconds
	Blob         ID
	Files        uint64 // number of files
	Size         uint64 // total uncompressed size of the files, in bytes
	ManifestSize uint64 // in bytes
}

// Release returns the release with the given number, or nil if the site does not have it.
func (s *Site) Release(number uint64) *SiteRelease {
	for i := range s.Releases {
		if s.Releases[i].Number == number {
			return &s.Releases[i]
		}
	}
	return nil
}

// Fields implements [record.Record].
func (s *Site) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&s.Last, &s.Active, &s.Previous)
	for i := range record.List(c, &s.Releases, len(ID{})) {
		s.Releases[i].Fields(c)
	}
}

// Fields implements [record.Record].
func (r *SiteRelease) Fields(c *record.Codec) {
	c.Fixed(r.Blob[:])
	c.Uvarint(&r.Number, &r.Replaced, &r.Files, &r.Size, &r.ManifestSize)
	c.Varint(&r.Time)
}

// SiteHost records that a host name was approved for an application's site. A revoked name keeps
// its record, because browsers may still run the site's service worker in that origin.
type SiteHost struct {
	Application ID
	Revoked     bool
	Modified    int64 // time of the approval or revocation, in Unix milliseconds
}

// Fields implements [record.Record].
func (h *SiteHost) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(h.Application[:])
	c.Flags(&h.Revoked)
	c.Varint(&h.Modified)
}

// SiteHostsHead summarizes the [SiteHost] records of a cluster.
type SiteHostsHead struct {
	Generation uint64 // increases whenever a record changes
	Count      uint64 // number of records
}

// Fields implements [record.Record].
func (h *SiteHostsHead) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&h.Generation, &h.Count)
}
