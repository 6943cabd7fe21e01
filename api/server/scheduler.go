package server

import (
	"context"
	"hash/maphash"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// queryScheduler shares CPU time for queries fairly between client addresses and applications. It
// implements query.Scheduler.
type queryScheduler struct{ queue *fairshare.Queue }

// newQueryScheduler returns a scheduler that runs one query per CPU, because running more would
// delay short requests. Its argument is the maximum number of connections and streams whose queries
// may be waiting to run.
func newQueryScheduler(clients int) queryScheduler {
	queue := fairshare.NewQueue(max(2, fairshare.NumCPU), 2*clients)
	queue.AddShortSlots(2)
	return queryScheduler{queue}
}

// clientOf returns the key used for fair scheduling, which combines the caller's IP address and the
// application.
func clientOf(ctx context.Context, app entity.AppID) fairshare.Client {
	return fairshare.Address(auth.AddressOf(ctx)).In(uint32(app))
}

// Enter implements query.Scheduler.
func (t queryScheduler) Enter(ctx context.Context, app entity.AppID) error {
	if !t.queue.Enter(ctx, clientOf(ctx, app), 1) {
		return fault.Wrap(ctx.Err(), fault.Overloaded, "too many concurrent queries; retry later")
	}
	return nil
}

// Yield implements query.Scheduler.
func (t queryScheduler) Yield(ctx context.Context, app entity.AppID) {
	t.queue.Yield(ctx, clientOf(ctx, app))
}

// Leave implements query.Scheduler.
func (t queryScheduler) Leave(ctx context.Context, app entity.AppID) {
	t.queue.Leave(clientOf(ctx, app), 1)
}

// minQueryShare is the query memory that one client can reserve, in bytes. It exceeds the limit of
// one query, so that the largest query does not have to wait until no other query is running.
const minQueryShare = 80 << 20

// queryMemory shares query working memory fairly between client addresses and applications. It
// implements query.Memory.
type queryMemory struct{ pool *fairshare.Pool }

// Take implements query.Memory.
func (m queryMemory) Take(ctx context.Context, app entity.AppID, bytes int) bool {
	return m.pool.Take(clientOf(ctx, app), int64(bytes))
}

// Wait implements query.Memory.
func (m queryMemory) Wait(ctx context.Context, app entity.AppID, bytes int) error {
	if !m.pool.Wait(ctx, clientOf(ctx, app), int64(bytes)) {
		return fault.Wrap(ctx.Err(), fault.Overloaded, "not enough memory available for the query; retry later")
	}
	return nil
}

// Give implements query.Memory.
func (m queryMemory) Give(ctx context.Context, app entity.AppID, bytes int) {
	m.pool.Release(clientOf(ctx, app), int64(bytes))
}

// writeScheduler limits the writes that this node has in flight for each application, and shares
// that capacity fairly between client addresses. It implements node.WriteScheduler.
//
// Each application has its own queue. This isolation is needed because a partition's leader may
// delay one application's expensive write, and that delay must not block the writes of other
// applications. A queue admits enough writes to fill two Raft log entries, and a single address may
// use only half of that capacity.
type writeScheduler struct {
	slots     int // capacity of one Raft log entry, measured in queue slots
	slotBytes int // size of one queue slot, in bytes; large writes and writes of many entities occupy several slots
	waiting   int
	seed      maphash.Seed

	mu     sync.Mutex
	queues map[entity.AppID]*writeQueue // contains only the queues that are in use
}

type writeQueue struct {
	*fairshare.Queue
	users int
}

func newWriteScheduler(cfg *node.Config, connections int) *writeScheduler {
	return &writeScheduler{
		slots: cfg.EntryCommands, slotBytes: max(1, cfg.EntryBytes/cfg.EntryCommands), waiting: 2 * connections,
		seed: maphash.MakeSeed(), queues: make(map[entity.AppID]*writeQueue),
	}
}

// Source implements node.WriteScheduler. The hash has a random key, so the log does not reveal the
// client's address.
func (t *writeScheduler) Source(ctx context.Context) uint32 {
	address := auth.AddressOf(ctx)
	if !address.IsValid() {
		return 0
	}
	const sources = 1<<28 - 1 // The value is encoded in at most four bytes.
	return 1 + uint32(maphash.Comparable(t.seed, fairshare.Site(address))%sources)
}

// Enter implements node.WriteScheduler.
func (t *writeScheduler) Enter(ctx context.Context, app entity.AppID, writes, size int) (leave func(), err error) {
	queue := t.acquire(app)
	client, slots := fairshare.Site(auth.AddressOf(ctx)), min(max(writes, 1+size/t.slotBytes), t.slots)
	if !queue.Enter(ctx, client, slots) {
		t.release(app, queue)
		return nil, fault.Wrap(context.Cause(ctx), fault.Overloaded, "too many pending writes; retry later")
	}
	return func() {
		queue.Leave(client, slots)
		t.release(app, queue)
	}, nil
}

func (t *writeScheduler) acquire(app entity.AppID) *writeQueue {
	t.mu.Lock()
	defer t.mu.Unlock()
	queue := t.queues[app]
	if queue == nil {
		queue = &writeQueue{Queue: fairshare.NewQueue(2*t.slots, t.waiting)}
		queue.SetClientLimit(t.slots)
		t.queues[app] = queue
	}
	queue.users++
	return queue
}

func (t *writeScheduler) release(app entity.AppID, queue *writeQueue) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if queue.users--; queue.users == 0 {
		delete(t.queues, app)
	}
}
