package server

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestWritesAreScheduledFairly floods an application with writes from one IP address. Writes from
// other addresses must not be delayed unless a second address also floods the application. Writes
// to other applications must never be delayed.
func TestWritesAreScheduledFairly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scheduler := newWriteScheduler(&node.Config{EntryCommands: 4, EntryBytes: 4096}, 100)
		var leave []func()
		rejected := 0
		write := func(address string, app entity.AppID) (entered *bool) {
			entered = new(bool)
			go func() {
				end, err := scheduler.Enter(context.WithValue(t.Context(), auth.AddressKey{}, netip.MustParseAddr(address)), app, 1, 100)
				if *entered = err == nil; *entered {
					leave = append(leave, end)
				} else if fault.Is(err, fault.Overloaded) {
					rejected++
				}
			}()
			synctest.Wait()
			return entered
		}
		finishOldest := func() {
			end := leave[0]
			leave = leave[1:]
			end()
			synctest.Wait()
		}
		for range 200 {
			write("192.0.2.1", entity.FirstApp)
		}
		if len(leave) != 4 || rejected != 96 {
			t.Fatalf("%d writes are in flight and %d were rejected, want 4 and 96", len(leave), rejected)
		}
		for i := range 4 {
			if !*write("192.0.2.2", entity.FirstApp) {
				t.Fatalf("write %d of a second address waits", i)
			}
		}
		if !*write("192.0.2.1", entity.FirstApp+1) {
			t.Error("a write to another application waits")
		}
		third := write("192.0.2.3", entity.FirstApp)
		if *third {
			t.Error("more writes are in flight than the queue has slots")
		}
		finishOldest()
		if finishOldest(); !*third {
			t.Error("a third address waits for more than one write of the first")
		}
		for len(leave) > 0 {
			finishOldest()
		}
		if len(scheduler.queues) != 0 {
			t.Errorf("%d idle queues are left", len(scheduler.queues))
		}
	})
}

// TestBatchesTakeSlotsPerOperation verifies that each operation in a batch occupies its own slot in
// the write scheduler. This keeps one IP address from filling the scheduler with many batches, so a
// write from another address waits for at most one batch.
func TestBatchesTakeSlotsPerOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scheduler := newWriteScheduler(&node.Config{EntryCommands: 4, EntryBytes: 4096}, 100)
		batch := command.Command{Idempotent: &command.Idempotent{}, Op: command.Batch{Ops: make([]command.Op, 5)}}
		var leave []func()
		for range 3 {
			go func() {
				if end, err := scheduler.Enter(t.Context(), entity.FirstApp, batch.Writes(), 100); err == nil {
					leave = append(leave, end)
				}
			}()
			synctest.Wait()
		}
		for i := range 3 {
			if len(leave) != i+1 {
				t.Fatalf("%d batches were admitted, want %d", len(leave), i+1)
			}
			leave[i]()
			synctest.Wait()
		}
	})
}
