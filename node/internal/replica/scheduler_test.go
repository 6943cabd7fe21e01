package replica

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	victimApp   = entity.FirstApp // has an organization of its own
	attackerApp = victimApp + 1   // shares an organization with all higher IDs
	smallWork   = 100 * work.Microsecond
	fullWork    = command.DefaultBudget
)

// simulatedRaft applies entries on the clock of a synctest bubble. Replication takes 1 ms and 8 ns
// for each byte, and a unit of work takes 1 ns. The Time of a command specifies its work.
type simulatedRaft struct {
	slot chan struct{} // see [Config.LargeApplies]
	// These fields describe a follower that needs 50% more time than the leader.
	followerDone time.Time
	maxLag       atomic.Int64
}

func (r *simulatedRaft) Apply(entry []byte, _ time.Duration) raft.ApplyFuture {
	cmds, err := command.DecodeEntry(entry)
	if err != nil {
		panic(err)
	}
	outcomes, done := make([]command.Outcome, len(cmds)), make(chan struct{})
	var used, largest work.Units
	for i := range cmds {
		slice, limit, needed := command.Slice(fullWork), fullWork, work.Units(cmds[i].Time)
		if cmds[i].Throttled {
			slice, limit = command.ThrottledSlice(fullWork), command.ThrottledWork(fullWork)
		}
		outcomes[i] = command.Outcome{Work: min(needed, limit), Throttled: needed > limit}
		if used >= slice {
			outcomes[i] = command.Outcome{Deferred: true}
		}
		used, largest = used+outcomes[i].Work, max(largest, outcomes[i].Work)
	}
	lag := max(0, time.Until(r.followerDone)) + time.Duration(used)*3/2
	r.followerDone = time.Now().Add(lag)
	r.maxLag.Store(max(r.maxLag.Load(), int64(lag)))
	go func() {
		defer close(done)
		<-time.After(time.Millisecond + 8*time.Duration(len(entry)))
		if largest > work.Large {
			r.slot <- struct{}{}
			defer func() { <-r.slot }()
		}
		<-time.After(time.Duration(used))
	}()
	return &fakeFuture{wait: done, outcomes: outcomes}
}

// simulatedNode returns the queues of a node that has one slot for large applies.
func simulatedNode(t *testing.T, partitions int) []*queue {
	t.Cleanup(func() { <-time.After(time.Minute) }) // Let the last entries finish.
	permits, slot := NewPermits(1), make(chan struct{}, 1)
	queues := make([]*queue, partitions)
	for i := range queues {
		queues[i] = testQueue(&simulatedRaft{slot: slot}, func(c *Config) {
			c.Permits = permits
			c.Organization = func(app entity.AppID) entity.ID { return entity.ID{byte(min(app, attackerApp))} }
		})
		t.Cleanup(queues[i].close)
	}
	return queues
}

func simulatedCommand(origin command.Origin, cost work.Units, size int) []byte {
	return command.AppendCommand(nil, &command.Command{
		Protocol: protocol.Newest, Budget: fullWork, Time: int64(cost), App: origin.App, Source: origin.Source,
		By: command.Caller{SubjectToRules: true, User: origin.User},
		Op: command.CreateEntities{Items: []command.NewEntity{{JSON: make([]byte, size)}}},
	})
}

// flood describes 100 connections of one organization that write continuously.
type flood struct {
	partitions, apps, sources, users int          // numbers that it rotates; 0 means 1
	costs                            []work.Units // work of successive commands
	size                             int          // size of each command, in bytes
	duration                         time.Duration
	sameApp                          bool // whether the victim uses the flooded application
}

// run returns the number of commands that were applied until ctx was canceled.
func (f flood) run(ctx context.Context, queues []*queue) int64 {
	var sent, applied atomic.Int64
	var connections sync.WaitGroup
	for c := range 100 {
		connections.Go(func() {
			for ctx.Err() == nil {
				i := int(sent.Add(1))
				user := i % cmp.Or(f.users, 1)
				origin := command.Origin{
					App: attackerApp + entity.AppID(i%cmp.Or(f.apps, 1)), Source: uint32(2 + i%cmp.Or(f.sources, 1)),
					User: entity.ID{1, byte(user), byte(user >> 8)},
				}
				out, err := queues[c%len(queues)].propose(ctx, simulatedCommand(origin, f.costs[i%len(f.costs)], f.size))
				if err != nil || out.Throttled {
					<-time.After(2 * time.Second)
				} else {
					applied.Add(1)
				}
			}
		})
	}
	connections.Wait()
	return applied.Load()
}

