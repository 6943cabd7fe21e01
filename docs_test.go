package trellis_test

import (
	"encoding/json"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis"
)

var markdownCode = regexp.MustCompile("(?ms)^ *```.*?^ *```")

// crawler fetches pages of the documentation, each at most once.
type crawler struct {
	server string
	bodies map[string]string // by path and query
}

func (c *crawler) get(t *testing.T, target string) (*http.Response, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.server+target, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(body)
}

// between returns each string that follows prefix in text, up to the next suffix.
func between(text, prefix, suffix string) []string {
	parts := strings.Split(text, prefix)[1:]
	for i := range parts {
		parts[i], _, _ = strings.Cut(parts[i], suffix)
	}
	return parts
}

// follow checks a link and its anchor, and then every page of the documentation that it leads to.
func (c *crawler) follow(t *testing.T, from, link string) {
	target, anchor, _ := strings.Cut(link, "#")
	if target == "" {
		target = from
	}
	if _, seen := c.bodies[target]; !seen {
		resp, body := c.get(t, target)
		c.bodies[target] = body
		if resp.StatusCode != http.StatusOK {
			t.Errorf("%s links to %s, which has the status %d", from, link, resp.StatusCode)
		} else if strings.HasPrefix(target, "/docs") && strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
			c.checkPage(t, target, body)
		}
	}
	if id, _ := url.PathUnescape(anchor); anchor != "" && !strings.Contains(c.bodies[target], ` id="`+id+`"`) {
		t.Errorf("%s links to the missing anchor %s", from, link)
	}
}

func (c *crawler) checkPage(t *testing.T, page, body string) {
	for _, attribute := range []string{"href", "src"} {
		for _, link := range between(body, attribute+`="`, `"`) {
			if !strings.Contains(link, ":") {
				c.follow(t, page, link)
			} else if attribute == "src" {
				t.Errorf("%s loads %s from another server", page, link)
			}
		}
	}
	for _, file := range between(body, `In the source repository">`, "<") {
		switch path.Ext(file) {
		case ".md", ".png", ".svg", ".jpg", ".gif", ".webp":
			t.Errorf("%s links to %s, which docs.go does not embed", page, file)
		}
	}
}

// followMarkdown checks the links of a Markdown page, and of every such page that they lead to.
func (c *crawler) followMarkdown(t *testing.T, page *url.URL, body string) {
	for _, link := range between(markdownCode.ReplaceAllString(body, ""), "](", ")") {
		target, err := page.Parse(link)
		if err != nil {
			t.Fatal(err)
		}
		if _, seen := c.bodies[target.RequestURI()]; seen || target.Host != page.Host {
			continue
		}
		resp, body := c.get(t, target.RequestURI())
		c.bodies[target.RequestURI()] = body
		media := resp.Header.Get("Content-Type")
		if resp.StatusCode != http.StatusOK || strings.HasPrefix(media, "text/html") {
			t.Errorf("%s links to %s, which has the status %d and the type %s", page, link, resp.StatusCode, media)
		} else if strings.HasPrefix(media, "text/markdown") {
			c.followMarkdown(t, target, body)
		}
	}
}

