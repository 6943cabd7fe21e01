package storage

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// ReadSite returns an application's site, which is empty if none was ever deployed.
func ReadSite(r Reader, app entity.AppID) (s entity.Site, err error) {
	_, err = ReadModel(r, keys.Site(r.Partition(), app), &s)
	return s, err
}

// ReadSiteHostsHead returns the summary of the sites' host names. r must read the system partition.
func ReadSiteHostsHead(r Reader) (h entity.SiteHostsHead, err error) {
	_, err = ReadModel(r, keys.SiteHostsHead(), &h)
	return h, err
}

// ReadSiteHosts returns the approved and revoked host names of all sites. v must be a view of the
// system partition.
func ReadSiteHosts(v *View) (map[string]entity.SiteHost, error) {
	hosts := make(map[string]entity.SiteHost)
	lower, upper := keys.SiteHostRange()
	return hosts, v.Each(lower, upper, func(key, value []byte) error {
		var h entity.SiteHost
		err := entity.Decode(value, &h)
		hosts[keys.SiteHostName(key)] = h
		return err
	})
}
