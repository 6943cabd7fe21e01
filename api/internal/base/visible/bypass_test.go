package visible_test

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// TestOnlyListedPackagesBypassChecks confines the ways to skip a check that the compiler cannot
// forbid. Add a package only if its recipients are authorized by other means.
func TestOnlyListedPackagesBypassChecks(t *testing.T) {
	allowed := map[string][]string{
		// Functions, exports and size reports have full access. A projection takes a visible.Entity.
		"wire.AppendSystem(": {"functions", "rows", "management", "projection"},
		".ReduceStored(":     {"transfer", "projection"},
		".AppendRaw(":        {"collections", "teams"}, // applications and invitations
		"visible.InScope(":   {"changes", "management"},
		"visible.User(":      {"accounts", "teams", "appconfig"}, // The access report returns only counts.
		"visible.Reader{":    {"entities", "visibletest"},
		".SetPathGrant(":     {"entities", "connections"},
		".RecordOutcome(":    {"entities"},
		".RecordCreated(":    {"entities"},
	}
	api := os.DirFS("../../..")
	err := fs.WalkDir(api, ".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") {
			return err
		}
		source, err := fs.ReadFile(api, file)
		for use, packages := range allowed {
			if strings.Contains(string(source), use) && !slices.Contains(packages, path.Base(path.Dir(file))) {
				t.Errorf("api/%s contains %q, which is allowed only in packages %v", file, use, packages)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
