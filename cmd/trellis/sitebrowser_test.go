//go:build browser

package main

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"image"
	"image/png"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/cdproto/network"
	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/acmetest"
	"github.com/trellisdb/trellis/api/browsertest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

const (
	testAPIURL     = "https://" + testDomain
	testSiteDomain = "todo.example.net"
)

// TestHostedSiteInBrowser verifies that one process serves examples/todo.html and its API over
// HTTP/2, with automatic certificates and without a proxy.
func TestHostedSiteInBrowser(t *testing.T) {
	const secondDomain = "api2.example.org"
	https, plain := nodetest.FreeAddr(t), nodetest.FreeAddr(t)
	ca := acmetest.Start(t, acmetest.Options{Backends: []string{plain}})
	p := launch(t, t.TempDir(), append(ca.Environment(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword,
		"TRELLIS_DOMAIN="+testDomain+","+secondDomain, "TRELLIS_BASE_URL="+testAPIURL,
		"TRELLIS_HTTPS_ADDR="+https, "TRELLIS_REDIRECT_ADDR="+plain)...)
	logOutputOnFailure(t, p)
	deployTodoSite(t, p)
	for _, name := range []string{testDomain, secondDomain} {
		waittest.Until(t, "the approval of "+name+" is rejected", func() bool {
			out, err := runOnTodoApp(p, "hosts", "approve", name)
			if err == nil {
				t.Fatalf("a name of the API was approved for a site: %s", out)
			}
			return strings.Contains(out, "is a host name of the API")
		})
	}

	b := startSiteBrowser(t, https, awaitSiteCertificates(t, ca, https))
	b.signUpAndAddTasks()

	// The browser rejects any other certificate, such as the one of the CA's own server.
	if err := chromedp.Do(b.ctx, chromedp.Navigate(ca.Directory)); err == nil || !strings.Contains(err.Error(), "ERR_CERT_") {
		t.Errorf("navigation to a server with another certificate returned %v, want a certificate error", err)
	}
}

// TestHostedSiteSurvivesLeaderKillInBrowser serves the same application from three processes behind
// a TCP load balancer. It kills the leader of the system partition, which has all of the browser's
// connections. The open tabs must keep working without a reload.
func TestHostedSiteSurvivesLeaderKillInBrowser(t *testing.T) {
	t.Setenv("TRELLIS_BASE_URL", testAPIURL)
	c := newHTTPSCluster(t, acmetest.Options{})
	logOutputOnFailure(t, c.running[:]...)
	for i := range c.running {
		c.waitReady(i)
	}
	deployTodoSite(t, c.running[0])
	certs := awaitSiteCertificates(t, c.ca, c.https[:]...)

	leader := c.leader(0)
	b := startSiteBrowser(t, startFailoverProxy(t, c.https[leader], c.https[(leader+1)%3], c.https[(leader+2)%3]), certs)
	first, second := b.signUpAndAddTasks()

	c.kill(leader)
	second.addTask("eggs", 5)
	first.awaitTasks("eggs:5 cake:3 milk")
	second.awaitTasks("eggs:5 cake:3 milk")
	b.openTab().awaitTasks("eggs:5 cake:3 milk")
	b.checkResponses()
}

// logOutputOnFailure logs the output of the processes if the test fails.
func logOutputOnFailure(t *testing.T, processes ...*process) {
	t.Cleanup(func() {
		if t.Failed() {
			for _, p := range processes {
				t.Logf("output of %s:\n%s", p.url, p.out)
			}
		}
	})
}

// runOnTodoApp runs a command for the application acme/todo as the superuser.
func runOnTodoApp(p *process, args ...string) (string, error) {
	cmd := exec.Command(binary, append(args, "--org", "acme", "--app", "todo", "--url", p.url)...)
	cmd.Env = append(os.Environ(), "TRELLIS_SUPERUSER_PASSWORD="+clusterPassword)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// deployTodoSite creates the application acme/todo and deploys its page on testSiteDomain.
func deployTodoSite(t *testing.T, p *process) {
	t.Helper()
	for _, r := range []struct{ path, body string }{
		{"/management/orgs", `{"organization":"acme","username":"dana","email":"dana@example.org","password":"open s3same, please"}`},
		{"/management/orgs/acme/apps", `{"name":"todo","access":"owner"}`},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.url+r.path, strings.NewReader(r.body))
		if err != nil {
			t.Fatal(err)
		}
		req.SetBasicAuth("superuser", clusterPassword)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close() // The body was fully read.
		if err != nil || resp.StatusCode != http.StatusOK {
			t.Fatalf("POST %s: status %d, %v: %s", r.path, resp.StatusCode, err, body)
		}
	}

	// The client retries for longer than by default, because the test machine may stall.
	page := strings.Replace(readRepositoryFile(t, "examples/todo.html"), "App(url)", "App(url, { retryTimeout: 300000 })", 1)
	dir := writeSite(t, map[string]string{"index.html": page})
	var out string
	waittest.Until(t, "the site is deployed", func() bool {
		var err error
		if out, err = runOnTodoApp(p, "deploy", dir, "--site", "--host", testSiteDomain); err != nil {
			t.Log(out)
		}
		return err == nil
	})
}

// awaitSiteCertificates waits until every address presents certificates for the API and the site
// that chain to the CA's root, and returns them.
func awaitSiteCertificates(t *testing.T, ca *acmetest.CA, addrs ...string) (certs []*x509.Certificate) {
	t.Helper()
	for _, addr := range addrs {
		for _, name := range []string{testDomain, testSiteDomain} {
			var cert *x509.Certificate
			waittest.Until(t, addr+" presents a certificate for "+name, func() bool {
				cert = ca.Served(addr, name)
				return cert != nil
			})
			certs = append(certs, cert)
		}
	}
	return certs
}

// startFailoverProxy starts a TCP load balancer and returns its address. It passes each connection
// to the first backend that accepts it.
func startFailoverProxy(t *testing.T, backends ...string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	relay := func(client net.Conn) {
		defer client.Close()
		defer context.AfterFunc(t.Context(), func() { _ = client.Close() })()
		for _, addr := range backends {
			backend, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr)
			if err != nil {
				continue
			}
			// The peers detect a failed copy, because it closes their connections.
			running.Go(func() {
				defer backend.Close()
				_, _ = io.Copy(backend, client)
			})
			_, _ = io.Copy(client, backend)
			return
		}
	}
	running.Go(func() {
		for {
			client, err := ln.Accept()
			if err != nil {
				return
			}
			running.Go(func() { relay(client) })
		}
	})
	t.Cleanup(func() {
		_ = ln.Close() // The listener has no data to flush.
		running.Wait()
	})
	return ln.Addr().String()
}

