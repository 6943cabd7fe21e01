package history

import (
	"slices"
	"testing"
	"time"
)

// TestRuleModel verifies that the model accepts a history in which every write obeys the row-level
// rules. It also verifies that the model rejects the history if a successful operation is changed
// to a rejected one or vice versa, or if a read observes a rejected write.
func TestRuleModel(t *testing.T) {
	write := func(user, owner int, value uint64, outcome Outcome) ruleOp {
		return ruleOp{action: actionWrite, user: user, owner: owner, Op: Op{Value: value, Outcome: outcome}}
	}
	read := func(owner int, value uint64) ruleOp {
		return ruleOp{action: actionRead, owner: owner, Op: Op{Value: value}}
	}
	setRule := func(rule int) ruleOp { return ruleOp{action: actionSetRules, rule: rule} }
	watch := func(user, of int, value uint64, outcome Outcome) ruleOp {
		return ruleOp{action: actionSubscribe, user: user, ownerFilter: of, Op: Op{Value: value, Outcome: outcome}}
	}
	history := []ruleOp{
		write(1, 1, 1, Rejected), // The rule is owner = ${user}, and the owner is user 0.
		write(0, 1, 2, Rejected), // The owner cannot transfer the entity to another user.
		write(0, 0, 3, Done),
		read(0, 3),
		setRule(1), // The rule is now team = ${groups}.
		write(0, 0, 4, Rejected),
		{action: actionAddMember, user: 1},
		write(1, 1, 5, Done),
		read(1, 5),
		setRule(3), // The rule now requires both membership and ownership.
		write(0, 0, 6, Rejected),
		write(1, 0, 7, Rejected),
		{action: actionRemoveMember, user: 1},
		{action: actionRemoveMember, user: 1, Op: Op{Outcome: Rejected}},
		write(1, 1, 8, Rejected),
		setRule(2), // The rule now requires either membership or ownership.
		write(1, 1, 9, Done),
		setRule(4), // The rule now rejects every update.
		write(1, 1, 10, Rejected),
		write(adminUser, 0, 11, Done),
		read(0, 11),
		watch(1, adminUser, 11, Done),
		// User 1 subscribes only to entities that it owns, so it must not see this one, which user
		// 0 owns.
		watch(1, 1, 0, Rejected),
		{action: actionSetRules, rule: 1, readRule: 1},
		watch(0, 0, 11, Done),
		watch(1, adminUser, 0, Rejected),
		watch(adminUser, adminUser, 11, Done),
		{action: actionRead, user: 1, Op: Op{Outcome: Rejected}},
		{action: actionAddMember, user: 1},
		write(1, 1, 12, Rejected), // The user cannot read the entity, so the write is rejected.
	}
	for i := range history {
		history[i].Call, history[i].Return = time.Duration(2*i), time.Duration(2*i+1)
	}
	legal := func(history []ruleOp) bool {
		t.Helper()
		v, err := (&RuleWorkload{sideWorkload: sideWorkload[ruleOp]{done: map[string][]ruleOp{"notes": history}}}).Check(time.Minute, t.TempDir())
		if err != nil || len(v.TimedOut) > 0 {
			t.Fatalf("%+v, %v", v, err)
		}
		return len(v.Illegal) == 0
	}
	if !legal(history) {
		t.Fatal("model rejected a history that obeys the rules")
	}
	for i := range history {
		other := slices.Clone(history)
		switch o := &other[i]; {
		case o.action == actionWrite && o.user != adminUser, o.action == actionSubscribe, o.action == actionRead && o.Outcome == Rejected:
			o.Outcome = Rejected - o.Outcome
		case o.action == actionRead:
			o.Value--
		default:
			continue
		}
		if legal(other) {
			t.Errorf("model accepted a history in which operation %d was changed to %s", i, other[i])
		}
	}
	// The model must accept either order of a rule change and a write in two cases: when the two
	// operations overlap in time, and when the outcome of the rule change is unknown.
	for _, ruleChange := range []ruleOp{
		{action: actionSetRules, rule: 4, Op: Op{Call: 0, Return: 9}},
		{action: actionSetRules, rule: 4, Op: Op{Call: 0, Return: 1, Outcome: Unknown}},
	} {
		for _, outcome := range []Outcome{Done, Rejected, Unknown} {
			during := write(0, 0, 1, outcome)
			during.Call, during.Return = 3, 4
			if !legal([]ruleOp{ruleChange, during}) {
				t.Errorf("model rejected %s concurrent with %s", during, ruleChange)
			}
		}
	}
}
