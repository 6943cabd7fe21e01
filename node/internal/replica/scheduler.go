package replica

import (
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// expensiveWork is the threshold for expensive commands. A command is expensive if its
	// estimated work is at least this amount.
	expensiveWork = 5 * work.Millisecond
	// workPerByte is the estimated work per byte of an encoded command.
	workPerByte work.Units = 8
	// usageHalfLife is the half-life of the work that the scheduler has recorded for each
	// application and user.
	usageHalfLife = 5 * time.Second
	// lightUsage is the amount of recent work below which the scheduler treats all applications and
	// users equally and serves them in order of arrival. Without this threshold, every new client,
	// which has no recorded work, would take priority over a client that sends commands steadily.
	lightUsage = 500 * work.Millisecond
	// idleTime is the time for which the scheduler considers a client active after the client sends
	// a cheap command.
	idleTime = time.Second
	// maxCooldown is the maximum time that the scheduler waits after one expensive command before
	// it sends the next.
	maxCooldown = 2 * time.Second
	// congestionTime is the time for which a partition counts as congested after a slow log entry.
	// An entry is slow if its latency exceeds replicationTime plus twice its expected execution
	// time, which is derived from the work that it performed.
	congestionTime  = 10 * time.Second
	replicationTime = 40 * time.Millisecond
	// heavyUsage is the throttling threshold. While the partition is congested, an application or
	// user is throttled if its recent expensive commands have used at least this much work.
	heavyUsage = 100 * work.Millisecond
	// overdueTime is the wait after which the scheduler alternates with round-robin order.
	overdueTime = 500 * time.Millisecond
	// pollInterval is the interval at which commands that wait for a permit are classified again.
	pollInterval = 50 * time.Millisecond
	// throttleTime is the longest time for which a source stays throttled. It can then run another
	// expensive command.
	throttleTime = 4 * time.Second
	// maxPresumedWait is how long a command waits for a permit if it is presumed to be large only
	// because of its client's earlier commands. It is then tried without one.
	maxPresumedWait = time.Second
	// maxSharedWait is how long the command of a heavy source may stay pending while other clients
	// wait for the same call; see [Replica.Enqueue].
	maxSharedWait = time.Second
	// maxThrottledBytes is the maximum size of a command from a throttled client, in bytes. Larger
	// commands from such a client are dropped instead of being replicated.
	maxThrottledBytes = 512 << 10
)

// These constants are the classes of log entries.
const (
	classCheap = iota
	classExpensive
	classes
)

// scheduler chooses the commands for a partition's next log entry. The state machine applies one
// command at a time, so the scheduler divides its time fairly between organizations, and between
// the clients of each organization (decision 0069):
//
//   - Cheap and expensive commands go into separate entries. After an expensive entry, cheap
//     commands have priority for at least as long as that entry took. If other origins are active,
//     expensive commands wait for this cooldown even when no cheap command is pending. The cooldown
//     lets followers catch up, which linearizable reads depend on.
//   - Within each class, commands are ordered by least attained service: by the recent work of
//     their organization, then of their application, of their source, and of their user. Each level
//     keeps a client from gaining service by rotating the members of the next.
//   - While a command is overdue, every second entry of each class is instead filled in round-robin
//     order at the same levels. Recent work thus reduces a client's share, but never to zero, even
//     if guests have caused that work or another client's use of entries is undercharged.
//   - An entry is filled until the estimated work of its commands reaches one slice of the work
//     budget.
//   - If the CPUs are overloaded, a command that uses its whole budget blocks the partition for
//     several times longer than usual. The commands of heavy applications and users are then
//     throttled while other clients are active; see [command.Throttle].
//   - Only an entry that has one of the node's [Permits] may contain large commands. The commands
//     of other entries are throttled, and one that turns out to be large waits for a permit.
//
// Clients can make every estimate wrong, so progress must not depend on estimates: a class waits
// for at most one cooldown and one permit, and the first command in round-robin order is deferred
// at most once. The state machine enforces the limits and defers commands if an estimate was too
// low. A scheduler is safe for concurrent use.
type scheduler struct {
	maxCommands, maxBytes int // limits per log entry
	// organization returns the owner of an application, or the zero ID. It may be nil.
	organization func(entity.AppID) entity.ID
	permits      *Permits
	// ready is signaled when pending proposals may have become eligible.
	ready chan struct{}

	mu         sync.Mutex
	pending    []*Proposal // proposals waiting to be sent; those from the same client are in order of arrival
	closed     bool
	class      int           // class of the latest entry
	roundRobin [classes]bool // whether the latest entry of each class was in round-robin order
	applied    int64         // number of commands applied so far
	permitted  bool          // whether the latest entry has a permit
	orgs       map[entity.ID]usage
	apps       map[entity.AppID]usage
	sources    map[command.Origin]usage // keys have no user
	origins    map[command.Origin]usage
	decayedAt  time.Time
	// These fields record which clients and which applications most recently sent a cheap command.
	cheap, cheapApps recentActivity
	congestedUntil   time.Time
	// expensive records which client sent the last expensive command, and the time until which
	// further expensive commands are delayed.
	expensive activity
	// expensiveDue is the end of the cooldown for which the pending expensive commands wait. It is
	// zero if none is waiting.
	expensiveDue  time.Time
	expensiveTime time.Duration // see [Replica.ExpensiveTime]
}

