package replica

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage/entity"
)

// Space reports the free disk space of nodes. Its methods must not block.
type Space interface {
	// Local returns this node's free space, and the floor below which its followers stop accepting
	// entries and snapshots. Both are in bytes.
	Local() (free, floor uint64)
	// Remote is like Local for another node. It also reports whether that node's space is known.
	Remote(entity.NodeID) (free, floor uint64, known bool)
}

const (
	// termAllowance is the size of the entries, in bytes, that a follower still accepts in each term
	// while its free space is below the floor. Without it, a new leader could not commit its first
	// entry while a majority is below the floor, and so could not serve reads.
	termAllowance = 1 << 20
	// entryOverhead is the approximate disk space of an entry without its data, in bytes.
	entryOverhead = 128
)

var errDiskFull = errors.New("follower's disk is full")

// allowance tracks the use of termAllowance.
type allowance struct {
	sync.Mutex
	term uint64
	used int
}

// admitEntries returns an error if the disk is too full for the entries of an append request. The
// follower then falls behind, instead of exiting after a failed write.
func (r *Replica) admitEntries(req *raft.AppendEntriesRequest) error {
	free, floor := r.cfg.Space.Local()
	if free >= floor {
		return nil
	}
	size := 0
	for _, e := range req.Entries {
		size += len(e.Data) + entryOverhead
	}
	a := &r.allowance
	a.Lock()
	defer a.Unlock()
	if req.Term > a.term {
		a.term, a.used = req.Term, 0
	}
	if free < floor/4 || a.used+size > termAllowance {
		return errDiskFull
	}
	a.used += size
	return nil
}

// snapshotFits reports whether a snapshot fits above the floor. It is stored once as it is received
// and once more as it is installed.
func snapshotFits(size int64, free, floor uint64) bool {
	return free >= floor && (free-floor)/2 >= uint64(max(0, size))
}

// admitSnapshot returns an error if the disk is too full for a snapshot.
func (r *Replica) admitSnapshot(req *raft.InstallSnapshotRequest) error {
	if free, floor := r.cfg.Space.Local(); !snapshotFits(req.Size, free, floor) {
		return errDiskFull
	}
	return nil
}

// isRejecting reports whether the given server lacks the space for a snapshot of the given size. If
// the size is 0, it reports whether the server has stopped accepting entries.
func (r *Replica) isRejecting(id raft.ServerID, snapshotBytes int64) bool {
	other, ok := entity.ParseServerID(string(id))
	if !ok {
		return false
	}
	free, floor, known := r.cfg.Space.Remote(other.Node)
	return known && !snapshotFits(snapshotBytes, free, floor)
}
