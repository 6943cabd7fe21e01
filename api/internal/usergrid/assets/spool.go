package assets

import (
	"context"
	"crypto/md5" // #nosec G501 -- checksum and ETag for clients, not a secret
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/setting"
)

// MinFileBytes is the smallest allowed value of the file size limit, in bytes.
const MinFileBytes = 5 << 20

// maxDiscardBytes is the maximum number of bytes that are read and discarded past the file size
// limit in order to determine the size of an oversized file.
const maxDiscardBytes = 1 << 30

// SpoolConfig configures the directory and size limits of a [Spool]. Start from
// [DefaultSpoolConfig].
type SpoolConfig struct {
	Dir       string // directory used only by the spool; OpenSpool deletes its contents
	FileBytes int64  `key:"max-asset-mb" unit:"MiB" default:"50" range:"5,262144" help:"maximum size of a file uploaded to an entity, in MiB; larger files are discarded"`
	// AllBytes must be at least twice FileBytes, because one client may use only half of it.
	AllBytes int64 `key:"uploads-mb" unit:"MiB" default:"2048" help:"maximum disk space for uploads in progress, in MiB; a single client can use at most half of it"`
}

// DefaultSpoolConfig returns the default configuration for a spool in dir.
func DefaultSpoolConfig(dir string) SpoolConfig {
	return setting.WithDefaults(SpoolConfig{Dir: dir})
}

// Spool keeps uploaded files on disk until they are stored. It is safe for
// concurrent use.
type Spool struct {
	cfg      SpoolConfig
	capacity *fairshare.Pool // disk space shared among clients, in bytes
}

// OpenSpool creates the spool directory if necessary, deletes its contents and returns an empty
// spool.
func OpenSpool(cfg SpoolConfig) (*Spool, error) {
	switch {
	case cfg.FileBytes < MinFileBytes:
		return nil, fmt.Errorf("assets: file size limit must be at least %d bytes (got %d)", MinFileBytes, cfg.FileBytes)
	case cfg.AllBytes < 2*cfg.FileBytes:
		return nil, fmt.Errorf("assets: total upload size limit must be at least twice the file size limit of %d bytes (got %d)", cfg.FileBytes, cfg.AllBytes)
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("assets: create upload spool: %w", err)
	}
	left, err := os.ReadDir(cfg.Dir)
	for _, entry := range left {
		err = errors.Join(err, os.RemoveAll(filepath.Join(cfg.Dir, entry.Name())))
	}
	if err != nil {
		return nil, fmt.Errorf("assets: clear upload spool: %w", err)
	}
	return &Spool{cfg: cfg, capacity: fairshare.NewPool(cfg.AllBytes)}, nil
}

// Used returns the current total size of the spooled files, in bytes.
func (s *Spool) Used() int64 { return s.capacity.Used() }

// FileBytes returns the maximum size of one file, in bytes.
func (s *Spool) FileBytes() int64 { return s.cfg.FileBytes }

// TooLargeError returns the RequestTooLarge error for a file that exceeds [Spool.FileBytes].
func (s *Spool) TooLargeError() error {
	return fault.New(fault.RequestTooLarge, "file exceeds the maximum size of %d bytes; send a smaller file, or raise the server's --max-asset-mb", s.cfg.FileBytes)
}

// UploadBytes returns the maximum size of an upload request, in bytes. It is larger than
// [Spool.FileBytes]. For compatibility with Usergrid, a request whose size is between the two
// limits succeeds, but the file is discarded and the entity records that the file was too large.
func (s *Spool) UploadBytes() int64 { return s.cfg.FileBytes + maxDiscardBytes }

