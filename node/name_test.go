package node_test

import (
	"context"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
)

// TestJoinWaitsForNodeWithSameName verifies that a node cannot join until an existing node with the
// same name is down. This situation arises when a machine restarts after losing its disk.
func TestJoinWaitsForNodeWithSameName(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(i int, cfg *node.Config) {
			if i == 3 {
				cfg.Name, cfg.NameWait = "n2", testscale.Pick(300*time.Millisecond, cfg.NameWait)
			}
		})
		c.start(3, 0, 1, 2)
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		twin := c.config(3, 1)
		if n, err := node.Start(ctx, twin); !fault.Is(err, fault.Conflict) {
			if n != nil {
				c.nodes[3] = n
			}
			t.Fatalf("second node with the same name: got %v, want Conflict", err)
		}

		twin.NameWait = testTimeout
		started := make(chan error, 1)
		go func() {
			n, err := node.Start(ctx, twin)
			c.nodes[3] = n
			started <- err
		}()
		select {
		case err := <-started:
			t.Fatalf("node started while another node with the same name was alive: %v", err)
		case <-time.After(500 * time.Millisecond):
		}
		c.stop(1)
		if err := <-started; err != nil {
			t.Fatal(err)
		}
	})
}
