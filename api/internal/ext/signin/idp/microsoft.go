package idp

import (
	"net/url"
	"slices"
	"strings"
)

// microsoftHosts returns the hosts of the issuers of Microsoft Entra ID. An entry that starts with
// a dot matches all subdomains.
func microsoftHosts() []string {
	return []string{"login.microsoftonline.com", "login.microsoftonline.us", "sts.windows.net", ".ciamlogin.com"}
}

// isHostedBy reports whether an issuer is on one of the hosts, which have the format of
// [microsoftHosts].
func isHostedBy(issuer string, hosts []string) bool {
	u, err := url.Parse(issuer)
	if err != nil {
		return false
	}
	return slices.ContainsFunc(hosts, func(host string) bool {
		return u.Host == host || (strings.HasPrefix(host, ".") && strings.HasSuffix(u.Host, host))
	})
}

// hasVerifiedDomain reports whether Microsoft has verified the owner of the domain of the address
// in an ID token. Microsoft never sends email_verified. It sends the optional claim xms_edov
// instead, which has no defined meaning for other issuers.
func hasVerifiedDomain(payload []byte) bool {
	c, err := readObject(payload)
	if err != nil {
		return false
	}
	return c.isTrue("xms_edov")
}
