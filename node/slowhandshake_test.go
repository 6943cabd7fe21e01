package node_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
)

// A dialer writes five times during a handshake, which therefore takes longer than both the dial
// timeout and the link timeout.
const (
	handshakeWrites     = 5
	handshakeWriteDelay = 700 * time.Millisecond
)

// slowSockets delays the handshakes on the cluster port, as a shortage of CPU time does.
type slowSockets struct{ node.Sockets }

func (s slowSockets) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := s.Sockets.DialContext(ctx, network, address)
	if err != nil || !strings.HasSuffix(address, fmt.Sprint(":", clusterPort)) {
		return conn, err
	}
	return &slowConn{Conn: conn}, nil
}

type slowConn struct {
	net.Conn
	writes int // number of delayed writes; TLS serializes the calls of Write
}

func (c *slowConn) Write(b []byte) (int, error) {
	if c.writes < handshakeWrites {
		c.writes++
		time.Sleep(handshakeWriteDelay)
	}
	return c.Conn.Write(b)
}

func TestClusterFormsAndRestartsWithSlowHandshakes(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster twice")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, func(_ int, cfg *node.Config) { cfg.Sockets = slowSockets{cfg.Sockets} })
		checkNoRejections := func() {
			for i, m := range c.machines {
				for _, line := range m.log.read() {
					if strings.Contains(line, "is not responding") || strings.Contains(line, "peer rejected") {
						t.Errorf("node %d rejected a peer: %s", i+1, line)
					}
				}
			}
		}
		checkNoRejections()
		for i := range c.nodes {
			c.stop(i)
		}
		for _, m := range c.machines {
			m.log.clear() // A node is right to reject the peers that stopped before it.
		}
		c.start(3, 0, 1, 2)
		c.write(0, app, "after")
		checkNoRejections()
	})
}

func (b *logBuffer) clear() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.lines = nil
}
