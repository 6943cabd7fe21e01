package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"
)

// Dial connects to a stream on the node at addr (HOST:PORT). When Dial succeeds, the remote node
// has proved that it has the cluster secret and has accepted the connection. The caller must close
// the connection.
//
// The context bounds the whole call, and Config.HandshakeTimeout bounds the handshake. If the
// network was closed, the error wraps net.ErrClosed. If ctx is done, it wraps the context's cause.
// Otherwise, it wraps the peer's rejection or a network error.
func (n *Network) Dial(ctx context.Context, addr string, l StreamID) (net.Conn, error) {
	c, err := n.dial(ctx, addr, l)
	if err != nil {
		return nil, fmt.Errorf("dial stream %s on peer %s: %w", l, addr, err)
	}
	n.counts.dial()
	return c, nil
}

// DialQueued is like [Network.Dial], but limits the number of concurrent handshakes with addr.
// Hundreds of handshakes would otherwise share the CPU until all of them time out. The timeout
// applies to the wait for a slot, and again to the dial, so that a long wait wastes no handshake.
func (n *Network) DialQueued(ctx context.Context, addr string, l StreamID, timeout time.Duration) (net.Conn, error) {
	stored, _ := n.dialSlots.LoadOrStore(addr, make(chan struct{}, maxQueuedDials))
	slots := stored.(chan struct{})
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

// IsOtherCluster reports whether Dial failed because the peer belongs to another cluster.
func IsOtherCluster(err error) bool { return errors.Is(err, errOtherCluster) }

func (n *Network) dial(ctx context.Context, addr string, l StreamID) (net.Conn, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	end, err := n.trackHandshake(func() { cancel(net.ErrClosed) })
	if err != nil {
		return nil, err
	}
	defer end()

	raw, err := n.cfg.Sockets.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, contextCauseOr(ctx, err)
	}
	relaxKeepAlive(raw, l)
	c, err := n.clientHandshake(ctx, raw, l)
	if err != nil {
		_ = raw.Close()
		return nil, contextCauseOr(ctx, err)
	}
	return c, nil
}

// contextCauseOr returns the cause of ctx if ctx is done, and err otherwise.
func contextCauseOr(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// clientHandshake runs the dialing side of the handshake, and aborts it if ctx is canceled. It does
// not close the connection.
func (n *Network) clientHandshake(ctx context.Context, raw net.Conn, l StreamID) (*conn, error) {
	if err := raw.SetDeadline(time.Now().Add(n.cfg.HandshakeTimeout)); err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	c, err := n.exchangeGreetings(raw, l)
	// If stop returns false, ctx was canceled, and the function passed to context.AfterFunc is
	// setting a deadline in the past. The connection is then unusable.
	if !stop() {
		return nil, context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}
	return c, raw.SetDeadline(time.Time{})
}

func (n *Network) exchangeGreetings(raw net.Conn, l StreamID) (*conn, error) {
	tlsConn := tls.Client(raw, n.tls.Get())
	if err := tlsConn.Handshake(); err != nil {
		return nil, classifyTLSError(err)
	}
	h := n.greeting()
	h.subject = uint64(l)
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
	var (
		notTLS    tls.RecordHeaderError
		verifyErr *tls.CertificateVerificationError
	)
	switch {
	case errors.As(err, &notTLS) && string(notTLS.RecordHeader[:4]) == "TRLP":
		return errOldBuild
	case errors.As(err, &verifyErr):
		return fmt.Errorf("%w: %w", errSecret, err)
	}
	return err
}
