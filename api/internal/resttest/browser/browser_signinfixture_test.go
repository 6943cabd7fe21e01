//go:build browser

package browser_test

import (
	"bytes"
	"context"
	"crypto/x509"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/webauthn"
	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/browsertest"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// loadBalancer sends each request to a different node than the previous one.
type loadBalancer struct {
	mu       sync.Mutex
	nodes    []string // addresses of the running nodes
	requests int
	posted   apitest.Call // most recent POST request
}

// ServeHTTP implements http.Handler.
func (b *loadBalancer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil || r.URL.Path == "/favicon.ico" {
		http.NotFound(w, r)
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	b.mu.Lock()
	if r.Method != http.MethodOptions { // With two nodes, preflights would keep all requests on one.
		b.requests++
	}
	node := b.nodes[b.requests%len(b.nodes)]
	if r.Method == http.MethodPost {
		b.posted = apitest.Call{Method: r.Method, Path: r.URL.RequestURI(), Body: string(body), Header: map[string]string{}}
		for name := range r.Header {
			b.posted.Header[name] = r.Header.Get(name)
		}
		// A replay must not return the stored outcome of the original request, and must be readable.
		delete(b.posted.Header, "Idempotency-Key")
		delete(b.posted.Header, "Accept-Encoding")
	}
	b.mu.Unlock()
	proxy := httputil.ReverseProxy{
		Rewrite:  func(r *httputil.ProxyRequest) { r.Out.URL.Scheme, r.Out.URL.Host = "http", node },
		ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
	}
	proxy.ServeHTTP(w, r)
}

// lastPost returns the browser's most recent POST request, including its cookies.
func (b *loadBalancer) lastPost() apitest.Call {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.posted
}

func (b *loadBalancer) use(servers []*apitest.Server) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nodes = nil
	for _, s := range servers {
		b.nodes = append(b.nodes, s.Addr().String())
	}
}

// frontEndPage creates a JavaScript client for each application and for the management API.
const frontEndPage = `<!doctype html><title>Front end</title><h1>Front end</h1><script>
const loaded = import("%[1]s/client.js").then(({ App, Management }) => Object.assign(window, {
	App, shop: new App("%[1]s/acme/shop"), bank: new App("%[1]s/acme/bank"), management: new Management("%[1]s"),
}))
</script>`

// partitions lists the partitions of a test cluster.
var partitions = []entity.Partition{entity.System, 1, 2}

// browserCluster is a three-node cluster behind a load balancer, with a front end and a browser.
// The embedded World sends requests directly to a running node, and its T is the running
// subtest.
type browserCluster struct {
	*apitest.World
	loadBalancer
	cluster  *apitest.Cluster
	network  peerNetwork
	configs  map[string]server.Config // by node name
	mailbox  *apitest.Mailbox         // receives the emails of all nodes
	baseURL  string                   // URL of the load balancer
	frontEnd string                   // origin of frontEndPage
	browser  context.Context
}

// startBrowserCluster starts a cluster that trusts the certificate of the fake identity providers.
// The cluster and the front end use the host localhost. The providers use 127.0.0.1, which the
// browser treats as a different site.
func startBrowserCluster(t *testing.T, providerCert *x509.Certificate) *browserCluster {
	t.Helper()
	c := &browserCluster{configs: map[string]server.Config{}}
	serve := func(handler http.Handler) string {
		s := httptest.NewServer(handler)
		t.Cleanup(s.Close)
		return strings.Replace(s.URL, "127.0.0.1", "localhost", 1)
	}
	c.baseURL = serve(&c.loadBalancer)
	page := fmt.Sprintf(frontEndPage, c.baseURL)
	c.frontEnd = serve(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, page) }))
	redirects, err := redirect.ParseAllow([]string{c.frontEnd + "/"})
	if err != nil {
		t.Fatal(err)
	}
	cfg := idp.DefaultTenantsConfig()
	cfg.AllowPrivate, cfg.HTTP.RootCAs, cfg.HTTP.Timeout = true, x509.NewCertPool(), time.Minute
	cfg.HTTP.RootCAs.AddCert(providerCert)
	tenants, err := idp.NewTenants(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(tenants.Close)
	var configuring sync.Mutex
	c.cluster = apitest.StartCluster(t, func(cfg *server.Config) {
		configuring.Lock()
		defer configuring.Unlock()
		if c.mailbox == nil {
			c.mailbox, _ = cfg.EmailSender.(*apitest.Mailbox)
		}
		cfg.Node.ClusterAdvertise = c.network.relay(t, cfg.Node.ClusterAddr)
		cfg.EmailSender, cfg.API.BaseURL, cfg.Accounts.Redirects = c.mailbox, c.baseURL, redirects
		cfg.Identity.Client = providers.NewClient(tenants, cfg.Log)
		c.configs[cfg.Node.Name] = *cfg
	})
	c.use(c.cluster.Servers[:])
	c.World = &apitest.World{T: t, Server: c.cluster.Servers[2]}
	c.Acme = c.NewOrg("acme")
	c.browser = browsertest.Start(t, chromedp.IgnoreCertErrors, chromedp.Flag("disable-back-forward-cache", true))
	return c
}

