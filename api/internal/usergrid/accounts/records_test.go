package accounts

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestSignInRecordsAreStable pins the JSON values of sign-in records, and the payloads of
// challenges, which one node seals and another opens.
func TestSignInRecordsAreStable(t *testing.T) {
	goldentest.CompareJSON(t, "records.golden", map[string]any{
		"link":            entity.IdentityLink{},
		"passkey index":   stored.PasskeyIndex{},
		"pending sign-in": PendingSignIn{},
		"pin":             pinState{},
		"second factor":   FactorState{},
	})
}
