package serve

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/setting"
)

func TestTextSettingsKeepTheirCharacters(t *testing.T) {
	for _, s := range Settings {
		if _, isText := s.Default.(string); !isText || s.Key == "config" {
			continue
		}
		for _, value := range []string{"01234567", "1234.5600", "+4930123", "0x1F", "1e3", "1_000", "2026-01-15", "True", ".inf"} {
			// The value may be invalid for the setting, which does not matter here.
			cfg, _ := configure(t, s.Key+": "+value)
			if got, ok := cfg.values[s.Key]; ok && got != value {
				t.Errorf("%s: got %#v, want %q", s.Key, got, value)
			}
		}
	}
}

func TestConfigFileIsReadExactlyOrRejected(t *testing.T) {
	for text, want := range map[string]string{
		"superuser-password: 01234567":            "01234567",
		"\ufeffsuperuser-password: 'null'\r\n":    "null",
		"superuser-password: null":                ":1: superuser-password is ambiguous",
		"superuser-password: !secret":             "must be quoted",
		"superuser-password: &secret":             "must be quoted",
		"superuser-password: [secret]":            "not a list",
		"# a\nsuperuser-password: G\xe4rtnerei-1": ":2: text is not valid UTF-8",
	} {
		cfg, err := configure(t, text)
		got := fmt.Sprint(cfg.values["superuser-password"])
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func TestLeadingZerosAreNotOctal(t *testing.T) {
	padded, err := configure(t, "cache-mb: 0100")
	if err != nil {
		t.Fatal(err)
	}
	if got := setting.Of(padded.Config).Lookup("cache-mb").Text(); got != "100" {
		t.Errorf("got %s, want 100", got)
	}
}
