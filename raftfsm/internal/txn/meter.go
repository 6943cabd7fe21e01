package raftfsm

import (
	"errors"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/work"
)

// These constants are the costs of the state machine's operations, in work units. They determine
// the outcome of metered commands, so changing one requires a new protocol version.
// TestPricesArePinned detects changes, and FuzzCostPerUnit searches for commands that take more
// time than they are charged for.
//
// A charge may depend only on the command and on the replicated state. In particular, it must not
// depend on whether a cache has a value, or on how Raft divides the log into batches.
const (
	priceOperation     = 5 * work.Microsecond     // cost of dispatching an operation and recording its outcome
	priceGet           = 4 * work.Microsecond     // cost of reading a key
	priceSet           = 3 * work.Microsecond / 2 // cost of writing or deleting a key, including the commit
	priceScan          = 12 * work.Microsecond    // cost of opening an iterator
	priceDeleteRange   = 100 * work.Microsecond   // cost of deleting a key range
	priceNewCollection = 40 * work.Microsecond    // cost of creating an empty collection
	priceCounter       = 12 * work.Microsecond    // cost of finding or creating a counter

	priceScannedKey work.Units = 400 // cost per key visited by a scan
	priceReadByte   work.Units = 2
	priceWriteByte  work.Units = 3
	priceUniqueByte work.Units = 25 // cost per byte of case-folding and hashing a unique value
	priceRuleByte   work.Units = 60 // cost per byte of decoding a rule or condition
	// priceFindByte is the cost per byte of searching a JSON object for a property. It applies when
	// no more precise cost has been computed for the object with jsontext.Measure.
	priceFindByte   work.Units = 10
	priceUpdateByte work.Units = 16 // cost per byte of reading, scanning and writing an entity during an update
	priceHashByte   work.Units = 3  // cost per byte of SHA-256 hashing
)

// errOverBudget rejects a command, or one of its items, that needs more work than its budget
// allows.
var errOverBudget = command.Rejection{Fault: fault.Replicated(fault.RequestTooLarge,
	"the write exceeds the work limit of one request; use smaller entities, fewer operations or fewer indexes")}

func isOverBudget(err error) bool { return command.RejectionCause(err) == errOverBudget.Fault }

// overBudget converts [work.ErrExceeded] to a rejection, and returns other errors unchanged.
func overBudget(err error) error {
	if err != nil && errors.Is(err, work.ErrExceeded) {
		return errOverBudget
	}
	return err
}

// metered reports whether the current command has a work budget. A command without a budget is
// applied exactly as it was in protocol version 9, before budgets were introduced.
func (m *Machine) metered() bool { return m.budget != 0 }

// startMeter resets the meter for a command. The work of a command without a budget is counted, but
// not limited.
func (m *Machine) startMeter(cmd *command.Command) {
	m.budget, m.meter, m.mayStop = cmd.Budget, work.Meter{Limit: cmd.Budget}, false
	m.slice = command.Slice(cmd.Budget)
	m.catalog.StartCommand()
}

// sliceOf returns the work threshold for deferring cmd. If the earlier commands in the same log
// entry have done at least this much work, cmd is deferred to a later entry.
func sliceOf(cmd *command.Command) work.Units {
	if cmd.Throttled {
		return command.ThrottledWork(cmd.Budget) / 2
	}
	return command.Slice(cmd.Budget)
}

// executeThrottled is like [Machine.execute], but applies the lower work limit for throttled
// commands. A command that exceeds this limit is not rejected. It has no effect, and its outcome
// has Throttled set so that it can be retried later.
func (m *Machine) executeThrottled(cmd *command.Command) (result, error) {
	m.meter.Ceiling, m.slice = command.ThrottledWork(m.budget), sliceOf(cmd)
	res, err := m.atomically(func() (result, error) {
		res, err := m.execute(cmd)
		// The operation reached the lower work limit for throttled commands and skipped part of its
		// work. Return an error so that its writes are reverted.
		if err == nil && m.meter.Aborted {
			err = errOverBudget
		}
		return res, err
	})
	m.meter.Ceiling = 0
	if m.meter.Aborted && command.RejectionCause(overBudget(err)) != nil {
		m.usage.throttled.Add(1)
		return result{Outcome: command.Outcome{Throttled: true}}, nil
	}
	return res, err
}

