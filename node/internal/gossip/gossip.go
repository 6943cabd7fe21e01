package gossip

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/trellisdb/trellis/storage/entity"
)

// Config specifies a node's identity and the addresses at which to find other nodes.
type Config struct {
	Bind string // HOST:PORT to listen on for UDP and TCP; port 0 selects a free port
	// Advertise is the HOST:PORT at which other nodes reach this node. If it is empty, Bind is used
	// instead and must include a host.
	Advertise string
	Self      Peer     // initial metadata of this node; Start sets its GossipAddr
	Secret    []byte   // cluster secret, from which the gossip key is derived
	Seeds     []string // HOST:PORT addresses of nodes to contact for discovery
	// SecondarySecret, if not empty, provides a second key that only decrypts.
	SecondarySecret []byte
	// Known, if not nil, returns the gossip addresses of nodes to contact in addition to Seeds. It
	// is called every few seconds.
	Known   func() []string
	Speedup int     // factor by which tests shorten the gossip interval; values up to 1 have no effect
	Sockets Sockets // nil means the operating system's network
	Log     *slog.Logger
}

// The failure detector is tuned for nodes on a single LAN. In a cluster of up to ten nodes, it
// detects a failure within 2.5 to 4 seconds.
//
// Each node probes one other node per probeInterval. Because all nodes probe, a failed node is
// probed within a few hundred milliseconds on average. A probe waits probeTimeout for a direct UDP
// response, and then spends the rest of the interval on indirect probes and a TCP fallback. The
// interval must be at least twice the timeout, or negative acknowledgments of indirect probes
// arrive too late to count.
//
// After a failed probe, the node is suspected for suspicionMult intervals (2 s) before it is
// declared dead. A live node can therefore stall that long, for example during garbage collection
// or CPU contention, and a single message from it clears the suspicion. In clusters of four or more
// nodes, the 2 s timeout applies only if two other nodes confirm the suspicion; without
// confirmations it is suspicionMaxMult times as long.
//
// A node that misses responses assumes that it may itself be overloaded, and slows its probes by a
// factor of up to maxAwareness. This keeps a busy machine from falsely suspecting healthy nodes.
const (
	probeInterval    = 500 * time.Millisecond
	probeTimeout     = 200 * time.Millisecond
	suspicionMult    = 4
	suspicionMaxMult = 3
	maxAwareness     = 4
)

const (
	// reclaimAfter is the minimum time that a node must have been dead before a node at another
	// address may use its ID. It is longer than the time that a live node needs to refute a false
	// report of its failure, so a live node cannot lose its ID.
	reclaimAfter = 3 * time.Second

	// stateInterval is the interval at which a node exchanges its full gossip state with another
	// node. These exchanges also spread address changes. A peer that initially rejected a node's
	// new address accepts it in the first exchange after reclaimAfter has elapsed.
	//
	// The state of about ten nodes takes a few kilobytes. In clusters of more than 32 nodes,
	// memberlist lengthens the interval.
	stateInterval = 3 * time.Second

	// streamTimeout is the timeout for TCP dials and state exchanges.
	streamTimeout = 5 * time.Second

	// leaveTimeout is the timeout for broadcasting the leave message, which normally takes about
	// half a second.
	leaveTimeout = 3 * time.Second

	// maxUpdates is the maximum number of attempts to submit a metadata update to memberlist.
	// Without a limit, Update would retry forever after the node has left the cluster, because
	// memberlist then ignores updates.
	maxUpdates = 10

	// label is the memberlist label that identifies packets and streams as Trellis gossip. It is a
	// fixed string rather than the cluster ID, because a joining node does not have the cluster ID
	// yet.
	label = "trellis"

	keyInfo = "trellis gossip 1"
)

// memberList hides a [memberlist.Memberlist], whose generic types every package that can reach a
// [Gossip] would otherwise compile again.
type memberList interface {
	Join(addresses []string) (int, error)
	LocalNode() *memberlist.Node
	UpdateNode(timeout time.Duration) error
	Leave(timeout time.Duration) error
	Shutdown() error
}

// Gossip runs the gossip protocol for the local node.
type Gossip struct {
	list      memberList
	transport *transport
	roster    *roster
	logWriter *logWriter
	updating  sync.Mutex // serializes updates of the local node's metadata
	stop      context.CancelFunc
	seeded    chan struct{}
	seeking   sync.WaitGroup
	closing   sync.Once
	closeErr  error
}

