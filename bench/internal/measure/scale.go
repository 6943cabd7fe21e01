package measure

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
)

const (
	firstScaleStage       = 10_000 // number of entities at the first measurement
	scaleProgressInterval = 30 * time.Second
)

// scaleBench implements the scale command. It grows one collection, and measures the node at each
// power of ten.
type scaleBench struct {
	driver
	entities    int
	loaders     int
	timeLimit   time.Duration
	stepTimeout time.Duration
	settle      time.Duration
	replace     bool
	replaceRate float64

	items  *scaleItems
	report report.Scale
}

func (s *scaleBench) Flags(f *pflag.FlagSet) {
	s.measureFlags(f, 3*time.Second, time.Second, 64)
	f.Lookup("connections").Usage = "number of connections for measuring throughput"
	f.IntVar(&s.entities, "entities", 1_000_000, "number of entities to load")
	f.IntVar(&s.loaders, "loaders", 4, "number of connections that load entities")
	f.DurationVar(&s.timeLimit, "time-limit", 0, "stop loading after this time, not counting measurements, and measure the size reached (default: no limit)")
	f.DurationVar(&s.stepTimeout, "step-timeout", time.Hour, "timeout for each backup, restart, membership change and comparison of replicas")
	f.DurationVar(&s.settle, "settle", 0, "at the final size, also measure reads after compaction has finished and random gets have warmed the caches for this long")
	f.BoolVar(&s.replace, "replace", false, "after the last stage, grow to three nodes and replace one of them under load")
	f.Float64Var(&s.replaceRate, "replace-rate", 200, "requests per second during the replacement")
}

func (s *scaleBench) Prepare(context.Context) error {
	return s.validate(atLeast("entities", s.entities, scaleBatchSize), atLeast("loaders", s.loaders, 1),
		checkFlag("connections", s.connections, len(s.connections) == 1, "a single number"),
		checkFlag("replace-rate", s.replaceRate, s.replaceRate > 0, "positive"), s.replacementPlan().Validate())
}

func (s *scaleBench) Run(ctx context.Context) error {
	s.report.Head = s.head("server arguments", s.Args, "load", fmt.Sprintf("arrays of %d over %d connections", scaleBatchSize, s.loaders),
		"get throughput", fmt.Sprintf("%d connections", s.connections[0]), "page", fmt.Sprintf("%d entities", scalePageSize),
		"query", fmt.Sprintf(scaleQuery+", limit %d", "…", scaleQuerySize))
	s.items = newScaleItems(s.Apps[0], s.Seed, s.entities)
	if err := s.items.declareIndex(ctx); err != nil {
		return err
	}
	err := s.runStages(ctx)
	if err == nil && s.replace {
		err = s.growAndReplace(ctx)
	}
	if len(s.report.Failures) > 0 {
		err = errors.Join(err, errors.New(strings.Join(s.report.Failures, "\n")))
	}
	return errors.Join(err, s.ExitError())
}

// runStages alternates between loading and measuring until it reaches --entities or --time-limit.
func (s *scaleBench) runStages(ctx context.Context) error {
	var loadTime time.Duration
	for size := firstScaleStage; ; size *= 10 {
		start, before := time.Now(), s.items.count
		expired := func() bool { return s.timeLimit > 0 && loadTime+time.Since(start) >= s.timeLimit }
		if err := s.items.grow(ctx, min(size, s.entities), s.loaders, expired); err != nil {
			return err
		}
		last, elapsed := s.items.count == s.entities || expired(), time.Since(start)
		loadTime += elapsed
		stage := report.ScaleStage{Entities: s.items.count, LoadSeconds: elapsed.Seconds(), LoadRate: float64(s.items.count-before) / elapsed.Seconds(),
			LoadRetries: s.items.retries.Swap(0), DiskBytes: -1, ResidentBytes: -1, PeakBytes: -1, BackupSeconds: -1, BackupBytes: -1, StopSeconds: -1, RestartSeconds: -1}
		err := s.measureStage(ctx, &stage, last && s.settle > 0)
		s.report.Stages = append(s.report.Stages, stage)
		if err := errors.Join(err, s.save()); err != nil {
			return err
		}
		if last {
			return nil
		}
	}
}

// save prints the results so far and writes the report files.
func (s *scaleBench) save() error {
	return s.writeReport(&s.report)
}

// recordFailure adds err to the report unless it is nil. The run continues and fails at the end,
// because loading the data again could take hours.
func (s *scaleBench) recordFailure(step string, err error) {
	if err != nil {
		s.report.Failures = append(s.report.Failures, fmt.Sprintf("%s at %d entities: %v", step, s.items.count, err))
	}
}

// measureStage measures the node at its current size. It returns an error only if the run cannot
// continue.
func (s *scaleBench) measureStage(ctx context.Context, stage *report.ScaleStage, settle bool) error {
	stage.LoadedDiskBytes = s.DiskBytes()
	if err := s.measureReads(ctx, &stage.ScaleReads); err != nil {
		return err
	}
	if settle {
		stage.Settled = new(report.ScaleReads)
		if err := s.measureSettledReads(ctx, stage.Settled); err != nil {
			return err
		}
	}
	if usage := s.FirstNodeUsage(); usage != nil {
		stage.ResidentBytes = usage[0].ResidentBytes
		stage.PeakBytes = usage[0].PeakBytes
	}
	s.recordFailure("backup", s.measureBackup(ctx, stage))
	if err := s.measureRestart(ctx, stage); err != nil {
		return err
	}
	s.recordFailure("count", s.items.checkCount(s.Cluster.Addr(0)))
	return nil
}

