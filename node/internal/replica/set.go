package replica

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage/entity"
)

// Set holds the replicas that are open on a node. A Set is safe for
// concurrent use, and reading it takes no lock.
type Set struct {
	mu      sync.Mutex                         // held while list is replaced
	list    atomic.Pointer[[]*Replica]         // indexed by partition; nil for partitions without a local replica
	leaving atomic.Pointer[[]entity.Partition] // see SetLeaving
}

// NewSet returns an empty Set.
func NewSet() *Set {
	s := &Set{}
	s.list.Store(&[]*Replica{})
	s.leaving.Store(&[]entity.Partition{})
	return s
}

// Running returns the replica of partition p, or nil if there is none or it has failed.
func (s *Set) Running(p entity.Partition) *Replica {
	if r := s.Get(p); r != nil && r.Failure() == nil {
		return r
	}
	return nil
}

// System returns the replica of the system partition, or nil if the node has not opened it yet.
func (s *Set) System() *Replica { return s.Running(entity.System) }

// Get is like [Set.Running], but also returns a failed replica.
func (s *Set) Get(p entity.Partition) *Replica {
	list := *s.list.Load()
	if int(p) >= len(list) {
		return nil
	}
	return list[p]
}

// AllRunning returns the replicas that have not failed, ordered by partition.
func (s *Set) AllRunning() []*Replica {
	return slices.DeleteFunc(s.All(), func(r *Replica) bool { return r.Failure() != nil })
}

// All is like [Set.AllRunning], but includes failed replicas.
func (s *Set) All() []*Replica {
	return slices.DeleteFunc(slices.Clone(*s.list.Load()), func(r *Replica) bool { return r == nil })
}

// AnyRunning reports whether f is true for a replica that has not failed. It does not allocate.
func (s *Set) AnyRunning(f func(*Replica) bool) bool {
	for _, r := range *s.list.Load() {
		if r != nil && r.Failure() == nil && f(r) {
			return true
		}
	}
	return false
}

// Put records r as the replica of partition p, or removes the entry if r is nil. It does not close
// the previous replica.
func (s *Set) Put(p entity.Partition, r *Replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := slices.Clone(*s.list.Load())
	for int(p) >= len(list) {
		list = append(list, nil)
	}
	list[p] = r
	s.list.Store(&list)
}

// SetLeaving records the partitions that the placement table no longer assigns to this node.
func (s *Set) SetLeaving(partitions []entity.Partition) { s.leaving.Store(&partitions) }

// IsUnavailable reports whether a replica of an application partition is lagging or being moved, in
// which case new requests should be forwarded.
func (s *Set) IsUnavailable(r *Replica) bool {
	return r.Behind() || slices.Contains(*s.leaving.Load(), r.Partition())
}

// heartbeatHandleTimeout limits how long a replica may take to handle a heartbeat in Raft's
// main loop. The limit is needed because a slow replica delays the responses to all other
// heartbeats in the same batch.
const heartbeatHandleTimeout = 40 * time.Millisecond

// ServeHeartbeats delivers each heartbeat to its target replica and returns the responses.
func (s *Set) ServeHeartbeats(ctx context.Context, list []rpc.Heartbeat) []rpc.HeartbeatResponse {
	ctx, cancel := context.WithTimeout(ctx, heartbeatHandleTimeout)
	defer cancel()
	responses := make([]rpc.HeartbeatResponse, len(list))
	var slow sync.WaitGroup
	for i := range list {
		r := s.Running(list[i].Partition)
		if r == nil {
			continue
		}
		var ok bool
		if responses[i], ok = r.TryHeartbeat(&list[i]); !ok {
			slow.Go(func() { responses[i] = r.HandleHeartbeat(ctx, &list[i]) })
		}
	}
	slow.Wait()
	return responses
}

// ForEach calls f concurrently for each replica and returns the joined errors.
func ForEach(list []*Replica, f func(*Replica) error) error {
	errs := make([]error, len(list))
	var wg sync.WaitGroup
	for i, r := range list {
		wg.Go(func() { errs[i] = f(r) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// RaftServer returns the entry for r in a Raft configuration.
func RaftServer(r entity.Replica) raft.Server {
	s := raft.Server{ID: raft.ServerID(r.ServerID()), Address: raft.ServerAddress(r.ServerID()), Suffrage: raft.Nonvoter}
	if r.Voter {
		s.Suffrage = raft.Voter
	}
	return s
}
