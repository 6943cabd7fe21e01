package validation

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
)

// A command that stops at its work limit must leave the later invalid items to its continuation.
func TestSkippedItemsKeepTheirPositions(t *testing.T) {
	for remaining, want := range []string{"0 [0 2 3 5]", "2 [0 2 3]", "4 [0]"} {
		c := guardCheck{kept: []int{1, 2, 4}, skipped: []command.ItemError{{Index: 0}, {Index: 3}, {Index: 5}}}
		out := command.Outcome{Remaining: remaining}
		if remaining < 2 {
			out.Errors = []command.ItemError{{Index: 1}}
		}
		c.reportSkipped(&out)
		var failed []int
		for _, e := range out.Errors {
			failed = append(failed, e.Index)
		}
		if got := fmt.Sprint(out.Remaining, failed); got != want {
			t.Errorf("%d remaining: got %s, want %s", remaining, got, want)
		}
	}
}
