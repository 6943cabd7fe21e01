package docsite

import (
	"bytes"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/yuin/goldmark/v2/ast"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

const markdownType = "text/markdown; charset=utf-8"

var (
	// codeOrLink matches code, which must not change, or a link with its label and destination.
	codeOrLink = regexp.MustCompile("(?ms:^ *```.*?^ *```)|``.+?``|`[^`\n]+`|" + `!?\[((?:[^][]|\[[^][]*\])*)\]\(([^)\s]+)\)`)
	// firstSentence matches up to a period that precedes a word that is not in lower case.
	firstSentence = regexp.MustCompile(`^(.*?\.) \P{Ll}`)
)

// sourceURL returns the URL of the form of a path that is not HTML: the Markdown of a page or a
// directory, or the content of any other file.
func sourceURL(name string, isDir bool) string {
	switch {
	case isDir:
		return path.Join(fileURL(name), "README.md")
	case path.Ext(name) == ".md", imageTypes[path.Ext(name)] != "":
		return fileURL(name)
	}
	return fileURL(name) + "?raw"
}

// exportMarkdown returns the Markdown for a path, with links to the sources of other pages. The
// links remain relative, so they also resolve under the path prefix of a proxy. As in [site.parse],
// a link to a file that the site lacks becomes text that names the file.
func (s *site) exportMarkdown(name string, isDir bool) ([]byte, error) {
	source, err := s.source(name, isDir)
	if err != nil {
		return nil, err
	}
	dir := path.Dir(sourceURL(name, isDir))
	return codeOrLink.ReplaceAllFunc(source, func(match []byte) []byte {
		parts := codeOrLink.FindSubmatch(match)
		label, destination := parts[1], string(parts[2])
		target, fragment, ok := resolveLink(name, destination)
		if !ok {
			return match
		}
		relative, err := filepath.Rel(dir, s.sources[urlOf(target)])
		if err != nil { // The target has no URL.
			return fmt.Appendf(nil, "%s (`%s` in the source repository)", label, target)
		}
		start := match[:len(match)-len(destination)-len(")")]
		return fmt.Appendf(nil, "%s%s%s)", start, filepath.ToSlash(relative), fragment)
	}), nil
}

// summaryOf returns the first sentence of a document's first paragraph, if it has one.
func summaryOf(doc ast.Node, source []byte) string {
	for n := doc.FirstChild(); n != nil; n = n.NextSibling() {
		if n.Kind() != ast.KindParagraph {
			continue
		}
		paragraph := textOf(n, source)
		if m := firstSentence.FindStringSubmatch(paragraph); m != nil {
			return m[1]
		}
		return paragraph
	}
	return ""
}

// serveLLMsIndex responds with the menu in the format of https://llmstxt.org. Its links are
// absolute, because tools often read the file without its URL.
func (s *site) serveLLMsIndex(req *wire.Request) (*wire.Response, error) {
	base := req.BaseURL()
	var body bytes.Buffer
	body.WriteString("# Trellis\n")
	if load := s.pages[rootURL]; load != nil {
		home, err := load()
		if err != nil {
			return nil, fmt.Errorf("render %s: %w", rootURL, err)
		}
		fmt.Fprintf(&body, "\n> %s\n", home.Summary)
	}
	for _, g := range s.menu {
		fmt.Fprintf(&body, "\n## %s\n\n", g.Title)
		for _, l := range g.Links {
			load := s.pages[l.URL]
			if load == nil {
				continue
			}
			p, err := load()
			if err != nil {
				return nil, fmt.Errorf("render %s: %w", l.URL, err)
			}
			item := fmt.Sprintf("- [%s](%s%s): %s", l.Title, base, s.sources[l.URL], p.Summary)
			fmt.Fprintln(&body, strings.TrimRight(item, ": "))
		}
	}
	fmt.Fprintf(&body, "\n## Optional\n\n- [OpenAPI document](%s/openapi.json): Every route of the REST API.\n", base)
	return wire.Raw(200, plainText, body.Bytes()).Header("Cache-Control", "private, no-cache"), nil
}
