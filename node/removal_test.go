package node_test

import (
	"sync"
	"testing"

	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

func TestOnlyNodeCannotBeRemoved(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		for _, state := range []entity.MemberState{entity.Active, entity.Draining} {
			if err := n.SetMemberState(t.Context(), n.ID(), state, false); err != nil {
				t.Fatal(err)
			}
			if err := n.SetMemberState(t.Context(), n.ID(), entity.Removed, true); !fault.Is(err, fault.Conflict) {
				t.Fatalf("removing the only node while it is %s: got %v, want Conflict", state, err)
			}
		}
	})
}

func TestConcurrentRemovalsKeepAnActiveNode(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, nil)
		c.start(4, 0, 1, 2, 3)
		if err := c.nodes[0].SetMemberState(t.Context(), c.nodes[3].ID(), entity.Draining, false); err != nil {
			t.Fatal(err)
		}
		errs := make([]error, 3)
		var removing sync.WaitGroup
		for i := range errs {
			removing.Go(func() { errs[i] = c.nodes[i].SetMemberState(t.Context(), c.nodes[i].ID(), entity.Removed, true) })
		}
		removing.Wait()
		active := 0
		for i, result := range errs {
			m, err := c.nodes[3].FindMember(t.Context(), string(c.nodes[i].ID()))
			switch {
			case err != nil:
				t.Fatal(err)
			case m.State == entity.Active && fault.Is(result, fault.Conflict):
				active++
			case m.State != entity.Removed || result != nil:
				t.Errorf("node %s is %s, but its removal returned %v", m.ID, m.State, result)
			}
		}
		if active != 1 {
			t.Errorf("%d active nodes remain, want 1", active)
		}
	})
}
