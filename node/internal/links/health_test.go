package links

import (
	"context"
	"log/slog"
	"net"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/simtest"
)

// TestOverloadedPeerIsNotRejected verifies that a link stays up while the peer's calls hang or
// return errors.
func TestOverloadedPeerIsNotRejected(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := simtest.NewNetwork(0).Host("127.0.0.1")
		ln, err := host.Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		server := rpc.NewServer(rpc.Services{
			Progress:     func([]rpc.Replica) []rpc.ReplicaProgress { return nil },
			Propose:      func(ctx context.Context, _ []rpc.Proposal) []rpc.ProposalResult { <-ctx.Done(); return nil },
			SyncRegistry: func(context.Context) error { return fault.New(fault.Overloaded, "overloaded") },
		}, slog.New(slog.DiscardHandler))
		k := newLink(func(ctx context.Context) (net.Conn, error) { return host.DialContext(ctx, "tcp", ln.Addr().String()) })
		var running sync.WaitGroup
		running.Go(func() { server.Serve(ln) })
		defer k.close()
		defer running.Wait()
		defer server.Close(t.Context())

		for range 3 * failedAge {
			running.Go(func() { k.client.Propose(t.Context(), nil) })
			waittest.Until(t, "a call is in flight", func() bool { return k.health.age.Load() > 0 })
			if k.health.check(true) {
				k.probe()
				k.probes.Wait()
			}
			if k.health.hasFailed() {
				t.Fatal("the link failed although the peer responds to probes")
			}
		}
		k.health.age.Store(failedAge)
		if err := k.client.SyncRegistry(t.Context()); !fault.Is(err, fault.Overloaded) || k.health.hasFailed() {
			t.Errorf("the error response %v did not restore the link", err)
		}
	})
}

func TestFailedLinkIsProbedWhenThePeerReturns(t *testing.T) {
	t.Parallel()
	l := New(Config{})
	l.mu.to["a"] = &Link{}
	h := &l.existing("a").health
	for range failedAge {
		if h.check(true) || l.Rejects("a") {
			t.Fatal("an idle link is probed or has failed")
		}
	}
	h.recordCall()
	for range failedAge {
		h.check(false)
	}
	if h.check(false) || !h.check(true) {
		t.Error("a peer that sends nothing must be probed only if gossip reports it as alive")
	}
	h.probing.Add(1)
	if !l.Rejects("a") || !h.check(false) {
		t.Error("a rejected message did not cause a probe")
	}
}
