package pages

import (
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/html"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages/challenge"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

// clock is a fake clock.
type clock struct{ ms atomic.Int64 }

func (c *clock) now() time.Time { return time.UnixMilli(c.ms.Load()) }

// newSite returns a Site with the given CAPTCHA, which may be nil.
func newSite(t testing.TB, c *clock, captcha Challenge) *Site {
	t.Helper()
	c.ms.Store(1_700_000_000_000)
	cfg := DefaultConfig(auth.SigningKeys{auth.DeriveKey([32]byte{1}, "pages")})
	cfg.Now = c.now
	if captcha != nil {
		cfg.Challenge = captcha
	}
	s, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// widgetChallenge returns a CAPTCHA that uses an external service's widget.
func widgetChallenge(t testing.TB) Challenge {
	t.Helper()
	s, err := challenge.NewService(challenge.DefaultServiceConfig("site-key", "private"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// verbatim returns a message with the given text.
func verbatim(text string) Message { return Message{{detail: text}} }

// everyPage renders each page with all of its string fields set to the given text.
func everyPage(s *Site, v Visit, text string) map[string]Page {
	return map[string]Page{
		"sign in": s.SignIn(v, SignIn{
			ResponseType: text, ClientID: text, RedirectURI: text, Scope: text, State: text, CodeChallenge: text, CodeChallengeMethod: text,
			Username: text, Message: verbatim(text), Providers: []Provider{{Key: text, Title: text}},
		}),

		"bad address":               s.RedirectRejected(text),
		"not returned":              s.InvalidCallback(),
		"authorize failed":          s.AuthorizeFailed(verbatim(text)),
		"reset request":             s.ResetRequest(v, ResetRequest{Email: text, Message: verbatim(text)}),
		"reset account":             s.ResetAccount(v, ResetAccount{Email: text, Message: verbatim(text)}),
		"set password":              s.SetPassword(v, SetPassword{Token: text, Username: text, Message: verbatim(text)}),
		"prove address":             s.ProveAddress(v, ProveAddress{Token: text, Stranger: true, Message: verbatim(text)}),
		"address verified":          s.AddressVerified(),
		"address taken":             s.AddressRemoved(),
		"instructions sent":         s.InstructionsSent(),
		"password set":              s.PasswordSet(""),
		"activated":                 s.Activated(User, "ana"),
		"organization activated":    s.Activated(Organization, ""),
		"confirmed":                 s.Confirmed(User),
		"organization confirmed":    s.Confirmed(Organization),
		"awaiting":                  s.AwaitingActivation(User),
		"organization awaiting":     s.AwaitingActivation(Organization),
		"bad activation":            s.BadActivation(User),
		"organization bad":          s.BadActivation(Organization),
		"bad confirmation":          s.BadConfirmation(User),
		"organization unconfirmed":  s.BadConfirmation(Organization),
		"authorize failed as known": s.AuthorizeFailed(InvalidClientID),
	}
}

// get returns the value of a response header.
func (p Page) get(name string) string {
	for _, h := range p.Header {
		if h.Name == name {
			return h.Value
		}
	}
	return ""
}

// cookie returns the page's cookie in the name=value form that a browser sends.
func (p Page) cookie() string {
	cookie, _, _ := strings.Cut(p.get("Set-Cookie"), ";")
	return cookie
}

type element struct {
	*html.Node
}

func (e element) attr(name string) string {
	v, _ := e.lookup(name)
	return v
}

func (e element) lookup(name string) (string, bool) {
	for _, a := range e.Attr {
		if a.Key == name {
			return a.Val, true
		}
	}
	return "", false
}

func (e element) text() string {
	var b strings.Builder
	for n := range e.Descendants() {
		if n.Type == html.TextNode {
			b.WriteString(n.Data)
		}
	}
	return b.String()
}

// parsed returns the elements of a page in document order.
func parsed(t testing.TB, p Page) []element {
	t.Helper()
	root, err := html.ParseWithOptions(strings.NewReader(string(p.Body)), html.ParseOptionEnableScripting(false))
	if err != nil {
		t.Fatal(err)
	}
	var all []element
	for n := range root.Descendants() {
		if n.Type == html.ElementNode {
			all = append(all, element{n})
		}
	}
	return all
}

// named returns the elements with the given tag.
func named(all []element, tag string) []element {
	return slices.DeleteFunc(slices.Clone(all), func(e element) bool { return e.Data != tag })
}

// field returns the value of the named input.
func field(t testing.TB, p Page, name string) string {
	t.Helper()
	for _, e := range named(parsed(t, p), "input") {
		if e.attr("name") == name {
			return e.attr("value")
		}
	}
	t.Fatalf("there is no input %s in\n%s", name, p.Body)
	return ""
}

// allowlistFor returns an allowlist that permits the host of an HTTP or HTTPS URI, or the scheme of
// any other URI.
func allowlistFor(t testing.TB, uri string) redirect.Allow {
	t.Helper()
	u, err := url.Parse(uri)
	if err != nil || u.Scheme == "" {
		return redirect.Allow{}
	}
	entry := u.Scheme + ":"
	if u.Scheme == "http" || u.Scheme == "https" {
		entry = u.Host
	}
	allow, err := redirect.ParseAllow([]string{entry})
	if err != nil {
		t.Fatal(err)
	}
	return allow
}

func target(t testing.TB, uri string) redirect.Target {
	t.Helper()
	got, err := redirect.Parse(uri, allowlistFor(t, uri))
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func TestInvalidConfig(t *testing.T) {
	for name, spoil := range map[string]func(*Config){
		"clock":     func(cfg *Config) { cfg.Now = nil },
		"life":      func(cfg *Config) { cfg.FormLifetime = time.Second },
		"challenge": func(cfg *Config) { cfg.Challenge = nil },
	} {
		cfg := DefaultConfig(auth.SigningKeys{{}})
		spoil(&cfg)
		if _, err := New(cfg); err == nil {
			t.Errorf("New accepted an invalid config: %s", name)
		}
	}
}
