//go:build proxies

package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

const (
	proxiedAPI  = "https://api.example.org"
	proxiedSite = "https://www.example.org"
	// proxyClientIP differs from the address from which the proxies connect to the nodes.
	proxyClientIP = "127.0.0.77"
)

// testProxy is a running reverse proxy.
type testProxy struct {
	name   string
	client *http.Client // sends requests for any host to the proxy
}

// TestProxyConfigurations runs nginx and Caddy with the files in docs/install, in front of a
// cluster.
func TestProxyConfigurations(t *testing.T) {
	c := newTestCluster(t, "TRELLIS_TRUSTED_PROXIES=127.0.0.1", "TRELLIS_PUBLIC_REGISTRATION=true",
		"TRELLIS_NEW_APPLICATIONS=open", "TRELLIS_ADMIN_PASSWORD_MIN_LENGTH=4", "TRELLIS_PARTITIONS=1",
		"TRELLIS_MAX_ASSET_MB=100")
	for i := range 3 {
		c.start(i)
	}
	for i := range 3 {
		c.waitReady(i)
	}
	c.createOrganization(http.DefaultClient)
	site := writeSite(t, map[string]string{"index.html": "home page"})
	deployLog := &syncBuffer{}
	waittest.Until(t, "the site is deployed", func() bool { // The command fails during an election.
		out, err := c.trellis(0, "deploy", site, "--site", "--host", "www.example.org", "--org", "acme", "--app", "sandbox")
		fmt.Fprint(deployLog, out)
		return err == nil
	}, deployLog)
	proxies := []*testProxy{startProxy(t, c, "nginx"), startProxy(t, c, "caddy")}
	for _, p := range proxies {
		t.Run(p.name+"/forwarding", func(t *testing.T) { p.testForwarding(t, c) })
		t.Run(p.name+"/site", func(t *testing.T) {
			for range 3 { // once for each node
				waittest.Until(t, "the node serves the site", func() bool {
					body, err := io.ReadAll(p.open(t, "GET", proxiedSite+"/", "").Body)
					return err == nil && string(body) == "home page"
				})
			}
		})
		t.Run(p.name+"/superuser", p.testSuperuserPaths)
		t.Run(p.name+"/upload", p.testUpload)
		t.Run(p.name+"/resumable", p.testResumableUpload)
		t.Run(p.name+"/stream", p.testStream)
	}
	t.Run("nginx/cache", func(t *testing.T) { startProxy(t, c, "nginx", nginxCache).testCache(t) })
	_ = c.running[0].stop(syscall.SIGKILL) // the error reports the signal
	for _, p := range proxies {
		t.Run(p.name+"/failover", func(t *testing.T) {
			for range 6 {
				p.want(t, 200, "GET", proxiedAPI+"/acme/sandbox/notes", "")
			}
			// Caddy can respond to a write with 502 until its health check has removed the node.
			succeeded := 0
			waittest.Until(t, "six consecutive writes succeed", func() bool {
				switch status := p.open(t, "POST", proxiedAPI+"/acme/sandbox/notes", `{}`).StatusCode; {
				case status == http.StatusOK:
					succeeded++
				case status == http.StatusBadGateway && p.name == "caddy":
					succeeded = 0
				default:
					t.Fatalf("got status %d, want 200", status)
				}
				return succeeded == 6
			})
			p.testStream(t)
		})
	}
	for _, node := range c.running[1:] {
		_ = node.stop(syscall.SIGKILL) // the error reports the signal
	}
	for _, p := range proxies {
		t.Run(p.name+"/outage", func(t *testing.T) {
			t.Parallel() // Caddy waits for lb_try_duration.
			p.want(t, http.StatusLocked, "HEAD", proxiedAPI+"/acme/sandbox/clips/_uploads/any", "", "Tus-Resumable", "1.0.0")
		})
	}
}

// nginxCache makes nginx a shared cache. Like many CDNs, it also stores responses that have no
// Cache-Control header.
const nginxCache = "proxy_cache_path cache keys_zone=files:1m; proxy_cache files; proxy_cache_valid any 1h; " +
	"add_header X-Cache $upstream_cache_status always;"

