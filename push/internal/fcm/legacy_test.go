package fcm_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/push/provider"
)

func TestAPIKeyIsUnsupported(t *testing.T) {
	r := newFixture(t, nil)
	s, n := r.open(t, map[string]any{"name": "droid", "provider": "google", "apiKey": "AIza-legacy-key"})
	got := s.Send(t.Context(), provider.Message{Token: "t1", Payload: translate(t, r.provider, n, `"hi"`)})
	if got.Outcome != provider.Failed || got.Code != "LegacyCredentialsUnsupported" || got.TokenInvalid || got.Level != provider.NotifierLevel {
		t.Errorf("unexpected result: %+v", got)
	}
	if v := s.Probe(t.Context()); v.State != provider.Unsupported || !strings.Contains(v.Message, "serviceAccount") {
		t.Errorf("Probe returned %+v", v)
	}
}
