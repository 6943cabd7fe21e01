package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/history"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// corruptionTest implements the damage command. It corrupts copies of a killed server's data
// directory, one corruption per copy. The server must either report an error or return exactly the
// correct data.
type corruptionTest struct {
	*harness.TestCluster
	trials  int
	clients int
	write   time.Duration

	rng      *rand.Rand
	original string // saved copy of the killed server's data directory
	recorder *history.Recorder
	listing  history.Listing // expected contents of the collection
}

// Possible outcomes of a corruption trial.
const (
	outcomeStartFailed   = "server failed to start"
	outcomeDetected      = "detected while serving"
	outcomeCheckDetected = "responses correct, detected by check"
	outcomeHarmless      = "responses correct, check passed"
	outcomeWrongData     = "SERVED WRONG DATA"
)

func (d *corruptionTest) Flags(f *pflag.FlagSet) {
	f.IntVar(&d.trials, "trials", 40, "number of corrupted copies to test")
	f.IntVar(&d.clients, "clients", 64, "number of clients that write the initial data")
	f.DurationVar(&d.write, "write", 2*time.Second, "duration of each of the two write phases, before and after the restart that precedes the kill")
}

func (d *corruptionTest) Prepare(context.Context) error {
	d.rng = rand.New(rand.NewPCG(d.Seed, 1))
	return nil
}

func (d *corruptionTest) Run(ctx context.Context) error {
	fmt.Fprintf(d.Out, "seed %d\n", d.Seed)
	if err := d.fill(ctx); err != nil {
		return err
	}
	counts := make(map[string]int)
	for trial := range d.trials {
		w, err := d.randomCorruption()
		if err != nil {
			return err
		}
		outcome, detail, err := d.runTrial(ctx, w)
		if err != nil {
			return fmt.Errorf("run trial %d (%s): %w", trial, w, err)
		}
		counts[outcome]++
		fmt.Fprintf(d.Out, "trial %d: %s: %s (%s)\n", trial, w, outcome, detail)
	}
	for _, outcome := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(d.Out, "%d × %s\n", counts[outcome], outcome)
	}
	if counts[outcomeWrongData] > 0 {
		return fmt.Errorf("server returned corrupt data in %d trials (seed %d)", counts[outcomeWrongData], d.Seed)
	}
	return nil
}

// fill creates the data directory that the trials corrupt. It writes data, restarts the server to
// flush that data to disk, writes more and kills the server. It then saves a copy of the directory
// and verifies that the data is intact.
func (d *corruptionTest) fill(ctx context.Context) error {
	cfg := history.DefaultConfig()
	cfg.Apps = d.Apps
	cfg.Nodes = d.Cluster.Addrs()
	cfg.Collection = "records"
	cfg.Clients = d.clients
	cfg.Seed = d.Seed
	cfg.HotKeys = 1000
	cfg.PerKey = 10
	cfg.Page = 1000
	cfg.Mix = history.Mix{Create: 5, Batch: 1, Update: 2, Delete: 1}
	var err error
	if d.recorder, err = history.NewRecorder(cfg); err != nil {
		return err
	}
	if err := d.recorder.RunWhile(ctx, func() error {
		return errors.Join(client.Sleep(ctx, d.write), d.Cluster.StopAll(), d.Start(ctx), client.Sleep(ctx, d.write), d.ExitError(), d.Cluster.Kill(0))
	}); err != nil {
		return err
	}
	d.original = filepath.Join(d.Scratch, "original")
	if err := errors.Join(os.CopyFS(d.original, os.DirFS(d.Cluster.DataDir(0))), d.Start(ctx)); err != nil {
		return err
	}
	if d.listing, err = d.recorder.Verify(0, 0); err != nil {
		return err
	}
	h := d.recorder.History()
	fmt.Fprintf(d.Out, "%d writes acknowledged, %d with unknown outcome, %d entities\n", len(h.Acks), h.Counts.Unknown, len(d.listing))
	_, err = checkHistory(h, append(h.Violations, h.CheckStale()...), time.Minute, d.Scratch)
	return errors.Join(err, d.Cluster.StopAll())
}

// corruption describes a modified byte or a truncation in one file.
type corruption struct {
	file   string // path relative to the data directory
	offset int64  // offset of the modified byte, or new length of a truncated file
	xor    byte   // bits to flip; 0 means that the file is truncated
	size   int64  // original file size, in bytes
}