// charge deducts the cost of upcoming work from the budget, and rejects the command if the budget
// is insufficient. Because a rejection must leave no changes behind, charge must be called either
// before the current item's first write or inside [Machine.atomically].
func (m *Machine) charge(cost work.Units) error {
	if !m.meter.Charge(cost) {
		return errOverBudget
	}
	return nil
}

// afford rejects the command if the remaining budget does not cover the given cost. It deducts
// nothing, because the work is charged later as it is performed.
func (m *Machine) afford(cost work.Units) error {
	err := m.charge(cost)
	if err == nil {
		m.meter.Used -= cost
	}
	return err
}

// measure returns the cost of scanning the top level of a JSON object, and charges the work budget
// for one scan.
func (m *Machine) measure(object []byte) (jsontext.Cost, error) {
	cost, ok := jsontext.Measure(&m.meter, object)
	if !ok {
		return cost, errOverBudget
	}
	return cost, nil
}

// chargeFind charges the work budget for looking up n top-level properties in a JSON object.
func (m *Machine) chargeFind(object []byte, n int) error {
	cost, err := m.measure(object)
	if err != nil {
		return err
	}
	return m.charge(cost.Find(n))
}

// merge merges a patch into a JSON object and charges the work budget for doing so.
func (m *Machine) merge(object, patch []byte) ([]byte, error) {
	objectCost, err := m.measure(object)
	if err != nil {
		return nil, err
	}
	patchCost, err := m.measure(patch)
	if err == nil {
		err = m.charge(jsontext.MergeCost(objectCost, patchCost))
	}
	if err != nil {
		return nil, err
	}
	json, err := m.merger.Merge(object, patch, nil)
	if err != nil {
		return nil, command.RejectWith(err)
	}
	return json, nil
}

// errFull tells [Machine.eachItem] to stop before the current item because the outcome has reached
// its size limit.
var errFull = errors.New("outcome size limit reached")

// eachItem calls apply for each item of an operation in order, and returns the number of items
// applied.
//
// Some operations may stop early and leave their remaining items for a later command. For such an
// operation, only the first item may use the whole work budget. After that, the work limit drops to
// m.slice, and eachItem stops at the first item that is expected to exceed the limit or for which
// apply returns errOverBudget. For any operation, eachItem also stops if apply returns errFull.
// When apply returns either error, it must not have written anything for the item.
func (m *Machine) eachItem(n int, apply func(i int) error) (done int, err error) {
	limit := m.meter.Limit
	for ; done < n; done++ {
		if done > 0 && m.mayStop {
			m.meter.Limit = m.slice
			if m.meter.Used+m.meter.Used/work.Units(done) > m.meter.Limit {
				break
			}
		} else if done > 0 {
			if err = m.charge(0); err != nil {
				break
			}
		}
		if err = apply(done); err != nil {
			if errors.Is(err, errFull) || m.stopsAt(done, err) {
				err = nil
			}
			break
		}
	}
	m.meter.Limit = limit
	return done, err
}

// stopsAt reports whether err means that item i and all following items must be left for a later
// command.
func (m *Machine) stopsAt(i int, err error) bool { return m.mayStop && i > 0 && isOverBudget(err) }

// skipItem records the rejection of item i in res and returns nil, so that the operation continues
// with the next item. If err is not a rejection, or if it means that the operation must stop,
// skipItem returns err unchanged.
func (m *Machine) skipItem(res *result, i int, err error) error {
	f := command.RejectionCause(err)
	// A full queue rejects the first item that would be written, and the whole request can be retried.
	if f == nil || m.stopsAt(i, err) || f == errUnhooked.Fault || f == errQueueFull.Fault {
		return err
	}
	res.Errors = append(res.Errors, command.ItemError{Index: i, Code: f.Code, Message: f.Message, Reason: f.Reason})
	return nil
}

