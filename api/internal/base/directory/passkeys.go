package directory

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	maxPasskeyOrigins = 10
	androidPrefix     = "android:apk-key-hash:"
)

var (
	// foreignOrigin matches related origins and browser extensions. The browser decides whether they
	// may use a relying party ID.
	foreignOrigin  = regexp.MustCompile(`^(https://[a-z0-9.-]+(:[0-9]+)?|(chrome|moz)-extension://[a-z0-9-]+)$`)
	base64Variants = strings.NewReplacer("+", "-", "/", "_", "=", "")
)

// PasskeySettings enables passkeys for an application. Without RPID and Origins, passkeys work only
// on the hosted sign-in page.
type PasskeySettings struct {
	RPID    string   `json:"rpId,omitempty" doc:"relying party ID of the application's front end"`
	Origins []string `json:"origins,omitempty" doc:"origins of its sites and browser extensions, and android:apk-key-hash:FINGERPRINT for Android apps"`
}

// Covers reports whether pages on the given host can use the relying party ID.
func (p *PasskeySettings) Covers(host string) bool {
	return p.RPID != "" && (host == p.RPID || strings.HasSuffix(host, "."+p.RPID))
}

// validate returns an IllegalArgument error if the settings are invalid. The receiver may be nil.
func (p *PasskeySettings) validate() error {
	if p == nil || (p.RPID == "" && len(p.Origins) == 0) {
		return nil
	}
	if !isDomainName(p.RPID) {
		return fault.New(fault.IllegalArgument, "passkeys.rpId must be a lowercase domain name")
	}
	if len(p.Origins) == 0 || len(p.Origins) > maxPasskeyOrigins {
		return fault.New(fault.IllegalArgument, "passkeys.origins must have 1 to %d entries", maxPasskeyOrigins)
	}
	for _, origin := range p.Origins {
		if problem := p.originProblem(origin); problem != "" {
			return fault.New(fault.IllegalArgument, "passkey origin %.150q %s", origin, problem)
		}
	}
	return nil
}

// isDomainName reports whether name has the length and characters of a lowercase domain name, and
// is not an IP address.
func isDomainName(name string) bool {
	if _, err := netip.ParseAddr(name); err == nil {
		return false
	}
	return name != "" && len(name) <= 253 && strings.Trim(name, "abcdefghijklmnopqrstuvwxyz0123456789.-") == ""
}

// originProblem describes why an origin is invalid, or returns "".
func (p *PasskeySettings) originProblem(origin string) string {
	switch {
	case p.isOwnOrigin(origin), foreignOrigin.MatchString(origin), androidFingerprint(origin) != nil:
		return ""
	case strings.HasPrefix(origin, "android"), androidFingerprint(androidPrefix+origin) != nil:
		return "must be " + androidPrefix + " followed by the SHA-256 fingerprint of the app's signing certificate, in base64url or hexadecimal"
	case strings.HasPrefix(origin, "ios:"), strings.HasPrefix(origin, "capacitor:"):
		return "must be https://" + p.RPID + ", which is the origin that iOS reports for an app"
	}
	return "must be a lowercase HTTPS origin without a path (or HTTP if rpId is localhost), " + androidPrefix + "FINGERPRINT, chrome-extension://ID or moz-extension://ID"
}

// isOwnOrigin reports whether origin is a secure web origin within the relying party's domain.
func (p *PasskeySettings) isOwnOrigin(origin string) bool {
	u, err := url.Parse(origin)
	return err == nil && origin == u.Scheme+"://"+u.Host && p.Covers(u.Hostname()) && (u.Scheme == "https" || (u.Scheme == "http" && u.Hostname() == "localhost"))
}

// IsSameAndroidApp reports whether two origins name the same Android signing certificate.
func IsSameAndroidApp(a, b string) bool {
	fingerprint := androidFingerprint(a)
	return fingerprint != nil && slices.Equal(fingerprint, androidFingerprint(b))
}

// androidFingerprint returns the certificate hash in the origin of an Android app, or nil. Android
// reports the hash in base64, but its tools print it in hexadecimal with colons.
func androidFingerprint(origin string) []byte {
	text, ok := strings.CutPrefix(origin, androidPrefix)
	hash, err := hex.DecodeString(strings.ReplaceAll(text, ":", ""))
	if err != nil {
		hash, err = base64.RawURLEncoding.DecodeString(ToBase64URL(text))
	}
	if !ok || err != nil || len(hash) != sha256.Size {
		return nil
	}
	return hash
}

// ToBase64URL converts any variant of base64 to the unpadded base64url that WebAuthn specifies.
func ToBase64URL(text string) string { return base64Variants.Replace(text) }
