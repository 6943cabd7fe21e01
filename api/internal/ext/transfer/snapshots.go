package transfer

import (
	"context"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// snapshotIdleTime is the time after which an unused snapshot is closed. A node is not notified
// when its export continues on another node.
const snapshotIdleTime = 5 * time.Minute

// snapshot is the state of a job that exists only on its node. All steps of an export, and of the
// conversion of a workbook, read from its view.
type snapshot struct {
	id     entity.ID // identifies the view in the task's body
	app    entity.AppID
	view   *storage.View
	expiry *time.Timer // runs while the snapshot is in [snapshots]

	budget     *fairshare.ResourceBudget // memory of the conversion, or nil
	conversion *conversion
	writer     *rows.Writer // writer of an exported workbook, which cannot be resumed from the task
	steps      uint64       // number of steps in which the writer has been used
}

func (s *snapshot) close() {
	_ = s.view.Close() // The reads have already reported any error.
	if s.budget != nil {
		s.budget.Close()
	}
}

// snapshots keeps the snapshots of jobs between their steps. The zero value is ready to use,
// and is safe for concurrent use.
type snapshots struct {
	mu struct {
		sync.Mutex
		byJob    map[entity.ID]*snapshot
		isClosed bool
	}
}

// take removes and returns the snapshot of a job, or returns nil. The caller must close the
// snapshot or pass it to keep.
func (all *snapshots) take(job entity.ID) *snapshot {
	all.mu.Lock()
	defer all.mu.Unlock()
	s := all.mu.byJob[job]
	if s != nil {
		s.expiry.Stop()
		delete(all.mu.byJob, job)
	}
	return s
}

// keep stores the snapshot of a job for its next step.
func (all *snapshots) keep(job entity.ID, s *snapshot) {
	all.mu.Lock()
	defer all.mu.Unlock()
	// A step of an earlier leadership term can overlap the current one.
	if all.mu.isClosed || all.mu.byJob[job] != nil {
		s.close()
		return
	}
	if all.mu.byJob == nil {
		all.mu.byJob = map[entity.ID]*snapshot{}
	}
	all.mu.byJob[job] = s
	s.expiry = time.AfterFunc(snapshotIdleTime, func() { all.drop(job) })
}

// drop closes the snapshot of a job, unless a step is using it.
func (all *snapshots) drop(job entity.ID) {
	if s := all.take(job); s != nil {
		s.close()
	}
}

// dropCanceled closes the snapshots of an application's jobs that have no task in v. This limits an
// application to as many snapshots as it can have jobs with files.
func (all *snapshots) dropCanceled(v *storage.View, app entity.AppID) error {
	for _, job := range all.jobsOf(app) {
		isRunning, err := tables.Tasks.Has(v, job)
		if err != nil {
			return err
		}
		if !isRunning {
			all.drop(job)
		}
	}
	return nil
}

func (all *snapshots) jobsOf(app entity.AppID) (jobs []entity.ID) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for job, s := range all.mu.byJob {
		if s.app == app {
			jobs = append(jobs, job)
		}
	}
	return jobs
}

// Close releases the snapshots of the running export jobs, which start again on the next leader.
func (h *Handlers) Close(context.Context) {
	all := &h.snapshots
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, s := range all.mu.byJob {
		s.expiry.Stop()
		s.close()
	}
	all.mu.byJob = nil
	all.mu.isClosed = true
}

// snapshotOf returns the snapshot with the given ID from which a job reads. If this node does not
// have it, snapshotOf opens one with a new ID. The caller must close the snapshot or keep it.
func (h *Handlers) snapshotOf(ctx context.Context, file *storedFile, id entity.ID) (*snapshot, error) {
	s := h.snapshots.take(file.id)
	if s != nil && s.id == id {
		return s, nil
	}
	if s != nil {
		s.close()
	}
	if err := h.snapshots.dropCanceled(file.view, file.app); err != nil {
		return nil, err
	}
	view, err := h.cluster.LongView(ctx, file.app)
	if err != nil {
		return nil, err
	}
	return &snapshot{id: entity.NewID(), app: file.app, view: view}, nil
}
