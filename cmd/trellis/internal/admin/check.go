package admin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func newCheck() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check",
		Short: "Verify the data directory of a stopped node",
		Long: `Verify the data directory of a stopped node. The command checks the checksum of
every block, each partition's Raft log against its applied index, and the
consistency of entities, indexes, unique values and counts.

It prints a digest for each partition in the directory, and exits with status 1
if it finds a problem. It does not repair corruption, but it completes operations
that were in progress when the node stopped, as the next start would.`,
		Args: cobra.NoArgs,
	}
	dir := cmd.Flags().String("data-dir", serve.Defaults.Node.Storage.Dir, "data directory of the node to verify (env: TRELLIS_DATA_DIR)")
	cmd.PreRunE = defaultToNodeSettings("data-dir")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return check(cmd.Context(), *dir, cmd.OutOrStdout())
	}
	return cmd
}

// rejectOld returns an error if a store is not converted yet, or needs an earlier release.
func rejectOld(store *storage.Store) error {
	old, err := raftfsm.CheckStore(store)
	if old != 0 {
		return fmt.Errorf(`the data is not converted yet; run "trellis check" of %s`, protocol.Release(old))
	}
	return err
}

// check verifies a data directory and writes a report to out. It returns client.ErrReported if the
// report lists any problems.
func check(ctx context.Context, dir string, out io.Writer) (err error) {
	if _, err := os.Stat(dir); err != nil {
		return fmt.Errorf("check data directory: %w", err)
	}
	cfg := storage.DefaultConfig(dir)
	cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	cfg.Existing = true
	cfg.CheckOld = rejectOld
	cfg.Halt = func(err error) {
		fmt.Fprintln(os.Stderr, "trellis: check:", err)
		os.Exit(1)
	}
	store, err := storage.Open(cfg)
	if err != nil {
		return fmt.Errorf("check: open storage: %w", err)
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	if err := rejectOld(store); err != nil {
		return fmt.Errorf("check: %w", err)
	}

	view := store.State().View(entity.System)
	cluster, found, err := tables.Cluster.Get(view)
	if err = errors.Join(err, view.Close()); err != nil {
		return fmt.Errorf("check: read cluster record: %w", err)
	}
	// List the partitions that are present in the store, instead of using the partition count from
	// the cluster's metadata. A node may store only some partitions, and may not have received that
	// metadata yet.
	partitions, err := store.Partitions()
	if err != nil {
		return fmt.Errorf("check: list partitions: %w", err)
	}
	report := func(format string, args ...any) {
		_, werr := fmt.Fprintf(out, format+"\n", args...)
		err = errors.Join(err, werr)
	}
	report("node %s, cluster %s, %d application partitions", store.Identity().NodeID, store.Identity().Cluster, cluster.Partitions)
	if share, shareErr := recovery.ReadShare(store, cfg.Dir); shareErr != nil {
		return fmt.Errorf("check: %w", shareErr)
	} else if share != nil {
		report("restored as share %s with the restore point %s", share.Share, share.Point)
	} else if !found {
		report("the cluster record has not been applied yet; it may still be in the log of partition 0")
	}
	problems := 0
	for _, p := range partitions {
		n, perr := checkPartition(ctx, store, p, report)
		problems += n
		if perr != nil {
			problems++
			report("partition %d: %v", p, perr)
		}
		if found && uint32(p) > cluster.Partitions {
			problems++
			report("partition %d: not a partition of this cluster", p)
		}
	}
	if err != nil {
		return err
	}
	if problems > 0 {
		report("found %d problems", problems)
		return client.ErrReported
	}
	report("clean")
	return nil
}

func checkPartition(ctx context.Context, store *storage.Store, p entity.Partition, report func(string, ...any)) (problems int, err error) {
	view := store.State().View(p)
	defer func() { err = errors.Join(err, view.Close()) }()
	applied, err := view.Applied()
	if err != nil {
		return 0, err
	}
	log, err := raftlog.Verify(store, p, applied)
	if err != nil {
		return 0, err
	}
	rep, err := verify.Partition(ctx, view)
	if err != nil {
		return 0, err
	}
	digest, err := store.State().Digest(ctx, p)
	if err != nil {
		return 0, err
	}
	replica, err := store.Replica(p)
	if err != nil {
		return 0, err
	}
	report("partition %d: replica %d, applied %d, log %d to %d, %d keys, %s, digest %x",
		p, replica, applied, log.First, log.Last, digest.Keys, client.FormatCount(rep.Applications, "application"), digest.Sum[:8])
	for _, problem := range rep.Problems {
		report("partition %d: %s", p, problem)
	}
	return len(rep.Problems), nil
}