// usage records the work that recent commands from one client or one application have performed.
type usage struct {
	total     work.Units
	expensive work.Units     // the part of total that was used by expensive commands
	estimate  work.Units     // expected work of the next command
	served    [classes]int64 // value of scheduler.applied after the last command of each class
	// completedAt is the time at which the last expensive command ran with its whole budget. It is
	// set only for sources.
	completedAt time.Time
}

type activity struct {
	origin command.Origin
	at     time.Time
}

// recentActivity records the two clients that were active most recently, latest first.
type recentActivity [2]activity

func (r *recentActivity) record(origin command.Origin, now time.Time) {
	if r[0].origin != origin {
		r[1] = r[0]
	}
	r[0] = activity{origin, now}
}

// otherThan reports whether any client other than the given one was active during the last
// idleTime.
func (r *recentActivity) otherThan(origin command.Origin, now time.Time) bool {
	return slices.ContainsFunc(r[:], func(a activity) bool { return a.origin != origin && now.Sub(a.at) < idleTime })
}

func (u usage) add(used work.Units) usage {
	if used >= expensiveWork {
		u.expensive += used
	}
	u.total, u.estimate = u.total+used, max(used, u.estimate/2)
	return u
}

// halve divides each usage in m by 2^n and deletes the entries that become negligible.
func halve[K comparable](m map[K]usage, n int) {
	for key, u := range m {
		u.total, u.expensive = u.total>>n, u.expensive>>n
		if m[key] = u; u.total < 10*work.Microsecond {
			delete(m, key)
		}
	}
}

func newScheduler(maxCommands, maxBytes int, organization func(entity.AppID) entity.ID, permits *Permits) *scheduler {
	return &scheduler{
		maxCommands: maxCommands, maxBytes: maxBytes, organization: organization, permits: permits, ready: make(chan struct{}, 1),
		orgs: make(map[entity.ID]usage), apps: make(map[entity.AppID]usage), sources: make(map[command.Origin]usage), origins: make(map[command.Origin]usage),
	}
}

// sourceOf returns the key under which the work of all users of an origin's source is recorded.
func sourceOf(origin command.Origin) command.Origin {
	return command.Origin{App: origin.App, Source: origin.Source}
}

// wake signals s.ready without blocking.
func (s *scheduler) wake() {
	select {
	case s.ready <- struct{}{}:
	default:
	}
}

// ownerOf returns the organization of an application, or the zero ID if it is unknown.
func (s *scheduler) ownerOf(app entity.AppID) entity.ID {
	if s.organization == nil || app < entity.FirstApp {
		return entity.ID{}
	}
	return s.organization(app)
}

