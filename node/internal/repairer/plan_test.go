package repairer

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestRepairChoosesTheBestSurvivor(t *testing.T) {
	failed := &replica.Failure{Cause: replica.CauseApply, Index: 8}
	best := Survivor{Node: "b", Number: 5, LastTerm: 3, LastIndex: 9, Applied: 8, Group: []entity.NodeID{"a", "b"}}
	for name, tc := range map[string]struct {
		other Survivor
		loss  string
	}{
		"shorter log":   {Survivor{Number: 6, LastTerm: 3, LastIndex: 8}, ""},
		"older term":    {Survivor{Number: 6, LastTerm: 2, LastIndex: 20}, ""},
		"earlier group": {Survivor{Number: 1, LastTerm: 7, LastIndex: 5}, ""},
		"empty":         {Survivor{Number: 6}, "stored only on a"},
		"mismatch":      {Survivor{Number: 6, LastTerm: 3, LastIndex: 20, Failure: &replica.Failure{Cause: replica.CauseMismatch}}, "stored only on a"},
		"corrupt file":  {Survivor{Number: 6, LastTerm: 3, LastIndex: 20, Corrupt: true}, "stored only on a"},
		"failed repair": {Survivor{Number: 6, LastTerm: 4, LastIndex: 8, FailedRepair: 7}, "stored only on a"},
		"local failure": {Survivor{Number: 6, LastTerm: 3, LastIndex: 20, Failure: failed}, "stored only on a"},
		"later failure": {Survivor{Number: 6, LastTerm: 3, LastIndex: 9, Failure: &replica.Failure{Cause: replica.CauseApply, Index: 9}}, "may have been acknowledged"},
	} {
		tc.other.Node = "a"
		s := survey{
			placement: &entity.Placement{Partition: 1, Formed: true, Repair: entity.Repair{Number: 5}, Replicas: []entity.Replica{{Node: "a"}, {Node: "b"}}},
			responses: map[entity.NodeID]Survivor{"a": tc.other, "b": best},
		}
		plan := s.plan(0)
		if losses := strings.Join(plan.Losses, " "); plan.Node != "b" || !strings.Contains(losses, tc.loss) || tc.loss == "" && !strings.HasPrefix(losses, "If a log entry from 9 to 9") {
			t.Errorf("%s: chose node %s with losses %q, want b with %q", name, plan.Node, losses, tc.loss)
		}
	}
}

func TestRepeatedRepairKeepsAppliedEntries(t *testing.T) {
	for name, tc := range map[string]struct {
		a, b Survivor
		want entity.NodeID
		loss string
	}{
		"short alternative":    {Survivor{LastIndex: 50, Applied: 50}, Survivor{LastIndex: 100, Applied: 100, FailedRepair: 5}, "b", ""},
		"complete alternative": {Survivor{LastIndex: 100, Applied: 50}, Survivor{LastIndex: 110, Applied: 100, FailedRepair: 5}, "a", "stored only on b"},
		"failures in one batch": {
			Survivor{LastIndex: 120, Applied: 90, Failure: &replica.Failure{Cause: replica.CauseApply, Index: 91}},
			Survivor{LastIndex: 120, Applied: 90, Failure: &replica.Failure{Cause: replica.CauseApply, Index: 101}}, "b", "",
		},
	} {
		tc.a.Node, tc.a.Number, tc.b.Node, tc.b.Number = "a", 1, "b", 2
		s := survey{
			placement: &entity.Placement{Partition: 1, Repair: entity.Repair{From: 2, Number: 5}, Replicas: []entity.Replica{{Node: "b", Number: 5}}},
			responses: map[entity.NodeID]Survivor{"a": tc.a, "b": tc.b},
		}
		plan := s.plan(0)
		keep, losses := s.repairedPlacement(&plan, nil).Repair.Keep, strings.Join(plan.Losses, " ")
		if plan.Node != tc.want || keep != 100 || !strings.Contains(losses, tc.loss) {
			t.Errorf("%s: node %s keeps index %d with losses %q, want %s, 100 and %q", name, plan.Node, keep, losses, tc.want, tc.loss)
		}
	}
}

// TestRepairKeepsAnEntryThatAnotherReplicaMayHaveApplied compares replica a, which has crashed at
// entry 8 and has since taken part in elections, with replica b.
func TestRepairKeepsAnEntryThatAnotherReplicaMayHaveApplied(t *testing.T) {
	crash := &replica.Failure{Cause: replica.CauseApply, Index: 8, Crashes: 2}
	a := Survivor{
		Node: "a", Number: 1, LastTerm: 5, LastIndex: 12, Applied: 7, Failure: crash, Group: []entity.NodeID{"a", "b"},
		Terms: raftlog.Terms{{Term: 2, First: 1, Last: 4}, {Term: 3, First: 5, Last: 9}, {Term: 5, First: 10, Last: 12}},
	}
	for name, tc := range map[string]struct {
		b      *Survivor
		chosen entity.NodeID
		reason string
	}{
		"restarted":       {&Survivor{LastTerm: 3, LastIndex: 9, Applied: 2, Terms: a.Terms[:2]}, "b", "may have applied"},
		"retried":         {&Survivor{LastTerm: 5, LastIndex: 12, Applied: 8, Terms: a.Terms, Failure: crash}, "b", "may have applied"},
		"older release":   {&Survivor{LastTerm: 3, LastIndex: 9, Applied: 2}, "a", "may have applied"},
		"down":            {nil, "a", "does not respond"},
		"also crashed":    {&Survivor{LastTerm: 3, LastIndex: 9, Applied: 7, Terms: a.Terms[:2], Failure: crash}, "a", ""},
		"lacks the entry": {&Survivor{LastTerm: 2, LastIndex: 4, Terms: a.Terms[:1]}, "a", ""},
		"different entry": {&Survivor{LastTerm: 2, LastIndex: 9, Terms: raftlog.Terms{{Term: 2, First: 1, Last: 9}}}, "a", ""},
	} {
		s := survey{placement: &entity.Placement{Partition: 1, Formed: true}, responses: map[entity.NodeID]Survivor{"a": a}}
		if tc.b != nil {
			tc.b.Node, tc.b.Number = "b", 2
			s.responses["b"] = *tc.b
		}
		if got := s.plan(0).Node; got != tc.chosen {
			t.Errorf("%s: chose node %s, want %s", name, got, tc.chosen)
		}
		got := s.reasonToKeep("a", 8)
		if (got == "") != (tc.reason == "") || !strings.Contains(got, tc.reason) {
			t.Errorf("%s: got the reason %q to keep the entry, want %q", name, got, tc.reason)
		}
	}
}

func TestPlanWarnsThatDiscardedEntriesMayBeAcknowledged(t *testing.T) {
	for _, failure := range []*replica.Failure{
		{Cause: replica.CauseApply, Index: 8},
		{Cause: replica.CauseApply, Index: 8, Crashes: 2},
	} {
		a := Survivor{Node: "a", Number: 1, LastTerm: 3, LastIndex: 9, Applied: 7, Failure: failure, Group: []entity.NodeID{"a"}}
		s := survey{placement: &entity.Placement{Partition: 1, Formed: true}, responses: map[entity.NodeID]Survivor{"a": a}}
		if losses := strings.Join(s.plan(0).Losses, " "); !strings.Contains(losses, "may have been acknowledged") {
			t.Errorf("losses are %q, want a warning about acknowledged writes", losses)
		}
	}
}
