package node_test

import (
	"context"
	"flag"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

var faultCount = flag.Int("faults", testscale.Pick(4, 80), "number of faults that TestPartialFailures injects")

const (
	faultsPerCluster = 20
	// campaignVerifyEvery is short, so that verifications overlap with the faults.
	campaignVerifyEvery = 6 * time.Second
)

// TestPartialFailures injects up to two simultaneous faults into clusters of three and five nodes.
// If a partition and the system partition each have a connected majority of working replicas, every
// ready node must serve the partition within recoveryLimit, or handOverLimit if a disk is slow.
// Histories must be linearizable, verifications must reject exactly the replicas whose state was
// changed, and no task may run early, with a wrong clock or on a removed node.
func TestPartialFailures(t *testing.T) {
	t.Parallel()
	for left := *faultCount; left > 0; left -= faultsPerCluster {
		seed := *faultSeed
		if seed == 0 {
			seed = rand.Uint64()
		}
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			simtest.Run(t, func(t *testing.T) {
				rng := rand.New(rand.NewPCG(seed, 0))
				c := startCampaign(t, rng, []int{3, 3, 3, 5}[rng.IntN(4)])
				for c.injected < min(left, faultsPerCluster) && !t.Failed() {
					c.anyRound()
				}
				// Check the history only at the end, because unfinished writes make the check exponential.
				if !t.Failed() {
					c.finish()
				}
			})
		})
	}
}

// TestTwoBrokenLinks breaks pairs of links among five nodes, which TestPartialFailures rarely does.
// Each pair separates a replica of the application partition from a leader that it needs.
func TestTwoBrokenLinks(t *testing.T) {
	if testing.Short() {
		t.Skip("breaks many pairs of links among five nodes")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := startCampaign(t, rand.New(rand.NewPCG(rand.Uint64(), 0)), 5)
		for round := 0; round < max(3, *faultCount/2) && !t.Failed(); round++ {
			system, leader := c.leaderOf(0), c.leaderOf(1)
			hosts, _ := c.hostsOf(1)
			followers := slices.DeleteFunc(slices.Clone(hosts), func(i int) bool { return i == leader })
			a, b := followers[0], followers[1]
			if b == system {
				a, b = b, a
			}
			for _, link := range [][][2]int{{{a, leader}, {b, system}}, {{a, leader}, {a, b}}, {{system, leader}, {system, b}}}[round%3] {
				cuts := simtest.Link(c.machines[link[0]].ip, c.machines[link[1]].ip)
				if round >= 3 && c.rng.IntN(2) == 0 {
					cuts = []simtest.Cut{cuts[c.rng.IntN(2)]}
					cuts[0].Port = clusterPort
				}
				t.Logf("%s: cuts %v; leaders %d and %d, hosts %v", time.Now().Format("15:04:05.000"), cuts, system, leader, hosts)
				c.network.Cut(cuts...)
			}
			c.checkService("after the faults", hosts, time.Now().Add(recoveryLimit))
			time.Sleep(15 * time.Second) // Leadership must not return to the preferred node.
			c.checkService("during the faults", hosts, time.Now().Add(recoveryLimit))
			c.network.Heal()
			c.awaitSettled()
		}
		if !t.Failed() {
			c.finish()
		}
	})
}

// campaign is the state of one cluster of TestPartialFailures. It has one application partition.
type campaign struct {
	faultRun
	ailments   []ailments // indexed by node
	injected   int
	buggy      []atomic.Bool // whether a node panics at every write of the application partition
	changed    string        // server ID of the replica whose state the current round has changed
	mismatches uint64        // number of expected mismatches so far
}

func startCampaign(t *testing.T, rng *rand.Rand, size int) *campaign {
	c := &campaign{faultRun: faultRun{rng: rng}, buggy: make([]atomic.Bool, size), ailments: make([]ailments, size)}
	nodes := newCluster(t, len(c.buggy), func(i int, cfg *node.Config) {
		cfg.Partitions, cfg.VerifyEvery = 1, campaignVerifyEvery
		cfg.MarkerLogBytes, cfg.TrailingEntries = 8<<10, 8 // Make lagging nodes need snapshots.
		c.ailments[i].configure(cfg)
		cfg.BeforeCommand = func(cmd *command.Command) {
			if cmd.App > entity.Management && c.buggy[i].Load() {
				panic("injected bug")
			}
		}
	})
	nodes.kindsOf = func(i int) []tasks.Kind { return []tasks.Kind{c.ailments[i].witnessTask(t, i)} }
	c.workload = startWorkload(nodes, time.Second)
	c.awaitSettled()
	return c
}

