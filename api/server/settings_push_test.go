package server

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/setting"
)

// TestPushConfiguration verifies that the defaults match the documentation and that invalid
// settings are rejected at startup.
func TestPushConfiguration(t *testing.T) {
	load := func(values map[string]any) (Config, error) {
		parsed, err := ParseSettings(values)
		if err != nil {
			return Config{}, err
		}
		return parsed.Resolve(slog.New(slog.DiscardHandler))
	}
	cfg, err := load(nil)
	if err == nil {
		err = cfg.setDefaults()
	}
	if pc := cfg.Push; err != nil || pc.InFlight.Apple != 100 || pc.InFlight.WebPush != 20 || len(pc.Providers) != 5 || pc.Receipts != "errors" {
		t.Errorf("%+v, %v", pc, err)
	}
	noCertificate := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(noCertificate, []byte("nothing"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, values := range map[string]map[string]any{
		"push-receipts": {"push-receipts": "some"},
		"APNs":          {"push-apns-production": "http://plain.example"},
		"push-ca-file":  {"push-ca-file": noCertificate},
	} {
		if _, err := load(values); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// TestPushSettingsAreDocumented verifies that docs/operations/push-delivery.md names only push
// settings that exist. The generated reference lists all of them.
func TestPushSettingsAreDocumented(t *testing.T) {
	text, err := os.ReadFile(filepath.Join("..", "..", "docs", "operations", "push-delivery.md"))
	if err != nil {
		t.Fatal(err)
	}
	var documented []string
	for line := range strings.Lines(string(text)) {
		if !strings.HasPrefix(line, "| `push-") {
			continue
		}
		for i, part := range strings.Split(strings.SplitN(line, "|", 3)[1], "`") {
			if i%2 == 1 {
				documented = append(documented, part)
			}
		}
	}
	known := slices.DeleteFunc(setting.Of(new(Config)).Keys(), func(key string) bool { return !strings.HasPrefix(key, "push-") })
	if len(documented) == 0 {
		t.Error("the page names no setting")
	}
	for _, key := range documented {
		if !slices.Contains(known, key) {
			t.Errorf("the page names the unknown setting %s", key)
		}
	}
}
