package history

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestRosterModel(t *testing.T) {
	// at returns an operation that runs from time start to start+2, so consecutive starts overlap.
	at := func(start int, o constraintOp) constraintOp {
		o.Call, o.Return = time.Duration(start), time.Duration(start+2)
		return o
	}
	owners := func(list ...int) (r roster) {
		copy(r.owner[:], list)
		return r
	}
	assign := func(slot int) constraintOp { return constraintOp{action: actionAssign, slot: slot, owner: 1} }
	claim := func(slot int, seen ...int) constraintOp {
		return constraintOp{action: actionClaim, slot: slot, owner: 1, seen: owners(seen...)}
	}
	leave := func(doctor int, seen ...bool) constraintOp {
		return constraintOp{action: actionLeave, doctor: doctor, seen: roster{away: [doctors]bool(seen)}}
	}
	list := func(seen ...int) constraintOp { return constraintOp{seen: owners(seen...)} }
	unknown := claim(2)
	unknown.Outcome = Unknown
	for name, c := range map[string]struct {
		ops   []constraintOp
		legal bool
	}{
		"serial claims":            {[]constraintOp{at(10, claim(2, 1, 1)), at(11, claim(3, 1, 1, 1)), at(20, list(1, 1, 1))}, true},
		"phantom":                  {[]constraintOp{at(10, claim(2, 1, 1)), at(11, claim(3, 1, 1))}, false},
		"missed plain write":       {[]constraintOp{at(10, assign(2)), at(20, claim(3, 1, 1))}, false},
		"write beyond the limit":   {[]constraintOp{at(10, assign(2)), at(20, claim(3, 1, 1, 1)), at(30, list(1, 1, 1, 1))}, false},
		"missed delete":            {[]constraintOp{at(10, constraintOp{action: actionRelease}), at(20, claim(3, 1, 1))}, false},
		"serial leaves":            {[]constraintOp{at(10, leave(0, false, false)), at(11, leave(1, true, false))}, true},
		"write skew":               {[]constraintOp{at(10, leave(0, false, false)), at(11, leave(1, false, false))}, false},
		"unknown, applied late":    {[]constraintOp{at(10, unknown), at(20, list(1, 1)), at(30, list(1, 1, 1))}, true},
		"unknown, never applied":   {[]constraintOp{at(10, unknown), at(20, list(1, 1))}, true},
		"unknown, applied, undone": {[]constraintOp{at(10, unknown), at(20, list(1, 1, 1)), at(30, list(1, 1))}, false},
	} {
		ops := append([]constraintOp{at(0, assign(0)), at(0, assign(1))}, c.ops...)
		w := &ConstraintWorkload{sideWorkload[constraintOp]{done: map[string][]constraintOp{"roster": ops}}}
		v, err := w.Check(time.Minute, t.TempDir())
		if err != nil || len(v.TimedOut) > 0 || (len(v.Illegal) == 0) != c.legal {
			t.Errorf("%s: result %+v, error %v; want legal = %t", name, v, err, c.legal)
		}
	}
}

func TestCheckCounters(t *testing.T) {
	for want, corrupt := range map[string]func(ops []effectOp, counters []counter) []counter{
		"":                                    func(_ []effectOp, c []counter) []counter { return c },
		"shared (increment) is 1, want 2":     func(_ []effectOp, c []counter) []counter { c[0].Count--; return c },
		"a (scheduled mutation) is 2, want 1": func(_ []effectOp, c []counter) []counter { c[1].Count++; return c },
		"b (trigger of a plain write) is 0":   func(_ []effectOp, c []counter) []counter { return c[:2] },
		"b (trigger of a plain write) is 2":   func(_ []effectOp, c []counter) []counter { c[1].Count, c[2].Count = 0, 2; return c },
		"a ran 1 ms early":                    func(_ []effectOp, c []counter) []counter { c[1].Ran--; return c },
		"a ran with a clock that was ahead":   func(_ []effectOp, c []counter) []counter { c[1].Ran++; return c },
		"bypassed the hook":                   func(_ []effectOp, c []counter) []counter { c[2].Unmarked++; return c },
		"no successful operation changed it":  func(o []effectOp, c []counter) []counter { o[3].Outcome = Rejected; return c },
		"result 2 in ascending order is 1":    func(o []effectOp, c []counter) []counter { o[0].Value = 1; return c },
	} {
		ops := []effectOp{
			{Op: Op{Key: sharedCounter, Value: 2}},
			{Op: Op{Key: sharedCounter, Value: 1}},
			{Op: Op{Key: "a"}, action: actionSchedule, due: 5},
			{Op: Op{Key: "b"}, action: actionSignal},
		}
		counters := corrupt(ops, []counter{{Name: sharedCounter, Count: 2}, {Name: "a", Count: 1, Ran: 5}, {Name: "b", Count: 1}})
		if got := strings.Join(checkCounters(ops, counters, time.UnixMilli(5)), "; "); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("got violations %q, want %q", got, want)
		}
	}
}

func TestFunctionResponsesAreValidated(t *testing.T) {
	result := func(name string, value uint64) response {
		e := entityOf(name, value)
		e.UUID = "id"
		return response{status: 200, body: fmt.Appendf(nil, `{"data":%s}`, mustMarshal(e))}
	}
	null := response{status: 200, body: []byte(`{"data":null}`)}
	exists := response{status: 400, body: []byte(`{"error":"rejected","reason":"exists"}`)}
	for i, c := range []struct {
		kind    Kind
		resp    response
		outcome Outcome // Unknown means that the response is a violation
		value   uint64
	}{
		{Read, null, Done, Absent},
		{Read, result("k", 8), Done, 8},
		{Delete, result("k", 8), Done, 8},
		{Update, result("k", 7), Done, 7},
		{Create, exists, Rejected, 7},
		{Update, result("k", 8), Unknown, 7},
		{Update, null, Unknown, 7},
		{Update, exists, Unknown, 7},
		{Read, result("other", 7), Unknown, 7},
	} {
		s, op := &session{}, Op{Kind: c.kind, Value: 7, Outcome: Unknown, Attempts: 2}
		s.applyFunctionResponse(&op, "k", c.resp)
		if op.Outcome != c.outcome || op.Value != c.value || (len(s.violations) > 0) != (c.outcome == Unknown) {
			t.Errorf("case %d: got %s with violations %q", i, op, s.violations)
		}
	}
}