// add appends p to the pending proposals.
func (s *scheduler) add(p *Proposal) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = append(s.pending, p)
}

// len returns the number of pending proposals.
func (s *scheduler) len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pending)
}

// next removes and returns the proposals for the next log entry. It also returns the proposals that
// it dropped; see classify. If proposals are pending but none may be sent yet, delay is the time
// after which next must be called again.
func (s *scheduler) next(now time.Time) (entry, dropped []*Proposal, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.decay(now)
	waiting, dropped := s.classify(now)
	if len(s.pending) == 0 {
		s.expensiveDue = time.Time{}
		s.permits.release(s, now)
		return nil, dropped, 0
	}
	// Commands that were wrongly estimated to be cheap renew the cooldown, but they must not keep the
	// expensive class waiting.
	if !waiting.expensive && !waiting.large {
		s.expensiveDue = time.Time{}
	} else if s.expensiveDue.IsZero() {
		s.expensiveDue = s.expensive.at
	}
	cooldown := s.expensiveDue.Sub(now)
	permit, retry := s.permits.acquire(s, waiting.large, waiting.leastWork, now)
	s.permitted = permit != permitDenied
	due := cooldown <= 0 || permit == permitAwaited && waiting.large || !waiting.cheap && !s.cheap.otherThan(s.expensive.origin, now)
	expensive := due && (waiting.expensive || waiting.large && s.permitted)
	switch {
	case expensive:
		s.expensiveDue = time.Time{}
	case waiting.cheap:
	case s.permitted:
		s.permits.release(s, now)
		return nil, dropped, cooldown
	default:
		return nil, dropped, min(retry, pollInterval)
	}
	s.class = classCheap
	if expensive {
		s.class = classExpensive
	}
	roundRobin := waiting.overdue && !s.roundRobin[s.class]
	s.roundRobin[s.class] = roundRobin
	s.sort(roundRobin)
	if permit == permitAwaited && !roundRobin { // The organization that has won the permit uses it.
		moveToEnd(s.pending, func(p *Proposal) bool { return !p.needsPermit || p.org != waiting.leastOrg })
	}
	entry = s.take(expensive)
	if roundRobin {
		if entry[0].hadTurn {
			return entry, dropped, 0
		}
		entry[0].hadTurn = true
	}
	// Move commands whose cost cannot be estimated to the end of the entry. If such a command turns
	// out to be expensive, the state machine defers all commands after it, so it should precede as
	// few as possible.
	moveToEnd(entry, func(p *Proposal) bool { return p.unknown })
	return entry, dropped, 0
}

// moveToEnd moves the matching proposals to the end of list, and otherwise keeps the order.
func moveToEnd(list []*Proposal, matches func(*Proposal) bool) {
	slices.SortStableFunc(list, func(a, b *Proposal) int {
		switch {
		case matches(a) == matches(b):
			return 0
		case matches(a):
			return 1
		}
		return -1
	})
}

// sort orders the pending proposals by organization, application, source and user. At each level,
// the one with the least recent work goes first or, if roundRobin is set, the one whose last
// command in the current class was applied longest ago.
func (s *scheduler) sort(roundRobin bool) {
	for _, p := range s.pending {
		app := s.apps[p.origin.App]
		org := app
		if !p.org.IsZero() {
			org = s.orgs[p.org]
		}
		for i, u := range [...]usage{org, app, s.sources[sourceOf(p.origin)], s.origins[p.origin]} {
			if p.rank[i] = int64(max(u.total, lightUsage)); roundRobin {
				p.rank[i] = u.served[s.class]
			}
		}
	}
	slices.SortStableFunc(s.pending, func(a, b *Proposal) int { return slices.Compare(a.rank[:], b.rank[:]) })
}

