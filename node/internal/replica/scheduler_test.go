package replica

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// simulation runs a scheduler against a simulated clock on which one work unit takes one
// nanosecond.
type simulation struct {
	*scheduler
	now  time.Time
	work map[*Proposal]work.Units
	done map[*Proposal]time.Time
}

func newSimulation() *simulation {
	return &simulation{scheduler: newScheduler(256, 1<<20, nil, NewPermits(1)), now: time.Unix(1e9, 0), work: map[*Proposal]work.Units{}, done: map[*Proposal]time.Time{}}
}

// submit adds a proposal as the queue does.
func (s *scheduler) submit(p *Proposal) {
	p.org = s.ownerOf(p.origin.App)
	s.add(p)
}

func (s *simulation) propose(origin command.Origin, cost work.Units) *Proposal {
	p := &Proposal{origin: origin, enqueuedAt: s.now}
	s.work[p] = cost
	s.submit(p)
	return p
}

// step simulates applying the next entry, or advances the clock if no entry is ready. Replicating
// an entry takes 1 ms.
func (s *simulation) step() (entry []*Proposal) {
	entry, _, _ = s.next(s.now)
	if len(entry) == 0 {
		s.now = s.now.Add(time.Millisecond)
		return nil
	}
	sent := s.now
	outcomes := make([]command.Outcome, len(entry))
	var used work.Units
	for i, p := range entry {
		if outcomes[i].Deferred = used >= command.Slice(command.DefaultBudget); !outcomes[i].Deferred {
			outcomes[i].Work = s.work[p]
			if ceiling := command.ThrottledWork(command.DefaultBudget); p.tentative && s.work[p] > ceiling {
				outcomes[i] = command.Outcome{Work: ceiling, Throttled: true}
			}
			used += outcomes[i].Work
		}
		s.now = s.now.Add(time.Duration(p.sizeWork()))
	}
	s.now = s.now.Add(time.Millisecond + time.Duration(used))
	s.finish(entry, outcomes, sent, s.now)
	for i, p := range entry {
		if !outcomes[i].Deferred {
			s.done[p] = s.now
		}
	}
	return entry
}

func (s *simulation) wait(p *Proposal) time.Duration {
	for s.done[p].IsZero() {
		s.step()
	}
	return s.done[p].Sub(p.enqueuedAt)
}

func TestCheapCommandsWaitForOneExpensiveCommandAtMost(t *testing.T) {
	const expensive = 80 * work.Millisecond
	for name, attacker := range map[string]func(i int) command.Origin{
		"one application":   func(int) command.Origin { return command.Origin{App: 17} },
		"many applications": func(i int) command.Origin { return command.Origin{App: entity.AppID(17 + i%5)} },
		"many users":        func(i int) command.Origin { return command.Origin{App: 17, User: entity.ID{byte(i % 20), 1}} },
		"same application":  func(int) command.Origin { return command.Origin{App: 16, User: entity.ID{2}} },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSimulation()
			var attack []*Proposal
			for i := range 100 {
				attack = append(attack, s.propose(attacker(i), expensive))
			}
			for range 20 { // Let the scheduler learn the cost of each client's commands.
				s.step()
			}
			start, attacked, writes := s.now, len(s.done), 0
			for ; s.now.Sub(start) < 10*time.Second; writes++ {
				if waited := s.wait(s.propose(command.Origin{App: 16}, 100*work.Microsecond)); waited > time.Duration(expensive)+5*time.Millisecond {
					t.Fatalf("write %d waited %v", writes, waited)
				}
			}
			// The scheduler should divide the 10 simulated seconds equally between cheap and
			// expensive commands. Five seconds is enough for 62 expensive commands, or for
			// thousands of cheap commands.
			if n := len(s.done) - writes - attacked; n < 55 || n > 70 || writes < 3000 {
				t.Errorf("%d expensive and %d cheap commands were applied", n, writes)
			}
			for _, p := range attack {
				s.wait(p) // Every proposal must eventually be applied.
			}
		})
	}
}

