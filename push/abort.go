package push

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// abortDeliveries finishes the notification's remaining deliveries without sending them. Deliveries
// that are already in flight are not affected. The others fail if the notification has expired, and
// are dropped otherwise.
func (s *stepper) abortDeliveries(expired bool) (Step, error) {
	s.queue.halt(s.state.number)
	var verdicts []command.DeliveryResult
	err := s.view(func(v *storage.View) (err error) {
		verdicts, err = s.abortVerdicts(v, expired)
		return err
	})
	if err != nil {
		return Step{}, err
	}
	if len(verdicts) == 0 {
		s.state.cursor = 0
		return s.nextStep(nil, abortPollInterval), nil
	}
	op := command.RecordDeliveryResults{Rules: notifications, Number: s.state.number, Results: verdicts, Receipts: receipts}
	if s.notif != nil {
		op.Notification = s.notif.id
	}
	return s.nextStep(op, 0), nil
}

func (s *stepper) abortVerdicts(v *storage.View, expired bool) (verdicts []command.DeliveryResult, err error) {
	type open struct {
		device entity.Seq
		entity.Delivery
	}
	var list []open
	limit := abortBatchSize
	if s.task.BatchSize != nil {
		limit = s.task.BatchSize(limit)
	}
	err = storage.OpenDeliveries(v, s.task.App, s.state.number, s.state.cursor, func(device entity.Seq, d entity.Delivery) (bool, error) {
		if !s.queue.claims.has(deliveryKey{s.state.number, device}) {
			list = append(list, open{device, d})
		}
		return len(list) < limit, nil
	})
	size := 0
	for i := 0; err == nil && i < len(list) && size < maxBatchBytes; i++ {
		d := &list[i]
		s.state.cursor = d.device
		verdict := command.DeliveryResult{Device: d.device, Attempts: d.Attempts, State: entity.DeliveryDropped}
		if expired {
			o := s.queue.expiredOutcome(d.Notifier, int(d.Attempts))
			if o.state == entity.DeliveryRejected {
				s.queue.setRejection(s.state.number, o.reason())
			}
			verdict.State = o.state
			if s.notif.wantsReceipt(false, s.cfg.allReceipts()) {
				verdict.Receipt, err = s.unsentReceipt(v, d.device, &d.Delivery, &o)
			}
		}
		if verdict.Receipt != nil {
			size += len(verdict.Receipt.JSON)
		}
		verdicts = append(verdicts, verdict)
	}
	return verdicts, err
}

// unsentReceipt builds the receipt for an aborted delivery.
func (s *stepper) unsentReceipt(v *storage.View, device entity.Seq, d *entity.Delivery, o *outcome) (*command.NewEntity, error) {
	r, properties, err := routeByNumber(v, s.task.App, d.Notifier, s.cfg.Providers)
	if err != nil {
		return nil, err
	}
	e, ok, err := readDevice(v, s.task.App, entity.DeviceOfDelivery(device))
	if err != nil {
		return nil, err
	}
	reaches, err := s.reaches(v, s.task.App, d.User, device) // See [pool.stillReaches].
	if err != nil {
		return nil, err
	}
	var token string
	var payload []byte
	if r != nil {
		if translated, err := s.translate(r, properties, s.notif); err == nil && reaches {
			payload = translated.Receipt()
		}
		if ok {
			h, _ := r.tokenOf(e.JSON)
			token = h.token.Display
		}
	}
	return newReceipt(s.notif, e.ID, r, token, payload, o, s.task.Now), nil
}
