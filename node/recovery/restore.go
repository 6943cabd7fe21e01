// Package recovery creates a single-node cluster, either from a backup and the archived log or
// from the data directory of a node whose cluster has lost its quorum. It also restores single
// partitions temporarily, so that an application can be exported as it was in the past.
//
// Both operations run offline on a data directory and assign a new cluster ID. If nodes of the old
// cluster come back, their gossip messages and connections are rejected.
//
// The directory is marked as unfinished until all data is durable, and only the same operation can
// open an unfinished directory. A crash therefore leaves the old data, the new data, or a directory
// on which no node will start.
package recovery

import (
	"context"
	"errors"
	"io"
	"os"
	"time"

	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// Names of the restore and recover operations. While an operation is in progress, its name is
// stored in the data directory.
const (
	workRestore = "restore"
	workRecover = "recover"
)

// oldestBackupProtocol is the protocol version of release 0.1.0. Unlike a data directory, a backup
// contains no commands, so restoring it requires only the readers of its stored data.
const oldestBackupProtocol = 9

// Config specifies the data directory and version of the restored or recovered node.
type Config struct {
	Storage storage.Config
	Version string // program version, for display only
}

// Restored is the result of [Restore].
type Restored struct {
	Manifest archive.Manifest // manifest of the restored backup
	Node     entity.NodeID
	Cluster  entity.ID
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
	return create(&cfg, in.Manifest, func(store *storage.Store) error {
		for {
			p, err := in.Next()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err == nil {
				err = store.Adopt(p, 1)
			}
			if err == nil {
				err = store.State().Restore(ctx, p, in)
			}
			if err != nil {
				return err
			}
		}
	})
}

// create creates a data directory, calls fill to load all partitions into it, and turns the result
// into a single-node cluster. On failure, it deletes the directory, or empties it if it existed.
func create(cfg *Config, manifest archive.Manifest, fill func(*storage.Store) error) (Restored, error) {
	done := Restored{Manifest: manifest, Cluster: entity.NewID()}
	sc := cfg.Storage
	sc.New = &storage.Work{Name: workRestore, Cluster: done.Cluster}
	_, missing := os.Stat(sc.Dir)
	store, err := storage.Open(sc)
	if err != nil {
		return done, err
	}
	done.Node = store.Identity().NodeID
	if err = fill(store); err == nil {
		err = makeCluster(cfg, store, &done)
	}
	if err == nil {
		err = store.FinishWork()
	}
	if err = errors.Join(err, store.Close()); err != nil {
		if err = errors.Join(err, storage.Erase(store.FS(), sc.Dir)); errors.Is(missing, os.ErrNotExist) {
			err = errors.Join(err, store.FS().Remove(sc.Dir))
		}
		return done, err
	}
	return done, nil
}

// makeCluster makes the local node the only member of a new, paused cluster that consists of the
// partitions in the store. It sets done.Orphans.
func makeCluster(cfg *Config, store *storage.Store, done *Restored) (err error) {
	self := localMember(cfg, store)
	home := raftfsm.Topology{Cluster: done.Cluster, Members: []entity.Member{self}, Paused: true, Protocol: entity.Protocol}
	only := entity.Replica{Node: self.ID, Number: 1, Voter: true}
	for p := range entity.Partition(done.Manifest.Partitions + 1) {
		home.Placements = append(home.Placements, entity.Placement{
			Partition: p, Version: 1, Formed: true, Next: 2, Replicas: []entity.Replica{only},
		})
	}
	if err := validateManifest(store, done.Manifest); err != nil {
		return err
	}
	if done.Orphans, err = raftfsm.DeleteOrphans(store.State()); err != nil {
		return err
	}
	if err := raftfsm.ReplaceTopology(store.State(), &home); err != nil {
		return err
	}
	if err := store.State().Flush(); err != nil {
		return err
	}
	for p := range entity.Partition(done.Manifest.Partitions + 1) {
		if err := raftlog.MakeStandalone(store, p, only.ServerID()); err != nil {
			return err
		}
	}
	return nil
}

// validateManifest checks that the restored system partition belongs to the cluster named in the
// manifest, and that this release can read the data of the cluster's protocol version.
func validateManifest(store *storage.Store, m archive.Manifest) error {
	view := store.State().View(entity.System)
	cluster, found, err := tables.Cluster.Get(view)
	var protocol uint32
	if err == nil {
		protocol, _, err = tables.Protocol.Get(view)
	}
	if err = errors.Join(err, view.Close()); err != nil {
		return err
	}
	switch {
	case !found || cluster.ID.String() != m.Cluster:
		return fault.New(fault.Corrupt, "backup manifest and system partition belong to different clusters")
	case cluster.Partitions != m.Partitions:
		return fault.New(fault.Corrupt, "cluster has %d application partitions, but the backup or archive has %d", cluster.Partitions, m.Partitions)
	case protocol >= oldestBackupProtocol && protocol <= entity.Protocol:
		return nil
	}
	return entity.CheckProtocol(protocol)
}

// localMember returns this node's record for the member table. The node adds its addresses when it
// starts.
func localMember(cfg *Config, store *storage.Store) entity.Member {
	return entity.Member{
		ID: store.Identity().NodeID, State: entity.Active, Version: cfg.Version, Protocol: entity.Protocol, Joined: time.Now().UnixMilli(),
	}
}