// running returns the nodes that have not been stopped.
func (c *browserCluster) running() []*apitest.Server {
	return slices.DeleteFunc(slices.Clone(c.cluster.Servers[:]), func(s *apitest.Server) bool { return s == nil })
}

// leaderOf returns the index of the node that leads a partition, or -1.
func (c *browserCluster) leaderOf(p entity.Partition) int {
	return slices.IndexFunc(c.cluster.Servers[:], func(s *apitest.Server) bool { return s != nil && s.Node.Leads(p) })
}

// waitServing waits until all running nodes serve requests, and directs the requests to them.
func (c *browserCluster) waitServing() {
	c.T.Helper()
	nodes := c.running()
	waittest.Until(c.T, "the cluster serves requests", func() bool {
		unhealthy := func(s *apitest.Server) bool { return s.Node.Healthy(c.T.Context()) != nil }
		leaderless := func(p entity.Partition) bool { return c.leaderOf(p) < 0 }
		return !slices.ContainsFunc(partitions, leaderless) && !slices.ContainsFunc(nodes, unhealthy)
	})
	c.use(nodes)
	c.Server = nodes[0]
}

// failLeaders stops nodes in turn until every partition has lost its leader. It restarts all but
// the last of them.
func (c *browserCluster) failLeaders() {
	c.T.Helper()
	for remaining := slices.Clone(partitions); len(remaining) > 0; {
		var i int
		waittest.Until(c.T, "the partition has a leader", func() bool { i = c.leaderOf(remaining[0]); return i >= 0 })
		remaining = slices.DeleteFunc(remaining, c.cluster.Servers[i].Node.Leads)
		c.fail(i)
		if len(remaining) > 0 {
			c.restart(i)
		}
	}
}

// fail stops a node and waits for the other nodes. The network is down while the node stops, so
// that it cannot transfer its leadership.
func (c *browserCluster) fail(i int) {
	c.T.Helper()
	leader := c.cluster.Servers[i]
	c.cluster.Servers[i] = nil
	c.use(c.running())
	c.network.setDown(true)
	if err := leader.Close(); err != nil {
		c.T.Logf("stop the disconnected leader: %v", err) // Commands in progress cannot complete.
	}
	c.network.setDown(false)
	c.waitServing()
}

// restart starts a stopped node again.
func (c *browserCluster) restart(i int) {
	c.T.Helper()
	s, err := apitest.OpenWith("", apitest.Options{Empty: true, Config: func(cfg *server.Config) { *cfg = c.configs[fmt.Sprint("n", i+1)] }})
	if err != nil {
		c.T.Fatal(err)
	}
	c.cluster.Servers[i] = s
	c.waitServing()
}

// peerNetwork relays the connections between nodes, so that a test can interrupt them.
type peerNetwork struct {
	mu    sync.Mutex
	down  bool
	conns []net.Conn
}

// relay returns an address whose connections are relayed to target until the test ends.
func (n *peerNetwork) relay(t *testing.T, target string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Error(err)
		return target
	}
	var relays sync.WaitGroup
	t.Cleanup(func() {
		_ = listener.Close()
		n.setDown(true)
		relays.Wait()
	})
	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from) // Any error ends the connection.
		_, _ = to.Close(), from.Close()
	}
	relays.Go(func() {
		for {
			in, err := listener.Accept()
			if err != nil {
				return
			}
			n.mu.Lock()
			var out net.Conn
			if !n.down {
				out, _ = net.Dial("tcp", target) // Dialing fails if the node has stopped.
			}
			if out == nil {
				_ = in.Close()
			} else {
				n.conns = append(n.conns, in)
				relays.Go(func() { pipe(out, in) })
				relays.Go(func() { pipe(in, out) })
			}
			n.mu.Unlock()
		}
	})
	return listener.Addr().String()
}

// setDown closes all connections, and sets whether new ones are rejected.
func (n *peerNetwork) setDown(down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, conn := range n.conns {
		_ = conn.Close()
	}
	n.down, n.conns = down, nil
}

