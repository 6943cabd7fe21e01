package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
)

// Bucket is a [Store] backed by an object store bucket.
type Bucket struct {
	Client *objects.Bucket
	Prefix string // optional prefix for all object keys, such as "nightly/"
}

const (
	minPartMiB = 8
	maxPartMiB = 5 << 10 // the limit of S3
	// sizeMargin is the factor by which a file may exceed its expected size.
	sizeMargin = 4
)

// partSize returns the size of every part of a file except the last, in bytes. The size is fixed
// before the upload, because Cloudflare R2 requires equal parts. It is as small as the limit on the
// number of parts allows, because one part is buffered in memory.
func partSize(expectedBytes int64) int64 {
	const expectedParts = objects.MaxParts / sizeMargin
	mib := (expectedBytes/expectedParts)>>20 + 1
	return min(max(mib, minPartMiB), maxPartMiB) << 20
}

// Write implements [Store].
func (b Bucket) Write(ctx context.Context, name string, expectedBytes int64, write func(io.Writer) error) error {
	key := b.Prefix + name
	upload, err := b.Client.StartUpload(ctx, key)
	if err != nil {
		return err
	}
	w := &partWriter{ctx: ctx, client: b.Client, key: key, upload: upload, size: partSize(expectedBytes)}
	if w.size > minPartMiB<<20 {
		w.part.Grow(int(w.size)) // Growing on demand could allocate twice as much.
	}
	err = write(w)
	if err == nil {
		err = w.send() // Upload the final part, which may be smaller than the part size.
	}
	if err == nil {
		return b.Client.CompleteUpload(ctx, key, upload, w.done)
	}
	// Abort the upload, because the object store charges for orphaned parts.
	cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), abortTimeout)
	defer cancel()
	return errors.Join(err, b.Client.AbortUpload(cleanup, key, upload))
}

// abortTimeout limits the time for aborting an upload, so that an unresponsive object store cannot
// block a shutdown.
const abortTimeout = 3 * time.Second

// partWriter buffers written data and uploads it as the parts of a multipart upload.
type partWriter struct {
	ctx         context.Context
	client      *objects.Bucket
	key, upload string
	size        int64 // size of a full part, in bytes
	part        bytes.Buffer
	done        []objects.Part
}

// Write implements io.Writer.
func (p *partWriter) Write(b []byte) (n int, err error) {
	for len(b) > 0 {
		remaining := int(p.size) - p.part.Len()
		k, _ := p.part.Write(b[:min(len(b), remaining)]) // bytes.Buffer.Write never returns an error.
		n, b = n+k, b[k:]
		if k == remaining {
			if err := p.send(); err != nil {
				return n, err
			}
		}
	}
	return n, nil
}

func (p *partWriter) send() error {
	if p.part.Len() == 0 && len(p.done) > 0 {
		return nil
	}
	if len(p.done) == objects.MaxParts {
		return fmt.Errorf("object %q is larger than expected, and exceeds %d parts of %d bytes", p.key, objects.MaxParts, p.size)
	}
	part, err := p.client.PutPart(p.ctx, p.key, p.upload, len(p.done)+1, bytes.NewReader(p.part.Bytes()), int64(p.part.Len()))
	p.done = append(p.done, part)
	p.part.Reset()
	return err
}

// Put implements [Store].
func (b Bucket) Put(ctx context.Context, name string, data []byte) error {
	return b.Client.PutBytes(ctx, b.Prefix+name, data)
}

// Open implements [Store].
func (b Bucket) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	r, err := b.Client.Get(ctx, b.Prefix+name, offset, length)
	if fault.Is(err, fault.EntityNotFound) {
		return nil, &fs.PathError{Op: "open", Path: b.Prefix + name, Err: fs.ErrNotExist}
	}
	return r, err
}

// List implements [Store].
func (b Bucket) List(ctx context.Context, prefix string) ([]string, error) {
	names, err := b.Client.ListLevel(ctx, b.Prefix+prefix)
	if err != nil {
		return nil, err
	}
	for i, key := range names {
		names[i] = strings.TrimPrefix(key, b.Prefix)
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// Remove implements [Store].
func (b Bucket) Remove(ctx context.Context, name string) error {
	return b.Client.Delete(ctx, b.Prefix+name)
}
