package backup

import (
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/storage"
)

// Dir is a [Store] backed by a directory. The directory is created by the first write.
//
// A system call on a hung network mount cannot be interrupted, so Dir makes its system calls in
// separate goroutines. If the caller's context is canceled, the method returns immediately, and the
// goroutine exits as soon as its system call returns.
type Dir string

// dirSlots limits the number of goroutines that access directories. The limit applies to the whole
// process, because each goroutine that is blocked on a hung mount occupies a thread.
var dirSlots = make(chan struct{}, 64)

// startIO runs f in a new goroutine as soon as a slot is free, and returns a channel that receives
// its result.
func startIO(ctx context.Context, f func() error) (<-chan error, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	select {
	case dirSlots <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-dirSlots }()
		done <- f()
	}()
	return done, nil
}

// awaitIO returns the result of a function that startIO started, or the context's error.
func awaitIO(ctx context.Context, done <-chan error) error {
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// runIO runs f until it returns or ctx is canceled. The caller may read the variables that f sets
// only if runIO returns nil.
func runIO(ctx context.Context, f func() error) error {
	done, err := startIO(ctx, f)
	if err != nil {
		return err
	}
	return awaitIO(ctx, done)
}

func (d Dir) path(name string) string { return filepath.Join(string(d), filepath.FromSlash(name)) }

// Write implements [Store]. Writing a backup also deletes the cluster's partial backups that a
// crash left behind.
func (d Dir) Write(ctx context.Context, name string, _ int64, write func(io.Writer) error) error {
	r, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { r.CloseWithError(ctx.Err()) })()
	done, err := startIO(ctx, func() error {
		err := d.writeFrom(name, r)
		r.CloseWithError(err)
		return err
	})
	if err != nil {
		return err
	}
	err = write(w)
	w.CloseWithError(err)
	// Wait even after an error, so that the partial file has been deleted when Write returns.
	if stored := awaitIO(ctx, done); err == nil {
		return stored
	}
	return err
}

func (d Dir) writeFrom(name string, r io.Reader) error {
	if err := makeDir(filepath.Dir(d.path(name))); err != nil {
		return err
	}
	if strings.HasPrefix(name, backupPrefix) {
		// Another cluster may be writing its own backup to the same directory.
		cluster := name[:strings.LastIndexByte(name, '-')+1]
		leftovers, err := fs.Glob(os.DirFS(string(d)), cluster+"*"+PartialSuffix)
		for _, leftover := range leftovers {
			err = errors.Join(err, os.Remove(d.path(leftover)))
		}
		if err != nil {
			return err
		}
	}
	return WriteFile(d.path(name), func(w io.Writer) error {
		buffered := bufio.NewWriterSize(struct{ io.Writer }{w}, 1<<20) // Hide ReadFrom, which bypasses the buffer.
		if _, err := buffered.ReadFrom(r); err != nil {
			return err
		}
		return buffered.Flush()
	})
}

// Put implements [Store]. It does not create the directory of a segment. If that directory is
// missing, the store has been emptied or is not mounted, and the segment would be useless.
func (d Dir) Put(ctx context.Context, name string, data []byte) error {
	return runIO(ctx, func() error {
		dir := filepath.Dir(d.path(name))
		base := path.Base(name)
		if !strings.HasSuffix(name, segmentSuffix) {
			if err := makeDir(dir); err != nil {
				return err
			}
		}
		// The temporary name is unique, because an old and a new leader can write the same segment.
		f, err := os.CreateTemp(dir, base+".*"+PartialSuffix)
		if err != nil {
			return err
		}
		if _, err = f.Write(data); err == nil {
			err = f.Sync()
		}
		if err = errors.Join(err, f.Close(), ctx.Err()); err == nil {
			err = os.Rename(f.Name(), d.path(name))
		}
		if err != nil {
			return errors.Join(err, os.Remove(f.Name()))
		}
		return storage.SyncDir(dir)
	})
}

// Open implements [Store].
func (d Dir) Open(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	r, w := io.Pipe()
	stop := context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
	opened := make(chan error, 1)
	_, err := startIO(ctx, func() error {
		f, err := os.Open(d.path(name))
		opened <- err
		if err != nil {
			return nil
		}
		var content io.Reader = f
		if length >= 0 {
			content = io.LimitReader(f, length)
		}
		if _, err = f.Seek(offset, io.SeekStart); err == nil {
			_, err = io.Copy(w, content)
		}
		return w.CloseWithError(errors.Join(err, f.Close()))
	})
	if err == nil {
		err = awaitIO(ctx, opened)
	}
	reader := &dirReader{PipeReader: r, stop: stop}
	if err != nil {
		return nil, errors.Join(err, reader.Close())
	}
	return reader, nil
}

// dirReader reads a file through the goroutine that [Dir.Open] started.
type dirReader struct {
	*io.PipeReader
	stop func() bool // unregisters the reader from its context
}

// Close makes the goroutine close the file and exit.
func (r *dirReader) Close() error {
	r.stop()
	return r.PipeReader.Close()
}

// List implements [Store].
func (d Dir) List(ctx context.Context, prefix string) ([]string, error) {
	dir, _ := path.Split(prefix)
	var entries []os.DirEntry
	err := runIO(ctx, func() (err error) {
		if entries, err = os.ReadDir(d.path(dir)); errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		name := dir + e.Name()
		if e.IsDir() {
			name += "/"
		}
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

// Remove implements [Store].
func (d Dir) Remove(ctx context.Context, name string) error {
	return runIO(ctx, func() error {
		if err := os.Remove(d.path(name)); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	})
}

// makeDir durably creates a directory and its missing parents.
func makeDir(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := makeDir(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return storage.SyncDir(parent)
}
