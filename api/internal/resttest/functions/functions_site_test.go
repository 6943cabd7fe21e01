package functions_test

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const siteEndpoints = `
export const echo = endpoint({allow: 'anyone', path: ['/api/echo/*', '!/api/echo/file', '/café', '/.well-known/*']}, async (ctx, r) =>
	Response.json({method: r.method, url: r.url, admin: ctx.admin, body: await r.text(), ...Object.fromEntries(r.headers)}))
export const reply = endpoint({allow: 'anyone', path: '/reply'}, (ctx, r) => new Response('<p>', {headers: JSON.parse(r.headers.get('Want'))}))
export const run = endpoint({allow: 'anyone', path: '/run'}, async (ctx, r) => Response.json(await eval(await r.text()).catch(e => e.code)))
export const away = endpoint({allow: 'anyone'}, () => new Response(null, {status: 307, headers: {Location: '/management/me'}}))
export const closed = endpoint({path: '/closed'}, () => new Response(''))
export const caller = query({allow: 'anyone'}, ctx => [ctx.user?.username ?? '', ctx.admin])
`

// shopSite sends a request to the shop's host name, and checks the status and a part of the body.
func shopSite(s *resttest.Shop, status int, want, request, body string, headers ...string) apitest.Result {
	s.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	a := rawResult(s, method, path, body, append([]string{"Host", "shop.example.org"}, headers...)...)
	if a.Status != status || !strings.Contains(a.Text, want) {
		s.T.Errorf("%s %.200s %.200q: got %d %.500s, want %d %.200s", request, body, headers, a.Status, a.Text, status, want)
	}
	return a
}

func basicHeader(pair string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte(pair))
}

func TestEndpointsImplementExistingAPIs(t *testing.T) {
	if testing.Short() {
		t.Skip("runs the endpoints of a guide with and without forwarding")
	}
	t.Parallel()
	guide, err := os.ReadFile("../../../../docs/guides/functions-http.md")
	if err != nil {
		t.Fatal(err)
	}
	code := siteEndpoints
	for _, block := range regexp.MustCompile("(?s)```js\n.*?\n\n(.*?)```").FindAllSubmatch(guide, -1) {
		// The blocks form one module here, so omit their imports and export only functions.
		code += strings.Replace(string(block[1]), "export const escapeHtml", "const escapeHtml", 1)
	}
	for _, forward := range []bool{false, true} {
		t.Run(fmt.Sprint("forward=", forward), func(t *testing.T) {
			t.Parallel()
			s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Forward: forward, Config: func(c *server.Config) {
				c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
			}}))
			s.Deploy(code)
			s.OK(apitest.Call{Method: "PUT", Path: "/system/hosts/shop.example.org", Token: s.Super, Body: apitest.Object{"application": "acme/shop"}})
			s.OK(apitest.Call{Method: "PUT", Path: "/system/hosts/other.example.org", Token: s.Super, Body: apitest.Object{"application": "other/shop"}})
			checkEndpointRouting(s)
			checkEndpointHeaders(s)
			checkEndpointCredentials(s)
			checkEndpointClient(s)
			checkCookieSession(s)
			checkTokenAPI(s)
			checkEndpointsWithFiles(s)
		})
	}
}

func checkEndpointRouting(s *resttest.Shop) {
	s.AsAdmin("POST", "/stories", `{"title": "A & B"}`)
	if a := shopSite(s, 200, "A &#38; B", "GET /feed.xml", ""); a.Header.Get("Content-Type") != "application/rss+xml" {
		s.T.Errorf("feed: got headers %v", a.Header)
	}
	shopSite(s, 200, "", "HEAD /feed.xml", "")
	shopSite(s, 200, `://shop.example.org/api/echo/a%2Fb?callback=1&client_id=x"`, "PATCH /api/echo/a%2Fb?callback=1&client_id=x", "")
	shopSite(s, 200, `"OPTIONS"`, "OPTIONS /caf%C3%A9", "", "Access-Control-Request-Method", "PUT")
	large := strings.Repeat("x", 200<<10)
	shopSite(s, 200, large, "PUT /api/echo", large)
	shopSite(s, 401, "", "GET /closed", "")
	for _, path := range []string{"/api/echo/file", "/api/echoes", "/.well-known/%41cme-challenge/a", "/feed.xml/", resttest.ShopPath + "/_functions/echo"} {
		shopSite(s, 404, "", "GET "+path, "")
	}
	for _, path := range []string{"/feed.xml", resttest.ShopPath + "/_functions/feed"} {
		shopSite(s, 404, "", "GET "+path, "", "Host", "other.example.org")
	}
	for path, want := range map[string]string{`'api'`: "slash", `'/a/:id'`: "no parameters", `['/a', '/a']`: "only one endpoint"} {
		s.Fails("400 illegal_argument", want, s.Deployment(`export const a = endpoint({path: `+path+`}, () => {})`))
	}
}

