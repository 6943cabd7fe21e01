package node_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestFullDisksInCluster fills the disks of three nodes one after another.
func TestFullDisksInCluster(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		const plenty, belowReserve, belowQuarter = 1 << 40, 400 << 20, 100 << 20
		var free [3]atomic.Uint64
		c := newCluster(t, 3, func(i int, cfg *node.Config) {
			free[i].CompareAndSwap(0, plenty)
			cfg.Storage.FS = storagetest.WithFreeSpace(cfg.Storage.FS, &free[i])
			cfg.Partitions = 1
		})
		c.start(3, 0, 1, 2)
		app := c.app(0, "acme")
		set := func(i int, bytes uint64) {
			free[i].Store(bytes)
			waittest.Until(t, "the node has measured its disk", func() bool { return c.nodes[i].DiskSpace().Free == bytes })
		}
		written := 0
		// until repeats a command through node i until it has the given result.
		until := func(what string, i int, want fault.Code, next func() command.Command) {
			t.Helper()
			waittest.Until(t, what, func() bool {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				defer cancel()
				_, err := c.nodes[i].Propose(ctx, app, next())
				return fault.CodeOf(err) == want
			})
		}
		write := func() command.Command { written++; return create(fmt.Sprint("item", written)) }
		remove := func() command.Command {
			return command.Command{Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: entity.NewID()}}}
		}
		applied := func(i int) uint64 { return c.nodes[i].Partitions()[1].Applied }

		// A leader with a full disk hands over. It then falls behind while the others accept writes.
		full := c.leaderOf(1)
		second, third := (full+1)%3, (full+2)%3
		set(full, belowQuarter)
		until("writes succeed with one full disk", second, "", write)
		for range 3 {
			until("a large write succeeds", second, "", func() command.Command { return create(strings.Repeat("x", 700<<10) + entity.NewID().String()) })
		}
		until("a small write succeeds", second, "", write)
		if behind, ahead := applied(full), max(applied(second), applied(third)); behind >= ahead {
			t.Errorf("the follower with the full disk applied entry %d of %d", behind, ahead)
		}
		set(full, plenty)
		c.verifyReplicas(second, 1)

		// The leader has space, but no majority has.
		third = c.leaderOf(1)
		set((third+1)%3, belowReserve)
		set((third+2)%3, belowReserve)
		until("writes fail although a node has space", third, fault.DiskFull, write)
		until("deletes succeed", third, "", remove)

		// A new leader can serve reads even if no node accepts writes.
		for i := range free {
			set(i, belowQuarter)
		}
		until("deletes are rejected", third, fault.DiskFull, remove)
		leader := c.leaderOf(1)
		c.stop(leader)
		reader := (leader + 1) % 3
		waittest.Until(t, "reads succeed after an election", func() bool {
			view, err := c.nodes[reader].View(t.Context(), app)
			return err == nil && view.Close() == nil
		})

		// With one node down, the majority needs both of the others.
		other := (leader + 2) % 3
		set(reader, plenty)
		set(other, belowReserve)
		until("writes are rejected", reader, fault.DiskFull, write)
		set(other, plenty)
		until("writes resume", reader, "", write)
	})
}
