package recovery_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func start(t *testing.T, dir string) *node.Node {
	t.Helper()
	cfg := node.DefaultConfig(dir)
	cfg.Name, cfg.Partitions = "n", 2
	cfg.Log = slog.New(slog.DiscardHandler)
	cfg.Halt = func(err error) { t.Errorf("halt: %v", err) }
	n, err := node.Start(context.Background(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func config(dir string) recovery.Config {
	c := recovery.Config{Storage: storage.DefaultConfig(dir)}
	c.Storage.Log = slog.New(slog.DiscardHandler)
	return c
}

func plan(t *testing.T, dir string) *recovery.Recovery {
	t.Helper()
	r, err := recovery.PlanRecovery(context.Background(), config(dir))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestMissingPartitionIsRecreated verifies that a missing partition is recreated only on request,
// and that the recovered node then serves all partitions.
func TestMissingPartitionIsRecreated(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	dir := t.TempDir()
	n := start(t, dir)
	old := n.Cluster()
	if err := n.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if r, err := recovery.PlanRecovery(ctx, config(dir)); !fault.Is(err, fault.Conflict) {
		t.Fatalf("PlanRecovery of an intact single-node cluster = %+v, %v; want Conflict", r, err)
	}
	store, err := storage.Open(config(dir).Storage)
	if err != nil {
		t.Fatal(err)
	}
	// Partition 2 is left with an empty replica that a repair has stopped.
	stopped := &replica.Failure{Cause: replica.CauseRepair}
	if err := errors.Join(store.Drop(ctx, 2), store.Adopt(2, 1), replica.StoreFailure(store, 2, 1, stopped), store.Drop(ctx, 1), store.Close()); err != nil {
		t.Fatal(err)
	}

	r := plan(t, dir)
	if !slices.Equal(r.Missing, []entity.Partition{1, 2}) || len(r.Replicas) != 1 {
		t.Errorf("missing %v, held %v", r.Missing, r.Replicas)
	}
	if err := r.Run(ctx, false); !fault.Is(err, fault.Conflict) {
		t.Errorf("missing partition was not reported as a conflict: %v", err)
	}
	if err := errors.Join(r.Run(ctx, true), r.Close()); err != nil {
		t.Fatal(err)
	}
	n = start(t, dir)
	defer func() {
		if err := n.Close(ctx); err != nil {
			t.Error(err)
		}
	}()
	now := n.Cluster()
	if now.ID == old.ID || now.Key != old.Key || now.Partitions != 2 {
		t.Errorf("cluster %+v became %+v", old, now)
	}
	if err := n.Healthy(ctx); err != nil || len(n.Partitions()) != 3 {
		t.Errorf("%d partitions, %v", len(n.Partitions()), err)
	}
}

// TestInterruptedRecoveryMustBeResumed verifies that a node does not start after an interrupted
// recovery, and that running the recovery again completes it.
func TestInterruptedRecoveryMustBeResumed(t *testing.T) {
	t.Parallel()
	ctx := context.Background()
	dir := t.TempDir()
	if err := start(t, dir).Close(ctx); err != nil {
		t.Fatal(err)
	}
	store, err := storage.Open(config(dir).Storage)
	if err != nil {
		t.Fatal(err)
	}
	wanted := entity.NewID()
	if err := errors.Join(store.StartWork(storage.Work{Name: "recover", Cluster: wanted}), store.Close()); err != nil {
		t.Fatal(err)
	}
	if _, err := storage.Open(config(dir).Storage); !fault.Is(err, fault.Conflict) {
		t.Errorf("Open during an unfinished recovery: got %v, want Conflict", err)
	}
	r := plan(t, dir)
	if !r.Resumes {
		t.Error("Resumes = false after an interrupted recovery")
	}
	if err := errors.Join(r.Run(ctx, false), r.Close()); err != nil {
		t.Fatal(err)
	}
	n := start(t, dir)
	if err := n.Close(ctx); err != nil || n.Cluster().ID != wanted {
		t.Errorf("cluster %s, wanted %s: %v", n.Cluster().ID, wanted, err)
	}
}

func TestFailingEntryIsDiscardedOnlyOnRequest(t *testing.T) {
	t.Parallel()
	ctx, dir := t.Context(), t.TempDir()
	if err := start(t, dir).Close(ctx); err != nil {
		t.Fatal(err)
	}
	store, err := storage.Open(config(dir).Storage)
	if err != nil {
		t.Fatal(err)
	}
	log, err := raftlog.Open(store, 1)
	if err != nil {
		t.Fatal(err)
	}
	bad := &raft.Log{Index: store.Log().Last(1) + 1, Term: 9, Data: []byte("malformed")}
	if err := errors.Join(log.StoreLog(bad), store.Drop(ctx, 2), store.Close()); err != nil {
		t.Fatal(err)
	}
	r := plan(t, dir)
	var failed *raftfsm.ApplyError
	if err := errors.Join(r.Run(ctx, true), r.Close()); !errors.As(err, &failed) || failed.Index != bad.Index {
		t.Fatalf("got %v, want the failure of entry %d", err, bad.Index)
	}
	r = plan(t, dir)
	r.DiscardFailed = true
	if err := errors.Join(r.Run(ctx, true), r.Close()); err != nil || len(r.Discarded) != 1 {
		t.Fatalf("got files %v and error %v, want one file", r.Discarded, err)
	}
	n := start(t, dir)
	if err := errors.Join(n.Healthy(ctx), n.Close(ctx)); err != nil {
		t.Error(err)
	}
}