func checkEndpointsWithFiles(s *resttest.Shop) {
	archive := resttest.SiteArchive(s.T, "index.html", "home", "café", "file", "api/echo/a", "file", "_headers", "/*\nX-Static: 1", "_redirects", "/reply / 302!\n/* / 200")
	if a := rawResult(s, "PUT", "/management/orgs/acme/apps/shop/site", archive, "Authorization", "Bearer "+s.AdminToken); a.Status != 200 {
		s.T.Fatal(a.Text)
	}
	for _, path := range []string{"/api/echo/a", "/api//echo/a", "/cafe%CC%81", "/api/echo/file%2F"} {
		if a := shopSite(s, 200, `"method"`, "GET "+path, ""); a.Header.Get("X-Static") != "" {
			s.T.Errorf("%s: got headers %v", path, a.Header)
		}
	}
	shopSite(s, 200, "home", "GET /api%2Fecho/a", "")
	shopSite(s, 405, "", "POST /management/token", "")

	// The worker of a previous owner of the host name must not survive.
	shopSite(s, 200, "unregister", "GET /api/echo/sw.js", "", "Service-Worker", "script")
	shopSite(s, 200, "unregister", "GET /closed", "", "Service-Worker", "script")
	shopSite(s, 200, "<p>", "GET /reply", "", "Service-Worker", "script", "Want", `{"Content-Type": "application/javascript"}`)

	// A router in the endpoint must see the path that selected the endpoint.
	c := resttest.SiteClient{Rest: &apitest.Rest{T: s.T, Server: s.Server}}
	for _, r := range [][2]string{{`/api/echo/..\..\closed`, "shop.example.org"}, {"/api/echo", "shop.example.org:80/closed?"}, {resttest.ShopPath + "/_functions/echo/../%2E./../../closed", "localhost"}} {
		if a := c.SendRaw("GET "+r[0], []string{"Host: " + r[1]}); a.Status != 400 && !strings.Contains(a.Body, "/api/echo/..%5C") {
			s.T.Errorf("%q: got %d %s", r, a.Status, a.Body)
		}
	}
}

func checkEndpointHeaders(s *resttest.Shop) {
	const cookies = `g_state={"i_l":0}; a="b\054c"; d="e"`
	shopSite(s, 200, fmt.Sprintf("%q", cookies), "GET /api/echo", "", "Cookie", cookies)
	if h := requestEndpoint(s, "GET", "reply", "", "Want", `{"WWW-Authenticate": "Basic", "Cache-Control": "max-age=60"}`).Header; h.Get("Cache-Control") != "no-store" {
		s.T.Errorf("a shared cache can send a challenge to browsers: %v", h)
	}
	policy := strings.Repeat("a", 6<<10)
	want := `[["Content-Type","text/html"],["Set-Cookie","a=1"],["Set-Cookie","a=2; Path=/b"],["Content-Length","1"],["WWW-Authenticate","Basic"],["Content-Security-Policy","` + policy + `"]]`
	h := shopSite(s, 200, "<p>", "GET /reply", "", "Want", want, "Origin", "https://evil.example").Header
	if h.Get("Content-Type") != "text/html" || len(h["Set-Cookie"]) != 2 || h.Get("Content-Security-Policy") != policy || h.Get("Access-Control-Allow-Origin") != "" {
		s.T.Errorf("site: got headers %.100v", h)
	}
	h = requestEndpoint(s, "GET", "reply", "", "Want", want, "User-Agent", "Mozilla/5.0").Header
	if h.Get("Content-Type") != "application/octet-stream" || h.Get("Set-Cookie")+h.Get("WWW-Authenticate") != "" || h.Get("Content-Security-Policy") != "sandbox" {
		s.T.Errorf("API: got headers %.100v", h)
	}
	shopSite(s, 500, "", "GET /reply", "", "Want", `{"Set-Cookie": "a=1; Domain=example.org"}`)
	if log := s.OK(apitest.Call{Path: resttest.FunctionsPath + "/logs", Token: s.AdminToken}).Text; !strings.Contains(log, "omitted the response header") || !strings.Contains(log, "host-only") {
		s.T.Errorf("got log %s", log)
	}
	setSecret(s, "INBOUND", "u:p")
	if a := requestEndpoint(s, "POST", "inbound", "hi"); a.Status != 401 || a.Header.Get("WWW-Authenticate") == "" {
		s.T.Errorf("challenge: got %d %v", a.Status, a.Header)
	}
	if a := requestEndpoint(s, "POST", "inbound", "hi", "Authorization", basicHeader("u:p")); a.Status != 204 {
		s.T.Errorf("webhook: got %d %s", a.Status, a.Text)
	}
}

