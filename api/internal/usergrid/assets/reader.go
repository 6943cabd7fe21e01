package assets

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Open returns a reader for size bytes of a blob, starting at offset. The range must be within the
// blob. The reader does not hold a storage snapshot between reads, so a read fails if the blob has
// been deleted in the meantime. If the blob is moved to the object store, the reader continues
// from the object. The reader is not safe for concurrent use.
func (s *Store) Open(ctx context.Context, app entity.AppID, id entity.ID, b *entity.Blob, offset, size int64) (io.ReadCloser, error) {
	s.served.Inc()
	return s.open(ctx, app, id, b, offset, size)
}

// open is like [Store.Open], but does not count a download.
func (s *Store) open(ctx context.Context, app entity.AppID, id entity.ID, b *entity.Blob, offset, size int64) (io.ReadCloser, error) {
	if b.Object == "" {
		return &reader{store: s, ctx: ctx, app: app, id: id, chunk: int64(b.Chunk), at: offset, end: offset + size}, nil // #nosec G115 -- at most entity.MaxBlobChunk
	}
	return s.openObject(ctx, b.Object, offset, size)
}

func (s *Store) openObject(ctx context.Context, name string, offset, size int64) (io.ReadCloser, error) {
	if s.objects == nil {
		return nil, fault.New(fault.NotImplemented, "file is stored in an object store, but no object store is configured")
	}
	body, err := s.objects.Get(ctx, name, offset, size)
	if fault.Is(err, fault.EntityNotFound) {
		s.missing.Inc()
	}
	if err != nil {
		return nil, fmt.Errorf("get object %s: %w", name, err)
	}
	return &meteredReader{store: s, ReadCloser: body, left: size}, nil
}

// reader reads a blob that is stored in the cluster, one chunk at a time.
type reader struct {
	store   *Store
	ctx     context.Context
	app     entity.AppID
	id      entity.ID
	chunk   int64
	at, end int64
	object  io.ReadCloser // remainder of the range, once the blob has been moved to the object store
}

// Read implements io.Reader. A single call never reads past the end of the current chunk.
func (r *reader) Read(p []byte) (n int, err error) {
	if r.object != nil {
		return r.object.Read(p)
	}
	if r.at == r.end {
		return 0, io.EOF
	}
	if left := r.end - r.at; int64(len(p)) > left {
		p = p[:left]
	}
	n, movedTo, err := r.read(p)
	if err == nil && movedTo != "" {
		if r.object, err = r.store.openObject(r.ctx, movedTo, r.at, r.end-r.at); err == nil {
			return r.object.Read(p)
		}
	}
	if err != nil {
		r.store.failed.Inc()
		return 0, err
	}
	r.at += int64(n)
	r.store.downloadedBytes.Add(float64(n))
	return n, nil
}

// read copies from the current chunk. If the blob has been moved to the object store, it returns
// the name of the object instead.
func (r *reader) read(p []byte) (n int, movedTo string, err error) {
	view, _, err := r.store.cluster.StaleView(r.ctx, r.app)
	if err != nil {
		return 0, "", err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	n, _, err = view.CopyChunk(p, r.app, r.id, uint32(r.at/r.chunk), int(r.at%r.chunk)) // #nosec G115 -- at most entity.MaxBlobChunks
	if err != nil {
		return n, "", err
	}
	if n > 0 || len(p) == 0 {
		return n, "", nil
	}
	b, _, err := tables.Blobs.In(r.app).Get(view, r.id)
	if err != nil {
		return 0, b.Object, err
	}
	if b.Object == "" {
		return 0, b.Object, fault.New(fault.EntityNotFound, "file %s was replaced or deleted during the download", r.id)
	}
	return 0, b.Object, nil
}

// Close implements io.Closer.
func (r *reader) Close() error {
	if r.object == nil {
		return nil
	}
	return r.object.Close()
}

// meteredReader reads from the object store, updates the download metrics and detects truncated
// objects.
type meteredReader struct {
	io.ReadCloser

	store *Store
	left  int64
}

// Read implements io.Reader.
func (c *meteredReader) Read(p []byte) (int, error) {
	n, err := c.ReadCloser.Read(p)
	c.left -= int64(n)
	c.store.downloadedBytes.Add(float64(n))
	if err != nil && c.left > 0 {
		c.store.failed.Inc()
		if errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
	}
	return n, err
}
