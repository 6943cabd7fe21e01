package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Retry intervals for operations that depend on other nodes.
const (
	joinPollInterval   = 100 * time.Millisecond
	minRegisterDelay   = 5 * time.Millisecond
	registerRetryDelay = time.Second
)

// handOverTimeout limits how long a removed node waits for other nodes to take over its replicas.
const handOverTimeout = 20 * time.Second

// ErrRemoved reports that this node was removed from its cluster.
var ErrRemoved = membership.ErrRemoved

// openOrJoin returns this node's replica of the system partition. It opens the replica on disk if
// there is one, and otherwise bootstraps or joins a cluster. It waits for other nodes until ctx is
// canceled.
func (n *Node) openOrJoin(ctx context.Context) (*replica.Replica, error) {
	number, err := n.store.Replica(entity.System)
	if err != nil {
		return nil, fmt.Errorf("look up system partition replica: %w", err)
	}
	if number != 0 {
		if n.cfg.Expect > 1 {
			n.log.Info("bootstrap-expect has no effect because the node already belongs to a cluster", "cluster", n.store.Identity().Cluster.String())
		}
		if err := n.assembleShares(ctx); err != nil {
			return nil, err
		}
		return n.openSystem(number, nil)
	}
	if n.cfg.Expect == 1 && len(n.cfg.Join) == 0 {
		return n.bootstrapStandalone()
	}
	var lastLogged, firstRejected time.Time
	for {
		r, waitingFor, err := n.tryJoin(ctx)
		switch {
		case r != nil:
			return r, nil
		case err == nil:
			firstRejected = time.Time{}
		case !fault.Is(err, fault.Conflict) || (!firstRejected.IsZero() && time.Since(firstRejected) > n.cfg.NameWait):
			return nil, err
		default:
			// A node that lost its disk may restart under its old name while gossip still reports
			// the previous instance as alive, so keep retrying for Config.NameWait.
			if firstRejected.IsZero() {
				firstRejected = time.Now()
				n.log.Warn("join request rejected; retrying", "error", err)
			}
			waitingFor = err.Error()
		}
		if time.Since(lastLogged) > 10*time.Second {
			lastLogged = time.Now()
			if n.shares.local != nil && err == nil {
				waitingFor = "the other shares of the restore; the node with share 1 logs the missing ones"
			}
			n.log.Info("waiting to join a cluster", "for", waitingFor)
		}
		select {
		case <-time.After(n.cfg.interval(joinPollInterval)):
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for %s: %w", waitingFor, context.Cause(ctx))
		}
	}
}

func (n *Node) openSystem(number uint32, bootstrap []raft.Server) (*replica.Replica, error) {
	return n.openReplica(entity.System, entity.Replica{Node: n.ID(), Number: number, Voter: true}, bootstrap)
}

// bootstrapStandalone bootstraps a single-node cluster.
func (n *Node) bootstrapStandalone() (*replica.Replica, error) {
	if n.store.Identity().Cluster.IsZero() {
		cluster := entity.NewID()
		if n.network != nil {
			if err := n.store.Generations().SetBootstrapped(cluster); err != nil {
				return nil, err
			}
		}
		if err := n.setClusterID(cluster); err != nil {
			return nil, err
		}
	}
	return n.openSystem(1, servers([]entity.NodeID{n.ID()}))
}

// servers returns the initial Raft configuration of the system partition. The node at index i gets
// replica number i+1, and all nodes are voters.
func servers(nodes []entity.NodeID) []raft.Server {
	list := make([]raft.Server, len(nodes))
	for i, id := range nodes {
		list[i] = replica.RaftServer(entity.Replica{Node: id, Number: uint32(i + 1), Voter: true})
	}
	return list
}

// setClusterID persists the ID of this node's cluster and announces it through gossip.
func (n *Node) setClusterID(cluster entity.ID) error {
	if err := n.store.SetCluster(cluster); err != nil {
		return fmt.Errorf("store cluster ID: %w", err)
	}
	if n.gossip == nil {
		return nil
	}
	return n.gossip.Update(func(p *gossip.Peer) { p.Cluster, p.Expect = cluster, 0 })
}

