package rpc

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
)

// TestJSONMessagesAreStable verifies that the JSON encoding of the messages does not change,
// because nodes of different releases exchange them. Responses defined in package node are tested
// there.
func TestJSONMessagesAreStable(t *testing.T) {
	goldentest.CompareJSON(t, "json.golden", map[string]any{
		"applications request": Applications{},
		"api request":          APICall{},
		"join request":         Join{},
		"join response":        JoinResponse{},
		"adopt request":        Bootstrap{},
		"placed request":       Replica{},
		"digest request":       Digest{},
		"error response":       wireError{},
	})
}