// siteBrowser is a browser that records the responses that its tabs receive.
type siteBrowser struct {
	t   *testing.T
	ctx context.Context

	mu        sync.Mutex
	responses []*network.Response
}

// startSiteBrowser starts a browser that connects to addr for port 443 of the API and the site.
// Chromium has no flag that adds a root, so it trusts the public keys of certs instead. The caller
// must have verified their chains.
func startSiteBrowser(t *testing.T, addr string, certs []*x509.Certificate) *siteBrowser {
	t.Helper()
	var pins []string
	for _, cert := range certs {
		sum := sha256.Sum256(cert.RawSubjectPublicKeyInfo)
		pins = append(pins, base64.StdEncoding.EncodeToString(sum[:]))
	}
	rules := fmt.Sprintf("MAP %s:443 %s, MAP %s:443 %[2]s, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", testDomain, addr, testSiteDomain)
	return &siteBrowser{t: t, ctx: browsertest.Start(t, chromedp.Flag("host-resolver-rules", rules), chromedp.Flag("no-proxy-server", true),
		chromedp.Flag("ignore-certificate-errors-spki-list", strings.Join(pins, ",")))}
}

// signUpAndAddTasks signs up in one tab, and verifies that a second tab displays its changes.
func (b *siteBrowser) signUpAndAddTasks() (first, second *todoTab) {
	b.t.Helper()
	first = b.openTab()
	first.await(`account.hidden ? 'loading' : 'loaded'`, "loaded")
	first.evaluate(`account.username.value = 'ana'; account.password.value = 'sunny-day-1'; account.querySelector('[value=up]').click()`)
	first.await(`add.hidden ? 'signed out' : 'signed in'`, "signed in")
	first.addTask("milk", 0)

	// Once the second tab has loaded the list, only a live update can add the next task.
	second = b.openTab()
	second.awaitTasks("milk")
	first.addTask("cake", 3)
	first.awaitTasks("cake:3 milk")
	second.awaitTasks("cake:3 milk")
	b.checkResponses()
	return first, second
}

