package admin

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/storage/entity"
)

// partitionRestore implements "trellis restore --partition". It restores the partition into a
// temporary directory, and uploads a snapshot of it to a running node.
type partitionRestore struct {
	cluster   clusterCommand
	source    *archiveSource
	partition uint32
	scratch   string
	loss      lossFlags
}

// addFlags adds the flags of --partition to cmd, and rejects them if --partition is missing.
func (r *partitionRestore) addFlags(cmd *cobra.Command) {
	cmd.Flags().Uint32Var(&r.partition, "partition", 0, "replace this lost partition of the running cluster at --url, instead of creating a data directory")
	cmd.Flags().StringVar(&r.scratch, "scratch", "", scratchUsage)
	r.loss.add(cmd)
	r.cluster.AddFlags(cmd)
	configureClient := cmd.PersistentPreRunE
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if !cmd.Flags().Changed("partition") {
			if err := rejectFlags(cmd, "requires --partition", "url", "env", "superuser", "scratch", "lost", "accept-data-loss"); err != nil {
				return err
			}
			if err := client.CheckInput(cmd, args); err != nil {
				return err
			}
			return defaultToNodeSettings("data-dir", "node-id")(cmd, args)
		}
		if r.partition == 0 {
			return errors.New(`--partition must be at least 1; every node has partition 0, so run "trellis cluster repair 0" or restore the whole cluster`)
		}
		if r.source.from == "-" {
			return errors.New("with --partition, --from must be a store or the path of a backup file")
		}
		if err := rejectFlags(cmd, "cannot be used with --partition", "data-dir", "node-id", "share", "cluster"); err != nil {
			return err
		}
		return configureClient(cmd, args)
	}
}

// rejectFlags returns an error with the given reason if any of the named flags was set.
func rejectFlags(cmd *cobra.Command, reason string, names ...string) error {
	for _, name := range names {
		if cmd.Flags().Changed(name) {
			return fmt.Errorf("--%s %s", name, reason)
		}
	}
	return nil
}

func (r *partitionRestore) run(ctx context.Context, isFile bool, out, stderr io.Writer) error {
	var running server.ClusterView
	if err := r.cluster.Do(ctx, http.MethodGet, "/system/cluster", &running); err != nil {
		return err
	}
	query := r.loss.query()
	query.Set("empty", "true")
	plan, err := r.cluster.requestRepair(ctx, fmt.Sprint(r.partition), query, false)
	if err != nil {
		return err
	}
	return withScratch(r.scratch, func(scratch *recovery.Scratch) error {
		if len(plan.Obstacles) == 0 || !r.loss.accept {
			at, err := r.load(ctx, scratch, running.Cluster, isFile, stderr)
			if err != nil {
				return fmt.Errorf("restore partition %d from %s: %w", r.partition, r.source.from, err)
			}
			if len(plan.Losses) > 0 {
				plan.Losses[0] = fmt.Sprintf("All writes after %s, if there were any, including revocations and password changes. "+
					"Applications that were created in the partition or moved to it later become empty.", backup.FormatTime(at))
			}
		}
		return r.cluster.runPlan(out, r.loss.accept, func(accept bool) (done node.RepairPlan, err error) {
			if accept {
				done, err = r.upload(ctx, scratch)
				done.Losses = plan.Losses
				return done, err
			}
			return plan, nil
		})
	})
}

// load restores the partition of the cluster with the given ID, and returns the time of its state.
// Another cluster, even a restored one, can use the same numbers for other applications.
func (r *partitionRestore) load(ctx context.Context, scratch *recovery.Scratch, cluster string, isFile bool, stderr io.Writer) (time.Time, error) {
	p := entity.Partition(r.partition)
	if isFile {
		f, err := os.Open(r.source.from)
		if err != nil {
			return time.Time{}, err
		}
		defer f.Close()
		manifest, err := scratch.LoadBackup(ctx, bufio.NewReaderSize(f, 1<<20), p)
		if errors.Is(err, io.EOF) {
			return manifest.Created, errors.New("the backup is older than the partition")
		}
		if err != nil {
			return manifest.Created, err
		}
		if manifest.Cluster != cluster {
			return manifest.Created, fmt.Errorf("the backup belongs to cluster %s, but the running cluster is %s", manifest.Cluster, cluster)
		}
		return manifest.Created, nil
	}
	r.source.cluster = cluster
	archive, err := r.source.open(ctx, stderr)
	if err != nil {
		return time.Time{}, err
	}
	plan, err := archive.Plan(ctx, p, r.source.at.Time)
	if err != nil {
		return time.Time{}, err
	}
	loaded, err := scratch.Load(ctx, plan)
	warnIfUncertain(stderr, []recovery.Loaded{loaded})
	return loaded.Last, err
}

func (r *partitionRestore) upload(ctx context.Context, scratch *recovery.Scratch) (plan node.RepairPlan, err error) {
	snapshot, err := scratch.Snapshot(ctx, entity.Partition(r.partition))
	if err != nil {
		return plan, err
	}
	defer snapshot.Close()
	r.cluster.ContentType = "application/octet-stream"
	path := fmt.Sprintf("/system/cluster/restore/%d?%s&acceptDataLoss=true", r.partition, r.loss.query().Encode())
	err = r.cluster.DoWithTimeout(ctx, node.RestoreTimeout, http.MethodPost, path, io.NopCloser(snapshot), &plan)
	return plan, err
}
