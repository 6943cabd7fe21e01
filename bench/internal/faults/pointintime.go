package faults

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/ledger"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// archiveTimeout limits each wait for the log archive. It is generous because the machine may be
// busy.
const archiveTimeout = 3 * time.Minute

// restoreCheck verifies point-in-time restore. It writes to a ledger in every application, restores
// the cluster's archive to past times, and compares the results with the recorded history. On a
// nil restoreCheck, runWhile only calls its argument and checkpoint does nothing.
type restoreCheck struct {
	*harness.TestCluster
	binary string // binary that restores the archive and serves the result
	store  string // value of the cluster's backup-to setting

	ledgers     []*ledger.Ledger
	digests     liveDigests
	checkpoints []time.Time // times at which digests were recorded
	moveTimes   []time.Time // times at which moves were requested
	compared    int         // number of restored partitions that had a live digest
}

// storeDir returns the directory for the backups and archived logs of the cluster.
func storeDir(b *harness.TestCluster) string { return filepath.Join(b.Scratch, "store") }

// newRestoreCheck waits until the store can be restored, and creates the ledgers in the given
// collection. The store must contain no other cluster.
func newRestoreCheck(ctx context.Context, b *harness.TestCluster, binary, collection string) (*restoreCheck, error) {
	r := &restoreCheck{TestCluster: b, binary: binary, store: storeDir(b), digests: liveDigests{}}
	if err := waitForTimelines(ctx, b); err != nil {
		return nil, err
	}
	for i := range b.Apps {
		l, err := ledger.New(ctx, b.Application(i), collection)
		if err != nil {
			return nil, err
		}
		r.ledgers = append(r.ledgers, l)
	}
	return r, nil
}

// timelineFile is the file whose creation completes the start of a timeline.
const timelineFile = "timeline.json"

// storedTimelines returns the paths of the timeline files in the store directory.
func storedTimelines(b *harness.TestCluster) ([]string, error) {
	return filepath.Glob(filepath.Join(storeDir(b), "log-*", "*", "*", timelineFile))
}

// waitForTimelines waits until the store has a timeline file for every partition.
func waitForTimelines(ctx context.Context, b *harness.TestCluster) error {
	return client.Retry(ctx, archiveTimeout, func() error {
		view, err := b.ClusterView()
		if err != nil {
			return err
		}
		paths, err := storedTimelines(b)
		if err != nil {
			return err
		}
		started := map[string]bool{}
		for _, path := range paths {
			if filepath.Base(path) == timelineFile {
				started[filepath.Dir(filepath.Dir(path))] = true
			}
		}
		if len(started) < len(view.Partitions) {
			return fmt.Errorf("only %d of %d partitions have a timeline in the store", len(started), len(view.Partitions))
		}
		return nil
	})
}

// runWhile writes to the ledgers while it calls do. The cluster must be healthy when do returns.
func (r *restoreCheck) runWhile(ctx context.Context, do func() error) error {
	if r == nil {
		return do()
	}
	for _, l := range r.ledgers {
		inner := do
		do = func() error { return l.RunWhile(ctx, inner) }
	}
	return do()
}

// checkpoint records the digests of the application partitions. No writes should be in progress,
// because a digest is useful only if its partition is still at the same index afterward.
func (r *restoreCheck) checkpoint(ctx context.Context, omitted ...int) error {
	if r == nil {
		return nil
	}
	var view harness.ClusterView
	err := client.Retry(ctx, archiveTimeout, func() (err error) { view, err = r.ClusterView(); return err })
	for p := 1; p < len(view.Partitions) && err == nil; p++ {
		err = client.Retry(ctx, archiveTimeout, func() error {
			var v struct {
				Data struct{ Replicas []server.Digest }
			}
			err := r.ClusterRequest(http.MethodGet, fmt.Sprintf("/verify/%d", p), &v)
			for _, d := range v.Data.Replicas {
				if d.Sum != "" && !slices.Contains(omitted, p) {
					r.digests[logPosition{p, d.Applied}] = d.Sum
				}
			}
			return err
		})
	}
	r.checkpoints = append(r.checkpoints, time.Now().Round(0))
	return err
}

// logPosition identifies an entry in the log of a partition.
type logPosition struct {
	partition int
	index     uint64
}

// liveDigests holds the state hashes that the running cluster reported.
type liveDigests map[logPosition]string

// compare compares restored partitions with the live ones at the same index, and returns the number
// of comparisons. "trellis check" prints only a prefix of each hash.
func (live liveDigests) compare(restored []server.Digest) (compared int, err error) {
	for _, d := range restored {
		want, found := live[logPosition{d.Partition, d.Applied}]
		if !found {
			continue
		}
		compared++
		if !strings.HasPrefix(want, d.Sum) {
			err = errors.Join(err, fmt.Errorf("restored partition %d has digest %s at index %d, but the live partition had %s", d.Partition, d.Sum, d.Applied, want))
		}
	}
	return compared, err
}

