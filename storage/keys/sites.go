package keys

import "github.com/trellisdb/trellis/storage/entity"

// Key kinds for static sites.
const (
	KindSite     = 'w' // value: entity.Site
	KindSiteHost = 'x' // key: host name; value: entity.SiteHost (management application only)
)

// Site returns the key of an application's [entity.Site].
func Site(p entity.Partition, app entity.AppID) []byte { return appendApp(nil, p, app, KindSite) }

// SiteHostsHead returns the key of the cluster's [entity.SiteHostsHead].
func SiteHostsHead() []byte { return appendApp(nil, entity.System, entity.Management, KindSiteHost) }

// SiteHost returns the key of a host name's [entity.SiteHost]. The name must not be empty.
func SiteHost(name string) []byte { return append(SiteHostsHead(), name...) }

// SiteHostRange returns the range of all [SiteHost] keys.
func SiteHostRange() (lower, upper []byte) {
	return append(SiteHostsHead(), 0), Successor(SiteHostsHead())
}

// SiteHostName returns the host name in a key of kind [KindSiteHost].
func SiteHostName(k []byte) string { return string(k[9:]) }
