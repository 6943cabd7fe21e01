package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
)

// Store stores files by name. A name is a relative path with slashes as separators. All methods are
// safe for concurrent use, and return when their context is canceled, even if the storage hangs. A
// canceled write may still take effect.
type Store interface {
	// Write atomically stores a new file. It calls the provided function once to produce the
	// contents. If that function fails, nothing is stored. Write may fail if the file is larger than
	// both 78 GiB and four times expectedBytes.
	Write(ctx context.Context, name string, expectedBytes int64, write func(io.Writer) error) error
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
