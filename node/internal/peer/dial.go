package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"
)

// Dial connects to a stream on the node at addr (HOST:PORT). When Dial succeeds, the remote node
// has proved that it has the cluster secret and has accepted the connection. The caller must close
// the connection.
//
// The context bounds the call, but not a handshake that has started. The handshake continues for up
// to Config.HandshakeTimeout, and the next Dial of the same address and stream resumes it. Callers
// can therefore detect a failed peer with a short timeout, and still connect to a slow one.
//
// If the network was closed, the error wraps net.ErrClosed. If ctx is done, it wraps the context's
// cause. Otherwise, it wraps the peer's rejection or a network error.
func (n *Network) Dial(ctx context.Context, addr string, l StreamID) (net.Conn, error) {
	c, err := n.dial(ctx, dialTarget{addr, l})
	if err != nil {
		return nil, fmt.Errorf("dial stream %s on peer %s: %w", l, addr, err)
	}
	n.counts.dial()
	return c, nil
}

// dialSlots returns the semaphore that limits the concurrent handshakes with addr.
func (n *Network) dialSlots(addr string) chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.dialSlots[addr] == nil {
		n.mu.dialSlots[addr] = make(chan struct{}, maxQueuedDials)
	}
	return n.mu.dialSlots[addr]
}

// DialQueued is like [Network.Dial], but limits the number of concurrent handshakes with addr.
// Hundreds of handshakes would otherwise share the CPU until all of them time out. The timeout
// applies to the wait for a slot, and again to the dial.
func (n *Network) DialQueued(ctx context.Context, addr string, l StreamID, timeout time.Duration) (net.Conn, error) {
	slots := n.dialSlots(addr)
	wait, stop := context.WithTimeout(ctx, timeout)
	defer stop()
	select {
	case slots <- struct{}{}:
		defer func() { <-slots }()
	case <-wait.Done():
		return nil, fmt.Errorf("dial stream %s on peer %s: wait for other handshakes: %w", l, addr, context.Cause(wait))
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return n.Dial(ctx, addr, l)
}

// IsBusy reports whether Dial failed only because the stream's accept queue was full.
func IsBusy(err error) bool { return errors.Is(err, errBusy) }

// IsSlow reports whether Dial's context was done after the peer had authenticated itself, but
// before the end of the handshake. It is true at most once per handshake, so it is a sign of life.
func IsSlow(err error) bool { return errors.Is(err, errSlow) }

// IsOtherCluster reports whether Dial failed because the peer belongs to another cluster.
func IsOtherCluster(err error) bool { return errors.Is(err, errOtherCluster) }

// dialTarget identifies the listener to which an outbound handshake connects.
type dialTarget struct {
	addr   string
	stream StreamID
}

// outbound is the state that an outbound handshake shares with the dial that waits for it.
type outbound struct {
	target    dialTarget
	abandoned atomic.Bool // whether no dial is waiting
	advanced  atomic.Bool // whether the peer has authenticated itself, and no dial has reported that
	// result is unbuffered, so that the handshake owns the connection until a dial has received it.
	result chan *conn
	failed chan struct{} // closed after err is set
	err    error
}

func (n *Network) dial(ctx context.Context, target dialTarget) (net.Conn, error) {
	o := n.resumeHandshake(target)
	if o == nil {
		raw, err := n.connect(ctx, target.addr)
		if err != nil {
			return nil, err
		}
		o, err = n.startClientHandshake(raw, target)
		if err != nil {
			_ = raw.Close()
			return nil, err
		}
	}
	select {
	case c := <-o.result:
		return c, nil
	case <-o.failed:
		return nil, o.err
	case <-ctx.Done():
		o.abandoned.Store(true)
		if o.advanced.Swap(false) {
			return nil, fmt.Errorf("%w: %w", errSlow, context.Cause(ctx))
		}
		return nil, context.Cause(ctx)
	}
}

// resumeHandshake claims an abandoned handshake with target. It returns nil if there is none.
func (n *Network) resumeHandshake(target dialTarget) *outbound {
	n.mu.Lock()
	defer n.mu.Unlock()
	for h := range n.mu.handshakes {
		if o := h.outbound; o != nil && o.target == target && o.abandoned.CompareAndSwap(true, false) {
			return o
		}
	}
	return nil
}

// connect opens a TCP connection, unless ctx is done or the network is closed first.
func (n *Network) connect(ctx context.Context, addr string) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	end, err := n.trackHandshake(&handshake{abort: func() { cancel(net.ErrClosed) }})
	if err != nil {
		return nil, err
	}
	defer end()
	raw, err := n.cfg.Sockets.DialContext(ctx, "tcp", addr)
	if err != nil && ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	return raw, err
}

// startClientHandshake runs the dialing side of the handshake in the background. If it succeeds in
// starting the handshake, it takes ownership of raw.
func (n *Network) startClientHandshake(raw net.Conn, target dialTarget) (*outbound, error) {
	o := &outbound{target: target, result: make(chan *conn), failed: make(chan struct{})}
	// The handshake may already have passed the connection to a dial, so abort must not close it.
	ctx, cancel := context.WithCancelCause(context.Background())
	end, err := n.trackHandshake(&handshake{abort: func() { cancel(net.ErrClosed) }, outbound: o})
	if err != nil {
		cancel(nil)
		return nil, err
	}
	go func() { // Close waits for the call of end.
		defer end()
		defer cancel(nil)
		o.err = n.clientHandshake(ctx, raw, o)
		if o.err != nil {
			_ = raw.Close()
			close(o.failed)
		}
	}()
	return o, nil
}

// clientHandshake performs the handshake and passes the connection to a dial. It fails if ctx is
// canceled or Config.HandshakeTimeout elapses first.
func (n *Network) clientHandshake(ctx context.Context, raw net.Conn, o *outbound) error {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.HandshakeTimeout)
	defer cancel()
	relaxKeepAlive(raw, o.target.stream)
	stop := context.AfterFunc(ctx, func() { _ = raw.Close() })
	c, err := n.exchangeGreetings(raw, o)
	if !stop() {
		return context.Cause(ctx)
	}
	if err != nil {
		return err
	}
	select {
	case o.result <- c:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (n *Network) exchangeGreetings(raw net.Conn, o *outbound) (*conn, error) {
	tlsConn := tls.Client(raw, n.tls.Get())
	if err := tlsConn.Handshake(); err != nil {
		return nil, classifyTLSError(err)
	}
	o.advanced.Store(true)
	h := n.greeting()
	h.subject = uint64(o.target.stream)
	if _, err := tlsConn.Write(appendGreeting(nil, &h)); err != nil {
		return nil, err
	}
	a, err := readGreeting(tlsConn)
	switch {
	case err != nil:
		return nil, fmt.Errorf("read handshake response: %w", err)
	case status(a.subject) != statusOK:
		return nil, status(a.subject).err()
	case differentClusters(h.cluster, a.cluster):
		return nil, errOtherCluster
	}
	return &conn{Conn: tlsConn, remote: a.id}, n.verify(tlsConn, a.id)
}

// classifyTLSError maps a TLS handshake error to a more specific error if the cause is recognized.
func classifyTLSError(err error) error {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Errorf("%w: %w", errSecret, err)
	}
	return err
}
