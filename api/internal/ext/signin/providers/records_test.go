package providers

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
)

// TestSignInRecordsAreStable pins the JSON values that one node writes and another reads.
func TestSignInRecordsAreStable(t *testing.T) {
	goldentest.CompareJSON(t, "records.golden", map[string]any{
		"link code":   linkCode{},
		"apple grant": storedGrant{},
	})
}
