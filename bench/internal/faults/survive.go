package faults

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/apns"
	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

// survivalTest implements the survive command. It repeatedly kills a partition's leader while a
// long-running job is in progress, and verifies that the job's result is exactly correct.
type survivalTest struct {
	*harness.TestCluster
	names        []string
	followers    int
	entities     int
	listings     int
	counts       int
	maxCities    int // maximum number of cities to load; 0 means all
	devices      int
	killInterval time.Duration
	kills        int
	downtime     time.Duration
	timeout      time.Duration

	cities []data.City
	apple  *apns.Service
	peak   int64 // highest peak memory of any node during the current job, in bytes
}

// work is a long-running job that must complete correctly while leaders are being killed.
type work interface {
	prepare(ctx context.Context) error // prepare creates the initial data.
	run(ctx context.Context) error     // run starts the job and waits for it to finish.
	verify(ctx context.Context) error  // verify checks the resulting data.
}

// workNames lists the available jobs in their default order.
var workNames = []string{"counters", "stock", "transfers", "feed", "clear", "rename", "pages", "import", "broadcast", "apns"}

// newWork returns the named job and the application whose partition leader should be killed while
// it runs.
func (s *survivalTest) newWork(name string) (work, client.Application) {
	first := s.Application(0)
	second := s.Application(1)
	third := s.Application(2)
	switch name {
	case "counters":
		return &countWork{first, s.counts}, first
	case "stock":
		return &stockWork{Application: first, stock: s.counts / 10}, first
	case "transfers":
		return &transferWork{first, s.counts / 10}, first
	case "feed":
		return &feedWork{Application: first, followers: s.followers}, first
	case "clear":
		return &clearWork{first, s.entities}, first
	case "rename":
		return &renameWork{Application: first, testCluster: s.TestCluster, entities: s.listings, milestones: make(chan time.Time, renameKills)}, first
	case "pages":
		return &pagesWork{Application: first, testCluster: s.TestCluster, cities: s.cities}, first
	case "import":
		return &importWork{Application: third, to: second, cities: s.cities, testCluster: s.TestCluster}, second
	case "broadcast":
		return &broadcastWork{Application: first, provider: "noop", devices: s.devices, out: s.Out}, first
	case "apns":
		return &broadcastWork{Application: second, provider: "apple", devices: s.devices / 10, out: s.Out, apple: s.apple}, second
	}
	panic("unknown job " + name) // The names were validated by Prepare.
}

func (s *survivalTest) Flags(f *pflag.FlagSet) {
	f.StringSliceVar(&s.names, "works", workNames, "jobs to run: "+strings.Join(workNames, ", "))
	f.IntVar(&s.followers, "followers", 100_000, "number of followers in the feed job")
	f.IntVar(&s.entities, "entities", 1_000_000, "number of entities in the collection that is cleared")
	f.IntVar(&s.listings, "listings", 1_000_000, "number of entities that the rename job migrates")
	f.IntVar(&s.counts, "counts", 100_000, "number of counter increments, each retried until it succeeds; the stock and transfers jobs use a tenth of this number")
	f.IntVar(&s.maxCities, "places", 0, "number of cities in the pages and import jobs; 0 means all")
	f.IntVar(&s.devices, "devices", 1_000_000, "number of devices in the broadcast job; the apns job uses a tenth of this number")
	f.DurationVar(&s.killInterval, "every", 4*time.Second, "delay between the cluster becoming ready and the next kill")
	f.IntVar(&s.kills, "kills", 0, "maximum number of kills per job; 0 means no limit")
	f.DurationVar(&s.downtime, "down", 2*time.Second, "time before a killed node is restarted")
	f.DurationVar(&s.timeout, "patience", 20*time.Minute, "timeout for each job")
}

func (s *survivalTest) Prepare(ctx context.Context) (err error) {
	for _, name := range s.names {
		if !slices.Contains(workNames, name) {
			return fmt.Errorf("unknown job %q; valid jobs are %s", name, strings.Join(workNames, ", "))
		}
	}
	switch {
	case s.followers < 1:
		return fmt.Errorf("--followers must be at least 1 (got %d)", s.followers)
	case s.entities < 1:
		return fmt.Errorf("--entities must be at least 1 (got %d)", s.entities)
	case s.listings < 1:
		return fmt.Errorf("--listings must be at least 1 (got %d)", s.listings)
	case s.counts < 1:
		return fmt.Errorf("--counts must be at least 1 (got %d)", s.counts)
	case s.devices < 10:
		return fmt.Errorf("--devices must be at least 10 (got %d)", s.devices)
	case s.maxCities < 0:
		return fmt.Errorf("--places must not be negative (got %d)", s.maxCities)
	case s.kills < 0:
		return fmt.Errorf("--kills must not be negative (got %d)", s.kills)
	}
	if slices.Contains(s.names, "pages") || slices.Contains(s.names, "import") {
		if s.cities, err = data.Cities(ctx, s.maxCities); err != nil {
			return err
		}
	}
	if !slices.Contains(s.names, "apns") {
		return nil
	}
	s.apple, err = s.StartAPNs()
	return err
}