// checkResponses verifies that all responses since the last call used HTTP/2 and the certificate of
// their own host name, and that they include the page, the client, data, a picture and a stream.
func (b *siteBrowser) checkResponses() {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	var seen []string
	for _, r := range b.responses {
		u, err := url.Parse(r.URL)
		if err != nil {
			b.t.Fatal(err)
		}
		if u.Scheme == "data" { // Chromium's error pages embed their images.
			continue
		}
		if r.Protocol != "h2" || r.SecurityDetails == nil || !slices.Equal(r.SecurityDetails.SanList, []string{u.Host}) {
			b.t.Errorf("%s used protocol %q and TLS parameters %+v, want h2 and a certificate for its host", r.URL, r.Protocol, r.SecurityDetails)
		}
		// The retries of awaitTasks must not hide a rejected URL.
		if strings.Contains(u.Path, "/_file/") && r.Status/100 == 4 && r.Status != http.StatusTooManyRequests {
			b.t.Errorf("%s returned status %d", r.URL, r.Status)
		}
		if r.Status == http.StatusOK {
			seen = append(seen, u.Host+" "+r.MimeType)
		}
	}
	for _, want := range []string{
		testSiteDomain + " text/html", testDomain + " text/javascript", testDomain + " application/json",
		testDomain + " image/png", testDomain + " text/event-stream",
	} {
		if !slices.Contains(seen, want) {
			b.t.Errorf("the browser did not receive %q; got %q", want, seen)
		}
	}
	b.responses = nil
}

// todoTab is a tab that displays examples/todo.html.
type todoTab struct {
	t   *testing.T
	ctx context.Context
}

// openTab opens the site in a new tab that does not use the browser's cache.
func (b *siteBrowser) openTab() *todoTab {
	b.t.Helper()
	ctx, closeTab := chromedp.NewContext(b.ctx)
	b.t.Cleanup(closeTab)
	if _, err := chromedp.Call(ctx, network.SetCacheDisabled, network.SetCacheDisabledParams{CacheDisabled: true}); err != nil {
		b.t.Fatal(err)
	}
	err := chromedp.Listen(ctx, func(event any) {
		if e, ok := event.(*network.EventResponseReceived); ok {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.responses = append(b.responses, e.Response)
		}
	})
	if err != nil {
		b.t.Fatal(err)
	}
	// A node responds with 503 during an election, so reload until the page's script has run.
	waittest.Until(b.t, "the page has loaded", func() bool {
		loaded, err := false, chromedp.Do(ctx, chromedp.Navigate("https://"+testSiteDomain+"/"))
		if err == nil {
			loaded, err = chromedp.Run(ctx, chromedp.Evaluate[bool](`isSecureContext && !!document.forms.account?.onsubmit`))
		}
		if !loaded {
			b.t.Logf("the page did not load (error: %v); retrying", err)
			time.Sleep(time.Second) // Stay below the rate limits.
		}
		return loaded
	})
	return &todoTab{b.t, ctx}
}

// evaluate runs a script and returns the value of its last statement as a string. The script can
// refer to the page's elements by their IDs.
func (tab *todoTab) evaluate(script string) string {
	tab.t.Helper()
	result, err := chromedp.Run(tab.ctx, chromedp.Evaluate[string](fmt.Sprintf("String(eval(%q))", script)))
	if err != nil {
		tab.t.Fatalf("%s: %v", script, err)
	}
	return result
}

// await waits until a script returns want. It logs every change of the result and of the page's
// error message.
func (tab *todoTab) await(script, want string) {
	tab.t.Helper()
	var last string
	waittest.Until(tab.t, fmt.Sprintf("the page's state is %q", want), func() bool {
		got := tab.evaluate(script)
		if state := fmt.Sprintf("state %q, message %q", got, tab.evaluate("message.textContent")); state != last {
			tab.t.Log(state)
			last = state
		}
		return got == want
	})
}

// awaitTasks waits until the list displays the given tasks. A task with a picture has the form
// "text:width", where width is that of the decoded picture. Browsers do not retry a picture after a
// 503, so awaitTasks requests a failed picture again.
func (tab *todoTab) awaitTasks(want string) {
	tab.t.Helper()
	tab.await(`[...list.children].map(row => {
		const text = row.querySelector('span').textContent, image = row.querySelector('img')
		if (image?.src && image.complete && !image.naturalWidth) image.src = image.src
		return image ? text + ':' + image.naturalWidth : text
	}).join(' ')`, want)
}

