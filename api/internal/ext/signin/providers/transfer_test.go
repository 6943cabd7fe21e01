package providers

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

func TestImportRejectsLongPropertyNames(t *testing.T) {
	a := transfer.Application{Properties: map[string]json.RawMessage{strings.Repeat("<", maxImportedNames+1): []byte("null")}}
	if err := (Settings{}).Carry(t.Context(), entity.NewID(), &a, false, nil); !fault.Is(err, fault.EntityTooLarge) {
		t.Errorf("got %v, want entity_too_large", err)
	}
}
