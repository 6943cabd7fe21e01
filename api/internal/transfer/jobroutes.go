package transfer

import (
	"cmp"
	"context"
	"net/http"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/route"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// jobBody returns the JSON object in the body of an export or import request. It returns an empty
// object if the request has no body.
func jobBody(c *route.Call) (jsontext.Value, error) {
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
func (h *Handlers) exportOrganization(c *route.Call) (*wire.Response, error) {
	names, err := c.Directory.Applications(c.Req.Context(), c.Org.ID, false)
	if err != nil {
		return nil, err
	}
	var apps []App
	for _, name := range names {
		app, err := c.Directory.ApplicationByID(c.Req.Context(), name.ID)
		if fault.Is(err, fault.OrganizationApplicationNotFound) { // The application was deleted concurrently.
			continue
		}
		if err != nil {
			return nil, err
		}
		apps = append(apps, App{Number: app.Number, ID: app.ID, Name: app.FullName()})
	}
	return h.startExport(c, entity.ID{}, apps)
}

// exportToStore starts an export of an application or of one of its collections.
func (h *Handlers) exportToStore(c *route.Call) (*wire.Response, error) {
	return h.startExport(c, c.App.ID, []App{{Number: c.App.Number, ID: c.App.ID, Name: c.App.FullName()}})
}

// jobOrder returns the JobRequest that starts an import or export. If the client retries
// with the same Idempotency-Key, the result has the same job ID, so no second job is started.
func jobOrder(c *route.Call) (JobRequest, error) {
	id, err := c.Req.NewID()
	return JobRequest{ID: id, Record: func(app entity.AppID, op command.Op, then ...command.Op) error {
		_, err := c.ProposeIn(app, 0, op, then...)
		return err
	}}, err
}

func (h *Handlers) startExport(c *route.Call, application entity.ID, apps []App) (*wire.Response, error) {
	body, err := jobBody(c)
	if err != nil {
		return nil, err
	}
	o, err := parseExportOptions(c, c.Segment("collection"))
	if err != nil {
		return nil, err
	}
	if body.Get("query") != nil {
		return nil, fault.New(fault.IllegalArgument, "query is not supported; this export always includes all entities")
	}
	order, err := jobOrder(c)
	if err != nil {
		return nil, err
	}
	job, err := h.StartExport(c.Req.Context(), order, body, c.Org.ID, application, apps, o)
	if err != nil {
		return nil, err
	}
	return wire.Object().Status(http.StatusAccepted).Field("Export Entity", job.UUID), nil
}

// showExport returns an export job, with the job's state at the top level of the response.
func (h *Handlers) showExport(c *route.Call) (*wire.Response, error) {
	job, err := h.Job(c.Req.Context(), entity.Management, entity.JobExport, c.Org.ID, c.Segment("job"))
	if err != nil {
		return nil, err
	}
	return wire.Management("get export").Field("uuid", job.UUID).Field("type", job.Type).Field("state", job.State).
		Field("entities", []JobStatus{job}), nil
}

func (h *Handlers) exportFiles(c *route.Call) (*wire.Response, error) {
	return h.listJobFiles(c, entity.Management, entity.JobExport)
}

func (h *Handlers) listJobFiles(c *route.Call, app entity.AppID, kind entity.JobKind) (*wire.Response, error) {
	from, err := strconv.ParseUint(cmp.Or(c.Req.Query("from"), "0"), 10, 32)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, `parameter "from" must be a non-negative integer (got %.40q)`, c.Req.Query("from"))
	}
	files, err := h.Files(c.Req.Context(), app, kind, c.Org.ID, c.Segment("job"), uint32(from))
	if err != nil {
		return nil, err
	}
	return wire.Management("get files").Field("entities", files).Field("count", len(files)), nil
}

