package assets

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Cluster is the subset of a node's methods that [Store] uses.
type Cluster interface {
	cluster.Node
	// DiskFull reports whether the node's disk is too full to accept writes.
	DiskFull() bool
	// StaleView opens a view on the local replica.
	StaleView(ctx context.Context, app entity.AppID) (*storage.View, time.Duration, error)
}

// Objects stores and retrieves objects in an object store bucket.
type Objects interface {
	// Put stores an object atomically.
	Put(ctx context.Context, key string, body io.Reader, size int64) error
	// Get returns a reader for size bytes of an object, starting at offset.
	Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error)
	// PresignGet returns a URL of an object that needs no credentials during the given lifetime. The
	// signature covers params.
	PresignGet(ctx context.Context, key string, lifetime time.Duration, params url.Values) (string, error)
}

const (
	// chunkBytes is the default size of the chunks in which a file is stored. Each chunk is stored
	// by one command and sent to a client in one write. Larger chunks would use more memory,
	// because every storage layer buffers several of them. At this size, 16 chunks and their
	// overhead fit in one Raft log entry.
	chunkBytes = 63 << 10
	// maxInlineBytes is the maximum size of a file that is embedded in the command that attaches it
	// to an entity.
	maxInlineBytes = 256 << 10
	// maxInFlightChunks is the maximum number of chunks of one file that are proposed concurrently.
	maxInFlightChunks = 10
	// chunkCopies is the number of copies of a chunk in its buffer, its command, the log, the messages
	// to the followers and the state machine.
	chunkCopies = 8
	// maxMemoryWait limits the time for which a file waits in the spool for the memory to store it.
	maxMemoryWait = 10 * time.Minute
	// minUnattachedTTL and maxUnattachedTTL bound the time after which a stored blob is deleted if
	// it has not been attached to an entity. The minimum covers objectBaseTimeout, the command that
	// attaches the blob, and clock skew between nodes.
	minUnattachedTTL = 3 * time.Minute
	maxUnattachedTTL = time.Hour
	// proposeRetryTimeout is the maximum time spent retrying a chunk while the proposal queue is
	// full.
	proposeRetryTimeout = 15 * time.Second
	// minObjectRate is the minimum upload rate to the object store, in bytes per second. An upload
	// times out after objectBaseTimeout plus the transfer time at this rate.
	minObjectRate     = 64 << 10
	objectBaseTimeout = time.Minute
)

// Store saves and reads the contents of files, in the cluster or in an object store. It is safe for
// concurrent use.
type Store struct {
	cluster Cluster
	spool   *Spool
	objects Objects // nil if no object store is configured
	remote  bool    // true if new files are written to the object store

	uploadedBytes, downloadedBytes, failed prometheus.Counter
	served, stored, missing                prometheus.Counter
	storing                                prometheus.Gauge
}

// New returns a Store that keeps files in the cluster. It registers its metrics with reg, which may
// be nil.
func New(cluster Cluster, spool *Spool, reg prometheus.Registerer) *Store {
	metrics.GaugeFunc(reg, "trellis_uploads_spooled_bytes", "Bytes of uploads that are being received or waiting to be stored. Near the --uploads-mb limit, further uploads are rejected with status 503.", spool.Used)
	spool.capacity.Export(reg, "upload_spool_bytes")
	return &Store{
		cluster: cluster, spool: spool,

		storing:         metrics.Gauge(reg, "trellis_uploads_storing", "Number of uploads being stored. Further uploads may be waiting for memory."),
		stored:          metrics.Counter(reg, "trellis_uploads_stored_total", "Total number of uploads stored."),
		uploadedBytes:   metrics.Counter(reg, "trellis_uploads_bytes_total", "Total size of stored uploads, in bytes."),
		served:          metrics.Counter(reg, "trellis_downloads_total", "Total number of downloads started."),
		missing:         metrics.Counter(reg, "trellis_objects_missing_total", "Total number of downloads and exports of a file whose object does not exist in the object store."),
		downloadedBytes: metrics.Counter(reg, "trellis_downloads_bytes_total", "Total bytes read for downloads."),
		failed:          metrics.Counter(reg, "trellis_downloads_failed_total", "Total number of downloads that failed because the file was replaced or deleted during the download, or because its store was unavailable."),
	}
}

