package usergrid_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestCounterNamesArePaginated verifies that the number of counters per application is unlimited
// and that their names are listed in pages.
func TestCounterNamesArePaginated(t *testing.T) {
	if testing.Short() {
		t.Skip("creates 24,000 counters")
	}
	r := newCounterClient(t)
	var events []string
	for i := range 400 {
		var names []string
		for n := range 60 {
			names = append(names, fmt.Sprintf(`"c%d-%d":1`, i, n))
		}
		events = append(events, `{"timestamp":0,"counters":{`+strings.Join(names, ",")+`}}`)
	}
	for batch := range slices.Chunk(events, 25) { // One request could time out on a busy machine.
		r.OK("POST", "/events", "["+strings.Join(batch, ",")+"]")
	}
	r.OK("POST", "/events", `{"timestamp":0,"counters":{"new":1}}`)
	seen := map[any]bool{}
	a := r.OK("GET", "/counters", "")
	for pages := 1; ; pages++ {
		for _, name := range a.Fields["data"].([]any) {
			if seen[name] {
				t.Errorf("counter %v is listed twice", name)
			}
			seen[name] = true
		}
		if a.Cursor() == "" {
			if pages != 2 {
				t.Errorf("%d pages", pages)
			}
			break
		}
		a = r.OK("GET", "/counters?cursor="+a.Cursor(), "")
	}
	if len(seen) < 24_001 || !seen["new"] || !seen["c399-59"] {
		t.Errorf("%d counters", len(seen))
	}
}

// TestOversizedCounterQueryIsRejected verifies that an overly expensive query is rejected with an
// error that explains how to narrow it.
func TestOversizedCounterQueryIsRejected(t *testing.T) {
	if testing.Short() {
		t.Skip("writes more than 100,000 counter values")
	}
	r := newCounterClient(t)
	r.Token = r.Admin
	const values, perCommand = 100_001, 9000
	for at := int64(0); at < values; {
		var op command.Count
		for range perCommand {
			op.Deltas = append(op.Deltas, command.CounterDelta{Time: at * 60_000, Increments: []command.Increment{{Name: "n", By: 1}}})
			at++
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		_, err := cluster.Do(ctx, r.Node, command.Unrestricted(), entity.FirstApp, op)
		cancel()
		if err != nil {
			t.Fatal(err)
		}
	}
	r.Fails("GET", "/counters?counter=n&resolution=minute", "", 400, "illegal_argument")
	r.Fails("GET", "/counters?counter=n&resolution=half_hour", "", 400, "illegal_argument")
	r.Fails("GET", "/counters?counter=n&counter=n:x&counter=n::y&counter=n:::z&resolution=minute", "", 400, "illegal_argument")
	if got := len(strings.Fields(r.counter("counter=n&resolution=half_hour&end_time=1800000000"))); got != 1001 {
		t.Errorf("%d half hours", got)
	}
	if got := len(strings.Fields(r.counter("counter=n&resolution=hour"))); got < values/60 {
		t.Errorf("%d hours", got)
	}
}
