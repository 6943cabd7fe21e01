package main

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

const repositoryRoot = "../.."

// repositoryFiles returns the paths of the files with the given extensions, relative to the root.
func repositoryFiles(t *testing.T, extensions ...string) (paths []string) {
	t.Helper()
	err := fs.WalkDir(os.DirFS(repositoryRoot), ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && slices.Contains([]string{".git", "node_modules", "testdata", "dist"}, d.Name()):
			return fs.SkipDir
		case !d.IsDir() && slices.Contains(extensions, path.Ext(name)):
			paths = append(paths, name)
		}
		return nil
	})
	if err != nil || len(paths) < 5 {
		t.Fatalf("found %d files: %v", len(paths), err)
	}
	return paths
}

func readRepositoryFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(repositoryRoot, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

var (
	codeBlock      = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	markdownHeader = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor    = regexp.MustCompile(`[^\pL\pN _-]`)
)

// anchors caches the anchors of each Markdown file as a []string.
var anchors sync.Map

// hasAnchor reports whether a Markdown file has a heading with the given anchor.
func hasAnchor(t *testing.T, file, anchor string) bool {
	if list, ok := anchors.Load(file); ok {
		return slices.Contains(list.([]string), anchor)
	}
	var list []string
	for _, m := range markdownHeader.FindAllStringSubmatch(codeBlock.ReplaceAllString(readRepositoryFile(t, file), ""), -1) {
		list = append(list, strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	anchors.Store(file, list)
	return slices.Contains(list, anchor)
}

// checkTarget reports an error if the target file does not exist or does not contain the anchor. An
// empty anchor is not checked.
func checkTarget(t *testing.T, source, target, anchor string) {
	t.Helper()
	if _, err := os.Stat(filepath.Join(repositoryRoot, target)); err != nil {
		t.Errorf("%s: %s does not exist", source, target)
	} else if anchor != "" && path.Ext(target) == ".md" && !hasAnchor(t, target, anchor) {
		t.Errorf("%s: %s has no heading #%s", source, target, anchor)
	}
}

func TestMarkdownLinksResolve(t *testing.T) {
	t.Parallel()
	link := regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)\s]*))?\)`)
	for _, page := range repositoryFiles(t, ".md") {
		for _, m := range link.FindAllStringSubmatch(codeBlock.ReplaceAllString(readRepositoryFile(t, page), ""), -1) {
			if m[1] == "" {
				checkTarget(t, page, page, m[2])
			} else if !strings.Contains(m[1], ":") {
				checkTarget(t, page, path.Join(path.Dir(page), m[1]), m[2])
			}
		}
	}
}

// TestFileReferencesResolve verifies that every documentation page and Go file mentioned in the
// code or the documentation exists. The changelog is exempt because it describes earlier releases.
func TestFileReferencesResolve(t *testing.T) {
	t.Parallel()
	reference := regexp.MustCompile("(?m)(?:^|[ (`])((?:docs|api|bench|cmd|index|node|push|query|raftfsm|storage)/[\\w/.-]+\\.(?:md|go))\\b(?:#([\\w-]+))?")
	for _, name := range repositoryFiles(t, ".md", ".go", ".ts", ".js", ".yaml", ".json", ".html", ".service") {
		if name == "CHANGELOG.md" {
			continue
		}
		for line := range strings.Lines(readRepositoryFile(t, name)) {
			if !strings.Contains(line, ".md") && !strings.Contains(line, ".go") {
				continue // The line mentions no .md or .go file, so skip the slow regular expression.
			}
			for _, m := range reference.FindAllStringSubmatch(line, -1) {
				checkTarget(t, name, m[1], m[2])
			}
		}
	}
}