// addTask submits a task, with a picture unless pictureWidth is 0, and waits until it is stored.
func (tab *todoTab) addTask(text string, pictureWidth int) {
	tab.t.Helper()
	if pictureWidth > 0 {
		var picture bytes.Buffer
		if err := png.Encode(&picture, image.NewGray(image.Rect(0, 0, pictureWidth, 1))); err != nil {
			tab.t.Fatal(err)
		}
		file := filepath.Join(tab.t.TempDir(), text+".png")
		if err := os.WriteFile(file, picture.Bytes(), 0o600); err != nil {
			tab.t.Fatal(err)
		}
		if err := chromedp.Do(tab.ctx, chromedp.SetUploadFiles(chromedp.CSS(`[name="picture"]`), []string{file})); err != nil {
			tab.t.Fatal(err)
		}
	}
	tab.evaluate(fmt.Sprintf(`add.text.value = %q; add.querySelector('button').click()`, text))
	tab.await(`add.text.value ? 'saving' : 'saved'`, "saved")
}

// TestNewProjectInBrowser uses the page that "trellis init" creates, as two users.
func TestNewProjectInBrowser(t *testing.T) {
	url := startServer(t, t.TempDir(), "TRELLIS_PARTITIONS=1", "TRELLIS_FUNCTIONS_ORGS=*")
	const register = `curl -sf -o /dev/null http://localhost:8080/management/orgs -d "organization=acme&username=dana&email=dana@example.org&password=s3same-open"`
	runSteps(t, []step{{command: register}}, url, ".")
	tab := &todoTab{t, browsertest.Start(t, chromedp.Flag("host-resolver-rules", "MAP * 127.0.0.1"), chromedp.Flag("no-proxy-server", true))}
	var snippets []string
	for _, file := range []string{
		"docs/guides/projects.md", "docs/guides/hosting.md", "docs/guides/ai-assistant.md",
		"cmd/trellis/internal/app/starter/public/app.js", "examples/chat/public/app.js",
	} {
		snippet := regexp.MustCompile(`(?s)const url = await .*?\n\)`).FindString(readRepositoryFile(t, file))
		if snippet == "" {
			t.Fatalf("%s has no snippet that finds the application's URL", file)
		}
		snippets = append(snippets, snippet)
	}
	enterProject(t, "")
	t.Setenv("TRELLIS_URL", url)
	expectCommand(t, "", "init", "Created")
	expectCommand(t, "s3same-open", "login --username dana", "Signed in")
	expectCommand(t, "", "deploy", "up to date")
	if err := chromedp.Do(tab.ctx, chromedp.Navigate(strings.Replace(url, "127.0.0.1", "demo.acme.localhost", 1))); err != nil {
		t.Fatal(err)
	}
	for _, user := range []string{"ana", "bo"} {
		tab.await("greeting.textContent", "Hello, world!")
		tab.evaluate(`account.username.value = '` + user + `'; account.password.value = 'sunny-day-1'; signup.click()`)
		tab.await("greeting.textContent", "Hello, "+user+"!")
		tab.evaluate(`add.text.value = '<b>` + user + `'; add.requestSubmit()`)
		tab.await("notes.textContent + message.textContent", "<b>"+user)
		tab.evaluate("signout.click()")
	}

	// After one visit, each snippet also finds the application while the browser is offline.
	expectSnippet := func(want string) {
		for _, snippet := range snippets {
			tab.evaluate(`window.found = ''; (async () => {
				` + snippet + `
				found = new URL(url).pathname + await fetch('/').then(() => ' online', () => ' offline')
			})()`)
			tab.await("found", want)
		}
	}
	expectSnippet("/acme/demo online")
	offline := network.EmulateNetworkConditionsByRuleParams{
		MatchedNetworkConditions: []*network.Conditions{{Offline: true, DownloadThroughput: -1, UploadThroughput: -1}},
	}
	if _, err := chromedp.Call(tab.ctx, network.EmulateNetworkConditionsByRule, offline); err != nil {
		t.Fatal(err)
	}
	expectSnippet("/acme/demo offline")
}