// tab is a browser tab with its own cookies, storage and passkey authenticator.
type tab struct {
	*browserCluster
	ctx context.Context
}

// openTab opens the front end in a tab that stays open until the browser is closed.
func (c *browserCluster) openTab() *tab {
	c.T.Helper()
	ctx, cancel := chromedp.NewContext(c.browser, chromedp.WithNewBrowserContext())
	context.AfterFunc(c.browser, cancel)
	p := &tab{c, ctx}
	p.check(chromedp.Do(ctx))
	// WebAuthn requires the focus, which only one of the tabs would otherwise have.
	_, err := chromedp.Call(ctx, emulation.SetFocusEmulationEnabled, emulation.SetFocusEmulationEnabledParams{Enabled: true})
	p.check(err)
	_, err = chromedp.Call(ctx, webauthn.Enable, webauthn.EnableParams{})
	p.check(err)
	_, err = chromedp.Call(ctx, webauthn.AddVirtualAuthenticator, webauthn.AddVirtualAuthenticatorParams{Options: &webauthn.VirtualAuthenticatorOptions{
		Protocol: "ctap2", Transport: "internal", HasResidentKey: true, HasUserVerification: true, IsUserVerified: true, AutomaticPresenceSimulation: true,
	}})
	p.check(err)
	p.open(c.frontEnd)
	return p
}

// tabTimeout is the time limit for one step in a tab.
const tabTimeout = time.Minute

// check fails the test, and reports the content of the page, if err is not nil.
func (p *tab) check(err error) {
	p.T.Helper()
	if err != nil {
		ctx, cancel := context.WithTimeout(p.ctx, tabTimeout)
		defer cancel()
		text, _ := chromedp.Run(ctx, chromedp.Evaluate[string](`location.href + "\n" + document.body.innerText`)) // The text only adds detail.
		p.T.Fatalf("%v, at %s", err, text)
	}
}

// navigate runs an action and waits until the page that it leads to has loaded.
func (p *tab) navigate(action chromedp.Action[chromedp.Void]) {
	p.T.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, tabTimeout)
	defer cancel()
	_, err := chromedp.RunResponse(ctx, action)
	p.check(err)
}

func (p *tab) open(url string) {
	p.T.Helper()
	p.navigate(chromedp.Navigate(url))
}

// click clicks the button or link with the given text, and waits for the next page.
func (p *tab) click(text string) {
	p.T.Helper()
	p.see(text)
	p.navigate(chromedp.Click(chromedp.Search(fmt.Sprintf(`//*[self::button or self::a][normalize-space()=%q]`, text))))
}

// leave evaluates an expression that makes the front end open another page.
func (p *tab) leave(format string, args ...any) {
	p.T.Helper()
	p.navigate(chromedp.Func(func(ctx context.Context, _ *chromedp.Target) error {
		_, err := chromedp.Run(ctx, chromedp.Evaluate[bool]("loaded.then(() => "+fmt.Sprintf(format, args...)+"), true"))
		return err
	}))
}

// eval evaluates an asynchronous expression and returns the result as a string.
func (p *tab) eval(format string, args ...any) string {
	p.T.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, tabTimeout)
	defer cancel()
	script := `(async () => { if (typeof loaded !== "undefined") await loaded; return String(await (` + fmt.Sprintf(format, args...) + `)) })()`
	text, err := chromedp.Run(ctx, chromedp.Evaluate[string](script, chromedp.EvalAwaitPromise))
	p.check(err)
	return text
}

// expect fails the test unless an expression has the wanted value.
func (p *tab) expect(want, format string, args ...any) {
	p.T.Helper()
	if got := p.eval(format, args...); got != want {
		p.check(fmt.Errorf("%s: got %q, want %q", fmt.Sprintf(format, args...), got, want))
	}
}

// see fails the test unless the page displays the text.
func (p *tab) see(text string) {
	p.T.Helper()
	p.expect("true", "document.body.innerText.includes(%q)", text)
}

func (p *tab) fill(id, value string) {
	p.T.Helper()
	p.eval("document.getElementById(%q).value = %q", id, value)
}

// replay sends one of the browser's requests again, and checks that the response contains the
// given error.
func (p *tab) replay(used apitest.Call, message string) {
	p.T.Helper()
	if a := p.Request(used); a.Header.Get("Location") != "" || !strings.Contains(a.Text, message) {
		p.T.Errorf("replay of %s: want %q, got %d %s %s", used.Path, message, a.Status, a.Header.Get("Location"), a.Text)
	}
}
