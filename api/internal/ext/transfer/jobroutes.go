package transfer

import (
	"cmp"
	"context"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// jobBody returns the JSON object in the body of an export or import request. It returns an empty
// object if the request has no body.
func jobBody(c *route.Call) (jsontext.Value, error) {
	v, err := c.Req.Value()
	if err != nil {
		return nil, err
	}
	if v == nil {
		v = jsontext.Value("{}")
	}
	if !v.IsObject() {
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	return v, nil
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

// rejectStoreJob responds to Usergrid's requests for export and import jobs on S3.
func rejectStoreJob(*route.Call) (*wire.Response, error) {
	return nil, fault.New(fault.NotImplemented, entity.NoStoreJobs)
}

func (h *Handlers) importFiles(c *route.Call) (*wire.Response, error) {
	from, err := strconv.ParseUint(cmp.Or(c.Req.Query("from"), "0"), 10, 32)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, `parameter "from" must be a non-negative integer (got %.40q)`, c.Req.Query("from"))
	}
	files, err := h.Files(c.Req.Context(), c.App.Number, entity.JobImport, c.Org.ID, c.Segment("job"), uint32(from))
	if err != nil {
		return nil, err
	}
	return wire.Management("get files").Field("entities", files).Field("count", len(files)), nil
}

// startImport starts an import of a file that the client will upload. Any other body is treated as
// Usergrid's request for an import from S3.
func (h *Handlers) startImport(c *route.Call) (*wire.Response, error) {
	body, err := jobBody(c)
	switch {
	case err != nil:
		return nil, err
	case body.Get("properties") != nil, body.Get("collection") == nil && body.Get("size") == nil:
		return rejectStoreJob(c)
	case c.Req.Query("credentials") == "true":
		return nil, fault.New(fault.IllegalArgument, `import jobs cannot import password hashes; use "trellis import --credentials"`)
	case string(body.Get("replace")) == "true":
		return nil, fault.New(fault.IllegalArgument, `replace does not apply to an uploaded file; to update entities, specify "key"`)
	}
	if err := c.RejectUndeclared(); err != nil {
		return nil, err
	}
	return startJob(c, body, h.StartFileImport)
}

func (h *Handlers) startFileExport(c *route.Call) (*wire.Response, error) {
	c.Req.Audit.Detail = withoutHashes
	body, err := jobBody(c)
	if err != nil {
		return nil, err
	}
	return startJob(c, body, h.StartFileExport)
}

func startJob(c *route.Call, body jsontext.Value, start func(context.Context, JobRequest, jsontext.Value, *wire.Application) (JobStatus, error)) (*wire.Response, error) {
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
