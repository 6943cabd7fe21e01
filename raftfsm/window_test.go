package raftfsm

import (
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func createItem(request, id int, json string) command.Command {
	return command.Command{
		Request: requestOf(request), Time: 1000, App: 16,
		Op: command.CreateEntities{
			Rules: command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}},
			Items: []command.NewEntity{{ID: idOf(id), Created: 1, Modified: 1, JSON: []byte(json)}},
		},
	}
}

func TestRetryGetsTheRecordedOutcome(t *testing.T) {
	const entries = 32
	f := newFixture(t, 3, entries)
	milk := createItem(1, 1, `{"name":"milk"}`)
	first := f.apply(milk)[0]
	taken := createItem(2, 2, `{"name":"MILK"}`)
	rejected := f.apply(taken)[0]
	remove := command.Command{Request: requestOf(3), App: 16, Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(9)}}}
	f.apply(createItem(4, 9, `{"name":"salt"}`))
	removed := f.apply(remove)[0]

	again := func(when string) {
		t.Helper()
		if d := cmp.Diff(first, f.apply(milk)[0], ignoreWork); d != "" {
			t.Errorf("%s: created (-first +retry):\n%s", when, d)
		}
		if d := cmp.Diff(rejected, f.apply(taken)[0], ignoreWork); d != "" {
			t.Errorf("%s: rejection (-first +retry):\n%s", when, d)
		}
		if d := cmp.Diff(removed, f.apply(remove)[0], ignoreWork); d != "" {
			t.Errorf("%s: deleted (-first +retry):\n%s", when, d)
		}
	}
	again("immediately")
	twice := createItem(5, 5, `{"name":"bread"}`)
	if out := f.apply(twice, twice); out[1].Fault != nil || !cmp.Equal(out[0], out[1], ignoreWork) {
		t.Errorf("in one entry: %+v, then %+v", out[0], out[1])
	}
	f.machine = f.open(3, entries)
	again("after a restart")

	// A request ID cannot be reused for another command or application.
	other := milk
	other.App = 17
	if out := f.apply(other)[0]; out.Fault == nil || out.Fault.Code != fault.Conflict || len(out.Entities) > 0 {
		t.Errorf("same request ID in another application: got %+v, want Conflict", out)
	}
	kind := milk
	kind.Op = command.CreateCollections{Names: []string{"x"}}
	if out := f.apply(kind)[0]; out.Fault == nil || out.Fault.Code != fault.Conflict {
		t.Errorf("same request ID with another command: got %+v, want Conflict", out)
	}

	// If the entity has been deleted, a retry without an idempotency key lacks its properties.
	f.apply(command.Command{App: 16, Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}}})
	out := f.apply(milk)[0]
	if out.Fault != nil || out.Entities[0].ID != idOf(1) || !out.Entities[0].Truncated {
		t.Errorf("after its deletion: %+v", out)
	}

	// Outside the deduplication window, the command is treated as a new request.
	f.index += 2 * entries
	if out := f.apply(milk)[0]; out.Fault != nil || out.Entities[0].Seq == first.Entities[0].Seq {
		t.Errorf("beyond the window: %+v", out)
	}
}

// TestFullWindowStaysBounded applies more requests than the window can hold, and verifies that
// eviction depends only on the log.
func TestFullWindowStaysBounded(t *testing.T) {
	const most, entries = 50, 64
	rng := rand.New(rand.NewPCG(1, 1))
	f, g := newFixture(t, 3, entries), newFixture(t, 3, entries)
	f.machine.window.MaxRequests, g.machine.window.MaxRequests = most, most
	for i := range 300 {
		cmds := make([]command.Command, 1+rng.IntN(8))
		for k := range cmds {
			cmds[k] = command.Command{Request: requestOf(rng.IntN(600)), App: 16, Op: command.PutToken{Hash: [32]byte{byte(k)}, Token: entity.Token{Created: int64(i)}}}
		}
		f.apply(cmds...)
		g.apply(cmds...)
		if rng.IntN(10) == 0 {
			g.machine = g.open(3, entries)
			g.machine.window.MaxRequests = most
		}
		if n, inOneEpoch := f.machine.window.Len(), 4*8; n > most+inOneEpoch+8 {
			t.Fatalf("the window holds %d requests", n)
		}
		if f.digest() != g.digest() {
			t.Fatalf("digests differ after entry %d", i+1)
		}
	}
	if v := f.dump(); len(v) > most+100 {
		t.Errorf("the state holds %d keys", len(v))
	}
}
