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

// queryMemoryBytes is the working memory of all queries. One client gets at most half of it, which
// must exceed query.MaxMemory.
const queryMemoryBytes = 160 << 20

// queryTurns shares the CPU time for queries by address and by application. It implements
// query.Turns.
type queryTurns struct{ queue *share.Queue }

// newQueryTurns returns a scheduler that runs one query per CPU, because more would delay short
// requests. clients is the maximum number of connections and streams that can wait for a turn.
func newQueryTurns(clients int) queryTurns {
	return queryTurns{share.NewQueue(max(2, share.Processors), 2*clients)}
}

// holderOf returns the holder for the context's client address in an application.
func holderOf(ctx context.Context, app entity.AppID) share.Holder {
	return share.Address(auth.AddressOf(ctx)).In(app)
}

// Enter implements query.Turns.
func (t queryTurns) Enter(ctx context.Context, app entity.AppID) error {
	if !t.queue.Enter(ctx, holderOf(ctx, app), 1) {
		return fault.Wrap(ctx.Err(), fault.Overloaded, "too many queries at this moment, try again")
	}
	return nil
}

// Yield implements query.Turns.
func (t queryTurns) Yield(ctx context.Context, app entity.AppID) {
	t.queue.Yield(ctx, holderOf(ctx, app))
}

// Leave implements query.Turns.
func (t queryTurns) Leave(ctx context.Context, app entity.AppID) {
	t.queue.Leave(holderOf(ctx, app), 1)
}

// queryMemory shares the working memory of queries by address and by application. It implements
// query.Memory.
type queryMemory struct{ pool *share.Pool }

// Take implements query.Memory.
func (m queryMemory) Take(ctx context.Context, app entity.AppID, bytes int) bool {
	return m.pool.Take(holderOf(ctx, app), int64(bytes))
}

// Wait implements query.Memory.
func (m queryMemory) Wait(ctx context.Context, app entity.AppID, bytes int) error {
	if !m.pool.Wait(ctx, holderOf(ctx, app), int64(bytes)) {
		return fault.Wrap(ctx.Err(), fault.Overloaded, "other queries are using the memory that this query needs; retry later")
	}
	return nil
}

// Give implements query.Memory.
func (m queryMemory) Give(ctx context.Context, app entity.AppID, bytes int) {
	m.pool.Give(holderOf(ctx, app), int64(bytes))
}

// writeTurns shares the writes to a partition by address and by application, so a client that
// floods the partition delays others by only one or two log entries. Each partition has its own
// queue, so a partition without a leader does not block the others. It implements node.Turns.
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
func (t *writeTurns) Enter(ctx context.Context, p entity.Partition, app entity.AppID, writes, size int) (leave func(), err error) {
	found, ok := t.queues.Load(p)
	if !ok {
		found, _ = t.queues.LoadOrStore(p, share.NewQueue(t.places, t.waiting))
	}
	queue, holder, places := found.(*share.Queue), holderOf(ctx, app), max(writes, 1+size/t.placeBytes)
	if !queue.Enter(ctx, holder, places) {
		return nil, fault.Wrap(context.Cause(ctx), fault.Overloaded, "too many writes are waiting, try again")
	}
	return func() { queue.Leave(holder, places) }, nil
}
