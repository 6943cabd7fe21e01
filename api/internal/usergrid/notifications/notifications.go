package notifications

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// interceptNotifications handles notification requests that the generic collection handlers cannot
// serve.
func (c *call) interceptNotifications() (*wire.Response, bool, error) {
	p, rest, err := c.SelectFromPath()
	if err != nil {
		return nil, false, err
	}
	if len(rest) > 0 {
		return nil, false, nil
	}
	return c.putNotifications(&p)
}

// putNotifications handles requests that create, update or delete notifications.
func (c *call) putNotifications(p *entities.PathSelection) (resp *wire.Response, done bool, err error) {
	method := c.Req.Method()
	whole := &entities.Params{Segment: p.Params, SelectAll: len(c.Segments()) > 1, URLQuery: c.Req}
	switch {
	case method == "GET", !p.SelectAll && strings.HasPrefix(c.Segments()[1], "_"):
		return nil, false, nil
	case !p.SelectAll && method == "DELETE":
		resp, err = c.deleteNotification(p.Target)
	case !p.SelectAll:
		resp, err = c.putNotification(p.Target)
	case method == "POST", method == "PUT" && !whole.Selects():
		resp, err = c.notify(nil, c.Path)
	case method == "PUT":
		resp, err = c.changeNotifications(whole)
	case whole.Selects():
		resp, err = c.deleteNotifications(whole)
	default:
		return nil, false, nil
	}
	return resp, true, err
}

// putNotification handles a POST or PUT request for one notification. If the notification does not
// exist, it is created without recipients.
func (c *call) putNotification(t command.Target) (*wire.Response, error) {
	if t.ID.IsZero() {
		return nil, entities.NotFound()
	}
	text, err := c.ObjectBody()
	if err != nil {
		return nil, err
	}
	if text == nil {
		text = []byte("{}")
	}
	_, found, err := c.Lookup(&t)
	switch {
	case err != nil:
		return nil, err
	case found && c.Req.Method() == "POST":
		return entities.ServeTouch(c.Call, t)
	case found:
		return c.changeNotification(t.ID, text)
	}
	if _, hasPayloads := jsontext.Find(text, "payloads"); !hasPayloads {
		return nil, c.TypeMismatchOr(t.ID, entities.NotFound())
	}
	var n newNotification
	err = c.ReadLatest(func(v *storage.View) error {
		if _, _, other, err := storage.Locate(v, c.Req.App.Number, t.ID); err != nil || other {
			return c.TypeMismatchOr(t.ID, fault.New(fault.Conflict, "notification was created concurrently by another request"))
		}
		n, err = c.newNotification(v, text, t.ID, nil)
		return err
	})
	if err != nil {
		return nil, err
	}
	return c.store([]newNotification{n}, c.Path)
}

// readNotification returns a notification and the properties that determine its state.
func (c *call) readNotification(v *storage.View, id entity.ID) (e entity.Entity, f entity.NotificationProperties, err error) {
	e, found, err := c.Find(v, &command.Target{ID: id})
	if err != nil {
		return e, f, err
	}
	if !found {
		return e, f, entities.NotFound()
	}
	f, err = entity.ReadNotificationProperties(e.JSON)
	return e, f, err
}

// revision is a patch for a stored notification, plus any commands that must be applied atomically
// with the patch.
type revision struct {
	patch []byte
	then  []command.Op
}

// changeNotification handles a PUT request for an existing notification.
func (c *call) changeNotification(id entity.ID, text []byte) (*wire.Response, error) {
	e, err := c.applyUpdate(id, text, entities.Step{})
	if err != nil {
		return nil, err
	}
	return c.Respond([]entity.Entity{e})
}

