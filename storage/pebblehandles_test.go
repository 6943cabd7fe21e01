package storage

import (
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"path"
	"strings"
	"testing"
)

// TestPebbleTypesAreHidden verifies that no exported declaration leads to a Pebble type, an
// atomic.Pointer or a sync.Map; see pebblehandles.go. The interfaces of package vfs are exempt,
// because they contain no generic types. The test walks the source, because reflection cannot list
// unexported methods.
func TestPebbleTypesAreHidden(t *testing.T) {
	uses, forbidden := declaredTypeUses(t)
	routes := map[string]string{} // how each reachable name is reached
	var queue []string
	for name := range uses {
		if ast.IsExported(name) {
			routes[name], queue = name, append(queue, name)
		}
	}
	for ; len(queue) > 0; queue = queue[1:] {
		from := queue[0]
		for _, name := range uses[from] {
			qualifier, _, qualified := strings.Cut(name, ".")
			if (qualified && forbidden[qualifier]) || name == "atomic.Pointer" || name == "sync.Map" {
				t.Errorf("other packages can reach %s through %s", name, routes[from])
			} else if routes[name] == "" {
				routes[name], queue = routes[from]+" -> "+name, append(queue, name)
			}
		}
	}
	if routes["snapshotHandle"] == "" || !forbidden["pebble"] {
		t.Error("the walk did not find the unexported types or the import of Pebble")
	}
}

// declaredTypeUses maps each top-level name of the package to the type names in its declaration,
// including the signatures of its methods. It also returns the names of the forbidden imports.
func declaredTypeUses(t *testing.T) (uses map[string][]string, forbidden map[string]bool) {
	pkg, err := build.ImportDir(".", 0)
	if err != nil {
		t.Fatal(err)
	}
	uses, forbidden = map[string][]string{}, map[string]bool{}
	for _, imported := range pkg.Imports {
		if strings.Contains(imported, "cockroachdb/pebble") && path.Base(imported) != "vfs" {
			forbidden[path.Base(strings.TrimSuffix(imported, "/v2"))] = true
		}
	}
	for _, name := range pkg.GoFiles {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.FuncDecl:
				owner := node.Name.Name
				if node.Recv != nil {
					owner = typeNames(node.Recv)[0]
				}
				uses[owner] = append(uses[owner], typeNames(node.Type)...)
			case *ast.TypeSpec:
				uses[node.Name.Name] = append(uses[node.Name.Name], typeNames(node.Type)...)
			case *ast.ValueSpec:
				for _, name := range node.Names {
					uses[name.Name] = typeNames(node)
				}
			default:
				return true
			}
			return false
		})
	}
	return uses, forbidden
}

// typeNames returns the identifiers in root, except for the names of fields and parameters.
func typeNames(root ast.Node) (names []string) {
	ast.Inspect(root, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.Field:
			names = append(names, typeNames(node.Type)...)
		case *ast.SelectorExpr:
			names = append(names, strings.Join(append(typeNames(node.X), node.Sel.Name), "."))
		case *ast.Ident:
			names = append(names, node.Name)
		default:
			return true
		}
		return false
	})
	return names
}
