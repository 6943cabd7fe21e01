package api

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
)

const (
	// lightLoad is the number of connections and HTTP/2 requests that a client may have while memory
	// is low. Libraries hold memory for each of them that no budget covers.
	lightLoad = 1024
	// shedInterval is the time between checks for low memory.
	shedInterval = 250 * time.Millisecond
)

// socket is a client's connection below TLS. It is in a [socketTable] until it is closed.
type socket struct {
	net.Conn
	table    *socketTable
	client   fairshare.Client
	requests atomic.Int64    // running HTTP/2 handlers
	ctx      context.Context // canceled by Close
	cancel   context.CancelFunc
}

// NetConn returns the wrapped connection.
func (c *socket) NetConn() net.Conn { return c.Conn }

// Close implements io.Closer. Unlike closing a TLS connection, it never waits for the client.
func (c *socket) Close() error {
	c.table.open.Delete(c)
	c.cancel()
	return c.Conn.Close()
}

// socketListener returns each connection as a [socket], or as a [tlsConn] if config is not nil.
type socketListener struct {
	net.Listener
	server *Server
	config *tls.Config
}

// Accept implements [net.Listener].
func (l socketListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	s := l.server
	c := &socket{Conn: conn, table: &s.sockets, client: s.clientOf(conn)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	s.sockets.open.Store(c, nil)
	if c.client != (fairshare.Client{}) {
		s.sockets.watch.Do(func() { go s.watchMemory() })
	}
	if l.config != nil {
		return newTLSConn(c, l.config), nil
	}
	return c, nil
}

// socketTable lists the open sockets. It is safe for concurrent use.
type socketTable struct {
	open  sync.Map  // keys have type *socket
	watch sync.Once // starts Server.watchMemory
}

// closeAll closes every socket.
func (t *socketTable) closeAll() {
	for key := range t.open.Range {
		_ = key.(*socket).Close() // It fails if the connection's goroutine closes it first.
	}
}

// shed closes all sockets of the clients that exceed lightLoad, and returns their number. The zero
// Client is exempt.
func (t *socketTable) shed() (closed uint64) {
	loads := map[fairshare.Client]int64{}
	for key := range t.open.Range {
		c := key.(*socket)
		loads[c.client] += 1 + c.requests.Load()
	}
	delete(loads, fairshare.Client{})
	for key := range t.open.Range {
		if c := key.(*socket); loads[c.client] > lightLoad {
			_ = c.Close() // It fails if a canceled handshake closes the connection first.
			closed++
		}
	}
	return closed
}

// watchMemory closes connections while memory is low, until the server shuts down.
func (s *Server) watchMemory() {
	for {
		select {
		case <-s.ctx.Done():
			return
		case <-time.After(shedInterval):
		}
		if s.lowMemory() {
			s.shedConns.Add(s.sockets.shed())
		}
	}
}

// admitConn takes a slot in s.open for a new connection, and reports whether it succeeded.
func (s *Server) admitConn(client fairshare.Client) bool {
	if s.lowMemory() && client != (fairshare.Client{}) && s.open.UsedBy(client) >= lightLoad {
		s.shedConns.Add(1)
		return false
	}
	return s.open.Take(client, 1)
}

// lowMemory reports whether the node must shed load. It logs each change of that state.
func (s *Server) lowMemory() bool {
	low := s.cfg.LowMemory != nil && s.cfg.LowMemory()
	switch {
	case s.wasLowMemory.Load() == low || s.wasLowMemory.Swap(low) == low:
	case low:
		s.log.Warn("live heap is near the memory limit; limiting requests")
	default:
		s.log.Info("live heap is below the memory limit again")
	}
	return low
}