// TestFloodsOnlySlowOtherClients checks that writes and follower reads stay within their timeouts.
// All times are simulated. With -v, it prints the measurements.
func TestFloodsOnlySlowOtherClients(t *testing.T) {
	const limit = 4 * time.Second
	large, mixed := []work.Units{fullWork}, []work.Units{smallWork, 8 * work.Millisecond, fullWork}
	for name, f := range map[string]flood{
		"large":         {costs: large},
		"mixed":         {costs: mixed, users: 1000},
		"medium":        {costs: []work.Units{4 * work.Millisecond}},
		"bytes":         {costs: []work.Units{work.Microsecond}, size: 600 << 10, duration: 2 * time.Second},
		"applications":  {costs: large, apps: 100},
		"sources":       {costs: large, sources: 30},
		"guest":         {costs: large, sameApp: true},
		"accounts":      {costs: mixed, users: 1000, sameApp: true},
		"8 partitions":  {costs: large, apps: 100, partitions: 8},
		"32 partitions": {costs: large, apps: 100, partitions: 32},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				queues, victim := simulatedNode(t, cmp.Or(f.partitions, 1)), command.Origin{App: victimApp, Source: 1}
				if f.sameApp {
					victim.App = attackerApp
				}
				ctx, cancel := context.WithTimeout(t.Context(), cmp.Or(f.duration, 30*time.Second))
				defer cancel()
				applied := make(chan int64, 1)
				go func() { applied <- f.run(ctx, queues) }()
				longest := map[work.Units]time.Duration{}
				for i := 1; ctx.Err() == nil; i++ {
					<-time.After(100 * time.Millisecond)
					start, cost := time.Now(), smallWork
					if i%10 == 0 {
						cost = 100 * work.Millisecond
					}
					if out, err := queues[0].propose(t.Context(), simulatedCommand(victim, cost, 0)); err != nil || out.Throttled {
						t.Errorf("write %d: throttled: %t, error: %v", i, out.Throttled, err)
					}
					longest[cost] = max(longest[cost], time.Since(start).Round(time.Millisecond))
				}
				small, large, n := longest[smallWork], longest[100*work.Millisecond], <-applied
				lag := time.Duration(queues[0].raft.(*simulatedRaft).maxLag.Load()).Round(time.Millisecond)
				t.Logf("small write %v, large write %v, follower lag %v, %d commands of the flood", small, large, lag, n)
				isPaced := slices.Max(f.costs) >= expensiveWork
				if max(small, large) > limit || isPaced && lag > limit || n < 10 {
					t.Errorf("want at most %v, and at least 10 commands", limit)
				}
			})
		})
	}
}

func TestSchedulerKeepsAnUncontendedPartitionBusy(t *testing.T) {
	for name, f := range map[string]flood{
		"large": {costs: []work.Units{50 * work.Millisecond}},
		"small": {costs: []work.Units{smallWork}, apps: 3, sources: 50, users: 1000},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			used := f.costs[0] * work.Units(f.run(ctx, simulatedNode(t, 1)))
			t.Logf("%s: %v of work in one second", name, time.Duration(used))
			if used < 600*work.Millisecond {
				t.Error("want at least 600ms")
			}
		})
	}
}

// TestImportSharesThePartition runs an import while two other clients write: one of the same
// application, and one of another organization.
func TestImportSharesThePartition(t *testing.T) {
	for _, c := range []struct {
		interval        time.Duration
		imported, small int64 // minimum numbers of commands in 8 s
	}{{time.Millisecond, 50, 1000}, {4 * time.Second, 120, 2}} {
		synctest.Test(t, func(t *testing.T) {
			queues := simulatedNode(t, 1)
			ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
			defer cancel()
			for _, app := range []entity.AppID{victimApp, attackerApp} {
				go func() {
					var n int64
					for ; ctx.Err() == nil; <-time.After(c.interval) {
						if _, err := queues[0].propose(ctx, simulatedCommand(command.Origin{App: app, Source: 1}, smallWork, 0)); err == nil {
							n++
						}
					}
					if n < c.small {
						t.Errorf("%+v: application %d has applied %d small commands", c, app, n)
					}
				}()
			}
			if n := (flood{costs: []work.Units{50 * work.Millisecond}}).run(ctx, queues); n < c.imported {
				t.Errorf("%+v: the import has applied %d commands", c, n)
			}
		})
	}
}

func TestBusySourceLeavesASharedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, start := simulatedNode(t, 1)[0], time.Now()
		var call []*Proposal
		for i := range uint32(101) {
			p, err := q.enqueue(simulatedCommand(command.Origin{App: victimApp, Source: 1 + i/100}, fullWork, 0), true, nil)
			if err != nil {
				t.Fatal(err)
			}
			call = append(call, p)
		}
		for i, p := range call {
			if out, err := p.Wait(t.Context()); err != nil || i >= 99 && out.Throttled != (i == 99) {
				t.Errorf("command %d: throttled: %t, error: %v", i, out.Throttled, err)
			}
		}
		t.Logf("the call took %v", time.Since(start))
	})
}

func TestPermitsAreSeparateAndExpire(t *testing.T) {
	permits, now := NewPermits(1), time.Now()
	org, stalled, other := entity.ID{1}, &scheduler{}, &scheduler{}
	if !permits.acquire(org, stalled, now) || permits.acquire(org, other, now) || !permits.acquire(entity.ID{2}, other, now) {
		t.Error("want one permit for each organization")
	}
	if !permits.acquire(org, other, now.Add(permitLease+1)) {
		t.Error("the permit of a stalled partition did not expire")
	}
}

func TestIdleSchedulerKeepsNoState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		queues := simulatedNode(t, 4)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		flood{costs: []work.Units{smallWork, fullWork}, apps: 7, users: 100}.run(ctx, queues)
		synctest.Wait()
		for _, q := range queues {
			s := q.scheduler
			s.next(time.Now().Add(time.Hour))
			if len(s.flows)+len(s.permits.requests)+s.root.backlogged != 0 || q.outstanding.Load() != 0 {
				t.Errorf("%d flows, %d permits and %d commands remain", len(s.flows), len(s.permits.requests), q.outstanding.Load())
			}
		}
	})
}
