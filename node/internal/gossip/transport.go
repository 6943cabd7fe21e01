package gossip

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// These constants limit inbound TCP streams. Without them, any host could open an unlimited number
// of streams, and memberlist would read up to 20 MB from each before discovering that the sender
// lacks the gossip key.
const (
	// maxStreams limits the number of open inbound streams, and maxStreamsPerHost limits the number
	// from a single host. Legitimate state exchanges last milliseconds and occur every few seconds.
	maxStreams        = 64
	maxStreamsPerHost = 16
	// maxStreamBytes is the maximum number of bytes read from one stream. It is enough for the
	// state of more than a thousand nodes with 512 bytes of metadata each.
	maxStreamBytes = 1 << 20
)

var errStreamTooLong = errors.New("gossip: stream exceeds size limit")

// transport wraps memberlist's network transport. It enforces limits on streams, and aborts open
// streams and pending dials on shutdown.
type transport struct {
	memberlist.NodeAwareTransport
	sockets Sockets
	address netip.AddrPort // listen address; a zero IP address means all local addresses
	streams chan net.Conn
	stop    chan struct{}
	pump    sync.WaitGroup
	once    sync.Once
	mu      struct {
		sync.Mutex
		closed  bool
		next    uint64
		open    map[uint64]func() // functions that close each open stream or cancel each pending dial
		perHost map[netip.Addr]int
		inbound int // number of open inbound streams
	}
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

// Sockets opens the gossip port and connects to other nodes.
type Sockets interface {
	// ListenGossip opens UDP and TCP sockets on the same port, and returns the port's number.
	ListenGossip(addr netip.AddrPort) (memberlist.NodeAwareTransport, uint16, error)
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// systemSockets implements [Sockets] on the operating system's network.
type systemSockets struct {
	net.Dialer
	logger *log.Logger
}

func (s *systemSockets) ListenGossip(addr netip.AddrPort) (memberlist.NodeAwareTransport, uint16, error) {
	ip, port := addr.Addr(), addr.Port()
	cfg := &memberlist.NetTransportConfig{BindAddrs: []string{""}, BindPort: int(port), Logger: s.logger}
	if ip.IsValid() {
		cfg.BindAddrs[0] = ip.String()
	}
	inner, err := memberlist.NewNetTransport(cfg)
	// Retry if the OS chose the port, because a port that is free for TCP may already be in use for
	// UDP.
	for tries := 1; err != nil && port == 0 && tries < 10; tries++ {
		inner, err = memberlist.NewNetTransport(cfg)
	}
	if err != nil {
		return nil, 0, err
	}
	return inner, uint16(inner.GetAutoBindPort()), nil
}

// listen opens the gossip port and starts accepting streams.
func listen(sockets Sockets, ip netip.Addr, port uint16) (*transport, error) {
	inner, port, err := sockets.ListenGossip(netip.AddrPortFrom(ip, port))
	if err != nil {
		return nil, fmt.Errorf("gossip: listen: %w", err)
	}
	t := &transport{NodeAwareTransport: inner, sockets: sockets, address: netip.AddrPortFrom(ip, port), streams: make(chan net.Conn), stop: make(chan struct{})}
	t.mu.open = make(map[uint64]func())
	t.mu.perHost = make(map[netip.Addr]int)
	t.pump.Go(t.accept)
	return t, nil
}

// StreamCh returns the channel on which memberlist receives inbound streams.
func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

func (t *transport) accept() {
	for {
		select {
		case <-t.stop:
			return
		case conn := <-t.NodeAwareTransport.StreamCh():
			s, ok := t.admit(conn)
			if !ok {
				_ = conn.Close()
				continue
			}
			select {
			case t.streams <- s:
			case <-t.stop:
				_ = s.Close()
				return
			}
		}
	}
}

// admit registers an inbound stream. It returns false if a stream limit has been reached or the
// transport is closed.
func (t *transport) admit(conn net.Conn) (*stream, bool) {
	from, _ := netip.ParseAddrPort(conn.RemoteAddr().String())
	host := from.Addr().Unmap()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.closed || t.mu.inbound >= maxStreams || t.mu.perHost[host] >= maxStreamsPerHost {
		return nil, false
	}
	t.mu.inbound++
	t.mu.perHost[host]++
	id := t.add(func() { _ = conn.Close() })
	return &stream{Conn: conn, remaining: maxStreamBytes, release: func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.mu.open, id)
		t.mu.inbound--
		t.mu.perHost[host]--
		if t.mu.perHost[host] == 0 {
			delete(t.mu.perHost, host)
		}
	}}, true
}

// add registers a function that closes an open stream, and returns its key. The caller must hold
// t.mu.
func (t *transport) add(closeFn func()) uint64 {
	t.mu.next++
	t.mu.open[t.mu.next] = closeFn
	return t.mu.next
}

// DialTimeout opens a stream to address.
func (t *transport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: address}, timeout)
}

// DialAddressTimeout opens a stream to the given address. Calling closeStreams aborts both the dial
// and the stream.
func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	t.mu.Lock()
	if t.mu.closed {
		t.mu.Unlock()
		return nil, net.ErrClosed
	}
	id := t.add(cancel)
	t.mu.Unlock()

	conn, err := t.sockets.DialContext(ctx, "tcp", a.Addr)

	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		delete(t.mu.open, id)
		return nil, err
	}
	if t.mu.closed {
		_ = conn.Close()
		delete(t.mu.open, id)
		return nil, net.ErrClosed
	}
	t.mu.open[id] = func() { _ = conn.Close() }
	return &stream{Conn: conn, remaining: maxStreamBytes, release: func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.mu.open, id)
	}}, nil
}

// closeStreams closes all open streams and rejects new ones. UDP packets are not affected.
func (t *transport) closeStreams() {
	t.mu.Lock()
	t.mu.closed = true
	closers := make([]func(), 0, len(t.mu.open))
	for _, closeFn := range t.mu.open {
		closers = append(closers, closeFn)
	}
	t.mu.Unlock()
	for _, closeFn := range closers {
		closeFn()
	}
}

// Shutdown closes all streams and sockets, and returns once the listeners have stopped.
func (t *transport) Shutdown() error {
	t.closeStreams()
	var err error
	t.once.Do(func() {
		// Shut down memberlist's network transport before stopping the goroutine that receives its
		// inbound connections, because the transport may still send that goroutine one last
		// connection.
		err = t.NodeAwareTransport.Shutdown()
		close(t.stop)
		t.pump.Wait()
	})
	return err
}

// stream is a connection with a limit on the total number of bytes read.
type stream struct {
	net.Conn
	remaining int // number of bytes that may still be read; needs no lock, because reads are never concurrent
	once      sync.Once
	release   func()
}

func (s *stream) Read(b []byte) (int, error) {
	if s.remaining <= 0 {
		return 0, errStreamTooLong
	}
	n, err := s.Conn.Read(b[:min(len(b), s.remaining)])
	s.remaining -= n
	return n, err
}

func (s *stream) Close() error {
	s.once.Do(s.release)
	return s.Conn.Close()
}