// TestNewOriginsDoNotOvertakeASteadyClient verifies that new clients cannot starve an established
// client, even though the scheduler cannot predict that their first commands are expensive.
func TestNewOriginsDoNotOvertakeASteadyClient(t *testing.T) {
	const expensive = 200 * work.Millisecond
	s := newSimulation()
	for range 500 {
		s.wait(s.propose(command.Origin{App: 16}, 200*work.Microsecond))
	}
	for i := range 30 {
		s.propose(command.Origin{App: entity.AppID(17 + i)}, expensive)
	}
	for i := range 30 {
		if waited := s.wait(s.propose(command.Origin{App: 16}, 200*work.Microsecond)); waited > time.Duration(expensive)+5*time.Millisecond {
			t.Fatalf("write %d waited %v", i, waited)
		}
	}
}

func TestExpensiveCommandsAreNotDelayedWithoutContention(t *testing.T) {
	s := newSimulation()
	var last *Proposal
	for range 20 {
		last = s.propose(command.Origin{App: 16}, 99*work.Millisecond)
	}
	if waited := s.wait(last); waited != 2*time.Second {
		t.Errorf("20 commands of 100 ms took %v", waited)
	}
}

func TestCheapCommandsShareAnEntry(t *testing.T) {
	s := newSimulation()
	for range 3 {
		var all []*Proposal
		for range 256 {
			all = append(all, s.propose(command.Origin{App: 16}, 150*work.Microsecond))
		}
		if entry := s.step(); !slices.Equal(entry, all) {
			t.Fatalf("the entry has %d of %d commands, or they were reordered", len(entry), len(all))
		}
	}
}

func TestAbandonedProposalsAreNotSent(t *testing.T) {
	s := newSimulation()
	first, second := s.propose(command.Origin{App: 16}, 1), s.propose(command.Origin{App: 16}, 1)
	first.abandoned.Store(true)
	if entry, abandoned, _ := s.next(s.now); !slices.Equal(entry, []*Proposal{second}) || !slices.Equal(abandoned, []*Proposal{first}) {
		t.Errorf("sent %d proposals and dropped %d, want 1 and 1", len(entry), len(abandoned))
	}
}

func TestHeavyOriginsAreThrottledOnlyUnderCongestionAndContention(t *testing.T) {
	heavy := command.Origin{App: 17, User: entity.ID{1}}
	tests := []struct {
		name string
		// duration of the test's first command, which is expensive, as a multiple of its expected
		// duration
		slowdown time.Duration
		other    command.Origin // client that competes by sending a cheap command; zero if there is none
		next     command.Origin // client whose command is checked for throttling
		// time between the completion of the test's first command and the sending of the next
		// command
		idle time.Duration
		want bool
	}{
		{name: "another application", slowdown: 4, other: command.Origin{App: 16}, next: heavy, want: true},
		{name: "another user", slowdown: 4, other: command.Origin{App: 17}, next: heavy, want: true},
		{name: "new user of a heavy application", slowdown: 4, other: command.Origin{App: 16}, next: command.Origin{App: 17}, want: true},
		{name: "light application", slowdown: 4, other: heavy, next: command.Origin{App: 16}},
		{name: "no congestion", slowdown: 1, other: command.Origin{App: 16}, next: heavy},
		{name: "no contention", slowdown: 4, next: heavy},
		{name: "later", slowdown: 4, other: command.Origin{App: 16}, next: heavy, idle: congestionTime},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := newSimulation()
			s.propose(heavy, 0)
			entry, _, _ := s.next(s.now)
			sent := s.now
			s.now = sent.Add(tt.slowdown * time.Duration(command.DefaultBudget))
			s.finish(entry, []command.Outcome{{Work: command.DefaultBudget}}, sent, s.now)
			s.now = s.now.Add(tt.idle)
			if tt.other != (command.Origin{}) {
				s.wait(s.propose(tt.other, work.Microsecond))
			}
			p := s.propose(tt.next, work.Microsecond)
			p.data = command.AppendCommand(nil, &command.Command{Budget: command.DefaultBudget, Idempotent: &command.Idempotent{}, Op: command.DeleteEntity{}})
			throttled := false
			for !throttled && s.done[p].IsZero() && s.now.Sub(p.enqueuedAt) < idleTime/2 {
				s.step()
				throttled = p.throttled
			}
			if throttled != tt.want {
				t.Errorf("throttled = %t, want %t", throttled, tt.want)
			}
		})
	}
}

