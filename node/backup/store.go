package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/storage"
)

// Store stores files by name. A name is a relative path with slashes as separators. All methods are
// safe for concurrent use, and return when their context is canceled, even if the storage hangs. A
// canceled write may still take effect.
type Store interface {
	// Write atomically stores a new file of any size. It calls the provided function once to
	// produce the contents. If that function fails, nothing is stored.
	Write(ctx context.Context, name string, write func(io.Writer) error) error
	// Put atomically stores or replaces a file with a single request. The caller must not modify
	// data afterward.
	Put(ctx context.Context, name string, data []byte) error
	// Open returns a reader for length bytes of a file, starting at offset. A negative length reads
	// to the end. If the file does not exist, the error matches [fs.ErrNotExist].
	Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
	// List returns the sorted names that start with prefix. It does not descend into directories
	// below the prefix, but returns their names with a trailing slash.
	List(ctx context.Context, prefix string) ([]string, error)
	// Remove deletes a file or an empty directory. It returns nil if the name does not exist.
	Remove(ctx context.Context, name string) error
}

// readFile returns the contents of a file. It returns a Corrupt error if they exceed limit bytes.
func readFile(ctx context.Context, s Store, name string, limit int64) ([]byte, error) {
	r, err := s.Open(ctx, name, 0, -1)
	if err != nil {
		return nil, err
	}
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err = errors.Join(err, r.Close()); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if int64(len(data)) > limit {
		return nil, fault.New(fault.Corrupt, "%s exceeds %d bytes", name, limit)
	}
	return data, nil
}

// PartialSuffix is appended to the name of a file while the file is being written.
const PartialSuffix = ".partial"

// WriteFile creates a file at path with the output of the write function. The file appears at path
// only after it is complete and synced to disk, and only its owner can read it. WriteFile returns
// an error if the file already exists.
func WriteFile(path string, write func(io.Writer) error) error {
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		return errors.Join(fmt.Errorf("write %s: file already exists", path), err)
	}
	partial := path + PartialSuffix
	// Do not reuse a partial file from an earlier attempt, because its permissions may allow other
	// users to read it.
	if err := os.Remove(partial); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("write %s: %w", path, err)
	}
	f, err := os.OpenFile(partial, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) // #nosec G304 -- the operator chooses the path
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	err = write(f)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(partial))
	}
	if err := os.Rename(partial, path); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return storage.SyncDir(filepath.Dir(path))
}

// Bucket is a [Store] backed by an object store bucket.
type Bucket struct {
	Client *objects.Bucket
	Prefix string // optional prefix for all object keys, such as "nightly/"
}

// initialPartSize is the initial part size of a multipart upload, in bytes. The size doubles after
// every partsPerSize parts, so that small backups use small buffers and large backups need few
// parts.
const (
	initialPartSize = 8 << 20
	partsPerSize    = 1000
)

// Write implements [Store].
func (b Bucket) Write(ctx context.Context, name string, write func(io.Writer) error) error {
	key := b.Prefix + name
	upload, err := b.Client.StartUpload(ctx, key)
	if err != nil {
		return err
	}
	w := &partWriter{ctx: ctx, client: b.Client, key: key, upload: upload}
	if err = write(w); err == nil {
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
	part        bytes.Buffer
	done        []objects.Part
}

// Write implements io.Writer.
func (p *partWriter) Write(b []byte) (n int, err error) {
	for len(b) > 0 {
		remaining := initialPartSize<<(len(p.done)/partsPerSize) - p.part.Len()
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
