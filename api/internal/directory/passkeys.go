package directory

import (
	"net/netip"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/storage/fault"
)

const maxPasskeyOrigins = 10

// PasskeySettings enables passkeys for an application. Without RPID and Origins, passkeys work only
// on the hosted sign-in page.
type PasskeySettings struct {
	RPID    string   `json:"rpId,omitempty" doc:"relying party ID of the application's front end"`
	Origins []string `json:"origins,omitempty" doc:"origins of that front end"`
}

// Covers reports whether pages on the given host can use the relying party ID.
func (p *PasskeySettings) Covers(host string) bool {
	return p.RPID != "" && (host == p.RPID || strings.HasSuffix(host, "."+p.RPID))
}

// validate returns an IllegalArgument error if the settings are invalid. The receiver may be nil.
func (p *PasskeySettings) validate() error {
	if p == nil || p.RPID == "" && len(p.Origins) == 0 {
		return nil
	}
	if _, err := netip.ParseAddr(p.RPID); err == nil || p.RPID == "" || len(p.RPID) > 253 || strings.Trim(p.RPID, "abcdefghijklmnopqrstuvwxyz0123456789.-") != "" {
		return fault.New(fault.IllegalArgument, "passkeys.rpId must be a lowercase domain name")
	}
	if len(p.Origins) == 0 || len(p.Origins) > maxPasskeyOrigins {
		return fault.New(fault.IllegalArgument, "passkeys.origins must have 1 to %d entries", maxPasskeyOrigins)
	}
	for _, origin := range p.Origins {
		u, err := url.Parse(origin)
		if err != nil || origin != u.Scheme+"://"+u.Host || !p.Covers(u.Hostname()) || u.Scheme != "https" && (u.Scheme != "http" || u.Hostname() != "localhost") {
			return fault.New(fault.IllegalArgument, "passkey origin %.100q must be an HTTPS origin (or HTTP on localhost) within the domain of rpId, without a path", origin)
		}
	}
	return nil
}
