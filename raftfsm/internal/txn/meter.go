package txn

import (
	"cmp"
	"errors"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// These constants are the costs of the state machine's operations, in work units. They determine
// the outcome of metered commands, so changing one requires a new protocol version.
// TestPricesArePinned detects changes, and BenchmarkCostPerUnit searches for commands that take
// more time than they are charged for.
//
// A charge may depend only on the command and on the replicated state. In particular, it must not
// depend on whether a cache has a value, or on how Raft divides the log into batches.
const (
	PriceOperation     = 5 * work.Microsecond     // cost of dispatching an operation and recording its outcome
	PriceGet           = 4 * work.Microsecond     // cost of reading a key
	PriceSet           = 3 * work.Microsecond / 2 // cost of writing or deleting a key, including the commit
	priceScan          = 12 * work.Microsecond    // cost of opening an iterator
	priceDeleteRange   = 100 * work.Microsecond   // cost of deleting a key range
	PriceNewCollection = 40 * work.Microsecond    // cost of creating an empty collection
	PriceCounter       = 12 * work.Microsecond    // cost of finding or creating a counter

	priceScannedKey work.Units = 400 // cost per key visited by a scan
	PriceReadByte   work.Units = 2
	PriceWriteByte  work.Units = 3
	PriceUniqueByte work.Units = 25 // cost per byte of case-folding and hashing a unique value
	PriceRuleByte   work.Units = 60 // cost per byte of decoding a rule or condition
	// PriceFindByte is the cost per byte of searching a JSON object for a property. It applies when
	// no more precise cost has been computed for the object with jsontext.Measure.
	PriceFindByte   work.Units = 10
	PriceUpdateByte work.Units = 16 // cost per byte of reading, scanning and writing an entity during an update
	PriceHashByte   work.Units = 3  // cost per byte of SHA-256 hashing

	priceDecodedElement  work.Units = 100 // cost per element of the lists in a command
	priceDecodedTextByte work.Units = 1   // cost per byte of the strings in a command
)

// FinalCost returns the work to report for a command that has ended, and whose decoding has
// allocated the given data.
//
// The prices of an operation include its decoding, but a command can end before it has paid them,
// for example because it is rejected or is a retry. From protocol 14, it therefore costs at least
// as much as its decoding. That minimum bypasses the meter, so it cannot change an outcome.
func (tx *Tx) FinalCost(decoded record.Allocated) work.Units {
	if !tx.Has(protocol.DecodingCost) {
		return tx.Meter.Used()
	}
	decoding := work.Of(decoded.Elements, priceDecodedElement) + work.Of(decoded.TextBytes, priceDecodedTextByte)
	return max(tx.Meter.Used(), decoding)
}

// ErrOverBudget rejects a command, or one of its items, that needs more work than its budget
// allows.
var ErrOverBudget = command.Rejection{Fault: fault.Replicated(fault.RequestTooLarge,
	"the write exceeds the work limit of one request; use smaller entities, fewer operations or fewer indexes")}

// IsOverBudget reports whether err is the rejection [ErrOverBudget].
func IsOverBudget(err error) bool { return command.RejectionCause(err) == ErrOverBudget.Fault }

// OverBudget converts [work.ErrExceeded] to a rejection, and returns other errors unchanged.
func OverBudget(err error) error {
	if err != nil && errors.Is(err, work.ErrExceeded) {
		return ErrOverBudget
	}
	return err
}

// Charge deducts the cost of upcoming work from the budget, and rejects the command if the budget
// is insufficient. An operation that skips rejected items must call it before the current item's
// first write.
func (tx *Tx) Charge(cost work.Units) error {
	if !tx.Meter.Charge(cost) {
		return ErrOverBudget
	}
	return nil
}

// CheckBudget stops a loop whose reads have exhausted the budget.
func (tx *Tx) CheckBudget() error { return tx.Charge(0) }

// CheckBudgetAfter is like [Tx.CheckBudget] after a step whose error, if any, takes precedence. It
// checks the budget in both cases, so that a throttled command is retried instead of rejected.
func (tx *Tx) CheckBudgetAfter(stepErr error) error {
	budgetErr := tx.CheckBudget()
	if stepErr != nil {
		return stepErr
	}
	return budgetErr
}

// Afford rejects the command if the remaining budget does not cover the given cost. It deducts
// nothing, because the work is charged later as it is performed.
func (tx *Tx) Afford(cost work.Units) error {
	if !tx.Budget.CanAfford(cost) {
		return ErrOverBudget
	}
	return nil
}

// Measure returns the cost of scanning the top level of a JSON object, and charges the work budget
// for one scan.
func (tx *Tx) Measure(object []byte) (jsontext.Cost, error) {
	cost, ok := jsontext.Measure(tx.Meter, object)
	if !ok {
		return cost, ErrOverBudget
	}
	return cost, nil
}

// ChargeFind charges the work budget for looking up n top-level properties in a JSON object.
func (tx *Tx) ChargeFind(object []byte, n int) error {
	cost, err := tx.Measure(object)
	if err != nil {
		return err
	}
	return tx.Charge(cost.Find(n))
}

// ErrFull tells [Tx.EachItem] to stop before the current item because the outcome has reached
// its size limit.
var ErrFull = errors.New("outcome size limit reached")

// EachItem calls apply for each item of an operation in order, and returns the number of items
// applied.
//
// Some operations may stop early and leave their remaining items for a later command. For such an
// operation, only the first item may use the whole work budget. The others have the allowance
// [work.LaterItem], and EachItem stops at the first item that is expected to exceed it or for which
// apply returns ErrOverBudget. For any operation, EachItem also stops if apply returns ErrFull.
// When apply returns either error, it must not have written anything for the item.
func (tx *Tx) EachItem(n int, apply func(i int) error) (done int, err error) {
	for i := range n {
		err := tx.applyItem(i, apply)
		if errors.Is(err, ErrFull) || tx.StopsAt(i, err) {
			return i, nil
		}
		if err != nil {
			return i, err
		}
	}
	return n, nil
}

// applyItem calls apply for item i under the limit of that item.
func (tx *Tx) applyItem(i int, apply func(i int) error) error {
	if i == 0 {
		return apply(i)
	}
	if !tx.MayStop {
		if err := tx.CheckBudget(); err != nil {
			return err
		}
		return apply(i)
	}
	average := tx.Meter.Used() / work.Units(i)
	if tx.Meter.Used()+average > tx.Budget.Slice() {
		return ErrFull
	}
	return tx.Budget.With(work.LaterItem, func() error { return apply(i) })
}

// WithLargeFirstItem calls apply, which processes item i of an operation. The first item of an
// operation that may stop early has the allowance [work.LargeEntity].
func (tx *Tx) WithLargeFirstItem(i int, apply func() error) error {
	if i > 0 || !tx.MayStop {
		return apply()
	}
	return tx.Budget.With(work.LargeEntity, apply)
}

// StopsAt reports whether err means that item i and all following items must be left for a later
// command.
func (tx *Tx) StopsAt(i int, err error) bool { return tx.MayStop && i > 0 && IsOverBudget(err) }

// Batch is a storage batch that records the cost of each call in a work meter. Calls do not
// fail when the budget is exceeded, so loops must check the meter themselves. To bypass the meter,
// use [State.Unmetered]. Do so for work that was charged in advance or that depends on
// the contents of a cache.
type Batch struct {
	*storage.Batch
	meter  *work.Meter
	ledger *usage.Ledger // receives the changes of measured keys; see [tables.Bound]
}

// Get is like [storage.Batch.Get], and records its cost.
func (b *Batch) Get(dst, key []byte) ([]byte, bool, error) {
	value, ok, err := b.Batch.Get(dst, key)
	size := 0
	if ok {
		size = len(value) - len(dst)
	}
	b.meter.Add(ReadCost(size))
	return value, ok, err
}

// ReadCost returns the cost of reading a key whose value has the given size, in bytes.
func ReadCost(size int) work.Units { return PriceGet + work.Of(size, PriceReadByte) }

// Set is like [storage.Batch.Set], and records its cost.
func (b *Batch) Set(key, value []byte) {
	b.meter.Add(WriteCost(key, value))
	b.ledger.ChangeKey(key, value, false)
	b.Batch.Set(key, value)
}

// Delete is like [storage.Batch.Delete], and records its cost.
func (b *Batch) Delete(key []byte) {
	b.meter.Add(WriteCost(key, nil))
	b.ledger.ChangeKey(key, nil, true)
	b.Batch.Delete(key)
}

// DeleteRange is like [storage.Batch.DeleteRange], and records its cost.
func (b *Batch) DeleteRange(lower, upper []byte) {
	b.meter.Add(priceDeleteRange)
	b.ledger.DeleteRange(lower, upper)
	b.Batch.DeleteRange(lower, upper)
}

// Scan is like [storage.Batch.Scan], and records its cost.
func (b *Batch) Scan(lower, upper []byte, visit func(key, value []byte) bool) error {
	b.meter.Add(priceScan)
	return b.Batch.Scan(lower, upper, func(key, value []byte) bool {
		b.meter.Add(priceScannedKey + work.Of(len(key)+len(value), PriceReadByte))
		return visit(key, value)
	})
}

// While implements [tables.Scanner] with one [Batch.Scan].
func (b *Batch) While(lower, upper []byte, visit func(key, value []byte) (bool, error)) (err error) {
	scanErr := b.Scan(lower, upper, func(key, value []byte) (more bool) {
		more, err = visit(key, value)
		return more && err == nil
	})
	return cmp.Or(err, scanErr)
}

// WriteCost returns the cost of writing a key, or of deleting it if value is nil.
func WriteCost(key, value []byte) work.Units {
	return PriceSet + work.Of(len(key)+len(value), PriceWriteByte)
}

// CheckIDCount rejects an operation that lists more than [command.MaxMany] IDs.
func CheckIDCount(ids []entity.ID) error {
	if len(ids) > command.MaxMany {
		return command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(ids), command.MaxMany)
	}
	return nil
}

// HasKeys reports whether any key is in [lower, upper), and records the cost of that scan.
func (b *Batch) HasKeys(lower, upper []byte) (found bool, err error) {
	err = b.Scan(lower, upper, func(_, _ []byte) bool {
		found = true
		return false
	})
	return found, err
}

// PeekKeys is like [Batch.HasKeys], but bypasses the meter. It is for a check that a released
// protocol does not charge for.
func (b *Batch) PeekKeys(lower, upper []byte) (found bool, err error) {
	err = b.Batch.Scan(lower, upper, func(_, _ []byte) bool {
		found = true
		return false
	})
	return found, err
}

// PropertyValues returns the JSON values of top-level properties; see [index.Values].
func (tx *Tx) PropertyValues(object []byte, names ...string) ([][]byte, error) {
	values, err := index.Values(tx.Meter, object, names...)
	return values, OverBudget(err)
}

// RejectInvalid converts an error of a deterministic check, which may be nil, to a rejection.
func RejectInvalid(err error) error {
	err = OverBudget(err)
	if err == nil || IsOverBudget(err) {
		return err
	}
	return command.RejectWith(err)
}
