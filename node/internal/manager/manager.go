// Package manager decides where the replicas of a cluster run, using the pure functions of package
// placement.
//
// The leader of the system partition maintains the cluster record, the protocol version and the
// placement table (manager.go and plan.go). The leader of each partition then adjusts its Raft
// configuration to the table (reconcile.go). Any node can remove a member, and the leader of the
// system partition removes those that have been down for [Config.RemoveAfter] (removal.go). A new
// node checks whether it has finished replacing a member (replacement.go).
package manager

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/outages"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// SystemVoters is the maximum number of voters in the system partition.
const SystemVoters = 5

// Intervals at which the leader of the system partition checks the placement table.
const (
	manageInterval     = 500 * time.Millisecond
	manageFastInterval = 10 * time.Millisecond
)

// Config configures a [Manager].
type Config struct {
	Store    *storage.Store
	Replicas *replica.Set
	Tables   *systables.Reader
	Members  *membership.Tracker
	Router   *router.Router
	Outages  *outages.Tracker
	Reports  *status.Fetcher
	Log      *slog.Logger

	Partitions     int           // number of application partitions of a new cluster
	Replication    int           // number of replicas per partition of a new cluster
	MaxProtocol    uint32        // if not zero, the highest protocol version to which the cluster is upgraded
	MinWeightBytes uint64        // total size of the partitions below which sizes do not affect placement
	ReplaceAfter   time.Duration // downtime after which a member's replicas are rebuilt elsewhere
	RemoveAfter    time.Duration // downtime after which a member is removed; 0 disables the removal
	ProposeTimeout time.Duration // timeout of [Manager.RemoveMember]
	Started        time.Time     // time at which the node started
	ArchivesLogs   bool          // whether the Raft logs are archived
	HasRandomName  bool          // whether the operator has not named this node

	Interval func(time.Duration) time.Duration // shortens a polling interval in tests
}

// Manager maintains the cluster's topology. It is safe for concurrent use.
type Manager struct {
	cfg Config

	reportedVoters atomic.Pointer[voterTable] // nil until the first collection of reports

	// Only Run uses the following fields.

	// converged holds, for each partition, the latest placement version that the partition's Raft
	// configuration is known to have matched.
	converged map[entity.Partition]uint64
	// movedForWeight holds the time at which each partition was last moved for its weight.
	movedForWeight map[entity.Partition]time.Time
	// replacedFailed holds the time at which each partition last had a failed replica replaced.
	replacedFailed map[entity.Partition]time.Time
}

// New returns a Manager. Every node must call [Manager.Run] and [Manager.RunReconciler] once.
func New(cfg Config) *Manager {
	return &Manager{
		cfg:            cfg,
		converged:      map[entity.Partition]uint64{},
		movedForWeight: map[entity.Partition]time.Time{},
		replacedFailed: map[entity.Partition]time.Time{},
	}
}

// Run keeps the placement table up to date while this node is the leader of the system
// partition. It polls more frequently until the table exists.
func (mg *Manager) Run(ctx context.Context) {
	for {
		delay := mg.cfg.Interval(manageInterval)
		system := mg.cfg.Replicas.System()
		known := system.Leader()
		if !system.IsLeader() {
			mg.cfg.Outages.Reset()
			clear(mg.converged)
			if leader, _ := known.Replica(); leader.Node == mg.cfg.Members.Self() { // The term is about to start.
				delay = manageFastInterval
			}
		} else if placed, err := mg.manageOnce(ctx); err != nil && ctx.Err() == nil {
			mg.cfg.Log.Debug("failed to update cluster state; retrying", "error", err)
		} else if !placed {
			delay = mg.cfg.Interval(manageFastInterval)
		}
		select {
		case <-time.After(delay):
		case <-known.Changed():
		case <-ctx.Done():
			return
		}
	}
}

// manageOnce runs one iteration of Run. It creates the cluster record and the initial
// placements if they are missing, and otherwise updates the placements based on membership and node
// health. It reports whether the placement table exists, and the protocol lets the cluster serve.
func (mg *Manager) manageOnce(ctx context.Context) (placed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, replica.ChangeTimeout)
	defer cancel()
	if err := mg.cfg.Replicas.System().Await(ctx, time.Now()); err != nil {
		return false, err
	}
	cluster, err := mg.ensureCluster(ctx)
	if err != nil {
		return false, err
	}
	members, used, err := mg.cfg.Tables.Members()
	if err != nil {
		return false, err
	}
	table, err := mg.cfg.Tables.Placements()
	if err != nil {
		return false, err
	}
	if len(table) == 0 {
		return false, mg.createInitialPlacements(ctx, cluster, members, used)
	}
	if err := mg.upgradeProtocol(ctx, members, used); err != nil {
		return false, err
	}
	if used < protocol.OldestPeer { // No client is served, so check again soon.
		return false, nil
	}
	reports := mg.cfg.Reports.Fetch(ctx, members)
	if formed := newlyFormed(table, reports); len(formed) > 0 {
		return true, mg.SetPlacements(ctx, formed)
	}
	hasReported := func(id entity.NodeID) bool {
		return slices.ContainsFunc(reports, func(r status.Report) bool { return r.Node == id })
	}
	if err := errors.Join(mg.openPartitions(ctx, table, reports), mg.cfg.Outages.Update(ctx, members, hasReported), mg.replan(ctx, members, table, reports)); err != nil {
		return true, err
	}
	return true, mg.removeExpired(ctx, members, table, reports)
}

