package usage

import (
	"slices"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// Case-folded names of the properties in which the server records the status of an account or a
// push notification. They can be set even above a quota, so that a full application can still
// disable a user, sign in a user whose address is unconfirmed, and finish or cancel a notification.
// Changing these lists or limits changes the outcome of commands.
var (
	userStatus         = []string{"activated", "confirmed", "deactivated", "disabled"}
	notificationStatus = []string{
		"canceled", "deviceprocessedcount", "errormessage", "expectedcount", "finished", "processingfinished", "queued", "started", "state", "statistics",
	}
)

// Maximum size of an entity's status properties that is exempt from quotas, in bytes. The limits
// prevent a client from storing its own data in those properties.
const (
	maxUserStatus         = 128
	maxNotificationStatus = 1024
)

// statusSize returns the number of bytes of e that are exempt from quotas. e may be nil.
func statusSize(collection string, e *entity.Entity) int64 {
	switch collection {
	case "users":
		return min(propertySize(e, userStatus), maxUserStatus)
	case "notifications":
		return min(propertySize(e, notificationStatus), maxNotificationStatus)
	}
	return 0
}

// userNames lists the properties, other than the status, that the recovery of an account writes.
var userNames = []string{"email", "username"}

// propertySize returns the size of the named properties of e, which may be nil.
func propertySize(e *entity.Entity, names []string) int64 {
	if e == nil {
		return 0
	}
	size := 0
	for member := range jsontext.Members(e.JSON) {
		if i := slices.IndexFunc(names, member.Is); i >= 0 {
			size += len(`,"":`) + len(names[i]) + len(member.Value)
		}
	}
	return int64(size)
}
