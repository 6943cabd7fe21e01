package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Incoming writes a received snapshot stream to the spool directory. It is not safe for concurrent
// use.
type Incoming struct {
	store     *Store
	partition entity.Partition
	name      string
	file      vfs.File

	applied uint64 // set by Commit

	buffer []byte // copy of the chunk being written
}

// partSuffix is the file name suffix of an incomplete snapshot stream.
const partSuffix = ".part"

// receiveChunk is the maximum size of a single write to the spool file, in bytes.
const receiveChunk = 64 << 10

// Receive creates a spool file with the given name for a snapshot of partition p. A [Marker] may
// refer to the name once [Incoming.Commit] has returned.
func (s *Store) Receive(p entity.Partition, name string) (*Incoming, error) {
	in := &Incoming{store: s, partition: p, name: name}
	s.received.add(name, p)
	var err error
	if in.file, err = s.fs.Create(in.tempPath(), vfs.WriteCategoryUnspecified); err != nil {
		s.received.remove(name)
		return nil, fmt.Errorf("partition %d: receive snapshot: %w", p, err)
	}
	return in, nil
}

// received maps the name of each received snapshot file in the spool directory to its partition.
// The map need not be persisted, because Open empties the directory.
type received struct {
	mu struct {
		sync.Mutex
		names map[string]entity.Partition
	}
}

func (r *received) add(name string, p entity.Partition) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.mu.names == nil {
		r.mu.names = make(map[string]entity.Partition)
	}
	r.mu.names[name] = p
}

func (r *received) remove(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.mu.names, name)
}

// of returns the names of a partition's received snapshot files, in sorted order.
func (r *received) of(p entity.Partition) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	var names []string
	for name, partition := range r.mu.names {
		if partition == p {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

func (in *Incoming) path() string     { return in.store.fs.PathJoin(in.store.SpoolDir(), in.name) }
func (in *Incoming) tempPath() string { return in.path() + partSuffix }

// Write appends b to the stream. It copies b because a vfs.File, unlike an io.Writer, may modify
// its argument.
func (in *Incoming) Write(b []byte) (int, error) {
	written := 0
	for written < len(b) {
		in.buffer = append(in.buffer[:0], b[written:min(len(b), written+receiveChunk)]...)
		n, err := in.file.Write(in.buffer)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Commit verifies that the stream is complete and belongs to the expected partition, and makes it
// durable. On failure it deletes the stream. The data must not be used before Commit succeeds.
func (in *Incoming) Commit(ctx context.Context) error {
	err := in.file.Sync()
	err = errors.Join(err, in.file.Close())
	in.file = nil
	if err == nil {
		err = in.verify(ctx)
	}
	if err == nil {
		err = in.store.fs.Rename(in.tempPath(), in.path())
	}
	if err == nil {
		err = syncDir(in.store.fs, in.store.SpoolDir())
	}
	if err != nil {
		return fmt.Errorf("partition %d: receive snapshot: %w", in.partition, errors.Join(err, in.Abort()))
	}
	return nil
}

func (in *Incoming) verify(ctx context.Context) error {
	f, err := in.store.fs.Open(in.tempPath())
	if err != nil {
		return err
	}
	h, err := VerifyStream(ctx, f, func(_ int, _ int64, table io.Reader) error {
		_, err := io.Copy(io.Discard, table)
		return err
	})
	in.applied = h.Applied
	if err == nil && h.Partition != in.partition {
		err = fault.New(fault.Corrupt, "snapshot belongs to partition %d, not partition %d", h.Partition, in.partition)
	}
	return errors.Join(err, f.Close())
}

// Detach keeps [Store.Drop] from deleting the committed stream, so that it can replace the current
// replica. It returns the stream's applied index. The caller must call [Store.DropReceived].
func (in *Incoming) Detach() uint64 {
	in.store.received.remove(in.name)
	return in.applied
}

// Abort deletes the partially received stream.
func (in *Incoming) Abort() error {
	var err error
	if in.file != nil {
		err = in.file.Close()
		in.file = nil
	}
	if rm := in.store.fs.Remove(in.tempPath()); !isNotExist(rm) {
		err = errors.Join(err, rm)
	}
	if err == nil {
		in.store.received.remove(in.name)
	}
	return err
}

// OpenReceived opens the received snapshot stream with the given name and returns it with its size.
func (s *Store) OpenReceived(name string) (io.ReadCloser, int64, error) {
	path := s.fs.PathJoin(s.SpoolDir(), name)
	f, err := s.fs.Open(path)
	if err != nil {
		return nil, 0, fmt.Errorf("open received snapshot: %w", err)
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, fmt.Errorf("open received snapshot: %w", errors.Join(err, f.Close()))
	}
	return f, info.Size(), nil
}

// DropReceived deletes a received snapshot stream. It returns nil if the stream does not exist.
func (s *Store) DropReceived(name string) error {
	if err := s.fs.Remove(s.fs.PathJoin(s.SpoolDir(), name)); err != nil && !isNotExist(err) {
		return fmt.Errorf("drop received snapshot: %w", err)
	}
	s.received.remove(name)
	return nil
}

// dropSpools deletes a partition's received snapshot streams and any files left over from a
// restore.
func (s *Store) dropSpools(p entity.Partition) error {
	for _, name := range s.received.of(p) {
		if err := s.DropReceived(name + partSuffix); err != nil {
			return err
		}
		if err := s.DropReceived(name); err != nil {
			return err
		}
	}
	return s.fs.RemoveAll(s.restoreDir(p))
}
