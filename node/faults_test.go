package node_test

import (
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

var faultSeed = flag.Uint64("seed", 0, "seed of the schedule of faults; 0 chooses a random one")

// The limits of the failover time follow from Raft's timers, which fire after a random time between
// one and two election timeouts.
const (
	// electionTimeout repeats the production value, so that the test fails if that value grows.
	electionTimeout = 450 * time.Millisecond
	// electionLimit bounds a failover that needs one term. A follower notices the failure within
	// three timeouts, and rejects candidates until then. If its own log is too short to win, the
	// other follower tries again within two more. The rest is for the client's retry and for round
	// trips.
	electionLimit = 5*electionTimeout + 200*time.Millisecond
	// splitVoteDelay is added for each further term, up to maxSplitVotes. A vote splits only if two
	// timers fire within a few round trips.
	splitVoteDelay = 2 * electionTimeout
	maxSplitVotes  = 3
	// medianLimit bounds the median of at least medianSamples failovers that need only an election.
	medianLimit   = 3 * electionTimeout
	medianSamples = 15
	// linkDetection is the time in which a node calls a peer, notices that the peer has not
	// responded for three seconds, and starts to reject its heartbeats.
	linkDetection = 4 * time.Second
	// recoveryLimit bounds the time from the repair of a fault until all nodes serve all
	// partitions.
	recoveryLimit = 10 * time.Second
)

// faultKind is a fault that TestRandomFaults injects.
type faultKind struct {
	name string
	// inject starts the fault. The victim leads a partition, and peer is another node.
	inject func(r *faultRun, victim, peer int)
	// failover limits the time until the nodes other than the victim serve all partitions. If it is
	// zero, the fault may make a node unavailable until it is repaired.
	failover time.Duration
}

var faultKinds = []faultKind{
	{"process crash", func(r *faultRun, victim, _ int) { r.crash(100, victim) }, electionLimit},
	{"power loss", func(r *faultRun, victim, _ int) {
		r.network.Cut(simtest.Isolation(r.machines[victim].ip)...)
		r.crash(50*r.rng.IntN(2), victim)
	}, electionLimit},
	{"power loss of all nodes", func(r *faultRun, _, _ int) { r.crash(0, r.rng.Perm(len(r.nodes))...) }, 0},
	{"isolation", func(r *faultRun, victim, _ int) {
		r.network.Cut(simtest.Isolation(r.machines[victim].ip)...)
	}, electionLimit},
	{"one link", func(r *faultRun, victim, peer int) {
		r.network.Cut(simtest.Link(r.machines[victim].ip, r.machines[peer].ip)...)
	}, 0},
	{"one direction", func(r *faultRun, victim, peer int) {
		r.network.Cut(simtest.Link(r.machines[victim].ip, r.machines[peer].ip)[r.rng.IntN(2)])
	}, 0},
	{"cluster port", func(r *faultRun, victim, _ int) {
		r.network.Cut(simtest.Cut{To: r.machines[victim].ip, Port: clusterPort})
	}, linkDetection + electionLimit},
	{"gossip port", func(r *faultRun, victim, _ int) {
		r.network.Cut(simtest.Cut{To: r.machines[victim].ip, Port: gossipPort})
	}, electionTimeout},
}

// TestRandomFaults injects every kind of fault, in random order, into three nodes that serve
// clients and run a background task. It checks the failover and recovery times, that the history is
// linearizable, that each write and task step is applied once, and that the replicas are identical.
func TestRandomFaults(t *testing.T) {
	t.Parallel()
	seed := *faultSeed
	if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("to repeat this schedule: go test %s./node -run TestRandomFaults -count 20 -seed %d", testscale.Pick("", "-tags e2e "), seed)
	simtest.Run(t, func(t *testing.T) {
		r := &faultRun{rng: rand.New(rand.NewPCG(seed, 0))}
		r.workload = startWorkload(newCluster(t, 3, func(_ int, cfg *node.Config) {
			cfg.Partitions = testscale.Pick(1, node.DefaultConfig("").Partitions)
			cfg.MarkerLogBytes, cfg.TrailingEntries = 8<<10, 8 // Make lagging nodes need snapshots.
		}), 400*time.Millisecond)
		for range testscale.Pick(1, 8) {
			for _, i := range r.rng.Perm(len(faultKinds)) {
				if r.run(faultKinds[i]); t.Failed() {
					return
				}
			}
		}
		r.finish()
		slices.Sort(r.elections)
		if n := len(r.elections); n >= medianSamples && r.elections[n/2] > medianLimit {
			t.Errorf("the median failover time exceeds %v: %v", medianLimit, r.elections)
		}
	})
}

// faultRun is the state of TestRandomFaults.
type faultRun struct {
	*workload
	rng       *rand.Rand
	elections []time.Duration // failover times of the faults whose limit is electionLimit
}

// run injects one fault and repairs it.
func (r *faultRun) run(kind faultKind) {
	time.Sleep(r.upTo(time.Second))
	p := entity.Partition(r.rng.IntN(len(r.apps)))
	victim := r.leaderOf(p)
	peer := (victim + 1 + r.rng.IntN(2)) % 3
	duration := r.upTo(testscale.Pick(4*time.Second, 20*time.Second))
	r.t.Logf("%s: %s for %v; node %d leads partition %d, and its peer is node %d", time.Now().Format("15:04:05.000"), kind.name, duration, victim+1, p, peer+1)

	repair := time.After(duration)
	kind.inject(r, victim, peer)
	if kind.failover > 0 {
		took := r.awaitService("failover after "+kind.name, kind.failover, (victim+1)%3, (victim+2)%3)
		if kind.failover == electionLimit {
			r.elections = append(r.elections, took[p])
		}
	}
	<-repair

	began := time.Now()
	r.network.Heal()
	r.startStopped()
	r.awaitService("recovery from "+kind.name, recoveryLimit-time.Since(began), 0, 1, 2)
	r.awaitRedundancy()
	r.checkHistory()
}

func (r *faultRun) upTo(limit time.Duration) time.Duration {
	return time.Duration(r.rng.Int64N(int64(limit)))
}

// crash stops nodes at the same instant. Each unsynced disk block survives with the given
// probability, in percent.
func (r *faultRun) crash(percent int, which ...int) {
	which = slices.DeleteFunc(which, func(i int) bool { return r.nodes[i] == nil })
	for _, i := range which {
		r.processes[i].Load().kill()
		r.machines[i].host.Kill()
	}
	for _, i := range which {
		m := r.machines[i]
		// CutPower gets its own generator, because the amount of unsynced data differs between
		// runs.
		m.disk = storagetest.CutPower(m.disk, percent, rand.New(rand.NewPCG(r.rng.Uint64(), 0)))
		m.host, r.nodes[i] = r.network.Host(m.ip), nil
		// The old process has no access to the network or the new disk. Release its goroutines.
		old := r.processes[i].Load()
		r.running.Go(func() {
			old.calls.Wait()
			old.Close(old.ctx)
		})
	}
}

// awaitService checks that each of the given nodes completes a write and a read in every partition
// within the limit. It returns the longest time for each partition.
func (r *faultRun) awaitService(what string, limit time.Duration, nodes ...int) []time.Duration {
	ctx, cancel := context.WithTimeout(r.t.Context(), testTimeout)
	defer cancel()
	began, took := time.Now(), make([]time.Duration, len(r.apps))
	var partitions sync.WaitGroup
	for p := range entity.Partition(len(r.apps)) {
		partitions.Go(func() {
			group := r.nodes[nodes[0]].Raft(p)
			nextTerm := group.CurrentTerm() + 1
			var probes sync.WaitGroup
			for _, i := range nodes {
				probes.Go(func() { r.probe(ctx, i, p) })
			}
			probes.Wait()
			took[p] = time.Since(began)
			splitVotes := min(max(group.CurrentTerm(), nextTerm)-nextTerm, maxSplitVotes)
			if allowed := limit + time.Duration(splitVotes)*splitVoteDelay; took[p] > allowed {
				r.t.Errorf("%s took %v in partition %d, want at most %v with %d split votes", what, took[p], p, allowed, splitVotes)
			}
		})
	}
	partitions.Wait()
	r.t.Logf("%s: %v", what, took)
	return took
}
