package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext/signin/branding"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

func TestDisplayNameCharacters(t *testing.T) {
	patch := func(name string) error {
		_, err := branding.Patch(t.Context(), nil, &directory.Application{}, &accounts.Branding{DisplayName: name})
		return err
	}
	if err := patch("L’École"); err != nil {
		t.Error(err)
	}
	for name, want := range map[string]string{"a@b": "U+0040 '@'", "a\u202eb": "U+202E;"} {
		if err := patch(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", name, err, want)
		}
	}
}
