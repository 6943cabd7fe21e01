package pages

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
)

const formType = "application/x-www-form-urlencoded"

// openForm renders a form, and returns the Visit and the token with which a browser would submit
// it.
func openForm(t testing.TB, s *Site, v Visit) (Visit, string) {
	t.Helper()
	p := s.SignIn(v, SignIn{})
	v.Cookie, v.ContentType = p.cookie(), formType
	v.Origin, v.FetchSite = "null", "same-origin" // Browsers send the Origin "null" because of the page's referrer policy.
	return v, field(t, p, FormField)
}

func TestForms(t *testing.T) {
	page := Visit{BaseURL: "https://api.example.org", Path: "/management/authorize"}
	for name, tc := range map[string]struct {
		change func(v *Visit, token *string)
		want   string // substring of the expected error, or empty for success
	}{
		"as it was shown":                 {func(*Visit, *string) {}, ""},
		"without headers of the browser":  {func(v *Visit, _ *string) { v.Origin, v.FetchSite = "", "" }, ""},
		"with our origin":                 {func(v *Visit, _ *string) { v.Origin = "https://API.example.org:443" }, ""},
		"through a proxy that ends TLS":   {func(v *Visit, _ *string) { v.Origin = "http://api.example.org" }, ""},
		"from nowhere, by the user":       {func(v *Visit, _ *string) { v.FetchSite = "none" }, ""},
		"among other cookies":             {func(v *Visit, _ *string) { v.Cookie = "a=b; " + v.Cookie + "; =; c" }, ""},
		"with the cookie of a parent too": {func(v *Visit, _ *string) { v.Cookie = "__Host-trellis-form=AAAAAAAAAAAAAAAAAAAAAA; " + v.Cookie }, ""},

		"from another site":                  {func(v *Visit, _ *string) { v.FetchSite = "cross-site" }, "another site"},
		"from a sibling":                     {func(v *Visit, _ *string) { v.FetchSite = "same-site" }, "another site"},
		"unknown Sec-Fetch-Site value":       {func(v *Visit, _ *string) { v.FetchSite = "x" }, "another site"},
		"from another origin":                {func(v *Visit, _ *string) { v.Origin, v.FetchSite = "https://evil.example", "" }, "another site"},
		"from another port":                  {func(v *Visit, _ *string) { v.Origin, v.FetchSite = "https://api.example.org:8443", "" }, "another site"},
		"malformed origin":                   {func(v *Visit, _ *string) { v.Origin = "api.example.org" }, "another site"},
		"cross-site without cookie or token": {func(v *Visit, token *string) { *v = Visit{BaseURL: v.BaseURL, FetchSite: "cross-site"}; *token = "" }, "another site"},
		"JSON in a form's clothes":           {func(v *Visit, token *string) { v.ContentType, v.FetchSite, *token = "text/plain", "cross-site", "" }, "another site"},

		"without cookie":             {func(v *Visit, _ *string) { v.Cookie = "" }, "cookie"},
		"with another cookie":        {func(v *Visit, _ *string) { v.Cookie = "__Host-trellis-form=AAAAAAAAAAAAAAAAAAAAAA" }, "expired"},
		"with a cookie of no TLS":    {func(v *Visit, _ *string) { v.Cookie = strings.TrimPrefix(v.Cookie, "__Host-") }, "cookie"},
		"with no cookie of ours":     {func(v *Visit, _ *string) { v.Cookie = "__Host-trellis-form=x" }, "cookie"},
		"without token":              {func(_ *Visit, token *string) { *token = "" }, "expired"},
		"without token, cookie only": {func(v *Visit, token *string) { v.Origin, v.FetchSite, *token = "", "", "" }, "expired"},
		"with half a token":          {func(_ *Visit, token *string) { *token = (*token)[:20] }, "expired"},
		"with a token of its own":    {func(_ *Visit, token *string) { *token = strings.Repeat("A", len(*token)) }, "expired"},
		"at another path":            {func(v *Visit, _ *string) { v.Path = "/acme/app/authorize" }, "expired"},
		"null, without token":        {func(v *Visit, token *string) { v.FetchSite, *token = "", "" }, "expired"},
		"null, without anything":     {func(v *Visit, token *string) { v.FetchSite, v.Cookie, *token = "", "", "" }, "cookie"},
	} {
		s := newSite(t, new(clock), nil)
		v, token := openForm(t, s, page)
		tc.change(&v, &token)
		err := s.VerifyForm(v, ForSignIn, token)
		var f *fault.Error
		switch {
		case tc.want == "" && err != nil:
			t.Errorf("%s: %v", name, err)
		case tc.want != "" && (!errors.As(err, &f) || f.Code != fault.IllegalArgument || !strings.Contains(f.Message, tc.want)):
			t.Errorf("%s: %v, want %q", name, err, tc.want)
		}
	}
}

