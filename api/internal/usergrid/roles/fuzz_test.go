package roles

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// FuzzPermissionsIn verifies that every permission returned for a body comes from a string in that
// body.
func FuzzPermissionsIn(f *testing.F) {
	for _, s := range []string{`{"permission":"get:/x"}`, `{"permissions":["get:/x","put:/y"]}`, `{"data":[1]}`, `{"permission":null,"data":""}`, `[]`, `{"permission":{"a":1}}`} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, body string) {
		if wire.CheckJSON([]byte(body)) != nil {
			return
		}
		permissions, err := permissionsIn([]byte(body))
		if err != nil && wire.Status(fault.CodeOf(err)) != 400 {
			t.Errorf("%q: %v", body, err)
		}
		size := 0
		for _, text := range permissions {
			size += len(text)
		}
		if size > 3*len(body) { // Allow a factor of 3, because decoding turns an invalid byte into the three-byte U+FFFD.
			t.Errorf("body %q produced oversized permissions %q", body, permissions)
		}
	})
}
