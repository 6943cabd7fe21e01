package ledger

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

func second(n int) time.Time { return time.Unix(int64(n), 0) }

// sampleLedger returns a ledger in which writer 0 has batches in flight from 10 to 14, 20 to 24 and
// 30 to 34 seconds, and writer 1 from 12 to 32 seconds.
func sampleLedger() *Ledger {
	return &Ledger{batches: [writers][]interval{
		{{second(10), second(14)}, {second(20), second(24)}, {second(30), second(34)}},
		{{second(12), second(32)}},
	}}
}

// stateAfter returns the state after the given batches of writer 0.
func stateAfter(numbers ...int) State {
	s := initialState()
	for _, n := range numbers {
		s.add(changes(0, n))
	}
	return s
}

func (s State) add(other State) State {
	for name, amount := range other {
		s[name] += amount
	}
	return s
}

func TestCheck(t *testing.T) {
	const missing, later, mismatch = "are missing", "later batches", "do not match"
	for _, tc := range []struct {
		name  string
		state State
		at    int
		want  string // part of the error message; empty if the state is valid
	}{
		{"before the first batch", stateAfter(), 5, ""},
		{"between batches", stateAfter(0), 16, ""},
		{"batch in flight is absent", stateAfter(0), 22, ""},
		{"batch in flight is present", stateAfter(0, 1), 22, ""},
		{"after the last batch", stateAfter(0, 1, 2).add(changes(1, 0)), 40, ""},
		{"acknowledged batch is absent", stateAfter(0), 25, missing},
		{"other writer's batch is absent", stateAfter(0, 1, 2), 40, missing},
		{"batch was sent later", stateAfter(0, 1), 19, later},
		{"batch was skipped", stateAfter(0, 2), 25, mismatch},
		{"batch was applied twice", stateAfter(0, 0), 22, mismatch},
		{"only the counter was written", stateAfter(0).add(State{writerName(0): 1}), 22, mismatch},
		{"only one account was written", stateAfter(0).add(State{accountName(3): 7}), 22, mismatch},
		{"unknown entity", stateAfter().add(State{"other": 0}), 5, mismatch},
		{"empty collection", State{}, 5, mismatch},
	} {
		err := sampleLedger().Check(tc.state, second(tc.at))
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got error %v, want %q", tc.name, err, tc.want)
		}
	}
}

func TestBatchesPreserveTheTotalBalance(t *testing.T) {
	for number := range 100 {
		c, total := changes(1, number), int64(0)
		for n := range accounts {
			total += c[accountName(n)]
		}
		if len(c) != 3 || total != 0 {
			t.Fatalf("batch %d adds %v, want a transfer between two accounts", number, c)
		}
	}
}

func TestRandomTimeIsWithinTheHistory(t *testing.T) {
	l, rng := sampleLedger(), rand.New(rand.NewPCG(1, 2))
	for range 100 {
		if at := l.RandomTime(rng); at.Before(second(10)) || at.After(second(34)) {
			t.Fatalf("got %v, want 10 to 34 seconds", at)
		}
	}
}