func (s *survivalTest) Run(ctx context.Context) error {
	for _, name := range s.names {
		if err := s.runWork(ctx, name); err != nil {
			return fmt.Errorf("run job %s: %w", name, err)
		}
	}
	pairs, err := s.CheckStopped(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(s.Out, "%d replica pairs are identical and all data directory checks passed\n", pairs)
	return nil
}

func (s *survivalTest) runWork(ctx context.Context, name string) error {
	w, target := s.newWork(name)
	startTime := time.Now()
	if err := w.prepare(ctx); err != nil {
		return fmt.Errorf("prepare job: %w", err)
	}
	fmt.Fprintf(s.Out, "%s: prepared in %s\n", name, time.Since(startTime).Round(time.Second))
	partition, err := s.FindPartition(target.Target)
	if err != nil {
		return err
	}
	workCtx, stop := context.WithTimeout(ctx, s.timeout)
	defer stop()
	done := make(chan error, 1)
	startTime, s.peak = time.Now(), 0
	go func() { done <- w.run(workCtx) }()
	kills, err := s.killLeaders(workCtx, w, partition, done)
	if err != nil {
		stop()
		return errors.Join(err, drain(done))
	}
	s.samplePeakMemory()
	fmt.Fprintf(s.Out, "%s: finished in %s with %d leader kills; peak node memory %d MiB\n",
		name, time.Since(startTime).Round(100*time.Millisecond), kills, s.peak>>20)
	startTime = time.Now()
	if err := w.verify(ctx); err != nil {
		return err
	}
	fmt.Fprintf(s.Out, "%s: verified in %s\n", name, time.Since(startTime).Round(time.Second))
	return nil
}

// drain waits for a canceled job to finish and returns its error, unless that error is
// context.Canceled.
func drain(done <-chan error) error {
	if err := <-done; err != nil && !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// killLeaders repeatedly kills and restarts the leader of a partition until the job finishes. On
// success, all nodes are running when it returns.
func (s *survivalTest) killLeaders(ctx context.Context, w work, partition int, done chan error) (kills int, err error) {
	c := s.Cluster
	for ; ; kills++ {
		wait := time.After(s.killInterval / time.Duration(min(2, kills+1)))
		if s.kills > 0 && kills == s.kills {
			wait = nil
		} else if rename, ok := w.(*renameWork); ok {
			wait = rename.milestones
		}
		select {
		case err := <-done:
			done <- nil // Refill the channel, so that the later receive in drain does not block.
			return kills, err
		case <-wait:
		}
		s.samplePeakMemory()
		node, known := cluster.FindLeader(c.Replicas(), partition)
		if !known {
			node = kills % c.Nodes()
		}
		if err := c.Kill(node); err != nil {
			return kills, err
		}
		if err := client.Sleep(ctx, s.downtime); err != nil {
			return kills, err
		}
		if err := s.restartNodes(ctx); err != nil {
			return kills, fmt.Errorf("restart nodes after killing node %d: %w", node, err)
		}
	}
}

// restartNodes starts all stopped nodes. This includes nodes that the watchdog stopped because the
// test machine's disk stalled, since such an exit is correct behavior and not a failure.
func (s *survivalTest) restartNodes(ctx context.Context) error {
	c := s.Cluster
	for retries := 3; ; retries-- {
		err := s.ExitError()
		if err == nil {
			err = s.Start(ctx)
		}
		if err == nil || retries == 0 {
			return err
		}
		stalled := false
		for i := range c.Nodes() {
			if c.Died(i) && stoppedByWatchdog(c.LogTail(i)) {
				fmt.Fprintf(s.Out, "node %d exited because the disk stalled\n", i)
				stalled = true
				if err := c.Reap(i); err != nil {
					return err
				}
			}
		}
		if !stalled {
			return err
		}
	}
}

// samplePeakMemory updates s.peak with the peak resident memory of each running node.
func (s *survivalTest) samplePeakMemory() {
	for i := range s.Cluster.Nodes() {
		if u, err := s.Cluster.Usage(i, ""); err == nil { // Usage fails for a node that is down.
			s.peak = max(s.peak, u.PeakBytes)
		}
	}
}

// stoppedByWatchdog reports whether a node's log shows that its disk watchdog stopped it.
func stoppedByWatchdog(log string) bool {
	return strings.Contains(log, "disk write has been blocked")
}
