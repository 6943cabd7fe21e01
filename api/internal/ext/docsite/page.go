package docsite

import (
	"bytes"
	"fmt"
	"html/template"
	"io/fs"
	"path"
	"strings"
	"unicode"

	"github.com/yuin/goldmark/v2/ast"
	"github.com/yuin/goldmark/v2/extension"
	"github.com/yuin/goldmark/v2/parser"
	"github.com/yuin/goldmark/v2/renderer/html"
	"github.com/yuin/goldmark/v2/text"
)

var (
	markdownParser = parser.New(parser.WithExtensions(extension.NewTableParser()))
	// htmlRenderer omits raw HTML. It aligns cells by attribute, because inline styles are blocked.
	htmlRenderer = html.New(html.WithExtensions(
		extension.NewTableHTMLRenderer(extension.WithTableCellAlignMethod(extension.TableCellAlignAttribute)),
	))
)

type link struct{ Title, URL string }

// page is a rendered file or directory.
type page struct {
	link
	Body, Menu     template.HTML
	Sections       []section
	Summary        string // first sentence, as plain text
	Group          string // title of the page's group in the menu, if any
	Previous, Next link
}

// section is a heading with the plain text that follows it.
type section struct {
	Level           int
	ID, Title, Text string
}

// source returns the Markdown for a path: a list of a directory's entries, the content of a
// Markdown file, or a code block with the content of any other file.
func (s *site) source(name string, isDir bool) ([]byte, error) {
	base := path.Base(name)
	if isDir {
		entries, err := fs.ReadDir(s.Files, name)
		list := fmt.Appendf(nil, "# %s\n\n", name)
		for _, e := range entries {
			list = fmt.Appendf(list, "- [%s](%s)\n", e.Name(), path.Join(base, e.Name()))
		}
		return list, err
	}
	content, err := fs.ReadFile(s.Files, name)
	if err != nil {
		return content, err
	}
	if path.Ext(name) == ".md" {
		return content, nil
	}
	const fence = "``````````"
	return fmt.Appendf(nil, "# %s\n\n`%s` · [Plain text](%s?raw)\n\n"+fence+"%s\n%s\n"+fence,
		base, name, urlOf(name), strings.TrimPrefix(path.Ext(name), "."), bytes.TrimRight(content, "\n")), nil
}

func (s *site) render(name string, isDir bool) (*page, error) {
	source, err := s.source(name, isDir)
	if err != nil {
		return nil, err
	}
	doc := s.parse(name, source)
	p := &page{link: link{name, urlOf(name)}, Sections: splitSections(doc, source), Summary: summaryOf(doc, source)}
	if len(p.Sections) > 0 {
		p.Title = p.Sections[0].Title
	}
	var body strings.Builder
	if err := htmlRenderer.Render(&body, source, doc); err != nil {
		return nil, err
	}
	p.Body = template.HTML(body.String())
	return p, s.addNavigation(p)
}

// parse parses the Markdown of the named file, and converts its relative links to URLs of the site.
// A link to a file that the site lacks, such as Go source, becomes text that names the file.
func (s *site) parse(name string, source []byte) ast.Node {
	doc := markdownParser.Parse(source)
	walk(doc, func(n ast.Node) {
		var destination *text.SingleLineValue
		switch n := n.(type) {
		case *ast.Link:
			destination = &n.Destination
		case *ast.Image:
			destination = &n.Destination
		default:
			return
		}
		target, fragment, ok := resolveLink(name, destination.Value(source))
		if !ok {
			return
		}
		if url := urlOf(target); s.pages[url] != nil || s.files[url] != nil {
			*destination = text.NewSingleLineValueFromString(url+fragment, text.IdentityDecoder)
			return
		}
		replaceWithFileName(n, target, source)
	})
	return doc
}

// replaceWithFileName replaces a link with its label, followed by the name of its target as code.
func replaceWithFileName(n ast.Node, target string, source []byte) {
	label := textOf(n, source)
	if strings.HasSuffix(target, label) {
		label = ""
	}
	code := ast.NewCodeSpan(text.NewMultiLineValueFromString(target, text.IdentityDecoder))
	setAttribute(code, "class", "source")
	setAttribute(code, "title", "In the source repository")
	n.Parent().InsertBefore(n, ast.NewText(text.NewSingleLineValueFromString(label+" ", text.IdentityDecoder)))
	n.Parent().ReplaceChild(n, code)
}

func setAttribute(n ast.Node, name, value string) {
	n.SetAttribute(name, text.NewMultiLineValueFromString(value, text.IdentityDecoder))
}

// resolveLink returns the path in the repository to which a link in the named file refers, and the
// link's fragment with its "#". It returns false if the destination has no relative path.
func resolveLink(name, destination string) (target, fragment string, ok bool) {
	relative, _, _ := strings.Cut(destination, "#")
	if relative == "" || path.IsAbs(relative) || strings.Contains(relative, ":") {
		return "", "", false
	}
	return path.Join(path.Dir(name), relative), destination[len(relative):], true
}

// walk calls visit for the descendants of n and then for n. visit may replace its argument.
func walk(n ast.Node, visit func(ast.Node)) {
	for child := n.FirstChild(); child != nil; {
		next := child.NextSibling()
		walk(child, visit)
		child = next
	}
	visit(n)
}

// textOf returns the text and code within a node, on one line.
func textOf(root ast.Node, source []byte) string {
	var b strings.Builder
	walk(root, func(n ast.Node) {
		switch n := n.(type) {
		case *ast.Text:
			b.WriteString(n.Value.Value(source))
			if n.SoftLineBreak() {
				b.WriteByte(' ')
			}
		case *ast.CodeSpan:
			b.WriteString(n.Value.Value(source))
		case *ast.AutoLink:
			b.WriteString(n.Label.Value(source))
		case *ast.CodeBlock:
			b.Write(n.Value.Bytes(source))
		}
		if _, isBlock := n.(ast.BlockNode); isBlock {
			b.WriteByte(' ')
		}
	})
	return strings.Join(strings.Fields(b.String()), " ")
}

// splitSections returns the sections of a document, and gives each heading the ID that it has on
// GitHub, so that the same links work in both places.
func splitSections(doc ast.Node, source []byte) (sections []section) {
	uses := map[string]int{}
	for n := doc.FirstChild(); n != nil; n = n.NextSibling() {
		content := textOf(n, source)
		if heading, ok := n.(*ast.Heading); ok {
			id := strings.Map(anchorRune, content)
			uses[id]++
			if uses[id] > 1 {
				id = fmt.Sprintf("%s-%d", id, uses[id]-1)
			}
			setAttribute(heading, "id", id)
			sections = append(sections, section{Level: heading.Level, ID: id, Title: content})
		} else if len(sections) > 0 {
			sections[len(sections)-1].Text += content + " "
		}
	}
	return sections
}

func anchorRune(r rune) rune {
	switch {
	case r == ' ', r == '-':
		return '-'
	case r == '_', unicode.IsLetter(r), unicode.IsNumber(r):
		return unicode.ToLower(r)
	}
	return -1
}