func TestDocumentationSite(t *testing.T) {
	c := &crawler{start(t.Context(), t, trellis.Config{DataDir: t.TempDir()}).URL(), map[string]string{}}

	t.Run("every page is reachable and every link resolves", func(t *testing.T) {
		c.follow(t, "", "/docs")
		err := fs.WalkDir(os.DirFS("."), "docs", func(name string, _ fs.DirEntry, err error) error {
			if page, ok := strings.CutSuffix(name, ".md"); ok && c.bodies["/"+strings.TrimSuffix(page, "/README")] == "" {
				t.Errorf("no page links to %s", name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	})

	t.Run("llms.txt leads to the Markdown of every page", func(t *testing.T) {
		resp, body := c.get(t, "/llms.txt")
		c.followMarkdown(t, resp.Request.URL, body)
		err := fs.WalkDir(os.DirFS("."), "docs", func(name string, _ fs.DirEntry, err error) error {
			if err != nil || path.Ext(name) != ".md" {
				return err
			}
			source, err := os.ReadFile(name)
			served := c.bodies["/"+name]
			if served == "" || !slices.Equal(markdownCode.FindAllString(served, -1), markdownCode.FindAllString(string(source), -1)) {
				t.Errorf("%s is unreachable, or its code blocks have changed", name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	})

	t.Run("search results resolve", func(t *testing.T) {
		_, body := c.get(t, "/docs/search.json")
		var sections []struct{ ID string }
		if err := json.Unmarshal([]byte(body), &sections); err != nil || len(sections) < 500 {
			t.Fatalf("the index has %d sections: %v", len(sections), err)
		}
		seen := map[string]bool{}
		for _, s := range sections {
			if seen[s.ID] {
				t.Errorf("duplicate section %s", s.ID)
			}
			seen[s.ID] = true
			c.follow(t, "the search index", s.ID)
		}
	})

	t.Run("every portal page has a guide", func(t *testing.T) {
		_, body := c.get(t, "/portal/pages.js")
		guided := regexp.MustCompile(`guide: '[^']+',\s+View:`).FindAllString(body, -1)
		if pages := strings.Count(body, "View:"); pages == 0 || len(guided) != pages {
			t.Errorf("%d of %d pages have a guide before their View", len(guided), pages)
		}
		for _, guide := range between(body, "guide: '", "'") {
			c.follow(t, "the portal", "/docs/"+guide)
		}
	})

	t.Run("responses", func(t *testing.T) {
		const strict = "require-trusted-types-for 'script'"
		for _, tc := range []struct {
			path                  string
			status                int
			media, policy, phrase string
		}{
			{"/docs/", 200, "text/html", strict, "<summary>Tutorials</summary>"},
			{"/docs/guides/crud", 200, "text/html", strict, `href="/docs/guides/crud" aria-current="page"`},
			{"/docs/guides/crud.md", 200, "text/markdown", "sandbox", "[guide project](setup.md)"},
			{"/docs/design.md", 200, "text/markdown", "sandbox", "](storage.md)"},
			{"/docs/repository/CONTRIBUTING.md", 200, "text/markdown", "sandbox", "contributing_test.go` in the source repository"},
			{"/llms.txt", 200, "text/plain", "", "# Trellis\n\n> Trellis is a backend"},
			{"/llms.txt", 200, "text/plain", "", "\n## Data\n\n- [Create, read, update and delete data](" + c.server + "/docs/guides/crud.md): This guide shows the basic CRUD operations on JSON documents.\n"},
			{"/docs/repository/CONTRIBUTING", 200, "text/html", strict, `In the source repository">api/internal/resttest/extensions/contributing_test.go<`},
			{"/docs/examples/todo.html", 200, "text/html", strict, "&lt;script"},
			{"/docs/examples/todo.html?raw", 200, "text/plain", "sandbox", "<script"},
			{"/docs/api/viewer", 200, "text/html", "sandbox allow-scripts; default-src 'none'", "<rapi-doc"},
			{"/docs/web/lib/rapidoc.LICENSE", 200, "text/plain", "sandbox", "MIT"},
			{"/docs/examples/tracker/package.json", 404, "text/html", strict, "Page not found"},
			{"/docs/..%2Fgo.mod", 404, "text/html", strict, "Page not found"},
		} {
			resp, body := c.get(t, tc.path)
			if resp.StatusCode != tc.status || !strings.HasPrefix(resp.Header.Get("Content-Type"), tc.media) ||
				!strings.Contains(resp.Header.Get("Content-Security-Policy"), tc.policy) || !strings.Contains(body, tc.phrase) {
				t.Errorf("got %d %v %.200q, want %+v", resp.StatusCode, resp.Header, body, tc)
			}
		}
	})
}
