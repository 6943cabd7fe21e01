package simtest

import (
	"bytes"
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"
)

// ListenGossip opens a port for connections and datagrams. It returns the transport and the port
// number, which it chooses if the port of addr is 0. Datagrams have no latency.
func (h *Host) ListenGossip(addr netip.AddrPort) (memberlist.NodeAwareTransport, uint16, error) {
	t := &gossipTransport{packets: make(chan *memberlist.Packet, backlog)}
	t.receive = func(from netip.AddrPort, datagram []byte) {
		select {
		case t.packets <- &memberlist.Packet{Buf: bytes.Clone(datagram), From: net.UDPAddrFromAddrPort(from), Timestamp: time.Now()}:
		default: // The receive buffer is full.
		}
	}
	if err := h.bind(&t.listener, addr); err != nil {
		return nil, 0, err
	}
	return t, t.addr.Port(), nil
}

// gossipTransport implements [memberlist.NodeAwareTransport].
type gossipTransport struct {
	listener
	packets chan *memberlist.Packet
}

func (t *gossipTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *gossipTransport) StreamCh() <-chan net.Conn           { return t.queue }
func (t *gossipTransport) Shutdown() error                     { return t.Close() }

func (t *gossipTransport) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	addr, err := netip.ParseAddr(ip)
	return addr.AsSlice(), port, err
}

func (t *gossipTransport) WriteTo(b []byte, address string) (time.Time, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return time.Time{}, err
	}
	n := t.host.network
	n.mu.Lock()
	defer n.mu.Unlock()
	t.host.sent++
	l := n.listeners[to]
	isListening := l != nil && l.receive != nil && !l.host.isPaused()
	canSend := t.isOpen() && !t.host.isPaused()
	if isListening && canSend && !n.drops(t.host.ip, to) {
		l.receive(t.addr, b)
	}
	return time.Now(), nil
}

func (t *gossipTransport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return t.WriteTo(b, a.Addr)
}

func (t *gossipTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.host.DialContext(ctx, "tcp", address)
}

func (t *gossipTransport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return t.DialTimeout(a.Addr, timeout)
}