// tryJoin attempts once to bootstrap or join a cluster. If it returns neither a replica nor an
// error, the string result describes the condition that the node is waiting for.
func (n *Node) tryJoin(ctx context.Context) (*replica.Replica, string, error) {
	r, err := n.openAssignedSystem()
	if err != nil {
		return r, "", err
	}
	if r != nil {
		return r, "", nil
	}
	peers := n.gossip.Peers()
	clusterID := n.store.Identity().Cluster
	var formed []gossip.Peer
	var candidates []entity.NodeID // nodes waiting to bootstrap the same cluster
	for _, p := range peers {
		switch {
		case p.ID == n.ID():
			candidates = append(candidates, p.ID)
		case !p.Cluster.IsZero() && (clusterID.IsZero() || p.Cluster == clusterID):
			formed = append(formed, p)
		case p.Expect == uint32(n.cfg.Expect):
			candidates = append(candidates, p.ID)
		default:
			continue
		}
		if err := checkPeer(p); err != nil {
			return nil, "", err
		}
	}
	if len(formed) > 0 {
		const reason = "a response from a cluster member"
		r, err := n.join(ctx, formed)
		if err != nil {
			return r, reason, err
		}
		if r != nil || clusterID.IsZero() {
			return r, reason, nil
		}
		// This node may have crashed while bootstrapping the cluster, after the other nodes had
		// accepted its cluster ID. Those nodes now appear to be members of an existing cluster.
		// Count them as bootstrap candidates anyway, so that the bootstrap can resume.
		for _, p := range formed {
			candidates = append(candidates, p.ID)
		}
	}
	if n.cfg.Expect <= 1 {
		return nil, "a cluster member at one of the join addresses", nil
	}
	if len(candidates) > n.cfg.Expect {
		return nil, fmt.Sprintf("fewer than the current %d nodes with bootstrap-expect=%d", len(candidates), n.cfg.Expect), nil
	}
	reason := fmt.Sprintf("%d nodes with bootstrap-expect=%d (found %d)", n.cfg.Expect, n.cfg.Expect, len(candidates))
	if len(candidates) < n.cfg.Expect || slices.Min(candidates) != n.ID() {
		return nil, reason, nil
	}
	slices.Sort(candidates)
	r, err = n.bootstrap(ctx, candidates)
	return r, reason, err
}

// bootstrap creates a cluster from the given nodes, each of which must first accept the new cluster
// ID. Only the node with the smallest ID calls bootstrap. That node starts the system partition's
// Raft group, and the other nodes wait to be contacted.
func (n *Node) bootstrap(ctx context.Context, nodes []entity.NodeID) (*replica.Replica, error) {
	n.bootstrapMu.Lock() // Prevent this node from concurrently joining another new cluster.
	defer n.bootstrapMu.Unlock()
	cluster := n.store.Identity().Cluster
	if cluster.IsZero() {
		cluster = entity.NewID()
		// Persist the ID before sending it to the other nodes, so that the same ID is used after a
		// crash.
		if err := n.store.SetCluster(cluster); err != nil {
			return nil, fmt.Errorf("store cluster ID: %w", err)
		}
	}
	for _, id := range nodes {
		if id == n.ID() {
			continue
		}
		client, err := n.links.Client(id)
		if err != nil {
			return nil, err
		}
		callCtx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
		err = client.Bootstrap(callCtx, rpc.Bootstrap{Cluster: cluster, Nodes: nodes})
		cancel()
		if err != nil {
			n.log.Warn("node did not accept bootstrap request; retrying", "node", id, "error", err)
			return nil, nil
		}
	}
	// The bootstrapping node always has the smallest node ID, and therefore gets replica number 1.
	r, err := n.openSystem(1, servers(nodes))
	if err != nil {
		return nil, err
	}
	n.log.Info("cluster bootstrapped", "cluster", cluster, "nodes", nodes)
	return r, n.setClusterID(cluster)
}

// serveBootstrap handles a request to join a cluster that another node is bootstrapping. Once the
// node has accepted a cluster ID, it rejects requests for any other cluster.
func (n *Node) serveBootstrap(_ context.Context, a rpc.Bootstrap) error {
	i := slices.Index(a.Nodes, n.ID())
	if i < 0 || len(a.Nodes) != n.cfg.Expect || a.Cluster.IsZero() {
		return fault.New(fault.Conflict, "node %s expects %d nodes including itself, but the bootstrap request lists %v", n.ID(), n.cfg.Expect, a.Nodes)
	}
	if n.formed.Load() {
		return fault.New(fault.Conflict, "node %s already belongs to a running cluster", n.ID())
	}
	if !n.bootstrapMu.TryLock() {
		return fault.New(fault.Conflict, "node %s is already bootstrapping a cluster", n.ID())
	}
	defer n.bootstrapMu.Unlock()
	number := uint32(i + 1)
	stored, err := n.store.Replica(entity.System)
	if err != nil {
		return fault.Wrap(err, fault.Conflict, "node %s cannot read its replica of the system partition", n.ID())
	}
	if stored != 0 && stored != number {
		return fault.New(fault.Conflict, "node %s already has replica %d of the system partition", n.ID(), stored)
	}
	if err := n.setClusterID(a.Cluster); err != nil {
		return fault.Wrap(err, fault.Conflict, "node %s belongs to another cluster", n.ID())
	}
	if err := n.store.Adopt(entity.System, number); err != nil {
		return err
	}
	return nil
}