// Start opens the gossip ports and starts contacting the seeds in the background. It does not wait
// for any peer to respond. The caller must call Close to stop gossiping.
func Start(cfg Config) (*Gossip, error) {
	for _, seed := range cfg.Seeds {
		if _, _, err := splitHostPort(seed); err != nil {
			return nil, err
		}
	}
	keyring, err := newKeyring(cfg.Secret, cfg.SecondarySecret)
	if err != nil {
		return nil, err
	}
	logger := cfg.Log.With("part", "gossip")
	worries := &logWriter{log: logger}
	stdLogger := log.New(worries, "", 0)

	ip, port, err := resolveBindAddr(context.Background(), cfg.Bind)
	if err != nil {
		return nil, err
	}
	if cfg.Sockets == nil {
		cfg.Sockets = &systemSockets{logger: stdLogger}
	}
	t, err := listen(cfg.Sockets, ip, port)
	if err != nil {
		return nil, err
	}
	g, err := start(cfg, t, keyring, logger, stdLogger)
	if err != nil {
		return nil, errors.Join(err, t.Shutdown())
	}
	g.logWriter = worries
	return g, nil
}

// newKeyring returns a keyring that encrypts with secret, and decrypts with either secret.
func newKeyring(secret, secondary []byte) (*memberlist.Keyring, error) {
	primary, err := deriveKey(secret)
	if err != nil {
		return nil, err
	}
	if len(secondary) == 0 {
		return memberlist.NewKeyring(nil, primary)
	}
	other, err := deriveKey(secondary)
	if err != nil {
		return nil, err
	}
	return memberlist.NewKeyring([][]byte{other}, primary)
}

// deriveKey derives the gossip encryption key from the cluster secret.
func deriveKey(secret []byte) ([]byte, error) {
	if len(secret) == 0 {
		return nil, errors.New("gossip: cluster secret must not be empty")
	}
	key, err := hkdf.Key(sha256.New, secret, nil, keyInfo, 32)
	if err != nil {
		return nil, fmt.Errorf("gossip: derive key: %w", err)
	}
	return key, nil
}

// start performs the rest of the work of [Start] after the gossip port has been bound.
func start(cfg Config, t *transport, keyring *memberlist.Keyring, logger *slog.Logger, stdLogger *log.Logger) (*Gossip, error) {
	ctx, stop := context.WithCancel(context.Background())
	g := &Gossip{transport: t, stop: stop, seeded: make(chan struct{})}
	started := false
	defer func() {
		if !started {
			stop()
		}
	}()

	listenAddr := t.address
	name, at, err := resolveAdvertiseAddr(ctx, cfg.Advertise, cfg.Bind, listenAddr.Addr(), listenAddr.Port())
	if err != nil {
		return nil, err
	}
	if at.Addr().IsLoopback() && !listenAddr.Addr().IsLoopback() {
		logger.Warn("advertised gossip address is a loopback address; other machines cannot reach it", "address", name, "resolved", at)
	}
	self := cfg.Self
	self.GossipAddr = name
	meta, err := encodePeer(&self)
	if err != nil {
		return nil, err
	}
	g.roster = newRoster(self, meta, at, logger)

	ml := memberlist.DefaultLANConfig()
	ml.Name = string(self.ID)
	ml.Transport = t
	ml.Label = label
	ml.BindPort = int(listenAddr.Port())
	ml.AdvertiseAddr, ml.AdvertisePort = at.Addr().String(), int(at.Port())
	ml.Keyring = keyring
	ml.GossipVerifyIncoming = true
	ml.GossipVerifyOutgoing = true
	ml.EnableCompression = false // Messages are small and rarely repetitive.
	ml.ProbeInterval = probeInterval
	ml.ProbeTimeout = probeTimeout
	ml.SuspicionMult = suspicionMult
	ml.SuspicionMaxTimeoutMult = suspicionMaxMult
	ml.AwarenessMaxMultiplier = maxAwareness
	ml.PushPullInterval = stateInterval
	ml.TCPTimeout = streamTimeout
	ml.GossipInterval /= time.Duration(max(cfg.Speedup, 1))
	ml.DeadNodeReclaimTime = reclaimAfter
	ml.Delegate = g.roster
	ml.Alive = g.roster
	ml.Events = g.roster
	ml.Conflict = g.roster
	ml.Logger = stdLogger
	if g.list, err = memberlist.Create(ml); err != nil {
		return nil, fmt.Errorf("gossip: start node %s at %s: %w", self.ID, at, err)
	}

	seeker := &seeker{
		seeds: slices.Clone(cfg.Seeds), known: cfg.Known, self: g.roster, log: logger,
		resolved: make(map[string][]netip.AddrPort), failedRounds: make(map[string]int),
		join: func(at string) error {
			_, err := g.list.Join([]string{at})
			return err
		},
	}
	g.seeking.Go(func() { seeker.run(ctx, sync.OnceFunc(func() { close(g.seeded) })) })
	started = true
	return g, nil
}

