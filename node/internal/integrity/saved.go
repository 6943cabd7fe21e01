package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
)

// saveRetryDelay is the delay after a failure to save a state, which usually means a full disk.
const saveRetryDelay = 30 * time.Second

// saver tracks the saved states of deleted replicas.
type saver struct {
	busy atomic.Bool                          // whether a state is being saved
	list atomic.Pointer[[]storage.SavedState] // cached, so that a report does not wait for the disk
}

func (n *Node) savedStates() []storage.SavedState {
	if list := n.saver.list.Load(); list != nil {
		return *list
	}
	return nil
}

func (n *Node) listSavedStates() error {
	list, err := n.store.SavedStates()
	n.saver.list.Store(&list)
	return err
}

// OpenSavedState opens a saved state of this node, or returns an EntityNotFound error.
func (n *Node) OpenSavedState(name string) (io.ReadCloser, error) { return n.store.OpenSaved(name) }

// DeleteSavedState deletes a saved state of this node, or returns an EntityNotFound error.
func (n *Node) DeleteSavedState(name string) error {
	return errors.Join(n.store.DeleteSaved(name), n.listSavedStates())
}

// ensureSaved reports whether a replica that has left its group may be deleted. If the replica
// differs from others, it may be the correct one, so its state is first saved in the background.
// A state with a corrupt file cannot be read, and is not saved.
func (n *Node) ensureSaved(p entity.Partition, number uint32) (bool, error) {
	if n.removalFailed(p) {
		return true, nil
	}
	r, err := n.ensureOpen(p, number)
	if err != nil {
		return false, err
	}
	f := r.Failure()
	all, err := n.verifications()
	if err != nil {
		return false, err
	}
	differs := f != nil && f.Cause == replica.CauseMismatch || all[p].NoMajority || slices.Contains(all[p].Disputed, n.serverID(number))
	// A recovered cluster has a new ID, and can reuse replica numbers.
	name := fmt.Sprintf("partition-%d-replica-%d-%x.tar", p, number, n.cluster.ID[12:])
	if !differs || n.store.Corrupt()[p] != "" || n.store.CheckSaved(name) == nil {
		return true, nil
	}
	// Record the cause, because the remaining replicas can agree before the state is saved.
	if !f.HasBadData() {
		if err := r.Fail(Failure{Cause: replica.CauseMismatch, Index: all[p].Index, Error: "replica was removed while the states differed"}); err != nil {
			return false, err
		}
	}
	if n.saver.busy.CompareAndSwap(false, true) {
		n.work.Go(func() {
			defer n.saver.busy.Store(false)
			err := n.saveState(n.workCtx, p, name)
			if err == nil {
				n.log.Info("state of replica saved", "partition", p, "file", name)
				return
			}
			n.log.Error("failed to save state of replica; retrying", "partition", p, "error", err)
			select {
			case <-time.After(saveRetryDelay):
			case <-n.workCtx.Done():
			}
		})
	}
	return false, nil
}

// saveState writes a backup file that contains only the local states of partition p and the system
// partition. That is enough to export the partition's applications.
func (n *Node) saveState(ctx context.Context, p entity.Partition, name string) (err error) {
	partitions := n.Cluster().Partitions
	spools := map[entity.Partition]*storage.Spool{}
	for _, q := range []entity.Partition{p, entity.System} {
		if spools[q], err = n.store.State().Spool(ctx, q, n.store.FS().PathJoin(n.store.SpoolDir(), fmt.Sprint("save-", q))); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, spools[q].Remove()) }()
	}
	if n.Cluster().Partitions != partitions {
		return errors.New("partitions were added concurrently")
	}
	needed := uint64(spools[p].Size()+spools[entity.System].Size()) + n.cfg.MinFreeBytes
	if free, err := n.store.FreeBytes(); err == nil && free < needed {
		return fmt.Errorf("%d more bytes of free disk space are required", needed-free)
	}
	manifest := archive.Manifest{Cluster: n.cluster.ID.String(), Created: time.Now().UTC(), Partitions: partitions, Version: n.cfg.Version}
	file := archive.NewWriter(manifest, func(q entity.Partition) (archive.Section, error) {
		if spools[q] == nil {
			return archive.Section{ReadCloser: io.NopCloser(strings.NewReader(""))}, nil
		}
		content, err := spools[q].Open()
		return archive.Section{ReadCloser: content, Size: spools[q].Size()}, err
	})
	return errors.Join(n.store.Save(name, file), file.Close())
}