func checkEndpointCredentials(s *resttest.Shop) {
	check := func(visible bool, value, query, body string, headers ...string) {
		s.T.Helper()
		for _, a := range []apitest.Result{requestEndpoint(s, "POST", "echo?"+query, body, headers...), shopSite(s, 200, "", "POST /api/echo?"+query, body, headers...)} {
			if a.Status != 200 || strings.Contains(a.Text, value) != visible {
				s.T.Errorf("%q: got %d %s, want visible = %t", value, a.Status, a.Text, visible)
			}
		}
	}
	for _, value := range []string{"Bearer provider-secret", "Basic dTpw", basicHeader(":key"), "Token " + s.LeeToken, "Bearer " + s.LeeToken} {
		check(true, value, "", "", "Authorization", value)
	}
	superuser := apitest.SuperuserName + ":" + apitest.SuperuserPassword
	for _, pair := range []string{superuser, "acmeowner:" + apitest.Password, "AcmeOwner:wrong", "other@example.org:x", s.Acme.Client, "x:" + s.AdminToken, s.AdminToken + ":"} {
		check(false, basicHeader(pair), "", "", "Authorization", "Token x, "+basicHeader(pair))
	}
	shopSite(s, 200, `"admin":false`, "GET /api/echo", "", "Authorization", basicHeader(superuser))
	_, secret, _ := strings.Cut(s.Acme.Client, ":")
	for _, value := range []string{s.Super, s.AdminToken, s.AdminToken[:62], s.Acme.AppToken, s.Other.User, secret, "trellis_" + strings.Repeat("0", 88)} {
		check(false, value[1:], fmt.Sprintf("t=%%%x%s&u=%%zz%%20%s", value[0], value[1:], value), "client_secret="+value, "Content-Type", "application/x-www-form-urlencoded",
			"Authorization", `Token token="`+value+`"`, "X-Api-Key", value, "Cookie", "a=Bearer%20"+value, "Referer", "https://a.example/?access_token="+value)
	}
	check(false, "sealed", "portal_key=sealed", "", "Cookie", "a=1; trellis-portal-0=sealed")
	shopSite(s, 400, "", "GET /api/echo/"+s.AdminToken, "")
	check(false, s.AdminToken, "", "access%5Ftoken="+s.AdminToken, "Content-Type", "application/x-www-form-urlencoded", "Cookie", `a={"t":"`+s.AdminToken+`"}`)
	shopSite(s, 400, "at most", "POST /api/echo", strings.Repeat("access_token=a&", 17), "Content-Type", "application/x-www-form-urlencoded")
	encoded := strings.TrimPrefix(basicHeader(superuser), "Basic ")
	for _, scheme := range []string{"Basic \u00a0", "Basic Basic ", "Basic: "} {
		check(false, encoded, "", "", "Authorization", scheme+encoded)
	}
	if a := requestEndpoint(s, "GET", "echo", "", "Authorization", "Basic dTpw", "Sec-Fetch-Site", "cross-site"); a.Status != 200 || strings.Contains(a.Text, "dTpw") {
		s.T.Errorf("password that a browser has cached for the API: got %d %s", a.Status, a.Text)
	}
	shopSite(s, 200, "dTpw", "GET /api/echo", "", "Authorization", "Basic dTpw", "Sec-Fetch-Site", "none")
	if a := requestEndpoint(s, "GET", "away?access_token="+s.LeeToken, "", "Authorization", "Bearer "+s.Super); a.Status != 500 {
		s.T.Errorf("redirect of an administrator: got %d", a.Status)
	}
	for pair, visible := range map[string]bool{"other@example.org:hook": true, superuser: false} {
		setSecret(s, "INBOUND", pair)
		check(visible, basicHeader(pair), "", "", "Authorization", basicHeader(pair))
		check(false, basicHeader(pair+"x"), "", "", "Authorization", basicHeader(pair+"x"))
	}
}

