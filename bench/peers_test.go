package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/server"
)

// TestPeersReturnCorrectResultsAndReuseData includes PostgreSQL if Debian's package is installed.
// The command fails if any response is wrong.
func TestPeersReturnCorrectResultsAndReuseData(t *testing.T) {
	if testing.Short() {
		t.Skip("builds the server")
	}
	t.Chdir("..")
	dir, err := os.MkdirTemp("", "peers") // The user postgres cannot enter t.TempDir().
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	binary, err := server.Build(t.Context(), dir)
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"peers", "--server", binary, "--data-dir", dir, "--ready", "5m", "--entities", "1001", "--workloads", "items,issues,documents,blog,chat,records",
		"--rounds", "1", "--connections", "1", "--operations", "3", "--duration", "0", "--warm-up", "0", "--settle", "0"}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		args = append(args, "--postgres", filepath.Dir(found[0]))
	}
	for _, wantLoad := range []bool{true, false} {
		out, err := execute(t, args...)
		if err != nil || strings.Contains(out, "loading") != wantLoad {
			t.Fatalf("got error %v, want none and loading = %t:\n%s", err, wantLoad, out)
		}
		for _, set := range peerSets {
			for _, name := range set.workloads {
				if !strings.Contains(out, "| "+name+" | 1 |") {
					t.Errorf("report has no row for %s:\n%s", name, out)
				}
			}
		}
	}
	out, err := execute(t, append(args, "--postgres", "", "--against", binary)...)
	if _, row, _ := strings.Cut(out, "| window | 1 |"); err != nil || !strings.Contains(row, "×") {
		t.Errorf("got error %v, want a ratio to the other build:\n%s", err, out)
	}
	if _, err := execute(t, append(args, "--entities", "2000")...); err == nil || !strings.Contains(err.Error(), "--entities must be 1001") {
		t.Errorf("got error %v, want a rejection of the different size", err)
	}
}
