package tasks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// ObjectStore is the subset of the object store API that tasks use.
type ObjectStore interface {
	// Put stores an object atomically.
	Put(ctx context.Context, key string, body io.Reader, size int64) error
	// List returns, in key order, up to limit objects whose keys start with prefix and follow after.
	List(ctx context.Context, prefix, after string, limit int) ([]objects.Object, error)
	// Delete deletes an object. It returns nil if the object does not exist.
	Delete(ctx context.Context, key string) error
	// DeleteAll deletes objects whose keys start with prefix. It reports whether all such objects
	// have been deleted.
	DeleteAll(ctx context.Context, prefix string) (done bool, err error)
	// AbortUploads deletes the multipart uploads of the objects whose keys start with prefix.
	AbortUploads(ctx context.Context, prefix string) error
}

// FilesConfig describes the bucket for files, and the retention of its objects.
type FilesConfig struct {
	Objects    ObjectStore
	NewObjects bool      // whether new files are stored in Objects
	Cluster    entity.ID // ID of this cluster, which separates its tombstones from those of copies
	// Keep is the minimum time for which an object outlives its file. Zero deletes it immediately.
	Keep time.Duration
	// OldestBackup returns the start time of the cluster's oldest scheduled backup, or the zero
	// time if there is none yet. It is nil if backups are not scheduled.
	OldestBackup func(context.Context) (time.Time, error)
	// View opens a linearizable view of an application's partition.
	View    func(context.Context, entity.AppID) (*storage.View, error)
	Metrics prometheus.Registerer // may be nil
}

// Files manages the objects that hold the contents of files. It is safe for concurrent use.
//
// A backup contains only the names of objects, so an object must outlive its file. Instead of
// deleting it, a task writes a tombstone: an empty object named deleted/CLUSTER/PARTITION/DAY/NAME.
// NAME is the name of the object, APPLICATION/BLOB with an optional suffix, or only APPLICATION for
// all objects of a purged application. [ExpireObjects] deletes the object and the tombstone later.
type Files struct {
	cfg   FilesConfig
	moves chan struct{} // semaphore for the uploads of MoveFiles

	tombstones, expired, moved, movedBytes prometheus.Counter
}

// NewFiles returns a Files for the given bucket, and registers its metrics.
func NewFiles(cfg FilesConfig) *Files {
	return &Files{
		cfg: cfg, moves: make(chan struct{}, maxConcurrentMoves),

		tombstones: metrics.Counter(cfg.Metrics, "trellis_tombstones_written_total", "Total number of tombstones written for the objects of deleted files and purged applications."),
		expired:    metrics.Counter(cfg.Metrics, "trellis_tombstones_expired_total", "Total number of tombstones whose objects were deleted."),
		moved:      metrics.Counter(cfg.Metrics, "trellis_files_moved_total", "Total number of files moved from the cluster to the object store."),
		movedBytes: metrics.Counter(cfg.Metrics, "trellis_files_moved_bytes_total", "Total size of the files moved from the cluster to the object store, in bytes."),
	}
}

// usesTombstones reports whether a step must write a tombstone instead of deleting an object.
func (f *Files) usesTombstones(job *Job) bool {
	return job.Paused || f.cfg.Keep > 0
}

func (f *Files) tombstonePrefix(p entity.Partition) string {
	return fmt.Sprintf("deleted/%s/%d/", f.cfg.Cluster, p)
}

func (f *Files) writeTombstone(ctx context.Context, job *Job, name string) error {
	key := f.tombstonePrefix(job.Partition) + job.Now.UTC().Format(time.DateOnly) + "/" + name
	if err := f.cfg.Objects.Put(ctx, key, strings.NewReader(""), 0); err != nil {
		return fmt.Errorf("write tombstone %s: %w", key, err)
	}
	f.tombstones.Inc()
	return nil
}