// WithObjects configures an object store from which existing files can be read, and returns s. If
// remote is true, new files are also written to that store.
func (s *Store) WithObjects(bucket Objects, remote bool) *Store {
	s.objects = bucket
	s.remote = remote && bucket != nil
	return s
}

// Spool returns the spool for uploads.
func (s *Store) Spool() *Spool { return s.spool }

// uploadTTL returns the time after which the blob of an unfinished upload is deleted. It is short,
// because the blob counts against the application's quota, and a node cannot drop the blob if it
// crashes, loses its quorum or has no disk space even for deletes.
func uploadTTL(size int64) time.Duration {
	return min(minUnattachedTTL+time.Duration(size/minObjectRate)*time.Second, maxUnattachedTTL)
}

// Put stores a file for an application and returns the command that attaches it to an entity. The
// caller must fill in the target entity and propose the command. Until the command is applied, the
// blob is unattached and [Store.Drop] can remove it. If the command fails, the caller must call
// [Store.DropIfFailed]. The object argument is the application's key prefix in the object store.
// The unattached blob counts against the quota of user, unless that is zero.
func (s *Store) Put(ctx context.Context, b *fairshare.ResourceBudget, app entity.AppID, object string, user entity.ID, f *File) (command.AttachBlob, error) {
	op := command.AttachBlob{Blob: entity.NewID()}
	blob := newBlob{id: op.Blob, size: f.Size, user: user, ttl: uploadTTL(f.Size)}
	done, err := s.start(ctx, b, f.Size)
	if err != nil {
		return op, err
	}
	defer done()
	switch {
	case !s.remote && f.Size <= maxInlineBytes:
		op.Whole = true
		op.Data = make([]byte, f.Size)
		if _, err = f.ReadAt(op.Data, 0); errors.Is(err, io.EOF) {
			err = nil
		}
	case s.remote:
		blob.object = object + "/" + op.Blob.String()
		err = s.putObject(ctx, app, blob, io.NewSectionReader(f, 0, f.Size))
		if err != nil && fault.ClientError(err) == nil {
			s.Drop(context.WithoutCancel(ctx), app, &op)
		}
	default:
		err = s.putChunks(ctx, app, blob, f)
	}
	if err != nil {
		return op, fmt.Errorf("store file of %d bytes: %w", f.Size, err)
	}
	s.uploadedBytes.Add(float64(f.Size))
	s.stored.Inc()
	return op, nil
}

// start waits for the memory to store a file of the given size. The caller must call done when it
// has stored the file.
func (s *Store) start(ctx context.Context, b *fairshare.ResourceBudget, size int64) (done func(), err error) {
	memory := chunkCopies * min(size, maxInFlightChunks*ChunkSize(size))
	if s.remote {
		memory = min(size, objects.PutPartSize(size))
	}
	return s.charge(ctx, b, memory)
}

// StartPart waits for the memory to store size bytes of a resumable upload, in the object store or
// with one command. The caller must call done when it has stored them.
func (s *Store) StartPart(ctx context.Context, b *fairshare.ResourceBudget, size int64, remote bool) (done func(), err error) {
	if remote {
		return s.charge(ctx, b, min(size, objects.PutPartSize(size)))
	}
	return s.charge(ctx, b, chunkCopies*size)
}

func (s *Store) charge(ctx context.Context, b *fairshare.ResourceBudget, memory int64) (done func(), err error) {
	waitCtx, cancel := context.WithTimeout(ctx, maxMemoryWait)
	defer cancel()
	charged := min(int(memory), b.Limit()/2)
	err = b.Charge(waitCtx, charged)
	switch {
	case err == nil:
		s.storing.Inc()
		return func() { s.storing.Dec(); b.Release(charged) }, nil
	case ctx.Err() != nil:
		return nil, fault.Wrap(context.Cause(ctx), fault.Stopping, "node is shutting down")
	}
	return nil, err
}

