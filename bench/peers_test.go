package main

import (
	"cmp"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// peerWorkloads lists the workloads of each data set.
var peerWorkloads = map[string]string{
	"items":  "get query page update create mixed",
	"owned":  "user-get user-query user-page user-update user-create user-mixed",
	"issues": "null max week offset search-letter search-word order count team-list team-sorted",
	"tickets": "ticket-count sum-by-status avg-by-agent sum-by-month sum-of-month filtered-page search-common search-two-words " +
		"search-two-letters search-rare small-sum small-page decimal-sum two-groups or-not-count or-not-page",
	"documents":  "update-text",
	"blog":       "feed-few feed-many action",
	"chat":       "room-few room-many post-few post-many live-post live-join",
	"records":    "list range sorted intersection union pattern function mutation stream window",
	"vectors":    "near-team near-all",
	"embeddings": "near-scan near-hnsw",
	"functions":  "function-page function-copy function-create",
	"http2":      "http2-get http2-page",
	"sdk":        "sdk-get sdk-page sdk-create",
	"cli":        "cli-call cli-export",
	"live":       "live-page live-aggregate",
	"backups":    "backup",
	"bulk":       "load-rest import-csv export-csv export-range update-by-query",
	"migrations": "migrate-set migrate-handler",
	"cards":      "inherited-page inherited-list inherited-count geo-near connections connect batch",
	"feeds":      "feed-read feed-post",
	"counters":   "counter-read counter-add",
	"accounts":   "sign-in",
	"files":      "download upload",
}

// TestPeersReturnCorrectResultsAndReuseData includes PostgreSQL if Debian's package is installed,
// and PocketBase if it is in PATH. The command fails if any response is wrong, or if a system does
// not enforce the owner rule.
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
	allSets := []string{"items", "owned", "issues", "documents", "blog", "chat", "records"}
	// The other data sets are slow, so the default suite runs only two of their workloads.
	firstSets := append(slices.Clone(allSets), "sum-by-month", "search-two-words")
	if testscale.Full {
		firstSets = append(firstSets, "tickets", "functions", "cli", "live", "backups", "bulk", "migrations", "cards", "feeds", "counters", "accounts", "files")
		if found, _ := exec.LookPath("node"); found != "" {
			firstSets = append(firstSets, "sdk")
		}
	}
	args := []string{"peers", "--server", binary, "--data-dir", dir, "--ready", "5m", "--entities", entities,
		"--rounds", "1", "--connections", "1", "--operations", "3", "--duration", "0", "--warm-up", "0", "--settle", "0"}
	wantInReport := []string{"- Trellis: trellis ", "s of CPU time; arrays of 250"}
	if found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(found) > 0 {
		args = append(args, "--postgres", filepath.Dir(found[0]))
		wantInReport = append(wantInReport, "fsync=on, synchronous_commit=on", "| mixed | 1 | PostgreSQL, 4 indexes |",
			"| mixed | 1 | PostgreSQL, equal indexing |", "| user-mixed | 1 | PostgreSQL, row-level security |")
	}
	firstArgs := append(slices.Clone(args), "--workloads", strings.Join(firstSets, ","), "--writes", "100")
	if found, _ := exec.LookPath("pocketbase"); found != "" {
		firstArgs = append(firstArgs, "--pocketbase", found)
		wantInReport = append(wantInReport, "journal_mode=wal, synchronous=", "| user-mixed | 1 | PocketBase |")
	}
	wantRows := func(out string, sets []string) {
		t.Helper()
		for _, set := range sets {
			for name := range strings.FieldsSeq(cmp.Or(peerWorkloads[set], set)) {
				if !strings.Contains(out, "| "+name+" | 1 |") {
					t.Errorf("report has no row for %s:\n%s", name, out)
				}
			}
		}
	}
	out, err := execute(t, firstArgs...)
	if err != nil || !strings.Contains(out, "loading") {
		t.Fatalf("got error %v, want none and a load:\n%s", err, out)
	}
	wantRows(out, firstSets)
	for _, want := range wantInReport {
		if !strings.Contains(out, want) {
			t.Errorf("report is missing %q:\n%s", want, out)
		}
	}

	// The baselines of the vectors need pgvector, which is a separate package. The data set http2
	// can run only once in a process, which keeps the first certificate as its root.
	singleRunSets := testscale.Pick([]string{"vectors"}, []string{"vectors", "embeddings", "http2"})
	vectorArgs := append(slices.Clone(args), "--workloads", strings.Join(singleRunSets, ","))
	if found, _ := filepath.Glob("/usr/share/postgresql/*/extension/vector.control"); len(found) == 0 {
		vectorArgs = append(vectorArgs, "--postgres", "")
	}
	out, err = execute(t, vectorArgs...)
	if err != nil || !strings.Contains(out, "recall of near-team") {
		t.Fatalf("got error %v, want none and the recall:\n%s", err, out)
	}
	wantRows(out, singleRunSets)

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

func TestPeersRejectsPocketBaseIfItWouldNotBeMeasured(t *testing.T) {
	for _, args := range [][]string{{"--workloads", "items"}, {"--workloads", "owned", "--against", "other"}} {
		_, err := execute(t, append([]string{"peers", "--data-dir", t.TempDir(), "--pocketbase", "pocketbase"}, args...)...)
		if err == nil || !strings.Contains(err.Error(), "must be empty") {
			t.Errorf("%v: got error %v, want a rejection", args, err)
		}
	}
}