// String describes the corruption.
func (w corruption) String() string {
	switch {
	case w.xor == 0:
		return fmt.Sprintf("%s truncated to %d of %d bytes", w.file, w.offset, w.size)
	}
	return fmt.Sprintf("%s byte %d of %d xor %#02x", w.file, w.offset, w.size, w.xor)
}

// apply corrupts the copy of the data directory at dir.
func (w corruption) apply(dir string) error {
	path := filepath.Join(dir, w.file)
	if w.xor == 0 {
		return os.Truncate(path, w.offset)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	data[w.offset] ^= w.xor
	return os.WriteFile(path, data, 0o644)
}

// randomCorruption picks a random non-empty file and either a byte to modify or a length to
// truncate it to.
func (d *corruptionTest) randomCorruption() (corruption, error) {
	var files []corruption
	err := filepath.WalkDir(d.original, func(path string, e os.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if !e.Type().IsRegular() {
			return nil
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		name, err := filepath.Rel(d.original, path)
		if info.Size() > 0 {
			files = append(files, corruption{file: name, size: info.Size()})
		}
		return err
	})
	if err != nil || len(files) == 0 {
		return corruption{}, errors.Join(fmt.Errorf("no files in %s", d.original), err)
	}
	w := files[d.rng.IntN(len(files))]
	if d.rng.IntN(2) == 0 {
		w.offset = w.size - 1 - d.rng.Int64N(min(w.size, 64<<10))
	} else {
		w.offset, w.xor = d.rng.Int64N(w.size), byte(1+d.rng.IntN(255))
	}
	return w, nil
}

// runTrial runs "trellis check" on one corrupted copy of the data and starts a server on a second,
// identical copy.
func (d *corruptionTest) runTrial(ctx context.Context, w corruption) (outcome, detail string, err error) {
	b := *d.TestCluster
	b.Scratch = filepath.Join(d.Scratch, "trial")
	b.Clusters = 0
	if b.Cluster, err = cluster.New(ctx, b.Config()); err != nil {
		return "", "", err
	}
	defer func() { err = errors.Join(err, b.Cluster.Close()) }()
	dir := b.Cluster.DataDir(0)
	prepareCopy := func() error {
		return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(d.original)), w.apply(dir))
	}
	if err := prepareCopy(); err != nil {
		return "", "", err
	}
	check, err := b.Cluster.Check(ctx, 0)
	if err = errors.Join(err, prepareCopy()); err != nil {
		return "", "", err
	}
	outcome, detail, err = d.serve(ctx, &b)
	switch {
	case outcome == outcomeHarmless && !check.Clean:
		return outcomeCheckDetected, lastLine(check.Output), err
	case outcome == outcomeWrongData && !check.Clean:
		detail += "; detected by check"
	}
	return outcome, detail, err
}

// serve starts the server on a corrupted copy and compares its responses with the expected data.
func (d *corruptionTest) serve(ctx context.Context, b *harness.TestCluster) (outcome, detail string, err error) {
	if err := b.Start(ctx); errors.Is(err, server.ErrExited) {
		return outcomeStartFailed, lastLine(b.Cluster.LogTail(0)), nil
	} else if err != nil {
		return "", "", err
	}
	listing, violations, err := d.recorder.Inspect(0, b.Cluster.Addr(0))
	violations = append(violations, history.Differences(d.listing, listing)...)
	switch {
	case ctx.Err() != nil:
		return "", "", ctx.Err()
	case err != nil && (client.StatusOf(err) >= 500 || b.Cluster.Died(0)):
		return outcomeDetected, err.Error(), nil
	case err != nil:
		return outcomeWrongData, err.Error(), nil
	case len(violations) > 0:
		return outcomeWrongData, fmt.Sprintf("%d mismatches, first: %s", len(violations), violations[0]), nil
	}
	return outcomeHarmless, "data unchanged", nil
}

// lastLine returns the last non-blank line of its argument.
func lastLine(text string) string {
	text = strings.TrimSpace(text)
	for i := len(text) - 1; i >= 0; i-- {
		if text[i] == '\n' {
			return text[i+1:]
		}
	}
	return text
}
