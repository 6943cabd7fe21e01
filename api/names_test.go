package api

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/schema"
)

// TestCollectionNamesAreNotHardCoded verifies that API code never compares collection names. The
// special behavior of a collection must be defined by its kind and type (see
// docs/contributing/built-in-collections.md).
func TestCollectionNamesAreNotHardCoded(t *testing.T) {
	packages := map[string][]*ast.File{}
	fset := token.NewFileSet()
	err := filepath.WalkDir(".", func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
		packages[filepath.Dir(path)] = append(packages[filepath.Dir(path)], file)
		return err
	})
	if err != nil || len(packages) == 0 {
		t.Fatalf("%d packages, %v", len(packages), err)
	}
	for _, files := range packages {
		for _, at := range comparedNames(files...) {
			t.Errorf("%s compares with the name of a special collection", fset.Position(at))
		}
	}
}

func TestComparedNames(t *testing.T) {
	for text, want := range map[string]int{
		`a == "users"`: 1, `"Group" != a`: 1, `strings.EqualFold(a, "devices")`: 1, `a == "items"`: 0, `a("users")`: 0, `a == b`: 0, `a == named`: 1,
		`func() { switch a { case "x", "roles": } }`: 1,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p\nconst named = \"assets\"\nvar x = "+text, 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := len(comparedNames(file)); got != want {
			t.Errorf("%s: %d, want %d", text, got, want)
		}
	}
}

// comparedNames returns the positions at which the files compare a value with the name of a special
// collection, given as a literal or a constant.
func comparedNames(files ...*ast.File) (positions []token.Pos) {
	special := func(e ast.Expr) bool {
		lit, ok := e.(*ast.BasicLit)
		if !ok || lit.Kind != token.STRING {
			return false
		}
		name, err := strconv.Unquote(lit.Value)
		t := schema.Default(inflect.Collection(name))
		return err == nil && t != nil && t.Supported
	}
	constants := map[string]bool{}
	for _, file := range files {
		for _, d := range file.Decls {
			if d, ok := d.(*ast.GenDecl); ok && d.Tok == token.CONST {
				for _, s := range d.Specs {
					for i, value := range s.(*ast.ValueSpec).Values {
						constants[s.(*ast.ValueSpec).Names[i].Name] = special(value)
					}
				}
			}
		}
	}
	among := func(list ...ast.Expr) {
		for _, e := range list {
			if name, ok := e.(*ast.Ident); special(e) || ok && constants[name.Name] {
				positions = append(positions, e.Pos())
			}
		}
	}
	for _, file := range files {
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.BinaryExpr:
				if n.Op == token.EQL || n.Op == token.NEQ {
					among(n.X, n.Y)
				}
			case *ast.CaseClause:
				among(n.List...)
			case *ast.CallExpr:
				if f, ok := n.Fun.(*ast.SelectorExpr); ok && (f.Sel.Name == "EqualFold" || f.Sel.Name == "SameFold") {
					among(n.Args...)
				}
			}
			return true
		})
	}
	return positions
}