func (c *campaign) faultKinds() []faultKind {
	return append(slices.Concat(faultKinds, c.ailmentKinds()),
		faultKind{name: "cluster port of one link", inject: func(_ *faultRun, victim, peer int) {
			c.network.Cut(simtest.Cut{From: c.machines[peer].ip, To: c.machines[victim].ip, Port: clusterPort})
		}},
		faultKind{name: "outgoing connections", inject: func(_ *faultRun, victim, _ int) {
			c.network.Cut(simtest.Cut{From: c.machines[victim].ip})
		}},
		faultKind{name: "failing command", inject: func(_ *faultRun, victim, _ int) { c.buggy[c.hostNear(victim)].Store(true) }},
		faultKind{name: "failing command on all nodes", inject: func(*faultRun, int, int) {
			for i := range c.buggy {
				c.buggy[i].Store(true)
			}
		}},
		faultKind{name: "changed state", inject: func(_ *faultRun, victim, _ int) {
			victim = c.hostNear(victim)
			c.changed = c.nodes[victim].Partitions()[1].Server
			c.plantValue(victim, 1, 1)
		}})
}

// hostNear returns node i if it has a replica of the application partition, and otherwise the next
// node that has one.
func (c *campaign) hostNear(i int) int {
	for c.nodes[i] == nil || !c.nodes[i].Hosts(1) {
		i = (i + 1) % len(c.nodes)
	}
	return i
}

// round injects one or two faults, checks the service, and repairs the faults.
func (c *campaign) round() {
	time.Sleep(c.upTo(time.Second))
	kinds, size := c.faultKinds(), len(c.nodes)
	leaders := []int{c.leaderOf(0), c.leaderOf(1)}
	hosts, _ := c.hostsOf(1)
	for _, k := range c.rng.Perm(len(kinds))[:min(2, 1+c.rng.IntN(4))] {
		victim := append(leaders, c.rng.IntN(size))[c.rng.IntN(3)]
		peer := (victim + 1 + c.rng.IntN(size-1)) % size
		if running, _ := c.hostsOf(1); c.nodes[victim] == nil || len(running) == 0 {
			continue
		}
		c.t.Logf("%s: fault %q; victim %d, peer %d, leaders %v, hosts %v of %d (counted from 0)", time.Now().Format("15:04:05.000"), kinds[k].name, victim, peer, leaders, hosts, size)
		kinds[k].inject(&c.faultRun, victim, peer)
		c.injected++
	}
	deadline := time.Now().Add(c.serviceLimit())
	c.checkService("after the faults", hosts, deadline)
	if c.rng.IntN(4) == 0 { // The service must also outlast the detection of the faults.
		time.Sleep(time.Until(deadline))
		c.checkService("during the faults", hosts, time.Now().Add(recoveryLimit))
	} else {
		time.Sleep(c.upTo(3 * time.Second))
	}
	if c.t.Failed() {
		return
	}

	// A single failed replica is left to the planner. Otherwise, the nodes get a fixed binary.
	restart := !c.hasMajority(hosts, c.isWorking)
	c.network.Heal()
	c.cure()
	for i, n := range c.nodes {
		if c.buggy[i].Swap(false) && restart && n != nil {
			c.crash(100, i)
		}
	}
	deadline = time.Now().Add(recoveryLimit)
	c.startStopped()
	c.checkService("after the repair", hosts, deadline)
	if !c.t.Failed() {
		c.awaitSettled()
	}
}

// isWorking reports whether node i has a replica of the application partition without a fault.
func (c *campaign) isWorking(i int) bool {
	n := c.nodes[i]
	return c.isWell(i) && !c.buggy[i].Load() && failureOf(n, 1) == nil && !strings.HasPrefix(c.changed, string(n.ID()))
}

