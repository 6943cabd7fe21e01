package simtest

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

const (
	backlog        = 1024        // maximum number of connections or datagrams that wait at a port
	redialInterval = time.Second // interval at which a dropped connection request is sent again
	firstEphemeral = 32768
)

// Network is an in-memory IP network. It must not be shared between synctest bubbles. It is
// safe for concurrent use.
type Network struct {
	latency time.Duration

	mu        sync.Mutex // guards the fields below, and all hosts, listeners and connections
	cuts      []Cut
	listeners map[netip.AddrPort]*listener
	conns     map[*conn]struct{} // open ends of connections
	ports     int                // number of ephemeral ports that have been assigned
}

// NewNetwork returns a network that delays data by the given one-way latency, which may be zero.
func NewNetwork(latency time.Duration) *Network {
	return &Network{latency: latency, listeners: map[netip.AddrPort]*listener{}, conns: map[*conn]struct{}{}}
}

// Cut is a firewall rule. It silently drops the datagrams that From sends to a port of To, and all
// traffic of the connections that From opens, or has opened, to that port. It does not affect the
// connections that To opens, or traffic within a host. A zero field matches everything.
type Cut struct {
	From, To string // IP addresses
	Port     uint16
}

// Link returns the rules that drop all traffic between two hosts.
func Link(a, b string) []Cut { return []Cut{{From: a, To: b}, {From: b, To: a}} }

// Isolation returns the rules that drop all traffic between a host and the other hosts.
func Isolation(ip string) []Cut { return Link(ip, "") }

// Cut adds firewall rules.
func (n *Network) Cut(cuts ...Cut) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.setCuts(append(n.cuts, cuts...))
}

// Heal removes all firewall rules. Connections that have not timed out deliver their pending data.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.setCuts(nil)
}

func (n *Network) setCuts(cuts []Cut) {
	n.cuts = cuts
	for c := range n.conns {
		c.setCut(n.drops(c.dialer, c.target))
	}
}

// Drops reports whether a firewall rule prevents connections from one host to a port of another.
func (n *Network) Drops(from, to string, port uint16) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.drops(netip.MustParseAddr(from), netip.AddrPortFrom(netip.MustParseAddr(to), port))
}

func (n *Network) drops(from netip.Addr, to netip.AddrPort) bool {
	return from != to.Addr() && slices.ContainsFunc(n.cuts, func(c Cut) bool {
		return (c.From == "" || c.From == from.String()) && (c.To == "" || c.To == to.Addr().String()) && (c.Port == 0 || c.Port == to.Port())
	})
}

// Host provides the sockets of one process. It implements node.Sockets.
type Host struct {
	network *Network
	ip      netip.Addr
	killed  bool
	sent    int
	resumes time.Time // end of the latest pause
}

// Sent returns the number of messages that the process has sent. Each datagram and each write to a
// connection is one message.
func (h *Host) Sent() int {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	return h.sent
}

// Host returns the sockets of a new process on the machine with the given IP address.
func (n *Network) Host(ip string) *Host { return &Host{network: n, ip: netip.MustParseAddr(ip)} }

// Pause delays the data that the process sends or receives on its connections until d has elapsed.
// As with a suspended process, and unlike with a [Cut], the connections stay open and old messages
// arrive afterward. Its datagrams are lost, and its timers are not affected.
func (h *Host) Pause(d time.Duration) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	h.resumes = time.Now().Add(d)
}

func (h *Host) isPaused() bool { return time.Now().Before(h.resumes) }

// Kill closes all sockets of the process and prevents it from opening new ones. Connections to its
// ports are then refused. To simulate the loss of the machine, apply [Isolation] first.
func (h *Host) Kill() {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	h.killed = true
	for _, l := range n.listeners {
		if l.host == h {
			l.close()
		}
	}
	for c := range n.conns {
		if c.host == h {
			c.fail(syscall.ECONNRESET)
		}
	}
}

func (h *Host) ephemeralAddr() netip.AddrPort {
	h.network.ports++
	return netip.AddrPortFrom(h.ip, uint16(firstEphemeral+h.network.ports%firstEphemeral))
}

// Listen is like [net.ListenConfig.Listen] for TCP. The address must be the host's IP address with
// a port, which may be 0.
func (h *Host) Listen(_ context.Context, _, address string) (net.Listener, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	l := &listener{}
	if err := h.bind(l, addr); err != nil {
		return nil, err
	}
	return l, nil
}

func (h *Host) bind(l *listener, addr netip.AddrPort) error {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	if h.killed || addr.Addr() != h.ip {
		return opError("listen", addr, syscall.EADDRNOTAVAIL)
	}
	if addr.Port() == 0 {
		addr = h.ephemeralAddr()
	}
	if n.listeners[addr] != nil {
		return opError("listen", addr, syscall.EADDRINUSE)
	}
	l.host = h
	l.addr = addr
	l.queue = make(chan net.Conn, backlog)
	l.closed = make(chan struct{})
	n.listeners[addr] = l
	return nil
}

// DialContext is like [net.Dialer.DialContext] for TCP, but does not resolve names.
func (h *Host) DialContext(ctx context.Context, _, address string) (net.Conn, error) {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	for delay := 2 * h.network.latency; ; delay = redialInterval {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return nil, opError("dial", addr, ctx.Err())
		}
		c, err := h.connect(addr)
		if err != nil {
			return nil, err
		}
		if c != nil {
			return c, nil
		}
	}
}

// connect returns neither a connection nor an error if the request is dropped.
func (h *Host) connect(addr netip.AddrPort) (net.Conn, error) {
	n := h.network
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.listeners[addr]
	switch {
	case h.killed:
		return nil, opError("dial", addr, syscall.ENETDOWN)
	case n.drops(h.ip, addr), l != nil && len(l.queue) == backlog:
		return nil, nil
	case l == nil:
		return nil, opError("dial", addr, syscall.ECONNREFUSED)
	}
	client := &conn{host: h, addr: h.ephemeralAddr()}
	client.peer = &conn{host: l.host, addr: addr, peer: client}
	for _, c := range []*conn{client, client.peer} {
		c.network = n
		c.dialer = h.ip
		c.target = addr
		c.readable.L = &n.mu
		c.writable.L = &n.mu
		n.conns[c] = struct{}{}
	}
	l.queue <- client.peer
	return client, nil
}

func opError(op string, addr netip.AddrPort, err error) error {
	return &net.OpError{Op: op, Net: "tcp", Addr: net.TCPAddrFromAddrPort(addr), Err: err}
}

// listener implements [net.Listener].
type listener struct {
	host    *Host
	addr    netip.AddrPort
	queue   chan net.Conn
	closed  chan struct{}
	receive func(from netip.AddrPort, datagram []byte) // nil if the port accepts no datagrams
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, opError("accept", l.addr, net.ErrClosed)
	}
}

func (l *listener) Close() error {
	l.host.network.mu.Lock()
	defer l.host.network.mu.Unlock()
	l.close()
	return nil
}

func (l *listener) isOpen() bool { return l.host.network.listeners[l.addr] == l }

func (l *listener) close() {
	if !l.isOpen() {
		return
	}
	delete(l.host.network.listeners, l.addr)
	close(l.closed)
	for {
		select {
		case c := <-l.queue:
			c.(*conn).fail(syscall.ECONNRESET)
		default:
			return
		}
	}
}
