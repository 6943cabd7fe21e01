package simtest

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// bufferSize is the number of unread bytes at which Write blocks.
	bufferSize = 256 << 10
	// alertSize is additional space for a write of at most that size. Closing a TLS connection
	// sends an alert, and callers do that while they hold a lock, so blocking would stop the clock.
	alertSize = 32

	// A connection that is cut fails after the timeouts that package peer sets on its sockets.
	unacknowledgedTimeout = 2 * time.Second // from the first write
	keepAliveTimeout      = 8 * time.Second // from the cut; a real Raft connection takes 18 s
)

// segment is the unread data of one write.
type segment struct {
	data    []byte
	arrival time.Time
}

// conn is one end of a TCP connection. It implements [net.Conn].
type conn struct {
	network *Network
	host    *Host
	peer    *conn
	addr    netip.AddrPort
	dialer  netip.Addr     // host that opened the connection
	target  netip.AddrPort // address that it dialed

	readable, writable          sync.Cond
	readDeadline, writeDeadline time.Time
	inbox                       []segment
	unread                      int       // number of bytes in inbox
	failAt                      time.Time // time at which this end times out; zero unless it is cut
	err                         error     // reason why this end is closed
}

func (c *conn) isCut() bool { return !c.failAt.IsZero() }

func (c *conn) setCut(cut bool) {
	if c.check(time.Time{}) != nil || cut == c.isCut() {
		return
	}
	c.failAt = time.Time{}
	if cut {
		c.failAt = time.Now().Add(keepAliveTimeout)
	}
	c.wake()
}

func (c *conn) wake() {
	c.readable.Broadcast()
	c.writable.Broadcast()
}

func (c *conn) fail(err error) {
	if c.err != nil {
		return
	}
	if c.isCut() { // The data that the other end has not received is lost.
		c.peer.inbox = nil
	}
	c.err, c.inbox = err, nil
	delete(c.network.conns, c)
	c.wake()
	c.peer.wake()
}

// check returns the error of an operation with the given deadline, or nil if it may continue.
func (c *conn) check(deadline time.Time) error {
	if hasPassed(c.failAt) {
		c.fail(syscall.ETIMEDOUT)
	}
	if c.err == nil && hasPassed(deadline) {
		return os.ErrDeadlineExceeded
	}
	return c.err
}

func hasPassed(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// earlier returns the earlier of two times. The zero time means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || (!b.IsZero() && b.Before(a)) {
		return b
	}
	return a
}

// wait blocks until cond is signaled, the given time is reached or the connection times out.
func (c *conn) wait(cond *sync.Cond, until time.Time) {
	until = earlier(until, c.failAt)
	if !until.IsZero() {
		defer time.AfterFunc(time.Until(until), func() {
			cond.L.Lock()
			defer cond.L.Unlock()
			cond.Broadcast()
		}).Stop()
	}
	cond.Wait()
}

func (c *conn) Read(b []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for {
		switch err := c.check(c.readDeadline); {
		case err != nil:
			return 0, opError("read", c.peer.addr, err)
		case len(b) == 0:
			return 0, nil
		case c.isCut(), len(c.inbox) == 0 && c.peer.err == nil:
			c.wait(&c.readable, c.readDeadline)
		case len(c.inbox) == 0 && errors.Is(c.peer.err, net.ErrClosed) && !c.peer.isCut():
			return 0, io.EOF
		case len(c.inbox) == 0:
			return 0, opError("read", c.peer.addr, syscall.ECONNRESET)
		case !hasPassed(c.inbox[0].arrival):
			c.wait(&c.readable, earlier(c.readDeadline, c.inbox[0].arrival))
		default:
			s := &c.inbox[0]
			n := copy(b, s.data)
			s.data = s.data[n:]
			if len(s.data) == 0 {
				c.inbox = c.inbox[1:]
			}
			c.unread -= n
			c.peer.writable.Broadcast()
			return n, nil
		}
	}
}

func (c *conn) Write(b []byte) (written int, _ error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.host.sent++
	limit := bufferSize
	if len(b) <= alertSize {
		limit += alertSize
	}
	for written < len(b) {
		if err := c.check(c.writeDeadline); err != nil {
			return written, opError("write", c.peer.addr, err)
		}
		if c.isCut() {
			c.failAt = earlier(c.failAt, time.Now().Add(unacknowledgedTimeout))
			c.readable.Broadcast()
		} else if c.peer.err != nil && c.peer.unread > 0 {
			// As in TCP, the first write after an orderly close succeeds.
			return written, opError("write", c.peer.addr, syscall.EPIPE)
		}
		n := min(len(b)-written, limit-c.peer.unread)
		if n <= 0 {
			c.wait(&c.writable, c.writeDeadline)
			continue
		}
		delay := max(c.network.latency, time.Until(c.host.resumes), time.Until(c.peer.host.resumes))
		c.peer.inbox = append(c.peer.inbox, segment{bytes.Clone(b[written : written+n]), time.Now().Add(delay)})
		c.peer.unread += n
		c.peer.readable.Broadcast()
		written += n
	}
	return written, nil
}

func (c *conn) Close() error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.fail(net.ErrClosed)
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.addr) }
func (c *conn) RemoteAddr() net.Addr { return c.peer.LocalAddr() }

func (c *conn) SetDeadline(t time.Time) error {
	return errors.Join(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.readDeadline = t
	c.readable.Broadcast()
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	c.writeDeadline = t
	c.writable.Broadcast()
	return nil
}
