// Package deliveries applies the commands that track the delivery of a push notification to each
// device.
package deliveries

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// deliveryBytes is the approximate size of a delivery and its queue entry. It is part of the
// replication protocol.
const deliveryBytes = 64

// deliveryUpdate holds a notification's delivery statistics while a command modifies its
// deliveries.
type deliveryUpdate struct {
	number  entity.Seq
	stats   entity.Deliveries
	renames entity.Renames // apply to the collections that the command names
}

func startDeliveryUpdate(tx *data.Tx, number entity.Seq, items int) (deliveryUpdate, error) {
	if items > command.MaxDeliveries {
		return deliveryUpdate{}, command.Reject(fault.IllegalArgument, "too many deliveries: %d (maximum %d)", items, command.MaxDeliveries)
	}
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return deliveryUpdate{}, err
	}
	renames, err := tx.Batch.Renames(tx.App)
	if err != nil {
		return deliveryUpdate{}, err
	}
	d := deliveryUpdate{number: number, renames: renames}
	d.stats, _, err = tables.DeliveryStats.In(tx.App).Get(tx.Batch, number)
	return d, err
}

// putDelivery writes a delivery and updates the statistics. old is the previous state, or nil for a
// new delivery.
func putDelivery(tx *data.Tx, d *deliveryUpdate, device entity.Seq, old, now *entity.Delivery) {
	due := keys.Due{Notification: d.number, Device: device}
	if old != nil {
		*d.stats.Of(old.State)--
		due.Notifier, due.At = old.Notifier, old.Due
		tx.Key = keys.AppendDue(tx.Key[:0], tx.Partition, tx.App, due)
		tx.Batch.Delete(tx.Key)
	}
	*d.stats.Of(now.State)++
	tables.Deliveries.In(tx.App).Of(d.number).Put(tx.Batch, device, *now)
	if now.State == entity.DeliveryOpen {
		due.Notifier, due.At = now.Notifier, now.Due
		tx.Key = keys.AppendDue(tx.Key[:0], tx.Partition, tx.App, due)
		tx.Batch.Set(tx.Key, nil)
	}
}

// writeDeliveryStats stores the delivery statistics and copies them into the notification entity.
func writeDeliveryStats(tx *data.Tx, d *deliveryUpdate, rules *command.Rules, id entity.ID) error {
	tables.DeliveryStats.In(tx.App).Put(tx.Batch, d.number, d.stats)
	var b jsontext.Builder
	b.Name("deviceProcessedCount").Uint(d.stats.Total())
	b.Name("expectedCount").Uint(d.stats.Total())
	b.Name("statistics").StartObject()
	b.Name("sent").Uint(d.stats.Sent)
	b.Name("errors").Uint(d.stats.Errors())
	b.EndObject()
	patch := b.Finish()
	if id.IsZero() {
		return nil
	}
	_, err := data.UpdateEntity(tx, &command.UpdateEntity{Rules: rules.In(d.renames), Target: command.Target{ID: id}, Patch: patch})
	if command.RejectionCause(err) != nil {
		// Ignore the rejection, which means that the notification entity was deleted or is too
		// large to update. The statistics are also kept in a separate record, which has already
		// been written.
		return nil
	}
	return err
}

// Queue applies a [command.QueueDeliveries].
func Queue(tx *data.Tx, op *command.QueueDeliveries) (txn.Result, error) {
	d, err := startDeliveryUpdate(tx, op.Number, len(op.Items))
	if err != nil {
		return txn.Result{}, err
	}
	now := max(tx.Time, 0)
	mayExist := true
	if op.ByToken {
		mayExist, err = overlapsStored(tx, op)
		if err != nil {
			return txn.Result{}, err
		}
	}
	queued := make(map[entity.Seq]bool, len(op.Items))
	for _, it := range op.Items {
		known := queued[it.Device]
		if mayExist {
			_, known, err = tables.Deliveries.In(tx.App).Of(op.Number).Get(tx.Batch, it.Device)
			if err != nil {
				return txn.Result{}, err
			}
		}
		if op.ByToken && !known {
			known, err = noteToken(tx, op.Number, it.Token)
			if err != nil {
				return txn.Result{}, err
			}
		}
		if known {
			continue
		}
		queued[it.Device] = true
		tx.Ledger.Charge(tx.App, tables.DeliveryBytes, deliveryBytes)
		putDelivery(tx, &d, it.Device, nil, &entity.Delivery{State: entity.DeliveryOpen, Notifier: it.Notifier, Due: now, Queued: now, User: it.User})
	}
	if len(queued) == 0 {
		return txn.Result{}, nil
	}
	return txn.Result{}, writeDeliveryStats(tx, &d, &op.Rules, op.Notification)
}

