package push

import (
	"bytes"
	"encoding/json"

	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// textOf returns the value of a property, or "" if it is absent or not a string.
func textOf(properties jsontext.Fields, name string) string {
	s, _ := provider.JSONString(properties.GetFold(name))
	return s
}

func isNull(raw json.RawMessage) bool {
	return len(raw) == 0 || string(bytes.TrimSpace(raw)) == "null"
}
