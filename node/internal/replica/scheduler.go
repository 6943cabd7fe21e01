package replica

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// activeTime is the time for which a flow counts as active after a command. It is also the
	// half-life of its recent work.
	activeTime = 5 * time.Second
	// expensiveWork is the work from which a command is expensive.
	expensiveWork = 5 * work.Millisecond
	// contentionTime is the time after another client's command in which a flow must pause.
	contentionTime = time.Second
	// A pause is as long as the entry took, times the number of pauseSteps that it took, because
	// slow entries harm other clients most. It is limited by maxPauseFactor and maxPause.
	pauseStep      = 75 * time.Millisecond
	maxPauseFactor = 4
	maxPause       = 2 * time.Second
	// maxReplicationCharge limits the part of an entry's latency that its commands share as a cost.
	maxReplicationCharge = 10 * time.Millisecond
	// maxSharedWait is the time for which the command of a busy source may stay pending while other
	// clients wait for the same call; see [Replica.Enqueue].
	maxSharedWait = time.Second
	// pollInterval is the longest time between two checks of commands that are held back.
	pollInterval = 100 * time.Millisecond
)

// These constants are the levels of flows. Each level keeps a client from gaining service by
// rotating the members of the next.
const (
	levelOrg = iota
	levelApp
	levelSource
	levelUser
	levels
)

// scheduler chooses the commands for a partition's next log entry by hierarchical start-time fair
// queuing (Goyal, Vin and Cheng, 1996; docs/design/resources.md#scheduling). A flow is charged
// after its command has been applied, because only then is the work known. Two rules hold commands
// back:
//
//   - A flow that competes with others pauses after an expensive command; see [scheduler.pause].
//   - A large command needs one of its organization's [Permits].
//
// A scheduler is safe for concurrent use.
type scheduler struct {
	maxCommands, maxBytes int // limits per log entry
	permits               *Permits
	ready                 chan struct{} // signaled when a proposal may have become eligible

	mu       sync.Mutex
	pending  []*Proposal // in order of arrival
	arrivals uint64
	closed   bool
	root     flow
	flows    map[flowKey]*flow
	sweptAt  time.Time
	// These sets contain the organizations whose permits the scheduler holds and awaits.
	held, awaited map[entity.ID]bool
	// expensiveTime is the result of [Replica.ExpensiveTime], which is counted up to expensiveEnd.
	expensiveTime time.Duration
	expensiveEnd  time.Time
}

// flowKey identifies a flow. The fields of lower levels are zero.
type flowKey struct {
	level  int
	org    entity.ID
	origin command.Origin
}

// flow is the scheduling state of an organization, an application, a source or a user.
type flow struct {
	parent      *flow
	commands    int        // number of pending and in-flight commands
	finish      work.Units // parent's virtual time at which the last applied command finished
	next        work.Units // temporary value of sortByStart
	lastWork    work.Units // work of the last applied command
	recentWork  work.Units // halved after each activeTime
	pausedUntil time.Time

	// The remaining fields describe the flow's children.
	virtualTime work.Units
	backlogged  int     // number of children that have commands
	served      history // all applied commands
	expensive   history // expensive commands only
}

// history records when the children of a flow were served.
type history struct {
	last    *flow     // child of the last command
	lastAt  time.Time // time of that command
	otherAt time.Time // time of the last command of any other child
}

func (h *history) record(child *flow, now time.Time) {
	if h.last != child {
		h.last, h.otherAt = child, h.lastAt
	}
	h.lastAt = now
}

// start returns the virtual time at which the flow's next command starts.
func (f *flow) start() work.Units { return max(f.finish, f.parent.virtualTime) }

// charge records an applied command.
func (f *flow) charge(used, minCost work.Units, now time.Time) {
	parent := f.parent
	start := f.start()
	cost := max(used, minCost)
	f.finish = start + cost
	f.lastWork = used
	f.recentWork += used
	// Virtual time advances by at least a fair share, so that a series of new flows cannot stop it.
	parent.virtualTime = max(start, parent.virtualTime+cost/work.Units(parent.backlogged))
	parent.served.record(f, now)
	if used >= expensiveWork {
		parent.expensive.record(f, now)
	}
}

func newScheduler(cfg *Config) *scheduler {
	return &scheduler{
		maxCommands: cfg.EntryCommands, maxBytes: cfg.EntryBytes, permits: cfg.Permits, ready: make(chan struct{}, 1),
		flows: map[flowKey]*flow{}, held: map[entity.ID]bool{}, awaited: map[entity.ID]bool{},
	}
}

// wake signals s.ready without blocking.
func (s *scheduler) wake() {
	select {
	case s.ready <- struct{}{}:
	default:
	}
}

