package functions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

// TestHiddenChangesDoNotEndMessages verifies that changes that a subscriber may not read do not
// affect how its changes are split into messages. It makes the same readable changes in two
// collections, adds hidden changes to one of them, and compares the messages.
func TestHiddenChangesDoNotEndMessages(t *testing.T) {
	t.Parallel()
	const records = 4
	r := startConfigured(t, func(c *server.Config) { c.Changes.MaxRecords = records })
	admin := r.As(r.Admin)
	messages := func(collection string, hidden int) (sizes []string) {
		path := "/" + collection
		admin.OK("PUT", path+"/_settings", `{"rules":{"read":"open = true"}}`)
		c := resttest.Follow(r, collection, "not pin < 5")
		c.CatchUp()
		for i := range records {
			for j := range hidden {
				admin.OK("PUT", path+"/secret", fmt.Sprintf(`{"pin":%d,"text":"%s"}`, 10*i+j, strings.Repeat("x", 5000*j)))
			}
			admin.OK("PUT", fmt.Sprint(path, "/note", i), `{"open":true}`)
			admin.OK("PUT", fmt.Sprint(path, "/note", i), fmt.Sprintf(`{"open":%t}`, i%2 == 0))
		}
		for range hidden {
			admin.OK("POST", path, `{"pin":7}`)
		}
		for more := true; more; {
			m := c.Poll(0)
			sizes, more = append(sizes, fmt.Sprint(len(m.Changes), m.More, m.Reset)), m.More
		}
		if len(c.Rows) != records/2 {
			t.Errorf("%s: the result has %d entities, want %d", collection, len(c.Rows), records/2)
		}
		return sizes
	}
	if got, want := fmt.Sprint(messages("notes", 3)), fmt.Sprint(messages("memos", 0)); got != want {
		t.Errorf("with hidden changes: %s; without: %s", got, want)
	}
}
