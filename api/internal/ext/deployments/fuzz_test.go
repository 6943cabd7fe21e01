package deployments

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// FuzzParseParts verifies that an accepted body has only known parts, and that encoding/json finds
// the same values for them.
func FuzzParseParts(f *testing.F) {
	for _, body := range []string{
		`{"config":{"version":1},"functions":{"code":""},"site":3}`, ` { "s\u0069te" : 3 } `, `{"site":null}`,
		`{"site":1,"site":2}`, `{"Site":1}`, `{"other":1}`, `{}`, `[]`, `null`,
	} {
		f.Add([]byte(body))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if wire.CheckJSON(body) != nil {
			return
		}
		in, err := parseParts(body)
		if err != nil {
			if fault.ClientError(err) == nil {
				t.Errorf("got %v, want a client error", err)
			}
			return
		}
		var want map[string]json.RawMessage
		if err := json.Unmarshal(body, &want); err != nil || len(want) == 0 {
			t.Fatalf("accepted a body without parts: %v", err)
		}
		for name, got := range map[string][]byte{"config": in.config, "functions": in.functions, "site": in.site} {
			if !bytes.Equal(got, want[name]) {
				t.Errorf("got %q for %s, want %q", got, name, want[name])
			}
			delete(want, name)
		}
		if len(want) > 0 {
			t.Errorf("ignored the keys %q", want)
		}
	})
}