// openAssignedSystem opens the system partition replica that serveBootstrap assigned to this node.
// It returns nil if no replica has been assigned.
func (n *Node) openAssignedSystem() (*replica.Replica, error) {
	number, err := n.store.Replica(entity.System)
	if err != nil {
		return nil, err
	}
	if number == 0 {
		return nil, nil
	}
	return n.openSystem(number, nil)
}

// localMember returns this node's record for the member table.
func (n *Node) localMember() entity.Member {
	return entity.Member{
		ID: n.ID(), State: entity.Active,
		ClusterAddr: n.advertised.cluster, GossipAddr: n.advertised.gossip, HTTPAddr: n.cfg.HTTPAddr,
		Zone: n.cfg.Zone, Version: n.cfg.Version, Protocol: protocol.Newest, Joined: time.Now().UnixMilli(),
	}
}

// join sends a join request to each of the given members until one accepts it, and then opens the
// system partition replica assigned to this node.
func (n *Node) join(ctx context.Context, members []gossip.Peer) (*replica.Replica, error) {
	share, err := n.shares.offer(members)
	if err != nil {
		return nil, err
	}
	for _, m := range members {
		client, err := n.links.ClientAt(m.ClusterAddr)
		if err != nil {
			return nil, err
		}
		callCtx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
		a, err := client.Join(callCtx, rpc.Join{Member: n.localMember(), Cluster: n.store.Identity().Cluster, Replaces: true, Share: share})
		cancel()
		client.Close()
		if fault.Is(err, fault.Conflict) || fault.Is(err, fault.IllegalArgument) {
			return nil, fmt.Errorf("join the cluster at %s: %w", m.ClusterAddr, err)
		}
		if err != nil {
			n.log.Debug("join request failed", "by", m.ID, "error", err)
			continue
		}
		// A node that has a cluster ID but no replica would try to resume a bootstrap, so only a share,
		// which never bootstraps, stores the ID before it has been assigned a replica.
		if a.System.Number != 0 || share != nil {
			if err := n.setClusterID(a.Cluster); err != nil {
				return nil, err
			}
		}
		if a.System.Number == 0 {
			return nil, nil
		}
		n.log.Info("joined the cluster", "cluster", a.Cluster, "through", m.ID)
		return n.openSystem(a.System.Number, nil)
	}
	return nil, nil
}

// serveJoin adds a new node to the cluster or updates the record of an existing member. Any member
// can serve the request, because the replicated member table is authoritative.
func (n *Node) serveJoin(ctx context.Context, j rpc.Join) (rpc.JoinResponse, error) {
	cluster := n.store.Identity().Cluster
	if collecting, err := n.collectShare(j); collecting {
		return rpc.JoinResponse{Cluster: cluster}, err
	}
	if cluster.IsZero() || !n.formed.Load() {
		return rpc.JoinResponse{}, fault.New(fault.NoQuorum, "node %s does not belong to a cluster yet", n.ID())
	}
	if err := n.checkLateShare(j); err != nil {
		return rpc.JoinResponse{}, err
	}
	if !j.Cluster.IsZero() && j.Cluster != cluster {
		return rpc.JoinResponse{}, fault.New(fault.Conflict, "node %s belongs to cluster %s, not to cluster %s", j.Member.ID, j.Cluster, cluster)
	}
	if err := n.register(ctx, j.Member, j.Replaces); err != nil {
		if j.ReportRemoval && n.tables.WasRemoved(j.Member.ID) {
			return rpc.JoinResponse{Cluster: cluster, Removed: true}, nil
		}
		return rpc.JoinResponse{}, err
	}
	pl, err := n.tables.Placement(entity.System)
	if err != nil {
		return rpc.JoinResponse{}, err
	}
	r, _ := pl.Replica(j.Member.ID)
	return rpc.JoinResponse{Cluster: cluster, System: r}, nil
}

