package keys

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/storage/entity"
)

// KindDue is the key kind for the queue of pending push notification deliveries.
const KindDue = 'Q' // key: notifier, notification, due time and device; empty value

// Due is the position of a pending delivery in its notifier's queue.
type Due struct {
	Notifier, Notification entity.Seq
	At                     int64 // due time, in Unix milliseconds; never negative
	Device                 entity.Seq
}

// AppendDue appends the key of a delivery queue entry. The key consists of the partition (4 bytes),
// application (4), 'Q', and the notifier, notification, due time and device (8 bytes each).
//
// The notification precedes the due time so that the sender can seek from one notification to the
// next. It can thus send them in round-robin order, regardless of how many devices each one
// targets.
func AppendDue(dst []byte, p entity.Partition, app entity.AppID, d Due) []byte {
	dst = appendDue(dst, p, app, d.Notifier, d.Notification)
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(dst, uint64(d.At)), uint64(d.Device))
}

func appendDue(dst []byte, p entity.Partition, app entity.AppID, notifier, notification entity.Seq) []byte {
	dst = binary.BigEndian.AppendUint64(appendApp(dst, p, app, KindDue), uint64(notifier))
	return binary.BigEndian.AppendUint64(dst, uint64(notification))
}

// DueRange returns the key range of an application's pending deliveries.
func DueRange(p entity.Partition, app entity.AppID) (lower, upper []byte) {
	return rangeOf(appendApp(nil, p, app, KindDue))
}

// DueOfNotificationRange returns the key range of the pending deliveries for one notifier and
// notification that are due at or before the given time.
func DueOfNotificationRange(p entity.Partition, app entity.AppID, notifier, notification entity.Seq, until int64) (lower, upper []byte) {
	lower = appendDue(nil, p, app, notifier, notification)
	return lower, Successor(binary.BigEndian.AppendUint64(appendDue(nil, p, app, notifier, notification), uint64(until)))
}

// DecodeDue is the inverse of AppendDue.
func DecodeDue(k []byte) (Due, bool) {
	if len(k) != 9+4*8 || k[8] != KindDue {
		return Due{}, false
	}
	d := Due{
		Notifier: entity.Seq(binary.BigEndian.Uint64(k[9:])), Notification: entity.Seq(binary.BigEndian.Uint64(k[17:])),
		At: int64(binary.BigEndian.Uint64(k[25:])), Device: entity.Seq(binary.BigEndian.Uint64(k[33:])),
	}
	return d, d.At >= 0
}
