package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/integrity"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/load"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/outages"
	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/node/internal/verifier"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// outageInterval is the interval at which a node checks for outages in order to log them.
const outageInterval = 5 * time.Second

// createComponents creates the components, each after those that it uses. It starts no goroutine,
// and does not open the cluster port.
func (n *Node) createComponents() {
	host := baseHost{n}
	n.tables = systables.New(systables.Config{
		Store: n.store, Replicas: n.replicas, Stopping: n.stopping.Load, ReadTimeout: n.cfg.ReadTimeout, DefaultReplication: n.cfg.Replication,
	})
	n.members = membership.New(membership.Config{Store: n.store, Replicas: n.replicas, Tables: n.tables, Log: n.log})
	n.links = links.New(links.Config{Replicas: n.replicas, Tables: n.tables, Members: n.members, Log: n.log, Failures: n.counters.linkFailures})
	n.clock = clock.New(clock.Config{Store: n.store, Replicas: n.replicas, Members: n.members, Started: n.started, Offset: n.cfg.ClockOffset})
	n.disk = diskspace.New(diskspace.Config{
		Store: n.store, Members: n.members, Log: n.log,
		Reserve: n.cfg.MinFreeBytes, Interval: n.cfg.SpaceInterval, Rejections: n.counters.diskFull,
	})
	n.outages = outages.New(outages.Config{
		Replicas: n.replicas, Tables: n.tables, Members: n.members, Log: n.log,
		Started: n.started, LogInterval: n.cfg.interval(outageInterval),
	}, host)
	n.load = load.New(load.Config{Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Log: n.log})
	n.verifier = verifier.New(verifier.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Log: n.log,
		Interval: n.cfg.VerifyEvery,
	}, verifyHost{host})
	n.integrity = integrity.New(integrity.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Log: n.log,
	}, verifyHost{host})
	n.repairer = repairer.New(repairer.Config{
		Store: n.store, Replicas: n.replicas, Tables: n.tables, Members: n.members, Links: n.links, Log: n.log,
		Dir: n.cfg.Storage.Dir, Poll: n.cfg.interval(reconcileInterval), MinLeaderless: n.cfg.ProposeTimeout, BeforeCommand: n.cfg.BeforeCommand,
	}, repairHost{host})
}

// baseHost implements the methods that the Host interfaces of several components share. Those
// interfaces document the methods.
type baseHost struct{ n *Node }

func (h baseHost) Stopping() bool { return h.n.stopping.Load() }

func (h baseHost) ProposeSystem(ctx context.Context, op command.Op) error {
	return h.n.proposeSystem(ctx, op)
}