// overlapsStored reports whether the notification has a delivery whose number is in the range of
// the items. The pages of a broadcast do not overlap, which saves a read for each item.
func overlapsStored(tx *data.Tx, op *command.QueueDeliveries) (found bool, err error) {
	if len(op.Items) == 0 {
		return false, nil
	}
	lowest, highest := op.Items[0].Device, op.Items[0].Device
	for _, it := range op.Items {
		lowest = min(lowest, it.Device)
		highest = max(highest, it.Device)
	}
	stored := tables.Deliveries.In(tx.App).Of(op.Number)
	afterHighest := append(stored.Key(tx.Partition, highest), 0)
	err = tx.Batch.Scan(stored.Key(tx.Partition, lowest), afterHighest, func(_, _ []byte) bool {
		found = true
		return false
	})
	return found, err
}

// noteToken records that a notification has a delivery for a token, and reports whether it already
// had one.
func noteToken(tx *data.Tx, notification entity.Seq, token [16]byte) (known bool, err error) {
	tokens := tables.DeliveryTokens.In(tx.App).Of(notification)
	known, err = tokens.Has(tx.Batch, token)
	if err != nil {
		return known, err
	}
	if known {
		return known, nil
	}
	tokens.Put(tx.Batch, token, struct{}{})
	return false, nil
}

// RecordResults applies a [command.RecordDeliveryResults].
func RecordResults(tx *data.Tx, op *command.RecordDeliveryResults) (txn.Result, error) {
	d, err := startDeliveryUpdate(tx, op.Number, len(op.Results))
	if err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	done, err := tx.EachItem(len(op.Results), func(i int) error {
		v := &op.Results[i]
		old, ok, err := tables.Deliveries.In(tx.App).Of(op.Number).Get(tx.Batch, v.Device)
		if err != nil {
			return err
		}
		isCurrentAttempt := ok && old.State == entity.DeliveryOpen && old.Attempts == v.Attempts
		if !isCurrentAttempt || d.stats.Of(v.State) == nil {
			return nil
		}
		// Record the delivery's result even if its receipt is rejected or exceeds the quota.
		if v.Receipt != nil && tx.Ledger.Fits(tx.App, int64(len(v.Receipt.JSON))+entity.EntityOverhead) {
			tx.Ledger.Waive(func() {
				_, err = data.CreateEntities(tx, &command.CreateEntities{Rules: op.Receipts.In(d.renames), Items: []command.NewEntity{*v.Receipt}})
			})
			if (err != nil && command.RejectionCause(err) == nil) || tx.StopsAt(i, err) {
				return err
			}
		}
		now := old
		now.State = v.State
		if v.State == entity.DeliveryOpen {
			now.Due = max(v.Due, 0)
			now.Attempts = old.Attempts + 1
		}
		putDelivery(tx, &d, v.Device, &old, &now)
		res.Handled++
		return nil
	})
	res.Remaining = len(op.Results) - done
	if err != nil {
		return res, err
	}
	if res.Handled == 0 {
		return res, nil
	}
	return res, writeDeliveryStats(tx, &d, &op.Rules, op.Notification)
}

// Clear applies a [command.ClearDeliveries].
func Clear(tx *data.Tx, op *command.ClearDeliveries) (txn.Result, error) {
	d, err := startDeliveryUpdate(tx, op.Number, 0)
	if err != nil {
		return txn.Result{}, err
	}
	if d.stats.Open > 0 {
		return txn.Result{}, command.Reject(fault.Conflict, "notification still has %d pending deliveries", d.stats.Open)
	}
	tx.Ledger.Charge(tx.App, tables.DeliveryBytes, -deliveryBytes*int64(d.stats.Total()))
	tx.Batch.DeleteRange(tables.Deliveries.In(tx.App).Of(op.Number).Range(tx.Partition))
	// A command of any protocol can follow one that has stored tokens.
	lower, upper := tables.DeliveryTokens.In(tx.App).Of(op.Number).Range(tx.Partition)
	hasTokens := false
	err = tx.Unmetered.Scan(lower, upper, func(_, _ []byte) bool {
		hasTokens = true
		return false
	})
	if hasTokens {
		tx.Batch.DeleteRange(lower, upper)
	}
	return txn.Result{}, err
}
