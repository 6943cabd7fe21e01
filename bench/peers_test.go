package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// peerWorkloads lists the workloads of each data set.
var peerWorkloads = map[string]string{
	"items":     "get query page update create mixed",
	"issues":    "null max week offset search-letter search-word order count team-list team-sorted",
	"documents": "update-text",
	"blog":      "feed-few feed-many action",
	"chat":      "room-few room-many post-few post-many live-post live-join",
	"records":   "list range sorted intersection union pattern function mutation stream window",
	"vectors":   "near-team near-all",
}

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
	// Omit the debug information, which slows down the link.
	binary, err := server.Build(t.Context(), dir, "-buildvcs=false", "-ldflags=-w")
	if err != nil {
		t.Fatal(err)
	}
	entities := testscale.Pick("1001", "10001")
	allSets := []string{"items", "issues", "documents", "blog", "chat", "records"}
	args := []string{"peers", "--server", binary, "--data-dir", dir, "--ready", "5m", "--entities", entities,
		"--rounds", "1", "--connections", "1", "--operations", "3", "--duration", "0", "--warm-up", "0", "--settle", "0"}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		args = append(args, "--postgres", filepath.Dir(found[0]))
	}
	wantRows := func(out string, sets []string) {
		t.Helper()
		for _, set := range sets {
			for name := range strings.FieldsSeq(peerWorkloads[set]) {
				if !strings.Contains(out, "| "+name+" | 1 |") {
					t.Errorf("report has no row for %s:\n%s", name, out)
				}
			}
		}
	}
	out, err := execute(t, append(args, "--workloads", strings.Join(allSets, ","))...)
	if err != nil || !strings.Contains(out, "loading") {
		t.Fatalf("got error %v, want none and a load:\n%s", err, out)
	}
	wantRows(out, allSets)

	// The baseline of this data set needs pgvector, which is a separate package.
	vectorArgs := append(slices.Clone(args), "--workloads", "vectors")
	if found, _ := filepath.Glob("/usr/share/postgresql/*/extension/vector.control"); len(found) == 0 {
		vectorArgs = append(vectorArgs, "--postgres", "")
	}
	out, err = execute(t, vectorArgs...)
	if err != nil || !strings.Contains(out, "recall of near-team") {
		t.Fatalf("got error %v, want none and the recall:\n%s", err, out)
	}
	wantRows(out, []string{"vectors"})

	// Each run starts new servers, for which the sign-ins and functions of the other data sets are
	// expensive.
	repeatedSets := testscale.Pick([]string{"items"}, allSets)
	args = append(args, "--workloads", strings.Join(repeatedSets, ","))
	out, err = execute(t, args...)
	if err != nil || strings.Contains(out, "loading") {
		t.Fatalf("got error %v, want none and no load:\n%s", err, out)
	}
	wantRows(out, repeatedSets)

	out, err = execute(t, append(args, "--postgres", "", "--against", binary)...)
	lastWorkload := testscale.Pick("mixed", "window")
	if _, row, _ := strings.Cut(out, "| "+lastWorkload+" | 1 |"); err != nil || !strings.Contains(row, "×") {
		t.Errorf("got error %v, want a ratio to the other build:\n%s", err, out)
	}
	if _, err := execute(t, append(args, "--entities", "2000")...); err == nil || !strings.Contains(err.Error(), "--entities must be "+entities) {
		t.Errorf("got error %v, want a rejection of the different size", err)
	}
}
