package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/reload"
	"github.com/trellisdb/trellis/storage/entity"
)

// Errors returned by Dial, in addition to network, TLS and context errors.
var (
	errSecret       = errors.New("peer has a different cluster secret")
	errOtherCluster = errors.New("peer belongs to a different cluster")
	errNoStream     = errors.New("peer does not serve this stream")
	errBusy         = errors.New("peer's accept queue for this stream is full")
	errSlow         = errors.New("handshake is still in progress")
)

// StreamID identifies the logical stream to which a connection belongs.
type StreamID uint64

// These streams carry traffic that does not belong to any replica.
const (
	StreamRPC StreamID = 1<<64 - 1 // RPCs between nodes
	StreamAPI StreamID = 1<<64 - 2 // client requests forwarded to another node
)

// RaftStream returns the stream for a replica's Raft messages. Successive replicas of a partition
// on the same node use different streams, so that messages for the old replica cannot reach its
// replacement.
func RaftStream(p entity.Partition, number uint32) StreamID {
	return StreamID(p)<<32 | StreamID(number)
}

// String returns the stream's name for use in logs, such as "rpc", "api" or "raft 3#1".
func (l StreamID) String() string {
	switch l {
	case StreamRPC:
		return "rpc"
	case StreamAPI:
		return "api"
	}
	return "raft " + strconv.FormatUint(uint64(l>>32), 10) + "#" + strconv.FormatUint(uint64(l&(1<<32-1)), 10)
}

const (
	// defaultHandshakeTimeout is the default timeout for a handshake. It allows for a node that is
	// short of CPU time. Failure detection does not depend on it; see [Network.Dial].
	defaultHandshakeTimeout = 10 * time.Second
	// maxHandshakes is the maximum number of concurrent inbound handshakes.
	maxHandshakes = 256
	// maxQueuedDials is the number of handshakes that DialQueued runs concurrently for one address.
	maxQueuedDials = 4
	// streamQueueSize is the maximum number of connections waiting to be accepted on one stream.
	streamQueueSize = 64
)

// Config specifies a node's identity and the secret that proves its cluster membership.
type Config struct {
	ID entity.NodeID // ID of the local node; 1 to 255 bytes

	// Cluster returns the ID of the local node's cluster, or zero if the node has not joined one.
	// Two nodes reject each other if their cluster IDs are nonzero and differ. Cluster is called
	// during every handshake and must be safe for concurrent use. A nil function means no cluster.
	Cluster func() entity.ID
	// OnOtherCluster, if not nil, is called when an authenticated node of another cluster dials.
	OnOtherCluster func(from entity.NodeID, cluster entity.ID)
	// Verify, if not nil, runs at both ends as the last step of a handshake, and may exchange data
	// with the other end. An error closes the connection.
	Verify func(conn io.ReadWriter, remote entity.NodeID) error

	Secret []byte    // cluster secret; must not be empty, and should be 32 random bytes
	TLS    *TLSFiles // optional certificates; if set, both sides must present one in addition to having the secret
	// SecondarySecret, if not empty, is also accepted from peers. This node presents only Secret.
	SecondarySecret []byte

	// HandshakeTimeout is the timeout for inbound and outbound handshakes, including TLS. Zero
	// means ten seconds.
	HandshakeTimeout time.Duration

	Sockets Sockets      // nil means the operating system's network
	Log     *slog.Logger // nil disables logging
}

// Network accepts and dials connections between nodes. It is safe for concurrent use.
type Network struct {
	cfg      Config
	tls      *reload.Files[tls.Config] // TLS configuration for both dialing and accepting
	listener net.Listener

	slots   chan struct{} // semaphore that limits inbound handshakes
	counts  counts
	running sync.WaitGroup // tracks the accept loop and all handshakes
	closing sync.Once
	closed  chan struct{}

	mu struct {
		sync.Mutex
		closed     bool
		streams    map[StreamID]*streamListener
		handshakes map[*handshake]struct{}
		dialSlots  map[string]chan struct{} // semaphores of DialQueued, by address
	}
}

// handshake is an inbound or outbound handshake in progress.
type handshake struct {
	abort func() // makes the handshake fail promptly; called at most once, with Network.mu held

	outbound *outbound // nil unless a dial can resume the handshake
}

// Listen listens on addr (HOST:PORT) and starts accepting connections. Connections are rejected
// until their stream is registered. ctx applies only to opening the port. The caller must call
// Close when done with the network.
func Listen(ctx context.Context, addr string, cfg Config) (*Network, error) {
	n, err := newNetwork(cfg)
	if err != nil {
		return nil, fmt.Errorf("configure peer network: %w", err)
	}
	l, err := n.cfg.Sockets.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for peers at %s: %w", addr, err)
	}
	n.serve(l)
	return n, nil
}

