package txn

import (
	"cmp"
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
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
)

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

// Afford rejects the command if the remaining budget does not cover the given cost. It deducts
// nothing, because the work is charged later as it is performed.
func (tx *Tx) Afford(cost work.Units) error {
	err := tx.Charge(cost)
	if err == nil {
		tx.Meter.Used -= cost
	}
	return err
}

// Measure returns the cost of scanning the top level of a JSON object, and charges the work budget
// for one scan.
func (tx *Tx) Measure(object []byte) (jsontext.Cost, error) {
	cost, ok := jsontext.Measure(&tx.Meter, object)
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
// operation, only the first item may use the whole work budget. After that, the work limit drops to
// tx.Slice, and EachItem stops at the first item that is expected to exceed the limit or for which
// apply returns ErrOverBudget. For any operation, EachItem also stops if apply returns ErrFull.
// When apply returns either error, it must not have written anything for the item.
func (tx *Tx) EachItem(n int, apply func(i int) error) (done int, err error) {
	limit := tx.Meter.Limit
	for ; done < n; done++ {
		if done > 0 && tx.MayStop {
			tx.Meter.Limit = tx.Slice
			if tx.Meter.Used+tx.Meter.Used/work.Units(done) > tx.Meter.Limit {
				break
			}
		} else if done > 0 {
			if err = tx.Charge(0); err != nil {
				break
			}
		}
		if err = apply(done); err != nil {
			if errors.Is(err, ErrFull) || tx.StopsAt(done, err) {
				err = nil
			}
			break
		}
	}
	tx.Meter.Limit = limit
	return done, err
}

// StopsAt reports whether err means that item i and all following items must be left for a later
// command.
func (tx *Tx) StopsAt(i int, err error) bool { return tx.MayStop && i > 0 && IsOverBudget(err) }

// ExtendForFirstItem raises the work limit to slightly more than twice the budget while the first
// item (i == 0) of an operation is processed. It applies only to operations that can leave their
// remaining items for a later command. Imports and reindexing need the higher limit to handle the
// large entities that release 0.1.0 accepted. [Tx.EachItem] restores the limit.
func (tx *Tx) ExtendForFirstItem(i int) {
	if i == 0 && tx.MayStop {
		tx.Meter.Limit = 2*tx.Budget + command.Slice(tx.Budget)
	}
}

// Exempt calls the given function without a work limit, provided that the command has used only a
// small part of its budget so far. The function's work is still counted.
//
// It is used for work that must succeed for every stored entity, such as finding the index entries
// to delete. Such work costs no more than it cost to write the entity. It is therefore bounded by
// the budget of the command that wrote the entity, if that command had one.
func (tx *Tx) Exempt(run func() error) error {
	limit := tx.Meter.Limit
	if limit == tx.Budget && tx.Meter.Used < command.Slice(tx.Budget) {
		tx.Meter.Limit = 0
	}
	err := run()
	tx.Meter.Limit = limit
	return err
}

// RewriteLimit returns the work limit for an update that must succeed for any entity that a user
// can store. It is finite because an update also applies later settings, which can multiply the
// cost. It is small because a rejected update can be repeated, and other partitions may be waiting.
// It is part of the replication protocol.
func (tx *Tx) RewriteLimit() work.Units { return 3 * tx.Budget }

// Waive is like [Tx.Exempt], but for an update of an account, whose holder must not be able to make
// the command fail. It limits run to [Tx.RewriteLimit], and leaves the later operations of the
// command their budget. It extends the limit at most once per command.
func (tx *Tx) Waive(run func() error) error {
	before, small := tx.Meter.Used, command.Slice(tx.Budget)
	if tx.Meter.Limit != tx.Budget || before >= small {
		return run()
	}
	tx.Meter.Limit = tx.RewriteLimit()
	err := run()
	if tx.Meter.Limit = tx.Budget; tx.Meter.Used >= small {
		tx.Meter.Limit += tx.Meter.Used - before
	}
	return err
}

// Opportunistically runs optional work that a background task can finish later, limiting it to half
// of the remaining budget. The callback must stop when [work.Meter.Charge] returns false. Reaching
// the limit does not fail the command.
func (tx *Tx) Opportunistically(run func() error) error {
	limit, exceeded := tx.Meter.Limit, tx.Meter.Exceeded
	tx.Meter.Limit = tx.Meter.Used + (tx.Budget-tx.Meter.Used)/2
	err := run()
	tx.Meter.Limit, tx.Meter.Exceeded = limit, exceeded
	return err
}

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
