package push

import (
	"bytes"
	"encoding/json"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
)

// maxMembers limits the properties of a notifier and the payloads of a notification.
const maxMembers = 1000

// checkMembers returns an IllegalArgument error if an object has too many members to be parsed.
// Stored objects need this check, because an import does not validate them.
func checkMembers(what string, object []byte) error {
	n := 0
	for range jsontext.Members(object) {
		n++
		if n > maxMembers {
			return fault.New(fault.IllegalArgument, "%s must have at most %d properties", what, maxMembers)
		}
	}
	return nil
}

// textOf returns the value of a property, or "" if it is absent or not a string.
func textOf(properties jsontext.Fields, name string) string {
	s, _ := provider.JSONString(properties.GetFold(name))
	return s
}

func isNull(raw json.RawMessage) bool {
	return len(raw) == 0 || string(bytes.TrimSpace(raw)) == "null"
}