// verify restores the archive to a random checkpoint, and to n times at which a batch or a move
// was in flight. The cluster must be running, and there must be a checkpoint after the last batch.
// If inspect is not nil, verify also calls it with the address of each restored node.
func (r *restoreCheck) verify(ctx context.Context, rng *rand.Rand, n int, inspect func(addr string) error) error {
	start, batches := time.Now(), 0
	for _, l := range r.ledgers {
		batches += l.Batches()
		// Retry, because the last batches may not have been archived yet.
		if err := client.Retry(ctx, archiveTimeout, func() error { return r.verifyExport(ctx, l, r.checkpoints[len(r.checkpoints)-1]) }); err != nil {
			return fmt.Errorf("wait until all batches are archived: %w", err)
		}
	}
	listing, err := offlineTool(ctx, r.TestCluster, r.binary, "backup", "list", "--from", r.store)
	if err != nil {
		return err
	}
	if bytes.Contains(bytes.ToLower(listing), []byte("gap")) {
		return fmt.Errorf("archive has a gap:\n%s", listing)
	}
	times := []time.Time{r.checkpoints[rng.IntN(len(r.checkpoints))]}
	for range n {
		times = append(times, r.ledgers[rng.IntN(len(r.ledgers))].RandomTime(rng))
	}
	for i := 1; i < len(times) && len(r.moveTimes) > 0; i += 2 {
		times[i] = r.moveTimes[rng.IntN(len(r.moveTimes))].Add(time.Duration(rng.Int64N(int64(moveWindow))))
	}
	for _, at := range times {
		if err := r.verifyRestore(ctx, at, inspect); err != nil {
			return fmt.Errorf("restore to %s: %w", formatTime(at), err)
		}
	}
	if r.compared == 0 {
		return errors.New("no restored partition was at the index of a live digest")
	}
	backups, err := filepath.Glob(filepath.Join(r.store, "*.tar"))
	fmt.Fprintf(r.Out, "restored to %d times in a history of %d batches and %d backups in %s; %d restored partitions had the live digest\n",
		len(times), batches, len(backups), time.Since(start).Round(time.Second), r.compared)
	return err
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

// verifyExport exports a ledger from the archive as of the given time, and checks its state.
func (r *restoreCheck) verifyExport(ctx context.Context, l *ledger.Ledger, at time.Time) error {
	export, err := offlineTool(ctx, r.TestCluster, r.binary, "export", "--from", r.store, "--at", formatTime(at),
		"--org", l.App.Org, "--app", l.App.App, "--collection", l.Collection, "-o", "-")
	if err != nil {
		return err
	}
	state := ledger.State{}
	for text := range bytes.Lines(export) {
		var line struct {
			Kind string
			Data ledger.Entity
		}
		if err := json.Unmarshal(text, &line); err != nil {
			return fmt.Errorf("parse export: %w", err)
		}
		if line.Kind == "entity" {
			state[line.Data.Name] = line.Data.Value
		}
	}
	return l.Check(state, at)
}

// verifyRestore restores the cluster to the given time, and checks its data directory, digests and
// ledgers. It keeps the directory if a check fails.
func (r *restoreCheck) verifyRestore(ctx context.Context, at time.Time, inspect func(addr string) error) (err error) {
	dir := filepath.Join(r.Scratch, "point-in-time")
	restored, err := restoreNode(ctx, r.TestCluster, r.binary, dir, "--from", r.store, "--at", formatTime(at))
	if err != nil {
		return err
	}
	defer func() {
		if err = errors.Join(err, restored.Close()); err == nil {
			err = os.RemoveAll(dir)
		}
	}()
	report, err := restored.Check(ctx, 0)
	if err != nil {
		return err
	}
	if !report.Clean {
		return fmt.Errorf("check failed: %s", report.Output)
	}
	compared, err := r.digests.compare(report.Digests)
	r.compared += compared
	if err != nil {
		return err
	}
	if err := errors.Join(restored.Start(0), restored.WaitReady(ctx, 0)); err != nil {
		return err
	}
	for _, l := range r.ledgers {
		state, err := l.Read(ctx, restored.Addr(0))
		if err == nil {
			err = l.Check(state, at)
		}
		if err != nil {
			return fmt.Errorf("verify application %s: %w", l.App.App, err)
		}
	}
	if inspect != nil {
		return inspect(restored.Addr(0))
	}
	return nil
}

// restoreNode runs "trellis restore" with the given arguments, and returns the result as a stopped
// single-node cluster in dir. The node does not inherit the serve arguments of the original
// cluster, so it does not write to the store. The caller must close the cluster.
func restoreNode(ctx context.Context, b *harness.TestCluster, binary, dir string, args ...string) (*cluster.Cluster, error) {
	cfg := b.Config()
	cfg.Nodes = 1
	cfg.Binary = binary
	cfg.Dir = dir
	cfg.Args = nil
	cfg.Network = false
	cfg.Disks = false
	restored, err := cluster.New(ctx, cfg)
	if err != nil {
		return nil, err
	}
	if err = errors.Join(os.RemoveAll(dir), os.MkdirAll(filepath.Dir(restored.DataDir(0)), 0o755)); err == nil {
		_, err = offlineTool(ctx, b, binary, append([]string{"restore", "--data-dir", restored.DataDir(0), "--node-id", "node0"}, args...)...)
	}
	if err != nil {
		return nil, errors.Join(err, restored.Close())
	}
	return restored, nil
}

// offlineTool runs a subcommand that needs the cluster's secret but no running node, and returns
// its standard output.
func offlineTool(ctx context.Context, b *harness.TestCluster, binary string, args ...string) ([]byte, error) {
	return harness.ToolOutput(ctx, binary, []string{"TRELLIS_CLUSTER_SECRET=" + b.Secret()}, args...)
}
