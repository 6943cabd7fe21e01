package transfer

import (
	"bytes"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// FuzzKeepOriginals verifies that keepOriginals preserves every value in a row, and that each value
// ends up under a property name that the server accepts. It skips rows that look like exported
// entities, whose server-managed properties need not be preserved.
func FuzzKeepOriginals(f *testing.F) {
	f.Add([]byte(`{}`))
	f.Add([]byte(` { "\u0074ype" : [1] , "a":{"type":2}}`))
	f.Add([]byte(`{"original_uuid":1,"UUID":2}`))
	f.Add([]byte(`{"a":1,"A":2,"a_2":3,"a":4,"type":5,"Type":6}`))
	f.Fuzz(func(t *testing.T, row []byte) {
		if wire.CheckJSON(row) != nil || jsontext.First(row) != '{' {
			return
		}
		kept, _ := keepOriginals(row, nil)
		seen := map[string]bool{}
		for m := range jsontext.Members(kept) {
			if seen[m.Folded()] {
				t.Errorf("%s becomes %s, which repeats %s", row, kept, m.Key)
			}
			seen[m.Folded()] = true
		}
		if isExportedEntity(row) {
			return
		}
		same := func(before, after jsontext.Member) bool {
			return bytes.Equal(before.Value, after.Value) && !schema.Dropped(after.Name())
		}
		if wire.CheckJSON(kept) != nil || !slices.EqualFunc(slices.Collect(jsontext.Members(row)), slices.Collect(jsontext.Members(kept)), same) {
			t.Errorf("%s becomes %s", row, kept)
		}
	})
}
