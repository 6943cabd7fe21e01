package recovery

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CheckUpgrade implements [storage.Config.CheckOld]. It also reads all data that [Upgrade] would
// convert, so that the release that wrote corrupt data can still open it.
func CheckUpgrade(ctx context.Context, store *storage.Store) error {
	old, err := raftfsm.CheckStore(store)
	if err != nil {
		return err
	}
	if old == 0 {
		return nil
	}
	if err := store.ReadAll(ctx); err != nil {
		// The cause is not wrapped, because its remedy is for the member of a cluster.
		return fmt.Errorf(`cannot read all data of %s, so it is not converted: %s; examine it with "trellis check" of that release, or restore a backup`,
			protocol.Release(old), err.Error())
	}
	return nil
}

// Upgrade prepares a data directory for its replicas. It converts that of a stopped single node
// from before [protocol.Oldest], which it treats like a backup: it keeps the state, and discards
// the log. It returns the errors of [raftfsm.CheckStore] before it changes anything.
//
// The protocol changes last, so the next start repeats an interrupted upgrade.
func Upgrade(store *storage.Store, log *slog.Logger) error {
	old, err := raftfsm.CheckStore(store)
	if err != nil {
		return err
	}
	if old == 0 {
		return nil
	}
	partitions, err := store.Partitions()
	if err != nil {
		return err
	}
	state := store.State()
	for _, p := range partitions {
		if err := raftfsm.DropOldSearch(state, p, partitions...); err != nil {
			return err
		}
	}
	if err := discardLogs(store, partitions); err != nil {
		return fmt.Errorf("discard the logs of an earlier release: %w", err)
	}
	b := state.NewBatch(entity.System)
	tables.Protocol.Put(b, protocol.Oldest)
	if err := errors.Join(b.Commit(), b.Close(), state.Flush()); err != nil {
		return fmt.Errorf("raise the protocol: %w", err)
	}
	log.Info("converted the data directory of an earlier release")
	return nil
}

// discardLogs empties the logs, whose commands no node that joins later could apply. It skips an
// index in each, so that a log archive starts a new timeline instead of continuing the old one.
func discardLogs(store *storage.Store, partitions []entity.Partition) error {
	// A store whose state is ahead of its log opens only if it has a marker, so the state first
	// catches up with the entries that have no effect, and skips an index only after that.
	for _, skipped := range []uint64{0, 1} {
		for _, p := range partitions {
			if err := applyPastLog(store, p, skipped); err != nil {
				return err
			}
		}
		if err := store.State().Flush(); err != nil {
			return err
		}
		for _, p := range partitions {
			number, err := store.Replica(p)
			if err != nil {
				return err
			}
			self := entity.Replica{Node: store.Identity().NodeID, Number: number}
			if err := raftlog.MakeStandalone(store, p, self.ServerID()); err != nil {
				return err
			}
		}
	}
	return nil
}

// applyPastLog raises the applied index of partition p to the end of its log, plus skipped.
func applyPastLog(store *storage.Store, p entity.Partition, skipped uint64) error {
	end, errEnd := raftlog.End(store, p)
	applied, errApplied := store.State().Applied(p)
	if err := errors.Join(errEnd, errApplied); err != nil {
		return err
	}
	b := store.State().NewBatch(p)
	b.SetApplied(max(end.Index+skipped, applied))
	return errors.Join(b.Commit(), b.Close())
}
