// Package goldentest compares test output with golden files.
package goldentest

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	_ "github.com/cockroachdb/datadriven" // has the flag
	"github.com/google/go-cmp/cmp"
)

// Compare fails the test if got differs from the contents of the named file in testdata. If the
// -rewrite flag is set, Compare updates the file instead; review the diff before committing it. The
// flag is shared with tests that use package datadriven.
func Compare(tb testing.TB, name, got string) {
	tb.Helper()
	CompareFile(tb, filepath.Join("testdata", name), got)
}

// CompareFile is like [Compare] for a file at any path, such as a generated page.
func CompareFile(tb testing.TB, path, got string) {
	tb.Helper()
	if flag.Lookup("rewrite").Value.String() == "true" {
		if err := os.WriteFile(path, []byte(got), 0o600); err != nil {
			tb.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		tb.Fatal(err)
	}
	if d := cmp.Diff(string(want), got); d != "" {
		tb.Errorf("%s (-want +got):\n%s", path, d)
	}
}