// buildVersion builds the index entries for a new version of an entity.
//
// If the caller is an application user or a guest, the work is limited to less than half of the
// budget. This leaves enough budget for any later small update, which must read, merge and write
// the entity and build index entries for both the old and the new version. Without this limit, a
// user could store an entity, such as their own account, that is too expensive for an administrator
// to update.
func (m *Machine) buildVersion(d *draft, c *catalog.Collection, plan *entity.IndexPlan) error {
	limit := m.meter.Limit
	if m.caller.subjectToRules && limit != 0 {
		update := m.budget/20 + work.Of(len(d.entity.JSON), priceUpdateByte)
		m.meter.Limit = min(limit, m.meter.Used+max(0, m.budget-update)/2)
	}
	err := d.entries.Build(c.Layout(), plan, &d.entity)
	m.meter.Limit = limit
	return buildError(err)
}

// extendForFirstItem raises the work limit to slightly more than twice the budget while the first
// item (i == 0) of an operation is processed. It applies only to operations that can leave their
// remaining items for a later command. Imports and reindexing need the higher limit to handle the
// large entities that release 0.1.0 accepted. [Machine.eachItem] restores the limit.
func (m *Machine) extendForFirstItem(i int) {
	if i == 0 && m.mayStop {
		m.meter.Limit = 2*m.budget + command.Slice(m.budget)
	}
}

// exempt calls the given function without a work limit, provided that the command has used only a
// small part of its budget so far. The function's work is still counted.
//
// It is used for work that must succeed for every stored entity, such as finding the index entries
// to delete. Such work costs no more than it cost to write the entity. It is therefore bounded by
// the budget of the command that wrote the entity, if that command had one.
func (m *Machine) exempt(run func() error) error {
	limit := m.meter.Limit
	if limit == m.budget && m.meter.Used < command.Slice(m.budget) {
		m.meter.Limit = 0
	}
	err := run()
	m.meter.Limit = limit
	return err
}

// opportunistically runs optional work that a background task can finish later, limiting it to half
// of the remaining budget. The callback must stop when [work.Meter.Charge] returns false. Reaching
// the limit does not fail the command.
func (m *Machine) opportunistically(run func() error) error {
	limit, exceeded := m.meter.Limit, m.meter.Exceeded
	if m.metered() {
		m.meter.Limit = m.meter.Used + (m.budget-m.meter.Used)/2
	}
	err := run()
	m.meter.Limit, m.meter.Exceeded = limit, exceeded
	return err
}

// meteredBatch is a storage batch that records the cost of each call in a work meter. Calls do not
// fail when the budget is exceeded, so loops must check the meter themselves. To bypass the meter,
// call the embedded Batch directly. Do so for work that was charged in advance or that depends on
// the contents of a cache.
type meteredBatch struct {
	*storage.Batch
	meter *work.Meter
}

func (b *meteredBatch) Get(dst, key []byte) ([]byte, bool, error) {
	value, ok, err := b.Batch.Get(dst, key)
	b.meter.Add(priceGet)
	if ok {
		b.meter.Add(work.Of(len(value)-len(dst), priceReadByte))
	}
	return value, ok, err
}

func (b *meteredBatch) Set(key, value []byte) {
	b.meter.Add(writeCost(key, value))
	b.Batch.Set(key, value)
}

func (b *meteredBatch) Delete(key []byte) {
	b.meter.Add(writeCost(key, nil))
	b.Batch.Delete(key)
}

func (b *meteredBatch) DeleteRange(lower, upper []byte) {
	b.meter.Add(priceDeleteRange)
	b.Batch.DeleteRange(lower, upper)
}

func (b *meteredBatch) Scan(lower, upper []byte, visit func(key, value []byte) bool) error {
	b.meter.Add(priceScan)
	return b.Batch.Scan(lower, upper, func(key, value []byte) bool {
		b.meter.Add(priceScannedKey + work.Of(len(key)+len(value), priceReadByte))
		return visit(key, value)
	})
}

func writeCost(key, value []byte) work.Units {
	return priceSet + work.Of(len(key)+len(value), priceWriteByte)
}