// startImport starts an import, either from an object store or from a file that the client will
// upload.
func (h *Handlers) startImport(c *route.Call) (*wire.Response, error) {
	return startJob(c, func(ctx context.Context, order JobRequest, body jsontext.Value, app *wire.Application) (JobStatus, error) {
		isUpload := body.Get("properties") == nil && (body.Get("collection") != nil || body.Get("size") != nil)
		switch {
		case c.Req.Query("credentials") == "true":
			return JobStatus{}, fault.New(fault.IllegalArgument, `import jobs cannot import password hashes; use "trellis import --credentials"`)
		case isUpload && isTrue(body, "replace"):
			return JobStatus{}, fault.New(fault.IllegalArgument, "replace does not apply to an uploaded file, whose lines always become new entities")
		case isUpload:
			return h.StartFileImport(ctx, order, body, app)
		case text(body, "collection") != "":
			return JobStatus{}, fault.New(fault.IllegalArgument, "an import from an object store cannot be limited to one collection")
		}
		return h.StartImport(ctx, order, body, app)
	})
}

func (h *Handlers) startFileExport(c *route.Call) (*wire.Response, error) {
	c.Req.Audit.Detail = withoutHashes
	return startJob(c, h.StartFileExport)
}

func startJob(c *route.Call, start func(context.Context, JobRequest, jsontext.Value, *wire.Application) (JobStatus, error)) (*wire.Response, error) {
	body, err := jobBody(c)
	if err != nil {
		return nil, err
	}
	order, err := jobOrder(c)
	if err != nil {
		return nil, err
	}
	job, err := start(c.Req.Context(), order, body, &c.App.Application)
	if err != nil {
		return nil, err
	}
	return jobsResponse(c, job), nil
}

func jobsResponse(c *route.Call, jobs ...JobStatus) *wire.Response {
	return wire.Management(c.Req.Action()).Field("application", c.App.ID.String()).Field("entities", jobs).Field("count", len(jobs))
}

func (h *Handlers) listImports(c *route.Call) (*wire.Response, error) {
	return h.listJobs(c, entity.JobImport)
}
func (h *Handlers) listFileExports(c *route.Call) (*wire.Response, error) {
	return h.listJobs(c, entity.JobExport)
}

func (h *Handlers) listJobs(c *route.Call, kind entity.JobKind) (*wire.Response, error) {
	jobs, err := h.Jobs(c.Req.Context(), c.App.Number, kind)
	if err != nil {
		return nil, err
	}
	return jobsResponse(c, jobs...), nil
}

func (h *Handlers) showImport(c *route.Call) (*wire.Response, error) {
	return h.showJob(c, entity.JobImport)
}
func (h *Handlers) showFileExport(c *route.Call) (*wire.Response, error) {
	return h.showJob(c, entity.JobExport)
}

func (h *Handlers) showJob(c *route.Call, kind entity.JobKind) (*wire.Response, error) {
	job, err := h.Job(c.Req.Context(), c.App.Number, kind, c.Org.ID, c.Segment("job"))
	if err != nil {
		return nil, err
	}
	return jobsResponse(c, job), nil
}

func (h *Handlers) uploadImport(c *route.Call) (*wire.Response, error) {
	if err := h.Upload(c.Req, &c.App.Application, c.Segment("job")); err != nil {
		return nil, err
	}
	return h.showImport(c)
}

func (h *Handlers) importFiles(c *route.Call) (*wire.Response, error) {
	return h.listJobFiles(c, c.App.Number, entity.JobImport)
}

func (h *Handlers) showImportFile(c *route.Call) (*wire.Response, error) {
	file, _, err := h.File(c.Req.Context(), c.App.Number, c.Org.ID, c.Segment("job"), c.Segment("file"))
	if err != nil {
		return nil, err
	}
	return wire.Management("get file").Field("entities", []FileStatus{file}).Field("count", 1), nil
}

func (h *Handlers) importErrors(c *route.Call) (*wire.Response, error) {
	_, errs, err := h.File(c.Req.Context(), c.App.Number, c.Org.ID, c.Segment("job"), c.Segment("file"))
	if err != nil {
		return nil, err
	}
	return wire.Management("get errors").Field("entities", errs).Field("count", len(errs)), nil
}