// CheckSpace checks whether an upload can be accepted, before its body is read. It returns a
// DiskFull error if the node's disk is nearly full.
func (s *Store) CheckSpace() error {
	if s.cluster.DiskFull() {
		return fault.New(fault.DiskFull, "disk is nearly full; uploads are rejected until space is freed")
	}
	return nil
}

// Remote reports whether new files are written to an object store.
func (s *Store) Remote() bool { return s.remote }

// FileBytes returns the maximum size of a file attached to an entity, in bytes.
func (s *Store) FileBytes() int64 { return s.spool.FileBytes() }

// PutObject writes a blob to the object store under the given ID, so that it can later be attached
// to an entity. The object argument is the application's key prefix in the object store. A cleanup
// task deletes the blob if it is never attached. It is safe to repeat the call with the same
// content.
func (s *Store) PutObject(ctx context.Context, b *fairshare.ResourceBudget, app entity.AppID, object string, id entity.ID, body io.Reader, size int64) error {
	done, err := s.start(ctx, b, size)
	if err != nil {
		return err
	}
	defer done()
	key := objects.UniqueName(object + "/" + id.String()) // A deleted file may have had the same ID.
	// The blob expires late, because a repeated import reuses it.
	err = s.putObject(ctx, app, newBlob{id: id, size: size, object: key, ttl: maxUnattachedTTL}, body)
	if err != nil {
		return fmt.Errorf("store file of %d bytes: %w", size, err)
	}
	s.uploadedBytes.Add(float64(size))
	s.stored.Inc()
	return nil
}

// Drop removes an unattached blob without waiting for the cleanup task. It never removes a blob
// that is attached to an entity.
func (s *Store) Drop(ctx context.Context, app entity.AppID, op *command.AttachBlob) {
	// If a proposal fails, the cleanup task removes the blob later.
	switch {
	case op.Whole: // A small file is embedded in op and has not been stored yet.
	case s.remote: // Only the cleanup task deletes objects, but the reserved quota can be released.
		_ = s.propose(ctx, app, command.MarkBlobForDeletion{Blob: op.Blob})
	default:
		_ = s.propose(ctx, app, command.DropBlob{Blob: op.Blob})
	}
}

// DropIfFailed drops the blob of op if err shows that the command that attaches it had no effect.
// It does so even if ctx is canceled. If the command may still be applied, the blob is left to the
// cleanup task. Dropping it could cause a rejection, which a retry with the same idempotency key
// would then receive.
func (s *Store) DropIfFailed(ctx context.Context, app entity.AppID, op *command.AttachBlob, err error) {
	if HadNoEffect(err) {
		s.Drop(context.WithoutCancel(ctx), app, op)
	}
}

// HadNoEffect reports whether the error of a proposal shows that its command will never be applied.
func HadNoEffect(err error) bool {
	switch fault.CodeOf(err) {
	case "", fault.NoQuorum, fault.Timeout, fault.Uncaught:
		return false
	}
	return true
}

// propose proposes a command of the server; see [RetryWhileOverloaded].
func (s *Store) propose(ctx context.Context, app entity.AppID, op command.Op) error {
	return s.run(ctx, command.Command{App: app, Op: op})
}

func (s *Store) run(ctx context.Context, cmd command.Command) error {
	return RetryWhileOverloaded(ctx, func() error {
		_, err := cluster.Run(ctx, s.cluster, command.Unrestricted(), cmd)
		return err
	})
}

// RetryWhileOverloaded calls propose, and retries with backoff while the proposal queue is full.
// Waiting is safe for an upload that is spooled to disk. If a disk is full, it fails immediately.
func RetryWhileOverloaded(ctx context.Context, propose func() error) error {
	for start, n := time.Now(), 0; ; n++ {
		err := propose()
		if !fault.Is(err, fault.Overloaded) || time.Since(start) > proposeRetryTimeout {
			return err
		}
		if !backoff.Sleep(ctx, backoff.Delay(10*time.Millisecond, time.Second, n)) {
			return err
		}
	}
}

