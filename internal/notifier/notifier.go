// Package notifier defines the size limits of stored notifiers, which both the push engine and
// imports enforce.
package notifier

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

const (
	// MaxName limits the bytes of a name, because every route and receipt holds a copy.
	MaxName = 2 << 10
	// maxSetting limits the JSON of each property that a sender keeps or copies into requests.
	maxSetting = 4 << 10
)

// CheckSizes returns an IllegalArgument error if a notifier's name or a setting is too long.
func CheckSizes(object []byte) error {
	for m := range jsontext.Members(object) {
		if name, _ := m.Text(); len(name) > MaxName && m.Is("name") {
			return fault.New(fault.IllegalArgument, "notifier name must not be longer than %d bytes (got %d)", MaxName, len(name))
		}
	}
	return CheckSettings(object)
}

// CheckSettings is like [CheckSizes], but ignores the name.
func CheckSettings(object []byte) error {
	for m := range jsontext.Members(object) {
		switch name := m.Name(); name {
		case "subject", "sid", "clientId", "tenantId", "bundleId", "teamId", "keyId":
			if len(m.Value) > maxSetting {
				return fault.New(fault.IllegalArgument, "property %q of a notifier must be at most %d bytes long (got %d)", name, maxSetting, len(m.Value))
			}
		}
	}
	return nil
}
