package links

import (
	"context"
	"sync"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxIdleForwards limits the number of request queues in a forwarder. When the
// limit is exceeded, the forwarder discards its idle queues.
const maxIdleForwards = 64

// forwarder sends proposals to one other node. It is safe for concurrent use.
//
// An RPC returns only when all of its proposals have been applied, and the leader may delay an
// expensive proposal for seconds. To keep one application from delaying another, proposals of
// different applications never share an RPC. Within an application, only proposals that are
// [rpc.Proposal.Shared] share an RPC with those of other sources.
type forwarder struct {
	call func(context.Context, []rpc.Proposal) ([]rpc.ProposalResult, error)

	closing sync.WaitGroup // tracks discarded request queues until their in-flight RPCs finish
	mu      struct {
		sync.Mutex
		apps   map[forwardKey]*appForwarder
		closed bool
	}
}

// forwardKey identifies the proposals that may be sent in one RPC.
type forwardKey struct {
	app    entity.AppID
	shared bool
	source uint32 // zero if shared is set
}

type appForwarder struct {
	queue requestQueue[rpc.Proposal, rpc.ProposalResult]
	users int // number of active calls to forwarder.forward that use this queue; guarded by forwarder.mu
}

// forward sends a proposal and waits for the result. It returns early if ctx is canceled or
// leaderChanged is closed.
func (f *forwarder) forward(ctx context.Context, leaderChanged <-chan struct{}, p rpc.Proposal) (rpc.ProposalResult, error) {
	origin := command.OriginOf(p.Data)
	key := forwardKey{app: origin.App, shared: p.Shared}
	if !p.Shared {
		key.source = origin.Source
	}
	a := f.acquire(key)
	if a == nil {
		return rpc.ProposalResult{}, replica.Stopping()
	}
	defer func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		a.users--
	}()
	return a.queue.do(ctx, leaderChanged, p)
}

// acquire returns the request queue for key and increments its reference count. It returns nil if
// the forwarder is closed.
func (f *forwarder) acquire(key forwardKey) *appForwarder {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.mu.closed {
		return nil
	}
	a := f.mu.apps[key]
	if a == nil {
		if f.mu.apps == nil {
			f.mu.apps = make(map[forwardKey]*appForwarder)
		}
		for other, idle := range f.mu.apps {
			if idle.users == 0 && len(f.mu.apps) >= maxIdleForwards {
				delete(f.mu.apps, other)
				f.closing.Go(idle.queue.close)
			}
		}
		a = &appForwarder{queue: &coalescer[rpc.Proposal, rpc.ProposalResult]{
			call: f.call, maxCalls: proposeCalls, maxBatch: rpc.MaxProposals, timeout: proposeTimeout,
			size: func(p rpc.Proposal) int { return len(p.Data) }, maxSize: rpc.MaxBytes,
		}}
		f.mu.apps[key] = a
	}
	a.users++
	return a
}

// close rejects further proposals and waits for the running calls.
func (f *forwarder) close() {
	f.mu.Lock()
	for _, a := range f.mu.apps {
		f.closing.Go(a.queue.close)
	}
	f.mu.apps, f.mu.closed = nil, true
	f.mu.Unlock()
	f.closing.Wait()
}