func TestOutcomeDoesNotKeepSharedEntry(t *testing.T) {
	entry := make([]byte, 1<<20)
	out := command.Outcome{Entities: []entity.Entity{{JSON: entry[:100]}}}
	detach(&out, 200, len(entry))
	if got := out.Entities[0].JSON; len(got) != 100 || &got[0] == &entry[0] {
		t.Error("the entity was not copied")
	}
}

func TestOrganizationCannotRotateApplications(t *testing.T) {
	const victim, cost = entity.FirstApp, 250 * work.Millisecond
	s := newSimulation()
	s.organization = func(app entity.AppID) entity.ID { return entity.ID{byte(min(app, victim+1))} }
	for i := range entity.AppID(100) {
		s.propose(command.Origin{App: victim + 1 + i}, cost)
	}
	// One command exceeds lightUsage, and one shares the entry of the victim. Replication adds less
	// than a third one.
	if wait := s.wait(s.propose(command.Origin{App: victim}, work.Microsecond)); wait > time.Duration(lightUsage+3*cost) {
		t.Errorf("the other organization waited for %s", wait)
	}
}

// partitions returns the schedulers of a node that has one permit. Applications 16 and 17 belong to
// organizations of their own, and all other applications to a third one.
func partitions(n int) []*scheduler {
	permits, list := NewPermits(1), make([]*scheduler, n)
	for i := range list {
		list[i] = newScheduler(256, 1<<20, func(app entity.AppID) entity.ID { return entity.ID{byte(min(app, 18))} }, permits)
	}
	return list
}

// largeProposal returns a proposal that is known to need a permit.
func largeProposal(app entity.AppID) *Proposal {
	return &Proposal{origin: command.Origin{App: app}, minimum: 2 * work.Large}
}

func TestLargeCommandsWaitBeforeTheyAreProposed(t *testing.T) {
	list, now := partitions(2), time.Unix(1e9, 0)
	holder, other := list[0], list[1]
	holder.submit(largeProposal(18))
	held, _, _ := holder.next(now)
	if len(held) != 1 || held[0].tentative {
		t.Fatal("the first large command did not get the permit")
	}

	// The cost of the first command of a client is unknown, so it is tried with a low limit.
	surprise := &Proposal{origin: command.Origin{App: 19}}
	other.submit(surprise)
	entry, _, _ := other.next(now)
	outcomes := []command.Outcome{{Throttled: true}}
	if other.finish(entry, outcomes, now, now); !surprise.tentative || !outcomes[0].Deferred {
		t.Fatal("a command without a permit was not throttled and queued again")
	}
	if entry, _, delay := other.next(now); len(entry) != 0 || delay <= 0 {
		t.Fatalf("got %d commands and the delay %v; want the large command to wait", len(entry), delay)
	}

	cheap := &Proposal{origin: command.Origin{App: 16}}
	other.submit(cheap)
	if entry, _, _ = other.next(now); !slices.Equal(entry, []*Proposal{cheap}) {
		t.Fatal("the waiting command blocks a cheap one")
	}
	other.finish(entry, make([]command.Outcome, 1), now, now)

	holder.finish(held, nil, now, now) // An entry that fails also returns its permit.
	if len(other.ready) != 1 {
		t.Error("the waiting partition was not woken")
	}
	if entry, _, _ = other.next(now); !slices.Equal(entry, []*Proposal{surprise}) || surprise.tentative {
		t.Error("the large command was not proposed with its whole budget")
	}
}

