package management

import (
	"crypto/sha256"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// systemRoutes returns the maintenance routes that Usergrid defines.
func systemRoutes() []route.Route {
	return []route.Route{{
		Pattern: "PUT /system/database/setup", Aliases: []string{"/system/database/bootstrap"}, Handle: setUp, Flags: route.Lenient,
		Allow: route.Superuser, Audit: "system.setup",
		Doc:      "Has no effect, because the database is set up when a cluster first starts. Provided for Usergrid installers.",
		Response: route.Envelope{},
	}, {
		Pattern: "GET,PUT /system/superuser/setup", Handle: setUpSuperuser, Allow: route.Superuser, Audit: "system.superuser",
		Flags:    route.Lenient,
		Doc:      "Has no effect, because a node sets up the superuser when it starts. Provided for Usergrid installers.",
		Response: route.Envelope{},
	}, {
		Pattern: "GET /system/migrate/status", Aliases: []string{"/system/migrate/count"}, Handle: migrations,
		Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Reports that no migration is needed.", Response: route.Result[route.Object]{},
	}, {
		Pattern: "PUT /system/migrate/set", Aliases: []string{"/system/migrate/run", "/system/migrate/run/{plugin}"},
		Handle: migrations, Flags: route.Lenient, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Reports that no migration is needed.", Placeholders: map[string]string{"plugin": "ignored"},
		Response: route.Result[route.Object]{},
	}, {
		Pattern: "GET /system/queue/size", Handle: queueSize, Allow: route.Superuser, Audit: route.NotAudited,
		Doc:      "Always returns 0, because indexes are updated atomically with the data.",
		Response: route.Result[queueDepth]{},
	}, {
		Pattern: "POST /system/index/rebuild", Aliases: []string{"/system/index/rebuild/management"}, Handle: rebuildAll,
		Flags: route.Lenient,
		Allow: route.Superuser, Audit: route.NotAudited,
		Doc:      "Reindexes entities that were indexed under earlier settings, in the background.",
		Response: rebuildResult{},
	}, {
		Pattern: "POST /system/index/rebuild/{application}", Aliases: []string{"/system/index/rebuild/{application}/{collection}"},
		Handle: rebuild, Flags: route.Lenient, Allow: route.Superuser, Audit: "collection.reindex",
		Doc:      "Reindexes entities that were indexed under earlier settings, in the background.",
		Response: rebuildResult{},
	}, {
		Pattern: "GET /system/index/rebuild/{job}", Handle: rebuildJob, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Returns the progress of an index rebuild.", Response: rebuildResult{},
	}, {
		Pattern: "DELETE /system/applications/{application}", Handle: clearApplication, Flags: route.Lenient, Needs: route.AppData,
		Allow: route.Superuser, Audit: "application.clear",
		Doc:    "Deletes the entities of all collections of an application, in the background.",
		Params: clearParams{}, Response: route.Result[jobProgress]{},
	}, {
		Pattern: "GET /system/applications/{application}/job/{job}", Handle: clearJob, Needs: route.AppData,
		Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Returns the progress of deleting an application's entities.", Response: route.Result[jobProgress]{},
	}, {
		Pattern: "POST /system/connection/dedup/{application}", Handle: deduplicateConnections, Flags: route.Lenient,
		Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Reports that there are no duplicate connections.", Response: route.Result[jobProgress]{},
	}}
}

// setUp handles Usergrid's database setup requests. It does nothing, because a cluster initializes
// itself when it first starts.
func setUp(*route.Call) (*wire.Response, error) {
	return wire.Management("cassandra setup").Field("status", "ok"), nil
}

// setUpSuperuser does nothing, because a node sets up the superuser when it starts.
func setUpSuperuser(*route.Call) (*wire.Response, error) {
	return wire.Management("superuser setup").Field("status", "ok"), nil
}

// migrations handles Usergrid's migration requests by reporting that there is nothing to migrate.
func migrations(*route.Call) (*wire.Response, error) {
	return wire.Management("migrate").Field("status", "ok").Field("data", map[string]any{}), nil
}

func queueSize(*route.Call) (*wire.Response, error) {
	return wire.Management("get queue depth").Field("data", queueDepth{QueueDepth: 0}), nil
}

// job is the client-visible status of a background job.
type job struct {
	id     string
	status string
	since  int64  // reported as lastUpdateTime, in milliseconds since the Unix epoch
	count  uint64 // number of entities processed
}

const (
	jobStarted = "STARTED"
	jobRunning = "INPROGRESS"
	jobDone    = "COMPLETE"
	jobFailed  = "FAILED"
)

func (j *job) rebuildResponse() *wire.Response {
	return wire.Management("rebuild indexes").Field("jobId", j.id).Field("status", j.status).Field("lastUpdateTime", j.since).
		Field("numberQueued", 0).Field("numberProcessed", j.count)
}

// rebuildAll handles a request to rebuild all indexes. It reports immediate completion, because
// indexes are updated atomically with the data.
func rebuildAll(c *route.Call) (*wire.Response, error) {
	j := job{id: entity.NewID().String(), status: jobDone, since: c.Now()}
	return j.rebuildResponse(), nil
}

// rebuild reindexes a collection whose index settings have changed.
func rebuild(c *route.Call) (*wire.Response, error) {
	app, err := liveApplication(c, c.Segment("application"))
	if err != nil {
		return nil, err
	}
	name := c.Segment("collection")
	if name == "" {
		return rebuildAll(c)
	}
	t, err := schema.Of(name)
	if err != nil {
		return nil, err
	}
	task, err := c.Req.NewID()
	if err != nil {
		return nil, err
	}
	if _, err := c.ProposeIn(app.Number, 0, command.Reindex{Collection: t.Collection, Task: task}); err != nil {
		return nil, err
	}
	j := job{id: app.ID.String() + jobSeparator + task.String(), status: jobStarted, since: c.Now()}
	return j.rebuildResponse(), nil
}

func rebuildJob(c *route.Call) (*wire.Response, error) {
	j := job{id: c.Segment("job"), status: jobDone, since: c.Now()}
	id, task, ok := parseJobID(j.id)
	if !ok {
		if _, ok := entity.ParseID(j.id); !ok {
			return nil, fault.New(fault.EntityNotFound, "job not found")
		}
		return j.rebuildResponse(), nil
	}
	app, err := liveApplication(c, id.String())
	if err != nil {
		return nil, err
	}
	err = c.Read(app.Number, func(v *storage.View) error { return j.addTaskProgress(v, app.Number, task, entity.TaskReindex) })
	return j.rebuildResponse(), err
}

// liveApplication returns the non-deleted application with the given UUID.
func liveApplication(c *route.Call, text string) (*directory.Application, error) {
	id, ok := entity.ParseID(text)
	if !ok || id == entity.ManagementID {
		return nil, fault.New(fault.EntityNotFound, "application %.100q not found", text)
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), id)
	if fault.Is(err, fault.OrganizationApplicationNotFound) {
		err = fault.Wrap(err, fault.EntityNotFound, "application %s not found", id)
	}
	c.App = app
	return app, err
}

