package audit

import (
	"context"
	"log/slog"
	"strconv"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// fakeNode records commands, and fails them while err is set.
type fakeNode struct {
	cluster.Viewer

	mu       sync.Mutex
	err      error
	requests map[command.RequestID]int // number of events in each command
}

func (n *fakeNode) Propose(_ context.Context, _ entity.AppID, cmd command.Command) (command.Outcome, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.requests[cmd.Request] = len(cmd.Op.(command.RecordAuditEvents).Events)
	return command.Outcome{}, n.err
}

func TestEventsAreKeptWhileStoringFails(t *testing.T) {
	n := &fakeNode{err: fault.New(fault.NoQuorum, "no quorum"), requests: map[command.RequestID]int{}}
	reg := prometheus.NewRegistry()
	l := start(n, nil, func() bool { return true }, slog.New(slog.DiscardHandler), reg)
	l.RecordBackup("first")
	l.Wait(t.Context()) // Returns because storing fails.
	for i := range maxQueuedPerPool + 3 {
		l.RecordBackup(strconv.Itoa(i))
	}
	families, err := reg.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		got[f.GetName()] = f.GetMetric()[0].GetCounter().GetValue() + f.GetMetric()[0].GetGauge().GetValue()
	}
	if got["trellis_audit_events_dropped_total"] != 3 || got["trellis_audit_events_pending"] != maxQueuedPerPool+1 || got["trellis_audit_write_failures_total"] == 0 {
		t.Errorf("metrics are %v", got)
	}
	n.mu.Lock()
	n.err = nil
	n.mu.Unlock()
	l.Close(t.Context())
	stored := 0
	for _, events := range n.requests { // A retry with a new request ID would be counted twice.
		stored += events
	}
	if stored != maxQueuedPerPool+1 || l.pending.Load() != 0 {
		t.Errorf("stored %d events with %d pending, want %d", stored, l.pending.Load(), maxQueuedPerPool+1)
	}
}

func FuzzQuery(f *testing.F) {
	for _, name := range []string{"limit", "cursor", "address", "since", "result", "other"} {
		f.Add(name, "-1")
	}
	f.Fuzz(func(t *testing.T, name, value string) {
		q := NewQuery()
		if err := q.Set(name, value); err != nil {
			if !fault.Is(err, fault.IllegalArgument) {
				t.Fatal(err)
			}
		} else if q.limit < 1 || q.limit > maxLimit || q.before == 0 {
			t.Fatalf("accepted %+v", q)
		}
	})
}
