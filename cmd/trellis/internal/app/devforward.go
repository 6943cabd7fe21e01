package app

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
)

// forwardFirstPort listens on the API address of node 1, which must have exited, and forwards each
// connection to another node until ctx is canceled. Commands, stored logins and the printed URLs
// all use that address, so they continue to work.
func (d *devCluster) forwardFirstPort(ctx context.Context) error {
	listener, err := net.Listen("tcp", d.addr(0, 0))
	if err != nil {
		return err
	}
	fmt.Fprintf(d.out, "Port %d now forwards requests to the other nodes.\n", d.port)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running.Go(func() {
		<-ctx.Done()
		_ = listener.Close() // Closing only interrupts Accept.
	})
	for {
		conn, err := listener.Accept()
		if err != nil {
			return err
		}
		running.Go(func() { d.forward(ctx, conn) })
	}
}

// forward relays conn to the first other node that accepts a connection, and then closes it.
func (d *devCluster) forward(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	for i := 1; i < d.nodes; i++ {
		node, err := new(net.Dialer).DialContext(ctx, "tcp", d.addr(0, i))
		if err == nil {
			relay(ctx, conn, node)
			return
		}
	}
}

// relay copies data in both directions until either side disconnects or ctx is canceled. It closes
// both connections, which is how the other side learns of an error.
func relay(ctx context.Context, a, b net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	copyUntilClosed := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		cancel()
	}
	var copying sync.WaitGroup
	copying.Go(func() { copyUntilClosed(a, b) })
	copying.Go(func() { copyUntilClosed(b, a) })
	<-ctx.Done()
	a.Close()
	b.Close()
	copying.Wait()
}
