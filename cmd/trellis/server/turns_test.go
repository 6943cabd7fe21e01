package server

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/api/auth"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// TestWritesTakeTurns: one address has filled the places of a partition and waits with many
// more. Another one waits for the end of a single write, and in another partition for nothing.
func TestWritesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := newWriteTurns(&node.Config{EntryCommands: 4, EntryBytes: 4096}, 100)
		from := func(address string) context.Context {
			return context.WithValue(t.Context(), auth.AddressKey{}, netip.MustParseAddr(address))
		}
		many, other := from("192.0.2.1"), from("192.0.2.2")
		var leave []func()
		refused := 0
		for range 200 {
			go func() {
				switch end, err := turns.Enter(many, 1, entity.FirstApp, 1, 100); {
				case err == nil:
					leave = append(leave, end)
				case fault.Is(err, fault.Overloaded):
					refused++
				}
			}()
			synctest.Wait()
		}
		if len(leave) != 4 || refused != 96 {
			t.Fatalf("%d writes go on and %d were refused, want 4 and 96", len(leave), refused)
		}
		if _, err := turns.Enter(other, 2, entity.FirstApp, 1, 100); err != nil {
			t.Errorf("in another partition: %v", err)
		}
		entered := false
		go func() {
			end, err := turns.Enter(other, 1, entity.FirstApp, 1, 100)
			if entered = err == nil; entered {
				end()
			}
		}()
		synctest.Wait()
		if entered {
			t.Error("more writes go on than there are places")
		}
		// Those who wait take turns: at most one more of the many goes first.
		for range 2 {
			leave[0]()
			leave = leave[1:]
			synctest.Wait()
		}
		if !entered {
			t.Error("the other one still waits")
		}
		for len(leave) > 0 {
			leave[0]()
			leave = leave[1:]
			synctest.Wait()
		}
		if _, err := turns.Enter(many, entity.Partition(1), entity.FirstApp, 1, 100); err != nil {
			t.Errorf("afterwards: %v", err)
		}
	})
}

// TestBatchesHaveTheirTurns: batches take as long as their operations, so other addresses wait for one of
// them, not for as many as fit into a log entry.
func TestBatchesHaveTheirTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turns := newWriteTurns(&node.Config{EntryCommands: 4, EntryBytes: 4096}, 100)
		batch := command.Command{Op: command.Keyed{Op: command.Batch{Ops: make([]command.Op, 5)}}}
		var leave []func()
		for range 3 {
			go func() {
				if end, err := turns.Enter(t.Context(), 1, entity.FirstApp, batch.Writes(), 100); err == nil {
					leave = append(leave, end)
				}
			}()
			synctest.Wait()
		}
		for i := range 3 {
			if len(leave) != i+1 {
				t.Fatalf("%d batches have gone on, want %d", len(leave), i+1)
			}
			leave[i]()
			synctest.Wait()
		}
	})
}
