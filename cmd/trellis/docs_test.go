package main

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestDocumentTablesReferToExistingCode checks the documentation tables that point to the code.
// Each entry in the last column must be an existing file, directory or package-qualified exported
// name. The page on limits is for users, so it has these entries in HTML comments.
func TestDocumentTablesReferToExistingCode(t *testing.T) {
	t.Parallel()
	root := filepath.Join("..", "..")
	declared := exportedNames(t, root)
	for document, least := range map[string]int{"contributing/glossary.md": 40, "architecture.md": 15, "limits.md": 10} {
		text, err := os.ReadFile(filepath.Join(root, "docs", document))
		if err != nil {
			t.Fatal(err)
		}
		entry := "(?m)^\\|.*\\| `([^`]+)` \\|$"
		if document == "limits.md" {
			entry = `<!--(\S+?)-->`
		}
		rows := regexp.MustCompile(entry).FindAllStringSubmatch(string(text), -1)
		if len(rows) < least {
			t.Errorf("%s has %d rows", document, len(rows))
		}
		for _, row := range rows {
			if _, err := os.Stat(filepath.Join(root, row[1])); err != nil && !declared[row[1]] {
				t.Errorf("%s: there is no %s", document, row[1])
			}
		}
	}
}

// exportedNames returns the package-qualified names of all exported top-level declarations, such as
// entity.Entity.
func exportedNames(t *testing.T, root string) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == "node_modules" {
			return fs.SkipDir
		}
		if err != nil || filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, decl := range file.Decls {
			switch decl := decl.(type) {
			case *ast.FuncDecl:
				if decl.Recv == nil {
					names[file.Name.Name+"."+decl.Name.Name] = true
				}
			case *ast.GenDecl:
				for _, spec := range decl.Specs {
					switch spec := spec.(type) {
					case *ast.TypeSpec:
						names[file.Name.Name+"."+spec.Name.Name] = true
					case *ast.ValueSpec:
						for _, name := range spec.Names {
							names[file.Name.Name+"."+name.Name] = true
						}
					}
				}
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return names
}

// TestUserDocumentationIsConcise limits the size of the documentation, except for the pages for
// contributors. Like "wc -w", it counts the words of code blocks too.
func TestUserDocumentationIsConcise(t *testing.T) {
	t.Parallel()
	const maxWords = 135_000
	forContributors := regexp.MustCompile(`^docs/(contributing|design|format)/`)
	words := 0
	for _, page := range repositoryFiles(t, ".md") {
		if strings.HasPrefix(page, "docs/") && !forContributors.MatchString(page) {
			words += len(strings.Fields(readRepositoryFile(t, page)))
		}
	}
	if words == 0 || words > maxWords {
		t.Errorf("the user documentation has %d words, want 1 to %d", words, maxWords)
	}
}

// TestTestsInDocumentsExist verifies that every test that a document cites as evidence exists, and
// that "go test -short" runs the tests of the guarantees.
func TestTestsInDocumentsExist(t *testing.T) {
	guarantees, attacks, _ := strings.Cut(readRepositoryFile(t, "docs/contributing/guarantees.md"), "\n## Attacks\n")
	t.Run("guarantees", func(t *testing.T) { checkNamedTests(t, guarantees, true) })
	t.Run("attacks", func(t *testing.T) { checkNamedTests(t, attacks, false) })
}

var skipsIfShort = regexp.MustCompile(`testing\.Short\(\) \{\s*t\.Skip`)

// checkNamedTests checks that the tests in text exist and, if short is true, run with -short. A
// test without a package must be in resttest/extensions.
func checkNamedTests(t *testing.T, text string, short bool) {
	t.Helper()
	named := regexp.MustCompile("(?:`([a-z0-9/]+)` )?`(Test\\w+)`").FindAllStringSubmatch(text, -1)
	if len(named) < 20 || len(named) != strings.Count(text, "`Test") {
		t.Errorf("%d test names are well formed, %d in all", len(named), strings.Count(text, "`Test"))
	}
	for _, m := range named {
		dir := cmp.Or(m[1], "api/internal/resttest/extensions")
		files, err := filepath.Glob(filepath.Join(repositoryRoot, filepath.FromSlash(dir), "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		var source, body string
		for _, file := range files {
			source = readRepositoryFile(t, filepath.Join(dir, filepath.Base(file)))
			if _, rest, found := strings.Cut(source, "\nfunc "+m[2]+"(t *testing.T)"); found {
				body, _, _ = strings.Cut(rest, "\n}\n")
				break
			}
		}
		switch {
		case body == "":
			t.Errorf("there is no %s in %s", m[2], dir)
		case short && (strings.HasPrefix(source, "//go:build") || skipsIfShort.MatchString(body)):
			t.Errorf("%s in %s checks a guarantee, so it must run with -short", m[2], dir)
		}
	}
}