// pendingClasses records which classes of commands are pending. A large command is one that needs a
// permit.
type pendingClasses struct {
	cheap, expensive, large bool
	overdue                 bool // whether a command has waited for longer than overdueTime
	// leastOrg is the organization with a large command that has used permits least, and leastWork
	// is its use.
	leastOrg  entity.ID
	leastWork work.Units
}

// classify estimates the work of the pending proposals. It removes and returns a proposal
// if its caller has stopped waiting, if it is a large command from a throttled client, or if it has
// delayed a shared call for too long.
func (s *scheduler) classify(now time.Time) (waiting pendingClasses, dropped []*Proposal) {
	nodeWide := s.permits.organizations(now)
	s.pending = slices.DeleteFunc(s.pending, func(p *Proposal) bool {
		p.throttled = now.Before(s.congestedUntil) && s.crowdsOutOthers(p.origin, now) && command.MayThrottle(p.data)
		source, user := s.sources[sourceOf(p.origin)], s.origins[p.origin]
		waiting.overdue = waiting.overdue || now.Sub(p.enqueuedAt) > overdueTime
		own := max(p.minimum, p.sizeWork())
		p.estimate, p.unknown = max(user.estimate, own), user.estimate == 0
		if p.suspected = 0; p.unknown {
			p.suspected = source.estimate
		}
		// The system partition needs no permits, because there is only one such partition.
		p.needsPermit = !p.throttled && p.origin.App >= entity.FirstApp &&
			(own > work.Large || user.estimate > work.Large && now.Sub(p.enqueuedAt) < maxPresumedWait)
		switch {
		case p.abandoned.Load(), p.throttled && len(p.data) > maxThrottledBytes,
			p.shared && now.Sub(p.enqueuedAt) > maxSharedWait && (p.needsPermit || source.expensive >= heavyUsage):
			dropped = append(dropped, p)
			return true
		case p.needsPermit:
			if used := nodeWide[p.org].total; !waiting.large || used < waiting.leastWork {
				waiting.large, waiting.leastOrg, waiting.leastWork = true, p.org, used
			}
		case p.estimate >= expensiveWork:
			waiting.expensive = true
		default:
			waiting.cheap, waiting.expensive = true, waiting.expensive || p.suspected >= expensiveWork
			s.cheap.record(p.origin, now)
			s.cheapApps.record(command.Origin{App: p.origin.App}, now)
		}
		return false
	})
	return waiting, dropped
}

// sizeWork returns the estimated work of replicating and decoding the command.
func (p *Proposal) sizeWork() work.Units { return work.Of(len(p.data), workPerByte) }

// take removes and returns as many pending proposals of one class, cheap or expensive, as fit in an
// entry.
func (s *scheduler) take(expensive bool) (entry []*Proposal) {
	var size, members int
	var estimate work.Units
	full, slice := false, command.Slice(command.DefaultBudget)
	if !s.permitted {
		slice = command.ThrottledSlice(command.DefaultBudget)
	}
	s.pending = slices.DeleteFunc(s.pending, func(p *Proposal) bool {
		inClass := (p.estimate >= expensiveWork) == expensive || expensive && p.suspected >= expensiveWork
		if full || !inClass || !s.permitted && p.needsPermit {
			return false
		}
		size, members, estimate = size+len(p.data), members+p.members, estimate+max(p.estimate, p.suspected)
		full = len(entry) > 0 && (len(entry) == s.maxCommands || size > s.maxBytes || members > command.MaxMembers || estimate > slice)
		if !full {
			p.tentative = !s.permitted && !p.throttled && p.origin.App >= entity.FirstApp
			entry = append(entry, p)
		}
		return !full
	})
	return entry
}

// crowdsOutOthers reports whether a client or its application has recently used a large amount of
// work while other clients are active. It is false unless the client's source has completed an
// expensive command within throttleTime, so that no client can keep another source throttled.
func (s *scheduler) crowdsOutOthers(origin command.Origin, now time.Time) bool {
	if now.Sub(s.sources[sourceOf(origin)].completedAt) >= throttleTime {
		return false
	}
	return s.origins[origin].expensive >= heavyUsage && s.cheap.otherThan(origin, now) ||
		s.apps[origin.App].expensive >= heavyUsage && s.cheapApps.otherThan(command.Origin{App: origin.App}, now)
}