// newBlob describes a blob that is about to be stored.
type newBlob struct {
	id     entity.ID
	size   int64
	object string        // key in the object store; empty if the blob is stored in chunks
	user   entity.ID     // user against whose quota the unattached blob counts; may be zero
	ttl    time.Duration // time after which the blob is deleted unless it has been attached
}

func (s *Store) beginBlob(ctx context.Context, app entity.AppID, b newBlob) error {
	cmd := command.Command{App: app, Op: command.BeginBlob{
		Blob: b.id, Size: uint64(b.size), Chunk: uint64(ChunkSize(b.size)), Object: b.object, Expires: time.Now().Add(b.ttl).UnixMilli(),
	}}
	if !b.user.IsZero() {
		cmd.OnBehalfOf = command.Actor{Kind: command.ActorUser, User: b.user}
	}
	return s.run(ctx, cmd)
}

// ChunkSize returns the chunk size for a file of the given size. This is chunkBytes, unless the
// file would then have more than entity.MaxBlobChunks chunks.
func ChunkSize(size int64) int64 { return max(chunkBytes, (size-1)/entity.MaxBlobChunks+1) }

// putChunks stores a file in the cluster, several chunks at a time.
func (s *Store) putChunks(ctx context.Context, app entity.AppID, blob newBlob, f *File) error {
	if err := s.beginBlob(ctx, app, blob); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	chunk := ChunkSize(f.Size)
	count := (f.Size-1)/chunk + 1
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(maxInFlightChunks, count) {
		workers.Go(func() {
			buf := make([]byte, chunk)
			for n := next.Add(1) - 1; n < count && ctx.Err() == nil; n = next.Add(1) - 1 {
				if err := panics.Catch(slog.Default(), "upload", func() error { return s.putChunk(ctx, app, blob.id, f, n, buf) }); err != nil {
					cancel(err)
				}
			}
		})
	}
	workers.Wait()
	err := context.Cause(ctx)
	if err != nil {
		s.Drop(context.WithoutCancel(ctx), app, &command.AttachBlob{Blob: blob.id})
	}
	return err
}

func (s *Store) putChunk(ctx context.Context, app entity.AppID, blob entity.ID, f *File, n int64, buf []byte) error {
	chunk := int64(len(buf))
	size := min(chunk, f.Size-n*chunk)
	if _, err := f.ReadAt(buf[:size], n*chunk); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read spooled file: %w", err)
	}
	return s.propose(ctx, app, command.PutChunk{Blob: blob, Number: uint32(n), Data: buf[:size]}) // #nosec G115 -- bounded by the size of a file
}

// putObject writes a blob to the object store. It first records the object's key in the cluster, so
// that a cleanup task can delete the object later. If an earlier attempt has recorded a key, it
// uses that key instead.
func (s *Store) putObject(ctx context.Context, app entity.AppID, blob newBlob, body io.Reader) error {
	key, size := blob.object, blob.size
	err := s.beginBlob(ctx, app, blob)
	if fault.Is(err, fault.Conflict) {
		err = cluster.Read(ctx, s.cluster, app, func(v *storage.View) error {
			b, _, err := tables.Blobs.In(app).Get(v, blob.id)
			key = b.Object
			if err != nil {
				return err
			}
			if b.State != entity.BlobOpen || key == "" {
				return fault.New(fault.Conflict, "file %s is attached to an entity or is being deleted", blob.id)
			}
			if b.Size != uint64(size) { // #nosec G115 -- not negative
				// The quota counts the recorded size.
				return fault.New(fault.Conflict, "file %s was started with %d bytes (got %d)", blob.id, b.Size, size)
			}
			return nil
		})
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, ObjectTimeout(size))
	defer cancel()
	if err := s.objects.Put(ctx, key, body, size); err != nil {
		return fmt.Errorf("put object %s: %w", key, err)
	}
	return nil
}

// ObjectTimeout returns the timeout for sending size bytes to the object store.
func ObjectTimeout(size int64) time.Duration {
	return objectBaseTimeout + time.Duration(size/minObjectRate)*time.Second
}
