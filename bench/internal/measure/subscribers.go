package measure

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// subscriberGroup is a set of live query clients.
type subscriberGroup struct {
	counting bool         // whether the clients count entities instead of discarding their messages
	received atomic.Int64 // number of entities that all clients have counted
	streams  []net.Conn
	reading  sync.WaitGroup
}

// open opens a stream and returns after receiving the initial query result. On loopback, each
// client uses its own source address, because the server limits the number of streams per client.
func (a *subscriberGroup) open(at client.Target, path string) error {
	dialer := net.Dialer{Timeout: client.Timeout}
	if to, err := netip.ParseAddrPort(at.Addr); err == nil && to.Addr().IsLoopback() && to.Addr().Is4() {
		n := len(a.streams)
		dialer.LocalAddr = &net.TCPAddr{IP: net.IPv4(127, 1, byte(n>>8), byte(n))}
	}
	conn, err := client.Dial(&dialer, at.Addr)
	if err != nil {
		return fmt.Errorf("open stream: %w", err)
	}
	a.streams = append(a.streams, conn)
	in := bufio.NewReaderSize(conn, 1<<10)
	if _, err := conn.Write(at.Request(http.MethodGet, path, nil, "Accept: text/event-stream")); err != nil {
		return fmt.Errorf("open stream: %w", err)
	}
	for {
		line, err := in.ReadSlice('\n')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return fmt.Errorf("stream closed before its first message: %w", err)
		}
		if bytes.HasPrefix(line, []byte(": ")) {
			return fmt.Errorf("server rejected the stream: %s", bytes.TrimSpace(line))
		}
		if bytes.HasPrefix(line, []byte("data: ")) {
			break
		}
	}
	a.reading.Go(func() { a.read(conn, in) })
	return nil
}

// read consumes a stream until it is closed.
func (a *subscriberGroup) read(conn net.Conn, in *bufio.Reader) {
	for {
		if !a.counting {
			if !discard(conn) {
				return
			}
			continue
		}
		part, err := in.ReadSlice(',')
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return
		}
		if bytes.HasPrefix(part, []byte(`"number":`)) {
			a.received.Add(1)
		}
	}
}

// discardBuffer is the receive buffer for discarded data. It is never read.
var discardBuffer [1 << 20]byte

// discard drops the next available data from conn, without copying it if possible, and reports
// whether the connection is still open. The clients share a machine with the server, and parsing
// the events for thousands of clients would use more CPU time than the server needs to send them.
func discard(conn net.Conn) bool {
	socket, plain := conn.(*net.TCPConn)
	if !plain { // A TLS connection must be read normally, because the TLS layer has to process every byte.
		_, err := conn.Read(make([]byte, 1<<10))
		return err == nil
	}
	raw, err := socket.SyscallConn()
	n := 0
	if err == nil {
		err = raw.Read(func(fd uintptr) bool {
			n, _, err = syscall.Recvfrom(int(fd), discardBuffer[:], syscall.MSG_TRUNC)
			return !errors.Is(err, syscall.EAGAIN)
		})
	}
	return err == nil && n > 0
}

func (a *subscriberGroup) close() {
	for _, conn := range a.streams {
		_ = conn.Close() // No request is in flight.
	}
	a.reading.Wait()
}
