package push

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func drainQueue(w *scanQueue) (all []entity.Seq) {
	for {
		number, one := w.pop()
		if one == nil {
			return all
		}
		all = append(all, number)
	}
}

func TestScanQueueOrder(t *testing.T) {
	w := scanQueue{states: map[entity.Seq]*scanState{}}
	for _, number := range []entity.Seq{3, 1, 2} {
		w.enqueue(number)
	}
	if got := drainQueue(&w); !slices.Equal(got, []entity.Seq{3, 1, 2}) || !w.idle() {
		t.Errorf("order = %v, idle = %v; want [3 1 2], true", got, w.idle())
	}
	w.enqueue(1)
	w.enqueue(2)
	// Enqueuing notification 1 again must schedule a second scan, because the first scan could miss
	// newly added deliveries.
	w.enqueue(1)
	if got := drainQueue(&w); !slices.Equal(got, []entity.Seq{1, 2, 1}) {
		t.Errorf("order after enqueuing twice = %v", got)
	}
	w.enqueue(1)
	w.enqueue(2)
	w.drop(1)
	w.enqueue(1)
	if got := drainQueue(&w); !slices.Equal(got, []entity.Seq{1, 2}) {
		t.Errorf("order after drop and enqueue = %v", got)
	}
}

func TestOnlyRestartResetsScanPosition(t *testing.T) {
	w := scanQueue{states: map[entity.Seq]*scanState{}}
	w.enqueue(7)
	_, one := w.pop()
	one.from, one.started = keys.Due{Device: 5}, true
	if w.enqueue(7); !w.states[7].started {
		t.Error("enqueue reset the scan position")
	}
	if w.restart(7); w.states[7].started {
		t.Error("restart kept the scan position")
	}
}

func TestDueScansAreEnqueued(t *testing.T) {
	w := scanQueue{states: map[entity.Seq]*scanState{1: {next: 30}, 2: {next: 20}, 3: {}}}
	if w.nextDue() != 20 {
		t.Errorf("next at %d", w.nextDue())
	}
	w.enqueueDue(19)
	if !w.idle() {
		t.Error("scan was enqueued before it was due")
	}
	w.enqueueDue(20)
	if got := drainQueue(&w); !slices.Equal(got, []entity.Seq{2}) || w.nextDue() != 30 {
		t.Errorf("order = %v, next due at %d; want [2], 30", got, w.nextDue())
	}
}

func TestScanRequestsAreDrainedOnce(t *testing.T) {
	var a scanRequests
	a.add(4)
	a.add(4)
	w := scanQueue{states: map[entity.Seq]*scanState{}}
	a.drainTo(&w)
	a.drainTo(&w)
	if got := drainQueue(&w); !slices.Equal(got, []entity.Seq{4}) || w.needsDiscovery {
		t.Errorf("order = %v, needsDiscovery = %v; want [4], false", got, w.needsDiscovery)
	}
	for number := range entity.Seq(2 * maxScanNotifications) {
		a.add(number + 1)
	}
	if len(a.notifications) > maxScanNotifications || !a.any {
		t.Errorf("overflow was not handled; %d scan requests are retained", len(a.notifications))
	}
	if a.drainTo(&w); !w.needsDiscovery || w.idle() {
		t.Error("request overflow did not trigger discovery")
	}
}
