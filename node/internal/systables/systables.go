// Package systables reads the tables of the system partition: the cluster record, the members, the
// placements, the verifications and the routes of applications.
//
// All reads use the local replica and can be stale, unless their name contains "Current".
package systables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Config configures a [Reader].
type Config struct {
	Store              *storage.Store
	Replicas           *replica.Set
	Stopping           func() bool   // reports whether the node is shutting down or has halted
	ReadTimeout        time.Duration // timeout of [Reader.AwaitCurrent]
	DefaultReplication int           // replication factor of a cluster that has not stored one
}

// Reader reads the tables from the local replica of the system partition. It is safe for concurrent
// use.
type Reader struct {
	cfg Config

	placementCache    tableCache[[]entity.Placement]
	memberCache       tableCache[[]entity.Member]
	verificationCache tableCache[map[entity.Partition]entity.Verification]

	owners struct {
		sync.RWMutex
		byApp map[entity.AppID]entity.ID // caches the results of Organization
	}

	startupCluster entity.Cluster
	partitionCount atomic.Uint32 // number of application partitions that Cluster has last read
	protocol       atomic.Uint32 // last known protocol version of the cluster; 0 if not yet known
	resumed        atomic.Bool   // whether Paused has found that the cluster is not paused
}

// New returns a Reader.
func New(cfg Config) *Reader { return &Reader{cfg: cfg} }

// AwaitCurrent waits until the local replica has applied every change that was acknowledged before
// the call, so that the next read is linearizable.
func (t *Reader) AwaitCurrent(ctx context.Context) error {
	return t.cfg.Replicas.System().AwaitWithin(ctx, t.cfg.ReadTimeout, time.Now())
}

// ReadCluster reads the cluster record, and reports whether it exists.
func (t *Reader) ReadCluster() (entity.Cluster, bool, error) {
	view := t.cfg.Store.State().View(entity.System)
	cluster, found, err := tables.Cluster.Get(view)
	if err = errors.Join(err, view.Close()); err != nil {
		return cluster, found, fmt.Errorf("read cluster record: %w", err)
	}
	return cluster, found, nil
}

// Cluster returns the cluster record from the local replica of the system partition. While that
// replica cannot be read, the number of partitions is the last known one.
func (t *Reader) Cluster() entity.Cluster {
	if !t.cfg.Stopping() {
		if current, found, err := t.ReadCluster(); err == nil && found {
			t.partitionCount.Store(current.Partitions)
			return current
		}
	}
	known := t.startupCluster
	known.Partitions = max(known.Partitions, t.partitionCount.Load())
	return known
}

// StartupCluster returns the cluster record as it was when the node started. [Reader.Cluster] has
// the current number of partitions.
func (t *Reader) StartupCluster() entity.Cluster { return t.startupCluster }

// SetStartupCluster sets the result of [Reader.StartupCluster]. It must be called only while the
// node starts.
func (t *Reader) SetStartupCluster(cluster entity.Cluster) { t.startupCluster = cluster }

// Protocol returns the protocol version that the cluster uses, as far as this node knows.
func (t *Reader) Protocol() uint32 { return max(t.protocol.Load(), protocol.Oldest) }

// SetProtocol raises the result of [Reader.Protocol] to a version that [Reader.Members] has
// returned.
func (t *Reader) SetProtocol(version uint32) {
	for known := t.protocol.Load(); version > known; known = t.protocol.Load() {
		t.protocol.CompareAndSwap(known, version)
	}
}

// ErrOldProtocol reports that the cluster has not completed an upgrade with a full stop.
var ErrOldProtocol = fault.New(fault.NoQuorum, "the cluster is being upgraded by more than one release; "+
	"stop all nodes that run the old version, and start a majority with the new one")

// CheckProtocol returns [ErrOldProtocol] until the cluster uses at least [protocol.OldestPeer].
func (t *Reader) CheckProtocol() error {
	if t.Protocol() < protocol.OldestPeer {
		return ErrOldProtocol
	}
	return nil
}

// Paused reports whether the cluster has been restored and not yet resumed. A paused cluster must
// not affect other systems, because the original cluster may still be running.
//
// Paused reads the local replica and does not block. That is safe because only an offline restore
// starts a pause, so a stale replica can only prolong it. Paused also returns true if the replica
// is empty or cannot be read.
func (t *Reader) Paused() bool {
	if t.resumed.Load() {
		return false
	}
	view := t.cfg.Store.State().View(entity.System)
	_, found, errCluster := tables.Cluster.Get(view)
	_, paused, errPaused := tables.Paused.Get(view)
	if errors.Join(errCluster, errPaused, view.Close()) != nil || !found || paused {
		return true
	}
	t.resumed.Store(true)
	return false
}

// Replication returns the number of replicas per application partition, according to the local
// replica of the system partition.
func (t *Reader) Replication() (int, error) {
	view := t.cfg.Store.State().View(entity.System)
	replicas, _, err := tables.Replication.Get(view)
	if err = errors.Join(err, view.Close()); err != nil {
		return 0, fmt.Errorf("read replication factor: %w", err)
	}
	if replicas == 0 {
		return t.cfg.DefaultReplication, nil
	}
	return int(replicas), nil
}

