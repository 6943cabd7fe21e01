package base_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/internal/fault"
)

func TestShortenedTextDoesNotShareItsSource(t *testing.T) {
	source := "name" + strings.Repeat(" ", 1000)
	for name, got := range map[string]string{"CleanFileName": document.CleanFileName(source), "Truncate": fault.Truncate(source, 4)} {
		if got != "name" || reflect.ValueOf(got).Pointer() == reflect.ValueOf(source).Pointer() {
			t.Errorf("%s returned %q, want a copy of the prefix", name, got)
		}
	}
}
