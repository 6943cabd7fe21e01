package passkeys

import (
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
)

// passkeyRecords is keyed by passkey ID, and bounded by maxPasskeys.
var passkeyRecords = records.Declare[passkey]("passkey/", records.Unlimited)

// passkeyIndexes holds the lists of passkeys, keyed by account UUID.
var passkeyIndexes = records.Declare[stored.PasskeyIndex](stored.PasskeyIndexPrefix, records.Unlimited)