// applyUpdate updates a notification if its state allows the change, and returns the updated
// entity. If the notification is modified between validation and the write, applyUpdate retries.
func (c *call) applyUpdate(id entity.ID, text []byte, step entities.Step) (entity.Entity, error) {
	for attempt := range maxUpdateAttempts {
		var e entity.Entity
		var r revision
		err := c.ReadLatest(func(v *storage.View) (err error) {
			if err := c.Recheck(v, id); err != nil {
				return err
			}
			var f entity.NotificationProperties
			e, f, err = c.readNotification(v, id)
			if err != nil {
				return err
			}
			r, err = c.planRevision(v, &e, f, text)
			return err
		})
		if err != nil {
			return e, err
		}
		op := command.ReviseEntity{Rules: c.Type.Rules(), ID: id, Rev: e.Rev, Patch: r.patch}
		step.Attempt = attempt
		out, err := c.ProposeStep(entities.Together(op, r.then), step)
		if fault.Is(err, fault.Conflict) {
			continue
		}
		if err != nil {
			return e, err
		}
		if len(out.Entities) == 0 {
			return e, nil
		}
		return out.Entities[0], nil
	}
	return entity.Entity{}, fault.New(fault.Conflict, "notification is being modified concurrently; retry later")
}

// changeNotifications handles a PUT request for the notifications that match a query. It validates
// the update against all of them before changing any.
func (c *call) changeNotifications(p *entities.Params) (*wire.Response, error) {
	text, err := c.ObjectBody()
	if err != nil {
		return nil, err
	}
	if text == nil {
		return nil, fault.New(fault.JSONParse, "request body is required")
	}
	ids, err := c.selectedNotifications(p, entities.MaxLimit, func(v *storage.View, e *entity.Entity, f entity.NotificationProperties) error {
		_, err := c.planRevision(v, e, f, text)
		return err
	})
	if err != nil {
		return nil, err
	}
	if len(ids) == 0 {
		return nil, entities.NotFound()
	}
	changed, err := c.WriteEach(ids, func(i int, step entities.Step) ([]entity.Entity, error) {
		e, err := c.applyUpdateOnce(ids[i], text, step)
		if err != nil {
			return nil, err
		}
		return []entity.Entity{e}, nil
	})
	if err != nil {
		return nil, err
	}
	if len(changed) == 0 {
		return nil, entities.NotFound()
	}
	return c.Respond(changed)
}

// applyUpdateOnce calls applyUpdate for one notification of a bulk request. If the request is a
// retry and the notification was already updated, it returns the stored notification instead,
// because repeating the update could fail in the new state.
func (c *call) applyUpdateOnce(id entity.ID, text []byte, step entities.Step) (e entity.Entity, err error) {
	done := false
	for earlier := step; !done && c.IsResumed() && earlier.Attempt < maxUpdateAttempts; earlier.Attempt++ {
		if done, err = c.StepCompleted(earlier); err != nil {
			return e, err
		}
	}
	if !done {
		return c.applyUpdate(id, text, step)
	}
	err = c.ReadLatest(func(v *storage.View) error {
		e, _, err = c.readNotification(v, id)
		return err
	})
	return e, err
}

