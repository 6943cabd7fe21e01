package base_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestCommandsAreProposedThroughThisPackage verifies that the API proposes commands only through
// package cluster, whose functions require the identity of the client. A command proposed directly
// would bypass row-level rules.
func TestCommandsAreProposedThroughThisPackage(t *testing.T) {
	var proposers []string
	err := filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, 0)
		if err != nil {
			return err
		}
		ast.Inspect(file, func(n ast.Node) bool {
			// Find all calls of a method named Propose that have three arguments: a context, an
			// application and a command.
			if call, ok := n.(*ast.CallExpr); ok && len(call.Args) == 3 {
				if f, ok := call.Fun.(*ast.SelectorExpr); ok && f.Sel.Name == "Propose" {
					proposers = append(proposers, strings.TrimPrefix(filepath.ToSlash(path), "../../internal/"))
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	// Outside cluster, only two kinds of code may call Propose directly: wrappers that forward
	// the commands that they receive, such as schema validation and metering, and background tasks.
	want := []string{
		"base/cluster/cluster.go",
		"ext/functions/actionwrites.go",
		"ext/functions/throttle.go",
		"ext/transfer/fileimportstep.go",
		"ext/validation/proposer.go",
		"usergrid/entities/propose.go",
		"usergrid/roles/bans.go", "usergrid/roles/bans.go",
		"../../server/front.go", "../../server/server.go",
	}
	if !slices.Equal(proposers, want) {
		t.Errorf("commands are proposed by %v, want %v", proposers, want)
	}
}
