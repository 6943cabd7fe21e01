// Package recovery restores data from a backup and the archived log, and rebuilds a partition from
// a surviving replica.
//
// A restore creates the data directory of a single-node cluster, or one of several shares of a
// cluster; see [Share]. It runs offline and assigns a new cluster ID, so the nodes of the original
// cluster cannot connect. The directory is marked as unfinished until all data is durable, and no
// node starts on an unfinished directory. A [Scratch] restores single partitions temporarily.
package recovery

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// workRestore is the name that marks a data directory while a restore is in progress.
const workRestore = "restore"

// Config specifies the data directory and version of the restored node.
type Config struct {
	Storage storage.Config
	Version string // program version, for display only
	Share   Share  // part of the cluster to restore; the zero value selects all partitions
}

// Restored is the result of [Restore].
type Restored struct {
	Manifest archive.Manifest // manifest of the restored backup
	Node     entity.NodeID
	Cluster  entity.ID // zero for shares other than the first, which receive the ID when they join
	Share    ShareRecord
	Orphans  []raftfsm.Orphan // applications that were deleted because they had no route
}

// Restore creates the data directory of a new single-node cluster from a backup. The cluster is
// paused, because the original may still be running. On failure, Restore deletes the directory. It
// returns a Corrupt error if the backup is incomplete or corrupt.
func Restore(ctx context.Context, cfg Config, backup io.Reader) (Restored, error) {
	in, err := archive.NewReader(backup)
	if err != nil {
		return Restored{}, err
	}
	return create(ctx, &cfg, in.Manifest, func(r *restorer) error {
		if err := r.setPartitions(entity.Partition(in.Manifest.Partitions)); err != nil {
			return err
		}
		for {
			p, err := in.Next()
			if errors.Is(err, io.EOF) {
				return validateBackup(r.store, in.Manifest)
			}
			if err == nil {
				err = r.add(ctx, p, func(state *storage.State) error { return restoreSection(ctx, state, p, in) })
			}
			if err != nil {
				return err
			}
		}
	})
}

func noCopyError(names []string) error {
	return fmt.Errorf("%w of application %s", raftfsm.ErrNoCopy, strings.Join(names, ", "))
}

// restoreSection restores partition p from its section of a backup file.
func restoreSection(ctx context.Context, state *storage.State, p entity.Partition, section io.Reader) error {
	if err := state.Restore(ctx, p, section); err != nil {
		return err
	}
	return raftfsm.DropOldSearch(state, p)
}

// restorer is a restore in progress.
type restorer struct {
	Restored
	store     *storage.Store
	inventory raftfsm.Inventory
	applied   map[entity.Partition]uint64 // index of each partition's last change, also in other shares
}

// create creates a data directory, calls fill to add all partitions, and turns the result into a
// cluster or a share. On failure, it deletes the directory, or empties it if it existed.
func create(ctx context.Context, cfg *Config, manifest archive.Manifest, fill func(*restorer) error) (_ Restored, err error) {
	r := restorer{Restored: Restored{Manifest: manifest}, applied: map[entity.Partition]uint64{}}
	r.Share.Share = cmp.Or(cfg.Share, Share{1, 1})
	if r.Share.has(entity.System) {
		r.Cluster = entity.NewID()
	}
	sc := cfg.Storage
	sc.New = &storage.Work{Name: workRestore, Cluster: r.Cluster}
	_, missing := os.Stat(sc.Dir)
	if r.store, err = storage.Open(sc); err != nil {
		return Restored{}, err
	}
	r.Node = r.store.Identity().NodeID
	if err = fill(&r); err == nil {
		err = r.finish(ctx, localMember(cfg, r.store))
	}
	if err = errors.Join(err, r.store.Close()); err != nil {
		if err = errors.Join(err, storage.Erase(r.store.FS(), sc.Dir)); errors.Is(missing, os.ErrNotExist) {
			err = errors.Join(err, r.store.FS().Remove(sc.Dir))
		}
	}
	return r.Restored, err
}

