package emailaddress

import "github.com/trellisdb/trellis/api/internal/base/records"

// releases is keyed by the hash of a released address. Its records have no owner, and expire.
var releases = records.Declare[records.Empty]("released/", records.Unlimited)
