package main

import (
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
// name.
func TestDocumentTablesReferToExistingCode(t *testing.T) {
	t.Parallel()
	root := filepath.Join("..", "..")
	declared := exportedNames(t, root)
	for document, least := range map[string]int{"glossary.md": 40, "architecture.md": 15, "limits.md": 10} {
		text, err := os.ReadFile(filepath.Join(root, "docs", document))
		if err != nil {
			t.Fatal(err)
		}
		rows := regexp.MustCompile("(?m)^\\|.*\\| `([^`]+)` \\|$").FindAllStringSubmatch(string(text), -1)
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

// TestTestsInDocumentsExist verifies that every test that a document cites as evidence exists, and
// that "go test -short" runs the tests of the guarantees.
func TestTestsInDocumentsExist(t *testing.T) {
	for _, name := range []string{"security.md", "explanation/security-model.md", "contributing/guarantees.md"} {
		t.Run(name, func(t *testing.T) { checkNamedTests(t, name) })
	}
}

var skipsIfShort = regexp.MustCompile(`testing\.Short\(\) \{\s*t\.Skip`)

func checkNamedTests(t *testing.T, document string) {
	t.Helper()
	root := filepath.Join("..", "..")
	text, err := os.ReadFile(filepath.Join(root, "docs", filepath.FromSlash(document)))
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile("`([a-z0-9/]+)` `(Test\\w+)`").FindAllStringSubmatch(string(text), -1)
	if len(named) < 20 || len(named) != strings.Count(string(text), "`Test") {
		t.Errorf("%d tests are named with their package, %d in all", len(named), strings.Count(string(text), "`Test"))
	}
	for _, m := range named {
		files, err := filepath.Glob(filepath.Join(root, filepath.FromSlash(m[1]), "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		var source, body string
		for _, file := range files {
			source = readRepositoryFile(t, filepath.Join(m[1], filepath.Base(file)))
			if _, rest, found := strings.Cut(source, "\nfunc "+m[2]+"(t *testing.T)"); found {
				body, _, _ = strings.Cut(rest, "\n}\n")
				break
			}
		}
		switch {
		case body == "":
			t.Errorf("there is no %s in %s", m[2], m[1])
		case document == "contributing/guarantees.md" && (strings.HasPrefix(source, "//go:build") || skipsIfShort.MatchString(body)):
			t.Errorf("%s in %s checks a guarantee, so it must run with -short", m[2], m[1])
		}
	}
}
