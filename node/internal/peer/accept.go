package peer

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/storage/entity"
)

// Bounds of the exponential backoff after an accept error. Such errors are often transient, for
// example when the process has run out of file descriptors.
const (
	minAcceptDelay = 5 * time.Millisecond
	maxAcceptDelay = 200 * time.Millisecond
)

// acceptLoop accepts connections until the network is closed.
func (n *Network) acceptLoop() {
	retries := 0
	for {
		raw, err := n.listener.Accept()
		if err == nil {
			retries = 0
			n.startHandshake(raw)
			continue
		}
		if !n.sleep(backoff.Delay(minAcceptDelay, maxAcceptDelay, retries)) {
			return
		}
		if retries == 0 {
			n.cfg.Log.Warn("failed to accept peer connection; retrying", "err", err)
		}
		retries++
	}
}

// sleep waits for the given duration. It returns false if the network is closed first.
func (n *Network) sleep(wait time.Duration) bool {
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-n.closed:
		return false
	}
}

// startHandshake starts the handshake for an accepted connection, or closes the connection if too
// many handshakes are in progress.
func (n *Network) startHandshake(raw net.Conn) {
	select {
	case n.slots <- struct{}{}:
	default:
		_ = raw.Close()
		n.recordRejection(raw, TooManyHandshakes, nil)
		return
	}
	n.running.Go(func() {
		defer func() { <-n.slots }()
		n.handleConn(raw)
	})
}

// handleConn performs the handshake and passes the connection to the requested stream's listener.
// It closes the connection on failure.
func (n *Network) handleConn(raw net.Conn) {
	l, c, err := n.serverHandshake(raw)
	if err == nil {
		err = raw.SetDeadline(time.Time{})
		if err != nil {
			l.release()
		}
	}
	if err != nil {
		_ = raw.Close()
		n.recordRejection(raw, reasonOf(err), err)
		return
	}
	relaxKeepAlive(raw, l.name)
	n.counts.accept()
	l.put(c)
}

// serverHandshake runs the accepting side of the handshake. It returns the connection and the
// requested stream's listener. On success, a slot in the listener's queue is reserved for the
// connection.
func (n *Network) serverHandshake(raw net.Conn) (*streamListener, *conn, error) {
	end, err := n.trackHandshake(&handshake{abort: func() { _ = raw.Close() }})
	if err != nil {
		return nil, nil, err
	}
	defer end()
	if err := raw.SetDeadline(time.Now().Add(n.cfg.HandshakeTimeout)); err != nil {
		return nil, nil, err
	}
	tlsConn := tls.Server(raw, n.tls.Get())
	if err := tlsConn.Handshake(); err != nil {
		return nil, nil, fmt.Errorf("%w: %w", errTLS, err)
	}
	h, err := readGreeting(tlsConn)
	if err != nil {
		return nil, nil, err
	}

	l := n.listenerFor(StreamID(h.subject))
	response := n.greeting()
	verdict := statusWrongCluster
	if !differentClusters(h.cluster, response.cluster) {
		verdict = l.reserve()
	} else if n.cfg.OnOtherCluster != nil {
		n.cfg.OnOtherCluster(h.id, h.cluster)
	}
	response.subject = uint64(verdict)
	_, err = tlsConn.Write(appendGreeting(nil, &response))
	if verdict != statusOK { // Report the rejection even if the response could not be sent.
		return nil, nil, &rejectionError{status: verdict, dialer: h}
	}
	if err != nil {
		l.release()
		return nil, nil, err
	}
	if err := n.verify(tlsConn, h.id); err != nil {
		l.release()
		return nil, nil, err
	}
	return l, &conn{Conn: tlsConn, remote: h.id}, nil
}

// differentClusters reports whether two cluster IDs are both nonzero and unequal, in which case the
// nodes reject each other.
func differentClusters(a, b entity.ID) bool { return a != b && !a.IsZero() && !b.IsZero() }

// errTLS is wrapped by all TLS handshake errors.
var errTLS = errors.New("TLS handshake failed")

// rejectionError reports that a connection was rejected even though the dialing node proved that it
// has the cluster secret.
type rejectionError struct {
	status status
	dialer greeting
}

func (r *rejectionError) Error() string { return r.Unwrap().Error() }
func (r *rejectionError) Unwrap() error { return r.status.err() }

// err returns the error that Dial reports when it receives the handshake status s, or nil for
// statusOK.
func (s status) err() error {
	switch s {
	case statusOK:
		return nil
	case statusNoStream:
		return errNoStream
	case statusWrongCluster:
		return errOtherCluster
	case statusBusy:
		return errBusy
	}
	return errMalformed
}

// reasonOf classifies the error that caused an accepted connection to be rejected.
func reasonOf(err error) Reason {
	var (
		notTLS    tls.RecordHeaderError
		verifyErr *tls.CertificateVerificationError
		network   *net.OpError
	)
	switch {
	case errors.Is(err, errOtherCluster):
		return OtherCluster
	case errors.Is(err, errNoStream):
		return NoStream
	case errors.Is(err, errBusy):
		return Busy
	case errors.Is(err, errMalformed), errors.As(err, &notTLS):
		return Malformed
	case errors.Is(err, os.ErrDeadlineExceeded):
		return Timeout
	case errors.As(err, &verifyErr), errors.As(err, &network) && network.Op == "remote error":
		return WrongSecret // One of the two sides rejected the other's certificate.
	// Treat net.ErrClosed as a broken connection; it occurs when this node shuts down.
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, net.ErrClosed):
		return Broken
	case errors.Is(err, errTLS):
		return TLSFailed
	}
	return Broken
}
