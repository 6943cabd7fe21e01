package node

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestRepairChoosesTheBestSurvivor(t *testing.T) {
	failed := &Failure{Cause: replica.CauseApply, Index: 8}
	best := Survivor{Node: "b", Number: 5, LastTerm: 3, LastIndex: 9, Applied: 8, Group: []entity.NodeID{"a", "b"}}
	for name, tc := range map[string]struct {
		other Survivor
		loss  string
	}{
		"shorter log":   {Survivor{Number: 6, LastTerm: 3, LastIndex: 8}, ""},
		"older term":    {Survivor{Number: 6, LastTerm: 2, LastIndex: 20}, ""},
		"earlier group": {Survivor{Number: 1, LastTerm: 7, LastIndex: 5}, ""},
		"empty":         {Survivor{Number: 6}, "stored only on a"},
		"mismatch":      {Survivor{Number: 6, LastTerm: 3, LastIndex: 20, Failure: &Failure{Cause: replica.CauseMismatch}}, "stored only on a"},
		"corrupt file":  {Survivor{Number: 6, LastTerm: 3, LastIndex: 20, Corrupt: true}, "stored only on a"},
		"failed repair": {Survivor{Number: 6, LastTerm: 4, LastIndex: 8, FailedRepair: 7}, "stored only on a"},
		"local failure": {Survivor{Number: 6, LastTerm: 3, LastIndex: 20, Failure: failed}, "stored only on a"},
		"later failure": {Survivor{Number: 6, LastTerm: 3, LastIndex: 9, Failure: &Failure{Cause: replica.CauseApply, Index: 9}}, "may have been acknowledged"},
	} {
		tc.other.Node = "a"
		s := survey{
			placement: &entity.Placement{Formed: true, Repair: entity.Repair{Number: 5}, Replicas: []entity.Replica{{Node: "a"}, {Node: "b"}}},
			responses: map[entity.NodeID]Survivor{"a": tc.other, "b": best},
		}
		plan := s.plan(false, 0)
		if losses := strings.Join(plan.Losses, " "); plan.Node != "b" || !strings.Contains(losses, tc.loss) || tc.loss == "" && !strings.HasPrefix(losses, "If a log entry from 9 to 9") {
			t.Errorf("%s: chose node %s with losses %q, want b with %q", name, plan.Node, losses, tc.loss)
		}
	}
}
