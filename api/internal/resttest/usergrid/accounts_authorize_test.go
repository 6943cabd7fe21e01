package usergrid_test

import (
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/api/server"
)

func TestAuthorize(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, resttest.AllowRedirects(t, "app.example", "myapp:"))
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop", Token: w.Acme.Owner, Body: apitest.Object{"redirect_uris": []string{"app.example", "myapp:"}}})
	const target = "https://app.example/cb?x=1"
	for _, tc := range []struct{ path, client, username, password, me string }{
		{"/management/authorize", w.Acme.Client, "acmeowner", apitest.Password, "/management/users/me"},
		{"/acme/shop/authorize", w.Acme.App, "lee", "pw4lee", "/acme/shop/users/me"},
		{"/" + w.Acme.ID + "/" + w.Acme.AppID + "/authorize", w.Acme.Client, "lee@example.org", "pw4lee", "/acme/shop/users/me"},
	} {
		id := apitest.ClientID(tc.client)
		params := apitest.Form("response_type", "code", "client_id", id, "redirect_uri", target, "scope", "all", "state", `a"b c<`)
		form := w.OK(apitest.Call{Path: tc.path + "?" + params})
		if !strings.Contains(form.Text, "<title>Sign In</title>") || !strings.Contains(form.Text, `value="a&#34;b c&lt;"`) || !strings.Contains(form.Text, `type="password"`) {
			t.Error(form.Text)
		}
		post := func(pairs ...string) apitest.Result {
			return w.Request(apitest.Call{Method: "POST", Path: tc.path, Type: resttest.FormType, Body: params + "&" + apitest.Form(pairs...)})
		}
		bad := post("username", tc.username, "password", "wrong")
		if bad.Status != 200 || !strings.Contains(bad.Text, "Username or password do not match") || !strings.Contains(bad.Text, `value="a&#34;b c&lt;"`) || strings.Contains(bad.Text, "wrong") {
			t.Errorf("%d %s", bad.Status, bad.Text)
		}
		good := post("username", tc.username, "password", tc.password)
		to, err := url.Parse(good.Header.Get("Location"))
		if err != nil || good.Status != 302 || to.Host != "app.example" || to.Query().Get("x") != "1" || to.Query().Get("state") != `a"b c<` {
			t.Fatalf("%d %v %s", good.Status, good.Header, good.Text)
		}
		code := to.Query().Get("code")
		if a := w.Request(apitest.Call{Path: tc.me, Token: code}); a.Status != 401 {
			t.Errorf("the code is an access token: %s", a.Text)
		}
		token := strings.TrimSuffix(tc.path, "authorize") + "token"
		exchange := apitest.Object{"grant_type": "authorization_code", "code": code, "redirect_uri": target, "client_id": id, "client_secret": apitest.ClientSecret(tc.client)}
		a := w.OK(apitest.Call{Method: "POST", Path: token, Body: exchange})
		if a.Str("access_token") == "" || a.Str("user", "uuid") == "" || a.Get("expires_in").(float64) != 604800 {
			t.Error(a.Text)
		}
		w.Usable(a.Str("access_token"), tc.me)
		if got := good.Header.Get("Cache-Control") + " " + a.Header.Get("Cache-Control"); got != "no-store no-store" {
			t.Errorf("caches may keep the code or the token: %s", got)
		}
		for _, no := range []string{"", "x", w.Acme.AppToken, w.Acme.User, a.Str("access_token")} {
			exchange["code"] = no
			w.Rejected(resttest.InvalidGrant, apitest.Call{Method: "POST", Path: token, Body: exchange})
		}
		if a := post("cancel", "true"); a.Status != 302 || a.Header.Get("Location") != target+"&error=access_denied&state=a%22b%20c%3C" {
			t.Errorf("%d %v", a.Status, a.Header)
		}
		for _, more := range []string{"response_type=token", "response_type=id_token", "code_challenge=x&code_challenge_method=S256", "code_challenge=" + strings.Repeat("A", 43), "code_challenge_method=plain"} {
			for _, method := range []string{"GET", "POST"} {
				params := apitest.Form("client_id", id, "redirect_uri", target, "username", tc.username, "password", tc.password)
				if a := w.Request(apitest.Call{Method: method, Path: tc.path + "?" + params + "&" + more}); a.Status != 400 || a.Header.Get("Location") != "" {
					t.Errorf("%s %s: %d %v", method, more, a.Status, a.Header)
				}
			}
		}
		for _, evil := range []string{
			"", "javascript:alert(1)", "//evil.example", "/relative", "data:text/html,x", "https://a.example/\r\nX: y", "https://user@evil.example",
			"https://evil.example/cb", "https://app.example.evil.example/", "https://app.example/a/../b", "evil://app.example/",
		} {
			params = apitest.Form("response_type", "code", "client_id", id, "redirect_uri", evil)
			if a := post("username", tc.username, "password", "wrong"); a.Status != 200 || !strings.Contains(a.Text, "Username or password do not match") {
				t.Errorf("%q: %d %s", evil, a.Status, a.Text)
			}
			for _, more := range []string{"", "true"} {
				a := post("username", tc.username, "password", tc.password, "cancel", more)
				if a.Status != 400 || !strings.Contains(html.UnescapeString(a.Text), evil) || strings.Contains(a.Text, "href") || a.Header.Get("Location") != "" {
					t.Errorf("%q: %d %v %s", evil, a.Status, a.Header, a.Text)
				}
			}
		}
	}
}

