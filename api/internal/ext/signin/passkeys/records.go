package passkeys

import "github.com/trellisdb/trellis/api/internal/base/records"

// passkeyRecords is keyed by passkey ID, and bounded by maxPasskeys.
var passkeyRecords = records.Declare[passkey]("passkey/", records.Unlimited)
