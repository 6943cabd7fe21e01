package extensions_test

import (
	"bufio"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/acmetest"
	"github.com/trellisdb/trellis/api/internal/ext/certificates"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

const (
	httpsPassword = "correct horse"
)

// httpsNode is a single node with automatic certificates from a test CA.
type httpsNode struct {
	*server.Server

	t                     *testing.T
	ca                    *acmetest.CA
	dir, https, redirects string
}

func newHTTPSNode(t *testing.T, o acmetest.Options) *httpsNode {
	n := &httpsNode{t: t, dir: t.TempDir(), https: nodetest.FreeAddr(t), redirects: nodetest.FreeAddr(t)}
	o.Backends = []string{n.redirects}
	n.ca = acmetest.Start(t, o)
	n.restart()
	t.Cleanup(n.stop)
	return n
}

func (n *httpsNode) stop() {
	if n.Server != nil {
		if err := n.Close(context.Background()); err != nil {
			n.t.Error(err)
		}
	}
}

func (n *httpsNode) restart() {
	n.t.Helper()
	n.stop()
	settings, err := server.ParseSettings(map[string]any{
		"data-dir": n.dir, "http-addr": "127.0.0.1:0", "partitions": 1, "superuser-password": httpsPassword, "functions": false,
		"domain": "API.example.org", "https-addr": n.https, "redirect-addr": n.redirects, "base-url": "https://" + resttest.APIName,
		"acme-directory": n.ca.Directory, "acme-ca": n.ca.CAFile, "acme-email": "ops@example.org",
	})
	if err != nil {
		n.t.Fatal(err)
	}
	cfg, err := settings.Resolve(slog.New(slog.NewTextHandler(n.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})))
	if err != nil {
		n.t.Fatal(err)
	}
	cfg.HTTPS.PollInterval = 20 * time.Millisecond
	cfg.Node.StallLimit = time.Minute
	if n.Server, err = server.Start(n.t.Context(), cfg); err != nil {
		n.t.Fatal(err)
	}
}

// mustSucceed is like local, but fails the test unless the status is 200.
func (n *httpsNode) mustSucceed(method, path string, content ...string) {
	n.t.Helper()
	if status, body := n.local(method, path, content...); status != http.StatusOK {
		n.t.Fatalf("%s %s: %d %s", method, path, status, body)
	}
}

// approve approves a host name for the site of acme/sandbox.
func (n *httpsNode) approve(name string) {
	n.t.Helper()
	n.mustSucceed("PUT", "/system/hosts/"+name, `{"application": "acme/sandbox"}`)
}

