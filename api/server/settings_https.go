package server

import (
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/mail"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/ext/certificates"
	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/internal/textfile"
)

// applyDomains normalizes and validates the settings of automatic certificates, and derives the
// base URL from them.
func (c *Config) applyDomains() error {
	h := &c.HTTPS
	if len(h.Domains) == 0 {
		return nil
	}
	if c.TLSCertFile != "" || c.TLSKeyFile != "" {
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
		if overlaps(addr, c.Addr) {
			return fmt.Errorf("--http-addr must differ from --%s (both use port %s); with --domain, it serves the API without TLS to local programs", key, port)
		}
	}
	if overlaps(h.Addr, h.RedirectAddr) {
		return fmt.Errorf("--https-addr and --redirect-addr must use different ports (got %q and %q)", h.Addr, h.RedirectAddr)
	}
	if c.API.BaseURL == "" {
		_, port, _ := net.SplitHostPort(h.Addr)
		c.API.BaseURL = "https://" + strings.TrimSuffix(net.JoinHostPort(h.Domains[0], port), ":443")
	}
	u, err := url.Parse(c.API.BaseURL)
	isHTTPSOrigin := err == nil && u.Scheme == "https" && u.Path == ""
	if !isHTTPSOrigin || !slices.Contains(h.Domains, u.Hostname()) {
		return fmt.Errorf("--base-url must have the form https://HOST[:PORT], where HOST is a --domain (got %q)", c.API.BaseURL)
	}
	return nil
}

// overlaps reports whether two listen addresses are known to conflict.
func overlaps(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	return errA == nil && errB == nil && portA == portB && (hostA == hostB || IsWildcard(hostA) || IsWildcard(hostB))
}

// resolveHTTPS completes the configuration of automatic certificates if a domain is set. The API's
// address becomes the local address.
func (c *Config) resolveHTTPS() (err error) {
	h := &c.HTTPS
	if len(h.Domains) == 0 {
		return nil
	}
	if !IsLoopback(c.Addr) {
		c.Log.Warn("--http-addr serves the API without TLS; do not expose it to the internet", "part", "serve", "address", c.Addr)
	}
	h.LocalAddr, c.Addr = c.Addr, h.Addr
	h.UserAgent = "Trellis/" + buildinfo.Version
	h.Roots, err = readRoots("--acme-ca", h.CAFile)
	return err
}

// readRoots reads the root certificates in a PEM file that the named setting specifies. It returns
// nil, which selects the system's roots, if path is empty.
func readRoots(name, path string) (*x509.CertPool, error) {
	if path == "" {
		return nil, nil
	}
	text, err := textfile.Read(path)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s %s must contain at least one certificate in PEM format", name, path)
	}
	return roots, nil
}
