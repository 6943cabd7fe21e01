package serve

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

func TestCorruptionAtStartupOmitsThePlaceholder(t *testing.T) {
	err := explainCorruption(fault.New(fault.Corrupt, "bad block\n<corruption detail carrier>"))
	if want := "bad block"; !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %q, want the suffix %q", err, want)
	}
}
