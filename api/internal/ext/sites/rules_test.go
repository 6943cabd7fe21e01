package sites

import (
	"archive/tar"
	"bytes"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"golang.org/x/text/unicode/norm"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// deployText packs a site and returns its manifest and warnings. The text lists the files, one per
// line. A line "== NAME" starts a file with contents.
func deployText(text string) (*manifest, []string, error) {
	var archive bytes.Buffer
	w, sections := tar.NewWriter(&archive), strings.Split(text, "\n== ")
	for _, section := range append(strings.Split(sections[0], "\n"), sections[1:]...) {
		name, content, _ := strings.Cut(section, "\n")
		w.WriteHeader(&tar.Header{Name: name, Size: int64(len(content))})
		w.Write([]byte(content))
	}
	w.Close()
	p, blob, err := pack(archive.Bytes())
	if err != nil {
		return nil, nil, err
	}
	end := len(blob) - p.manifestSize
	m, err := decodeManifest(blob[end:], int64(end))
	if err == nil {
		m.rules = p.rules
	}
	return m, p.warnings, err
}

// requestFor returns the request for a path or a URL, or nil if the path is invalid.
func requestFor(target string) *siteRequest {
	r := &siteRequest{host: segment("example/org"), isSecure: !strings.HasPrefix(target, "http:")}
	if _, rest, ok := strings.Cut(target, "://"); ok && target[0] != '/' {
		host, path, _ := strings.Cut(rest, "/")
		r.host, target = segment(strings.ReplaceAll(host, ".", "/")), "/"+path
	}
	target, r.query, _ = strings.Cut(target, "?")
	path, ok := parseRequestPath(target)
	if r.path = segment(path); !ok {
		return nil
	}
	return r
}

// describe summarizes the response to a request.
func describe(m, previous *manifest, target string, d *datadriven.TestData) string {
	r := requestFor(target)
	if r == nil {
		return "400"
	}
	r.isNavigation = d.HasArg("navigate")
	res, err := m.resolve(r, previous)
	if err != nil {
		return err.Error()
	}
	if res.file == nil {
		return strings.TrimSpace(fmt.Sprint(res.status, " ", res.location))
	}
	lines := []string{fmt.Sprint(res.status, " ", res.file.path)}
	if res.isPrevious {
		lines[0] += " (previous)"
	}
	if media, headers := res.responseHeaders(); d.HasArg("headers") {
		lines[0] += " as " + media
		for _, h := range headers {
			lines = append(lines, h[0]+": "+h[1])
		}
	}
	slices.Sort(lines[1:])
	return strings.Join(lines, "\n  ")
}

func TestResponses(t *testing.T) {
	var active, previous *manifest
	datadriven.RunTest(t, "testdata/responses", func(_ *testing.T, d *datadriven.TestData) (out string) {
		if d.Cmd == "get" {
			for target := range strings.FieldsSeq(d.Input) {
				out += target + " -> " + describe(active, previous, target, d) + "\n"
			}
			return out
		}
		m, warnings, err := deployText(d.Input)
		if err != nil {
			return err.Error()
		}
		if active, previous = m, active; d.Cmd != "redeploy" {
			previous = nil
		}
		return strings.Join(warnings, "\n")
	})
}

func TestRealBuildsAreServedCompletely(t *testing.T) {
	next, _, _ := deployText("index.html\n404.html")
	for _, tool := range []string{"vite", "astro", "vitepress", "next"} {
		text, err := os.ReadFile("testdata/builds/" + tool + ".txt")
		if err != nil {
			t.Fatal(err)
		}
		_, list, _ := strings.Cut(strings.TrimSpace(string(text)), "\n")
		m, _, err := deployText(norm.NFD.String(list))
		if err != nil {
			t.Fatal(err)
		}
		check := func(m, previous *manifest, target, want string) {
			if got := describe(m, previous, target, new(datadriven.TestData)); got != want {
				t.Errorf("%s: %s: got %s, want %s", tool, target, got, want)
			}
		}
		for name := range strings.SplitSeq(list, "\n") {
			if name == "_redirects" || name == ".vite/manifest.json" {
				continue
			}
			if _, known := typeOf(name); !known {
				t.Errorf("%s has no content type", name)
			}
			link := "/" + strings.ReplaceAll(name, "% ", "%25%20")
			clean := strings.TrimSuffix(strings.TrimSuffix(link, indexPage), ".html")
			for _, target := range []string{link, clean, "/" + escapePath(name), norm.NFD.String(link)} {
				check(m, nil, target, "200 "+name)
			}
			if clean == link && name[0] != '.' {
				check(next, m, link, "200 "+name+" (previous)")
			} else if next.files[name] == nil {
				check(next, m, clean, "404 404.html")
			}
		}
	}
}

func TestRulesAreBounded(t *testing.T) {
	long := strings.Repeat("a", 6000)
	for text, want := range map[string]string{
		"_redirects\n" + strings.Repeat("/a /b\n", maxRuleLines+1):               "_redirects:10001: file exceeds",
		"_redirects\n\ufeff/a /b\r\n/a /" + long + long:                          "_redirects:2: line exceeds",
		"_redirects\n" + strings.Repeat(strings.Repeat("/a", 2000)+"/* /\n", 10): "_redirects:10: patterns with wildcards",
		"_redirects\n# a\r/a /b":                                                 "_redirects:1: line has invalid characters",
		"_headers\n/a\n" + strings.Repeat("A: "+long+"\n", 3):                    "_headers:4: headers of one path exceed",
		"_headers\n" + strings.Repeat("/*\nA: "+long+"\n", 3):                    "headers for this URL exceed",
	} {
		if _, _, err := deployText("index.html\n== " + text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	splats := strings.Repeat(":splat", 1000)
	m, _, err := deployText("index.html\n== _redirects\n/r/* /" + splats + "\n== _headers\n/h/*\nA: " + splats)
	if err != nil {
		t.Fatal(err)
	}
	for _, prefix := range []string{"/r/", "/h/"} {
		if _, err := m.resolve(requestFor(prefix+long), nil); !fault.Is(err, fault.BadRequest) {
			t.Errorf("%s: got %v, want a bad request", prefix, err)
		}
	}
}

// FuzzRules checks that a request can neither choose the host of a redirect nor corrupt a header.
func FuzzRules(f *testing.F) {
	f.Add("/a* /:splat", "/*\nA: :splat", "/a/evil.example")
	f.Add("/a/*/:b.js to=:c /:c?b=:b#:splat 302!", "", `/a/x/y/z.js?to=/\evil.example%0d%0a`)
	f.Add("https://:h.org/* https://example.net/:splat", "", "/@evil.example")
	f.Add("/* / 200", "/:a/*.js\nLink: </:splat>\n! A\nSet-Cookie: a=b", "/a/%3E;b.js")
	f.Fuzz(func(t *testing.T, redirects, headers, target string) {
		m, r := &manifest{files: map[string]*file{indexPage: {path: indexPage}}}, requestFor(target)
		if m.parse(unlimited{}, redirectsFile, redirects) != nil || m.parse(unlimited{}, headersFile, headers) != nil || r == nil {
			return
		}
		for i := range m.redirects {
			m.redirects[i].warning(m)
		}
		res, _ := m.resolve(r, m)
		origin := destinationSyntax.FindStringSubmatch(res.location)[1]
		isDeclared := slices.ContainsFunc(m.redirects, func(d redirect) bool { return d.origin == origin })
		if _, err := url.Parse(origin); err != nil || origin != "" && !isDeclared || unsafeInURL.MatchString(res.location) {
			t.Errorf("unsafe location %q", res.location)
		}
		for name, values := range res.headers {
			for _, value := range values {
				if err := wire.CheckSiteHeader(name, value); err != nil && name != "Content-Encoding" {
					t.Error(err)
				}
			}
		}
	})
}

func BenchmarkLargestRuleFile(b *testing.B) {
	m, _, err := deployText("index.html\n== _redirects\n" + strings.Repeat("/*/b /\n", maxRuleLines))
	if err != nil {
		b.Fatal(err)
	}
	r := requestFor(strings.Repeat("/a", 8000))
	for b.Loop() {
		m.resolve(r, nil)
	}
}

func TestLongURLsAreChargedForSubstitution(t *testing.T) {
	m, _, err := deployText("index.html\n== _redirects\n" + strings.Repeat("/a x=:a x=:b x=:c /a?x=:a\n", maxSelfRedirects))
	if err != nil {
		t.Fatal(err)
	}
	if got, want := m.cost(requestFor("/a?x="+strings.Repeat("/", 8000))), 3*8000*maxSelfRedirects; got < want {
		t.Errorf("got cost %d, want at least %d", got, want)
	}
}

func TestTextInAnotherEncodingCausesAWarning(t *testing.T) {
	const eucKR = "<p>\xb9\xae\xbc\xad</p>"
	_, warnings, err := deployText("index.html\n== old.html\n" + eucKR + "\n== a.png\n" + eucKR + "\n== new.html\n" + strings.Repeat("문서", packChunkBytes/2))
	if err != nil || len(warnings) != 1 || !strings.HasPrefix(warnings[0], "old.html is not UTF-8") {
		t.Errorf("got warnings %q and error %v, want one warning about old.html", warnings, err)
	}
}
