package replica

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage"
)

// spoolers tracks the goroutines that are copying the replica's state to a temporary directory (a
// spool), or accessing its log for the archive. The replica's data must not be deleted until they
// finish.
type spoolers struct {
	mu struct {
		sync.Mutex
		closed bool
	}
	running sync.WaitGroup
}

func (s *spoolers) enter() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.closed {
		s.running.Add(1)
	}
	return !s.mu.closed
}

// close prevents new spool operations and waits for running operations to finish. They finish
// quickly because the replica's context has been canceled.
func (s *spoolers) close() {
	s.mu.Lock()
	s.mu.closed = true
	s.mu.Unlock()
	s.running.Wait()
}

// Spool copies the replica's state to the new directory dir and opens the copy for reading. The
// copy includes every write acknowledged before the given time. Closing the result deletes the
// directory. Possible error codes are NotHere, NoQuorum and Stopping.
func (r *Replica) Spool(ctx context.Context, since time.Time, dir string) (rpc.SpoolReader, error) {
	if !r.spoolers.enter() {
		return rpc.SpoolReader{}, NotHere(r.cfg.Partition)
	}
	defer r.spoolers.running.Done()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)() // Cancel the operation if the replica is closed.
	wait, done := context.WithTimeout(ctx, r.cfg.ReadTimeout)
	defer done()
	if err := r.Await(wait, since); err != nil {
		return rpc.SpoolReader{}, err
	}
	spool, err := r.cfg.Store.State().Spool(ctx, r.cfg.Partition, dir)
	if err != nil {
		return rpc.SpoolReader{}, err
	}
	content, err := spool.Open()
	if err != nil {
		return rpc.SpoolReader{}, errors.Join(err, spool.Remove())
	}
	return rpc.SpoolReader{ReadCloser: &spoolReader{content, spool}, Size: spool.Size()}, nil
}

// spoolReader reads a spool and deletes it when closed.
type spoolReader struct {
	io.ReadCloser
	spool *storage.Spool
}

// Close closes the reader and deletes the spool.
func (s *spoolReader) Close() error { return errors.Join(s.ReadCloser.Close(), s.spool.Remove()) }
