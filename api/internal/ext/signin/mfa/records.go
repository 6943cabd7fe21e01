package mfa

import "github.com/trellisdb/trellis/api/internal/base/records"

// setupRecords holds unconfirmed second factors, keyed by account UUID.
var setupRecords = records.Declare[setupState]("mfa-setup/", records.Unlimited)