func TestNonBrowserClientsNeedNoToken(t *testing.T) {
	s := newSite(t, new(clock), nil)
	for name, v := range map[string]Visit{
		"curl":                           {ContentType: formType},
		"an SDK":                         {ContentType: "application/json"},
		"nothing declared":               {},
		"a client with cookies":          {ContentType: formType, Cookie: "JSESSIONID=1; theme=dark"},
		"a script of another site, CORS": {ContentType: "application/json; charset=utf-8", Origin: "https://portal.example", FetchSite: "cross-site"},
		"a vendor's JSON":                {ContentType: "application/vnd.x+json", Origin: "https://portal.example", FetchSite: "cross-site"},
	} {
		v.BaseURL, v.Path = "https://api.example.org", "/management/users/resetpw"
		if err := s.VerifyForm(v, ForReset, ""); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestFormsExpire(t *testing.T) {
	var c clock
	s := newSite(t, &c, nil)
	v, token := openForm(t, s, Visit{Path: "/x"})
	c.ms.Add(time.Hour.Milliseconds() - 1)
	if err := s.VerifyForm(v, ForSignIn, token); err != nil {
		t.Errorf("rejected just before expiration: %v", err)
	}
	c.ms.Add(1)
	if err := s.VerifyForm(v, ForSignIn, token); err == nil {
		t.Error("expired form token was accepted")
	}
}

func TestFormTokenIsBoundToPurpose(t *testing.T) {
	s := newSite(t, new(clock), nil)
	v, token := openForm(t, s, Visit{Path: "/x"})
	for _, purpose := range []Purpose{ForReset, ForPassword, ""} {
		if err := s.VerifyForm(v, purpose, token); err == nil {
			t.Errorf("sign-in form token was accepted for purpose %q", purpose)
		}
	}
}

func TestFormTokenIsValidOnEveryNode(t *testing.T) {
	v, token := openForm(t, newSite(t, new(clock), nil), Visit{Path: "/x"})
	if err := newSite(t, new(clock), nil).VerifyForm(v, ForSignIn, token); err != nil {
		t.Errorf("another node rejected the form token: %v", err)
	}
	cfg := DefaultConfig(auth.SigningKeys{auth.DeriveKey([32]byte{2}, "pages")})
	cfg.Now = new(clock).now
	other, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	if err := other.VerifyForm(v, ForSignIn, token); err == nil {
		t.Error("form token from another cluster was accepted")
	}
}

// TestFormsInTwoTabs verifies that opening a page in a second tab does not invalidate the form in
// the first.
func TestFormsInTwoTabs(t *testing.T) {
	s := newSite(t, new(clock), nil)
	first, token := openForm(t, s, Visit{Path: "/x"})
	second, other := openForm(t, s, Visit{Path: "/x", Cookie: first.Cookie})
	if first.Cookie != second.Cookie || token == "" {
		t.Fatalf("the cookie changed from %s to %s", first.Cookie, second.Cookie)
	}
	for _, token := range []string{token, other} {
		if err := s.VerifyForm(second, ForSignIn, token); err != nil {
			t.Error(err)
		}
	}
}

func TestCookie(t *testing.T) {
	s := newSite(t, new(clock), nil)
	for base, want := range map[string]string{
		"https://api.example.org": "__Host-trellis-form=V; Path=/; Max-Age=3600; HttpOnly; Secure; SameSite=Lax",
		"http://localhost:8080":   "trellis-form=V; Max-Age=3600; HttpOnly; SameSite=Lax",
		"":                        "trellis-form=V; Max-Age=3600; HttpOnly; SameSite=Lax",
	} {
		p := s.SetPassword(Visit{BaseURL: base}, SetPassword{})
		_, value, _ := strings.Cut(p.cookie(), "=")
		if len(value) != 22 {
			t.Errorf("value %q", value)
		}
		if got := strings.Replace(p.get("Set-Cookie"), value, "V", 1); got != want {
			t.Errorf("%s: %s", base, got)
		}
	}
}

// visitOf builds a Visit from an HTTP request.
func visitOf(r *http.Request) Visit {
	return Visit{
		BaseURL: "http://" + r.Host, Path: r.URL.Path, Cookie: r.Header.Get("Cookie"), Origin: r.Header.Get("Origin"),
		FetchSite: r.Header.Get("Sec-Fetch-Site"), ContentType: r.Header.Get("Content-Type"),
	}
}

func TestVisitOfARequest(t *testing.T) {
	s := newSite(t, new(clock), nil)
	r := httptest.NewRequest(http.MethodPost, "http://api.example.org/x?token=t", http.NoBody)
	v, token := openForm(t, s, visitOf(r))
	r.Header = http.Header{"Cookie": {v.Cookie}, "Origin": {"http://api.example.org"}, "Content-Type": {formType}}
	if err := s.VerifyForm(visitOf(r), ForSignIn, token); err != nil {
		t.Error(err)
	}
}

func FuzzForm(f *testing.F) {
	s := newSite(f, new(clock), nil)
	// Use a fixed cookie so that all fuzzing processes compute the same token.
	v, token := openForm(f, s, Visit{Path: "/x", Cookie: "trellis-form=AAAAAAAAAAAAAAAAAAAAAA"})
	f.Add(v.Cookie, token, "", "", formType)
	f.Add("trellis-form=", "", "null", "same-origin", "")
	f.Add("", "AAAA", "https://[::1", "cross-site", "text/plain;")
	f.Fuzz(func(t *testing.T, cookie, sent, origin, site, kind string) {
		got := Visit{BaseURL: "http://localhost", Path: "/x", Cookie: cookie, Origin: origin, FetchSite: site, ContentType: kind}
		err := s.VerifyForm(got, ForSignIn, sent)
		if err != nil && !fault.Is(err, fault.IllegalArgument) {
			t.Fatal(err)
		}
		if err == nil && sent != token && !declaresJSON(kind) && (origin != "" || site != "" || len(got.cookies(got.cookieName("form"))) > 0) {
			t.Fatalf("wrong token %q was accepted with cookie %q, origin %q, site %q", sent, cookie, origin, site)
		}
		// A freshly rendered form is always accepted, regardless of the browser's previous cookies.
		own, fresh := openForm(t, s, Visit{BaseURL: got.BaseURL, Path: origin, Cookie: cookie})
		if err := s.VerifyForm(own, ForSignIn, fresh); err != nil {
			t.Fatalf("cookie %q: %v", cookie, err)
		}
	})
}