// register adds m to the member table or updates its existing record.
func (n *Node) register(ctx context.Context, m entity.Member, replaces bool) error {
	if err := n.replicas.System().Await(ctx, time.Now()); err != nil {
		return err
	}
	members, needed, err := n.tables.Members()
	if err != nil {
		return err
	}
	if err := protocol.Check(needed); err != nil { // The version may have been only in the log.
		return err
	}
	needed = max(needed, protocol.Oldest)
	if m.Protocol < needed {
		return fault.New(fault.Conflict, "node %s supports protocol version %d, but the cluster requires version %d; upgrade the node", m.ID, m.Protocol, needed)
	}
	op := command.PutMember{Member: m}
	for _, old := range members {
		if old.ID == m.ID && sameMember(old, m) {
			return nil
		}
		holdsName := old.ID != m.ID && old.ID.Name() == m.ID.Name() && old.State != entity.Removed
		if replaces && holdsName && !n.members.Alive(old.ID) {
			op.Replaces = old.ID
		}
	}
	return n.router.ProposeSystem(ctx, op)
}

// sameMember reports whether the stored member record a equals b, ignoring the fields that the
// cluster assigns. It returns false if the stored member has been removed.
func sameMember(a, b entity.Member) bool {
	if a.State == entity.Removed {
		return false
	}
	b.State = a.State
	b.Joined = a.Joined
	b.DownSince = a.DownSince
	return a == b
}

// Removed returns a channel that is closed after this node has been removed from the cluster and
// has handed over its replicas. The caller should then shut down the node.
func (n *Node) Removed() <-chan struct{} { return n.removed }

// awaitHandOver waits until no Raft group depends on this removed node, or until handOverTimeout
// expires.
func (n *Node) awaitHandOver(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	for len(n.replicas.AllRunning()) > 1 || n.replicas.System().IsVoter() {
		select {
		case <-time.After(n.cfg.interval(joinPollInterval)):
		case <-ctx.Done():
			return
		}
	}
}

// keepRegistered keeps this node's record in the member table up to date. It closes n.removed if
// the node has been removed from the cluster. If the cluster rejects the record for any other
// reason, keepRegistered halts the node.
func (n *Node) keepRegistered(ctx context.Context) {
	for attempt := 0; ; attempt++ {
		err := n.registerSelf(ctx)
		delay := 10 * registerRetryDelay
		switch {
		case n.tables.WasRemoved(n.ID()):
			n.log.Info("this node was removed; handing over its replicas before it stops")
			n.awaitHandOver(ctx)
			close(n.removed)
			return
		case errors.Is(err, ErrRemoved): // The node was removed while it was down, so it is no longer in any Raft group.
			close(n.removed)
			return
		case fault.Is(err, fault.Conflict):
			n.halt(fmt.Errorf("cluster rejected this node: %w", err))
			return
		case err != nil: // The first attempts can precede the election, and an upgrade waits for them.
			delay = backoff.Delay(minRegisterDelay, n.cfg.interval(registerRetryDelay), attempt)
		}
		select {
		case <-time.After(delay):
		case <-n.removalSeen:
		case <-ctx.Done():
			return
		}
	}
}

// registerSelf writes this node's record to the member table. If the local system replica cannot
// reach a quorum, registerSelf registers through another node.
func (n *Node) registerSelf(ctx context.Context) error {
	callCtx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	err := n.register(callCtx, n.localMember(), false)
	cancel()
	if err == nil || fault.Is(err, fault.Conflict) {
		return err
	}
	return n.registerThroughPeer(ctx, err)
}

// registerThroughPeer asks the other members in turn to write this node's record. It returns
// [ErrRemoved] if one reports the removal of this node, and fallback if none responds.
func (n *Node) registerThroughPeer(ctx context.Context, fallback error) error {
	if n.gossip == nil {
		return fallback
	}
	for _, p := range n.gossip.Peers() {
		if p.ID == n.ID() || p.Cluster.IsZero() {
			continue
		}
		client, err := n.links.Client(p.ID)
		if err != nil {
			return err
		}
		callCtx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
		joined, err := client.Join(callCtx, rpc.Join{Member: n.localMember(), Cluster: n.store.Identity().Cluster, ReportRemoval: true})
		cancel()
		if fault.Is(err, fault.Conflict) {
			return err
		}
		if err != nil {
			continue
		}
		if joined.Removed {
			return ErrRemoved
		}
		return nil
	}
	return fallback
}
