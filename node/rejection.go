package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// A node rejects its data directory if running on it could lose or corrupt the cluster's data. It
// then records the reason, exits, and does not start on that directory again. The remedy is always
// to rejoin with an empty one.

// DiskFault is the reason why a node has rejected its data directory.
type DiskFault string

// These are the reasons for a rejection.
const (
	RolledBack   DiskFault = "rolled_back"   // the node started from an old copy of its disk
	Corrupt      DiskFault = "corrupt"       // its replica of the system partition is corrupt or differs
	OtherCluster DiskFault = "other_cluster" // it lost its disk and created an empty cluster
	fencedOff    DiskFault = "removed"       // the system partition was repaired without it
)

// RepairedSeparately describes a running node that has not rejected its data directory, because it
// and the reporting node have each removed the other in a repair.
const RepairedSeparately DiskFault = "repaired_separately"

// diskFaultCodes lists the faults by their number in a handshake. Release 0.3 sends only 0 and 1.
var diskFaultCodes = []DiskFault{"", RolledBack, Corrupt, OtherCluster, fencedOff}

const (
	// claimWait is the time for which a starting node waits for another cluster to dial it, if its own
	// is younger than newClusterAge. Leaders and candidates dial their peers at least that often.
	claimWait     = time.Second
	newClusterAge = 24 * time.Hour
	// rejectTimeout is the time that a running node has to record and announce a rejection.
	rejectTimeout = time.Second
)

// rejection is the error of a node whose data directory is rejected.
type rejection struct {
	fault DiskFault
	cause error
}

func newRejection(f DiskFault, format string, args ...any) *rejection {
	return &rejection{f, fmt.Errorf(format, args...)}
}

func (r *rejection) Error() string {
	return fmt.Sprintf("data directory is rejected (%s): %v; start the node with an empty data directory and --join, "+
		"as docs/operations/runbooks/replace-a-data-directory.md describes", r.fault, r.cause)
}

// Unwrap gives every rejection the code Corrupt.
func (r *rejection) Unwrap() error {
	return fault.Wrap(r.cause, fault.Corrupt, "data directory is rejected")
}

// Is lets callers treat a fenced node like any other that was removed.
func (r *rejection) Is(target error) bool {
	return r.fault == fencedOff && errors.Is(target, ErrRemoved)
}

// rejections holds the rejections of this node and of its peers.
type rejections struct {
	own   atomic.Pointer[rejection] // nil unless the local directory is rejected
	peers sync.Map                  // maps a node's ID to the DiskFault that its last handshake reported
	armed atomic.Bool               // whether a rejection must halt the node, because Start no longer checks
}

// asRejection turns a Corrupt error from the start of a node into a rejection, because it has the
// same remedy. Nothing is recorded, because the next start finds the same data.
func asRejection(err error) error {
	if _, isRejection := errors.AsType[*rejection](err); isRejection || !fault.Is(err, fault.Corrupt) {
		return err
	}
	return &rejection{Corrupt, err}
}

// loadRejection reads the rejection that an earlier run has recorded, if any.
func (n *Node) loadRejection() error {
	text, rejected, err := n.store.Rejection()
	if rejected {
		f, cause, _ := strings.Cut(text, ": ")
		if !slices.Contains(diskFaultCodes, DiskFault(f)) { // The file is from release 0.3.
			f, cause = string(Corrupt), text
		}
		n.rejections.own.Store(newRejection(DiskFault(f), "%s", cause))
	}
	return err
}

func (n *Node) saveRejection(r *rejection) error {
	return errors.Join(r, n.store.Reject(fmt.Sprintf("%s: %v", r.fault, r.cause)))
}

// reject rejects the data directory, unless that has already happened. A node that has passed
// [Node.checkDirectory] halts. It does not wait for a hung disk, because its replicas still use
// their open connections.
func (n *Node) reject(r *rejection) {
	if !n.rejections.own.CompareAndSwap(nil, r) || !n.rejections.armed.Load() {
		return
	}
	n.stopping.Store(true)
	timeout := time.AfterFunc(rejectTimeout, func() { n.halt(r) })
	err := n.saveRejection(r)
	if r.fault == Corrupt && n.network != nil { // A peer is involved in detecting all other faults.
		members, _, _ := n.tables.Members() // Without the table, gossip provides the addresses.
		n.dialMembers(n.workCtx, members)
	}
	if timeout.Stop() {
		n.halt(err)
	}
}

// checkDirectory connects to all reachable members, and returns an error if the data directory is
// rejected. It must run before the replicas open. Otherwise, a node that was rolled back could form
// a majority with peers that have no evidence before it contacts one that has.
func (n *Node) checkDirectory(ctx context.Context) error {
	members, _, err := n.tables.Members()
	if err != nil {
		return err
	}
	if n.network != nil {
		n.dialMembers(ctx, members)
	}
	if n.store.Generations().IsRolledBack() {
		n.reject(errRolledBack)
	}
	n.rejections.armed.Store(n.rejections.own.Load() == nil)
	if r := n.rejections.own.Load(); r != nil { // Check again, because a handshake can run concurrently.
		return n.saveRejection(r)
	}
	if n.network != nil {
		n.startGenerations(members)
	}
	return nil
}

// mayHaveLostDisk reports whether this node has recently created its cluster empty, and no node has
// joined it. That is also what a node without join addresses does after it has lost its disk.
func (n *Node) mayHaveLostDisk() bool {
	if n.network == nil || !n.store.Generations().IsBootstrapped() || time.Since(time.UnixMilli(n.tables.StartupCluster().Created)) >= newClusterAge {
		return false
	}
	members, _, err := n.tables.Members()
	return err == nil && len(members) <= 1
}

// onOtherCluster implements [peer.Config.OnOtherCluster]. The only sign of a lost disk is that the
// members of the node's former cluster keep dialing it.
func (n *Node) onOtherCluster(from entity.NodeID, cluster entity.ID) {
	if n.formed.Load() && n.mayHaveLostDisk() {
		n.reject(newRejection(OtherCluster, "this node created an empty cluster, but node %s of cluster %s dials it as a member, "+
			"so it has probably lost its disk", from, cluster))
	}
}

// awaitFormerCluster delays the start of a new single-node cluster, so that it accepts no write
// before the node's former cluster, if any, has dialed it.
func (n *Node) awaitFormerCluster(ctx context.Context) {
	if n.mayHaveLostDisk() {
		select {
		case <-time.After(n.cfg.interval(claimWait)):
		case <-ctx.Done():
		}
	}
}

// diskFaults returns the rejections of other nodes that this node has observed.
func (n *Node) diskFaults() map[entity.NodeID]DiskFault {
	faults := map[entity.NodeID]DiskFault{}
	members, _, _ := n.tables.Members() // Other readers of the system partition report the error.
	for _, m := range members {
		stored, _ := n.rejections.peers.Load(m.ID)
		f, _ := stored.(DiskFault)
		if n.links.ReachedOtherCluster(m.ID) {
			f = cmp.Or(f, OtherCluster)
		}
		if f != "" && m.State != entity.Removed || f == RepairedSeparately && n.members.Alive(m.ID) {
			faults[m.ID] = f
		}
	}
	return faults
}
