package links

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestForwardedWritesDoNotWaitForOtherApplications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = entity.FirstApp
		proposal := func(app entity.AppID) rpc.Proposal {
			return rpc.Proposal{Data: command.AppendCommand(nil, &command.Command{App: app, Budget: command.DefaultBudget, Op: command.RecordNoOp{}})}
		}
		release := make(chan struct{})
		f := &forwarder{call: func(_ context.Context, list []rpc.Proposal) ([]rpc.ProposalResult, error) {
			for _, p := range list {
				if command.OriginOf(p.Data).App == slow {
					<-release
				}
			}
			return make([]rpc.ProposalResult, len(list)), nil
		}}
		for range 2 * proposeCalls {
			go func() { _, _ = f.forward(t.Context(), nil, proposal(slow)) }()
			synctest.Wait()
		}
		// Forward writes for other applications while the RPCs of the slow application are blocked.
		// If any of these writes waits for the blocked RPCs, the test deadlocks.
		for app := slow + 1; app < slow+3*maxIdleForwards; app++ {
			if _, err := f.forward(t.Context(), nil, proposal(app)); err != nil {
				t.Fatal(err)
			}
		}
		if n := len(f.mu.apps); n > maxIdleForwards || f.mu.apps[forwardKey{app: slow}] == nil {
			t.Errorf("%d coalescers are kept; the busy one is among them: %t", n, f.mu.apps[forwardKey{app: slow}] != nil)
		}
		close(release)
		f.close()
	})
}

func TestRetriedWritesDoNotDelayOtherSources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proposal := func(source uint32, shared bool) rpc.Proposal {
			cmd := command.Command{App: entity.FirstApp, Protocol: protocol.Newest, Budget: command.DefaultBudget, Source: source, Op: command.RecordNoOp{}}
			return rpc.Proposal{Data: command.AppendCommand(nil, &cmd), Shared: shared}
		}
		release := make(chan struct{})
		f := &forwarder{call: func(_ context.Context, list []rpc.Proposal) ([]rpc.ProposalResult, error) {
			if command.OriginOf(list[0].Data).Source == 1 {
				<-release
			}
			return make([]rpc.ProposalResult, len(list)), nil
		}}
		for range 2 * proposeCalls {
			go func() { _, _ = f.forward(t.Context(), nil, proposal(1, false)) }()
			synctest.Wait()
		}
		for _, shared := range []bool{true, false} { // The test deadlocks if a write waits.
			if _, err := f.forward(t.Context(), nil, proposal(2, shared)); err != nil {
				t.Fatal(err)
			}
		}
		close(release)
		f.close()
	})
}
