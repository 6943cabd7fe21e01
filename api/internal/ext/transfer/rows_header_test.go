package transfer_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestHeaderOfResumedExportIsLimitedInBytes(t *testing.T) {
	const maxHeaderBytes = 256 << 10
	withName := func(letter string) *entity.Entity {
		return &entity.Entity{JSON: []byte(`{"` + strings.Repeat(letter, maxHeaderBytes/2) + `":1}`)}
	}
	w := rows.NewWriter(rows.CSV, "thing", rows.Layout{})
	if err := w.Survey(withName("a")); err != nil {
		t.Fatal(err)
	}
	if err := rows.NewWriter(rows.CSV, "thing", w.Layout()).Survey(withName("b")); !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("got %v, want an IllegalArgument error", err)
	}
}
