package server

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
)

// bucketLogInterval is the minimum time between two log entries for failures of the object store.
const bucketLogInterval = 10 * time.Second

// guardedBucket is the bucket for files as all parts of a server use it. It logs the failures of
// transfers, whose clients get no details. It is safe for concurrent use.
//
// A restored cluster shares the bucket with its original. While the cluster is paused, it can add
// objects, but can replace or delete only those whose names contain its own ID.
type guardedBucket struct {
	Objects

	cluster string // ID of this cluster
	paused  func() bool
	log     *slog.Logger
	logged  atomic.Int64 // time of the last log entry, in Unix milliseconds
}

func (s *Server) guardBucket(bucket Objects) Objects {
	return &guardedBucket{
		Objects: bucket, cluster: s.Node.Cluster().ID.String(), paused: s.Node.Paused, log: s.cfg.Log.With("part", "files"),
	}
}

// isProtected reports whether the objects that start with prefix may belong to a running original.
func (b *guardedBucket) isProtected(prefix string) bool {
	return b.paused() && !strings.Contains(prefix, b.cluster)
}

func errProtected(key string) error {
	return fault.New(fault.Conflict, `object %s may belong to the original cluster, and cannot be changed while this one is paused; see "trellis cluster resume"`, key)
}

// observe logs a failure of the object store, and returns err.
func (b *guardedBucket) observe(err error) error {
	if err == nil || fault.Is(err, fault.EntityNotFound) || errors.Is(err, context.Canceled) {
		return err
	}
	now := time.Now().UnixMilli()
	last := b.logged.Load()
	if now-last >= bucketLogInterval.Milliseconds() && b.logged.CompareAndSwap(last, now) {
		b.log.Warn("request to the object store failed", "error", err)
	}
	return err
}

// Get implements [Objects].
func (b *guardedBucket) Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error) {
	body, err := b.Objects.Get(ctx, key, offset, size)
	return body, b.observe(err)
}

// Put implements [Objects].
func (b *guardedBucket) Put(ctx context.Context, key string, body io.Reader, size int64) error {
	if b.isProtected(key) {
		_, err := b.Stat(ctx, key)
		if err == nil {
			return errProtected(key)
		}
		if !fault.Is(err, fault.EntityNotFound) {
			return b.observe(err)
		}
	}
	return b.observe(b.Objects.Put(ctx, key, body, size))
}

// StartUpload implements [Objects].
func (b *guardedBucket) StartUpload(ctx context.Context, key string) (string, error) {
	if b.isProtected(key) {
		return "", errProtected(key)
	}
	upload, err := b.Objects.StartUpload(ctx, key)
	return upload, b.observe(err)
}

// PutPart implements [Objects].
func (b *guardedBucket) PutPart(ctx context.Context, key, upload string, number int, r io.ReaderAt, size int64) (objects.Part, error) {
	if b.isProtected(key) {
		return objects.Part{}, errProtected(key)
	}
	part, err := b.Objects.PutPart(ctx, key, upload, number, r, size)
	return part, b.observe(err)
}

// CompleteUpload implements [Objects].
func (b *guardedBucket) CompleteUpload(ctx context.Context, key, upload string, parts []objects.Part) error {
	if b.isProtected(key) {
		return errProtected(key)
	}
	return b.observe(b.Objects.CompleteUpload(ctx, key, upload, parts))
}

// AbortUploads implements [Objects].
func (b *guardedBucket) AbortUploads(ctx context.Context, prefix string) error {
	if b.isProtected(prefix) {
		return errProtected(prefix)
	}
	return b.Objects.AbortUploads(ctx, prefix)
}

// Delete implements [Objects].
func (b *guardedBucket) Delete(ctx context.Context, key string) error {
	if b.isProtected(key) {
		return errProtected(key)
	}
	return b.Objects.Delete(ctx, key)
}

// DeleteAll implements [Objects].
func (b *guardedBucket) DeleteAll(ctx context.Context, prefix string) (done bool, err error) {
	if b.isProtected(prefix) {
		return false, errProtected(prefix)
	}
	return b.Objects.DeleteAll(ctx, prefix)
}
