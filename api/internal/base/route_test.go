package base_test

import (
	"context"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

var editCounts = records.Declare[int]("edits/", records.Unlimited)

// machineNode applies commands to one state machine.
type machineNode struct{ *nodetest.Machines }

func (n machineNode) Propose(_ context.Context, _ entity.AppID, cmd command.Command) (command.Outcome, error) {
	return n.Apply(1, cmd), nil
}

func (n machineNode) View(context.Context, entity.AppID) (*storage.View, error) {
	return n.Machines.View(1), nil
}

func TestRetryDoesNotRepeatConflictsOfRecords(t *testing.T) {
	node := machineNode{nodetest.StartMachines(t, nodetest.MachinesConfig{Partitions: []entity.Partition{1}, MemtableBytes: 1 << 20})}
	t.Cleanup(node.Close)
	others := records.Latest(t.Context(), node)
	add := func(store records.Store, n int, concurrently func()) error {
		return editCounts.Update(store, entity.FirstApp, "a", func(r *records.Record[int]) error {
			concurrently()
			r.Value += n
			return nil
		})
	}
	// Each attempt of the same request meets a number of conflicts.
	for _, attempt := range []struct {
		conflicts int
		want      fault.Code
	}{{8, fault.TooManyRequests}, {2, ""}, {0, ""}} {
		var fh fasthttp.RequestCtx
		fh.Request.Header.SetMethod("PUT")
		fh.Request.SetRequestURI("/edits")
		fh.Request.Header.Set("Idempotency-Key", "k")
		req, err := wire.NewRequest(t.Context(), &fh, &wire.Limits{Timeout: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		err = add(&route.Call{Req: req, Cluster: node}, 100, func() {
			if attempt.conflicts--; attempt.conflicts >= 0 {
				if err := add(others, 1, func() {}); err != nil {
					t.Error(err)
				}
			}
		})
		if fault.CodeOf(err) != attempt.want || req.Proposed() != (err == nil) {
			t.Errorf("got error %v and proposed %t, want %q", err, req.Proposed(), attempt.want)
		}
	}
	if r, err := editCounts.Get(others, entity.FirstApp, "a"); err != nil || r.Value != 110 {
		t.Errorf("got %d and error %v, want 110", r.Value, err)
	}
}
