package provider_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/push/internal/noop"
	"github.com/trellisdb/trellis/push/provider"
)

// TestMisspelledSettingsAreRejected verifies that a misspelled setting is rejected with a
// suggestion, and that other names are stored as custom properties.
func TestMisspelledSettingsAreRejected(t *testing.T) {
	all := provider.Set{"noop": noop.Provider{}}
	for sent, meant := range map[string]string{
		"environmnt": "environment", "api_key": "apiKey", "p12certificate": "p12Certificate", "providr": "provider",
		"note": "", "x": "", "environment": "", "name": "",
	} {
		members := map[string]json.RawMessage{"provider": []byte(`"noop"`), sent: []byte(`"a"`)}
		_, err := all.Check(provider.Input{Members: members})
		if meant == "" && err != nil || meant != "" && (err == nil || !strings.Contains(err.Error(), `did you mean "`+meant+`"?`)) {
			t.Errorf("%s: %v, want %q", sent, err, meant)
		}
	}
	file := provider.Input{Members: map[string]json.RawMessage{"provider": []byte(`"noop"`)}, Files: map[string]provider.File{"p12Certificat": {}}}
	if _, err := all.Check(file); err == nil || !strings.Contains(err.Error(), "p12Certificate") {
		t.Errorf("misspelled file field: got %v, want an error that mentions p12Certificate", err)
	}
}
