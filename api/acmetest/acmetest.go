// Package acmetest runs Pebble, the ACME test server of Let's Encrypt, on loopback. Pebble
// validates challenges as a real certificate authority does. A local DNS server resolves host names
// to a load balancer, which forwards the validation requests to the nodes under test.
package acmetest

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"
)

// UnresolvablePrefix starts the host names that have no DNS record, so that their orders fail.
const UnresolvablePrefix = "unresolvable."

// Options configures a [CA].
type Options struct {
	// Backends lists the --redirect-addr of each node. Validation requests go to the running nodes
	// in turn, and Pebble sends three of them for each challenge.
	Backends []string
	Lifetime time.Duration // lifetime of certificates; the default is 90 days
	// BeforeValidation, if not nil, is called concurrently before each validation request is
	// forwarded. It may block for up to 15 seconds.
	BeforeValidation func()
	// Intercept, if not nil, is called for each ACME request. It returns true if it has responded.
	Intercept func(http.ResponseWriter, *http.Request) bool
}

// CA is a running certificate authority.
type CA struct {
	Directory string         // value for --acme-directory
	CAFile    string         // value for --acme-ca
	Roots     *x509.CertPool // root of the issued certificates
	RootFile  string         // the same root as a PEM file

	orders atomic.Int64
}

// Paths of Pebble's endpoints, for use in Options.Intercept.
const (
	NewOrderPath    = "/order-plz"
	RenewalInfoPath = "/draft-ietf-acme-ari-03/renewalInfo/"
)

// configure sets Pebble's options, which it reads only from the environment: no random delays, no
// random nonce errors, and a new validation for every order.
var configure = sync.OnceFunc(func() {
	for name, value := range map[string]string{"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"} {
		_ = os.Setenv(name, value) // Setenv fails only for invalid names.
	}
})

// Start starts a certificate authority that runs until the test ends.
func Start(tb testing.TB, o Options) *CA {
	tb.Helper()
	configure()
	if o.Lifetime == 0 {
		o.Lifetime = 90 * 24 * time.Hour
	}
	logger := log.New(io.Discard, "", 0)
	store := db.NewMemoryStore()
	issuer := ca.New(logger, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: uint64(o.Lifetime.Seconds())}})
	validator := va.New(logger, startLoadBalancer(tb, &o, logger), 0, false, startDNS(tb), store)
	frontEnd := wfe.New(logger, store, validator, issuer, []string{"pebble.letsencrypt.org"}, false, false, 0, 0)
	c, handler := &CA{Roots: x509.NewCertPool()}, frontEnd.Handler()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == NewOrderPath {
			c.orders.Add(1)
		}
		if o.Intercept == nil || !o.Intercept(w, r) {
			handler.ServeHTTP(w, r)
		}
	}))
	server.Config.ErrorLog = logger
	server.StartTLS()
	tb.Cleanup(server.Close)

	root := issuer.GetRootCert(0).Cert
	c.Roots.AddCert(root)
	c.Directory = server.URL + wfe.DirectoryPath
	c.CAFile = writePEM(tb, server.Certificate())
	c.RootFile = writePEM(tb, root)
	return c
}

// Orders returns the number of orders that the CA has received.
func (c *CA) Orders() int { return int(c.orders.Load()) }

// Environment returns the variables that make "trellis serve" use the CA.
func (c *CA) Environment() []string {
	return []string{"TRELLIS_ACME_DIRECTORY=" + c.Directory, "TRELLIS_ACME_CA=" + c.CAFile}
}

// Client returns a client that trusts the issued certificates, connects to addr for every URL, does
// not reuse connections and does not follow redirects.
func (c *CA) Client(addr string) *http.Client {
	return &http.Client{
		Timeout:       time.Minute,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DisableKeepAlives: true,
			TLSClientConfig:   &tls.Config{RootCAs: c.Roots, MinVersion: tls.VersionTLS12},
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, network, addr)
			},
		},
	}
}

// Served returns the certificate that the server at addr presents for a host name, or nil if the
// handshake fails or the certificate is not a valid one from this CA.
func (c *CA) Served(addr, name string) *x509.Certificate {
	config := &tls.Config{RootCAs: c.Roots, ServerName: name, MinVersion: tls.VersionTLS12}
	conn, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Minute}, "tcp", addr, config)
	if err != nil {
		return nil
	}
	defer func() { _ = conn.Close() }()
	return conn.ConnectionState().PeerCertificates[0]
}

// startLoadBalancer returns the port to which Pebble sends validation requests.
func startLoadBalancer(tb testing.TB, o *Options, logger *log.Logger) int {
	var turn atomic.Int64
	dial := func(ctx context.Context, network, _ string) (conn net.Conn, err error) {
		first := int(turn.Add(1))
		for i := range o.Backends {
			if conn, err = new(net.Dialer).DialContext(ctx, network, o.Backends[(first+i)%len(o.Backends)]); err == nil {
				break
			}
		}
		return conn, err
	}
	server := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			if o.BeforeValidation != nil {
				o.BeforeValidation()
			}
			r.Out.URL.Scheme, r.Out.URL.Host = "http", r.In.Host
		},
		Transport: &http.Transport{DisableKeepAlives: true, DialContext: dial},
		ErrorLog:  logger,
	})
	tb.Cleanup(server.Close)
	return server.Listener.Addr().(*net.TCPAddr).Port
}

// startDNS returns the address of a DNS server that resolves host names to 127.0.0.1.
func startDNS(tb testing.TB) string {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	started := make(chan struct{})
	server := &dns.Server{Listener: ln, NotifyStartedFunc: func() { close(started) }}
	server.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetReply(query)
		if q := query.Question[0]; q.Qtype == dns.TypeA && !strings.HasPrefix(q.Name, UnresolvablePrefix) {
			response.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: q.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(127, 0, 0, 1)}}
		}
		_ = w.WriteMsg(response) // Pebble reports a missing response as a failed validation.
	})
	go func() { _ = server.ActivateAndServe() }() // Shutdown waits for this goroutine.
	<-started
	tb.Cleanup(func() { _ = server.Shutdown() })
	return ln.Addr().String()
}

func writePEM(tb testing.TB, cert *x509.Certificate) string {
	path := filepath.Join(tb.TempDir(), "ca.pem")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw}), 0o600); err != nil {
		tb.Fatal(err)
	}
	return path
}
