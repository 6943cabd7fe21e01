package storage

import (
	"bytes"
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// PendingNotification identifies a notification that has pending deliveries for a given notifier.
type PendingNotification struct {
	Notifier, Notification entity.Seq
	Due                    int64 // due time of the earliest pending delivery, in Unix milliseconds
}

// PendingNotifications returns up to limit (notifier, notification) pairs that have pending
// deliveries, in key order. If the after argument is not nil, the list starts with the pair that
// follows it. Each result costs one seek.
func PendingNotifications(v *View, app entity.AppID, after *PendingNotification, limit int) (list []PendingNotification, err error) {
	it, err := v.Scan(keys.DueRange(v.Partition(), app))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	// keyAfter returns the key at which to seek in order to skip all pending deliveries of the
	// given notifier and notification.
	keyAfter := func(w *PendingNotification) []byte {
		_, upper := keys.DueOfNotificationRange(v.Partition(), app, w.Notifier, w.Notification, 1<<63-1)
		return upper
	}
	ok := false
	if after == nil {
		ok = it.First()
	} else {
		ok = it.SeekGE(keyAfter(after))
	}
	for ; ok && len(list) < limit; ok = it.SeekGE(keyAfter(&list[len(list)-1])) {
		d, valid := keys.DecodeDue(it.Key())
		if !valid {
			return nil, fault.New(fault.Corrupt, "partition %d: malformed open delivery key %x", v.Partition(), it.Key())
		}
		list = append(list, PendingNotification{Notifier: d.Notifier, Notification: d.Notification, Due: d.At})
	}
	return list, it.Err()
}

// DueDeliveries calls f for each pending delivery of the given notifier and notification that is
// due by the given time. It visits the earliest delivery first and stops when f returns false.
func DueDeliveries(v *View, app entity.AppID, notifier, notification entity.Seq, now int64, f func(keys.Due) (bool, error)) error {
	return dueDeliveries(v, app, nil, notifier, notification, now, f)
}

// DueDeliveriesAfter is like [DueDeliveries] but starts after the given position, so that a resumed
// scan does not have to skip the tombstones of completed deliveries again.
func DueDeliveriesAfter(v *View, app entity.AppID, after keys.Due, now int64, f func(keys.Due) (bool, error)) error {
	from := keys.Successor(keys.AppendDue(nil, v.Partition(), app, after))
	return dueDeliveries(v, app, from, after.Notifier, after.Notification, now, f)
}

func dueDeliveries(v *View, app entity.AppID, from []byte, notifier, notification entity.Seq, now int64, f func(keys.Due) (bool, error)) (err error) {
	lower, upper := keys.DueOfNotificationRange(v.Partition(), app, notifier, notification, now)
	if bytes.Compare(from, lower) > 0 {
		lower = from
	}
	if bytes.Compare(lower, upper) >= 0 {
		return nil
	}
	it, err := v.Scan(lower, upper)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		d, valid := keys.DecodeDue(it.Key())
		if !valid {
			return fault.New(fault.Corrupt, "partition %d: malformed open delivery key %x", v.Partition(), it.Key())
		}
		more, err := f(d)
		if err != nil {
			return err
		}
		if !more {
			return nil
		}
	}
	return it.Err()
}

// OpenDeliveries calls f for each pending delivery of a notification, in order of device sequence
// number, until f returns false. It starts with the first device whose sequence number is greater
// than the given one.
func OpenDeliveries(v *View, app entity.AppID, notification, after entity.Seq, f func(device entity.Seq, d entity.Delivery) (bool, error)) error {
	return tables.Scan(v, tables.Deliveries.In(app).Of(notification), after+1, func(device entity.Seq, d entity.Delivery) (bool, error) {
		if d.State != entity.DeliveryOpen {
			return true, nil
		}
		return f(device, d)
	})
}
