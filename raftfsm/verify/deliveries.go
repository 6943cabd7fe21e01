package verify

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// delivery checks that a pending delivery has an entry in its notifier's queue.
func (c *checker) delivery(_ []byte, notification, device entity.Seq, d *entity.Delivery) error {
	if d.State != entity.DeliveryOpen {
		return nil
	}
	c.key = keys.AppendDue(c.key[:0], c.view.Partition(), c.app, keys.Due{Notifier: d.Notifier, Notification: notification, At: d.Due, Device: device})
	_, found, err := c.get(c.key)
	if err != nil {
		return err
	}
	if !found {
		c.problem(c.key, "missing queue entry for an open delivery of notification %d", notification)
	}
	return nil
}

func (c *checker) deliveryStats(k []byte, notification entity.Seq, stored *entity.Deliveries) error {
	var actual entity.Deliveries
	err := tables.Each(c.view, tables.Deliveries.In(c.app).Of(notification), func(_ entity.Seq, d entity.Delivery) {
		*actual.Of(d.State)++
	})
	if err != nil {
		return err
	}
	if actual != *stored {
		c.problem(k, "notification %d has stored statistics %+v, but its deliveries add up to %+v", notification, *stored, actual)
	}
	return nil
}

// due checks that an entry in the push notification queue matches a pending delivery.
func (c *checker) due(k, v []byte) error {
	at, ok := keys.DecodeDue(k)
	if !ok || len(v) != 0 {
		c.problem(k, "malformed delivery queue entry")
		return nil
	}
	d, ok, err := tables.Deliveries.In(c.app).Of(at.Notification).Get(c.view, at.Device)
	if err != nil {
		return err
	}
	isOpen := ok && d.State == entity.DeliveryOpen
	if !isOpen || d.Notifier != at.Notifier || d.Due != at.At {
		c.problem(k, "queue entry does not match an open delivery of notification %d", at.Notification)
	}
	return nil
}
