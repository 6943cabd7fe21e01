package docsite

import (
	"encoding/json"
	"html/template"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/yuin/goldmark/v2/ast"
)

// indexFile is the start page, which also defines the menu.
const indexFile = "docs/README.md"

// group is a part of the menu.
type group struct {
	Title string
	Links []link
}

// readMenu creates a group for each list in [indexFile], named after the preceding heading.
func (s *site) readMenu() error {
	source, err := fs.ReadFile(s.Files, indexFile)
	if err != nil {
		return err
	}
	var heading string
	for block := s.parse(indexFile, source).FirstChild(); block != nil; block = block.NextSibling() {
		switch block.Kind() {
		case ast.KindHeading:
			heading = textOf(block, source)
		case ast.KindList:
			g := group{Title: heading}
			walk(block, func(n ast.Node) {
				if a, ok := n.(*ast.Link); ok && a.HasChildren() {
					title := []rune(textOf(a, source))
					title[0] = unicode.ToUpper(title[0])
					g.Links = append(g.Links, link{string(title), a.Destination.Value(source)})
				}
			})
			s.menu = append(s.menu, g)
		}
	}
	return nil
}

// addNavigation sets the group, the neighbors and the menu of p.
func (s *site) addNavigation(p *page) error {
	var previous link
	for _, g := range s.menu {
		for _, l := range g.Links {
			switch p.URL {
			case l.URL:
				p.Group, p.Previous = g.Title, previous
			case previous.URL:
				p.Next = l
			}
			previous = l
		}
	}
	var menu strings.Builder
	err := s.layout.ExecuteTemplate(&menu, "menu", map[string]any{"Groups": s.menu, "Page": p})
	p.Menu = template.HTML(menu.String())
	return err
}

// searchIndex returns the sections of the pages in the menu as JSON, which the browser indexes.
// Other pages, such as the design pages, are omitted.
func (s *site) searchIndex() ([]byte, error) {
	labels := map[string]string{} // by URL
	for _, g := range s.menu {
		for _, l := range g.Links {
			if s.pages[l.URL] != nil {
				labels[l.URL] = l.Title
			}
		}
	}
	entries := []map[string]string{}
	for _, url := range slices.Sorted(maps.Keys(labels)) {
		p, err := s.pages[url]()
		if err != nil {
			return nil, err
		}
		for i, part := range p.Sections {
			entry := map[string]string{"id": url + "#" + part.ID, "group": p.Group, "page": p.Title, "title": part.Title, "text": part.Text}
			if i == 0 {
				entry["label"] = labels[url] // The menu often names more subjects than the title.
			}
			entries = append(entries, entry)
		}
	}
	return json.Marshal(entries)
}
