package node

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/integrity"
	"github.com/trellisdb/trellis/node/internal/load"
	"github.com/trellisdb/trellis/node/internal/outages"
	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/node/internal/verifier"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// outageInterval is the interval at which a node checks for outages in order to log them.
const outageInterval = 5 * time.Second

// createComponents creates the components that need the store, but not the network. It starts no
// goroutine.
func (n *Node) createComponents() {
	host := baseHost{n}
	n.tables = systables.New(systables.Config{
		Store: n.store, Replicas: n.replicas, Stopping: n.stopping.Load, ReadTimeout: n.cfg.ReadTimeout, DefaultReplication: n.cfg.Replication,
	})
	n.clock = clock.New(clock.Config{Replicas: n.replicas, Store: n.store, Started: n.started, Offset: n.cfg.ClockOffset}, clockHost{host})
	n.disk = diskspace.New(diskspace.Config{
		Store: n.store, Log: n.log, Reserve: n.cfg.MinFreeBytes, Interval: n.cfg.SpaceInterval, Rejections: n.counters.diskFull,
	}, host)
	n.outages = outages.New(outages.Config{Replicas: n.replicas, Tables: n.tables, Log: n.log, Started: n.started, LogInterval: n.cfg.interval(outageInterval)}, host)
	n.load = load.New(load.Config{Replicas: n.replicas, Tables: n.tables, Store: n.store, Log: n.log}, host)
	n.verifier = verifier.New(verifier.Config{Replicas: n.replicas, Tables: n.tables, Store: n.store, Log: n.log, Interval: n.cfg.VerifyEvery}, verifyHost{host})
	n.integrity = integrity.New(integrity.Config{Replicas: n.replicas, Tables: n.tables, Store: n.store, Log: n.log}, verifyHost{host})
	n.repairer = repairer.New(repairer.Config{
		Replicas: n.replicas, Tables: n.tables, Store: n.store, Dir: n.cfg.Storage.Dir, Log: n.log, Poll: n.cfg.interval(reconcileInterval),
		MinLeaderless: n.cfg.ProposeTimeout, BeforeCommand: n.cfg.BeforeCommand,
	}, repairHost{host})
}

// baseHost implements the methods that the Host interfaces of several components share. Those
// interfaces document the methods.
type baseHost struct{ n *Node }

func (h baseHost) ID() entity.NodeID { return h.n.ID() }

func (h baseHost) Stopping() bool { return h.n.stopping.Load() }

func (h baseHost) Alive(id entity.NodeID) bool { return h.n.alive(id) }

func (h baseHost) Client(id entity.NodeID) (*rpc.Client, error) { return h.n.links.Client(id) }

func (h baseHost) ProposeSystem(ctx context.Context, op command.Op) error {
	return h.n.proposeSystem(ctx, op)
}
