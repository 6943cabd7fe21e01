package node_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/protocol"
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
			Self: gossip.Peer{ID: "old~0a1b2c3d", Cluster: entity.NewID(), ClusterAddr: cfg.ClusterAddr, Protocol: protocol.OldestPeer - 1},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer old.Close(t.Context())
		if err := c.launch(1, c.config(1, 1)); !strings.Contains(fmt.Sprint(err), "stop all nodes") {
			t.Errorf("got %v, want an error that names the remedy", err)
		}
	})
}

func TestClusterOfAnOldProtocolOnlyManagesItself(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		maxProtocol := uint32(protocol.Oldest)
		c := newCluster(t, 3, func(_ int, cfg *node.Config) { cfg.MaxProtocol = maxProtocol })
		var starts sync.WaitGroup
		for i := range 3 {
			cfg := c.config(i, 3)
			starts.Go(func() { must(t, c.launch(i, cfg)) })
		}
		starts.Wait()
		waittest.Pass(time.Minute)
		for _, n := range c.nodes {
			_, errWrite := n.Propose(t.Context(), entity.Management, createItem(entity.Management))
			for _, err := range []error{errWrite, n.Serving(t.Context())} {
				if !strings.Contains(fmt.Sprint(err), "being upgraded by more than one release") {
					t.Errorf("got %v, want the reason", err)
				}
			}
			if !n.Suspended() {
				t.Error("background work is not suspended")
			}
		}

		// The node does not start while a member runs an old release.
		cluster, id := c.nodes[0].Cluster().ID, c.nodes[0].ID()
		c.stop(0)
		c.stop(1)
		c.stop(2)
		cfg := c.config(0, 3)
		old, err := gossip.Start(gossip.Config{
			Bind: cfg.GossipAddr, Secret: cfg.Secret, Sockets: cfg.Sockets, Log: cfg.Log,
			Self: gossip.Peer{ID: id, Cluster: cluster, ClusterAddr: cfg.ClusterAddr, Version: "0.4.0", Protocol: protocol.Oldest},
		})
		must(t, err)
		if err := c.launch(1, c.config(1, 3)); !strings.Contains(fmt.Sprint(err), "supports only protocol 13") {
			t.Errorf("got %v, want an error that names the old node", err)
		}
		must(t, old.Close(t.Context()))

		maxProtocol = 0
		c.start(3, 0, 1, 2)
		c.write(0, c.app(0, "shop"), "after")
	})
}
