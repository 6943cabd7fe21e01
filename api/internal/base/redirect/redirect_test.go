package redirect

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

// permissive allows all HTTP and HTTPS URLs and two custom schemes.
var permissive = Allow{rules: []rule{
	{scheme: "http", anyHost: true},
	{scheme: "https", anyHost: true},
	{scheme: "com.example.app", anyHost: true},
	{scheme: "myapp", anyHost: true},
}}

func TestValidTargets(t *testing.T) {
	for uri, name := range map[string]string{
		"https://app.example.org/callback":     "app.example.org",
		"HTTP://App.Example.org:8080/cb?x=1&":  "app.example.org",
		"http://[::1]:3000":                    "::1",
		"com.example.app:/oauth":               "com.example.app",
		"myapp://callback":                     "myapp",
		"myapp:callback":                       "myapp",
		"https://example.org/a%0d%0ab":         "example.org",
		"https://xn--bcher-kva.example/?q=%23": "xn--bcher-kva.example",
	} {
		target, err := Parse(uri, permissive)
		if err != nil || target.Name() != name {
			t.Errorf("%s: %q, %v, want %q", uri, target.Name(), err, name)
		}
		if _, err := Parse(uri, Allow{}); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("%s with an empty allowlist: got %v, want IllegalArgument", uri, err)
		}
	}
}

func TestInvalidTargets(t *testing.T) {
	for _, uri := range []string{
		"", " ", "/callback", "//example.org/", "example.org", "callback?x=1",
		"javascript:alert(1)", "JavaScript:alert(1)", "java\nscript:alert(1)", " javascript:alert(1)", "\x01javascript:alert(1)",
		"data:text/html,x", "vbscript:x", "file:///etc/passwd", "blob:https://example.org/x", "about:blank",
		"view-source:https://example.org", "filesystem:http://example.org/", "intent://scan/#Intent;end",
		"https:", "https://", "https:///path", "https:example.org", "https://:443/", "myapp:",
		"https://example.org/\r\nSet-Cookie: a=b", "https://example.org/a b", "https://example.org/\x00",
		"https://good.example\\@evil.example/", "https://good.example\\.evil.example/", "https:\\\\evil.example",
		"https://good.example@evil.example/", "https://user:pw@example.org/",
		"https://example.org/#fragment", "https://example.org/#", "https://bücher.example/",
		"https://example.org/%zz", "https://exa%mple.org/", "https://example.org:port/",
		"https://example.org/\"><script>", "1http://x", ":x",
		"https://example.org/" + strings.Repeat("a", maxLength),
	} {
		if _, err := parse(uri); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("parse(%q) returned %v, want IllegalArgument", uri, err)
		}
	}
}

func TestAddresses(t *testing.T) {
	for _, tc := range []struct{ uri, code, state, want string }{
		{"https://a.example/cb", "YWMt1", "s", "https://a.example/cb?code=YWMt1&state=s"},
		{"https://a.example/cb?x=1", "YWMt1", "s", "https://a.example/cb?x=1&code=YWMt1&state=s"},
		{"https://a.example/cb?", "YWMt1", "", "https://a.example/cb?code=YWMt1"},
		{"https://a.example/cb?x=1&", "YWMt1", " \t", "https://a.example/cb?x=1&code=YWMt1"},
		{"https://a.example", "a-_b", "a b&c=d#\r\nX: é+%", "https://a.example?code=a-_b&state=a%20b%26c%3Dd%23%0D%0AX%3A%20%C3%A9%2B%25"},
		{"myapp://cb", "c", "s", "myapp://cb?code=c&state=s"},
		{"myapp:cb", "c", "s", "myapp:cb?code=c&state=s"},
	} {
		target, err := Parse(tc.uri, permissive)
		if err != nil {
			t.Fatal(err)
		}
		if got := target.Code(tc.code, tc.state); got != tc.want {
			t.Errorf("%s:\n got %s\nwant %s", tc.uri, got, tc.want)
		}
	}
	target, err := Parse("https://a.example/cb?x=1", permissive)
	if err != nil {
		t.Fatal(err)
	}
	if got := target.Denied("a b"); got != "https://a.example/cb?x=1&error=access_denied&state=a%20b" {
		t.Errorf("denied: %s", got)
	}
}

