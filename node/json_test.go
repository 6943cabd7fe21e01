package node

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/node/internal/health"
	"github.com/trellisdb/trellis/node/internal/load"
)

// TestJSONMessagesAreStable verifies that the JSON encoding of this package's RPC responses does
// not change, because nodes of different releases exchange them.
func TestJSONMessagesAreStable(t *testing.T) {
	goldentest.CompareJSON(t, "json.golden", map[string]any{
		"applications response": load.ApplicationReport{},
		"report response":       Report{},
		"space response":        health.PollResponse{},
		"tasks response":        TaskList{},
		"digest response":       ReplicaDigest{},
	})
}
