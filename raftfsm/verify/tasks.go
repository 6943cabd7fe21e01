package verify

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// queued checks that an entry of the task queue matches its task.
func (c *checker) queued(k, v []byte, q keys.Queued) error {
	t, ok, err := tables.Tasks.Get(c.view, q.ID)
	switch {
	case err != nil:
	case !ok:
		c.problem(k, "queue entry refers to nonexistent task %s", q.ID)
	case keys.QueuedOf(&t) != q:
		c.problem(k, "queue entry does not match task %s", q.ID)
	case t.Kind != string(v):
		c.problem(k, "queue entry for task %s has kind %q, but the task has kind %q", q.ID, v, t.Kind)
	}
	return err
}

func (c *checker) purged(k []byte, app entity.AppID, _ *struct{}) error {
	return c.require(app >= entity.FirstApp, nil, k, "malformed tombstone for purged application %d", app)
}

func (c *checker) task(k []byte, id entity.ID, t *entity.Task) error {
	c.report.Tasks++
	c.body(k, t)
	c.key = keys.AppendQueued(c.key[:0], c.view.Partition(), keys.QueuedOf(t))
	_, ok, err := c.get(c.key)
	if err != nil {
		return err
	}
	if !ok {
		c.problem(c.key, "missing queue entry for task %s", id)
	}
	return nil
}

// body checks that a task's body can be decoded.
func (c *checker) body(k []byte, t *entity.Task) {
	var err error
	switch t.Kind {
	case entity.TaskDropEdges:
		c.notePendingCleanup(k, t)
	case entity.TaskUnlinkDevices, entity.TaskDropEndedLinks:
		_, err = entity.DecodeDeviceLinks(t.Body)
	case entity.TaskFanOut:
		_, err = entity.DecodeFanOut(t.Body)
	case entity.TaskFollow:
		_, err = entity.DecodeOutbox(t.Body)
	}
	if err != nil {
		c.problem(k, "task %s: %v", t.ID, err)
	}
}
