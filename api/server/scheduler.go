package server

import (
	"context"
	"hash/maphash"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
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

// newSourceHash returns a function for node.Config.SourceOf. The hash has a random key, so the log
// does not reveal the client's address.
func newSourceHash() func(context.Context) uint32 {
	seed := maphash.MakeSeed()
	return func(ctx context.Context) uint32 {
		address := auth.AddressOf(ctx)
		if !address.IsValid() {
			return 0
		}
		const sources = 1<<28 - 1 // The value is encoded in at most four bytes.
		return 1 + uint32(maphash.Comparable(seed, fairshare.Site(address))%sources)
	}
}
