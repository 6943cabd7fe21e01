package replica

import (
	"sync"
	"sync/atomic"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// queueBytes limits the total size of a partition's outstanding proposals, and shares it between
// organizations. An organization may hold at most as much as remains free, so n organizations leave
// a share of 1/(n+1) to others. It is safe for concurrent use.
type queueBytes struct {
	limit int64
	// small is the size up to which a command is always admitted, so that large commands cannot
	// starve it. The limit on the number of commands bounds the total size of small ones.
	small int64
	total atomic.Int64

	mu      sync.Mutex // guards the maps, which do not count small commands
	orgs    map[entity.ID]int64
	sources map[command.Origin]int64
}

// modestShare is the fraction of the limit that an idle source may use even if other sources have
// exhausted the share of its organization.
const modestShare = 32

// take reserves the size of p, and reports whether it is available.
func (b *queueBytes) take(p *Proposal) bool {
	size := int64(len(p.data))
	if size <= b.small {
		b.total.Add(size)
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	total, held, source := b.total.Load(), b.orgs[p.org], sourceOf(p.origin)
	free := b.limit - total - size
	hasShare := p.org.IsZero() || held == 0 || held+size <= free || b.sources[source] == 0 && size <= b.limit/modestShare
	if total > 0 && (free < 0 || !hasShare) {
		return false
	}
	b.total.Add(size)
	b.orgs[p.org] += size
	b.sources[source] += size
	return true
}

// release returns the size of p, which take has reserved.
func (b *queueBytes) release(p *Proposal) {
	size := int64(len(p.data))
	if b.total.Add(-size); size <= b.small {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	subtract(b.orgs, p.org, size)
	subtract(b.sources, sourceOf(p.origin), size)
}

// subtract subtracts n from m[key], and deletes the key if nothing remains.
func subtract[K comparable](m map[K]int64, key K, n int64) {
	if m[key] -= n; m[key] == 0 {
		delete(m, key)
	}
}
