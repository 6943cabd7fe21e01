package peer

import (
	"context"
	"net"
	"time"
)

// Sockets opens TCP ports and connections.
type Sockets interface {
	Listen(ctx context.Context, network, address string) (net.Listener, error)
	DialContext(ctx context.Context, network, address string) (net.Conn, error)
}

// systemSockets implements [Sockets] on the operating system's network.
type systemSockets struct {
	*net.ListenConfig
	net.Dialer
}

// tcpUserTimeout is the time for which sent data may remain unacknowledged before the connection
// fails, on platforms that support the option. Linux also counts time during which the receive
// window is zero; see the package documentation.
const tcpUserTimeout = 2 * time.Second

// keepAlive returns the TCP keep-alive settings that detect idle connections to an unreachable
// machine.
func keepAlive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: 5 * time.Second, Interval: time.Second, Count: 3}
}

// relaxKeepAlive reduces the keep-alive probes of a Raft connection. Each partition has several
// unused connections, whose probes would otherwise be most of an idle cluster's packets.
func relaxKeepAlive(raw net.Conn, l StreamID) {
	if tcp, ok := raw.(*net.TCPConn); ok && l != StreamRPC && l != StreamAPI {
		cfg := keepAlive()
		cfg.Idle = 15 * time.Second
		_ = tcp.SetKeepAliveConfig(cfg) // After a failure, the previous settings still apply.
	}
}

// listenConfig returns the socket options for the listener. The net package enables TCP_NODELAY by
// default on both accepted and dialed sockets.

func listenConfig() *net.ListenConfig {
	return &net.ListenConfig{Control: limitUnacknowledged, KeepAliveConfig: keepAlive()}
}

func dialConfig() net.Dialer {
	return net.Dialer{Control: limitUnacknowledged, KeepAliveConfig: keepAlive()}
}