// TestAuthorizeRejections verifies that the form is not served for another tenant's client ID, and
// that inactive or disabled users see the reason for their rejection.
func TestAuthorizeRejections(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const target = "https://app.example/cb"
	for _, client := range []string{"", "x", apitest.ClientID(w.Other.App), apitest.ClientID(w.Other.Client), strings.Repeat("x", 26)} {
		for _, method := range []string{"GET", "POST"} {
			a := w.Request(apitest.Call{Method: method, Path: "/acme/shop/authorize?" + apitest.Form("client_id", client, "redirect_uri", target, "username", "lee", "password", "pw4lee")})
			if a.Status != 400 || !strings.Contains(a.Text, "Unable to authenticate (OAuth). Invalid client_id") || !strings.HasPrefix(a.Header.Get("Content-Type"), "text/html") {
				t.Errorf("%q: %d %s", client, a.Status, a.Text)
			}
		}
	}
	params := apitest.Form("client_id", apitest.ClientID(w.Acme.App), "redirect_uri", target, "username", "lee", "password", "pw4lee")
	post := func() apitest.Result {
		return w.Request(apitest.Call{Method: "POST", Path: "/acme/shop/authorize", Type: resttest.FormType, Body: params})
	}
	if a := post(); a.Status != 400 || !strings.Contains(a.Text, target) {
		t.Errorf("application without redirect URIs: got %d %s, want 400", a.Status, a.Text)
	}
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee", Token: w.Acme.Owner, Body: apitest.Object{"activated": false}})
	if a := post(); !strings.Contains(a.Text, "user not activated") {
		t.Error(a.Text)
	}
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/shop/users/lee", Token: w.Acme.Owner, Body: apitest.Object{"activated": true, "disabled": true}})
	if a := post(); !strings.Contains(a.Text, "user disabled") {
		t.Error(a.Text)
	}
}

// TestBrowserFormsRequireCSRFToken verifies that a form is displayed again if a browser submits it
// without a valid token and cookie.
func TestBrowserFormsRequireCSRFToken(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, resttest.AllowRedirects(t, "app.example"))
	params := apitest.Form("client_id", "x", "redirect_uri", "https://app.example/cb", "username", "acmeowner", "password", apitest.Password)
	post := func(header map[string]string, more string) apitest.Result {
		return w.Request(apitest.Call{Method: "POST", Path: "/management/authorize", Type: resttest.FormType, Body: params + more, Header: header})
	}
	if a := post(map[string]string{"Sec-Fetch-Site": "cross-site", "Origin": "https://evil.example"}, ""); a.Status != 200 || a.Header.Get("Location") != "" {
		t.Errorf("%d %v", a.Status, a.Header)
	}
	same := map[string]string{"Sec-Fetch-Site": "same-origin", "Origin": w.URL}
	if a := post(same, ""); a.Status != 200 {
		t.Errorf("%d %v", a.Status, a.Header)
	}
	form := w.OK(apitest.Call{Path: "/management/authorize?" + params})
	cookie, _, _ := strings.Cut(form.Header.Get("Set-Cookie"), ";")
	token := regexp.MustCompile(`name="` + pages.FormField + `" value="([^"]+)"`).FindStringSubmatch(form.Text)
	if len(token) != 2 || cookie == "" {
		t.Fatalf("%v %s", form.Header, form.Text)
	}
	same["Cookie"] = cookie
	if a := post(same, "&"+apitest.Form(pages.FormField, token[1])); a.Status != 302 {
		t.Errorf("%d %s", a.Status, a.Text)
	}
	if a := post(same, "&"+apitest.Form(pages.FormField, token[1]+"x")); a.Status != 200 {
		t.Errorf("%d %s", a.Status, a.Text)
	}
}

