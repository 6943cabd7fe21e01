package collections

import (
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// job is the client-visible state of a background job on a collection.
type job struct {
	id     entity.ID
	status string
	since  int64        // timestamp in Unix milliseconds, supplied by the client to limit which entities the job processes
	count  uint64       // number of entities queued or processed
	failed *entity.Task // nil unless the job has failed
}

// serveReindex handles /{collection}/_reindex, which starts a reindex job or returns its status.
func serveReindex(c *entities.Call) (*wire.Response, error) {
	if err := c.RequireAdmin(); err != nil {
		return nil, err
	}
	respond := func(action string, j job) *wire.Response {
		resp := wire.Management(action).Field("collection", c.Type.Collection).Field("status", j.status)
		if !j.id.IsZero() {
			resp.Field("jobId", j.id.String())
		}
		return resp.Field("lastUpdatedEpoch", j.since).Field("numberQueued", j.count)
	}
	switch c.Req.Method() {
	case "POST", "PUT":
		since, err := c.Req.Millis("updated")
		if err != nil {
			return nil, err
		}
		id, err := c.Req.NewID()
		if err != nil {
			return nil, err
		}
		if _, err := c.Propose(command.Reindex{Collection: c.Type.Collection, Task: id, Updated: since}); err != nil {
			return nil, err
		}
		return respond("rebuild indexes", job{id: id, status: "STARTED", since: since}), nil
	case "GET":
		var j job
		err := c.Read(func(v *storage.View) error {
			col, ok, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
			if err != nil || !ok {
				j.status = "UNKNOWN"
				return err
			}
			s, err := storage.ReadSettings(v, c.Req.App.Number, col)
			if err != nil {
				return err
			}
			j.id, j.since = s.Job, s.Reindexed
			return readProgress(c, v, &j, entity.TaskReindex)
		})
		return respond("get rebuild index status", j), err
	}
	return nil, fault.New(fault.UnsupportedAction, "method for _reindex must be GET, POST or PUT (got %s)", c.Req.Method())
}

// readProgress sets a job's status and count from its background task. A missing task means that
// the job is complete, because tasks are deleted when they finish.
func readProgress(c *entities.Call, v *storage.View, j *job, kind string) error {
	if j.id.IsZero() {
		j.status = "UNKNOWN"
		return nil
	}
	task, ok, err := tables.Tasks.Get(v, j.id)
	switch {
	case err != nil:
		return err
	case !ok:
		j.status, j.count = "COMPLETE", entity.JobCount(j.id)
	case task.Kind != kind || task.App != c.Req.App.Number:
		j.status = "UNKNOWN"
	case task.State == entity.TaskDead:
		j.status = "FAILED"
		j.failed = &task
		j.count = task.Done
	case task.Step == 0:
		j.status = "STARTED"
	default:
		j.status, j.count = "INPROGRESS", task.Done
	}
	return nil
}

// serveClear handles /{collection}/_clear, which starts a job that deletes all entities, and
// /{collection}/_clear/{job}, which returns the job's status.
func serveClear(c *entities.Call) (*wire.Response, error) {
	rest := c.Segments()[2:]
	if err := c.RequireAdmin(); err != nil {
		return nil, err
	}
	respond := func(j job, count string) *wire.Response {
		return wire.Management("clear collection").Field("jobId", j.id.String()).Field("status", j.status).
			Field("lastUpdatedEpoch", j.since).Field(count, j.count)
	}
	switch {
	case len(rest) == 0 && c.Req.Method() == "POST":
		j, err := startClear(c)
		return respond(j, "numberQueued"), err
	case len(rest) == 1 && c.Req.Method() == "GET":
		id, ok := entity.ParseID(rest[0])
		if !ok {
			return nil, entities.NotFound()
		}
		j := job{id: id}
		err := c.Read(func(v *storage.View) error { return readProgress(c, v, &j, entity.TaskClear) })
		resp := respond(j, "numberCheckedForDeletion")
		if err != nil {
			return resp, err
		}
		if j.failed != nil {
			return resp, reportRemaining(c, j.failed, resp)
		}
		return resp, nil
	}
	return nil, fault.New(fault.UnsupportedAction, "unsupported method; use POST _clear or GET _clear/{job}")
}

// reportRemaining adds the oldest entities that references have kept a failed task from deleting.
func reportRemaining(c *entities.Call, task *entity.Task, resp *wire.Response) error {
	walk, err := entity.DecodeWalk(task.Body)
	if err != nil {
		return err
	}
	if !walk.IsRepeated() || walk.Collection != c.Type.Collection {
		return nil
	}
	q := &ql.Query{}
	if walk.Time != 0 {
		q, err = entities.ParseAnyQuery(fmt.Sprint("modified < ", walk.Time), true)
		if err != nil {
			return err
		}
	}
	page, err := c.QueryLatest(&query.Request{App: task.App, Query: q, OldestFirst: true, Limit: entities.MaxLimit})
	if err != nil {
		return err
	}
	remaining := []route.ItemError{}
	for i := range page.Rows {
		if e := &page.Rows[i].Entity; e.Seq < walk.Until {
			remaining = append(remaining, route.ItemError{UUID: e.ID.String(), Error: string(fault.EntityReferenced),
				Description: "another entity refers to this entity; remove the reference and clear the collection again"})
		}
	}
	resp.Field("errors", remaining)
	return nil
}

func startClear(c *entities.Call) (j job, err error) {
	p := &entities.Params{URLQuery: c.Req}
	for _, name := range c.Req.QueryNames() {
		if !p.Neutral(name) {
			return j, fault.New(fault.IllegalArgument, "unknown parameter %.100q for _clear; use DELETE to delete by query", name)
		}
	}
	before, err := c.Req.Millis("updatedBefore")
	if err != nil {
		return j, err
	}
	var col storage.Collection
	err = c.ReadLatest(func(v *storage.View) error {
		col, _, err = storage.ReadCollection(v, c.Req.App.Number, c.Type.Collection)
		return err
	})
	if err != nil {
		return j, err
	}
	j = job{id: entity.NewJobID(col.Count), status: "STARTED", since: before}
	_, err = c.Propose(command.PutTask{Task: command.NewTask{
		ID: j.id, Kind: entity.TaskClear, Priority: entity.Normal, NotBefore: c.Now(), Total: col.Count,
		Body: entity.AppendWalk(nil, &entity.Walk{Collection: c.Type.Collection, Next: 1, Until: max(col.NextSeq, 1), Time: before}),
	}})
	return j, err
}
