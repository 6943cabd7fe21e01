package wire

import "github.com/trellisdb/trellis/storage/entity"

// Mutation is the state of a call of a mutation that may be attempted on several nodes.
type Mutation struct {
	// IsCall reports whether the request may call a mutation.
	IsCall bool
	// ID is the request ID of the commit on every node, so that at most one commit is applied. It is
	// zero until the call is first run or forwarded.
	ID entity.ID
	// Partition is the partition in which every attempt first proposes the commit, or 0 if unknown.
	Partition entity.Partition
	// Repeated reports whether an earlier attempt may have committed, or may still commit.
	Repeated bool
	// Restarts is the number of calls of [Request.Restart].
	Restarts int
}

// PreferLeaderError instructs the server to forward a call of a mutation to the partition's leader.
// If that fails, the server restarts the request on this node.
type PreferLeaderError struct {
	Err error // NoReplica error that identifies the partition
	// IsRemote reports whether another node is still known to lead the partition.
	IsRemote func() bool
	// Contended reports whether the call has already run on this node, and has conflicted.
	Contended bool
}

// Error implements the error interface.
func (e PreferLeaderError) Error() string { return e.Err.Error() }

// Unwrap returns the NoReplica error.
func (e PreferLeaderError) Unwrap() error { return e.Err }

// Restart prepares a call of a mutation to be dispatched again.
func (r *Request) Restart() {
	r.Mutation.Restarts++
	r.proposed = false
	r.segments, _ = splitPath(r.segmentBuf[:0], r.path) // The path has been split successfully before.
}
