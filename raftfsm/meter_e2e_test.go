//go:build e2e

package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/work"
)

func TestAdministratorCanChangeWhateverAUserCanStore(t *testing.T) {
	const budget = 50 * work.Millisecond
	for _, layout := range []string{"array", "members"} {
		f := newFixture(t, testPartition, 0)
		for n, size := 1, 100_000; ; n, size = n+1, size*9/8 {
			create := newItem(n, "{"+choose(workloadLayouts, geneOf(workloadLayouts, layout)).value(size, prefixed(""), constant("0"))+"}")
			if out := f.apply(command.Command{App: 16, By: command.Caller{SubjectToRules: true}, Budget: budget, Op: create})[0]; out.Fault != nil {
				if n == 1 {
					t.Fatalf("%s: %v", layout, out.Fault)
				}
				break
			}
			if out := f.apply(command.Command{App: 16, Budget: budget, Op: patchOf(idOf(n), []byte(`{"disabled":true}`))})[0]; out.Fault != nil {
				t.Fatalf("%s of %d bytes: %v", layout, size, out.Fault)
			}
		}
	}
}

// TestRetryDoesNotReadGrownEntities verifies that the cost of a retry is bounded even if its
// entities have grown since the first attempt.
func TestRetryDoesNotReadGrownEntities(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	var ids []entity.ID
	for i := range 20 {
		ids = append(ids, f.run(newItem(i+1, `{}`)).Entities[0].ID)
	}
	update := command.Command{Request: requestOf(1), App: 16, Op: command.UpdateEntities{Rules: items, IDs: ids, Patch: []byte(`{"a":1}`)}}
	f.apply(update)
	for _, id := range ids {
		f.run(patchOf(id, fmt.Appendf(nil, `{"b":"%s"}`, strings.Repeat("x", command.MaxManyBytes/2))))
	}
	out, size := f.apply(update)[0], 0
	for _, e := range out.Entities {
		size += len(e.JSON)
	}
	if len(out.Entities) != len(ids) || size > 2*command.MaxManyBytes {
		t.Errorf("the retry returned %d entities with %d bytes", len(out.Entities), size)
	}
}
