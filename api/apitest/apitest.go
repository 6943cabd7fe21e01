// Package apitest starts a complete server for HTTP tests. The server is the one that "trellis
// serve" runs (see package api/server), with a configuration tuned for fast tests.
package apitest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// Server is a running test server. By default it contains the organization "acme", owned by the
// administrator "dana", and that organization's sandbox application.
type Server struct {
	*server.Server // underlying server; in a cluster, the first node

	URL      string   // base URL, without a trailing slash
	App      string   // path of the sandbox application, such as /acme/sandbox
	Admin    string   // access token of the organization's owner
	Emails   *Mailbox // captured emails, unless the configuration sets a different sender
	Cluster  *Cluster // cluster that hosts the organization; nil for a standalone server
	client   *http.Client
	watchdog *waittest.Watchdog
	sockets  node.Sockets // nil unless the network is simulated
	// forwarder is an additional node that forwards all requests to the embedded Server. It is nil
	// unless request forwarding is enabled. If it is set, the URL field holds its address.
	forwarder *server.Server

	description *cachedDescription
}

// Credentials of the superuser on every test server.
const (
	SuperuserName     = "root"
	SuperuserPassword = "root-secret"
)

// Options customizes the server that [OpenWith] starts.
type Options struct {
	Log    io.Writer            // receives all log output; if nil, errors go to standard error
	Empty  bool                 // skips creating the default organization, its owner and its sandbox
	Config func(*server.Config) // modifies the configuration; may be nil
	// Direct sends requests straight to the server even if [Forwarding] is true. It is for tests
	// that need a standalone node or that inspect the node receiving the requests.
	Direct bool
	// Forward sends all requests through a second node, which forwards them to the server, even if
	// [Forwarding] is false.
	Forward bool
	// Simulated must be set within [Simulate]. It implies Direct and plain HTTP/1.1.
	Simulated bool

	inMemory bool // keeps the databases in memory, so the data directory cannot be opened again
}

// Start starts a server that is closed when the test ends. Its databases are in memory, so a test
// that measures the heap should use [Open].
func Start(tb testing.TB) *Server {
	tb.Helper()
	return StartWith(tb, Options{})
}

// StartWith is like [Start] but accepts options.
func StartWith(tb testing.TB, opts Options) *Server {
	tb.Helper()
	opts.inMemory = true
	s, err := OpenWith(tb.TempDir(), opts)
	if err != nil {
		tb.Fatal(err)
	}
	Cleanup(tb, func() {
		if err := s.Close(); err != nil {
			tb.Errorf("close server: %v", err)
		}
	})
	return s
}

// Open starts a server on the data directory dir, which may already contain data.
func Open(dir string) (*Server, error) { return OpenWith(dir, Options{}) }

