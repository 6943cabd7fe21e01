package links

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/simtest"
)

// TestHeartbeatsAreBatched verifies that concurrent heartbeats share a call and that each heartbeat
// receives its own response.
func TestHeartbeatsAreBatched(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		broken := errors.New("no connection")
		var mu sync.Mutex
		calls := 0
		b := heartbeats{call: func(_ context.Context, list []rpc.Heartbeat) ([]rpc.HeartbeatResponse, error) {
			mu.Lock()
			defer mu.Unlock()
			calls++
			pulses := make([]rpc.HeartbeatResponse, len(list))
			for i, h := range list {
				if h.Term == 0 {
					return nil, broken
				}
				if h.Partition > 0 {
					pulses[i] = rpc.HeartbeatResponse{Term: h.Term, Success: true}
				}
			}
			return pulses, nil
		}}
		const partitions, rounds = 8, 4
		var sending sync.WaitGroup
		for p := range partitions {
			sending.Go(func() {
				for round := range rounds {
					h := rpc.Heartbeat{Partition: 1, Term: uint64(1 + p*rounds + round)}
					if got, err := b.send(t.Context(), h); err != nil || got.Term != h.Term {
						t.Errorf("heartbeat of term %d: %+v, %v", h.Term, got, err)
					}
				}
			})
		}
		sending.Wait()
		if calls > partitions*rounds/2 {
			t.Errorf("%d calls for %d heartbeats", calls, partitions*rounds)
		}
		if _, err := b.send(t.Context(), rpc.Heartbeat{Term: 7}); err == nil {
			t.Error("heartbeat succeeded although no replica accepted it")
		}
		if _, err := b.send(t.Context(), rpc.Heartbeat{}); !errors.Is(err, broken) {
			t.Errorf("without a connection: %v", err)
		}
		b.close()
		if _, err := b.send(t.Context(), rpc.Heartbeat{Partition: 1, Term: 7}); !fault.Is(err, fault.Stopping) {
			t.Errorf("send after close: got %v, want Stopping", err)
		}
	})
}
