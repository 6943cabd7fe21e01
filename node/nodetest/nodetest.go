// Package nodetest provides helpers for tests that start a node or parts of a node.
package nodetest

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"testing"
)

// Port range for tests. It is below the ephemeral port range, so that an outgoing connection cannot
// take a port before a node listens on it. It does not overlap the range that package bench uses.
const (
	firstPort = 12000
	blockSize = 50
	blocks    = 280
)

// ports allocates this process's ports. "go test" runs several processes concurrently, and a port
// appears free until a node listens on it, or while the node restarts. A process therefore claims a
// block of ports by listening on the block's first port until it exits.
var ports struct {
	sync.Mutex
	claims    []net.Listener // retained so that the garbage collector does not close them
	next, end int            // unused ports of the most recently claimed block
}

// FreeAddr returns a loopback address whose port is free for both TCP and UDP. It does not return
// an address twice, or an address that it has returned in another running process. It is safe for
// concurrent use.
func FreeAddr(tb testing.TB) string {
	tb.Helper()
	addr, err := FindFreeAddr(tb.Context())
	if err != nil {
		tb.Fatal(err)
	}
	return addr
}

// FindFreeAddr is like [FreeAddr], but returns an error instead of failing a test.
func FindFreeAddr(ctx context.Context) (string, error) {
	ports.Lock()
	defer ports.Unlock()
	for {
		if ports.next == ports.end {
			claim, first, err := claimBlock(ctx)
			if err != nil {
				return "", err
			}
			ports.claims = append(ports.claims, claim)
			ports.next = first + 1
			ports.end = first + blockSize
		}
		addr := loopback(ports.next)
		ports.next++
		if isFree(ctx, addr) {
			return addr, nil
		}
	}
}

// claimBlock listens on the first port of an unclaimed block. It returns the listener and the port.
func claimBlock(ctx context.Context) (net.Listener, int, error) {
	var listen net.ListenConfig
	for _, block := range rand.Perm(blocks) {
		port := firstPort + block*blockSize
		if claim, err := listen.Listen(ctx, "tcp", loopback(port)); err == nil {
			return claim, port, nil
		}
	}
	return nil, 0, errors.New("no free port")
}

func loopback(port int) string { return net.JoinHostPort("127.0.0.1", strconv.Itoa(port)) }

func isFree(ctx context.Context, addr string) bool {
	var listen net.ListenConfig
	tcp, err := listen.Listen(ctx, "tcp", addr)
	if err != nil {
		return false
	}
	defer func() { _ = tcp.Close() }() // The listener is unused, so a close error is harmless.
	udp, err := listen.ListenPacket(ctx, "udp", addr)
	if err != nil {
		return false
	}
	_ = udp.Close() // The socket is unused, so a close error is harmless.
	return true
}
