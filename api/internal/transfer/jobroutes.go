package management

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/transfer"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// jobBody returns the JSON object in the body of an export or import request. It returns an empty
// object if the request has no body.
func (c *call) jobBody() (jsontext.Value, error) {
	v, err := c.Req.Value()
	if err == nil && v == nil {
		v = jsontext.Value("{}")
	}
	if err != nil {
		return nil, err
	}
	if !v.IsObject() {
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	return v, nil
}

// exportOrganization starts an export of all applications of an organization.
func (c *call) exportOrganization() (*wire.Response, error) {
	names, err := c.dir.Applications(c.Req.Context(), c.Org.ID, false)
	if err != nil {
		return nil, err
	}
	var apps []transfer.App
	for _, name := range names {
		app, err := c.dir.ApplicationByID(c.Req.Context(), name.ID)
		if fault.Is(err, fault.OrganizationApplicationNotFound) { // The application was deleted concurrently.
			continue
		}
		if err != nil {
			return nil, err
		}
		apps = append(apps, transfer.App{Number: app.Number, ID: app.ID, Name: app.FullName()})
	}
	return c.startExport(entity.ID{}, apps)
}

// exportToStore starts an export of an application or of one of its collections.
func (c *call) exportToStore() (*wire.Response, error) {
	return c.startExport(c.app.ID, []transfer.App{{Number: c.app.Number, ID: c.app.ID, Name: c.app.FullName()}})
}

// jobOrder returns the transfer.JobRequest that starts an import or export. If the client retries
// with the same Idempotency-Key, the result has the same job ID, so no second job is started.
func (c *call) jobOrder() (transfer.JobRequest, error) {
	id, err := c.Req.NewID()
	return transfer.JobRequest{ID: id, Record: func(app entity.AppID, op command.Op, then ...command.Op) error {
		_, err := c.ProposeIn(app, 0, op, then...)
		return err
	}}, err
}

func (c *call) startExport(application entity.ID, apps []transfer.App) (*wire.Response, error) {
	body, err := c.jobBody()
	if err != nil {
		return nil, err
	}
	o, err := c.exportOptions(c.segment("collection"))
	if err != nil {
		return nil, err
	}
	if body.Get("query") != nil {
		return nil, illegalArgument("query is not supported; this export always includes all entities")
	}
	order, err := c.jobOrder()
	if err != nil {
		return nil, err
	}
	job, err := c.Transfer.StartExport(c.Req.Context(), order, body, c.Org.ID, application, apps, o)
	if err != nil {
		return nil, err
	}
	return wire.Object().Status(http.StatusAccepted).Field("Export Entity", job.UUID), nil
}

// showExport returns an export job, with the job's state at the top level of the response.
func (c *call) showExport() (*wire.Response, error) {
	job, err := c.Transfer.Job(c.Req.Context(), entity.Management, entity.JobExport, c.Org.ID, c.segment("job"))
	if err != nil {
		return nil, err
	}
	return wire.Management("get export").Field("uuid", job.UUID).Field("type", job.Type).Field("state", job.State).
		Field("entities", []transfer.JobStatus{job}), nil
}

func (c *call) exportFiles() (*wire.Response, error) {
	return c.listJobFiles(entity.Management, entity.JobExport)
}

func (c *call) listJobFiles(app entity.AppID, kind entity.JobKind) (*wire.Response, error) {
	from, err := strconv.ParseUint(cmp.Or(c.Req.Query("from"), "0"), 10, 32)
	if err != nil {
		return nil, illegalArgument(`parameter "from" must be a non-negative integer (got %.40q)`, c.Req.Query("from"))
	}
	files, err := c.Transfer.Files(c.Req.Context(), app, kind, c.Org.ID, c.segment("job"), uint32(from))
	if err != nil {
		return nil, err
	}
	return wire.Management("get files").Field("entities", files).Field("count", len(files)), nil
}

// startImport starts an import, either from an object store or from a file that the client will
// upload.
func (c *call) startImport() (*wire.Response, error) {
	return c.startJob(func(ctx context.Context, order transfer.JobRequest, body jsontext.Value, app *wire.Application) (transfer.JobStatus, error) {
		if body.Get("properties") == nil && (body.Get("collection") != nil || body.Get("size") != nil) {
			return c.Transfer.StartFileImport(ctx, order, body, app)
		}
		return c.Transfer.StartImport(ctx, order, body, app)
	})
}

func (c *call) startFileExport() (*wire.Response, error) {
	c.Req.Audit.Detail = withoutHashes
	return c.startJob(c.Transfer.StartFileExport)
}

func (c *call) startJob(start func(context.Context, transfer.JobRequest, jsontext.Value, *wire.Application) (transfer.JobStatus, error)) (*wire.Response, error) {
	body, err := c.jobBody()
	if err != nil {
		return nil, err
	}
	order, err := c.jobOrder()
	if err != nil {
		return nil, err
	}
	job, err := start(c.Req.Context(), order, body, &c.app.Application)
	if err != nil {
		return nil, err
	}
	return c.jobsResponse(job), nil
}

func (c *call) jobsResponse(jobs ...transfer.JobStatus) *wire.Response {
	return wire.Management(c.Req.Action()).Field("application", c.app.ID.String()).Field("entities", jobs).Field("count", len(jobs))
}

func (c *call) listImports() (*wire.Response, error)     { return c.listJobs(entity.JobImport) }
func (c *call) listFileExports() (*wire.Response, error) { return c.listJobs(entity.JobExport) }

func (c *call) listJobs(kind entity.JobKind) (*wire.Response, error) {
	jobs, err := c.Transfer.Jobs(c.Req.Context(), c.app.Number, kind)
	if err != nil {
		return nil, err
	}
	return c.jobsResponse(jobs...), nil
}

func (c *call) showImport() (*wire.Response, error)     { return c.showJob(entity.JobImport) }
func (c *call) showFileExport() (*wire.Response, error) { return c.showJob(entity.JobExport) }

func (c *call) showJob(kind entity.JobKind) (*wire.Response, error) {
	job, err := c.Transfer.Job(c.Req.Context(), c.app.Number, kind, c.Org.ID, c.segment("job"))
	if err != nil {
		return nil, err
	}
	return c.jobsResponse(job), nil
}

func (c *call) uploadImport() (*wire.Response, error) {
	if err := c.Transfer.Upload(c.Req, &c.app.Application, c.segment("job")); err != nil {
		return nil, err
	}
	return c.showImport()
}

func (c *call) downloadExport() (*wire.Response, error) {
	return c.Transfer.Download(c.Req, &c.app.Application, c.segment("job"))
}

func (c *call) deleteExport() (*wire.Response, error) {
	if err := c.Transfer.DeleteExport(c.Req.Context(), &c.app.Application, c.segment("job")); err != nil {
		return nil, err
	}
	return wire.Management("delete export").Field("status", "ok"), nil
}

func (c *call) importFiles() (*wire.Response, error) {
	return c.listJobFiles(c.app.Number, entity.JobImport)
}

func (c *call) importFile() (*wire.Response, error) {
	file, _, err := c.Transfer.File(c.Req.Context(), c.app.Number, c.Org.ID, c.segment("job"), c.segment("file"))
	if err != nil {
		return nil, err
	}
	return wire.Management("get file").Field("entities", []transfer.FileStatus{file}).Field("count", 1), nil
}

func (c *call) importErrors() (*wire.Response, error) {
	_, errs, err := c.Transfer.File(c.Req.Context(), c.app.Number, c.Org.ID, c.segment("job"), c.segment("file"))
	if err != nil {
		return nil, err
	}
	return wire.Management("get errors").Field("entities", errs).Field("count", len(errs)), nil
}
