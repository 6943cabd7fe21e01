package command

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// MaxDeliveries is the maximum number of deliveries in one command. It is not configurable because
// all replicas must reach the same decision.
const MaxDeliveries = 1000

// ReviseEntity updates an entity like [UpdateEntity], but only if the entity is still at revision
// Rev. In addition to the errors of UpdateEntity, it is rejected with ServiceResourceNotFound if
// the entity does not exist, and with Conflict if the revision differs.
type ReviseEntity struct {
	Rules Rules
	ID    entity.ID
	Rev   entity.Seq
	Patch []byte
}

func (ReviseEntity) kind() Kind { return KindReviseEntity }

func (o ReviseEntity) fields(c *codec) Op {
	o.Rules.fields(c)
	c.Fixed(o.ID[:])
	c.Uvarint((*uint64)(&o.Rev))
	c.Bytes(&o.Patch)
	return o
}

// ScheduleTask changes a task's due time. It is rejected with EntityNotFound if the task does not
// exist, and with Conflict if the task has failed permanently.
type ScheduleTask struct {
	ID        entity.ID
	NotBefore int64 // new due time, in milliseconds since the epoch
}

func (ScheduleTask) kind() Kind { return KindScheduleTask }

func (o ScheduleTask) fields(c *codec) Op {
	c.Fixed(o.ID[:])
	c.Varint(&o.NotBefore)
	return o
}

// QueueDeliveries queues a notification for the given devices, skipping devices that already have a
// delivery. The deliveries are due at the command's time. It also updates the statistics in the
// notification entity, unless that entity has been deleted. It is rejected with IllegalArgument if
// it has more than [MaxDeliveries] items.
type QueueDeliveries struct {
	Rules        Rules // constraints on notification entities
	Notification entity.ID
	Number       entity.Seq // sequence number of the notification
	Items        []NewDelivery
	// ByToken also skips an item whose token already has a delivery, and stores the user of each
	// item. It makes the operation a [KindQueueTokens].
	ByToken bool
}

func (o QueueDeliveries) kind() Kind {
	if o.ByToken {
		return KindQueueTokens
	}
	return KindQueueDeliveries
}

func (o QueueDeliveries) fields(c *codec) Op {
	o.Rules.fields(c)
	c.Fixed(o.Notification[:])
	c.Uvarint((*uint64)(&o.Number))
	for i := range record.List(&c.Codec, &o.Items, 2) {
		item := &o.Items[i]
		c.Uvarint((*uint64)(&item.Device), (*uint64)(&item.Notifier))
		if o.ByToken {
			c.Uvarint((*uint64)(&item.User))
			c.Fixed(item.Token[:])
		}
	}
	return o
}

// NewDelivery identifies a target device and the notifier that sends notifications to it.
type NewDelivery struct {
	Device   entity.Seq // see [entity.DeliveryNumber]
	Notifier entity.Seq
	User     entity.Seq // see [entity.Recipient]
	Token    [16]byte   // digest of the notifier and the token
}

// RecordDeliveryResults stores the results of attempts to deliver a push notification, creates
// their receipts, and updates the notification's statistics. A result is stale if the delivery is
// no longer pending or if the stored attempt count differs from [DeliveryResult.Attempts]. Stale
// results and their receipts are ignored. Outcome.Handled is the number of results that were
// applied. The command is rejected with IllegalArgument if it has more than [MaxDeliveries]
// results.
type RecordDeliveryResults struct {
	Rules        Rules // constraints on notification entities
	Notification entity.ID
	Number       entity.Seq
	Results      []DeliveryResult
	Receipts     Rules // constraints on receipt entities; a receipt that violates them is skipped
}

func (RecordDeliveryResults) kind() Kind { return KindRecordDeliveryResults }

func (o RecordDeliveryResults) fields(c *codec) Op {
	o.Rules.fields(c)
	c.Fixed(o.Notification[:])
	c.Uvarint((*uint64)(&o.Number))
	o.Receipts.fields(c)
	for i := range record.List(&c.Codec, &o.Results, 5) {
		v := &o.Results[i]
		c.Uvarint((*uint64)(&v.Device))
		c.Uvarint32(&v.Attempts)
		c.Byte((*byte)(&v.State))
		c.Varint(&v.Due)
		c.optionalEntity(&v.Receipt)
	}
	return o
}

// DeliveryResult is the result of one delivery attempt.
type DeliveryResult struct {
	Device   entity.Seq
	Attempts uint32               // number of earlier delivery attempts
	State    entity.DeliveryState // new state; DeliveryOpen means that the delivery will be retried
	Due      int64                // time of the next attempt, in milliseconds since the epoch
	Receipt  *NewEntity
}

// ClearDeliveries removes the delivery records of a notification. It is rejected with Conflict if
// any delivery is still pending.
type ClearDeliveries struct{ Number entity.Seq }

func (ClearDeliveries) kind() Kind { return KindClearDeliveries }

func (o ClearDeliveries) fields(c *codec) Op {
	c.Uvarint((*uint64)(&o.Number))
	return o
}