// add queues p and returns the number of pending proposals, or 0 if the scheduler is closed.
func (s *scheduler) add(p *Proposal) int {
	// A command costs at least the part of an entry that it occupies, even if it does no work.
	slice := command.Slice(command.DefaultBudget)
	part := func(n, limit int) work.Units { return slice * work.Units(n) / work.Units(limit) }
	occupied := max(part(1, s.maxCommands), part(len(p.data), s.maxBytes), part(command.Members(p.data), command.MaxMembers))
	p.minCost = min(occupied, command.DefaultBudget)
	p.large = len(p.data) > bytesPerIndex

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return 0
	}
	parent := &s.root
	for level, origin := range [levels]command.Origin{{}, {App: p.origin.App}, {App: p.origin.App, Source: p.origin.Source}, p.origin} {
		key := flowKey{level, p.org, origin}
		f := s.flows[key]
		if f == nil {
			f = &flow{parent: parent}
			s.flows[key] = f
		}
		if f.commands == 0 {
			parent.backlogged++
		}
		f.commands++
		p.flows[level], parent = f, f
	}
	s.arrivals++
	p.arrival, s.pending = s.arrivals, append(s.pending, p)
	s.wake()
	return len(s.pending)
}

// leaveFlows removes p from the counts of its flows. The caller must hold the scheduler's lock.
func (p *Proposal) leaveFlows() {
	for _, f := range p.flows {
		f.commands--
		if f.commands == 0 {
			f.parent.backlogged--
		}
	}
}

// estimate returns the expected work of p. Clients can make it wrong, so fairness does not depend
// on it. It avoids replicating commands that the state machine would defer or throttle.
func (p *Proposal) estimate() work.Units { return p.flows[levelSource].lastWork }

func (p *Proposal) needsPermit() bool { return p.large || p.estimate() > work.Large }

func byArrival(a, b *Proposal) int { return cmp.Compare(a.arrival, b.arrival) }

// withdraw removes p and reports whether it was pending. Otherwise, p will not be sent again.
func (s *scheduler) withdraw(p *Proposal) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.abandoned = true
	i, found := slices.BinarySearchFunc(s.pending, p, byArrival)
	if found {
		s.pending = slices.Delete(s.pending, i, i+1)
		p.leaveFlows()
	}
	return found
}

// len returns the number of pending proposals.
func (s *scheduler) len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pending)
}

// isIdle reports whether a call of next would have no effect.
func (s *scheduler) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.pending) == 0 && len(s.awaited) == 0
}

// next removes and returns the proposals for the next log entry, and those that are abandoned or
// have delayed a shared call for too long. If the entry is empty, the caller must call next again
// after delay. Otherwise, it must first call finish.
func (s *scheduler) next(now time.Time) (entry, dropped []*Proposal, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweep(now)
	delay = pollInterval
	eligible := make([]*Proposal, 0, len(s.pending))
	for _, p := range s.pending {
		var pause time.Duration
		for _, f := range p.flows {
			if f.pausedUntil.After(now) {
				pause = f.pausedUntil.Sub(now)
			}
		}
		isBusy := p.large || p.flows[levelSource].recentWork > work.Large
		p.taken = p.abandoned || (p.shared && isBusy && now.Sub(p.enqueuedAt) > maxSharedWait)
		switch {
		case p.taken:
			p.leaveFlows()
			dropped = append(dropped, p)
		case pause > 0:
			delay = min(delay, pause)
		default:
			eligible = append(eligible, p)
		}
	}
	eligible = s.requestPermits(eligible, now)
	sortByStart(eligible)
	entry = takeEntry(eligible)
	s.pending = slices.DeleteFunc(s.pending, func(p *Proposal) bool { return p.taken })
	return entry, dropped, delay
}

// requestPermits requests a permit for each organization in list. If an organization gets none, its
// large commands are removed from the list, and its other commands are throttled.
func (s *scheduler) requestPermits(list []*Proposal, now time.Time) []*Proposal {
	needed := map[entity.ID]bool{}
	for _, p := range list {
		if p.origin.App >= entity.FirstApp { // The system's data is in a single partition.
			needed[p.org] = needed[p.org] || p.needsPermit()
		}
	}
	for org := range needed {
		if s.permits.acquire(org, s, now) {
			s.held[org] = true
			delete(s.awaited, org)
		} else {
			s.awaited[org] = true
		}
	}
	for org := range s.awaited {
		if !needed[org] {
			s.permits.release(org, s)
			delete(s.awaited, org)
		}
	}
	return slices.DeleteFunc(list, func(p *Proposal) bool {
		p.throttled = p.origin.App >= entity.FirstApp && !s.held[p.org]
		return p.throttled && p.needsPermit()
	})
}