func TestAllow(t *testing.T) {
	allow, err := ParseAllow([]string{"App.example.org", "localhost:3000", "myapp:", "https://example.org/app/", "other://cb", "secure.example:443", "link.example", "https://example.org/a%2Fb", "local:///cb", "root:///", "com.example.app:/callback"})
	if err != nil {
		t.Fatal(err)
	}
	for uri, want := range map[string]bool{
		"https://app.example.org/any?x=1":         true,
		"http://app.example.org:80/":              true,
		"https://app.example.org:443":             true,
		"https://app.example.org:8443/":           false,
		"https://example.org/app/..;/other":       false,
		"https://example.org/app%2Fx":             false,
		"https://example.org/app/a%2Fb;c":         true,
		"https://example.org/app/..%5Cother":      false,
		"https://example.org/a%2fb/x":             true,
		"https://example.org/a%252Fb/x":           false,
		"https://LINK.example/":                   true,
		"https://l%C4%B0nk.example/":              false, // U+0130 is not a form of "i" in a host name.
		"https://app.example.org.evil.example/":   false,
		"https://evil.example/app.example.org":    false,
		"https://sub.app.example.org/":            false,
		"ftpx://app.example.org/":                 false,
		"http://localhost:3000/cb":                true,
		"http://localhost:3001/cb":                false,
		"http://localhost/cb":                     false,
		"local:///cb/x":                           true,
		"local://evil/cb":                         false,
		"com.example.app:/callback":               true,
		"com.example.app:/other":                  false,
		"com.example.app://evil.example/callback": false,
		"root:/x":                                 true,
		"root://evil/x":                           false,
		"myapp:anything":                          true,
		"myapp://any/thing":                       true,
		"myapps:anything":                         false,
		"https://example.org/app":                 true,
		"https://EXAMPLE.org:443/app/x?y":         true,
		"https://example.org/apple":               false,
		"https://example.org/":                    false,
		"http://example.org/app":                  false,
		"https://example.org/app/../admin":        false,
		"https://example.org/app/%2e%2e/admin":    false,
		"https://example.org/app/.%2E/admin":      false,
		"https://example.org/app%2f..%2fadmin":    false,
		"https://example.org/app/x..y":            true,
		"https://app.example.org/a/../b":          false,
		"https://app.example.org/%2E%2e/b":        false,
		"https://app.example.org/..":              false,
		"myapp:a/../b":                            false,
		"myapp://any/./thing":                     false,
		"other://cb":                              true,
		"other://cb/more":                         true,
		"https://secure.example/":                 true,
		"https://secure.example:443/":             true,
		"http://secure.example/":                  false,
		"other://cbx":                             false,
		"https://app.example.org%2eevil.example/": false,
	} {
		if _, err := Parse(uri, allow); (err == nil) != want {
			t.Errorf("%s: %v, want allowed %v", uri, err, want)
		}
	}
	for _, entry := range []string{"", "javascript:", "a b", "example.org/path", "https://", "https://u@example.org", "https://example.org/../x", "https://example.org/?q",
		"http:", "HTTPS:", "*", "*.example.org", "https://*.example.org/", "https://example.org/*"} {
		if _, err := ParseAllow([]string{entry}); err == nil {
			t.Errorf("invalid entry %q was accepted", entry)
		}
	}
}

func FuzzTarget(f *testing.F) {
	f.Add("https://a.example/cb?x=1", "YWMt1", "a b")
	f.Add("myapp:cb", "\r\n", "&code=2#")
	f.Add("javascript:alert(1)", "", "")
	f.Add("https://a\\@b/", "x", "\x00")
	f.Fuzz(func(t *testing.T, uri, code, state string) {
		before, err := parse(uri)
		if err != nil {
			if !fault.Is(err, fault.IllegalArgument) {
				t.Fatalf("%q: %v", uri, err)
			}
			return
		}
		target, err := Parse(uri, Allow{rules: []rule{{scheme: before.Scheme, anyHost: true}}})
		if (err == nil) == (hasDotSegment(before.Path) || hasDotSegment(before.Opaque)) {
			t.Fatalf("%q with its scheme allowed: got %v, want an error if and only if it has a dot segment", uri, err)
		}
		if err != nil {
			return
		}
		for _, address := range []string{target.Code(code, state), target.Denied(state)} {
			if strings.ContainsFunc(address, func(r rune) bool { return r <= ' ' || r >= 0x7f }) {
				t.Fatalf("%q contains characters that are invalid in a header", address)
			}
			after, err := url.Parse(address)
			if err != nil {
				t.Fatalf("%q: %v", address, err)
			}
			if after.Scheme != before.Scheme || after.Host != before.Host || after.Path != before.Path || after.Opaque != before.Opaque {
				t.Fatalf("redirect URL %q does not match target %q", address, uri)
			}
			if strings.HasPrefix(strings.ToLower(address), "javascript:") || strings.HasPrefix(strings.ToLower(address), "data:") {
				t.Fatalf("redirect URL %q has an executable scheme", address)
			}
		}
	})
}

// FuzzAllow verifies that an allowlist that contains a valid URI permits that URI, and does not
// permit URIs with a different scheme or host.
func FuzzAllow(f *testing.F) {
	f.Add("app.example.org:443", "https://app.example.org/")
	f.Add("https://a.example/b", "https://a.example/b/../c")
	f.Add("myapp:", "myapp:x")
	f.Fuzz(func(t *testing.T, entry, uri string) {
		allow, err := ParseAllow([]string{entry})
		if err != nil {
			return
		}
		if u, err := parse(strings.TrimSpace(entry)); err == nil && strings.Contains(entry, "://") && !allow.permits(u) {
			t.Errorf("%q does not permit itself", entry)
		}
		if target, err := Parse(uri, allow); err == nil && !strings.Contains(strings.ToLower(entry), target.Scheme()) && !strings.Contains(strings.ToLower(entry), target.host) {
			t.Errorf("%q permits %q", entry, uri)
		}
	})
}