// startProxy starts a proxy. It changes only the addresses and paths in the configuration, and adds
// the given directives to the http block of nginx.
func startProxy(t *testing.T, c *testCluster, name string, directives ...string) *testProxy {
	t.Helper()
	cert, key, pool := writeCertificate(t, "api.example.org", "www.example.org")
	dir, addr := t.TempDir(), nodetest.FreeAddr(t)
	path := filepath.Join(dir, "config")
	replacements := []string{"10.0.0.1:8080", c.http[0], "10.0.0.2:8080", c.http[1], "10.0.0.3:8080", c.http[2]}
	var file, wrapper string
	var args []string
	if name == "nginx" {
		file, args = "nginx.conf", []string{"-e", "stderr", "-p", dir, "-c", path}
		wrapper = "daemon off; master_process off; pid pid; events {} http { access_log off; client_body_temp_path body; " +
			"proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;" +
			strings.Join(directives, " ") + "\n%s}"
		replacements = append(replacements, "listen 80", "listen "+nodetest.FreeAddr(t), "listen 443", "listen "+addr,
			"listen [::]:80", "listen unix:"+dir+"/80", "listen [::]:443", "listen unix:"+dir+"/443",
			"/etc/nginx/fullchain.pem", cert, "/etc/nginx/key.pem", key, "/var/log/nginx", dir)
	} else {
		_, port, _ := strings.Cut(addr, ":")
		file, args = "Caddyfile", []string{"run", "--adapter", "caddyfile", "--config", path}
		wrapper = "{\nadmin off\nauto_https disable_redirects\nhttps_port " + port + "\n}\n%s"
		replacements = append(replacements, "www.example.org {", "www.example.org {\nbind 127.0.0.1\ntls "+cert+" "+key)
	}
	text, err := os.ReadFile("../../docs/install/" + file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, fmt.Appendf(nil, wrapper, strings.NewReplacer(replacements...).Replace(string(text))), 0o600); err != nil {
		t.Fatal(err)
	}
	server := &process{t: t, cmd: exec.Command(name, args...), out: &syncBuffer{}}
	server.cmd.Env = append(os.Environ(), "XDG_DATA_HOME="+dir, "XDG_CONFIG_HOME="+dir)
	server.cmd.Stdout, server.cmd.Stderr = server.out, server.out
	if err := server.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.stop(syscall.SIGKILL) }) // the exit status is irrelevant during cleanup

	p := &testProxy{name: name, client: newProxyClient(addr, pool)}
	t.Cleanup(p.client.CloseIdleConnections)
	waittest.Until(t, name+" serves", func() bool {
		res, err := p.client.Get(proxiedAPI + "/status")
		return err == nil && res.Body.Close() == nil && res.StatusCode == http.StatusOK
	}, server.out)
	return p
}

func newProxyClient(addr string, roots *x509.CertPool) *http.Client {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(proxyClientIP)}}
	return &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		TLSClientConfig:   &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		ForceAttemptHTTP2: true,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dialer.DialContext(ctx, network, addr)
		},
	}}
}

// open sends a request, and retries it while the cluster is unavailable. The header argument
// consists of names and values.
func (p *testProxy) open(t *testing.T, method, url, body string, header ...string) (res *http.Response) {
	t.Helper()
	waittest.Until(t, "the cluster is available", func() bool {
		req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		for i := 0; i < len(header); i += 2 {
			req.Header.Set(header[i], header[i+1])
		}
		sent := time.Now()
		if res, err = p.client.Do(req); err != nil {
			t.Fatal(err)
		}
		responseBody := res.Body
		t.Cleanup(func() { _ = responseBody.Close() }) // the test has read what it needs
		// Caddy reports the last node's error if no node is healthy for all of lb_try_duration.
		timedOut := res.StatusCode == http.StatusBadGateway && time.Since(sent) >= 10*time.Second
		return res.StatusCode != http.StatusServiceUnavailable && !timedOut
	})
	return res
}

