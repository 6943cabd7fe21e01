package transfer

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
)

// TestTaskBodiesAreStable verifies that the stored encoding of task bodies does not change, because
// tasks must survive an upgrade.
func TestTaskBodiesAreStable(t *testing.T) {
	goldentest.CompareJSON(t, "tasks.golden", map[string]any{
		"file import": fileImport{},
		"file export": fileExport{},
	})
}
