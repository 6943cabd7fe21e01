package validation

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// counters is a fake state machine in which each entity is a single number. A command.When
// increments the number, and a command.UpdateEntity resets it to zero.
type counters struct {
	mu       sync.Mutex
	values   map[entity.ID]int
	attempts int
}

func (c *counters) apply(cmd command.Command) (out command.Outcome) {
	const schema = `{"type":"object"}`
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attempts++
	next := map[entity.ID]int{}
	for _, one := range cmd.Op.(command.Batch).Ops {
		var id entity.ID
		if when, ok := one.(command.When); ok {
			id = when.Op.(command.UpdateEntity).Target.ID
			next[id] = c.values[id] + 1
		} else {
			id = one.(command.UpdateEntity).Target.ID
			next[id] = 0
		}
		json := fmt.Appendf(nil, `{"n":%d,"id":%d}`, next[id], id[0])
		if cmd.Validated == nil || !slices.Contains(cmd.Validated.Results, command.ValidationResult{Sum: command.ValidationSum(schema, json)}) {
			out.Unvalidated = append(out.Unvalidated, command.Unvalidated{Collection: "items", Schema: schema, JSON: json})
		}
	}
	for id, n := range next {
		if len(out.Unvalidated) == 0 {
			c.values[id] = n
		}
	}
	return out
}

// simulatedNode forwards commands to the state machine with a simulated latency in each direction.
type simulatedNode struct {
	*counters
	latency time.Duration
}

func (n simulatedNode) Propose(_ context.Context, _ entity.AppID, cmd command.Command) (command.Outcome, error) {
	time.Sleep(n.latency)
	defer time.Sleep(n.latency)
	return n.apply(cmd), nil
}

func increment(ids ...byte) (batch command.Batch) {
	for _, id := range ids {
		update := command.UpdateEntity{Target: command.Target{ID: entity.ID{id}}}
		batch.Ops = append(batch.Ops, command.When{Op: update, Add: []command.Addend{{Property: "n"}}})
	}
	return batch
}

func peers(n int) func() []string { return func() []string { return make([]string, n) } }

// TestContendedWritesSucceed verifies that concurrent writes to the same entities all succeed
// within their simulated deadlines. Writes sent through a follower must succeed too, even though
// the leader can complete another write during each of the follower's attempts. The number of
// attempts per write must not grow if replication is slow.
func TestContendedWritesSucceed(t *testing.T) {
	const ms = time.Millisecond
	for name, latencies := range map[string][]time.Duration{
		"one node":       {ms},
		"three nodes":    {ms, 3 * ms / 2, 3 * ms / 2},
		"slow followers": {ms, 2 * ms, 5 * ms / 2},
		"slow node":      {150 * ms},
		"slow cluster":   {40 * ms, 60 * ms, 60 * ms},
	} {
		synctest.Test(t, func(t *testing.T) {
			state := &counters{values: map[entity.ID]int{}}
			var nodes []*Proposer
			for _, latency := range latencies {
				nodes = append(nodes, NewProposer(simulatedNode{state, latency}, NewValidator(DefaultConfig(), nil), peers(len(latencies)-1)))
			}
			end := time.Now().Add(6000 * latencies[0])
			var clients sync.WaitGroup
			for i := range 64 {
				clients.Go(func() {
					for time.Now().Before(end) {
						ctx, cancel := context.WithTimeout(t.Context(), 5000*latencies[0])
						// Some commands update the same two entities in opposite orders, to check
						// for deadlocks.
						_, err := cluster.Do(ctx, nodes[i%len(nodes)], command.Unrestricted(), 1, increment([][]byte{{1}, {1, 2}, {2, 1}, {1}}[i%4]...))
						if cancel(); err != nil {
							t.Errorf("%s: client %d: %v", name, i, err)
							return
						}
					}
				})
			}
			clients.Wait()
			time.Sleep(time.Second) // Let the last pause end.
			writes := state.values[entity.ID{1}]
			if t.Logf("%s: %d writes, %d attempts", name, writes, state.attempts); state.attempts > 8*writes {
				t.Errorf("%s: too many attempts", name)
			}
			for _, p := range nodes {
				if n := p.locks.table.Len(); n != 0 {
					t.Errorf("%s: %d locks remain", name, n)
				}
			}
		})
	}
}

func TestOverwritesAreNotSerializedAfterConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := &counters{values: map[entity.ID]int{}}
		p := NewProposer(simulatedNode{state, time.Millisecond}, NewValidator(DefaultConfig(), nil), peers(0))
		held, _ := p.locks.acquire(t.Context(), 1, increment(1))
		start := time.Now()
		var clients sync.WaitGroup
		for range 20 {
			clients.Go(func() {
				p.Propose(t.Context(), 1, command.Command{Op: command.Batch{Ops: []command.Op{increment(1).Ops[0].(command.When).Op}}})
			})
		}
		if synctest.Wait(); state.attempts != 0 {
			t.Error("a write overtook the owner of the lock")
		}
		held.release()
		if clients.Wait(); time.Since(start) != 4*time.Millisecond {
			t.Errorf("the writes took %v of simulated time, want two attempts", time.Since(start))
		}
	})
}

func TestClientsAlternateAtALock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := newEntityLocks(peers(0))
		first, _ := locks.acquire(t.Context(), 1, increment(1))
		order := make(chan byte, 5)
		for _, client := range []byte{1, 1, 1, 1, 2} {
			go func() {
				held, _ := locks.acquire(from(t.Context(), client), 1, increment(1))
				order <- client
				held.release()
			}()
			synctest.Wait()
		}
		first.release()
		if got := [...]byte{<-order, <-order, <-order, <-order, <-order}; got != [...]byte{1, 2, 1, 1, 1} {
			t.Errorf("clients were served in the order %v", got)
		}
	})
}

func TestLockWaitEndsWithContextOrLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locks := newEntityLocks(peers(0))
		slow, _ := locks.acquire(t.Context(), 1, increment(2))
		ctx, cancel := context.WithTimeout(t.Context(), lockLease/2)
		defer cancel()
		if _, err := locks.acquire(ctx, 1, increment(1, 2)); !fault.Is(err, fault.Overloaded) {
			t.Errorf("got %v", err)
		}
		next, err := locks.acquire(t.Context(), 1, increment(1, 2))
		slow.release()
		next.release()
		if synctest.Wait(); err != nil || locks.table.Len() != 0 {
			t.Errorf("error %v, %d locks remain", err, locks.table.Len())
		}
	})
}