func TestPermitGoesToTheLightestOrganization(t *testing.T) {
	list, now := partitions(9), time.Unix(1e9, 0)
	var held []*Proposal
	for i, s := range list[:8] {
		s.submit(largeProposal(entity.AppID(18 + i)))
		if entry, _, _ := s.next(now); i == 0 {
			held = entry
		}
	}
	list[0].finish(held, []command.Outcome{{Work: command.DefaultBudget}}, now, now)
	for _, s := range list[1:8] { // The other partitions now see the work of the organization.
		if entry, _, _ := s.next(now); len(entry) > 0 {
			list[0], held = s, entry
		}
	}
	list[8].submit(largeProposal(16))
	list[8].next(now)
	list[0].finish(held, []command.Outcome{{Work: command.DefaultBudget}}, now, now)
	if entry, _, _ := list[8].next(now); len(entry) != 1 {
		t.Error("an idle organization waits behind one that has large commands in every partition")
	}
}

func TestPermitOfAStalledPartitionExpires(t *testing.T) {
	list, now := partitions(2), time.Unix(1e9, 0)
	for i, s := range list {
		s.submit(largeProposal(entity.AppID(16 + i)))
	}
	list[0].next(now)
	early, _, delay := list[1].next(now.Add(permitLease - time.Millisecond))
	if entry, _, _ := list[1].next(now.Add(permitLease)); len(early) != 0 || delay != time.Millisecond || len(entry) != 1 {
		t.Errorf("got %d commands and the delay %v before the expiry, and %d commands after it", len(early), delay, len(entry))
	}
}

// TestHoldingAPermitIsCharged lets one organization send large commands that do no work, such as
// writes with a wrong precondition, but take long to replicate.
func TestHoldingAPermitIsCharged(t *testing.T) {
	list, now := partitions(4), time.Unix(1e9, 0)
	victim, turns := list[3], 0
	victim.permits.organizations(now)
	victim.permits.record(entity.ID{16}, 100*work.Millisecond)
	for i, s := range list[:3] {
		for range 20 {
			s.submit(largeProposal(entity.AppID(18 + i)))
		}
	}
	victim.submit(largeProposal(16))
	for ; victim.len() > 0; turns++ {
		var holder *scheduler
		var held []*Proposal
		for _, s := range list {
			if entry, _, _ := s.next(now); len(entry) > 0 {
				holder, held = s, entry
			}
		}
		sent := now
		now = now.Add(50 * time.Millisecond)
		holder.finish(held, make([]command.Outcome, len(held)), sent, now)
	}
	if turns > 5 {
		t.Errorf("the victim got the permit in turn %d", turns)
	}
}

func TestSmallCommandAfterALargeOneDoesNotDependOnAPermit(t *testing.T) {
	list, now := partitions(2), time.Unix(1e9, 0)
	s, origin := list[1], command.Origin{App: 16}
	s.submit(largeProposal(origin.App))
	entry, _, _ := s.next(now)
	s.finish(entry, []command.Outcome{{Work: command.DefaultBudget}}, now, now)
	list[0].submit(largeProposal(18))
	list[0].next(now)
	s.submit(&Proposal{origin: origin, enqueuedAt: now})
	if entry, _, _ := s.next(now.Add(maxPresumedWait)); len(entry) != 1 || !entry[0].tentative {
		t.Error("the command was not tried without a permit")
	}
}

// TestSourcesOfAnApplicationAreSeparate lets one network queue expensive commands, as a guest or
// with many accounts, while another guest signs in.
func TestSourcesOfAnApplicationAreSeparate(t *testing.T) {
	const cost = 250 * work.Millisecond
	for name, user := range map[string]func(i int) entity.ID{
		"guest":    func(int) entity.ID { return entity.ID{} },
		"accounts": func(i int) entity.ID { return entity.ID{1, byte(i)} },
	} {
		s := newSimulation()
		for i := range 100 {
			s.propose(command.Origin{App: 16, Source: 1, User: user(i)}, cost)
		}
		// The source is served until it exceeds lightUsage, and one command can share the entry.
		if wait := s.wait(s.propose(command.Origin{App: 16, Source: 2}, work.Microsecond)); wait > time.Duration(lightUsage+3*cost) {
			t.Errorf("%s: the other source waited for %s", name, wait)
		}
	}
}