// addTaskProgress merges a task's progress into j. A task that no longer exists is considered
// complete. A job with several tasks has failed if any task has failed, and is complete only if all
// tasks are complete.
func (j *job) addTaskProgress(v *storage.View, app entity.AppID, id entity.ID, kind string) error {
	task, ok, err := tables.Tasks.Get(v, id)
	if err != nil {
		return err
	}
	if !ok || task.Kind != kind || task.App != app {
		return nil
	}
	j.count += task.Done
	switch {
	case task.State == entity.TaskDead:
		j.status = jobFailed
	case j.status == jobFailed:
	case task.Step == 0 && j.status == jobDone:
		j.status = jobStarted
	case task.Step > 0:
		j.status = jobRunning
	}
	return nil
}

// clearApplication deletes all entities of an application in the background, using one task per
// collection.
func clearApplication(c *route.Call) (*wire.Response, error) {
	app, err := liveApplication(c, c.Segment("application"))
	if err != nil {
		return nil, err
	}
	confirmed := casefold.String(c.Req.Query("confirmApplicationName"))
	if confirmed != app.Name && confirmed != app.FullName() {
		return nil, illegalArgument("confirmApplicationName must be the name of the application")
	}
	var collections []storage.Collection
	err = c.Read(app.Number, func(v *storage.View) error {
		collections, err = storage.Collections(v, app.Number)
		return err
	})
	if err != nil {
		return nil, err
	}
	var count uint64
	for i := range collections {
		count += collections[i].Count
	}
	// A task waits for those that clear the referring collections, so all should exist when it starts.
	id := entity.NewJobID(count)
	due := c.Now() + 1000
	for i := range collections {
		col := &collections[i]
		_, err := c.ProposeIn(app.Number, 0, command.PutTask{Task: command.NewTask{
			ID: clearTaskID(id, col.Name), Kind: entity.TaskClear, Priority: entity.Normal, NotBefore: due, Total: col.Count,
			Body: entity.AppendWalk(nil, &entity.Walk{Collection: col.Name, Next: 1, Until: max(col.NextSeq, 1)}),
		}})
		if err != nil {
			return nil, err
		}
	}
	return wire.Management("clear application").Field("data", jobProgress{JobID: id.String(), Status: jobStarted}), nil
}

// clearTaskID returns the ID of the task that clears a collection as part of a job.
func clearTaskID(job entity.ID, collection string) entity.ID {
	sum := sha256.Sum256(append(job[:], collection...))
	id := entity.ID(sum[:16])
	id[6], id[8] = id[6]&0x0f|0x80, id[8]&0x3f|0x80 // Set the version (8) and variant bits of the UUID.
	return id
}

func clearJob(c *route.Call) (*wire.Response, error) {
	app, err := liveApplication(c, c.Segment("application"))
	if err != nil {
		return nil, err
	}
	id, ok := entity.ParseID(c.Segment("job"))
	if !ok {
		return nil, fault.New(fault.EntityNotFound, "job not found")
	}
	j := job{id: id.String(), status: jobDone}
	err = c.Read(app.Number, func(v *storage.View) error {
		collections, err := storage.Collections(v, app.Number)
		if err != nil {
			return err
		}
		for i := range collections {
			if err := j.addTaskProgress(v, app.Number, clearTaskID(id, collections[i].Name), entity.TaskClear); err != nil {
				return err
			}
		}
		return nil
	})
	// The job's tasks, and with them their progress counts, are deleted on completion. Report the
	// entity count that is encoded in the job ID instead.
	if j.status == jobDone {
		j.count = entity.JobCount(id)
	}
	return wire.Management("clear application").Field("data", jobProgress{
		JobID: j.id, Status: j.status, Metadata: map[string]uint64{"count": j.count},
	}), err
}

// deduplicateConnections reports immediate completion, because duplicate connections cannot exist.
func deduplicateConnections(c *route.Call) (*wire.Response, error) {
	if _, err := liveApplication(c, c.Segment("application")); err != nil {
		return nil, err
	}
	return wire.Management("deduplicate connections").Field("data", jobProgress{
		JobID: entity.NewID().String(), Status: jobDone, Metadata: map[string]uint64{"count": 0},
	}), nil
}