// readers returns a constructor for workers that send the generator's requests to the first node.
func (s *scaleBench) readers(request scaleGenerator) func(int) load.Worker {
	return func(int) load.Worker { return s.items.worker(s.Cluster.Addr(0), request) }
}

func (s *scaleBench) measureReads(ctx context.Context, reads *report.ScaleReads) error {
	for _, read := range []struct {
		name        string
		connections int
		request     scaleGenerator
		row         *report.Row
	}{
		{"get", 1, s.items.get, &reads.Get},
		{"page", 1, s.items.page, &reads.Page},
		{"query", 1, s.items.query, &reads.Query},
		{"concurrent get", s.connections[0], s.items.get, &reads.ConcurrentGet},
	} {
		m := measurement{name: read.name, label: report.FormatCount(s.items.count), plan: s.plan(read.connections), worker: s.readers(read.request)}
		row, _, err := s.measure(ctx, m)
		if err != nil {
			return err
		}
		if len(row.Errors) > 0 {
			s.recordFailure(read.name, fmt.Errorf("requests failed (%v): %s", row.Errors, row.FirstError))
		}
		*read.row = row
	}
	return nil
}

// measureSettledReads waits until the node has stopped writing to disk, warms its caches and
// measures the reads.
func (s *scaleBench) measureSettledReads(ctx context.Context, reads *report.ScaleReads) error {
	const idleBytes = 1 << 20 // an idle node writes less than this between two polls
	previous := int64(-2 * idleBytes)
	if err := s.waitFor(ctx, "compaction", min(s.settle, 5*time.Second), func() error {
		usage := s.FirstNodeUsage()
		if usage == nil {
			return errors.New("cannot read the node's resource usage")
		}
		written := usage[0].WrittenBytes - previous
		previous += written
		if written >= idleBytes {
			return fmt.Errorf("the node wrote %d bytes since the last poll", written)
		}
		return nil
	}); err != nil {
		return err
	}
	warmUp := load.Plan{Connections: s.connections[0], Duration: s.settle}
	if _, _, err := s.measure(ctx, measurement{name: "warm-up", plan: warmUp, worker: s.readers(s.items.get)}); err != nil {
		return err
	}
	return s.measureReads(ctx, reads)
}

// measureBackup takes a backup and deletes it.
func (s *scaleBench) measureBackup(ctx context.Context, stage *report.ScaleStage) error {
	ctx, cancel := context.WithTimeout(ctx, s.stepTimeout)
	defer cancel()
	file := filepath.Join(s.Scratch, "backup.tar")
	start := time.Now()
	if err := harness.RunTool(ctx, s.Binary, s.Password, s.Cluster.Addr(0), "backup", "--out", file); err != nil {
		return errors.Join(err, os.RemoveAll(file+".partial"))
	}
	info, err := os.Stat(file)
	if err != nil {
		return err
	}
	stage.BackupSeconds, stage.BackupBytes = time.Since(start).Seconds(), info.Size()
	return os.Remove(file)
}

// measureRestart restarts the node gracefully. It measures the disk space while the node is down,
// because no compaction has temporary files at that time.
func (s *scaleBench) measureRestart(ctx context.Context, stage *report.ScaleStage) error {
	start := time.Now()
	s.recordFailure("shutdown", s.Cluster.Stop(0))
	stage.StopSeconds, stage.DiskBytes = time.Since(start).Seconds(), s.DiskBytes()
	start = time.Now()
	if err := s.Cluster.Start(0); err != nil {
		return err
	}
	reader := s.items.worker(s.Cluster.Addr(0), s.items.get)
	defer reader.Close() //nolint:errcheck // no request is in flight
	if err := s.waitFor(ctx, "the restart", 10*time.Millisecond, func() error {
		if o := reader.Do(); o.Class() != "" {
			return errors.Join(fmt.Errorf("get failed (%s)", o.Class()), o.Err)
		}
		return nil
	}); err != nil {
		return err
	}
	stage.RestartSeconds = time.Since(start).Seconds()
	return nil
}

// waitFor polls check until it succeeds, a node exits or --step-timeout elapses. It periodically
// prints the latest error as progress.
func (s *scaleBench) waitFor(ctx context.Context, event string, interval time.Duration, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, s.stepTimeout)
	defer cancel()
	for printed := time.Now(); ; {
		err := check()
		if err == nil {
			return nil
		}
		if time.Since(printed) >= scaleProgressInterval {
			printed = time.Now()
			fmt.Fprintf(os.Stderr, "waiting for %s: %v\n", event, err)
		}
		if stopErr := client.Sleep(ctx, interval); stopErr != nil || s.ExitError() != nil {
			return fmt.Errorf("wait for %s: %w", event, errors.Join(err, stopErr))
		}
	}
}