// OpenWith is like [Open] but accepts options.
func OpenWith(dir string, opts Options) (*Server, error) {
	s := &Server{App: "/acme/sandbox", Emails: newMailbox(), watchdog: Stalls}
	cfg := config(dir, s.Emails)
	if opts.Simulated {
		useSimulation(&cfg)
		opts.Direct, s.watchdog = true, &waittest.Watchdog{} // Simulated delays are not stalls.
	}
	if opts.inMemory {
		useMemory(&cfg)
	}
	// Other servers may restart or belong to a cluster, where the cache could repeat a hash.
	if opts.inMemory && !benchmarking() {
		cfg.Accounts.Bcrypt = newCachedBcrypt(cfg.Accounts.Bcrypt)
	}
	if opts.Log != nil {
		cfg.Log = slog.New(slog.NewTextHandler(opts.Log, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	if opts.Config != nil {
		opts.Config(&cfg)
	}
	s.description = &commonDescription
	if cfg.TestExtension != nil { // Its routes differ from those of all other servers.
		s.description = &cachedDescription{}
	}
	ctx, cancel := context.WithTimeout(context.Background(), startStopTimeout)
	defer cancel()
	defer s.watchdog.Watch("the start of a server", startStopTimeout/2)()
	var err error
	forwardsByDefault := Forwarding() && !opts.Direct && len(cfg.Node.Secret) == 0
	if opts.Forward || forwardsByDefault {
		err = s.startWithForwarder(ctx, cfg)
	} else {
		s.Server, err = server.Start(ctx, cfg)
	}
	if err != nil {
		return s, err
	}
	scheme := "http://"
	if cfg.TLS != nil {
		scheme = "https://"
	}
	s.URL = scheme + cmp.Or(s.forwarder, s.Server).Addr().String()
	transport := NewTransport()
	if opts.Simulated {
		s.sockets = cfg.Node.Sockets
		transport = &http.Transport{DialContext: s.sockets.DialContext}
	}
	transport.DisableCompression = true
	s.client = &http.Client{Transport: WatchRequests(transport, s.watchdog), Timeout: time.Minute, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	if !opts.Empty {
		if err := s.populate(); err != nil {
			return s, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

// startStopTimeout is the timeout for starting or stopping a server. It is generous because test
// machines may be heavily loaded.
const startStopTimeout = time.Minute

// config returns a fast, small test configuration that contacts no external services.
func config(dir string, mailbox *Mailbox) server.Config {
	cfg := server.DefaultConfig(dir)
	cfg.Addr, cfg.WithoutExtensions = "127.0.0.1:0", WithoutExtensions()
	if HTTP2() {
		cfg.TLS, _ = testTLS()
	}
	cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	cfg.Node.Partitions = 2
	cfg.Node.Storage.CacheBytes = 16 << 20
	if !benchmarking() {
		cfg.Node.Storage.FS = unsyncedFS{vfs.Default}
	}
	cfg.Node.Halt = func(err error) { panic(err) }
	cfg.Node.StallLimit = startStopTimeout
	cfg.CountTimeout = startStopTimeout
	cfg.Node.Speedup = 10
	cfg.Node.Tasks.Backoff = 10 * time.Millisecond
	cfg.Accounts.BcryptCost = 4
	cfg.Accounts.SuperuserName = SuperuserName
	cfg.SuperuserPassword = SuperuserPassword
	cfg.Management.NewApplications = "open"
	cfg.Uploads.FileBytes = assets.MinFileBytes
	cfg.Bucket.Keep, cfg.Query.SlowAfter = 0, 0
	cfg.Identity.Services = []providers.Service{{Name: "facebook", Parameter: "fb_access_token", Prefix: "fb_"}}
	cfg.EmailSender = mailbox
	cfg.CheckPush = Providers{}
	return cfg
}

// useMemory keeps a server's databases in memory, where a busy disk cannot delay them. Benchmarks
// still use the disk.
func useMemory(cfg *server.Config) {
	if !benchmarking() {
		var free atomic.Uint64
		free.Store(1 << 40)
		cfg.Node.Storage.FS = storagetest.WithFreeSpace(vfs.NewMem(), &free)
	}
}

// Close stops the server. It does nothing if s belongs to a cluster, which is stopped by
// [Cluster.Close].
func (s *Server) Close() error {
	if s.Server == nil || s.Cluster != nil {
		return nil
	}
	defer s.watchdog.Watch("the stop of a server", startStopTimeout/2)()
	s.client.CloseIdleConnections()
	ctx, cancel := context.WithTimeout(context.Background(), startStopTimeout)
	defer cancel()
	var err error
	if s.forwarder != nil {
		s.AuditLog.Wait(ctx) // The system partition has no quorum without the forwarding node.
		err = s.forwarder.Close(ctx)
	}
	return errors.Join(err, s.Server.Close(ctx))
}

// populate creates the default organization if it does not exist, and signs in its owner.
func (s *Server) populate() error {
	return s.createOrganization("acme", "dana")
}

// createOrganization creates an organization and signs in its owner.
func (s *Server) createOrganization(organization, owner string) error {
	if _, err := s.Do("POST", "/management/orgs", "", fmt.Sprintf(
		`{"organization":%q,"username":%[2]q,"name":"Dana","email":"%[2]s@example.test","password":"dana-secret"}`, organization, owner)); err != nil {
		return err
	}
	a, err := s.Do("POST", "/management/token", "", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"dana-secret"}`, owner))
	if err != nil {
		return err
	}
	s.Admin, _ = a.Fields["access_token"].(string)
	if s.Admin == "" {
		return fmt.Errorf("sign in: response has no access token (status %d): %s", a.Status, a.Body)
	}
	return nil
}

// Response is an HTTP response whose body has been read.
type Response struct {
	Status int
	Header http.Header
	Body   string
	Fields map[string]any // decoded body, if the body is a JSON object
}

// Do sends a request. A non-empty token is sent as a bearer token, and a non-empty body is sent as
// JSON.
func (s *Server) Do(method, target, token, body string) (Response, error) {
	var content io.Reader
	if body != "" {
		content = strings.NewReader(body)
	}
	req, err := http.NewRequest(method, s.URL+target, content)
	if err != nil {
		return Response{}, fmt.Errorf("%s %s: %w", method, target, err)
	}
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	return s.Send(req)
}

// RoundTrip sends req without a timeout, and returns the response before its body has been read.
// Unlike [Server.Send], it always uses the node in the request's URL.
func (s *Server) RoundTrip(req *http.Request) (*http.Response, error) {
	if s.Cluster != nil {
		s = s.Cluster.Servers[0]
	}
	return s.client.Transport.RoundTrip(req)
}

// Metrics fetches the server's metrics as the superuser.
func (s *Server) Metrics() (string, error) {
	req, err := http.NewRequest("GET", s.URL+"/metrics", nil)
	if err != nil {
		return "", fmt.Errorf("fetch metrics: %w", err)
	}
	req.SetBasicAuth(SuperuserName, SuperuserPassword)
	a, err := s.Send(req)
	if err != nil {
		return a.Body, err
	}
	if a.Status != http.StatusOK {
		return a.Body, fmt.Errorf("fetch metrics: unexpected status %d: %s", a.Status, a.Body)
	}
	return a.Body, nil
}

// Metric returns the sum of the samples whose names start with prefix. It reads them from the node
// that stores the data, even if requests are forwarded.
func (s *Server) Metric(tb testing.TB, prefix string) (sum float64) {
	tb.Helper()
	direct := *s
	if s.forwarder != nil {
		direct.URL = s.Server.URL()
	}
	text, err := direct.Metrics()
	if err != nil {
		tb.Fatal(err)
	}
	for line := range strings.SplitSeq(text, "\n") {
		if strings.HasPrefix(line, prefix) {
			value, err := strconv.ParseFloat(line[strings.LastIndexByte(line, ' ')+1:], 64)
			if err != nil {
				tb.Fatal(err)
			}
			sum += value
		}
	}
	return sum
}

// Send sends req. It returns an error if the response does not conform to the server's OpenAPI
// description.
func (s *Server) Send(req *http.Request) (a Response, err error) {
	resp, err := s.client.Do(req)
	if err != nil {
		return a, fmt.Errorf("%s %s: %w", req.Method, req.URL.Path, err)
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	text := bytes.NewBuffer(make([]byte, 0, resp.ContentLength+bytes.MinRead))
	if _, err := text.ReadFrom(resp.Body); err != nil {
		return a, fmt.Errorf("%s %s: read body: %w", req.Method, req.URL.Path, err)
	}
	a = NewResponse(resp.StatusCode, resp.Header, text.Bytes())
	return a, s.check(req, a)
}

// NewResponse builds a Response from a status code, headers and body.
func NewResponse(status int, header http.Header, body []byte) Response {
	a := Response{Status: status, Header: header, Body: string(body)}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	var v any
	if dec.Decode(&v) == nil && len(bytes.TrimSpace(body[dec.InputOffset():])) == 0 {
		a.Fields, _ = v.(map[string]any)
	}
	return a
}

// Code returns the response's error code, or "" if the request succeeded.
func (a Response) Code() string {
	code, _ := a.Fields["error"].(string)
	return code
}

// Entities returns the entities in the response.
func (a Response) Entities() []map[string]any {
	list, _ := a.Fields["entities"].([]any)
	entities := make([]map[string]any, 0, len(list))
	for _, e := range list {
		if m, ok := e.(map[string]any); ok {
			entities = append(entities, m)
		}
	}
	return entities
}

// Entity returns the first entity in the response, or an empty map if the response has no entities.
func (a Response) Entity() map[string]any {
	if e := a.Entities(); len(e) > 0 {
		return e[0]
	}
	return map[string]any{}
}

// Cursor returns the cursor for the next page, or "" on the last page.
func (a Response) Cursor() string {
	c, _ := a.Fields["cursor"].(string)
	return c
}