func TestHeavySourceLeavesASharedCall(t *testing.T) {
	s, heavy := newSimulation(), command.Origin{App: 16, Source: 1}
	s.wait(s.propose(heavy, command.DefaultBudget))
	shared, light := s.propose(heavy, 0), s.propose(command.Origin{App: 16, Source: 2}, 0)
	s.propose(heavy, 0)
	shared.shared, light.shared = true, true
	if _, dropped, _ := s.next(s.now.Add(2 * maxSharedWait)); !slices.Equal(dropped, []*Proposal{shared}) {
		t.Errorf("%d commands were dropped; want only the shared command of the heavy source", len(dropped))
	}
}

// TestThrottlingSparesOtherSources keeps an application heavy through one source. The recovery of
// an account can be expensive because of its holder, so other sources must not be throttled for
// long.
func TestThrottlingSparesOtherSources(t *testing.T) {
	s, data := newSimulation(), command.AppendCommand(nil, &command.Command{App: 16, Budget: command.DefaultBudget, Op: command.UpdateEntity{}})
	s.congestedUntil = s.now.Add(time.Hour)
	isThrottled := func(source uint32) bool {
		p := s.propose(command.Origin{App: 16, Source: source}, command.DefaultBudget)
		for p.data = data; s.done[p].IsZero(); s.step() {
			s.propose(command.Origin{App: 17}, work.Microsecond)
		}
		return p.throttled
	}
	if isThrottled(1) || !isThrottled(1) {
		t.Fatal("want only the second expensive command of a source to be throttled")
	}
	if isThrottled(2) {
		t.Error("the first command of another source was throttled")
	}
	for start := s.now; isThrottled(2); isThrottled(1) {
		if s.now.Sub(start) > throttleTime+time.Second {
			t.Fatal("a source stays throttled")
		}
	}
}

// adversary is a strategy with which one network floods a partition.
type adversary struct {
	apps, users int          // numbers of applications and accounts that it rotates
	costs       []work.Units // costs that it chooses from at random, so that estimates are wrong
	bytes       int          // size of each command
	members     int          // number of object members in each command
	// burdens specifies whether the adversary also sends expensive commands as a guest of the victim's
	// application, which are charged to the victim's organization.
	burdens    bool
	hogsPermit bool // whether it also sends large commands to another partition
}

// TestNoStrategyStarvesALightClient floods a partition with every combination of strategies. A
// client that writes rarely must be served promptly, whatever its own commands cost.
func TestNoStrategyStarvesALightClient(t *testing.T) {
	const ms = work.Millisecond
	for _, costs := range [][]work.Units{{4 * ms}, {ms / 10, 23 * ms}, {ms / 10, 8 * ms, 250 * ms}, {ms / 100}} {
		for i := range 32 {
			a := adversary{burdens: i>>4 == 1, members: i & 1 * command.MaxMembers, apps: 1 + i&1*99, users: 1 + i>>1&1*1000, costs: costs, hogsPermit: i>>2&1 == 1}
			if costs[0] == ms/100 {
				a.bytes = 1 << 20
			}
			victim := command.Origin{App: 16, Source: 2}
			if i>>3&1 == 1 { // The victim is a guest of the attacked application.
				if victim.App = 18; a.apps > 1 {
					continue
				}
			}
			t.Run(fmt.Sprintf("%v/%v", a, victim.App), func(t *testing.T) { a.attack(t, victim) })
		}
	}
}

