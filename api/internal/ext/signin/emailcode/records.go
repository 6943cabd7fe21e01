package emailcode

import "github.com/trellisdb/trellis/api/internal/base/records"

// emailCodeRecords holds the state of emailed codes, keyed by account UUID.
var emailCodeRecords = records.Declare[emailCodeState]("email-code/", records.Unlimited)