func (r *restorer) setPartitions(count entity.Partition) error {
	r.Share.Partitions = count
	if r.Share.Count > uint32(count) {
		return fmt.Errorf("number of shares must be at most the number of application partitions, %d (got %d)", count, r.Share.Count)
	}
	return nil
}

// add calls load to restore partition p. It drops an application partition of another share as soon
// as it has listed the partition's applications.
func (r *restorer) add(ctx context.Context, p entity.Partition, load func(*storage.State) error) (err error) {
	state := r.store.State()
	if err := r.store.Adopt(p, 1); err != nil {
		return err
	}
	if err := load(state); err != nil {
		return err
	}
	r.applied[p], err = state.Applied(p)
	if err != nil {
		return err
	}
	if p == entity.System {
		return nil
	}
	if err := r.inventory.Add(state, p); err != nil {
		return err
	}
	if r.Share.has(p) {
		return nil
	}
	return r.store.Drop(ctx, p)
}

// finish makes self the only replica of the partitions in its share.
func (r *restorer) finish(ctx context.Context, self entity.Member) (err error) {
	state := r.store.State()
	if lost, err := r.inventory.Lost(state); err != nil {
		return err
	} else if len(lost) > 0 {
		return noCopyError(lost)
	}
	if r.Orphans, err = r.inventory.Reconcile(state); err != nil {
		return err
	}
	for p := range r.Share.Partitions + 1 {
		if r.applied[p] == 0 {
			r.Share.Empty = append(r.Share.Empty, p)
		}
	}
	if r.Share.has(entity.System) {
		err = r.Share.WriteTopology(state, r.Cluster, []entity.Member{self})
	} else {
		err = errors.Join(r.store.Drop(ctx, entity.System), state.Flush())
	}
	point := []byte(r.Manifest.Cluster)
	for p := entity.System; p <= r.Share.Partitions && err == nil; p++ {
		point = fmt.Appendf(point, " %d", r.applied[p])
		if r.applied[p] != 0 && r.Share.has(p) {
			err = raftlog.MakeStandalone(r.store, p, entity.Replica{Node: self.ID, Number: 1}.ServerID())
		}
	}
	r.Share.Point = fmt.Sprintf("%.8x", sha256.Sum256(point))
	if err == nil && r.Share.Count > 1 {
		err = r.store.WriteFile(shareFile, func(w io.Writer) error { return json.NewEncoder(w).Encode(r.Share) })
	}
	if err != nil {
		return err
	}
	return r.store.FinishWork()
}

// validateBackup checks that the restored system partition matches the manifest of a backup file.
func validateBackup(store *storage.Store, m archive.Manifest) error {
	count, err := validateSystem(store, m.Cluster)
	if err != nil {
		return err
	}
	if uint32(count) != m.Partitions {
		return fault.New(fault.Corrupt, "cluster has %d application partitions, but the backup has %d", count, m.Partitions)
	}
	return nil
}

// validateSystem checks that the restored system partition belongs to the given cluster, and that
// this release can read its data. It returns the number of application partitions.
func validateSystem(store *storage.Store, id string) (entity.Partition, error) {
	view := store.State().View(entity.System)
	cluster, found, err := tables.Cluster.Get(view)
	var used uint32
	if err == nil {
		used, _, err = tables.Protocol.Get(view)
	}
	count := entity.Partition(cluster.Partitions)
	if err := errors.Join(err, view.Close()); err != nil {
		return count, err
	}
	if !found || cluster.ID.String() != id {
		return count, fault.New(fault.Corrupt, "backup manifest and system partition belong to different clusters")
	}
	return count, protocol.Check(used)
}

// localMember returns this node's record for the member table. The node adds its addresses when it
// starts.
func localMember(cfg *Config, store *storage.Store) entity.Member {
	return entity.Member{
		ID: store.Identity().NodeID, State: entity.Active, Version: cfg.Version, Protocol: protocol.Newest, Joined: time.Now().UnixMilli(),
	}
}
