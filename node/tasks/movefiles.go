package tasks

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// maxConcurrentMoves is the maximum number of files that a node uploads for MoveFiles at a time.
	maxConcurrentMoves = 2
	filesPerMoveStep   = 16
	moveScanLimit      = 20_000 // maximum number of keys scanned per step
	// An upload times out after moveBaseTimeout plus the transfer time at minMoveRate, which is in
	// bytes per second.
	moveBaseTimeout = 2 * time.Minute
	minMoveRate     = 64 << 10
)

// MoveFilesTask returns the task that moves a partition's files to the object store. It has the
// same ID in every partition, so a partition runs at most one.
func MoveFilesTask() command.NewTask {
	return command.NewTask{ID: PeriodicTaskID(entity.TaskMoveFiles), Kind: entity.TaskMoveFiles, Priority: entity.Normal}
}

// MoveFiles returns the task kind that moves the files of a partition from chunks to the object
// store. One step records the names of a batch of objects, and the next step uploads them, so that
// a retry never leaves an unknown object behind. The argument f is nil if the node has no object
// store, in which case the task fails.
func MoveFiles(f *Files) Kind {
	// A step has no timeout, because each file has its own.
	return Kind{Name: entity.TaskMoveFiles, Timeout: math.MaxInt64 / 2, Run: func(ctx context.Context, job *Job) (Step, error) {
		if f == nil || !f.cfg.NewObjects {
			return Step{}, errors.New("cannot move files: the partition's leader must run with --asset-store s3")
		}
		return f.moveStep(ctx, job)
	}}
}

// moveBody is the body of a MoveFiles task.
type moveBody struct {
	Pending []pendingMove `json:"pending"`
	Next    []byte        `json:"next"`            // key at which the scan resumes
	Scanned bool          `json:"scanned"`         // whether the scan is complete
	Moved   uint64        `json:"moved,omitempty"` // [residences.lastChange] at the start of the scan
}

type pendingMove struct {
	App    entity.AppID `json:"app"`
	Blob   entity.ID    `json:"blob"`
	Size   uint64       `json:"size"`
	Object string       `json:"object"`
}

func (f *Files) moveStep(ctx context.Context, job *Job) (step Step, err error) {
	var body moveBody
	if len(job.Task.Body) > 0 {
		if err := json.Unmarshal(job.Task.Body, &body); err != nil {
			return Step{}, Permanent(fmt.Errorf("decode task body: %w", err))
		}
	}
	job.Release()
	step = job.Keep()
	for i := range body.Pending {
		if err := f.move(ctx, job, &body.Pending[i]); err != nil {
			return Step{}, fmt.Errorf("move file to %s: %w", body.Pending[i].Object, err)
		}
		step.Done++
	}
	resident, err := job.residences()
	if err != nil {
		return Step{}, err
	}
	if len(job.Task.Body) > 0 && body.Moved != resident.lastChange() {
		if err := f.followApplications(ctx, job, resident, body.Moved); err != nil {
			return Step{}, fmt.Errorf("move the files of a moved application: %w", err)
		}
		body = moveBody{}
	}
	switch {
	case !body.Scanned:
		if body, err = f.findMoves(ctx, job, body.Next); err != nil {
			return Step{}, fmt.Errorf("find files to move: %w", err)
		}
	case resident.hasInactiveCopy():
		body.Pending, step.NotBefore = nil, job.Now.Add(movePollInterval)
	default:
		return Step{Finish: true, Done: step.Done}, nil
	}
	body.Moved = resident.lastChange()
	step.Body, err = json.Marshal(body)
	return step, err
}

// followApplications starts the task again in the partitions of the applications that have left
// after the given log index, because it may have finished there before they arrived.
func (f *Files) followApplications(ctx context.Context, job *Job, resident residences, after uint64) error {
	for app, r := range resident {
		if r.State != entity.ResidenceGone || r.Index <= after {
			continue
		}
		system, err := f.cfg.View(ctx, entity.Management)
		if err != nil {
			return err
		}
		route, routed, err := tables.Routes.Get(system, app)
		if err := errors.Join(err, system.Close()); err != nil {
			return err
		}
		if !routed {
			continue
		}
		if err := job.proposeIn(ctx, route.Partition, entity.NoApp, command.PutTask{Task: MoveFilesTask()}); err != nil {
			return err
		}
	}
	return nil
}

