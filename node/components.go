package node

import (
	"time"

	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/node/internal/datadir"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/health"
	"github.com/trellisdb/trellis/node/internal/hosting"
	"github.com/trellisdb/trellis/node/internal/integrity"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/load"
	"github.com/trellisdb/trellis/node/internal/manager"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/mover"
	"github.com/trellisdb/trellis/node/internal/outages"
	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/node/internal/verifier"
	"github.com/trellisdb/trellis/storage/entity"
)

// outageInterval is the interval at which a node checks for outages in order to log them.
const outageInterval = 5 * time.Second

// createComponents creates the components, each after those that it uses. It starts no goroutine,
// and does not open the cluster port.
func (n *Node) createComponents() {
	n.createStateComponents()
	n.createRequestComponents()
	n.createMaintenanceComponents()
}

// createStateComponents creates the components that track the state of the node and of its cluster.
func (n *Node) createStateComponents() {
	n.tables = systables.New(systables.Config{
		Store: n.store, Replicas: n.replicas, Stopping: n.stopping.Load, ReadTimeout: n.cfg.ReadTimeout, DefaultReplication: n.cfg.Replication,
	})
	n.members = membership.New(membership.Config{Store: n.store, Replicas: n.replicas, Tables: n.tables, Log: n.log})
	n.links = links.New(links.Config{Replicas: n.replicas, Tables: n.tables, Members: n.members, Log: n.log, Failures: n.counters.linkFailures})
	n.guard = datadir.New(datadir.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Log: n.log,
		WorkCtx: n.workCtx, Work: &n.work,
		Interval: n.cfg.interval, Formed: n.formed.Load, SetStopping: func() { n.stopping.Store(true) }, Halt: n.halt,
	})
	n.clock = clock.New(clock.Config{Store: n.store, Replicas: n.replicas, Members: n.members, Started: n.started, Offset: n.cfg.ClockOffset})
	n.disk = diskspace.New(diskspace.Config{
		Store: n.store, Members: n.members, Log: n.log,
		Reserve: n.cfg.MinFreeBytes, Interval: n.cfg.SpaceInterval, Rejections: n.counters.diskFull,
	})
}

// createRequestComponents creates the router, and the mover that can delay the router's proposals.
func (n *Node) createRequestComponents() {
	n.mover = mover.New(mover.Config{
		Replicas: n.replicas, Log: n.log, Poll: n.cfg.interval(movePollInterval), CleanupDelay: n.cfg.interval(moveCleanupDelay),
		BeforeStep: n.cfg.BeforeMoveStep, OnFence: n.counters.fences.Observe,
	}, moveHost{taskHost{n}})
	n.router = router.New(router.Config{
		Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Clock: n.clock, Disk: n.disk, Mover: n.mover, Log: n.log,
		ProposeTimeout: n.cfg.ProposeTimeout, ReadTimeout: n.cfg.ReadTimeout, Memory: n.cfg.Memory, ReadBudgets: n.cfg.ReadBudgets,
		Forwarded: n.counters.forwarded, Retried: n.counters.retried,
		Stopping: n.stopping.Load, RequestOf: n.cfg.RequestOf, SourceOf: n.cfg.SourceOf,
		HasSlowDisk: func(id entity.NodeID) bool { return n.health.HasSlowDisk(id) }, // n.health is created later.
	})
}

// createMaintenanceComponents creates the components that monitor and repair the cluster.
func (n *Node) createMaintenanceComponents() {
	n.outages = outages.New(outages.Config{
		Replicas: n.replicas, Tables: n.tables, Members: n.members, Router: n.router, Log: n.log,
		Started: n.started, LogInterval: n.cfg.interval(outageInterval),
	})
	n.health = health.New(health.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Clock: n.clock, Disk: n.disk, Outages: n.outages, Log: n.log,
		Interval: n.cfg.SpaceInterval, Opened: n.opened.Load, Suspended: n.Suspended,
	})
	n.reports = status.NewFetcher(status.Config{Members: n.members, Links: n.links, Local: n.Report})
	n.manager = manager.New(manager.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Router: n.router, Outages: n.outages, Reports: n.reports, Log: n.log,
		Partitions: n.cfg.Partitions, Replication: n.cfg.Replication, MaxProtocol: n.cfg.MaxProtocol, MinWeightBytes: n.cfg.MinWeightBytes,
		ReplaceAfter: n.cfg.ReplaceAfter, RemoveAfter: n.cfg.RemoveAfter, ProposeTimeout: n.cfg.ProposeTimeout,
		Started: n.started, ArchivesLogs: n.cfg.Archive != nil, HasRandomName: n.cfg.Name == "", Interval: n.cfg.interval,
	})
	n.load = load.New(load.Config{Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Log: n.log})
	n.verifier = verifier.New(verifier.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Router: n.router, Log: n.log,
		Interval: n.cfg.VerifyEvery,
	}, verifyHost{n})
	n.integrity = integrity.New(integrity.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, DataDir: n.guard, Log: n.log,
		Stopping: n.stopping.Load,
	}, verifyHost{n})
	n.repairer = repairer.New(repairer.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Disk: n.disk, Manager: n.manager, Log: n.log,
		Stopping: n.stopping.Load, Dir: n.cfg.Storage.Dir, Poll: n.cfg.interval(manager.ReconcileInterval), MinLeaderless: n.cfg.ProposeTimeout, BeforeCommand: n.cfg.BeforeCommand,
	}, repairHost{n})
	n.supervisor = hosting.New(hosting.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Router: n.router, Repairer: n.repairer, Log: n.log,
		WorkCtx: n.workCtx, RemovalSeen: n.removalSeen, EntryRetries: n.cfg.EntryRetries, BeforeCommand: n.cfg.BeforeCommand,
		Open: n.openReplica, Opened: n.opened.Load, Changed: n.notifyListener, Interval: n.cfg.interval, Halt: n.halt,
	})
}