// Seeded returns a channel that is closed after the first attempt to contact all seeds and known
// addresses.
func (g *Gossip) Seeded() <-chan struct{} { return g.seeded }

// Addr returns the HOST:PORT at which other nodes reach this node.
func (g *Gossip) Addr() string { return g.self().GossipAddr }

func (g *Gossip) self() Peer {
	g.roster.mu.RLock()
	defer g.roster.mu.RUnlock()
	return g.roster.mu.self
}

// Peers returns the live nodes, including the local node, sorted by ID. Nodes of other clusters are
// excluded.
func (g *Gossip) Peers() []Peer { return g.roster.peers() }

// Peer returns the live node with the given ID and reports whether it was found.
func (g *Gossip) Peer(id entity.NodeID) (Peer, bool) { return g.roster.peer(id) }

// Alive reports whether the given node is a live peer.
func (g *Gossip) Alive(id entity.NodeID) bool {
	_, ok := g.roster.peer(id)
	return ok
}

// Suspects reports whether the given node was seen alive since the local node started and has since
// left or become unresponsive. Both Suspects and Alive return false for a node that was never seen.
func (g *Gossip) Suspects(id entity.NodeID) bool { return g.roster.suspects(id) }

// SameName returns the other live nodes that have the same operator-assigned name as the node with
// the given ID. Each is either a different node that was given the same name, or the same node
// restarted with a different data directory.
func (g *Gossip) SameName(id entity.NodeID) []Peer {
	return slices.DeleteFunc(g.Peers(), func(p Peer) bool { return p.ID == id || p.ID.Name() != id.Name() })
}

// Ignored returns the number of node announcements that could not be decoded plus the number of
// messages rejected because they were malformed or the sender lacked the cluster secret.
func (g *Gossip) Ignored() uint64 {
	return g.roster.ignored.Load() + g.logWriter.occurrences(msgUnauthenticated) + g.logWriter.occurrences(msgMalformed)
}

// Changed returns a channel that receives a value whenever the peers or their metadata may have
// changed. The channel supports only one reader.
func (g *Gossip) Changed() <-chan struct{} { return g.roster.changed }

// Update calls the provided function to modify the local node's [Peer], and announces the result.
// It does not wait for other nodes to receive the announcement. Changes to the ID and the gossip
// address are ignored. If the new Peer is too large, Update returns an error and keeps the old
// value. The provided function must not call Update.
func (g *Gossip) Update(change func(*Peer)) error {
	g.updating.Lock()
	defer g.updating.Unlock()
	before := g.self()
	self := before
	change(&self)
	self.ID, self.GossipAddr = before.ID, before.GossipAddr
	if self == before {
		return nil
	}
	meta, err := encodePeer(&self)
	if err != nil {
		return err
	}
	g.roster.setSelf(self, meta)
	// Retry until the update takes effect. An update can be lost if memberlist is concurrently
	// refuting a report that this node has failed, because the refutation carries a higher
	// incarnation number and supersedes the update.
	//
	// Reading the local node's metadata below is not a data race, because only UpdateNode writes
	// it.
	for range maxUpdates {
		// UpdateNode is given a 1 ns timeout so that it does not wait for the broadcast. Ignore the
		// resulting timeout error, because the update is still queued for broadcast and is included
		// in every state exchange.
		_ = g.list.UpdateNode(time.Nanosecond)
		if bytes.Equal(g.list.LocalNode().Meta, meta) {
			break
		}
	}
	return nil
}

// Close announces that this node is leaving and stops gossiping. The announcement takes about half
// a second and is bounded by the deadline of ctx. It is skipped if ctx is already done. The
// memberlist goroutines exit within two seconds. After Close, query methods return the last known
// state.
func (g *Gossip) Close(ctx context.Context) error {
	g.closing.Do(func() {
		var leaveErr error
		g.stopSeeking()
		timeout := leaveTimeout
		if deadline, ok := ctx.Deadline(); ok {
			timeout = min(timeout, time.Until(deadline))
		}
		if ctx.Err() == nil && timeout > 0 {
			leaveErr = g.list.Leave(timeout)
		}
		if leaveErr != nil {
			leaveErr = fmt.Errorf("gossip: leave cluster: %w", leaveErr)
		}
		g.closeErr = errors.Join(leaveErr, g.list.Shutdown())
	})
	return g.closeErr
}

// stopSeeking stops peer discovery and closes all open streams.
func (g *Gossip) stopSeeking() {
	g.stop()
	g.transport.closeStreams()
	g.seeking.Wait()
}
