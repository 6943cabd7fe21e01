package rows

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestHeaderOfResumedExportIsLimitedInBytes(t *testing.T) {
	withName := func(letter string) *entity.Entity {
		return &entity.Entity{JSON: []byte(`{"` + strings.Repeat(letter, maxHeaderBytes/2) + `":1}`)}
	}
	w := NewWriter(CSV, "thing", Layout{})
	if err := w.Survey(withName("a")); err != nil {
		t.Fatal(err)
	}
	if err := NewWriter(CSV, "thing", w.Layout()).Survey(withName("b")); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("got %v, want an IllegalArgument error", err)
	}
}
