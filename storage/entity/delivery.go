package entity

import (
	"github.com/trellisdb/trellis/storage/record"
)

// Delivery tracks the sending of one notification to one token of a device.
type Delivery struct {
	State    DeliveryState
	Notifier Seq    // sequence number of the notifier that sends the notification
	Due      int64  // earliest time of the next attempt, in Unix milliseconds; never negative
	Queued   int64  // time when the delivery was queued, in Unix milliseconds; never negative
	Attempts uint32 // number of delivery attempts that failed with a retryable error
	User     Seq    // [Recipient.User]; it needs protocol 16
}

// deviceBits is the number of bits that a device's sequence number has in a delivery number.
const deviceBits = 48

// DeliveryNumber returns the number that identifies one of a notification's deliveries. The slot
// counts the deliveries to one device from 0, so the first has the device's sequence number.
func DeliveryNumber(device Seq, slot uint16) Seq { return Seq(slot)<<deviceBits | device }

// DeviceOfDelivery returns the sequence number of the device in a [DeliveryNumber].
func DeviceOfDelivery(number Seq) Seq { return number & (1<<deviceBits - 1) }

// DeliveryState is the state of a delivery.
type DeliveryState byte

// Delivery states.
const (
	DeliveryOpen    DeliveryState = 1
	DeliverySent    DeliveryState = 2 // the push provider accepted the notification
	DeliveryFailed  DeliveryState = 3 // the delivery failed permanently
	DeliveryDropped DeliveryState = 4 // the notification was canceled
	// DeliveryRejected means that the delivery failed permanently because of the notifier or its
	// push service, not because of the device or message.
	DeliveryRejected DeliveryState = 5
)

// Deliveries holds the number of a notification's deliveries in each state.
type Deliveries struct {
	Open, Sent, Failed, Dropped, Rejected uint64
}

// Errors returns the number of failed and rejected deliveries.
func (d *Deliveries) Errors() uint64 { return d.Failed + d.Rejected }

// Total returns the number of deliveries in all states.
func (d *Deliveries) Total() uint64 { return d.Open + d.Sent + d.Failed + d.Dropped + d.Rejected }

// Of returns a pointer to the count for state s, or nil if the state is unknown.
func (d *Deliveries) Of(s DeliveryState) *uint64 {
	switch s {
	case DeliveryOpen:
		return &d.Open
	case DeliverySent:
		return &d.Sent
	case DeliveryFailed:
		return &d.Failed
	case DeliveryDropped:
		return &d.Dropped
	case DeliveryRejected:
		return &d.Rejected
	}
	return nil
}

// Fields encodes or decodes the delivery: a version byte, State (1 byte), and Notifier, Due,
// Queued, Attempts and a nonzero User as uvarints.
func (d *Delivery) Fields(c *record.Codec) {
	c.Version(1)
	c.Byte((*byte)(&d.State))
	c.Check(d.State >= DeliveryOpen && d.State <= DeliveryRejected)
	c.Uvarint((*uint64)(&d.Notifier))
	c.Unsigned(&d.Due, &d.Queued)
	c.Uvarint32(&d.Attempts)
	if d.User != 0 || (c.Reading() && !c.Done()) {
		c.Uvarint((*uint64)(&d.User))
		c.Check(d.User != 0)
	}
}

// Fields encodes or decodes the counts: a version byte followed by Open, Sent, Failed, Dropped and
// Rejected as uvarints.
func (d *Deliveries) Fields(c *record.Codec) {
	c.Version(1)
	c.Uvarint(&d.Open, &d.Sent, &d.Failed, &d.Dropped, &d.Rejected)
}
