package extensions_test

import (
	"bufio"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// portalTab sends requests to /portal/api as the portal does, and stores the session cookie.
type portalTab struct {
	*testing.T
	url    string
	cookie *http.Cookie
}

// send sends a request and returns the response without reading its body. Headers are given as
// alternating names and values; an empty value omits the header.
func (p *portalTab) send(method, path, body string, headers ...string) *http.Response {
	p.Helper()
	req, err := http.NewRequestWithContext(p.Context(), method, p.url+"/portal/api"+path, strings.NewReader(body))
	if err != nil {
		p.Fatal(err)
	}
	req.Close = true
	req.Header = http.Header{"X-Portal-Key": {resttest.PortalKey}, "Origin": {p.url}, "Content-Type": {"application/json"}}
	if p.cookie != nil {
		req.AddCookie(p.cookie)
	}
	for i := 0; i < len(headers); i += 2 {
		if req.Header.Set(headers[i], headers[i+1]); headers[i+1] == "" {
			req.Header.Del(headers[i])
		}
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		p.Fatal(err)
	}
	p.Cleanup(func() { resp.Body.Close() })
	for _, c := range resp.Cookies() {
		p.cookie = c
	}
	if h := resp.Header; h.Get("Access-Control-Allow-Credentials")+h.Get("WWW-Authenticate") != "" || h.Get("Cache-Control") != "no-store" {
		p.Errorf("%s %s: headers %v", method, path, h)
	}
	return resp
}

// want sends a request, checks the response status and returns the body.
func (p *portalTab) want(status int, method, path, body string, headers ...string) string {
	p.Helper()
	resp := p.send(method, path, body, headers...)
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status || resp.Header.Get("Access-Control-Allow-Origin") != "" {
		p.Fatalf("%s %s %q: want %d, got %d %v %s, %v", method, path, headers, status, resp.StatusCode, resp.Header, text, err)
	}
	return string(text)
}

const asDana = `{"grant_type":"password","username":"dana","password":"dana-secret"}`

func portalCipher(t *testing.T) cipher.AEAD {
	t.Helper()
	block, err := aes.NewCipher(make([]byte, 32))
	if err != nil {
		t.Fatal(err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		t.Fatal(err)
	}
	return aead
}

// token returns the access token in the session cookie, decrypted with the portal key.
func (p *portalTab) token() string {
	p.Helper()
	text, err := base64.RawURLEncoding.DecodeString(p.cookie.Value)
	if err == nil {
		text, err = portalCipher(p.T).Open(nil, nil, text, nil)
	}
	if err != nil {
		p.Fatal(err)
	}
	return string(text)
}

// TestSessionHidesItsToken verifies that no response body reveals the access token of a portal
// session, even when the token is refreshed. It also verifies that signing out revokes both the
// original and the refreshed tokens.
func TestSessionHidesItsToken(t *testing.T) {
	t.Parallel()
	s := apitest.Start(t)
	p := &portalTab{T: t, url: s.URL}
	hides := func(body string) {
		t.Helper()
		if strings.Contains(body, `token":`) || strings.Contains(body, p.token()) || !strings.Contains(body, `"dana"`) {
			t.Errorf("response exposes a token or lacks the user: %s", body)
		}
	}
	hides(p.want(200, "POST", "/management/token", asDana))
	first := p.cookie
	for _, path := range []string{"/management/token", "/management/me", "/management//TOKEN/", "/management/%6de"} {
		hides(p.want(200, "GET", path, "", "Origin", ""))
		if p.cookie.Name != first.Name {
			t.Errorf("GET %s set a second cookie", path)
		}
		hides(p.want(200, "POST", path, `{"ttl":3600000}`))
	}
	for _, path := range []string{"/management/users/dana", "/management/orgs/acme/users/dana"} {
		hides(p.want(200, "GET", path, ""))
	}
	last := p.cookie
	p.want(200, "PUT", "/management/users/dana/revoketoken", "")
	if p.cookie.MaxAge >= 0 || p.cookie.Name != first.Name {
		t.Errorf("after signing out: %s", p.cookie)
	}
	for _, p.cookie = range []*http.Cookie{first, last} {
		p.want(401, "GET", "/management/me", "")
	}
}

// TestSessionRequiresCookieAndKey verifies that neither the cookie nor the key is usable without
// the other, and that they are usable only by the portal.
func TestSessionRequiresCookieAndKey(t *testing.T) {
	t.Parallel()
	s := apitest.Start(t)
	p := &portalTab{T: t, url: s.URL}
	p.want(403, "POST", "/management/token", asDana, "X-Portal-Key", "")
	p.want(200, "POST", "/management/token", asDana)
	const org = "/management/orgs/acme"
	for _, method := range []string{"GET", "HEAD", "POST", "PUT", "DELETE"} {
		p.want(403, method, org, "", "X-Portal-Key", "")
		p.want(403, method, org, "", "Sec-Fetch-Site", "same-site")
		p.want(401, method, org, "", "X-Portal-Key", strings.Repeat("1", 64))
		p.want(401, method, org, "", "Cookie", "", "Authorization", "Bearer "+s.Admin)
	}
	// The preflight succeeds but must not grant cross-origin access.
	p.want(200, "OPTIONS", org, "", "Origin", "http://127.0.0.1:1", "Access-Control-Request-Headers", "x-portal-key")
	p.want(403, "GET", org+"?callback=f", "")
	p.want(400, "GET", org+"?callback=f", "", "X-Trellis-Consistency", "none")
	p.want(403, "GET", org, "", "Accept", "application/javascript")
	p.want(403, "GET", org+"?access_token="+s.Admin, "")
	p.want(403, "POST", "/management/token?portal_key="+resttest.PortalKey, asDana, "X-Portal-Key", "")
	p.want(401, "GET", "/system/cluster", "")
	p.want(200, "GET", org, "", "Cookie", p.cookie.Name+"=of-another-port; "+p.cookie.Name+"="+p.cookie.Value)
	forged := portalCipher(t).Seal(nil, nil, []byte(s.Admin+"\r\n"), nil)
	p.want(401, "GET", org, "", "Cookie", p.cookie.Name+"="+base64.RawURLEncoding.EncodeToString(forged))

	external := &apitest.Rest{T: t, Server: s}
	if status, _, text := external.Exchange("GET", org, "", "X-Portal-Key", resttest.PortalKey, "Cookie", p.cookie.Name+"="+p.cookie.Value); status != 401 {
		t.Errorf("outside of the portal: %d %s", status, text)
	}

	if a, err := s.Do("PUT", org+"/ratelimits", resttest.SuperToken(external), `{"user":1000}`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	if h := p.send("GET", s.App+"/items", "").Header; !strings.Contains(h.Get("RateLimit-Policy"), "q=1000") {
		t.Errorf("per-user rate limit was not applied: %v", h)
	}
}

func TestSessionCookie(t *testing.T) {
	t.Parallel()
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.API.TrustedProxies, c.API.BaseURL = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}, "https://example.test/trellis"
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for _, tc := range []struct {
		header, value, path string
		secure              bool
	}{
		{"Origin", s.URL, "/portal/", apitest.HTTP2()},
		{"X-Forwarded-Proto", "https", "/portal/", true},
		{"Origin", "https://other.example.test", "/portal/", true},
		{"Origin", "https://example.test", "/trellis/portal/", true},
	} {
		p := &portalTab{T: t, url: s.URL}
		p.want(200, "POST", "/management/token", asDana, tc.header, tc.value)
		if c := p.cookie; !c.HttpOnly || c.SameSite != http.SameSiteStrictMode || c.Domain != "" || c.MaxAge <= 0 || c.Path != tc.path || c.Secure != tc.secure {
			t.Errorf("%s: %s gets %s", tc.header, tc.value, c)
		}
	}
}

// TestSessionOnEveryNode verifies that one session cookie works for writes, downloads and streams
// on all three nodes of a cluster, although only one node has a replica of the application.
func TestSessionOnEveryNode(t *testing.T) {
	t.Parallel()
	cluster := apitest.StartCluster(t, func(c *server.Config) { c.Node.Replication = 1 })
	org, err := cluster.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	p := &portalTab{T: t, url: org.URL}
	p.want(200, "POST", "/management/token", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":%q}`, apitest.SuperuserName, apitest.SuperuserPassword))
	for i, s := range cluster.Servers {
		p.url = s.URL
		name := fmt.Sprint("tea", i)
		stream := bufio.NewScanner(p.send("GET", org.App+"/items/_changes?since=now", "", "Accept", "text/event-stream").Body)
		p.want(200, "POST", org.App+"/items", `{"name":"`+name+`"}`)
		for !strings.Contains(stream.Text(), name) {
			if !stream.Scan() {
				t.Fatalf("node %d: stream closed unexpectedly: %v", i+1, stream.Err())
			}
		}
		if file := p.want(200, "GET", org.App+"/export?portal_key="+resttest.PortalKey+"&collection=items&format=csv", "", "X-Portal-Key", ""); !strings.Contains(file, name) {
			t.Errorf("node %d exports %s", i+1, file)
		}
		if me := p.want(200, "GET", "/management/me", ""); strings.Contains(me, p.token()) {
			t.Errorf("node %d shows the token", i+1)
		}
	}
}

// unreadableFactor gives an account a second factor that cannot be decoded, together with the
// account's next token after armed is set.
type unreadableFactor struct {
	cluster.Proposer
	armed *atomic.Bool
}

func (p unreadableFactor) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if op, ok := cmd.Op.(command.ChangeAccount); ok && p.armed.Swap(false) {
		factor := command.RecordChange{
			Name:   entity.SecondFactorRecordPrefix + op.ID.String(),
			Record: &entity.NamedRecord{Owner: op.ID, Revision: op.ID, Value: []byte("{")},
		}
		op.Ops = append(op.Ops, command.ChangeRecords{Changes: []command.RecordChange{factor}})
		cmd.Op = op
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

func TestSignInSetsNoCookieIfItCannotRuleOutANewFactor(t *testing.T) {
	t.Parallel()
	armed := new(atomic.Bool)
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.AccountProposer = func(p cluster.Proposer) cluster.Proposer { return unreadableFactor{p, armed} }
	}})
	p := &portalTab{T: t, url: s.URL}
	armed.Store(true)
	p.want(500, "POST", "/management/token", asDana)
	if p.cookie != nil && p.cookie.Value != "" {
		t.Errorf("failed sign-in set the session cookie %s", p.cookie)
	}
}