// discard deletes an object that no file uses, or writes its tombstone.
func (f *Files) discard(ctx context.Context, job *Job, name string) error {
	if f.usesTombstones(job) {
		return f.writeTombstone(ctx, job, name)
	}
	if err := f.cfg.Objects.Delete(ctx, name); err != nil {
		return fmt.Errorf("delete object %s: %w", name, err)
	}
	return nil
}

const (
	tombstonesPerStep = 200
	maxSweepInterval  = 24 * time.Hour
	expireStepTimeout = 10 * time.Minute
)

// ExpireObjects returns the task kind that deletes the objects whose tombstones are older than both
// [FilesConfig.Keep] and the oldest scheduled backup. It runs in every partition, daily or at the
// interval Keep if that is shorter. The task body is the key of the last tombstone examined.
//
// Each sweep also examines the tombstones that have not expired, and deletes those whose object is
// in use. That happens when a node is rolled back to a copy of its data directory.
func ExpireObjects(f *Files) Kind {
	return Kind{Name: entity.TaskExpireObjects, Run: f.expire, Timeout: expireStepTimeout, EveryPartition: true, MaxDelay: maxSweepInterval}
}

func (f *Files) expire(ctx context.Context, job *Job) (Step, error) {
	job.Release()
	prefix := f.tombstonePrefix(job.Partition)
	listed, err := f.cfg.Objects.List(ctx, prefix, string(job.Task.Body), tombstonesPerStep)
	if err != nil {
		return Step{}, fmt.Errorf("list tombstones: %w", err)
	}
	cutoff, err := f.cutoff(ctx, job.Now, listed)
	if err != nil {
		return Step{}, err
	}
	step := job.Keep()
	for _, object := range listed {
		// The tombstones of applications belong to the system partition, and those of files do not.
		if t, ok := parseTombstone(object.Key, prefix); ok && t.blob.IsZero() == (job.Partition == entity.System) {
			expired := !object.Modified.IsZero() && object.Modified.Before(cutoff)
			more, err := f.examine(ctx, job.Partition, &t, expired, &step)
			if err != nil {
				return step, err
			}
			if more {
				return step, nil
			}
		}
		step.Body = []byte(object.Key)
	}
	if len(listed) == tombstonesPerStep {
		return step, nil
	}
	interval := maxSweepInterval
	if f.cfg.Keep > 0 {
		interval = min(max(f.cfg.Keep, time.Second), interval)
	}
	step.Body, step.NotBefore = nil, job.Now.Add(interval)
	step.Idle = len(job.Task.Body) == 0 && job.Task.Attempts == 0 && step.Done == job.Task.Done
	return step, nil
}

// cutoff returns the time before which a tombstone must have been written to be expired. It reads
// the backup store only if one of the listed tombstones is old enough.
func (f *Files) cutoff(ctx context.Context, now time.Time, listed []objects.Object) (time.Time, error) {
	cutoff := now.Add(-f.cfg.Keep)
	if f.cfg.OldestBackup == nil || !slices.ContainsFunc(listed, func(o objects.Object) bool { return o.Modified.Before(cutoff) }) {
		return cutoff, nil
	}
	// Without a backup, the result is the zero time and nothing expires. A store that is not mounted
	// is indistinguishable from an empty one.
	oldest, err := f.cfg.OldestBackup(ctx)
	if err != nil {
		return time.Time{}, fmt.Errorf("find the oldest backup: %w", err)
	}
	if oldest.Before(cutoff) {
		return oldest, nil
	}
	return cutoff, nil
}

// tombstone is the parsed key of a tombstone.
type tombstone struct {
	key  string
	name string    // name of the object, or the application's ID
	app  entity.ID // ID of the application
	blob entity.ID // zero if the tombstone applies to all objects of the application
}