// local sends a request as the superuser to the local port. The request body is optional.
func (n *httpsNode) local(method, path string, content ...string) (int, string) {
	n.t.Helper()
	req, err := http.NewRequest(method, n.URL()+path, strings.NewReader(strings.Join(content, "")))
	if err != nil {
		n.t.Fatal(err)
	}
	req.SetBasicAuth("superuser", httpsPassword)
	resp, err := n.ca.Client(req.URL.Host).Do(req)
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		n.t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

func (n *httpsNode) status(name string) server.CertificateStatus {
	n.t.Helper()
	var response struct{ Data []server.CertificateStatus }
	if status, body := n.local("GET", "/system/certificates"); status != http.StatusOK || json.Unmarshal([]byte(body), &response) != nil {
		n.t.Fatalf("GET /system/certificates: %d %s", status, body)
	}
	if i := slices.IndexFunc(response.Data, func(s server.CertificateStatus) bool { return s.Name == name }); i >= 0 {
		return response.Data[i]
	}
	return server.CertificateStatus{}
}

// awaitCertificate waits until the node presents a valid certificate other than old.
func (n *httpsNode) awaitCertificate(name string, old *x509.Certificate) (cert *x509.Certificate) {
	n.t.Helper()
	waittest.Until(n.t, name+" has a new certificate", func() bool {
		cert = n.ca.Served(n.https, name)
		return cert != nil && !cert.Equal(old)
	})
	return cert
}

// checkPlain sends a request line to the redirect port and checks the response.
func (n *httpsNode) checkPlain(line, host string, status int, location string) {
	n.t.Helper()
	conn, err := net.Dial("tcp", n.redirects)
	if err != nil {
		n.t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: %s\r\nContent-Length: 0\r\n\r\n", line, host)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		n.t.Fatal(err)
	}
	defer resp.Body.Close()
	if got := resp.Header.Get("Location"); resp.StatusCode != status || got != location {
		n.t.Errorf("%s for %s: status %d and location %q, want %d and %q", line, host, resp.StatusCode, got, status, location)
	}
}

func TestCertificatesFollowApprovedNames(t *testing.T) {
	t.Parallel()
	const site, broken = "www.example.org", acmetest.UnresolvablePrefix + "example.org"
	n := newHTTPSNode(t, acmetest.Options{})
	first := n.awaitCertificate(resttest.APIName, nil)
	orders := n.ca.Orders() // The first certificate needs several orders if a validation times out.
	if n.ca.Served(n.https, site) != nil || n.ca.Orders() != orders {
		t.Fatalf("a name that is not approved is served or was ordered (%d orders)", n.ca.Orders())
	}
	if link, err := n.SetupURL(t.Context()); err != nil || !strings.HasPrefix(link, "https://"+resttest.APIName+"/") {
		t.Errorf("setup link is %q, %v", link, err)
	}

	n.mustSucceed("POST", "/management/orgs", `{"organization": "acme", "username": "dana", "email": "dana@example.org", "password": "long enough"}`)
	n.approve(broken)
	n.approve(site)
	siteCert := n.awaitCertificate(site, nil)
	if !first.Equal(n.ca.Served(n.https, resttest.APIName)) {
		t.Error("a valid certificate was replaced when another name was approved")
	}
	waittest.Until(t, "the failure is reported", func() bool { return strings.Contains(n.status(broken).LastError, "could not resolve") })
	_, metrics := n.local("GET", "/metrics")
	for _, want := range []string{
		`trellis_certificate_expires_timestamp_seconds{name="` + broken + `",use="acme"} 0` + "\n",
		fmt.Sprintf(`trellis_certificate_expires_timestamp_seconds{name="%s",use="acme"} %g`, resttest.APIName, float64(first.NotAfter.Unix())),
		`trellis_certificate_order_failures{name="` + resttest.APIName + `"} 0`,
		`trellis_certificate_renewal_timestamp_seconds{name="` + site + `"}`,
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("metrics do not contain %q", want)
		}
	}

	n.checkPlain("GET /a/b%20c?x=1", "API.example.org.:80", 308, "https://api.example.org/a/b%20c?x=1")
	n.checkPlain("POST /management/token", resttest.APIName, 308, "https://api.example.org/management/token")
	n.checkPlain("GET //evil.example/", resttest.APIName, 308, "https://api.example.org//evil.example/")
	n.checkPlain("GET http://api.example.org/x", resttest.APIName, 308, "https://api.example.org/")
	n.checkPlain("GET /status/../system/cluster", resttest.APIName, 308, "https://api.example.org/status/../system/cluster")
	n.checkPlain("GET /status", site, 308, "https://www.example.org/status")
	n.checkPlain("GET /", "evil.example", 404, "")
	n.checkPlain("GET /.well-known/acme-challenge/unknown", resttest.APIName, 404, "")
	n.checkPlain("GET /status", "10.0.0.1", 200, "")

	// A revoked name keeps its certificate, so that browsers receive the Clear-Site-Data header.
	n.mustSucceed("DELETE", "/system/hosts/"+site)
	waittest.Until(t, "the revoked name is not renewed", func() bool {
		status, list := n.local("GET", "/system/certificates")
		return status == http.StatusOK && !strings.Contains(list, site)
	})
	if !siteCert.Equal(n.ca.Served(n.https, site)) {
		t.Error("the certificate of a revoked name is not served")
	}
	n.mustSucceed("DELETE", "/system/hosts/"+site+"?forget=true")
	waittest.Until(t, "the forgotten name is not served", func() bool { return n.ca.Served(n.https, site) == nil })
	n.checkPlain("GET /", site, 404, "")

	// Certificates are served as soon as the node has restarted, and are reused after a new approval.
	n.approve(site)
	n.restart()
	if !first.Equal(n.ca.Served(n.https, resttest.APIName)) || !siteCert.Equal(n.ca.Served(n.https, site)) {
		t.Error("the stored certificates are not served after a restart")
	}
}

