//go:build e2e

package raftfsm

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/keys"
)

// TestNeighborWritesAreBounded verifies that deleting an entity rewrites only a bounded amount of
// data in connected entities.
func TestNeighborWritesAreBounded(t *testing.T) {
	f := newFixture(t, 3, 0)
	f.create(things, 0, 2)
	large := []byte(`{"text":"` + strings.Repeat("x", 4_000_000) + `"}`)
	for i := 10; i < 15; i++ {
		f.must(command.Connect{Source: thing(0), Verb: "likes", Rules: things, Create: &command.NewEntity{ID: thingID(i), JSON: large}})
	}
	f.must(command.DeleteEntity{Collection: "things", Target: command.Target{ID: thingID(0)}})
	left := 0
	for i := 10; i < 15; i++ {
		counts, err := storage.Verbs(f.view(), 16, endOf(t, f.view(), i), keys.Inbound, 0)
		if err != nil {
			t.Fatal(err)
		}
		left += len(counts)
	}
	if left != 2 {
		t.Errorf("%d edges remain for the background task, want 2", left)
	}
	f.mustVerify()
}
