package work

import "testing"

func startBudget(ceiling Units) *Budget {
	var c Controller
	c.Start(Terms{Amount: 1000, Ceiling: ceiling})
	return c.Budget()
}

// available returns the work that a meter still accepts, up to 10,000 units.
func available(m *Meter) (n Units) {
	for n < 10_000 && m.Charge(1) {
		n++
	}
	return n
}

// TestAllowances pins the limits, which are part of the replication protocol.
func TestAllowances(t *testing.T) {
	for _, test := range []struct {
		allowance  Allowance
		used       Units
		want       Units
		protocol13 Units
	}{
		{LaterItem, 0, 200, 200},
		{Precheck, 0, 50, 50},
		{Optional, 200, 400, 400},
		{LargeEntity, 0, 2200, 2200},
		{Rewrite, 500, 2500, 2500},
		{Account, 199, 2801, 2801},
		{Account, 200, 800, 800},
		{Restrictions, 199, 2801, 2801},
		{Deletion, 199, 3801, 10_000},
		{Deletion, 200, 800, 800},
		{FirstDependent, 500, 3500, 10_000},
		{Completion, 2000, 2000, 10_000},
	} {
		for ceiling, want := range map[Units]Units{4000: test.want, NoCeiling: test.protocol13} {
			b := startBudget(ceiling)
			b.Meter().Add(test.used)
			var got Units
			_ = b.With(test.allowance, func() error {
				got = available(b.Meter())
				return nil
			})
			if got != want {
				t.Errorf("allowance %d after %d units with the ceiling %d: got %d more units, want %d", test.allowance, test.used, ceiling, got, want)
			}
		}
	}
}

func TestRefundsDoNotLiftTheCeiling(t *testing.T) {
	b := startBudget(4000)
	var total Units
	for range 10 {
		total += available(b.Meter())
		b.RefundTo(0)
	}
	if total > 4010 || !b.ReachedCeiling() {
		t.Errorf("did %d units of work under a ceiling of 4000; reached: %v", total, b.ReachedCeiling())
	}
}

func TestUncountedWorkNeedsProtocol13(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("a command with a ceiling has done uncounted work")
		}
	}()
	_, _ = startBudget(4000).Uncounted(func() error { return nil })
}
