package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// permitLease is the time after which a permit expires, so that a partition that cannot commit its
// entry does not block the large commands of the others.
const permitLease = 5 * time.Second

// Permits limits how many of the partitions that a node leads may have a log entry in flight whose
// commands can use their whole budget (decision 0130). A state machine that waits for
// [Config.LargeApplies] applies nothing else, so large commands must wait before they are proposed.
//
// A free permit goes to the partition whose waiting command belongs to the organization that has
// recently held permits for the shortest time. Permits is safe for concurrent use.
type Permits struct {
	limit int

	mu      sync.Mutex
	holders map[*scheduler]permit
	waiters []permitWaiter // in order of arrival
	// orgs counts the time for which each organization has held permits. The map is replaced
	// instead of being modified.
	orgs      map[entity.ID]usage
	decayedAt time.Time
}

type permit struct {
	state  permitState
	expiry time.Time
}

// permitState tells whether and how a scheduler has obtained a permit.
type permitState int

const (
	permitDenied  permitState = iota
	permitFree                // no other partition wanted the permit
	permitAwaited             // the scheduler has waited for the permit
)

type permitWaiter struct {
	scheduler *scheduler
	usage     work.Units
}

// NewPermits returns a pool of n permits, which must be at least 1.
func NewPermits(n int) *Permits {
	return &Permits{limit: n, holders: map[*scheduler]permit{}, orgs: map[entity.ID]usage{}}
}

// acquire reports whether s holds a permit for its next entry. If it does not and wait is true, s
// joins the waiters with the given usage, and is woken when it receives a permit. It must also call
// acquire again after retry, when a permit may have expired.
func (p *Permits) acquire(s *scheduler, wait bool, usage work.Units, now time.Time) (state permitState, retry time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	retry = permitLease
	for holder, held := range p.holders {
		if left := held.expiry.Sub(now); left > 0 {
			retry = min(retry, left)
		} else {
			delete(p.holders, holder)
		}
	}
	p.grant(now)
	if state = p.holders[s].state; state != permitDenied || len(p.holders) < p.limit {
		p.holders[s] = permit{permitFree, now.Add(permitLease)}
		return max(state, permitFree), 0
	}
	switch i := p.position(s); {
	case wait && i < 0:
		p.waiters = append(p.waiters, permitWaiter{s, usage})
	case wait:
		p.waiters[i].usage = usage
	case i >= 0:
		p.waiters = slices.Delete(p.waiters, i, i+1)
	}
	return permitDenied, retry
}

// position returns the index of s among the waiters, or -1.
func (p *Permits) position(s *scheduler) int {
	return slices.IndexFunc(p.waiters, func(w permitWaiter) bool { return w.scheduler == s })
}

// release returns the permit of s, if it holds one, and removes s from the waiters.
func (p *Permits) release(s *scheduler, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.holders, s)
	if i := p.position(s); i >= 0 {
		p.waiters = slices.Delete(p.waiters, i, i+1)
	}
	p.grant(now)
}

// grant gives the free permits to waiters. The caller must hold p.mu.
func (p *Permits) grant(now time.Time) {
	for len(p.holders) < p.limit && len(p.waiters) > 0 {
		next := slices.MinFunc(p.waiters, func(a, b permitWaiter) int { return cmp.Compare(a.usage, b.usage) }).scheduler
		i := p.position(next)
		p.waiters = slices.Delete(p.waiters, i, i+1)
		p.holders[next] = permit{permitAwaited, now.Add(permitLease)}
		next.wake()
	}
}

// record adds the time for which a command has held a permit to its organization, unless org is
// zero.
func (p *Permits) record(org entity.ID, used work.Units) {
	if org.IsZero() {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.orgs = maps.Clone(p.orgs)
	p.orgs[org] = p.orgs[org].add(used)
}

// organizations returns the recent use of permits by each organization. The caller must not modify
// the map.
func (p *Permits) organizations(now time.Time) map[entity.ID]usage {
	p.mu.Lock()
	defer p.mu.Unlock()
	if halvings := now.Sub(p.decayedAt) / usageHalfLife; halvings > 0 {
		p.decayedAt, p.orgs = now, maps.Clone(p.orgs)
		halve(p.orgs, int(halvings))
	}
	return p.orgs
}