// ensureCluster returns the cluster record, creating it if necessary.
func (mg *Manager) ensureCluster(ctx context.Context) (entity.Cluster, error) {
	cluster, found, err := mg.cfg.Tables.ReadCluster()
	if err != nil {
		return cluster, err
	}
	if found {
		return cluster, nil
	}
	cluster = entity.Cluster{ID: mg.cfg.Store.Identity().Cluster, Partitions: uint32(mg.cfg.Partitions), Created: time.Now().UnixMilli()}
	if _, err := rand.Read(cluster.Key[:]); err != nil {
		return cluster, fmt.Errorf("generate cluster key: %w", err)
	}
	if err := mg.cfg.Router.ProposeSystem(ctx, command.InitCluster{Cluster: cluster}); err != nil {
		return cluster, fmt.Errorf("write cluster record: %w", err)
	}
	// Read the stored record, which may differ from the proposed one. If a cluster record already
	// existed, the state machine kept it and ignored the proposal.
	cluster, found, err = mg.cfg.Tables.ReadCluster()
	if err != nil {
		return cluster, err
	}
	if !found {
		return cluster, fault.New(fault.Corrupt, "cluster record is missing after being written")
	}
	return cluster, nil
}

// createInitialPlacements creates the placement table of a new cluster once all bootstrap nodes
// have registered as members. It upgrades the protocol version first, so that a new cluster can use
// all features from the start.
func (mg *Manager) createInitialPlacements(ctx context.Context, cluster entity.Cluster, members []entity.Member, used uint32) error {
	known := map[entity.NodeID]bool{}
	for _, m := range members {
		known[m.ID] = m.State != entity.Removed
	}
	var system []entity.Replica
	for _, s := range mg.cfg.Replicas.System().Servers() {
		r, ok := entity.ParseServerID(string(s.ID))
		if !ok || !known[r.Node] {
			return nil // A bootstrap node has not registered as a member yet. Run will retry shortly.
		}
		r.Voter = s.Suffrage == raft.Voter
		system = append(system, r)
	}
	if err := mg.upgradeProtocol(ctx, members, used); err != nil {
		return err
	}
	return mg.SetPlacements(ctx, placement.Initial(members, cluster.Partitions, mg.cfg.Replication, system))
}

// SetPlacements writes placements to the placement table in batches of up to 128 per command.
func (mg *Manager) SetPlacements(ctx context.Context, list []entity.Placement) error {
	const batchSize = 128
	for len(list) > 0 {
		head := list[:min(batchSize, len(list))]
		if err := mg.cfg.Router.ProposeSystem(ctx, command.SetPlacements{Placements: head}); err != nil {
			return fmt.Errorf("write replica placements: %w", err)
		}
		list = list[len(head):]
	}
	return nil
}

// newlyFormed finds the partitions that have elected their first leader. It returns their
// placements with the Formed field set to true.
func newlyFormed(table []entity.Placement, reports []status.Report) []entity.Placement {
	led := map[entity.Partition]bool{}
	for i := range reports {
		for _, p := range reports[i].Partitions {
			if p.Role == replica.RoleLeader && p.Ready {
				led[p.Partition] = true
			}
		}
	}
	var list []entity.Placement
	for _, pl := range table {
		if !pl.Formed && led[pl.Partition] {
			pl.Formed = true
			pl.Version++
			list = append(list, pl)
		}
	}
	return list
}

// openPartitions opens the pending partitions that are formed and, if logs are archived, have a
// timeline. A point-in-time restore could not recover an application that was created earlier.
func (mg *Manager) openPartitions(ctx context.Context, table []entity.Placement, reports []status.Report) error {
	view := mg.cfg.Store.State().View(entity.System)
	list, err := tables.Keys(view, tables.PendingPartitions)
	if err := errors.Join(err, view.Close()); err != nil {
		return err
	}
	if len(list) == 0 {
		return nil
	}
	archived := map[entity.Partition]bool{}
	for i := range reports {
		for _, a := range reports[i].Archive {
			archived[a.Partition] = a.Timeline != ""
		}
	}
	list = slices.DeleteFunc(list, func(p entity.Partition) bool {
		if int(p) >= len(table) || !table[p].Formed {
			return true
		}
		needsTimeline := mg.cfg.ArchivesLogs && !mg.cfg.Tables.Paused()
		return needsTimeline && !archived[p]
	})
	if len(list) == 0 {
		return nil
	}
	return mg.cfg.Router.ProposeSystem(ctx, command.OpenPartitions{Partitions: list})
}