// hasMajority reports whether a majority of the given nodes work and can all reach each other.
func (c *campaign) hasMajority(nodes []int, works func(int) bool) bool {
	for set := range uint(1) << len(nodes) {
		connected := 2*bits.OnesCount(set) > len(nodes)
		for a, i := range nodes {
			for b, j := range nodes {
				if set>>a&1 == 1 && set>>b&1 == 1 {
					connected = connected && works(i) && c.reaches(i, j)
				}
			}
		}
		if connected {
			return true
		}
	}
	return false
}

// checkService requires each node to serve the available partitions by the deadline, unless it is
// then not ready. A majority of the nodes must serve them.
func (c *campaign) checkService(when string, hosts []int, deadline time.Time) {
	all := c.rng.Perm(len(c.nodes))
	if !c.hasMajority(all, c.isWell) {
		return
	}
	ctx, cancel := context.WithDeadline(c.t.Context(), deadline)
	defer cancel()
	var probes sync.WaitGroup
	var unready atomic.Int64
	for i, n := range c.nodes {
		if !c.isWell(i) {
			unready.Add(1)
			continue
		}
		needsApp := c.hasMajority(hosts, c.isWorking)
		probes.Go(func() {
			p := entity.System
			if c.probeBriefly(ctx, i, p); ctx.Err() == nil && needsApp {
				p = 1
				c.probeBriefly(ctx, i, p)
			}
			if ctx.Err() != nil && n.Serving(ctx) == nil {
				c.t.Errorf("%s: node %d is ready, but has not served partition %d in time: %+v", when, i+1, p, n.Report())
			} else if ctx.Err() != nil {
				unready.Add(1)
			}
		})
	}
	if probes.Wait(); 2*int(unready.Load()) > len(c.nodes) {
		c.t.Errorf("%s: %d nodes are not ready in time", when, unready.Load())
	}
}

// awaitSettled waits until the cluster has replaced all bad replicas and has verified the result.
func (c *campaign) awaitSettled() {
	attempts := 0
	waittest.Until(c.t, "all replicas agree", func() bool {
		attempts++
		time.Sleep(time.Duration(attempts) * 100 * time.Millisecond)
		hosts, _ := c.hostsOf(1)
		if len(hosts) != 3 || c.failureTolerance(0, 1) == 0 {
			return false
		}
		digests, agree, _ := c.nodes[0].Verifier().Verify(c.t.Context(), 1)
		v := c.verification(0, 1)
		if c.changed == "" && v.Mismatches != c.mismatches || c.verification(0, 0).Mismatches != 0 {
			c.t.Fatalf("false mismatch: %+v, %+v", v, digests)
		}
		// If the changed replica has sent a snapshot, an operator must choose the state to keep.
		if v.NoMajority && !agree {
			if i := slices.IndexFunc(hosts, func(i int) bool { return !c.hasPlantedValue(i, 1) }); i >= 0 {
				c.resolve(hosts[i])
			}
		}
		return agree && len(digests) == 3
	})
	c.awaitRedundancy()
	hosts, _ := c.hostsOf(1)
	if slices.ContainsFunc(hosts, func(i int) bool { return c.hasPlantedValue(i, 1) }) {
		c.t.Fatalf("the changed state of %s has survived", c.changed)
	}
	c.changed, c.mismatches = "", c.verification(0, 1).Mismatches
}

// resolve keeps the state of node i, as the runbook for differing replicas describes.
func (c *campaign) resolve(i int) {
	c.t.Logf("keeping the state of node %d", i+1)
	n := c.nodes[i]
	waittest.Until(c.t, "the partition is repaired", func() bool {
		time.Sleep(time.Second)
		_, err := n.Repairer().Repair(c.t.Context(), 1, node.RepairOptions{AcceptDataLoss: true, Keep: string(n.ID())})
		return err == nil
	})
}

func TestHistoryCheckDetectsViolations(t *testing.T) {
	first := porcupine.Operation{Input: "a", Call: 1, Return: 2, Output: register{"a", 1}}
	for name, second := range map[string]porcupine.Operation{
		"stale read":     {Output: register{}},
		"lost write":     {Input: "b", Output: register{"b", 1}},
		"repeated write": {Input: "b", Output: register{"b", 3}},
	} {
		if second.Call, second.Return = 3, 4; checkByRevision([]porcupine.Operation{first, second}) == nil {
			t.Errorf("a %s was accepted", name)
		}
	}
}