// TestRedirectsAndViews verifies the redirect allowlist and custom page URLs.
func TestRedirectsAndViews(t *testing.T) {
	t.Parallel()
	allow, err := redirect.ParseAllow([]string{"app.example"})
	if err != nil {
		t.Fatal(err)
	}
	w := apitest.NewEmptyWorldWith(t, t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		m := &c.Accounts
		m.Redirects = allow
		m.Views = map[string]string{"management.users.resetpw": "https://portal.example/reset", "management.authorize": "https://portal.example/login"}
		m.RevealAccounts, c.Management.DeleteUnconfirmed, m.PublicRegistration = true, true, false
	}})
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{"organization": "acme", "email": "a@example.org", "password": apitest.Password}})
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Token: w.Super, Body: apitest.Object{"organization": "acme", "username": "dana", "email": "a@example.org", "password": apitest.Password}})
	sign := func(target string) apitest.Result {
		return w.Request(apitest.Call{Method: "POST", Path: "/management/authorize", Type: resttest.FormType, Body: apitest.Form("redirect_uri", target, "username", "dana", "password", apitest.Password)})
	}
	if a := sign("https://app.example/x"); a.Status != 302 {
		t.Errorf("%d %s", a.Status, a.Text)
	}
	if a := sign("https://other.example/x"); a.Status != 400 {
		t.Errorf("%d %s", a.Status, a.Text)
	}
	for path, want := range map[string]string{"/management/users/resetpw": "https://portal.example/reset", "/management/authorize": "https://portal.example/login"} {
		if a := w.Request(apitest.Call{Path: path}); a.Status != 302 || a.Header.Get("Location") != want {
			t.Errorf("%s: %d %v", path, a.Status, a.Header)
		}
	}
	if a := w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "nobody"}}); !strings.Contains(a.Text, "We don't recognize that email") {
		t.Error(a.Text)
	}
	dana := w.Login("dana", apitest.Password)
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/apps/sandbox?confirm_application_id=x", Token: dana})
	w.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/apps/sandbox", Token: dana})
}

// TestChallenge verifies that the CAPTCHA is required for HTML forms, and for JSON requests if so
// configured.
func TestChallenge(t *testing.T) {
	t.Parallel()
	for _, programs := range []bool{false, true} {
		w := apitest.NewEmptyWorldWith(t, t.TempDir(), apitest.Options{Config: func(c *server.Config) { c.Challenge, c.Accounts.ChallengeJSONRequests = resttest.Captcha{}, programs }})
		w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": "kim@example.org", "password": apitest.Password}})
		form := w.OK(apitest.Call{Path: "/management/users/resetpw"})
		if !strings.Contains(form.Text, "g-recaptcha") {
			t.Fatal(form.Text)
		}
		wrong := w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Type: resttest.FormType, Body: "email=kim", Header: map[string]string{"Accept": "text/html"}})
		if !strings.Contains(wrong.Text, "Incorrect Captcha") {
			t.Error(wrong.Text)
		}
		json := apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "kim"}}
		if programs {
			w.Rejected(resttest.IllegalArgument, json)
		} else {
			w.OK(json)
			w.Emails.Take(t, "admin-password-reset", "kim@example.org")
		}
		if n := len(w.Emails.All()); n != 0 {
			t.Errorf("got %d emails", n)
		}
	}
}
