package plan

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
)

// Injection is a scheduled occurrence of a fault. The At field is the fault's start time relative
// to the start of the schedule, and the For field is its duration.
type Injection struct {
	Fault
	At   time.Duration
	For  time.Duration
	Seed uint64 // random value that selects the target nodes at injection time
}

// String describes the fault and its timing.
func (s Injection) String() string {
	return fmt.Sprintf("%s at %s for %s", s.Name, s.At.Round(10*time.Millisecond), s.For.Round(10*time.Millisecond))
}

// rng returns the random source for choices made while the fault is active.
func (s Injection) rng() *rand.Rand { return rand.New(rand.NewPCG(s.Seed, 0)) }

// Targets identifies the nodes that an injection affects.
type Targets struct {
	Leader, Follower int
	guessed          bool // whether Leader was chosen at random because no node claimed leadership
}

// ChooseTargets returns the leader of the partition and a random other node as the follower. If no
// leader is known, it picks a random node as the leader.
func (s Injection) ChooseTargets(replicas [][]cluster.Replica, partition int) Targets {
	n := len(replicas)
	v := Targets{}
	var known bool
	v.Leader, known = cluster.FindLeader(replicas, partition)
	if !known {
		v.Leader = int(s.Seed % uint64(n))
		v.guessed = true
	}
	v.Follower = v.Leader
	if n > 1 {
		// Dividing by n discards the part of the seed that may have selected the leader.
		followerSeed := s.Seed / uint64(n)
		offset := 1 + int(followerSeed%uint64(n-1))
		v.Follower = (v.Leader + offset) % n
	}
	return v
}

// Describe returns the name of the fault and the nodes that it targets.
func (s Injection) Describe(v Targets) string {
	guess := ""
	if v.guessed {
		guess = ", a guess"
	}
	switch s.Victim {
	case Leader:
		return fmt.Sprintf("%s (node %d%s)", s.Name, v.Leader, guess)
	case Follower:
		return fmt.Sprintf("%s (node %d%s)", s.Name, v.Follower, guess)
	case Link:
		return fmt.Sprintf("%s (%d to %d%s)", s.Name, v.Leader, v.Follower, guess)
	}
	return s.Name
}

// Run injects the fault, waits until it is over and heals the cluster. Healing restores all links
// and disks, resumes paused nodes and starts stopped nodes. Run heals the cluster even if ctx is
// canceled.
func (s Injection) Run(ctx context.Context, c *cluster.Cluster, v Targets) error {
	err := s.inject(ctx, c, v)
	c.Heal()
	err = errors.Join(err, c.HealDisks())
	for i := range c.Nodes() {
		err = errors.Join(err, c.Resume(i))
	}
	err = errors.Join(err, c.StartAll())
	if s.finish != nil {
		err = errors.Join(err, s.finish(ctx, c, v))
	}
	return err
}

// inject starts the fault and waits until it is over.
func (s Injection) inject(ctx context.Context, c *cluster.Cluster, v Targets) error {
	if s.start != nil {
		if err := s.start(c, v); err != nil {
			return err
		}
	}
	if s.during != nil {
		return s.during(ctx, c, v, s)
	}
	return client.Sleep(ctx, s.For)
}