// selectedNotifications returns the IDs of the notifications that match a query, after calling
// check on each.
func (c *call) selectedNotifications(p *entities.Params, limit int, check func(*storage.View, *entity.Entity, entity.NotificationProperties) error) ([]entity.ID, error) {
	queryReq, err := c.BuildQuery(p, limit)
	if limit == entities.MaxLimit {
		queryReq, err = c.BuildUpdateQuery(p)
	}
	if err != nil {
		return nil, err
	}
	page, err := c.SelectMany(&queryReq)
	if err != nil {
		return nil, err
	}
	if c.IsResumed() {
		return entities.IDsOf(page.Rows), nil
	}
	err = c.ReadLatest(func(v *storage.View) error {
		for i := range page.Rows {
			f, err := entity.ReadNotificationProperties(page.Rows[i].Entity.JSON)
			if err == nil {
				err = check(v, &page.Rows[i].Entity, f)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	return entities.IDsOf(page.Rows), err
}

// checkDeletable returns an error if a notification cannot be deleted in its current state.
func checkDeletable(f entity.NotificationProperties, now int64) error {
	if entity.NotificationState(f, now) == entity.NotificationStarted {
		return fault.New(fault.ForbiddenOperation, "cannot delete a notification that is being sent; cancel it first")
	}
	return nil
}

// deleteNotification handles a DELETE request for one notification.
func (c *call) deleteNotification(t command.Target) (*wire.Response, error) {
	if t.ID.IsZero() {
		return nil, entities.NotFound()
	}
	deleted, err := c.deleteByID(t.ID, entities.Step{})
	if err != nil {
		return nil, err
	}
	return c.Respond(deleted)
}

// deleteByID deletes a notification and returns it. It fails if the notification is being sent. The
// notification's task later removes the remaining receipts and pending deliveries.
func (c *call) deleteByID(id entity.ID, step entities.Step) ([]entity.Entity, error) {
	for attempt := range maxUpdateAttempts {
		var e entity.Entity
		var cleanup []command.Op
		err := c.ReadLatest(func(v *storage.View) error {
			if err := c.Recheck(v, id); err != nil {
				return err
			}
			var f entity.NotificationProperties
			var err error
			if e, f, err = c.readNotification(v, id); err == nil {
				err = checkDeletable(f, c.Now())
			}
			if err == nil {
				cleanup, err = c.scheduleOps(v, id, f, c.Now())
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		step.Attempt = attempt
		out, err := c.ProposeStep(command.Together{
			First: command.ReviseEntity{Rules: c.Type.Rules(), ID: id, Rev: e.Rev, Patch: []byte("{}")},
			Then:  append([]command.Op{command.DeleteEntities{Collection: c.Type.Collection, IDs: []entity.ID{id}}}, cleanup...),
		}, step)
		if fault.Is(err, fault.Conflict) {
			continue
		}
		if len(out.Entities) > 0 && out.Entities[0].Truncated {
			e.Truncate() // The response has no memory for the notification.
		}
		if err != nil {
			return nil, err
		}
		return []entity.Entity{e}, c.dropReceipts(id, step)
	}
	return nil, fault.New(fault.Conflict, "notification is being modified concurrently; retry later")
}

// dropReceipts deletes the first page of receipts of a deleted notification. The notification's
// task deletes the rest.
func (c *call) dropReceipts(id entity.ID, step entities.Step) error {
	var ids []entity.ID
	err := c.ReadLatest(func(v *storage.View) (err error) {
		ids, err = c.Receipts(c.Req.Context(), v, c.Req.App.Number, id, entities.MaxLimit)
		return err
	})
	if err != nil {
		return err
	}
	if len(ids) == 0 {
		return nil
	}
	step.Phase = entities.PhaseOwned
	receipts, err := c.BuiltInType(receiptCollection)
	if err != nil {
		return err
	}
	_, err = c.ProposeInternal(command.DeleteEntities{Collection: receipts.Collection, IDs: ids}, step)
	return err
}

// deleteNotifications handles a DELETE request for one page of the notifications that match a
// query. It checks that all of them can be deleted before deleting any.
func (c *call) deleteNotifications(p *entities.Params) (*wire.Response, error) {
	ids, err := c.selectedNotifications(p, entities.DefaultLimit, func(_ *storage.View, _ *entity.Entity, f entity.NotificationProperties) error {
		return checkDeletable(f, c.Now())
	})
	if err != nil {
		return nil, err
	}
	removed, err := c.WriteEach(ids, func(i int, step entities.Step) ([]entity.Entity, error) { return c.deleteByID(ids[i], step) })
	if err != nil {
		return nil, err
	}
	return c.Respond(removed)
}

// Render implements [entities.Renderer]. It updates the "state" property of a notification that has
// expired since it was last written.
func (notificationHooks) Render(c *entities.Call, e *entity.Entity) error {
	f, err := entity.ReadNotificationProperties(e.JSON)
	if err != nil {
		return err
	}
	state := entity.NotificationState(f, c.Now())
	if stored, ok := jsontext.FindText(e.JSON, "state"); state != entity.NotificationExpired || (ok && stored == state) {
		return nil
	}
	rendered := jsontext.BuildObject(make([]byte, 0, len(e.JSON)+len(state)))
	for m := range jsontext.Members(e.JSON) {
		if m.Is("state") {
			m.Value = jsontext.AppendString(nil, state)
		}
		rendered.Key(m.Key).Raw(m.Value)
	}
	e.JSON = rendered.Finish()
	return nil
}
