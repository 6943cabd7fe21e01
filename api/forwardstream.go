package api

import (
	"bufio"
	"context"
	"net"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// relayBuffer is the size of the buffer used to relay a change stream.
	relayBuffer = 4 << 10
	// relayIdleTimeout is the maximum time to wait for data from another node. It exceeds both the
	// one-minute limit of a long poll and the keep-alive interval of a stream.
	relayIdleTimeout = 90 * time.Second
)

// forwardStream sends a request to another node and relays the response until either side closes
// the connection. The stream counts against the stream limits of the client's address and of the
// organization in the path.
func (s *Server) forwardStream(fh *fasthttp.RequestCtx, req *wire.Request, out *fasthttp.Request, node string, dial dialFunc) error {
	from := req.Budget().Client()
	if !s.limits.Streams.Take(from, 1) {
		return fault.New(fault.Overloaded, "too many streams")
	}
	release := func() { s.limits.Streams.Release(from, 1) }
	ctx, cancel := context.WithTimeout(s.ctx, s.cfg.DialTimeout)
	defer cancel()
	conn, err := dial(ctx, node)
	if err != nil {
		release()
		return dialError(ctx, err)
	}
	out.SetConnectionClose()
	err = conn.SetDeadline(time.Now().Add(s.cfg.RequestTimeout))
	if err == nil {
		writer := bufio.NewWriterSize(conn, relayBuffer)
		if err = out.Write(writer); err == nil {
			err = writer.Flush()
		}
	}
	if err != nil {
		release()
		_ = conn.Close() // The earlier error takes precedence.
		return err
	}
	claim := wire.Guard(s.cfg.WriteTimeout, func() {
		release()
		_ = conn.Close() // No data was relayed, so the error is irrelevant.
	})
	wire.Hijack(fh, func(client net.Conn) {
		if !claim() {
			_ = client.Close() // No data was written, so the error is irrelevant.
			return
		}
		defer release()
		if st, ok := client.(*http2Stream); ok {
			st.closeWithError(s.relayToStream(st, idleTimeoutConn{conn}))
		} else {
			s.relay(client, idleTimeoutConn{conn})
		}
	})
	return nil
}

// idleTimeoutConn is a connection whose reads time out after relayIdleTimeout.
type idleTimeoutConn struct{ net.Conn }

// Read implements io.Reader.
func (c idleTimeoutConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(relayIdleTimeout)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// relay copies data from another node to a client until either side fails, and then closes both
// connections.
func (s *Server) relay(client, from net.Conn) {
	unwatch := context.AfterFunc(s.ctx, func() { _ = from.Close() }) // Closing the connection interrupts the read below.
	defer unwatch()
	defer func() { _, _ = from.Close(), client.Close() }()
	buf := make([]byte, relayBuffer)
	for {
		n, err := from.Read(buf)
		if n > 0 {
			if client.SetWriteDeadline(time.Now().Add(s.cfg.WriteTimeout)) != nil {
				return
			}
			if _, err := client.Write(buf[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}