// Members returns the cluster's members and protocol version from the local replica of the
// system partition.
func (t *Reader) Members() (members []entity.Member, protocol uint32, err error) {
	view := t.cfg.Store.State().View(entity.System)
	members, err = tables.Values(view, tables.Members)
	if err == nil {
		protocol, _, err = tables.Protocol.Get(view)
	}
	return members, protocol, errors.Join(err, view.Close())
}

// CachedMembers is like [Reader.Members], but all callers share the result and must not modify it.
func (t *Reader) CachedMembers() ([]entity.Member, error) {
	return t.memberCache.get(t.cfg.Store.State(), func(v *storage.View) ([]entity.Member, error) {
		return tables.Values(v, tables.Members)
	})
}

// WasRemoved reports whether the local member table lists the node as removed.
func (t *Reader) WasRemoved(id entity.NodeID) bool {
	members, _, err := t.Members()
	return err == nil && IsRemoved(members, id)
}

// IsRemoved reports whether members lists the node as removed.
func IsRemoved(members []entity.Member, id entity.NodeID) bool {
	return slices.ContainsFunc(members, func(m entity.Member) bool { return m.ID == id && m.State == entity.Removed })
}

// Placements returns the local copy of the placement table. The caller must not modify it.
func (t *Reader) Placements() ([]entity.Placement, error) {
	return t.placementCache.get(t.cfg.Store.State(), func(v *storage.View) ([]entity.Placement, error) {
		return tables.Values(v, tables.Placements)
	})
}

// Placement reads the placement of partition p from the local placement table.
func (t *Reader) Placement(p entity.Partition) (entity.Placement, error) {
	view := t.cfg.Store.State().View(entity.System)
	pl, _, err := tables.Placements.Get(view, p)
	return pl, errors.Join(err, view.Close())
}

// CurrentPlacements performs a linearizable read of the placement table. A stale read is not
// sufficient, because two replicas with different versions of the table could transfer leadership
// back and forth indefinitely.
func (t *Reader) CurrentPlacements(ctx context.Context) ([]entity.Placement, error) {
	ctx, cancel := context.WithTimeout(ctx, replica.IndexTimeout)
	defer cancel()
	if err := t.cfg.Replicas.System().Await(ctx, time.Now()); err != nil {
		return nil, err
	}
	return t.Placements()
}

// CurrentPlacement performs a linearizable read of a partition's placement.
func (t *Reader) CurrentPlacement(ctx context.Context, p entity.Partition) (entity.Placement, error) {
	if err := t.AwaitCurrent(ctx); err != nil {
		return entity.Placement{}, err
	}
	return t.Placement(p)
}

// Verifications returns the local copies of the verification records. The caller must not modify
// the result.
func (t *Reader) Verifications() (map[entity.Partition]entity.Verification, error) {
	return t.verificationCache.get(t.cfg.Store.State(), func(view *storage.View) (map[entity.Partition]entity.Verification, error) {
		all := map[entity.Partition]entity.Verification{}
		return all, tables.Each(view, tables.Verifications, func(p entity.Partition, v entity.Verification) { all[p] = v })
	})
}

// Route reads the route of an application, and reports whether it exists.
func (t *Reader) Route(app entity.AppID) (tables.Route, bool, error) {
	view := t.cfg.Store.State().View(entity.System)
	route, found, err := tables.Routes.Get(view, app)
	return route, found, errors.Join(err, view.Close())
}

// Organization returns the ID of the organization that owns app, according to the local replica of
// the system partition. It returns the zero ID if the owner is unknown.
func (t *Reader) Organization(app entity.AppID) entity.ID {
	t.owners.RLock()
	known, ok := t.owners.byApp[app]
	t.owners.RUnlock()
	if ok {
		return known
	}
	view := t.cfg.Store.State().View(entity.System)
	defer func() { _ = view.Close() }() // A failure to close the view does not invalidate the result.
	owner, err := readOrganizationID(view, app)
	// Cache the owner only if it was found, so that a failed lookup is repeated next time. A read
	// error need not be reported here, because other code that reads the system partition
	// encounters and reports the same error.
	if err == nil && !owner.IsZero() {
		t.owners.Lock()
		defer t.owners.Unlock()
		if t.owners.byApp == nil {
			t.owners.byApp = map[entity.AppID]entity.ID{}
		}
		t.owners.byApp[app] = owner
	}
	return owner
}

// readOrganizationID reads the ID of the organization that owns app from the system partition. It
// returns the zero ID for built-in and deleted applications.
func readOrganizationID(system *storage.View, app entity.AppID) (owner entity.ID, err error) {
	route, found, err := tables.Routes.Get(system, app)
	if err != nil || !found {
		return owner, err
	}
	records, found, err := storage.ReadCollectionID(system, entity.Management, command.Applications().Collection)
	if err != nil || !found {
		return owner, err
	}
	record, found, err := storage.ReadEntityByID(system, entity.Management, records, route.ID)
	if err != nil || !found {
		return owner, err
	}
	a, err := command.ApplicationOf(&record)
	return a.Organization, err
}
