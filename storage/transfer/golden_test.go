package transfer_test

import (
	"bytes"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// TestFormatIsStable compares an export with a golden file, because other versions and other
// programs depend on the exact format.
func TestFormatIsStable(t *testing.T) {
	goldentest.Compare(t, "export.ndjson", sampleExport())
	var b bytes.Buffer
	w := transfer.NewWriter(&b)
	w.Header(transfer.Header{Organization: "acme", Application: "shop", Credentials: true, NoData: true, Only: "a&b"})
	w.Collection(transfer.Collection{Name: "a&b", Settings: transfer.SettingsOf(&entity.Settings{Plan: entity.IndexPlan{All: true}, QueueIndex: "direct"})})
	w.Collection(transfer.Collection{Name: "none", Settings: transfer.SettingsOf(&entity.Settings{Plan: entity.IndexPlan{None: true}, IndexConsistency: "strict"})})
	w.Counter(&transfer.Counter{Name: "<a>"})
	w.Counter(&transfer.Counter{Name: "b", Resets: 1})
	w.Feed(transfer.MustMarshal("groups"), &transfer.Feed{ID: id(1), List: transfer.ListOutbox})
	w.End()
	if err := w.Err(); err != nil {
		t.Error(err)
	}
	goldentest.Compare(t, "variants.ndjson", b.String())
}