// decay halves the recorded work for each half-life that has passed, and removes the records of
// idle clients.
func (s *scheduler) decay(now time.Time) {
	halvings := now.Sub(s.decayedAt) / usageHalfLife
	if halvings <= 0 {
		return
	}
	s.decayedAt = now
	halve(s.orgs, int(halvings))
	halve(s.apps, int(halvings))
	halve(s.sources, int(halvings))
	halve(s.origins, int(halvings))
}

// finish records the work used by an entry and makes its deferred proposals pending again. It marks
// the outcomes of commands that need a permit as deferred. If the entry failed, outcomes is nil.
// The two time arguments are the time at which the entry was proposed and the current time. If the
// scheduler is closed, finish returns false, and the caller must respond to the deferred proposals.
func (s *scheduler) finish(entry []*Proposal, outcomes []command.Outcome, sent, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.permitted {
		defer s.permits.release(s, now)
	}
	if outcomes == nil {
		return false
	}
	var deferred, large []*Proposal
	var total work.Units
	for i, p := range entry {
		out := &outcomes[i]
		if p.tentative && out.Throttled {
			p.minimum, out.Deferred = command.ThrottledWork(command.DefaultBudget), true
		}
		if out.Deferred {
			deferred = append(deferred, p)
		} else if max(out.Work, p.estimate) >= expensiveWork {
			// Delay the next expensive command. Scale the delay with the work that this command
			// used, because a longer command holds up other commands more.
			factor := max(1, out.Work/command.Slice(command.DefaultBudget))
			end := now.Add(min(now.Sub(sent)*time.Duration(factor), maxCooldown))
			s.expensiveTime += min(end.Sub(sent), end.Sub(s.expensive.at)) // Overlapping periods count once.
			s.expensive = activity{p.origin, end}
		}
		if p.needsPermit || s.permitted && out.Work > work.Large {
			large = append(large, p)
		}
		total += out.Work
		s.charge(p, out, now)
	}
	// Large commands exclude others for as long as their entry holds the permit, even if they turn out
	// to need no work.
	for _, p := range large {
		s.permits.record(p.org, max(work.Units(now.Sub(sent)), total)/work.Units(len(large)))
	}
	if now.Sub(sent) > 2*time.Duration(total)+replicationTime {
		s.congestedUntil = now.Add(congestionTime)
	}
	if !s.closed {
		s.pending = slices.Insert(s.pending, 0, deferred...)
	}
	return !s.closed
}

// charge adds the work of a command to its user, source, application and organization.
func (s *scheduler) charge(p *Proposal, out *command.Outcome, now time.Time) {
	used := max(out.Work, p.sizeWork())
	switch {
	case out.Throttled:
		// The command was aborted, so its measured work understates its cost.
		used = command.ThrottledWork(command.DefaultBudget)
	case out.Deferred:
		return
	}
	s.applied++
	add := func(u usage) usage {
		u.served[s.class] = s.applied
		return u.add(used)
	}
	source := add(s.sources[sourceOf(p.origin)])
	if used >= expensiveWork && !p.throttled && !p.tentative {
		source.completedAt = now
	}
	s.origins[p.origin], s.sources[sourceOf(p.origin)], s.apps[p.origin.App] = add(s.origins[p.origin]), source, add(s.apps[p.origin.App])
	if !p.org.IsZero() {
		s.orgs[p.org] = add(s.orgs[p.org])
	}
}

// close removes and returns all pending proposals.
func (s *scheduler) close() []*Proposal {
	s.mu.Lock()
	defer s.mu.Unlock()
	pending := s.pending
	s.pending, s.closed = nil, true
	s.permits.release(s, time.Now())
	return pending
}
