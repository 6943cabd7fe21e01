package history

import (
	"slices"
	"testing"
	"time"
)

// TestTransferModel verifies that the model accepts a history in which each transfer was applied if
// and only if its condition was true. It also verifies that the model rejects the history if a
// successful transfer is changed to a rejected one or vice versa, or if a read observes an
// incorrect balance.
func TestTransferModel(t *testing.T) {
	move := func(from, to int, amount int64, value uint64, outcome Outcome) transferOp {
		return transferOp{action: actionTransfer, from: from, to: to, amount: amount, Op: Op{Value: value, Outcome: outcome}}
	}
	compare := func(from, to int, known, value uint64, outcome Outcome) transferOp {
		return transferOp{action: actionTransferIfMatch, from: from, to: to, amount: 1, expectedWriter: known, Op: Op{Value: value, Outcome: outcome}}
	}
	deals := []transferOp{
		move(0, 1, initialBalance, 1, Done),
		move(0, 1, 1, 2, Rejected),
		{action: actionReadAccount, from: 0, seen: ledger{lastWriter: [accounts]uint64{1, 0, 0, 0}}},
		compare(1, 2, 0, 3, Rejected),
		compare(1, 2, 1, 4, Done),
		{action: actionReadFeed, seen: ledger{balance: [accounts]int64{0, 2*initialBalance - 1, initialBalance + 1, initialBalance}, lastWriter: [accounts]uint64{1, 4, 4, 0}}},
		{action: actionReadFeed, minBalance: initialBalance, seen: ledger{balance: [accounts]int64{hiddenBalance, 2*initialBalance - 1, initialBalance + 1, initialBalance}, lastWriter: [accounts]uint64{0, 4, 4, 0}}},
		{action: actionListAccounts, seen: ledger{balance: [accounts]int64{0, 2*initialBalance - 1, initialBalance + 1, initialBalance}, lastWriter: [accounts]uint64{1, 4, 4, 0}}},
	}
	for i := range deals {
		deals[i].Call, deals[i].Return = time.Duration(2*i), time.Duration(2*i+1)
	}
	legal := func(deals []transferOp) bool {
		t.Helper()
		v, err := (&TransferWorkload{sideWorkload: sideWorkload[transferOp]{done: map[string][]transferOp{"bank": deals}}}).Check(time.Minute, t.TempDir())
		if err != nil || len(v.TimedOut) > 0 {
			t.Fatalf("%+v, %v", v, err)
		}
		return len(v.Illegal) == 0
	}
	if !legal(deals) {
		t.Fatal("model rejected a history of atomic transfers")
	}
	for i := range deals {
		changed := slices.Clone(deals)
		if o := &changed[i]; o.action >= actionTransfer {
			o.Outcome = Rejected - o.Outcome
		} else {
			o.seen.balance[o.from]++
		}
		if legal(changed) {
			t.Errorf("model accepted a history in which operation %d was changed to %s", i, changed[i])
		}
	}
}
