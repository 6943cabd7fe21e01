package extensions_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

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
