package transfer

import (
	"cmp"
	"context"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Upload writes the request body to an import's file, at the position given by the "offset"
// parameter. It skips bytes that are already stored, so it is idempotent. The import starts once
// the last byte has arrived. Upload returns a Conflict error if the offset exceeds the number of
// bytes received so far.
func (h *Handlers) Upload(req *wire.Request, app *wire.Application, job string) error {
	at, err := strconv.ParseUint(cmp.Or(req.Query("offset"), "0"), 10, 63)
	if err != nil {
		return fault.New(fault.IllegalArgument, "offset must be a non-negative number of bytes")
	}
	u, err := h.readUploadState(req.Context(), app, job)
	if err != nil {
		return err
	}
	data, err := req.RawBody()
	if err != nil {
		return err
	}
	req.ResetDeadline() // Reset the deadline, because receiving the chunk may have taken longer than the request timeout.
	end := at + uint64(len(data))
	switch {
	case end > u.size:
		return fault.New(fault.IllegalArgument, "chunk exceeds the declared file size of %d bytes (ends at offset %d)", u.size, end)
	case at > u.stored:
		return fault.New(fault.Conflict, "offset %d is beyond the uploaded data; resume the upload at offset %d", at, u.stored)
	}
	for u.stored < end {
		next := min(end, u.stored+batchBytes)
		op := command.Together{
			First: command.AppendBlob{Blob: u.job, Offset: u.stored, Data: data[u.stored-at : next-at]},
			Then:  []command.Op{command.ScheduleTask{ID: u.job, NotBefore: time.Now().Add(uploadIdleTimeout).UnixMilli()}},
		}
		if next == u.size {
			op.Then = []command.Op{command.ScheduleTask{ID: u.job}, progressOp(u.job, entity.JobImport)}
		}
		offset := u.stored
		u.stored = next
		_, err = h.do(req.Context(), app.Number, op)
		if fault.Is(err, fault.Conflict) || fault.Is(err, fault.EntityNotFound) {
			// An earlier attempt of this request may already have stored these bytes, so reload the
			// upload's state.
			rejection := err
			u, err = h.readUploadState(req.Context(), app, job)
			if err != nil {
				return err
			}
			if u.stored == offset { // The task of the import has failed.
				return rejection
			}
		} else if err != nil {
			return err
		}
	}
	return nil
}

// uploadState holds the number of bytes received for a job's file and the file's declared size.
type uploadState struct {
	job          entity.ID
	stored, size uint64
}

func (h *Handlers) readUploadState(ctx context.Context, app *wire.Application, job string) (u uploadState, err error) {
	err = h.withJob(ctx, app.Number, entity.JobImport, app.Organization, job, func(v *storage.View, j *entity.Job) error {
		switch {
		case j.Collection == "":
			return fault.New(fault.IllegalArgument, "this import was created for an object store and does not accept uploads")
		case j.State == entity.JobFailed:
			return fault.New(fault.Conflict, "import has failed: %s", j.Message)
		}
		f, _, err := tables.JobFiles.In(app.Number).Of(j.ID).Get(v, 0)
		u = (uploadState{j.ID, f.Size, f.Size})
		if err != nil {
			return err
		}
		if j.State != entity.JobCreated {
			return nil
		}
		stored, err := openFile(v, app.Number, j.ID)
		u.stored = stored.Size
		return err
	})
	return u, err
}
