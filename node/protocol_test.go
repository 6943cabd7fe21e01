package node_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/storage/entity"
)

// proposeOld appends a command of protocol 12 to the log of partition 1.
func proposeOld(t *testing.T, leader *node.Node) {
	t.Helper()
	entry := commandtest.EntryAt(12, command.Command{Op: command.PutMember{Member: entity.Member{State: entity.Active}}})
	if err := leader.Raft(1).Apply(entry, 0).Error(); err != nil {
		t.Fatal(err)
	}
}

func TestOldEntriesAreDiscardedAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, func(_ int, cfg *node.Config) { cfg.MarkerMaxAge = 2 * time.Second })
		waittest.Pass(5 * time.Second) // A node discards old entries only once per start.
		c.stop(2)
		c.write(0, app, "missed")
		proposeOld(t, c.nodes[c.leaderOf(1)])
		last := c.nodes[c.leaderOf(1)].Raft(1).LastIndex()
		waittest.Pass(5 * time.Second)
		if c.nodes[0].FirstLogIndex(1) > 1 {
			t.Fatal("the trailing entries were discarded before the restart")
		}
		c.stop(0)
		c.stop(1)
		c.start(3, 0, 1)
		waittest.Until(t, "the old entries are discarded", func() bool {
			return min(c.nodes[0].FirstLogIndex(1), c.nodes[1].FirstLogIndex(1)) >= last
		})
		c.start(3, 2)
		c.write(2, app, "after")
		c.verifyReplicas(0, entity.System, 1)
	})
}

func TestOldEntriesAreDiscardedOnlyOnceArchived(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, func(cfg *node.Config) { cfg.TrailingEntries = 64 })
		waittest.Pass(5 * time.Second) // A node discards old entries only once per start.
		n.store.down.Store(true)
		n.write("a", "b", "c")
		proposeOld(t, n.Node)
		last := n.Raft(1).LastIndex()
		stop(t, n.Node)

		n.start(func(cfg *node.Config) { cfg.TrailingEntries = 64 })
		waittest.Until(t, "the archived entries are discarded", func() bool { return n.FirstLogIndex(1) > 1 })
		n.store.down.Store(false)
		waittest.Until(t, "the other old entries are discarded", func() bool { return n.FirstLogIndex(1) >= last })
		if timeline := n.archive(1)[0]; !timeline.has("a") || !timeline.has("c") {
			t.Error("entries were discarded before they were archived")
		}
	})
}

func TestNodeDoesNotJoinAnUnsupportedVersion(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 2, func(_ int, cfg *node.Config) { cfg.NameWait = time.Second })
		cfg := c.config(0, 1)
		old, err := gossip.Start(gossip.Config{
			Bind: cfg.GossipAddr, Secret: cfg.Secret, Sockets: cfg.Sockets, Log: cfg.Log,
			Self: gossip.Peer{ID: "old~0a1b2c3d", Cluster: entity.NewID(), ClusterAddr: cfg.ClusterAddr, Protocol: entity.OldestProtocol - 1},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer old.Close(t.Context())
		if err := c.launch(1, c.config(1, 1)); !strings.Contains(fmt.Sprint(err), "to Trellis 0.4 first") {
			t.Errorf("got %v, want an error that names the intermediate version", err)
		}
	})
}
