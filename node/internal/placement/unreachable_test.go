package placement

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestUnreachableSubstituteKeepsItsVote(t *testing.T) {
	want := entity.Placement{Replicas: []entity.Replica{{Node: "a", Number: 1, Voter: true}, {Node: "b", Number: 4, Voter: true}, {Node: "c", Number: 3, Voter: true}}}
	have := []Server{{"a#1", true}, {"b#2", true}, {"c#3", true}}
	for unreachable, kind := range map[bool]StepKind{false: Remove, true: None} {
		health := map[string]ServerHealth{"b#2": {Unreachable: unreachable}, "c#3": {Alive: true, CaughtUp: true}}
		if got := Reconcile(want, have, health, "a#1"); got.Kind != kind {
			t.Errorf("unreachable = %t: got step %v, want %v", unreachable, got.Kind, kind)
		}
	}
}
