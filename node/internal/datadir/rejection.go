package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/storage/entity"
)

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

// diskFaultCodes lists the faults by their number in a handshake.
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
	return r.fault == fencedOff && errors.Is(target, membership.ErrRemoved)
}

// AsRejection turns a Corrupt error from the start of a node into a rejection, because it has the
// same remedy. Nothing is recorded, because the next start finds the same data.
func AsRejection(err error) error {
	if _, isRejection := errors.AsType[*rejection](err); isRejection || !fault.Is(err, fault.Corrupt) {
		return err
	}
	return &rejection{Corrupt, err}
}

// LoadRejection reads the rejection that an earlier run has recorded, if any.
func (g *Guard) LoadRejection() error {
	text, rejected, err := g.cfg.Store.Rejection()
	if rejected {
		f, cause, _ := strings.Cut(text, ": ")
		if !slices.Contains(diskFaultCodes, DiskFault(f)) { // The file is from release 0.3.
			f, cause = string(Corrupt), text
		}
		g.own.Store(newRejection(DiskFault(f), "%s", cause))
	}
	return err
}

func (g *Guard) saveRejection(r *rejection) error {
	return errors.Join(r, g.cfg.Store.Reject(fmt.Sprintf("%s: %v", r.fault, r.cause)))
}

// reject rejects the data directory, unless that has already happened. A node that has passed
// [Guard.Check] halts. It does not wait for a hung disk, because its replicas still use
// their open connections.
func (g *Guard) reject(r *rejection) {
	if !g.own.CompareAndSwap(nil, r) || !g.armed.Load() {
		return
	}
	g.cfg.SetStopping()
	timeout := time.AfterFunc(rejectTimeout, func() { g.cfg.Halt(r) })
	err := g.saveRejection(r)
	if r.fault == Corrupt && g.cfg.Links.Network() != nil { // A peer is involved in detecting all other faults.
		members, _, _ := g.cfg.Tables.Members() // Without the table, gossip provides the addresses.
		g.dialMembers(g.cfg.WorkCtx, members)
	}
	if timeout.Stop() {
		g.cfg.Halt(err)
	}
}

// Check connects to all reachable members, and returns an error if the data directory is
// rejected. It must run before the replicas open. Otherwise, a node that was rolled back could form
// a majority with peers that have no evidence before it contacts one that has.
func (g *Guard) Check(ctx context.Context) error {
	members, _, err := g.cfg.Tables.Members()
	if err != nil {
		return err
	}
	if g.cfg.Links.Network() != nil {
		g.dialMembers(ctx, members)
	}
	if g.cfg.Store.Generations().IsRolledBack() {
		g.reject(errRolledBack)
	}
	g.armed.Store(g.own.Load() == nil)
	if r := g.own.Load(); r != nil { // Check again, because a handshake can run concurrently.
		return g.saveRejection(r)
	}
	if g.cfg.Links.Network() != nil {
		g.startGenerations(members)
	}
	return nil
}

// mayHaveLostDisk reports whether this node has recently created its cluster empty, and no node has
// joined it. That is also what a node without join addresses does after it has lost its disk.
func (g *Guard) mayHaveLostDisk() bool {
	if g.cfg.Links.Network() == nil || !g.cfg.Store.Generations().IsBootstrapped() || time.Since(time.UnixMilli(g.cfg.Tables.StartupCluster().Created)) >= newClusterAge {
		return false
	}
	members, _, err := g.cfg.Tables.Members()
	return err == nil && len(members) <= 1
}

// OnOtherCluster implements [peer.Config.OnOtherCluster]. The only sign of a lost disk is that the
// members of the node's former cluster keep dialing it.
func (g *Guard) OnOtherCluster(from entity.NodeID, cluster entity.ID) {
	if g.cfg.Formed() && g.mayHaveLostDisk() {
		g.reject(newRejection(OtherCluster, "this node created an empty cluster, but node %s of cluster %s dials it as a member, "+
			"so it has probably lost its disk", from, cluster))
	}
}

// AwaitFormerCluster delays the start of a new single-node cluster, so that it accepts no write
// before the node's former cluster, if any, has dialed it.
func (g *Guard) AwaitFormerCluster(ctx context.Context) {
	if g.mayHaveLostDisk() {
		select {
		case <-time.After(g.cfg.Interval(claimWait)):
		case <-ctx.Done():
		}
	}
}

// PeerFaults returns the rejections of other nodes that this node has observed.
func (g *Guard) PeerFaults() map[entity.NodeID]DiskFault {
	faults := map[entity.NodeID]DiskFault{}
	members, _, _ := g.cfg.Tables.Members() // Other readers of the system partition report the error.
	for _, m := range members {
		stored, _ := g.peers.Load(m.ID)
		f, _ := stored.(DiskFault)
		if g.cfg.Links.ReachedOtherCluster(m.ID) {
			f = cmp.Or(f, OtherCluster)
		}
		isFaultyMember := f != "" && m.State != entity.Removed
		if isFaultyMember || (f == RepairedSeparately && g.cfg.Members.Alive(m.ID)) {
			faults[m.ID] = f
		}
	}
	return faults
}

// RejectCorrupt rejects the data directory because its replica of the system partition has bad
// data. It halts the node, and keeps it from starting on the directory again.
func (g *Guard) RejectCorrupt(cause string) {
	g.reject(newRejection(Corrupt, "its replica of the system partition has bad data (%s)", cause))
}

// Err returns the reason why the data directory is rejected, or nil.
func (g *Guard) Err() error {
	if r := g.own.Load(); r != nil {
		return r
	}
	return nil
}
