package raftfsm

import (
	"strconv"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

func (m *Machine) reviseEntity(cmd *command.Command, op *command.ReviseEntity) (result, error) {
	c, err := m.open(cmd.App, op.Rules.Collection, op.Rules.Unique)
	if err != nil {
		return result{}, err
	}
	e, found, err := m.find(c, &command.Target{ID: op.ID})
	switch {
	case err != nil:
		return result{}, err
	case op.ID.IsZero() || !found:
		return result{}, command.Reject(fault.ServiceResourceNotFound, "no such entity in collection %s", op.Rules.Collection)
	}
	if err := m.checkUpdate(c, &e); err != nil {
		return result{}, err
	}
	if e.Rev != op.Rev {
		return result{}, command.Reject(fault.Conflict, "entity was modified concurrently")
	}
	return m.updateEntity(cmd, &command.UpdateEntity{Rules: op.Rules, Target: command.Target{ID: op.ID}, Patch: op.Patch})
}

func (m *Machine) scheduleTask(op *command.ScheduleTask) (result, error) {
	old, err := m.task(op.ID)
	if err != nil {
		return result{}, err
	}
	if old.State != entity.TaskReady {
		return result{}, command.Reject(fault.Conflict, "task %s is %s", op.ID, old.State)
	}
	next := old
	next.Revision++
	next.NotBefore = max(op.NotBefore, 0)
	return result{}, m.recordTask(&next)
}

// deliveryUpdate holds a notification's delivery statistics while a command modifies its
// deliveries.
type deliveryUpdate struct {
	app    entity.AppID
	number entity.Seq
	stats  entity.Deliveries
}

func (m *Machine) startDeliveryUpdate(app entity.AppID, number entity.Seq, items int) (deliveryUpdate, error) {
	if items > command.MaxDeliveries {
		return deliveryUpdate{}, command.Reject(fault.IllegalArgument, "too many deliveries: %d (maximum %d)", items, command.MaxDeliveries)
	}
	if err := m.checkNotPurged(app); err != nil {
		return deliveryUpdate{}, err
	}
	d := deliveryUpdate{app: app, number: number}
	var err error
	d.stats, err = storage.ReadDeliveries(m.batch, app, number)
	return d, err
}

// putDelivery writes a delivery and updates the statistics. old is the previous state, or nil for a
// new delivery.
func (m *Machine) putDelivery(d *deliveryUpdate, device entity.Seq, old, now *entity.Delivery) {
	due := keys.Due{Notification: d.number, Device: device}
	if old != nil {
		*d.stats.Of(old.State)--
		due.Notifier, due.At = old.Notifier, old.Due
		m.key = keys.AppendDue(m.key[:0], m.cfg.Partition, d.app, due)
		m.batch.Delete(m.key)
	}
	*d.stats.Of(now.State)++
	m.key = keys.AppendDelivery(m.key[:0], m.cfg.Partition, d.app, d.number, device)
	m.value = entity.AppendDelivery(m.value[:0], now)
	m.batch.Set(m.key, m.value)
	if now.State == entity.DeliveryOpen {
		due.Notifier, due.At = now.Notifier, now.Due
		m.key = keys.AppendDue(m.key[:0], m.cfg.Partition, d.app, due)
		m.batch.Set(m.key, nil)
	}
}

// writeDeliveryStats stores the delivery statistics and copies them into the notification entity.
func (m *Machine) writeDeliveryStats(cmd *command.Command, d *deliveryUpdate, rules *command.Rules, id entity.ID) error {
	m.key = keys.AppendDeliveries(m.key[:0], m.cfg.Partition, d.app, d.number)
	m.value = entity.AppendDeliveries(m.value[:0], &d.stats)
	m.batch.Set(m.key, m.value)
	patch := append([]byte(nil), `{"deviceProcessedCount":`...)
	patch = strconv.AppendUint(patch, d.stats.Total(), 10)
	patch = strconv.AppendUint(append(patch, `,"expectedCount":`...), d.stats.Total(), 10)
	patch = strconv.AppendUint(append(patch, `,"statistics":{"sent":`...), d.stats.Sent, 10)
	patch = strconv.AppendUint(append(patch, `,"errors":`...), d.stats.Errors(), 10)
	patch = append(patch, `}}`...)
	if id.IsZero() {
		return nil
	}
	_, err := m.updateEntity(cmd, &command.UpdateEntity{Rules: *rules, Target: command.Target{ID: id}, Patch: patch})
	if command.RejectionCause(err) != nil {
		// Ignore the rejection, which means that the notification entity was deleted or is too
		// large to update. The statistics are also kept in a separate record, which has already
		// been written.
		return nil
	}
	return err
}

func (m *Machine) queueDeliveries(cmd *command.Command, op *command.QueueDeliveries) (result, error) {
	d, err := m.startDeliveryUpdate(cmd.App, op.Number, len(op.Items))
	if err != nil {
		return result{}, err
	}
	now := max(cmd.Time, 0)
	fresh := false
	for _, it := range op.Items {
		_, known, err := storage.ReadDelivery(m.batch, cmd.App, op.Number, it.Device)
		if err != nil {
			return result{}, err
		}
		if known {
			continue
		}
		fresh = true
		m.putDelivery(&d, it.Device, nil, &entity.Delivery{State: entity.DeliveryOpen, Notifier: it.Notifier, Due: now, Queued: now})
	}
	if !fresh {
		return result{}, nil
	}
	return result{}, m.writeDeliveryStats(cmd, &d, &op.Rules, op.Notification)
}

func (m *Machine) recordDeliveryResults(cmd *command.Command, op *command.RecordDeliveryResults) (result, error) {
	d, err := m.startDeliveryUpdate(cmd.App, op.Number, len(op.Results))
	if err != nil {
		return result{}, err
	}
	var res result
	done, err := m.eachItem(len(op.Results), func(i int) error {
		v := &op.Results[i]
		old, ok, err := storage.ReadDelivery(m.batch, cmd.App, op.Number, v.Device)
		if err != nil || !ok || old.State != entity.DeliveryOpen || old.Attempts != v.Attempts || d.stats.Of(v.State) == nil {
			return err
		}
		// Record the delivery's result even if its receipt is rejected or exceeds the quota.
		if v.Receipt != nil && m.ledger.Fits(cmd.App, int64(len(v.Receipt.JSON))+entity.EntityOverhead) {
			m.ledger.Waive(func() {
				_, err = m.createEntities(cmd, &command.CreateEntities{Rules: op.Receipts, Items: []command.NewEntity{*v.Receipt}}, nil)
			})
			if err != nil && command.RejectionCause(err) == nil || m.stopsAt(i, err) {
				return err
			}
		}
		now := old
		now.State = v.State
		if v.State == entity.DeliveryOpen {
			now.Due, now.Attempts = max(v.Due, 0), old.Attempts+1
		}
		m.putDelivery(&d, v.Device, &old, &now)
		res.Handled++
		return nil
	})
	if res.Remaining = len(op.Results) - done; err != nil || res.Handled == 0 {
		return res, err
	}
	return res, m.writeDeliveryStats(cmd, &d, &op.Rules, op.Notification)
}

func (m *Machine) clearDeliveries(cmd *command.Command, op *command.ClearDeliveries) (result, error) {
	d, err := m.startDeliveryUpdate(cmd.App, op.Number, 0)
	if err != nil {
		return result{}, err
	}
	if d.stats.Open > 0 {
		return result{}, command.Reject(fault.Conflict, "notification still has %d pending deliveries", d.stats.Open)
	}
	m.batch.DeleteRange(keys.DeliveriesRange(m.cfg.Partition, cmd.App, op.Number))
	return result{}, nil
}
