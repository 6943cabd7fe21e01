package data_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestContentsRoundTripThroughObjectStore verifies that attached files, feeds and counters survive
// an export and import, regardless of where the export is split into files.
func TestContentsRoundTripThroughObjectStore(t *testing.T) {
	if testing.Short() {
		t.Skip("runs two export jobs and two import jobs with attached files")
	}
	t.Parallel()
	w := newStoreEnv(t, 4000)
	populate(w.TransferEnv, "shop")
	fillContents(w.TransferEnv, "shop")
	before := contentResponses(w.TransferEnv, "shop")
	out := w.Export("shop", w.Admin, "")
	if job := w.runExport("/apps/shop/export", bucketName+"/daily"); job["state"] != "FINISHED" {
		t.Fatalf("export: %v", job)
	}
	if n := len(w.files("daily/acme/shop/")); n < 12 {
		t.Errorf("%d files", n)
	}
	w.NewApp("copy")
	job, files := w.runImport("copy", bucketName+"/daily")
	if job["state"] != "FINISHED" {
		t.Fatalf("import: %v %v", job, files)
	}
	for _, f := range files {
		if fmt.Sprint(f["failedLineCount"]) != "0" {
			t.Errorf("file: %v", f)
		}
	}
	if d := cmp.Diff(before, contentResponses(w.TransferEnv, "copy")); d != "" {
		t.Errorf("the copy (-want +got):\n%s", d)
	}
	if d := cmp.Diff(canonical(t, out), canonical(t, w.Export("copy", w.Admin, ""))); d != "" {
		t.Errorf("export of the copy (-want +got):\n%.4000s", d)
	}
	if job, _ := w.runImport("copy", bucketName+"/daily"); job["state"] != "FINISHED" {
		t.Errorf("repeated import: got %v, want FINISHED", job)
	}
	if d := cmp.Diff(before, contentResponses(w.TransferEnv, "copy")); d != "" {
		t.Errorf("after the repeated import (-want +got):\n%s", d)
	}
	checkIntegrity(w.TransferEnv)
	if job := w.runExport("/apps/shop/export?data=false", bucketName+"/bare"); job["state"] != "FINISHED" {
		t.Fatalf("export: %v", job)
	}
	for key, text := range w.files("bare/") {
		if strings.Contains(text, `"kind":"data"`) {
			t.Errorf("%s unexpectedly contains file data", key)
		}
	}
}

// TestInterruptedImportCanBeRerun verifies that rerunning an import that was interrupted after any
// line produces the correct result.
func TestInterruptedImportCanBeRerun(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats partial imports with attached files")
	}
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	fillContents(w, "shop")
	before := contentResponses(w, "shop")
	out := w.Export("shop", w.Admin, "")
	lines := strings.SplitAfter(out, "\n")
	for seed := range uint64(3) {
		rng := rand.New(rand.NewPCG(seed, 5))
		app := fmt.Sprintf("copy%d", seed)
		w.NewApp(app)
		for range 3 {
			n := 1 + rng.IntN(len(lines)-1)
			part := []string{"entities", "edges"}[rng.IntN(2)]
			w.Must("POST", "/management/orgs/acme/apps/"+app+"/import?part="+part, w.Admin, strings.Join(lines[:n], ""))
			checkIntegrity(w)
		}
		if sum := w.Load(app, w.Admin, out, ""); sum.Failed != 0 {
			t.Errorf("seed %d: %s", seed, sum)
		}
		if d := cmp.Diff(before, contentResponses(w, app)); d != "" {
			t.Errorf("seed %d (-want +got):\n%s", seed, d)
		}
	}
	checkIntegrity(w)
}
