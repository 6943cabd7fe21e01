package webhooks

import (
	"encoding/json"
	"net/http"
	"testing"

	"golang.org/x/net/http/httpguts"

	"github.com/trellisdb/trellis/internal/fault"
)

// FuzzParseHeaders verifies that accepted headers can be sent and cannot alter the framing.
func FuzzParseHeaders(f *testing.F) {
	for _, seed := range []string{`{"a":"b"}`, `null`, `{"a":"b\r\nc: d"}`, `{"hOst":"b"}`, `{"a b":1}`, `[]`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if !json.Valid(text) {
			return
		}
		headers, err := ParseHeaders(text)
		if err != nil && fault.ClientError(err) == nil {
			t.Fatalf("got %v, want a client error", err)
		}
		for name, value := range headers {
			if !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) || name != http.CanonicalHeaderKey(name) || name == "Host" || name == "Content-Length" {
				t.Errorf("accepted header %q: %q", name, value)
			}
		}
	})
}