// parseTombstone parses a key that starts with prefix. It returns false for an object that Trellis
// did not write.
func parseTombstone(key, prefix string) (t tombstone, ok bool) {
	day, name, _ := strings.Cut(strings.TrimPrefix(key, prefix), "/")
	if _, err := time.Parse(time.DateOnly, day); err != nil {
		return t, false
	}
	t.key, t.name = key, name
	app, file, isFile := strings.Cut(name, "/")
	if t.app, ok = entity.ParseID(app); !ok || !isFile {
		return t, ok
	}
	t.blob, ok = entity.ParseID(file[:min(len(file), len(app))]) // The two IDs have the same length.
	return t, ok && !t.blob.IsZero()
}

// examine deletes a tombstone that is obsolete or expired, and the objects of an expired one, which
// it counts in step. It reports whether objects remain for another step.
func (f *Files) examine(ctx context.Context, p entity.Partition, t *tombstone, expired bool, step *Step) (more bool, err error) {
	app, use, err := f.findApplication(ctx, t.app)
	if err == nil && use != unused && !t.blob.IsZero() {
		if app.Partition != p {
			return false, f.handOver(ctx, t, p, app.Partition)
		}
		use, err = f.usage(ctx, app.Number, t)
	}
	switch {
	case err != nil:
		return false, fmt.Errorf("check tombstone %s: %w", t.key, err)
	case use == inUse:
		return false, f.cfg.Objects.Delete(ctx, t.key)
	case use == beingDeleted || !expired:
		return false, nil
	}
	done := true
	if t.blob.IsZero() {
		done, err = f.cfg.Objects.DeleteAll(ctx, t.name+"/")
	} else {
		err = f.cfg.Objects.Delete(ctx, t.name)
	}
	if err == nil && done {
		err = f.cfg.Objects.Delete(ctx, t.key)
	}
	if err != nil {
		return false, fmt.Errorf("expire tombstone %s: %w", t.key, err)
	}
	if done {
		step.Done++
		f.expired.Inc()
	}
	return !done, nil
}

// handOver renames a tombstone of a moved application, because only the nodes of its new partition
// can check whether the object is in use. This restarts the tombstone's retention.
func (f *Files) handOver(ctx context.Context, t *tombstone, from, to entity.Partition) error {
	key := f.tombstonePrefix(to) + strings.TrimPrefix(t.key, f.tombstonePrefix(from))
	if err := f.cfg.Objects.Put(ctx, key, strings.NewReader(""), 0); err != nil {
		return fmt.Errorf("write tombstone %s: %w", key, err)
	}
	return f.cfg.Objects.Delete(ctx, t.key)
}

// objectUsage describes whether the cluster's records refer to the objects of a tombstone.
type objectUsage int

const (
	inUse        objectUsage = iota
	beingDeleted             // a record exists, but a task is going to remove it
	unused
)

// usage reads linearizably, because a lagging replica could miss a record or show a deleted one.
func (f *Files) usage(ctx context.Context, app entity.AppID, t *tombstone) (_ objectUsage, err error) {
	view, err := f.cfg.View(ctx, app)
	if err != nil {
		return inUse, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	b, exists, err := tables.Blobs.In(app).Get(view, t.blob)
	switch {
	case err != nil:
		return inUse, err
	case !exists || b.Object != t.name:
		return unused, nil
	case b.State == entity.BlobDeleting:
		return beingDeleted, nil
	}
	return inUse, nil
}

// findApplication returns the record of an application, and whether it is live, deleted or purged.
func (f *Files) findApplication(ctx context.Context, id entity.ID) (a command.Application, _ objectUsage, err error) {
	view, err := f.cfg.View(ctx, entity.Management)
	if err != nil {
		return a, inUse, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	for use, rules := range [...]command.Rules{inUse: command.Applications(), beingDeleted: command.DeletedApplications()} {
		collection, found, err := storage.ReadCollectionID(view, entity.Management, rules.Collection)
		if err != nil {
			return a, inUse, err
		}
		if !found {
			continue
		}
		record, found, err := storage.ReadEntityByID(view, entity.Management, collection, id)
		if err != nil {
			return a, inUse, err
		}
		if found {
			a, err = command.ApplicationOf(&record)
			return a, objectUsage(use), err
		}
	}
	return a, unused, nil
}