// findMoves chooses the object names for the next attached blobs that have chunks.
func (f *Files) findMoves(ctx context.Context, job *Job, from []byte) (body moveBody, err error) {
	system, err := f.cfg.View(ctx, entity.Management)
	if err != nil {
		return body, err
	}
	defer func() { err = errors.Join(err, system.Close()) }()
	view, err := job.View()
	if err != nil {
		return body, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	body.Next, err = visitKeys(ctx, view, from, moveScanLimit, tables.Blobs.Schema, func(app entity.AppID, k, value []byte) (bool, error) {
		id, b, err := tables.Decode(tables.Blobs.In(app), k, value)
		if err != nil {
			return true, err
		}
		if b.State != entity.BlobAttached || b.Chunks() == 0 {
			return true, nil
		}
		route, routed, err := tables.Routes.Get(system, app)
		if routed {
			name := objects.UniqueName(route.ID.String() + "/" + id.String())
			body.Pending = append(body.Pending, pendingMove{App: app, Blob: id, Size: b.Size, Object: name})
		}
		return len(body.Pending) < filesPerMoveStep, err
	})
	body.Scanned = body.Next == nil
	return body, err
}

// move uploads a file and replaces its chunks with the object. If the file has been deleted, it
// discards the object, which an earlier attempt may have uploaded. It is idempotent.
func (f *Files) move(ctx context.Context, job *Job, m *pendingMove) error {
	select {
	case f.moves <- struct{}{}:
		defer func() { <-f.moves }()
	case <-ctx.Done():
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, moveBaseTimeout+time.Duration(m.Size/minMoveRate)*time.Second) // #nosec G115 -- a file has at most 2^40 bytes
	defer cancel()

	var failure error
	b, movable, err := m.read(job)
	if err == nil && movable {
		failure = f.upload(ctx, job, m, b.Chunk)
		if failure == nil {
			return nil
		}
		b, movable, err = m.read(job) // The file may have been deleted during the upload.
	}
	switch {
	case errors.Is(err, command.ErrMoved):
		resident, readErr := job.residences()
		if readErr != nil {
			return readErr
		}
		if resident[m.App].State != entity.ResidenceGone {
			return err
		}
		// Only the application's new partition can check whether an earlier attempt succeeded.
		return f.writeTombstone(ctx, job, m.Object)
	case err != nil || movable:
		return errors.Join(failure, err)
	case b.Object == m.Object:
		return nil
	}
	return f.discard(ctx, job, m.Object)
}

func (f *Files) upload(ctx context.Context, job *Job, m *pendingMove, chunkSize uint64) error {
	// #nosec G115 -- a file has at most 2^40 bytes
	if err := f.cfg.Objects.Put(ctx, m.Object, &chunkReader{job: job, file: m, chunkSize: chunkSize}, int64(m.Size)); err != nil {
		return err
	}
	// The command must not follow a move, because it could race with the object's tombstone.
	if err := job.proposeIn(ctx, job.Partition, m.App, command.MoveBlob{Blob: m.Blob, Size: m.Size, Object: m.Object}); err != nil {
		return err
	}
	f.moved.Inc()
	f.movedBytes.Add(float64(m.Size))
	return nil
}

// read returns the current record of the file, and reports whether the file is still stored in
// chunks. The record is zero if the file has been deleted.
func (m *pendingMove) read(job *Job) (b entity.Blob, movable bool, err error) {
	view, err := activeView(job.host, job.Partition, m.App)
	if err != nil {
		return b, false, err
	}
	b, _, err = tables.Blobs.In(m.App).Get(view, m.Blob)
	return b, b.State == entity.BlobAttached && b.Object == "" && b.Size == m.Size, errors.Join(err, view.Close())
}

// chunkReader reads a file from its chunks. It opens a view for each read, so that a slow upload
// does not delay compaction.
type chunkReader struct {
	job       *Job
	file      *pendingMove
	chunkSize uint64
	offset    uint64
}

// Read implements io.Reader.
func (r *chunkReader) Read(p []byte) (int, error) {
	if r.offset >= r.file.Size {
		return 0, io.EOF
	}
	view, err := r.job.View()
	if err != nil {
		return 0, err
	}
	n, _, err := view.CopyChunk(p, r.file.App, r.file.Blob, uint32(r.offset/r.chunkSize), int(r.offset%r.chunkSize)) // #nosec G115 -- at most entity.MaxBlobChunks
	if err == nil && n == 0 && len(p) > 0 {
		err = fmt.Errorf("file %s has no data at offset %d", r.file.Blob, r.offset)
	}
	r.offset += uint64(n) // #nosec G115 -- n is not negative
	return n, errors.Join(err, view.Close())
}
