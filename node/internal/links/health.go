package links

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/storage/entity"
)

// A leader sends heartbeats on connections that it dials, but receives proposals and read index
// requests on connections that its followers dial. A leader that no node can reach would therefore
// remain the leader. To prevent this, a node rejects the Raft messages of a peer that does not
// respond to its calls. This is safe because Raft tolerates the loss of any message.

const (
	// linkTimeout is the time without a response to a call or handshake after which a link fails.
	linkTimeout = 3 * time.Second
	// linkCheckInterval is the interval at which links are checked and, if necessary, probed.
	linkCheckInterval = 250 * time.Millisecond

	// probeAge and failedAge are the values of linkHealth.age at which at least one
	// linkCheckInterval and at least linkTimeout have elapsed.
	probeAge  = 3
	failedAge = 2 + int64(linkTimeout/linkCheckInterval)
)

// linkHealth detects that a peer has stopped responding. It is safe for concurrent use.
type linkHealth struct {
	// age is 0 after a response. The next call sets it to 1, and each check then increments it. It
	// counts checks instead of time, so that a node that was paused does not reject its peers.
	age      atomic.Int64
	rejected atomic.Bool  // whether a message from the peer was rejected since the last check
	probing  atomic.Int32 // number of probes in flight
}

func (h *linkHealth) recordCall()     { h.age.CompareAndSwap(0, 1) }
func (h *linkHealth) recordResponse() { h.age.Store(0) }
func (h *linkHealth) hasFailed() bool { return h.age.Load() >= failedAge }

// recordHandshake records that the peer has responded in a handshake. It restarts the timeout
// instead of stopping it, because the call that dialed has had no response yet.
func (h *linkHealth) recordHandshake() { h.age.Store(1) }

// delay returns a lower bound of the time for which calls have had no response.
func (h *linkHealth) delay() time.Duration {
	return time.Duration(max(0, h.age.Load()-2)) * linkCheckInterval
}

// check records that linkCheckInterval has elapsed, and reports whether to send a probe. alive
// specifies whether gossip reports the peer as alive.
func (h *linkHealth) check(alive bool) bool {
	age := h.age.Load()
	if age == 0 || !h.age.CompareAndSwap(age, age+1) {
		return false
	}
	if h.rejected.Swap(false) {
		// The peer may have restarted, so do not wait for one older probe. More probes would add TLS
		// handshakes to the load of a peer that is short of CPU time.
		return h.probing.Load() < 2
	}
	return age+1 >= probeAge && h.probing.Load() == 0 && (alive || !h.hasFailed())
}

// probe sends an empty call in the background. Every release responds to it without using its disk
// or a replica, so a peer whose other calls are slow is not mistaken for an unreachable one.
func (l *Link) probe() {
	l.health.probing.Add(1)
	l.probes.Go(func() {
		defer l.health.probing.Add(-1)
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
		defer cancel()
		_, _ = l.client.Progress(ctx, nil) // The client records a response in l.health.
	})
}

// HasFailed reports whether calls to a node have had no response for linkTimeout.
func (s *Set) HasFailed(id entity.NodeID) bool {
	k := s.existing(id)
	return k != nil && k.health.hasFailed()
}

// Rejects reports whether a Raft message from a node must be rejected. If so, it schedules a probe.
func (s *Set) Rejects(id entity.NodeID) bool {
	k := s.existing(id)
	if k == nil || !k.health.hasFailed() {
		return false
	}
	k.health.rejected.Store(true)
	return true
}

// RejectsConn is like [Set.Rejects] for the node that dialed conn.
func (s *Set) RejectsConn(conn net.Conn) bool {
	id, ok := peer.RemoteID(conn)
	return ok && s.Rejects(id)
}

// UnreachablePeers returns the sorted IDs of the live nodes whose links have failed.
func (s *Set) UnreachablePeers() (ids []entity.NodeID) {
	for id, k := range s.all() {
		if k.health.hasFailed() && s.cfg.Members.Alive(id) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Run checks all links, and logs their failure and recovery, until ctx is canceled.
func (s *Set) Run(ctx context.Context) {
	tick := time.NewTicker(linkCheckInterval)
	defer tick.Stop()
	hadFailed := map[entity.NodeID]bool{}
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		for id, k := range s.all() {
			probe := k.health.check(s.cfg.Members.Alive(id))
			failed := k.health.hasFailed()
			switch {
			case failed && !hadFailed[id] && !s.cfg.Tables.WasRemoved(id):
				k.closeIdle() // Otherwise, a probe would have to time out on each idle connection.
				s.cfg.Failures.Inc()
				address, _ := s.cfg.Members.Address(id) // An unknown address is logged as empty.
				s.cfg.Log.Warn("cluster port of node is not responding; rejecting its Raft messages", "node", id, "address", address)
			case !failed && hadFailed[id]:
				s.cfg.Log.Info("cluster port of node is responding again", "node", id)
			}
			hadFailed[id] = failed
			if probe {
				k.probe()
			}
		}
	}
}
