package notifications

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func stateError(state string, what string) error {
	return fault.New(fault.ForbiddenOperation, "notification %s (current state: %s)", what, state)
}

// planRevision returns the change that a PUT request makes to a notification.
func (c *call) planRevision(v *storage.View, e *entity.Entity, f entity.NotificationProperties, text []byte) (revision, error) {
	a, err := c.parseInput(text, document.ForUpdate)
	if err != nil {
		return revision{}, err
	}
	for m := range jsontext.Members(text) {
		if a.restart && !m.Is("restart") && !schema.Dropped(m.Name()) { // A restart changes nothing else.
			a.doc.Ignore(m.Name(), m.Value)
		}
	}
	if err := c.CheckIgnored(a.doc, &command.Target{ID: e.ID}); err != nil {
		return revision{}, err
	}
	cancels := false
	if a.canceled != nil {
		if cancels, err = parseCanceled(a.canceled); err != nil {
			return revision{}, err
		}
	}
	now := c.Now()
	state := entity.NotificationState(f, now)
	switch {
	case a.restart:
		return c.restart(e, f, state)
	case state == entity.NotificationStarted:
		return c.reviseStarted(v, e, f, a, cancels)
	case state == entity.NotificationFinished, state == entity.NotificationFailed, state == entity.NotificationCanceled:
		return revision{}, stateError(state, "cannot be changed")
	}
	return c.revisePending(v, e, f, a, cancels)
}

// changesContent reports whether the request changes any property other than "canceled" and
// "expire".
func (a *notificationInput) changesContent() bool {
	if a.payloads != nil || a.deliver != nil {
		return true
	}
	for i := range a.doc.Properties {
		if p := &a.doc.Properties[i]; p.Value != nil && p.Key != "expire" {
			return true
		}
	}
	return false
}

// reviseStarted returns the change to a notification that is being sent. Such a notification can
// only be canceled or given an earlier expiration time.
func (c *call) reviseStarted(v *storage.View, e *entity.Entity, f entity.NotificationProperties, a *notificationInput, cancels bool) (revision, error) {
	earlier := a.expire != nil && *a.expire != 0 && (f.Expire == 0 || *a.expire <= f.Expire)
	stopsSooner := earlier || (cancels && a.expire == nil)
	if a.changesContent() || !stopsSooner {
		return revision{}, stateError(entity.NotificationStarted, "can only be canceled or given an earlier expiration time")
	}
	f.Canceled = cancels
	return c.revise(v, e, f, a.doc, c.Now())
}

// revisePending returns the change to a notification whose delivery has not started.
func (c *call) revisePending(v *storage.View, e *entity.Entity, f entity.NotificationProperties, a *notificationInput, cancels bool) (revision, error) {
	if err := c.reviseMessage(v, e.JSON, a); err != nil {
		return revision{}, err
	}
	if a.deliver != nil {
		deliver, err := due(a.deliver, c.Now())
		if err != nil {
			return revision{}, err
		}
		a.doc.SetAs("deliver", orNull(deliver))
		a.doc.SetAs("scheduled", strconv.AppendBool(nil, deliver != 0))
		f.Deliver, f.Queued = deliver, 0
	}
	if a.expire != nil {
		f.Expire = *a.expire
	}
	if string(a.doc.Value("useGraph")) == "true" {
		pathQuery, _ := jsontext.Find(e.JSON, "pathQuery")
		steps, _, err := parseTarget(pathQuery.Value)
		if err != nil {
			return revision{}, err
		}
		for i := range steps {
			if steps[i].query != nil && !steps[i].all() {
				return revision{}, fault.New(fault.IllegalArgument, "useGraph cannot be combined with a query")
			}
		}
	}
	f.Canceled = cancels
	return c.revise(v, e, f, a.doc, taskDueTime(f, c.Now()))
}

// revise builds a patch that contains the properties in doc and the notification's new state. The
// result also includes the commands that schedule the notification's delivery task to run at the
// given due time.
func (c *call) revise(v *storage.View, e *entity.Entity, f entity.NotificationProperties, doc *document.Document, due int64) (r revision, err error) {
	if f.Canceled {
		doc.SetAs("canceled", []byte("true"))
	}
	doc.SetAs("state", jsontext.AppendString(nil, entity.NotificationState(f, c.Now())))
	r.then, err = c.scheduleOps(v, e.ID, f, due)
	if err != nil {
		return r, err
	}
	r.patch, err = doc.JSON(document.ForUpdate)
	return r, err
}

// scheduleOps returns the commands that make the task of a notification run at the given time. A
// task that has failed during the delivery is left for an operator to retry, because it holds the
// progress.
func (c *call) scheduleOps(v *storage.View, id entity.ID, f entity.NotificationProperties, due int64) ([]command.Op, error) {
	put := c.pushTask(id, due)
	task, found, err := tables.Tasks.Get(v, put.Task.ID)
	switch {
	case !found || task.State != entity.TaskDead:
		return []command.Op{put, command.ScheduleTask{ID: put.Task.ID, NotBefore: put.Task.NotBefore}}, err
	case f.Started == 0:
		return []command.Op{command.CancelTask{ID: task.ID}, put}, err
	}
	return nil, err
}

// restart returns the change that resets a notification and sends it again.
func (c *call) restart(e *entity.Entity, f entity.NotificationProperties, state string) (r revision, err error) {
	switch {
	case !c.Req.Access.Everything():
		return r, c.Req.Access.DenialError()
	case state == entity.NotificationCreated, state == entity.NotificationScheduled, state == entity.NotificationStarted:
		return r, stateError(state, "cannot be restarted")
	case f.Started != 0 && f.Finished == 0 && !f.Error:
		return r, stateError(state, "cannot be restarted until its in-flight deliveries have finished")
	}
	patch := []string{
		`"errorMessage":null`, `"finished":null`, `"canceled":null`, `"started":null`, `"queued":null`, `"deliver":null`, `"statistics":null`,
		`"expectedCount":null`, `"deviceProcessedCount":0`, `"processingFinished":0`, `"scheduled":false`,
		`"state":"` + entity.NotificationCreated + `"`,
	}
	if f.Expire != 0 && f.Expire <= c.Now() {
		patch = append(patch, `"expire":null`)
	}
	r.patch = []byte("{" + strings.Join(patch, ",") + "}")
	task := c.pushTask(e.ID, c.Now())
	r.then = []command.Op{command.CancelTask{ID: task.Task.ID}, task}
	return r, nil
}