func (a adversary) attack(t *testing.T, victim command.Origin) {
	const limit = 4 * time.Second // one cooldown, and a few commands that use their whole budget
	list, rng, data := partitions(2), rand.New(rand.NewPCG(1, 2)), make([]byte, a.bytes)
	s, other := newSimulation(), list[1]
	s.scheduler = list[0]
	var held []*Proposal
	var heldSince time.Time
	var burden *Proposal
	step := func() {
		for s.len() < 100 {
			user := rng.IntN(a.users)
			origin := command.Origin{App: entity.AppID(18 + rng.IntN(a.apps)), Source: 1, User: entity.ID{1, byte(user), byte(user >> 8)}}
			p := s.propose(origin, a.costs[rng.IntN(len(a.costs))])
			p.data, p.members = data, a.members
		}
		if a.burdens && (burden == nil || !s.done[burden].IsZero()) {
			burden = s.propose(command.Origin{App: victim.App, Source: 1}, 42*work.Millisecond)
		}
		if held != nil && s.now.Sub(heldSince) > time.Duration(command.DefaultBudget) {
			other.finish(held, []command.Outcome{{Work: command.DefaultBudget}}, heldSince, s.now)
			held = nil
		}
		if a.hogsPermit && held == nil {
			if other.len() == 0 {
				other.submit(largeProposal(18))
			}
			held, _, _ = other.next(s.now)
			heldSince = s.now
		}
		s.step()
	}
	for i := range a.users { // Make every account known for cheap commands.
		origin := command.Origin{App: 18, Source: 1, User: entity.ID{1, byte(i), byte(i >> 8)}}
		s.origins[origin] = s.origins[origin].add(work.Millisecond)
	}
	s.decayedAt = s.now
	for _, cost := range []work.Units{work.Microsecond, 8 * work.Millisecond, work.Microsecond, 100 * work.Millisecond, work.Microsecond} {
		for start := s.now; s.now.Sub(start) < time.Second/2; {
			step()
		}
		for p := s.propose(victim, cost); s.done[p].IsZero(); step() {
			if s.now.Sub(p.enqueuedAt) > limit {
				t.Fatalf("a command that costs %v was not applied within %v", time.Duration(cost), limit)
			}
		}
	}
}

// TestAllWorkOfAnOrganizationIsCharged lets an organization queue commands in 100 applications.
// None of the commands does much work by itself.
func TestAllWorkOfAnOrganizationIsCharged(t *testing.T) {
	for name, bytes := range map[string]int{"cheap commands": 0, "large commands without work": 500 << 10} {
		s, data, cost := newSimulation(), make([]byte, bytes), 4*work.Millisecond
		if s.scheduler = partitions(1)[0]; bytes > 0 {
			cost = work.Microsecond
		}
		for i := range 1000 {
			s.propose(command.Origin{App: entity.AppID(18 + i%100)}, cost).data = data
		}
		if wait := s.wait(s.propose(command.Origin{App: 16}, work.Microsecond)); wait > 2*time.Duration(lightUsage) {
			t.Errorf("%s: the other organization waited for %s", name, wait)
		}
	}
}

func TestAwaitedPermitIsUsedDespiteACooldown(t *testing.T) {
	list, now := partitions(2), time.Unix(1e9, 0)
	s, large := list[1], largeProposal(16)
	list[0].submit(largeProposal(18))
	held, _, _ := list[0].next(now)
	s.expensive.at = now.Add(maxCooldown)
	s.submit(large)
	s.next(now)
	list[0].finish(held, nil, now, now)
	s.submit(&Proposal{origin: command.Origin{App: 18}})
	if entry, _, _ := s.next(now); !slices.Equal(entry, []*Proposal{large}) {
		t.Error("the permit was used for a cheap command")
	}
}

func TestPermitIsUsedByTheOrganizationThatWonIt(t *testing.T) {
	list, now := partitions(2), time.Unix(1e9, 0)
	list[0].submit(largeProposal(18))
	held, _, _ := list[0].next(now)
	s, heavy, light := list[1], largeProposal(19), largeProposal(16)
	for _, p := range []*Proposal{heavy, light} {
		p.enqueuedAt = now
		s.submit(p)
	}
	s.next(now)
	list[0].finish(held, []command.Outcome{{Work: command.DefaultBudget}}, now, now)
	if entry, _, _ := s.next(now); len(entry) == 0 || entry[0] != light {
		t.Error("the organization that had just held a permit went first")
	}
}