// File is a fully received upload. The caller must call Close to free its disk space.
type File struct {
	Size     int64  // size in bytes; also set if TooLarge is true
	Checksum string // hex-encoded MD5 checksum of the content
	Head     []byte // first bytes of the content, for media type detection
	TooLarge bool   // true if the file exceeded the size limit and its content was discarded

	spool    *Spool
	client   fairshare.Client
	file     *os.File
	name     string // path to remove on Close; set only if the open file could not be unlinked
	reserved int64  // spool capacity reserved for the file, in bytes
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (int, error) { return f.file.ReadAt(p, offset) }

// Close removes the file. It may be called more than once.
func (f *File) Close() error {
	if f == nil || f.file == nil {
		return nil
	}
	err := f.file.Close()
	if f.name != "" {
		err = errors.Join(err, os.Remove(f.name))
	}
	f.file = nil
	f.spool.capacity.Release(f.client, f.reserved)
	f.reserved = 0
	return err
}

const (
	copyBytes = 64 << 10
	headBytes = 3072 // number of leading bytes kept for media type detection
)

var copyBuffers = sync.Pool{New: func() any { return new([copyBytes]byte) }}

// Receive copies all of src to a temporary file. It returns an Overloaded error if the spool is
// full, a DiskFull error if the disk is full, and a RequestTooLarge error if the upload exceeds
// [Spool.UploadBytes]. Errors from src are propagated.
func (s *Spool) Receive(ctx context.Context, src io.Reader) (*File, error) {
	sum := md5.New() // #nosec G401
	f, err := s.ReceivePart(ctx, io.TeeReader(src, sum))
	if err != nil {
		return nil, err
	}
	f.Checksum = hex.EncodeToString(sum.Sum(nil))
	return f, nil
}

// ReceivePart is like [Spool.Receive], but does not compute [File.Checksum].
func (s *Spool) ReceivePart(ctx context.Context, src io.Reader) (_ *File, err error) {
	f := &File{spool: s, client: fairshare.Address(auth.AddressOf(ctx))}
	if f.file, err = os.CreateTemp(s.cfg.Dir, "upload-"); err != nil {
		return nil, spoolError(err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close())
		}
	}()
	if os.Remove(f.file.Name()) != nil { // Some platforms cannot remove an open file, so leave the removal to Close.
		f.name = f.file.Name()
	}
	buf := copyBuffers.Get().(*[copyBytes]byte)
	defer copyBuffers.Put(buf)
	for {
		n, readErr := src.Read(buf[:])
		if err := f.add(buf[:n]); err != nil {
			return nil, err
		}
		switch {
		case errors.Is(readErr, io.EOF):
			return f, nil
		case readErr != nil:
			return nil, sourceError{readErr}
		case ctx.Err() != nil:
			return nil, fault.Wrap(context.Cause(ctx), fault.Stopping, "node is shutting down")
		}
	}
}

// sourceError wraps an error from reading the upload's source.
type sourceError struct{ error }

// Unwrap returns the underlying error.
func (a sourceError) Unwrap() error { return a.error }

// add appends p to the file. Once the file exceeds the size limit, add only counts the bytes.
func (f *File) add(p []byte) error {
	f.Size += int64(len(p))
	if f.TooLarge {
		if f.Size > f.spool.cfg.FileBytes+maxDiscardBytes {
			return f.spool.TooLargeError()
		}
		return nil
	}
	if f.Size > f.spool.cfg.FileBytes {
		size := f.Size
		err := f.Close()
		f.TooLarge = true
		f.Size = size
		f.Head = nil
		return err
	}
	if !f.spool.capacity.Take(f.client, int64(len(p))) {
		return fault.New(fault.Overloaded, "too many uploads are in progress; retry later")
	}
	f.reserved += int64(len(p))
	if capacity := headBytes - len(f.Head); capacity > 0 {
		f.Head = append(f.Head, p[:min(capacity, len(p))]...)
	}
	if _, err := f.file.Write(p); err != nil {
		return spoolError(err)
	}
	return nil
}

// TooLargeFile returns a File for an upload that was not read because its announced
// size is over the limit.
func TooLargeFile(size int64) *File { return &File{Size: size, TooLarge: true} }

func spoolError(err error) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return fault.Wrap(err, fault.DiskFull, "not enough disk space for uploads; retry later")
	}
	return fmt.Errorf("write upload to temporary file: %w", err)
}
