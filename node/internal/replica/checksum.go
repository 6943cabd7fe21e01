package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxChecksums is the maximum number of captured states of a replica. The oldest is discarded.
	maxChecksums = 4
	// checksumIdleTimeout is the time without a request after which a captured state is discarded.
	checksumIdleTimeout = 10 * time.Second
	// checksumWait is the maximum time that a request waits for a hash.
	checksumWait = time.Second
	// copiedKey is the key of [Status.Copied] in the replica's stable store.
	copiedKey = "Copied"
)

// checksum is the state that a Checksum command has captured. Hashing starts at the first request,
// so commands that are replayed after a restart cause no reads.
type checksum struct {
	id        entity.ID
	cancel    context.CancelFunc
	idle      *time.Timer
	requested chan struct{} // has a capacity of one
	done      chan struct{} // closed when digest and err are set
	digest    storage.Digest
	err       error
}

type checksums struct {
	sync.Mutex
	recent []*checksum
}

func (c *checksums) find(id entity.ID) *checksum {
	c.Lock()
	defer c.Unlock()
	if i := slices.IndexFunc(c.recent, func(sum *checksum) bool { return sum.id == id }); i >= 0 {
		return c.recent[i]
	}
	return nil
}

// onChecksum implements [raftfsm.Config.OnChecksum].
func (r *Replica) onChecksum(id entity.ID) {
	view := r.cfg.Store.State().LongView(r.cfg.Partition)
	ctx, cancel := context.WithCancel(r.ctx)
	sum := &checksum{id: id, cancel: cancel, idle: time.AfterFunc(checksumIdleTimeout, cancel), requested: make(chan struct{}, 1), done: make(chan struct{})}
	r.running.Go(func() {
		defer close(sum.done)
		defer cancel()
		select {
		case <-sum.requested:
			sum.digest, sum.err = view.Verify(ctx)
		case <-ctx.Done():
			sum.err = ctx.Err()
		}
		sum.err = errors.Join(sum.err, view.Close())
	})
	r.checksums.Lock()
	defer r.checksums.Unlock()
	r.checksums.recent = append(r.checksums.recent, sum)
	if len(r.checksums.recent) > maxChecksums {
		r.checksums.recent[0].cancel()
		r.checksums.recent = slices.Delete(r.checksums.recent, 0, 1)
	}
}

// Checksum returns the hash of the state that a committed Checksum command has captured. While done
// is false, the caller must repeat the call, or the replica abandons the hash. The error is
// NoQuorum if the replica is lagging, and EntityNotFound if it has not captured the state.
func (r *Replica) Checksum(ctx context.Context, id entity.ID) (d storage.Digest, done bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, checksumWait)
	defer cancel()
	sum := r.checksums.find(id)
	if sum == nil {
		if err := r.Await(ctx, time.Now()); err != nil {
			return d, false, fault.Wrap(err, fault.NoQuorum, "replica has not caught up with its leader")
		}
		sum = r.checksums.find(id)
		if sum == nil {
			return d, false, fault.New(fault.EntityNotFound, "replica skipped the log index because it restarted or installed a snapshot")
		}
	}
	sum.idle.Reset(checksumIdleTimeout)
	select {
	case sum.requested <- struct{}{}:
	default:
	}
	select {
	case <-sum.done:
		return sum.digest, true, sum.err
	case <-ctx.Done():
		return d, false, nil
	}
}

// Restore implements raft.FSM.
func (m *meteredMachine) Restore(stream io.ReadCloser) error {
	if err := m.Machine.Restore(stream); err != nil {
		return err
	}
	return m.onRestore()
}

// recordCopy durably sets [Status.Copied] to the applied index.
func (r *Replica) recordCopy() error {
	r.copied.Store(r.machine.Applied())
	return r.cfg.Store.Log().SetStable(r.cfg.Partition, storage.KV{Key: []byte(copiedKey), Value: binary.AppendUvarint(nil, r.copied.Load())})
}

// loadCopied reads the index that recordCopy stored, or stores it if a crash prevented that.
func (r *Replica) loadCopied() error {
	value, _, err := r.cfg.Store.Log().GetStable(r.cfg.Partition, []byte(copiedKey))
	if err != nil {
		return err
	}
	copied, _ := binary.Uvarint(value)
	r.copied.Store(copied)
	marker, _, err := r.cfg.Store.Log().Marker(r.cfg.Partition)
	if err != nil {
		return err
	}
	if marker.Spool != "" && marker.Index > copied {
		return r.recordCopy()
	}
	return nil
}