// releasePermits returns the permits of a set of organizations, and clears the set.
func (s *scheduler) releasePermits(orgs map[entity.ID]bool) {
	for org := range orgs {
		s.permits.release(org, s)
	}
	clear(orgs)
}

// sortByStart sorts proposals from the order of arrival into the order of service. Each pass merges
// the flows of one level by their virtual start times, and keeps the order within each flow.
func sortByStart(list []*Proposal) {
	for level := levelUser; level >= levelOrg; level-- {
		for _, p := range list {
			f := p.flows[level]
			f.next = f.start()
		}
		for _, p := range list {
			f := p.flows[level]
			p.start = f.next
			f.next += max(p.minCost, p.estimate())
		}
		slices.SortFunc(list, func(a, b *Proposal) int { return cmp.Or(cmp.Compare(a.start, b.start), byArrival(a, b)) })
	}
}

// takeEntry marks and returns the longest prefix of list that fits in a log entry.
func takeEntry(list []*Proposal) []*Proposal {
	slice := command.Slice(command.DefaultBudget)
	var occupied, estimate work.Units
	for i, p := range list {
		occupied, estimate = occupied+p.minCost, estimate+p.estimate()
		if i > 0 && (max(occupied, estimate) > slice || (p.throttled && estimate > command.ThrottledSlice(command.DefaultBudget))) {
			clear(list[i:]) // The entry must not keep withdrawn commands in memory.
			return list[:i]
		}
		p.taken = true
	}
	return list
}

// finish charges the work of an entry and makes its deferred proposals pending again. It marks
// throttled outcomes as deferred. If the entry failed, outcomes is nil. If the scheduler is closed,
// finish returns false, and the caller must respond to the deferred proposals.
func (s *scheduler) finish(entry []*Proposal, outcomes []command.Outcome, sent, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false
	}
	s.releasePermits(s.held)
	// Without this charge, a series of tiny entries would postpone a large command for seconds.
	replication := work.Units(min(now.Sub(sent), maxReplicationCharge)) / work.Units(len(entry))
	for i := range outcomes {
		p, out := entry[i], &outcomes[i]
		if out.Deferred {
			continue
		}
		for _, f := range p.flows {
			f.charge(out.Work, max(p.minCost, replication), now)
		}
		if out.Work >= expensiveWork {
			s.pause(p, sent, now)
		}
		if out.Throttled && p.throttled {
			p.large, out.Deferred = true, true
		}
	}
	for i, p := range entry {
		if outcomes != nil && outcomes[i].Deferred {
			s.pending = append(s.pending, p)
		} else {
			p.leaveFlows()
		}
	}
	slices.SortFunc(s.pending, byArrival)
	return true
}

// pause holds back the sender of p if other clients are active. Fair queuing alone would keep the
// leader busy, so a slower follower would fall behind until its reads time out, and each command of
// a sequence would wait for an expensive one. A flow pauses as a whole only if several of its
// children send expensive commands.
func (s *scheduler) pause(p *Proposal, sent, now time.Time) {
	elapsed := now.Sub(sent)
	end := now.Add(min(elapsed*min(max(elapsed/pauseStep, 1), maxPauseFactor), maxPause))
	if end.After(s.expensiveEnd) { // Overlapping periods count once.
		s.expensiveTime += min(end.Sub(sent), end.Sub(s.expensiveEnd))
		s.expensiveEnd = end
	}
	isContended := false
	for level, f := range p.flows {
		isContended = isContended || f.parent.backlogged > 1 || sent.Sub(f.parent.served.otherAt) < contentionTime
		if isContended && (level == levelUser || sent.Sub(f.expensive.otherAt) < activeTime) {
			f.pausedUntil = end
			return
		}
	}
}

// sweep halves the recent work of each flow for each activeTime that has passed, and deletes the
// idle flows whose recent work is negligible. A parent therefore outlives its children.
func (s *scheduler) sweep(now time.Time) {
	halvings := now.Sub(s.sweptAt) / activeTime
	if halvings <= 0 {
		return
	}
	s.sweptAt = now
	for key, f := range s.flows {
		f.recentWork >>= halvings
		if f.commands == 0 && f.recentWork < work.Millisecond {
			delete(s.flows, key)
		}
	}
}

// close removes and returns all pending proposals.
func (s *scheduler) close() []*Proposal {
	s.mu.Lock()
	defer s.mu.Unlock()
	pending := s.pending
	s.pending, s.closed = nil, true
	s.releasePermits(s.held)
	s.releasePermits(s.awaited)
	return pending
}
