package usergrid_test

import (
	"fmt"
	"slices"
	"testing"
)

// TestReadRulePropertyIsAlwaysIndexed verifies that a property used by the read rule is always
// indexed, even in an entity that has more properties than can be indexed. If the property's value
// is too large to index, the write must be rejected.
func TestReadRulePropertyIsAlwaysIndexed(t *testing.T) {
	guest, admin := newDefaultApp(t)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"get,post:/notes/**"}`)
	admin.OK("PUT", "/notes/_settings", `{"rules":{"read":"owner = ${user} or shared = true"}}`)
	for name, shared := range map[string]bool{"public": true, "private": false} {
		note := map[string]any{"name": name, "shared": shared, "status": "open"}
		for i := range 1001 {
			note[fmt.Sprint("m", i)] = i
		}
		admin.OK("POST", "/notes", mustMarshal(note))
	}
	if indexed := admin.OK("GET", "/notes/indexes", "").Fields["data"].([]any); !slices.Contains(indexed, any("shared")) {
		t.Errorf("indexed properties %v do not include shared", indexed)
	}
	for _, ql := range []string{"select *", "status = 'open'", "order by status"} {
		if got := entityNames(guest.Query("/notes", ql)); !slices.Equal(got, []string{"public"}) {
			t.Errorf("%s: got %v, want the public note", ql, got)
		}
	}
	guest.Fails("POST", "/notes", mustMarshal(map[string]any{"owner": make([]int, 9000)}), 413, "entity_too_large")
}
