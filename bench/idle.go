package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
)

// maxReadyAge is the staleness, in milliseconds, at which a replica is no longer ready.
const maxReadyAge = 5000

// idleBench implements the idle command.
type idleBench struct {
	*testCluster
	partitions       []int
	against          string
	warmUp, duration time.Duration
}

// idleCost is the usage of all nodes per second.
type idleCost struct{ cpuMillis, packets float64 }

func (b *idleBench) flags(f *pflag.FlagSet) {
	f.IntSliceVar(&b.partitions, "partitions", []int{8, 64}, "numbers of application partitions, in ascending order")
	f.StringVar(&b.against, "against", "", "another server binary to measure")
	f.DurationVar(&b.warmUp, "warm-up", 15*time.Second, "time for leadership to reach the preferred nodes before each measurement")
	f.DurationVar(&b.duration, "duration", 30*time.Second, "duration of each measurement")
}

func (b *idleBench) prepare(context.Context) error {
	if len(b.partitions) == 0 || !slices.IsSorted(b.partitions) {
		return fmt.Errorf("--partitions must list numbers in ascending order (got %v)", b.partitions)
	}
	return nil
}

func (b *idleBench) run(ctx context.Context) error {
	binaries := []string{b.binary}
	if b.against != "" {
		binaries = append(binaries, b.against)
	}
	for _, b.binary = range binaries {
		fmt.Fprintf(b.out, "\n%s\n\n| partitions | ready after | CPU ms/s | packets/s | resident MiB | elections |\n|---|---|---|---|---|---|\n", b.binary)
		var costs []idleCost
		for _, partitions := range b.partitions {
			cost, err := b.measure(ctx, partitions)
			if err != nil {
				return fmt.Errorf("measure %d partitions: %w", partitions, err)
			}
			costs = append(costs, cost)
		}
		last := len(costs) - 1
		if added := float64(b.partitions[last] - b.partitions[0]); added > 0 {
			fmt.Fprintf(b.out, "| each additional | | %.2f | %.1f | | |\n", (costs[last].cpuMillis-costs[0].cpuMillis)/added, (costs[last].packets-costs[0].packets)/added)
		}
	}
	return nil
}

// measure starts a new cluster and prints its row of the table.
func (b *idleBench) measure(ctx context.Context, partitions int) (idleCost, error) {
	b.env = []string{fmt.Sprint("TRELLIS_PARTITIONS=", partitions)}
	start := time.Now()
	if err := b.recreateCluster(ctx); err != nil {
		return idleCost{}, err
	}
	if _, err := b.awaitReplicas(ctx, partitions); err != nil {
		return idleCost{}, err
	}
	ready := time.Since(start)
	if err := client.Sleep(ctx, b.warmUp); err != nil {
		return idleCost{}, err
	}
	termsBefore, err := b.awaitReplicas(ctx, partitions)
	before, beforeErr := b.sample()
	if err := errors.Join(err, beforeErr, client.Sleep(ctx, b.duration)); err != nil {
		return idleCost{}, err
	}
	after, afterErr := b.sample()
	termsAfter, err := b.awaitReplicas(ctx, partitions)
	if err := errors.Join(err, afterErr); err != nil {
		return idleCost{}, err
	}
	seconds := after.at.Sub(before.at).Seconds()
	cost := idleCost{float64((after.cpu - before.cpu).Milliseconds()) / seconds, float64(after.packets-before.packets) / seconds}
	fmt.Fprintf(b.out, "| %d | %.1f s | %.0f | %.0f | %d | %d |\n", partitions, ready.Seconds(), cost.cpuMillis, cost.packets, after.resident>>20, termsAfter-termsBefore)
	return cost, nil
}

// awaitReplicas waits until all replicas are ready, and returns the sum of the partitions' terms.
func (b *idleBench) awaitReplicas(ctx context.Context, partitions int) (terms uint64, err error) {
	err = client.Retry(ctx, b.ready, func() error {
		all := b.cluster.Replicas()
		for i, replicas := range all {
			if len(replicas) <= partitions || slices.ContainsFunc(replicas, func(r cluster.Replica) bool { return r.Fresh < 0 || r.Fresh >= maxReadyAge }) {
				return fmt.Errorf("node %d has replicas that are not ready", i)
			}
		}
		for _, r := range all[0] {
			terms += r.Term
		}
		return nil
	})
	return terms, err
}

// idleSample holds the total usage of all nodes, and the packet count of the loopback interface.
type idleSample struct {
	at                time.Time
	cpu               time.Duration
	resident, packets int64
}

func (b *idleBench) sample() (idleSample, error) {
	s := idleSample{at: time.Now()}
	for i := range b.nodes {
		u, err := b.cluster.Usage(i, "")
		if err != nil {
			return s, err
		}
		s.cpu, s.resident = s.cpu+u.CPU, s.resident+u.ResidentBytes
	}
	devices, err := os.ReadFile("/proc/net/dev")
	if err != nil {
		return s, err
	}
	_, counters, _ := strings.Cut(string(devices), " lo:")
	var bytes int64
	_, err = fmt.Sscan(counters, &bytes, &s.packets)
	return s, err
}