func newNetwork(cfg Config) (*Network, error) {
	switch {
	case cfg.ID == "" || len(cfg.ID) > maxIDLen:
		return nil, errIDLength
	case len(cfg.Secret) == 0:
		return nil, errors.New("cluster secret must not be empty")
	case cfg.HandshakeTimeout < 0:
		return nil, fmt.Errorf("handshake timeout must not be negative (got %v)", cfg.HandshakeTimeout)
	}
	if cfg.Cluster == nil {
		cfg.Cluster = func() entity.ID { return entity.ID{} }
	}
	if cfg.HandshakeTimeout == 0 {
		cfg.HandshakeTimeout = defaultHandshakeTimeout
	}
	if cfg.Sockets == nil {
		cfg.Sockets = &systemSockets{listenConfig(), dialConfig()}
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	tlsConn, err := reload.Read(cfg.Log, func() (*tls.Config, error) {
		return newTLS(cfg.Secret, cfg.SecondarySecret, cfg.TLS)
	}, cfg.TLS.paths()...)
	if err != nil {
		return nil, err
	}
	n := &Network{
		cfg:    cfg,
		tls:    tlsConn,
		slots:  make(chan struct{}, maxHandshakes),
		closed: make(chan struct{}),
	}
	n.mu.streams = make(map[StreamID]*streamListener)
	n.mu.handshakes = make(map[*handshake]struct{})
	n.mu.dialSlots = make(map[string]chan struct{})
	return n, nil
}

// greeting returns a greeting with the local node's current IDs.
func (n *Network) greeting() greeting { return greeting{cluster: n.cfg.Cluster(), id: n.cfg.ID} }

// verify calls [Config.Verify], if it is set.
func (n *Network) verify(c *tls.Conn, remote entity.NodeID) error {
	if n.cfg.Verify == nil {
		return nil
	}
	return n.cfg.Verify(c, remote)
}

// serve starts accepting connections from l in the background.
func (n *Network) serve(l net.Listener) {
	n.listener = l
	n.running.Go(n.acceptLoop)
}

// Addr returns the address on which the network listens.
func (n *Network) Addr() net.Addr { return n.listener.Addr() }

// Register registers a stream and returns a listener for its connections. The stream can be
// registered again after the listener is closed. Closing the listener also closes queued
// connections, but not those already accepted. The error wraps net.ErrClosed if the network is
// closed.
func (n *Network) Register(l StreamID) (net.Listener, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.mu.closed:
		return nil, fmt.Errorf("peer: register stream %s: %w", l, net.ErrClosed)
	case n.mu.streams[l] != nil:
		return nil, fmt.Errorf("peer: stream %s is already registered", l)
	}
	n.mu.streams[l] = newStreamListener(n, l)
	return n.mu.streams[l], nil
}

// listenerFor returns the listener for a stream, or nil if the stream is not registered.
func (n *Network) listenerFor(l StreamID) *streamListener {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.streams[l]
}

// unregister removes l, unless its stream has since been registered by another listener.
func (n *Network) unregister(l *streamListener) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.streams[l.name] == l {
		delete(n.mu.streams, l.name)
	}
}

// trackHandshake registers a handshake so that Close can abort it and wait for it. It returns
// net.ErrClosed if the network is closed. Otherwise, the caller must call the returned function
// when the handshake finishes.
func (n *Network) trackHandshake(h *handshake) (untrack func(), err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.closed {
		return nil, net.ErrClosed
	}
	n.running.Add(1)
	n.mu.handshakes[h] = struct{}{}
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.mu.handshakes, h)
		n.running.Done()
	}, nil
}

// Close closes the port and all stream listeners, aborts all inbound and outbound handshakes, and
// waits for the network's goroutines to exit. Connections already returned by Accept or Dial stay
// open. Close is idempotent.
func (n *Network) Close() error {
	var err error
	n.closing.Do(func() {
		close(n.closed)
		err = n.listener.Close()
		for _, l := range n.markClosed() {
			_ = l.Close()
		}
	})
	n.running.Wait()
	return err
}

// markClosed prevents new handshakes, aborts those in progress, and returns the registered
// listeners.
func (n *Network) markClosed() []*streamListener {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.closed = true
	for h := range n.mu.handshakes {
		h.abort()
	}
	streams := make([]*streamListener, 0, len(n.mu.streams))
	for _, l := range n.mu.streams {
		streams = append(streams, l)
	}
	return streams
}