func TestRateLimitIsRespectedAcrossRestarts(t *testing.T) {
	t.Parallel()
	var lifted atomic.Bool
	n := newHTTPSNode(t, acmetest.Options{Intercept: func(w http.ResponseWriter, r *http.Request) bool {
		if r.URL.Path != acmetest.NewOrderPath || lifted.Load() {
			return false
		}
		w.Header().Set("Content-Type", "application/problem+json")
		w.Header().Set("Retry-After", "86400")
		w.WriteHeader(http.StatusTooManyRequests)
		fmt.Fprint(w, `{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many orders"}`)
		return true
	}})
	waittest.Until(t, "the order has failed", func() bool { return strings.HasPrefix(n.status(resttest.APIName).LastError, "rateLimited") })
	orders := n.ca.Orders()
	n.checkPlain("GET /status", resttest.APIName, 200, "")
	n.restart()
	s := n.status(resttest.APIName)
	if s.State != "missing" || s.LastError != "rateLimited: too many orders" || time.Until(time.UnixMilli(s.NextAttempt)) < 23*time.Hour || n.ca.Orders() != orders {
		t.Fatalf("status after a restart is %+v, with %d orders", s, n.ca.Orders())
	}

	lifted.Store(true)
	if status, body := n.local("PUT", "/system/certificates/other.example.org/retry"); status != http.StatusNotFound {
		t.Errorf("retry of an unknown name: %d %s", status, body)
	}
	if status, body := n.local("PUT", "/system/certificates/"+resttest.APIName+"/retry"); status != http.StatusOK {
		t.Fatalf("retry: %d %s", status, body)
	}
	n.awaitCertificate(resttest.APIName, nil)
	if s := n.status(resttest.APIName); s.State != "valid" || s.Failures != 0 || s.LastError != "" {
		t.Errorf("status after the retry is %+v", s)
	}
	if status, body := n.local("PUT", "/system/certificates/"+resttest.APIName+"/retry"); status != http.StatusConflict {
		t.Errorf("retry without a failure: %d %s", status, body)
	}
}

func TestRenewalFollowsTheSuggestedWindow(t *testing.T) {
	t.Parallel()
	start := time.Now().Add(5 * 24 * time.Hour).Truncate(time.Second) // The CA sends whole seconds.
	end := start.Add(time.Hour)
	n := newHTTPSNode(t, acmetest.Options{Intercept: func(w http.ResponseWriter, r *http.Request) bool {
		if !strings.HasPrefix(r.URL.Path, acmetest.RenewalInfoPath) {
			return false
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"suggestedWindow": {"start": %q, "end": %q}}`, start.Format(time.RFC3339), end.Format(time.RFC3339))
		return true
	}})
	waittest.Until(t, "the renewal is in the window", func() bool {
		renews := time.UnixMilli(n.status(resttest.APIName).Renews)
		return !renews.Before(start) && !renews.After(end)
	})
}

func TestDomainSettings(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]string{"": "https://a.example.org", "[::]:8443": "https://a.example.org:8443"} {
		s, err := server.ParseSettings(map[string]any{"domain": "a.example.org,b.example.org", "https-addr": addr})
		if err != nil || s.API.BaseURL != want || s.HTTPS.RedirectAddr != ":80" || s.Management.NewApplications != "owner" {
			t.Errorf("https-addr %q: %+v, %v", addr, s, err)
		}
	}
	for _, c := range [][3]string{
		{"domain", "*.example.org", "wildcard"},
		{"domain", "https://example.org", "without a scheme"},
		{"domain", "10.0.0.1", "not an IP address"},
		{"domain", "localhost", "fully qualified"},
		{"tls-cert", "api.pem", "cannot be combined with --tls-cert"},
		{"base-url", "http://api.example.org", "--base-url must"},
		{"base-url", "https://other.example.org", "--base-url must"},
		{"http-addr", "0.0.0.0:443", "--http-addr must differ from --https-addr"},
		{"redirect-addr", ":443", "different ports"},
		{"https-addr", "443", "--https-addr must"},
		{"acme-directory", "http://ca.example.org", "--acme-directory must"},
		{"acme-email", "Ops <ops@example.org>", "--acme-email must"},
		{"acme-ca", os.DevNull, "at least one certificate"},
	} {
		values := map[string]any{"domain": resttest.APIName}
		values[c[0]] = c[1]
		s, err := server.ParseSettings(values)
		if err == nil {
			_, err = s.Resolve(slog.New(slog.DiscardHandler))
		}
		if err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%s=%s: error is %v, want %q", c[0], c[1], err, c[2])
		}
	}
}

// FuzzCheckName verifies that an accepted name cannot change the meaning of a redirect's location.
func FuzzCheckName(f *testing.F) {
	for _, seed := range []string{resttest.APIName, "a.b@evil.example", "a..b", "a.b:80", "a.b/c", "-a.b"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if certificates.CheckName(name) != nil {
			return
		}
		if req, err := http.NewRequest("GET", "https://"+name+"/", nil); err != nil || req.URL.Hostname() != name {
			t.Errorf("%q is accepted, but is not the host of its URL", name)
		}
	})
}