// want checks the status and the HTTP version of a response, and returns its body.
func (p *testProxy) want(t *testing.T, status int, method, url, body string, header ...string) string {
	t.Helper()
	res := p.open(t, method, url, body, header...)
	text, err := io.ReadAll(res.Body)
	if err != nil || res.StatusCode != status || res.ProtoMajor != 2 {
		t.Errorf("%s %s: got %s %d (%v), want HTTP/2.0 %d: %.300s", method, url, res.Proto, res.StatusCode, err, status, text)
	}
	return string(text)
}

func (p *testProxy) testForwarding(t *testing.T, c *testCluster) {
	forged := []string{
		"X-Forwarded-For", "203.0.113.9", "X-Forwarded-Host", "evil.example", "X-Forwarded-Proto", "http",
		"Forwarded", "for=203.0.113.9;host=evil.example;proto=http",
	}
	if body := p.want(t, 200, "GET", proxiedAPI+"/acme/sandbox/notes", "", forged...); !strings.Contains(body, `"`+proxiedAPI+"/") {
		t.Errorf("the response has no link to %s: %s", proxiedAPI, body)
	}
	// The audit log records the address of a sign-in.
	logged := func(ip string) (n int) {
		for _, node := range c.running {
			n += strings.Count(node.out.String(), ip)
		}
		return n
	}
	before := logged(proxyClientIP)
	p.want(t, 200, "POST", proxiedAPI+"/management/token", `{"grant_type":"password","username":"dana","password":"s3same"}`, forged...)
	waittest.Until(t, "a node logs the client's address", func() bool { return logged(proxyClientIP) > before }, c.running[0].out)
	if logged("203.0.113.9") > 0 {
		t.Error("a node accepted a forged address")
	}
}

func (p *testProxy) testSuperuserPaths(t *testing.T) {
	for _, path := range []string{
		"/system/cluster", "//system/cluster", "/%73ystem/cluster", "/SYSTEM/cluster", "/system;a/cluster",
		"/metrics", "/portal/api/metrics", "/portal/api/system/cluster", "/portal/api//system/cluster",
	} {
		for _, origin := range []string{proxiedAPI, proxiedSite} {
			p.want(t, 403, "GET", origin+path, "")
		}
	}
}

func (p *testProxy) testUpload(t *testing.T) {
	url, file := proxiedAPI+"/acme/sandbox/files/"+p.name, strings.Repeat("0123456789abcdef", 3<<16)
	p.want(t, 200, "PUT", url, `{}`)
	form := "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a.bin\"\r\nContent-Type: application/octet-stream\r\n\r\n" + file + "\r\n--b--\r\n"
	p.want(t, 200, "PUT", url, form, "Content-Type", "multipart/form-data; boundary=b")
	if got := p.want(t, 200, "GET", url, "", "Accept", "application/octet-stream"); got != file {
		t.Errorf("the download differs from the upload: got %d bytes, want %d", len(got), len(file))
	}
}

// testResumableUpload verifies that a request above nginx's usual size limit is stored while its
// body is still incomplete.
func (p *testProxy) testResumableUpload(t *testing.T) {
	const length = 80 << 20
	created := p.open(t, "POST", proxiedAPI+"/acme/sandbox/clips/_uploads", "", "Tus-Resumable", "1.0.0", "Upload-Length", fmt.Sprint(length))
	url := created.Header.Get("Location")
	if created.StatusCode != http.StatusCreated || !strings.HasPrefix(url, proxiedAPI+"/acme/sandbox/clips/_uploads/") {
		t.Fatalf("got status %d and location %q", created.StatusCode, url)
	}
	stalled, stall := io.Pipe()
	patch, err := http.NewRequestWithContext(t.Context(), "PATCH", url, io.MultiReader(strings.NewReader(strings.Repeat("x", 3<<20)), stalled))
	if err != nil {
		t.Fatal(err)
	}
	patch.ContentLength = length
	patch.Header = http.Header{"Tus-Resumable": {"1.0.0"}, "Upload-Offset": {"0"}, "Content-Type": {"application/offset+octet-stream"}}
	var sender sync.WaitGroup
	sender.Go(func() {
		if res, err := p.client.Do(patch); err == nil {
			t.Errorf("the incomplete request got status %d (%v)", res.StatusCode, res.Body.Close())
		}
	})
	defer sender.Wait()
	defer stall.CloseWithError(io.ErrUnexpectedEOF)
	waittest.Until(t, "the upload has made progress", func() bool {
		offset := p.open(t, "HEAD", url, "", "Tus-Resumable", "1.0.0").Header.Get("Upload-Offset")
		return offset != "" && offset != "0"
	})
}

