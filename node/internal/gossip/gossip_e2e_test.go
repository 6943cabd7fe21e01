//go:build e2e

package gossip

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/waittest"
)

func TestNodeWithWrongSecretCannotJoin(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		var aLog, outsiderLog logBuffer
		cfg := config("a~01")
		cfg.Log = aLog.logger()
		a := mustStart(t, host, cfg)
		cfg = config("evil~02", a.Addr())
		cfg.Secret, cfg.Log = []byte("another secret, which others know"), outsiderLog.logger()
		outsider := mustStart(t, host, cfg)

		waittest.Until(t, "refusal", func() bool { return aLog.times(msgUnauthenticated) > 0 })
		waittest.Until(t, "warning from the node with the wrong secret", func() bool { return outsiderLog.times("no peer found at gossip address") > 0 })
		if !sees(a, "a~01") || !sees(outsider, "evil~02") {
			t.Errorf("peers = %v and %v, want each node to see only itself", a.Peers(), outsider.Peers())
		}
		if n := aLog.times(msgUnauthenticated); n != 1 {
			t.Errorf("rejection was logged %d times", n)
		}
		if a.Ignored() == 0 {
			t.Error("rejection was not counted")
		}
	})
}

func TestRejoinAtDifferentAddress(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		nodes := startThree(t, host)
		nodes[1].kill(t)
		killed := time.Now()
		back := mustStart(t, host, config("b~02", nodes[0].Addr())) // Restart node b before any peer declares it dead.
		if back.Addr() == nodes[1].Addr() {
			t.Fatal("the system chose the same port")
		}
		for _, g := range []*Gossip{nodes[0], nodes[2]} {
			waittest.Until(t, "b at its new address", func() bool {
				p, ok := g.Peer("b~02")
				return ok && p.GossipAddr == back.Addr()
			})
			if g.Suspects("b~02") {
				t.Error("b is still suspected after rejoining")
			}
		}
		awaitAll(t, []*Gossip{nodes[0], nodes[2], back}, "a~01", "b~02", "c~03")
		t.Logf("b is back after %v", time.Since(killed))
	})
}
