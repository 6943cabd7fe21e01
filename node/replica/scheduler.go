package replica

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/work"
)

const (
	// expensiveWork is the estimated work from which a command counts as expensive.
	expensiveWork = 5 * work.Millisecond
	// workPerByte estimates the work of a command from its encoded size.
	workPerByte work.Units = 8
	// usageHalfLife is the time after which past work counts half, and after which an origin that has
	// sent no command counts as idle.
	usageHalfLife = time.Second
)

// scheduler chooses the commands of a partition's next log entry. The state machine applies commands
// one at a time, so the scheduler shares its time between applications, and between the users of each
// application (decision 0069):
//
//   - Commands are ordered by least attained service: the application that has recently caused the
//     least work goes first, and within it the user who has.
//   - An entry gets commands until their estimated work reaches a slice of the budget.
//   - While other origins send cheap commands, expensive commands get at most half of the time. That
//     also lets followers catch up, which linearizable reads wait for.
//
// The estimates only affect the order. The state machine enforces the limits, and defers commands
// if an estimate was too low. A scheduler is safe for concurrent use.
type scheduler struct {
	maxCommands, maxBytes int // per entry

	mu        sync.Mutex
	pending   []*Proposal // in order of arrival within each origin
	closed    bool
	apps      map[entity.AppID]work.Units
	origins   map[command.Origin]usage
	decayedAt time.Time
	// cheap has the last two distinct origins that sent a cheap command, the most recent first.
	cheap [2]activity
	// expensive has the origin of the last expensive command, and when its half of the time is over.
	expensive activity
}

// usage is the recent work of an origin.
type usage struct {
	total    work.Units
	estimate work.Units // expected work of the next command
}

type activity struct {
	origin command.Origin
	at     time.Time
}

func newScheduler(maxCommands, maxBytes int) *scheduler {
	return &scheduler{
		maxCommands: maxCommands, maxBytes: maxBytes,
		apps: make(map[entity.AppID]work.Units), origins: make(map[command.Origin]usage),
	}
}

// add appends a proposal to the pending ones.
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

// next removes and returns the proposals of the next entry, and those whose callers have stopped
// waiting. If the entry is empty although proposals are pending, they are eligible after delay.
func (s *scheduler) next(now time.Time) (entry, abandoned []*Proposal, delay time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.decay(now)
	for _, p := range s.pending {
		u := s.origins[p.origin]
		p.appWork, p.originWork = s.apps[p.origin.App], u.total
		if p.estimate = max(u.estimate, work.Of(len(p.data), workPerByte)); p.estimate < expensiveWork {
			s.noteCheap(p.origin, now)
		}
	}
	slices.SortStableFunc(s.pending, func(a, b *Proposal) int {
		return cmp.Or(cmp.Compare(a.appWork, b.appWork), cmp.Compare(a.originWork, b.originWork))
	})
	if s.contended(now) {
		delay = max(0, s.expensive.at.Sub(now))
	}
	var size, members int
	var estimate work.Units
	full := false
	s.pending = slices.DeleteFunc(s.pending, func(p *Proposal) bool {
		if p.abandoned.Load() {
			abandoned = append(abandoned, p)
			return true
		}
		if full || delay > 0 && p.estimate >= expensiveWork {
			return false
		}
		size, members = size+len(p.data), members+p.members
		full = len(entry) > 0 && (len(entry) == s.maxCommands || size > s.maxBytes || members > command.MaxMembers ||
			estimate >= command.Slice(command.DefaultBudget))
		if !full {
			entry, estimate = append(entry, p), estimate+p.estimate
		}
		return !full
	})
	return entry, abandoned, delay
}

func (s *scheduler) noteCheap(origin command.Origin, now time.Time) {
	if s.cheap[0].origin != origin {
		s.cheap[1] = s.cheap[0]
	}
	s.cheap[0] = activity{origin, now}
}

// contended reports whether another origin than that of the last expensive command has recently sent
// a cheap command.
func (s *scheduler) contended(now time.Time) bool {
	return slices.ContainsFunc(s.cheap[:], func(a activity) bool {
		return a.origin != s.expensive.origin && now.Sub(a.at) < usageHalfLife
	})
}

// decay halves the recorded work for each half-life that has passed, and removes idle origins.
func (s *scheduler) decay(now time.Time) {
	halvings := now.Sub(s.decayedAt) / usageHalfLife
	if halvings <= 0 {
		return
	}
	s.decayedAt = now
	for app := range s.apps {
		s.apps[app] >>= halvings
	}
	for origin, u := range s.origins {
		s.origins[origin] = usage{total: u.total >> halvings, estimate: u.estimate >> halvings}
	}
	maps.DeleteFunc(s.apps, func(_ entity.AppID, total work.Units) bool { return total < work.Millisecond })
	maps.DeleteFunc(s.origins, func(_ command.Origin, u usage) bool { return u.total < work.Millisecond })
}

// finish records the work of an entry that was sent and applied at the given times, and makes its
// deferred proposals pending again. It returns false if the scheduler is closed; the caller must then
// respond to the deferred proposals.
func (s *scheduler) finish(entry []*Proposal, outcomes []command.Outcome, sent, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	var deferred []*Proposal
	for i, p := range entry {
		used := outcomes[i].Work
		if outcomes[i].Deferred {
			deferred = append(deferred, p)
		}
		if used == 0 {
			continue
		}
		u := s.origins[p.origin]
		s.origins[p.origin] = usage{total: u.total + used, estimate: max(used, u.estimate/2)}
		s.apps[p.origin.App] += used
		if used >= expensiveWork {
			s.expensive = activity{p.origin, now.Add(min(now.Sub(sent), usageHalfLife))}
		}
	}
	if !s.closed {
		s.pending = slices.Insert(s.pending, 0, deferred...)
	}
	return !s.closed
}

// close removes and returns all pending proposals.
func (s *scheduler) close() []*Proposal {
	s.mu.Lock()
	defer s.mu.Unlock()
	pending := s.pending
	s.pending, s.closed = nil, true
	return pending
}