// testCache verifies that a shared cache fetches a public image once, and never stores a private
// image or an error.
func (p *testProxy) testCache(t *testing.T) {
	const app = proxiedAPI + "/acme/sandbox"
	var signIn struct {
		Token string `json:"access_token"`
	}
	body := p.want(t, 200, "POST", proxiedAPI+"/management/token", `{"grant_type":"password","username":"dana","password":"s3same"}`)
	if err := json.Unmarshal([]byte(body), &signIn); err != nil {
		t.Fatal(err)
	}
	admin := []string{"Authorization", "Bearer " + signIn.Token}
	image := fakeJPEG(1, 100<<10)
	file := fmt.Sprintf("/_file?v=%x", md5Of(image))
	p.want(t, 200, "PUT", app+"/pictures/_settings", `{"rules":{"read":"name = 'public'"}}`, admin...)
	for _, name := range []string{"public", "private"} {
		p.want(t, 200, "PUT", app+"/pictures/"+name, `{}`, admin...)
		p.want(t, 200, "PUT", app+"/pictures/"+name, string(image), append(admin, "Content-Type", "image/jpeg")...)
	}
	// get reports whether the image came from a node.
	get := func(url string, header ...string) bool {
		t.Helper()
		res := p.open(t, "GET", url, "", header...)
		got, err := io.ReadAll(res.Body)
		if err != nil || !bytes.Equal(got, image) || res.Header.Get("Access-Control-Allow-Origin") != "*" {
			t.Fatalf("GET %s: got %d with %d bytes (%v): %v", url, res.StatusCode, len(got), err, res.Header)
		}
		return res.Header.Get("X-Cache") != "HIT"
	}

	public := app + "/pictures/public" + file
	p.want(t, 200, "GET", public, "", "Authorization", "Bearer invalid", "Accept", "application/javascript") // a JSONP error
	p.want(t, 400, "GET", public, "", "X-Trellis-Consistency", "invalid")
	fetches := 0
	for i := range 100 {
		if get(public, "Origin", fmt.Sprintf("https://site%d.example", i)) {
			fetches++
		}
	}
	if fetches != 1 {
		t.Errorf("the public image was fetched %d times, want once", fetches)
	}

	var signed struct{ Files []struct{ Path string } }
	body = p.want(t, 200, "GET", app+"/pictures/_fileurls?entity=private", "", admin...)
	if err := json.Unmarshal([]byte(body), &signed); err != nil {
		t.Fatal(err)
	}
	private := app + "/pictures/private" + file
	for range 3 { // once for each node
		allFetched := get(private, admin...) && get(private+"&access_token="+signIn.Token) &&
			get(fmt.Sprintf("%s%s&v=%x", app, signed.Files[0].Path, md5Of(image)))
		if !allFetched {
			t.Error("the cache has stored the private image")
		}
		p.want(t, 404, "GET", private, "")
	}
}

// testStream verifies that events arrive while the response is open. It reconnects as a client
// does, because a node ends a stream while the cluster has no leader.
func (p *testProxy) testStream(t *testing.T) {
	waittest.Until(t, "a stream delivers a change", func() bool {
		res := p.open(t, "GET", proxiedAPI+"/acme/sandbox/notes/_changes?since=now", "", "Accept", "text/event-stream")
		if res.StatusCode != http.StatusOK {
			t.Fatalf("got status %d, want 200", res.StatusCode)
		}
		p.want(t, 200, "POST", proxiedAPI+"/acme/sandbox/notes", `{"text":"streamed"}`)
		lines := bufio.NewScanner(res.Body)
		for lines.Scan() {
			if strings.Contains(lines.Text(), "streamed") {
				return true
			}
		}
		if err := lines.Err(); err != nil {
			t.Fatal(err)
		}
		return false
	})
}