func checkEndpointClient(s *resttest.Shop) {
	for _, c := range [][2]string{
		{`["",false]`, `ctx.client().call('caller')`},
		{`["lee",false]`, `ctx.client('` + s.LeeToken + `').call('caller')`},
		{"auth_bad_access_token", `ctx.client('` + s.AdminToken + `').call('caller')`},
		{"unauthorized", `ctx.client().users.upload('lee', new Uint8Array(1))`},
		{"forbidden", `ctx.client().call('echo')`},
		{"forbidden", `ctx.client().request('GET', '/_changes?on=posts')`},
		{"invalid_grant", `ctx.client().signIn('acmeowner', '` + apitest.Password + `')`},
		{"[null,null,null]", fmt.Sprintf(`Promise.all([%q, %q, null].map(ctx.authenticate))`, s.AdminToken, s.Other.User)},
	} {
		shopSite(s, 200, c[0], "POST /run", c[1])
	}
}

func checkCookieSession(s *resttest.Shop) {
	const form = "username=lee&password=pw4lee"
	cookie, _, _ := strings.Cut(shopSite(s, 303, "", "POST /account", form, "Sec-Fetch-Site", "same-origin").Header.Get("Set-Cookie"), ";")
	for _, forged := range [][2]string{{"Sec-Fetch-Site", "same-site"}, {"Origin", "https://other.example.org"}, {"Origin", "null"}} {
		for _, body := range []string{form, "out="} {
			if a := shopSite(s, 303, "", "POST /account", body, "Cookie", cookie, forged[0], forged[1]); a.Header.Get("Set-Cookie") != "" {
				s.T.Errorf("%v: a forged request set a cookie", forged)
			}
		}
	}
	shopSite(s, 200, "Hello, lee", "GET /account", "", "Cookie", "a=1; "+cookie, "Sec-Fetch-Site", "cross-site")
	if a := requestEndpoint(s, "GET", "account", "", "Cookie", cookie); !strings.Contains(a.Text, "Sign in") {
		s.T.Errorf("API: got %s", a.Text)
	}
	shopSite(s, 303, "", "POST /account", "out=", "Cookie", cookie, "X-Forwarded-For", "192.0.2.7")
	waittest.Until(s.T, "the audit log has the address of the sign-out", func() bool {
		return strings.Contains(s.OK(apitest.Call{Path: "/management/orgs/acme/audit?limit=100", Token: s.AdminToken}).Text, "192.0.2.7")
	})
	shopSite(s, 200, "Sign in", "GET /account", "", "Cookie", cookie)
}

func checkTokenAPI(s *resttest.Shop) {
	const kim, wrong = `{"user": {"username": "kim", "email": "kim@example.org", "password": "pw4kim"}}`, `{"user": {"email": "lee", "password": "wrong"}}`
	var got struct {
		User     struct{ Token string }
		MFAToken string
	}
	_ = json.Unmarshal([]byte(shopSite(s, 200, "kim", "POST /api/users", kim, "User-Agent", "Conduit/1").Text), &got)
	shopSite(s, 422, `"errors":{"email":`, "POST /api/users", strings.Replace(kim, "kim", "kim2", 1))
	shopSite(s, 422, `"errors":{"username":`, "POST /api/users", strings.Replace(kim, "kim", "", 1))
	shopSite(s, 422, `"errors":{"email":`, "POST /api/users/login", "{}")
	shopSite(s, 200, "kim@example.org", "GET /api/user", "", "Authorization", "Token "+got.User.Token)
	shopSite(s, 401, "", "GET /api/user", "")
	if list := s.AsAdmin("GET", "/users/kim/_sessions", nil).Text; !strings.Contains(list, "Conduit/1") {
		s.T.Errorf("got sessions %s", list)
	}
	secret, _ := resttest.Enroll(s.World, resttest.ShopPath+"/users/me/_mfa", got.User.Token, "pw4kim")
	_ = json.Unmarshal([]byte(shopSite(s, 403, "mfaToken", "POST /api/users/login", kim).Text), &got)
	shopSite(s, 200, `"token"`, "POST /api/users/login", fmt.Sprintf(`{"user": {"mfaToken": %q, "code": %q}}`, got.MFAToken, resttest.OneTimeCode(s.T, secret, 1)))

	waittest.Until(s.T, "the guesser is throttled", func() bool {
		return rawResult(s, "POST", "/api/users/login", wrong, "Host", "shop.example.org", "X-Forwarded-For", "198.51.100.9").Status == 429
	})
	shopSite(s, 200, `"token"`, "POST /api/users/login", strings.Replace(wrong, "wrong", "pw4lee", 1), "X-Forwarded-For", "203.0.113.1")
}
