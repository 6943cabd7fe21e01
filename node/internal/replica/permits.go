package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

// permitLease is the time after which a request for a permit expires unless it is repeated, so that
// a partition that cannot commit its entry does not block the large commands of the others.
const permitLease = 5 * time.Second

// Permits limits the number of partitions in which a node has proposed commands of one organization
// with their whole budget (docs/design/resources.md#scheduling). A state machine that waits for
// [Config.LargeApplies] applies nothing else, so an organization must not make all of them wait.
// Permits is safe for concurrent use.
type Permits struct {
	limit int

	mu sync.Mutex
	// requests lists each organization's requests in order of arrival. The first limit are granted.
	requests map[entity.ID][]permitRequest
}

type permitRequest struct {
	scheduler *scheduler
	expiry    time.Time
}

// NewPermits returns n permits for each organization. n must be at least 1.
func NewPermits(n int) *Permits {
	return &Permits{limit: n, requests: map[entity.ID][]permitRequest{}}
}

// acquire adds or renews a request of s, and reports whether it is granted. If it is not, a later
// release wakes s. In both cases, s must call release.
func (p *Permits) acquire(org entity.ID, s *scheduler, now time.Time) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := slices.DeleteFunc(p.requests[org], func(r permitRequest) bool { return now.After(r.expiry) })
	i := slices.IndexFunc(list, func(r permitRequest) bool { return r.scheduler == s })
	if i < 0 {
		i, list = len(list), append(list, permitRequest{scheduler: s})
	}
	list[i].expiry = now.Add(permitLease)
	p.requests[org] = list
	return i < p.limit
}

// release removes the request of s.
func (p *Permits) release(org entity.ID, s *scheduler) {
	p.mu.Lock()
	defer p.mu.Unlock()
	list := slices.DeleteFunc(p.requests[org], func(r permitRequest) bool { return r.scheduler == s })
	p.requests[org] = list
	if len(list) == 0 {
		delete(p.requests, org)
	} else if len(list) >= p.limit {
		list[p.limit-1].scheduler.wake()
	}
}
