package integrity

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
)

// saveRetryDelay is the delay after a failure to save a state, which usually means a full disk.
const saveRetryDelay = 30 * time.Second

// SavedStates returns the cached list of saved states. The caller must not modify it.
func (g *Guard) SavedStates() []storage.SavedState {
	if list := g.saved.Load(); list != nil {
		return *list
	}
	return nil
}

func (g *Guard) listSavedStates() error {
	list, err := g.cfg.Store.SavedStates()
	g.saved.Store(&list)
	return err
}

// OpenSavedState opens a saved state of this node, or returns an EntityNotFound error.
func (g *Guard) OpenSavedState(name string) (io.ReadCloser, error) {
	return g.cfg.Store.OpenSaved(name)
}

// DeleteSavedState deletes a saved state of this node, or returns an EntityNotFound error.
func (g *Guard) DeleteSavedState(name string) error {
	return errors.Join(g.cfg.Store.DeleteSaved(name), g.listSavedStates())
}

// EnsureSaved reports whether a replica that has left its group may be deleted. If the replica
// differs from others, it may be the correct one, so its state is first saved in the background.
// That work continues until ctx is canceled. A state with a corrupt file cannot be read, and is not
// saved.
func (g *Guard) EnsureSaved(ctx context.Context, r *replica.Replica, number uint32) (bool, error) {
	p, f := r.Partition(), r.Failure()
	all, err := g.host.Verifications()
	if err != nil {
		return false, err
	}
	differs := f != nil && f.Cause == replica.CauseMismatch || all[p].NoMajority || slices.Contains(all[p].Disputed, g.serverID(number))
	// A recovered cluster has a new ID, and can reuse replica numbers.
	cluster := g.host.Cluster().ID
	name := fmt.Sprintf("partition-%d-replica-%d-%x.tar", p, number, cluster[12:])
	if !differs || g.cfg.Store.Corrupt()[p] != "" || g.cfg.Store.CheckSaved(name) == nil {
		return true, nil
	}
	// Record the cause, because the remaining replicas can agree before the state is saved.
	if !f.HasBadData() {
		if err := r.Fail(replica.Failure{Cause: replica.CauseMismatch, Index: all[p].Index, Error: "replica was removed while the states differed"}); err != nil {
			return false, err
		}
	}
	if g.saving.CompareAndSwap(false, true) {
		g.running.Go(func() {
			defer g.saving.Store(false)
			err := g.saveState(ctx, p, name)
			if err == nil {
				g.cfg.Log.Info("state of replica saved", "partition", p, "file", name)
				return
			}
			g.cfg.Log.Error("failed to save state of replica; retrying", "partition", p, "error", err)
			select {
			case <-time.After(saveRetryDelay):
			case <-ctx.Done():
			}
		})
	}
	return false, nil
}

// saveState writes a backup file that contains only the local states of partition p and the system
// partition. That is enough to export the partition's applications.
func (g *Guard) saveState(ctx context.Context, p entity.Partition, name string) (err error) {
	partitions := g.host.Partitions()
	spools := map[entity.Partition]*storage.Spool{}
	for _, q := range []entity.Partition{p, entity.System} {
		spools[q], err = g.cfg.Store.State().Spool(ctx, q, g.cfg.Store.FS().PathJoin(g.cfg.Store.SpoolDir(), fmt.Sprint("save-", q)))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, spools[q].Remove()) }()
	}
	if g.host.Partitions() != partitions {
		return errors.New("partitions were added concurrently")
	}
	needed := uint64(spools[p].Size()+spools[entity.System].Size()) + g.cfg.MinFreeBytes
	if free, err := g.cfg.Store.FreeBytes(); err == nil && free < needed {
		return fmt.Errorf("%d more bytes of free disk space are required", needed-free)
	}
	manifest := archive.Manifest{Cluster: g.host.Cluster().ID.String(), Created: time.Now().UTC(), Partitions: partitions, Version: g.cfg.Version}
	file := archive.NewWriter(manifest, func(q entity.Partition) (archive.Section, error) {
		if spools[q] == nil {
			return archive.Section{ReadCloser: io.NopCloser(strings.NewReader(""))}, nil
		}
		content, err := spools[q].Open()
		return archive.Section{ReadCloser: content, Size: spools[q].Size()}, err
	})
	return errors.Join(g.cfg.Store.Save(name, file), file.Close())
}
