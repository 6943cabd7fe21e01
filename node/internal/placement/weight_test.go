package placement

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestWeights(t *testing.T) {
	const gib = 1 << 30
	for name, tc := range map[string]struct {
		one, two Load
		want     [2]Weight
	}{
		"idle and small": {Load{Bytes: gib / 2, Apply: 0.03}, Load{Bytes: gib / 4, Apply: 0.01}, [2]Weight{0, 0}},
		"large":          {Load{Bytes: 3 * gib, Apply: 0.01}, Load{Bytes: gib, Apply: 0.03}, [2]Weight{750_000, 250_000}},
		"busy":           {Load{Bytes: gib / 2, Apply: 0.125}, Load{Bytes: 0, Apply: 0.375}, [2]Weight{250_000, 750_000}},
		"large and busy": {Load{Bytes: 3 * gib, Apply: 0.5}, Load{Bytes: gib, Apply: 0.5}, [2]Weight{1_250_000, 750_000}},
	} {
		got := Weights(map[entity.Partition]Load{0: {Bytes: 10 * gib, Apply: 1}, 1: tc.one, 2: tc.two}, gib)
		if want := (map[entity.Partition]Weight{1: tc.want[0], 2: tc.want[1]}); !maps.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

// balancer runs the planner once per simulated minute, with measurements that fluctuate.
type balancer struct {
	t       *rapid.T
	rng     *rand.Rand
	c       Cluster
	weights map[entity.Partition]Weight // true weights
	now     time.Duration
	movedAt map[entity.Partition]time.Duration
}

// run advances the time by d and returns the number of replicas that were copied. Each measurement
// is off by up to 3%.
func (b *balancer) run(d time.Duration) (copies int) {
	for end := b.now + d; b.now < end; b.now += time.Minute {
		b.c.Weights, b.c.RecentlyMoved = map[entity.Partition]Weight{}, map[entity.Partition]bool{}
		for _, p := range b.c.Placements[1:] {
			b.c.Weights[p.Partition] = b.weights[p.Partition] * Weight(97+b.rng.IntN(7)) / 100
		}
		for p, at := range b.movedAt {
			b.c.RecentlyMoved[p] = b.now-at < MoveInterval
		}
		changes := Plan(b.c)
		for _, change := range changes {
			p := change.Placement.Partition
			if p != entity.System && change.Placement.Next > b.c.Placements[p].Next {
				copies++
			}
			if change.ForWeight {
				b.movedAt[p] = b.now
			}
		}
		apply(b.t, &b.c, changes)
	}
	return copies
}

// imbalance returns the weight of the heaviest node divided by the mean.
func (b *balancer) imbalance() float64 {
	var total Weight
	byNode := map[entity.NodeID]Weight{}
	for _, p := range b.c.Placements[1:] {
		for _, r := range p.Replicas {
			byNode[r.Node] += b.weights[p.Partition]
			total += b.weights[p.Partition]
		}
	}
	return float64(slices.Max(slices.Collect(maps.Values(byNode)))) * float64(len(b.c.Nodes)) / float64(total)
}

// newBalancer returns a cluster whose partitions have the given weights and are placed at random.
func newBalancer(t *rapid.T, nodes int, weights []Weight) *balancer {
	b := &balancer{t: t, rng: seeded(t), weights: map[entity.Partition]Weight{}, movedAt: map[entity.Partition]time.Duration{}}
	b.c = Cluster{Replication: 3, SystemVoters: 5}
	for i := range nodes {
		b.c.Nodes = append(b.c.Nodes, Node{Member: entity.Member{ID: entity.NodeID(fmt.Sprint("n", i+1)), State: entity.Active}})
	}
	place := func(on []Node) entity.Partition {
		p := entity.Placement{Partition: entity.Partition(len(b.c.Placements)), Version: 1, Formed: true, Next: 1}
		for _, n := range on {
			p.Replicas = append(p.Replicas, entity.Replica{Node: n.ID, Number: p.Next, Voter: true})
			p.Next++
		}
		b.c.Placements = append(b.c.Placements, p)
		return p.Partition
	}
	place(b.c.Nodes)
	hosts := b.c.Nodes[:rapid.IntRange(3, nodes).Draw(t, "nodes with replicas")]
	for _, weight := range shuffled(b.rng, weights) {
		b.weights[place(shuffled(b.rng, hosts)[:3])] = weight
	}
	return b
}

// TestHeavyPartitionsAreSpread balances five nodes with eight partitions, two of which have ten
// times the weight of the others. The best possible result is 1.28 times the mean, because one node
// must have a replica of both heavy partitions.
func TestHeavyPartitionsAreSpread(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := newBalancer(t, 5, []Weight{100_000, 100_000, 10_000, 10_000, 10_000, 10_000, 10_000, 10_000})
		copies := b.run(MoveInterval / 2)
		if got := b.imbalance(); got > 1.35 || copies > 8 {
			t.Fatalf("the heaviest node has %.2f times the mean after %d copies:\n%s", got, copies, tableText(b.c.Placements))
		}
		if copies := b.run(2 * MoveInterval); copies > 0 {
			t.Fatalf("%d more replicas were copied:\n%s", copies, tableText(b.c.Placements))
		}
	})
}

// TestEqualPartitionsDoNotOscillate uses a cluster that cannot be balanced: nine replicas of equal
// weight on six nodes. Moving a replica would only swap the weights of two nodes.
func TestEqualPartitionsDoNotOscillate(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		b := newBalancer(t, 6, []Weight{100_000, 100_000, 100_000})
		b.run(3 * MoveInterval)
		if copies := b.run(MoveInterval + time.Minute); copies > 0 || b.imbalance() > 1.34 {
			t.Fatalf("%d more replicas were copied:\n%s", copies, tableText(b.c.Placements))
		}
	})
}
