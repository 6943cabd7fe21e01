package server

import (
	"context"
	"sync"

	"github.com/trellisdb/trellis/api/auth"
	"github.com/trellisdb/trellis/api/share"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// queryTurns lets addresses take turns with their queries: a client who asks for much slows
// down himself, and others wait for a piece of his work at most. It implements query.Turns.
type queryTurns struct{ queue *share.Queue }

// newQueryTurns returns turns for as many queries at a time as there are processors: one more would
// keep others from them. connections bounds how many there are.
func newQueryTurns(connections int) queryTurns {
	return queryTurns{share.NewQueue(max(2, share.Processors), 2*connections)}
}

func holderOf(ctx context.Context) share.Holder { return share.Address(auth.AddressOf(ctx)) }

// Enter implements query.Turns.
func (t queryTurns) Enter(ctx context.Context) error {
	if !t.queue.Enter(ctx, holderOf(ctx), 1) {
		return fault.Wrap(ctx.Err(), fault.Overloaded, "too many queries at this moment, try again")
	}
	return nil
}

// Yield implements query.Turns.
func (t queryTurns) Yield(ctx context.Context) { t.queue.Yield(ctx, holderOf(ctx)) }

// Leave implements query.Turns.
func (t queryTurns) Leave(ctx context.Context) { t.queue.Leave(holderOf(ctx), 1) }

// writeTurns lets addresses take turns with their writes to a partition. So however many one
// of them sends, another waits for a log entry or two. Each partition has turns of its own: one
// without a leader holds up no other. It implements node.Turns.
type writeTurns struct {
	places     int // of a partition, on this node
	placeBytes int // a larger write has several, and so has one of many entities
	waiting    int
	queues     sync.Map // of *share.Queue by entity.Partition
}

// newWriteTurns returns turns for as many writes at a time as one log entry can have.
func newWriteTurns(cfg *node.Config, connections int) *writeTurns {
	return &writeTurns{places: cfg.EntryCommands, placeBytes: max(1, cfg.EntryBytes/cfg.EntryCommands), waiting: 2 * connections}
}

// Enter implements node.Turns.
func (t *writeTurns) Enter(ctx context.Context, p entity.Partition, writes, size int) (leave func(), err error) {
	found, ok := t.queues.Load(p)
	if !ok {
		found, _ = t.queues.LoadOrStore(p, share.NewQueue(t.places, t.waiting))
	}
	queue, holder, places := found.(*share.Queue), holderOf(ctx), max(writes, 1+size/t.placeBytes)
	if !queue.Enter(ctx, holder, places) {
		return nil, fault.Wrap(context.Cause(ctx), fault.Overloaded, "too many writes are waiting, try again")
	}
	return func() { queue.Leave(holder, places) }, nil
}
