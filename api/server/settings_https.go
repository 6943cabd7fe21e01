package server

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/certificates"
)

// HTTPSSettings holds the settings of automatic certificates.
type HTTPSSettings struct {
	Domains      []string `koanf:"domain"`
	Addr         string   `koanf:"https-addr"`
	RedirectAddr string   `koanf:"redirect-addr"`
	Directory    string   `koanf:"acme-directory"`
	CAFile       string   `koanf:"acme-ca"`
	Email        string   `koanf:"acme-email"`
}

func defaultHTTPS() HTTPSSettings {
	return HTTPSSettings{Addr: ":443", RedirectAddr: ":80", Directory: certificates.LetsEncrypt}
}

// applyDomains normalizes and validates the settings of automatic certificates, and derives the
// base URL from them.
func (c *Settings) applyDomains() error {
	h, defaults := &c.HTTPS, defaultHTTPS()
	h.Addr, h.RedirectAddr, h.Directory = cmp.Or(h.Addr, defaults.Addr), cmp.Or(h.RedirectAddr, defaults.RedirectAddr), cmp.Or(h.Directory, defaults.Directory)
	if len(h.Domains) == 0 {
		return nil
	}
	if c.TLSCert != "" || c.TLSKey != "" {
		return errors.New("--domain obtains certificates automatically, so it cannot be combined with --tls-cert or --tls-key")
	}
	h.Domains = slices.Clone(h.Domains)
	for i, name := range h.Domains {
		h.Domains[i] = strings.ToLower(strings.TrimSpace(name))
		if err := certificates.CheckName(h.Domains[i]); err != nil {
			return fmt.Errorf("invalid --domain: %w", err)
		}
	}
	if u, err := url.Parse(h.Directory); err != nil || u.Scheme != "https" || u.Host == "" {
		return fmt.Errorf("--acme-directory must be an https:// URL (got %q)", h.Directory)
	}
	if parsed, err := mail.ParseAddress(h.Email); h.Email != "" && (err != nil || parsed.Address != h.Email) {
		return fmt.Errorf("--acme-email must be an email address such as ops@example.org (got %q)", h.Email)
	}
	for _, listener := range [][2]string{{"https-addr", h.Addr}, {"redirect-addr", h.RedirectAddr}} {
		key, addr := listener[0], listener[1]
		_, port, _ := net.SplitHostPort(addr) // An invalid address has no port.
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			return fmt.Errorf("--%s must be [HOST]:PORT with a port from 1 to 65535 (got %q)", key, addr)
		}
		if overlaps(addr, c.HTTPAddr) {
			return fmt.Errorf("--http-addr must differ from --%s (both use port %s); with --domain, it serves the API without TLS to local programs", key, port)
		}
	}
	if overlaps(h.Addr, h.RedirectAddr) {
		return fmt.Errorf("--https-addr and --redirect-addr must use different ports (got %q and %q)", h.Addr, h.RedirectAddr)
	}
	if c.BaseURL == "" {
		_, port, _ := net.SplitHostPort(h.Addr)
		c.BaseURL = "https://" + strings.TrimSuffix(net.JoinHostPort(h.Domains[0], port), ":443")
	}
	if u, err := url.Parse(c.BaseURL); err != nil || u.Scheme != "https" || u.Path != "" || !slices.Contains(h.Domains, u.Hostname()) {
		return fmt.Errorf("--base-url must have the form https://HOST[:PORT], where HOST is a --domain (got %q)", c.BaseURL)
	}
	return nil
}

// overlaps reports whether two listen addresses are known to conflict.
func overlaps(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	return errA == nil && errB == nil && portA == portB && (hostA == hostB || IsWildcard(hostA) || IsWildcard(hostB))
}

// apply enables automatic certificates in sc if a domain is set. The API's address becomes the
// local address.
func (h *HTTPSSettings) apply(sc *Config) error {
	if len(h.Domains) == 0 {
		return nil
	}
	sc.HTTPS = &HTTPSConfig{
		Config:       certificates.Config{Domains: h.Domains, Directory: h.Directory, Email: h.Email, UserAgent: "Trellis/" + Version},
		RedirectAddr: h.RedirectAddr, LocalAddr: sc.Addr,
	}
	if !IsLoopback(sc.Addr) {
		sc.Log.Warn("--http-addr serves the API without TLS; do not expose it to the internet", "part", "serve", "address", sc.Addr)
	}
	if sc.Addr = h.Addr; h.CAFile == "" {
		return nil
	}
	text, err := os.ReadFile(h.CAFile)
	if err != nil {
		return fmt.Errorf("read --acme-ca: %w", err)
	}
	if sc.HTTPS.Roots = x509.NewCertPool(); !sc.HTTPS.Roots.AppendCertsFromPEM(text) {
		return fmt.Errorf("--acme-ca %s must contain at least one certificate in PEM format", h.CAFile)
	}
	return nil
}
