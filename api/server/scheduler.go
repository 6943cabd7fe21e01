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
	*fairshare.OldQueue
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
		queue = &writeQueue{OldQueue: fairshare.NewOldQueue(2*t.slots, t.waiting)}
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
