package anonymous

import (
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/storage/entity"
)

// anonymousMarkers holds the markers of anonymous users, keyed by account UUID.
var anonymousMarkers = records.Declare[anonymousMarker](entity.AnonymousRecordPrefix, records.Unlimited)

// anonymousCounts has one ownerless record per application, with the empty key.
var anonymousCounts = records.Declare[anonymousCount]("anonymous-count", records.Unlimited)
