package server

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/internal/ext/certificates"
	"github.com/trellisdb/trellis/internal/metrics"
)

// HTTPSConfig configures automatic certificates.
type HTTPSConfig struct {
	certificates.Config

	Addr         string `key:"https-addr" default:":443" requires:"domain" help:"listen address for HTTPS with --domain"`
	RedirectAddr string `key:"redirect-addr" default:":80" requires:"domain" help:"listen address for ACME challenges and redirects to HTTPS with --domain"`
	CAFile       string `key:"acme-ca" requires:"domain" help:"PEM file with the certificates to trust for connections to --acme-directory (default: the system's)"`

	// LocalAddr is the HOST:PORT that serves the API without TLS. Commands on the node's machine use
	// it, because they must also work when there is no valid certificate.
	LocalAddr string
}

// CertificateStatus is an element of the response of GET /system/certificates.
type CertificateStatus = certificates.Status

// automaticHTTPS holds the components that exist only with automatic certificates.
type automaticHTTPS struct {
	manager   *certificates.Manager
	local     net.Listener
	redirects net.Listener
}

// newHTTPS creates the certificate manager and sets the API's TLS configuration, if automatic
// certificates are enabled.
func (s *Server) newHTTPS() {
	if len(s.cfg.HTTPS.Domains) > 0 {
		s.https = &automaticHTTPS{manager: certificates.New(s.cfg.HTTPS.Config, s.cfg.Log)}
		s.cfg.TLS = s.https.manager.TLSConfig()
	}
}

// listenPlain opens the two ports without TLS that accompany automatic certificates.
func (s *Server) listenPlain() (err error) {
	h, cfg := s.https, s.cfg.HTTPS
	if h == nil {
		return nil
	}
	base, err := url.Parse(s.cfg.API.BaseURL)
	if err != nil {
		return fmt.Errorf("parse base URL: %w", err)
	}
	// Redirects use the base URL's port, which differs from the listener's if ports are forwarded.
	port := strings.TrimPrefix(base.Host, base.Hostname())
	redirects := api.Redirects{Challenge: h.manager.ChallengeResponse, Origin: func(host string) (string, bool) {
		if !h.manager.IsApproved(host) {
			return "", false
		}
		return "https://" + host + port, !slices.Contains(cfg.Domains, host)
	}}
	if h.local, err = net.Listen("tcp", cfg.LocalAddr); err != nil {
		return fmt.Errorf("listen on local API address: %w", err)
	}
	s.serving.Go(func() { s.failed <- s.front.Serve(h.local) })
	if h.redirects, err = net.Listen("tcp", cfg.RedirectAddr); err != nil {
		return fmt.Errorf("listen on redirect address: %w", err)
	}
	s.serving.Go(func() { s.failed <- s.front.ServeRedirects(h.redirects, redirects) })
	return nil
}

// explainListenError adds the remedy to an error that is caused by a privileged port.
func explainListenError(err error) error {
	if errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("%w; ports below 1024 require the capability CAP_NET_BIND_SERVICE (see docs/operations/https.md)", err)
	}
	return err
}

func (h *automaticHTTPS) close() {
	for _, ln := range []net.Listener{h.local, h.redirects} {
		if ln != nil {
			_ = ln.Close() // The listener is normally closed already, so the error is ignored.
		}
	}
	h.manager.Close()
}

// publicURL returns the base URL for links that an operator opens in a browser.
func (s *Server) publicURL() string {
	if s.https != nil {
		return s.cfg.API.BaseURL
	}
	return s.URL()
}

// collectCertificates reports the metrics of all certificates.
func (s *Server) collectCertificates(out metrics.Scrape) {
	expires := func(seconds int64, labels ...string) {
		out.Gauge("trellis_certificate_expires_timestamp_seconds", "Expiry time of the certificate of --tls-cert (use=api), --cluster-cert (use=cluster) or a host name with automatic certificates (use=acme); 0 if the name has no certificate.", float64(seconds), labels...)
	}
	if at := s.Node.CertificateExpiry(); !at.IsZero() {
		expires(at.Unix(), "use", "cluster")
	}
	switch {
	case s.https != nil:
		for _, c := range s.https.manager.Statuses() {
			expires(c.Expires/1000, "name", c.Name, "use", "acme")
			out.Gauge("trellis_certificate_order_failures", "Failed certificate orders for a host name since its last successful order.", float64(c.Failures), "name", c.Name)
			if c.Renews != 0 {
				out.Gauge("trellis_certificate_renewal_timestamp_seconds", "Time from which the automatic certificate of a host name is due for renewal.", float64(c.Renews/1000), "name", c.Name)
			}
		}
	case s.cfg.TLS != nil:
		if cert, err := s.cfg.TLS.GetCertificate(nil); err == nil {
			expires(cert.Leaf.NotAfter.Unix(), "use", "api")
		}
	}
}

// certificateManager returns nil if automatic certificates are disabled.
func (s *Server) certificateManager() *certificates.Manager {
	if s.https == nil {
		return nil
	}
	return s.https.manager
}
