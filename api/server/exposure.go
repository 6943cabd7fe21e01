package server

import (
	"log/slog"
	"net"
	"strings"

	"github.com/trellisdb/trellis/api/internal/usergrid/management"
)

// exposedAdminPasswordLength is the default minimum length of an administrator's password on a
// server that is reachable from other machines.
const exposedAdminPasswordLength = 8

// exposedBy returns the name of a setting that makes the server reachable from other machines. It
// returns "" if the server is reachable only over the loopback interface.
func (c *Config) exposedBy() string {
	clustered := len(c.Node.Secret) > 0 // Without a cluster secret, the node does not listen for other nodes.
	switch {
	case len(c.HTTPS.Domains) > 0:
		return "domain"
	case !IsLoopback(c.Addr):
		return "http-addr"
	case c.API.BaseURL != "":
		return "base-url"
	case len(c.API.TrustedProxies) > 0:
		return "trusted-proxies"
	case clustered && !IsLoopback(c.Node.ClusterAddr):
		return "cluster-addr"
	case clustered && !IsLoopback(c.Node.GossipAddr):
		return "gossip-addr"
	case c.MetricsAddr != "" && !IsLoopback(c.MetricsAddr):
		return "metrics-addr"
	}
	return ""
}

// applyExposedDefaults replaces Usergrid's permissive defaults with stricter ones if the server is
// reachable from other machines. It does not change settings that the operator has set explicitly.
func (c *Config) applyExposedDefaults() {
	if c.exposedBy() == "" {
		if len(c.Accounts.TemplateOrganizations) == 0 { // Functions can send any email anyway.
			c.Accounts.TemplateOrganizations = c.Functions.Organizations
		}
		c.Management.LocalSandboxes = !c.explicit["new-applications"]
		return
	}
	if !c.explicit["public-registration"] {
		c.Accounts.PublicRegistration = false
	}
	if !c.explicit["admin-password-min-length"] {
		c.Accounts.AdminPolicy.MinLength = exposedAdminPasswordLength
	}
}

// logExposure logs the effective values of the settings whose defaults depend on whether the server
// is reachable from other machines.
func (c *Config) logExposure(log *slog.Logger) {
	sandbox := "closed"
	switch {
	case c.Management.NewApplications == management.AccessOpen:
		sandbox = "open"
	case c.Management.LocalSandboxes:
		sandbox = "local"
	}
	log = log.With("part", "serve", "public-registration", c.Accounts.PublicRegistration, "new-applications", c.Management.NewApplications,
		"new-sandboxes", sandbox, "admin-password-min-length", c.Accounts.AdminPolicy.MinLength)
	if key := c.exposedBy(); key != "" {
		log.Info("server is exposed; using safe defaults for settings that are not set", "because", key)
		if sandbox == "open" {
			log.Warn("new-applications is open, so any guest can read and change every sandbox, and any user all data of an open application")
		}
	} else {
		log.Info("server listens on loopback only; using development defaults for settings that are not set")
	}
}

// IsLoopback reports whether a HOST:PORT is known to be a loopback address. It does not resolve
// host names.
func IsLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && (strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback())
}

// IsWildcard reports whether host refers to all addresses of the machine.
func IsWildcard(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }
