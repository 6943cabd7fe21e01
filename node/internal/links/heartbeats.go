package links

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
)

// heartbeatBatchInterval is the interval at which the heartbeats of all partitions are sent as
// one batch. Every node sends when its clock reaches a multiple of this interval, which reduces
// the number of times that idle nodes wake up.
const heartbeatBatchInterval = 80 * time.Millisecond

// heartbeats batches the heartbeats that all partitions send to one other node. It is safe for
// concurrent use.
type heartbeats struct {
	call func(context.Context, []rpc.Heartbeat) ([]rpc.HeartbeatResponse, error)

	connected atomic.Bool // whether the last call succeeded

	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		waiting []pendingRequest[rpc.Heartbeat, rpc.HeartbeatResponse]
		closed  bool
	}
}

// send adds a heartbeat to the next batch and waits for the response.
func (b *heartbeats) send(ctx context.Context, h rpc.Heartbeat) (rpc.HeartbeatResponse, error) {
	type result struct {
		resp rpc.HeartbeatResponse
		err  error
	}
	done := make(chan result, 1)
	b.mu.Lock()
	if b.mu.closed {
		b.mu.Unlock()
		return rpc.HeartbeatResponse{}, replica.Stopping()
	}
	b.mu.waiting = append(b.mu.waiting, pendingRequest[rpc.Heartbeat, rpc.HeartbeatResponse]{request: h, callback: func(p rpc.HeartbeatResponse, err error) { done <- result{p, err} }})
	if len(b.mu.waiting) == 1 {
		b.running.Go(b.flush)
	}
	b.mu.Unlock()
	select {
	case r := <-done:
		if r.err != nil {
			return r.resp, r.err
		}
		if r.resp == (rpc.HeartbeatResponse{}) {
			return r.resp, fmt.Errorf("heartbeat for partition %d was not handled by replica %s", h.Partition, h.To)
		}
		return r.resp, nil
	case <-ctx.Done():
		return rpc.HeartbeatResponse{}, context.Cause(ctx)
	}
}

// flush waits until the clock reaches the next multiple of heartbeatBatchInterval, and then sends
// all queued heartbeats in one RPC. The number of concurrent RPCs stays small, because each
// partition waits for a response before sending its next heartbeat.
func (b *heartbeats) flush() {
	time.Sleep(heartbeatBatchInterval - time.Duration(time.Now().UnixNano())%heartbeatBatchInterval)
	b.mu.Lock()
	batch := b.mu.waiting
	b.mu.waiting = nil
	b.mu.Unlock()
	list := make([]rpc.Heartbeat, len(batch))
	for i := range batch {
		list[i] = batch[i].request
	}
	timeout := replica.HeartbeatTimeout
	if !b.connected.Load() {
		timeout += DialTimeout // On a slow network, the handshake would use up the timeout.
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	responses, err := b.call(ctx, list)
	b.connected.Store(err == nil)
	for i := range batch {
		var p rpc.HeartbeatResponse
		if err == nil {
			p = responses[i]
		}
		batch[i].callback(p, err)
	}
}

// close rejects new heartbeats and waits for in-flight calls to finish.
func (b *heartbeats) close() {
	b.mu.Lock()
	b.mu.closed = true
	b.mu.Unlock()
	b.running.Wait()
}

// Heartbeat implements [replica.Peers].
func (s *Set) Heartbeat(ctx context.Context, to entity.NodeID, h rpc.Heartbeat) (rpc.HeartbeatResponse, error) {
	k, err := s.To(to)
	if err != nil {
		return rpc.HeartbeatResponse{}, err
	}
	return k.heartbeats.send(ctx, h)
}
