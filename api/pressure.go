package api

import (
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/fairshare"
)

const (
	// lowMemoryConns is the number of connections that a client may have while memory is low.
	lowMemoryConns = 32
	// shedInterval is the minimum time between searches for connections to close.
	shedInterval = time.Second
)

// sheddableConn is a connection that can be closed to free memory.
type sheddableConn interface {
	// closeIfWaiting closes the connection if it is idle or a request is incomplete. It must not
	// block.
	closeIfWaiting()
}

// connTable lists the connections of each client, except for the zero Client. It is safe for
// concurrent use.
type connTable struct {
	mu       sync.Mutex
	byClient map[fairshare.Client]map[sheddableConn]struct{}
	lastShed time.Time
}

func (t *connTable) add(client fairshare.Client, c sheddableConn) {
	if client == (fairshare.Client{}) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byClient == nil {
		t.byClient = map[fairshare.Client]map[sheddableConn]struct{}{}
	}
	if t.byClient[client] == nil {
		t.byClient[client] = map[sheddableConn]struct{}{}
	}
	t.byClient[client][c] = struct{}{}
}

func (t *connTable) remove(client fairshare.Client, c sheddableConn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if delete(t.byClient[client], c); len(t.byClient[client]) == 0 {
		delete(t.byClient, client)
	}
}

// shed closes the waiting connections of clients that have more than lowMemoryConns.
func (t *connTable) shed() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Since(t.lastShed) < shedInterval {
		return
	}
	t.lastShed = time.Now()
	for _, conns := range t.byClient {
		if len(conns) > lowMemoryConns {
			for c := range conns {
				c.closeIfWaiting()
			}
		}
	}
}

// admitConn takes a slot in s.open for a new connection, and reports whether it succeeded.
func (s *Server) admitConn(client fairshare.Client) bool {
	if s.lowMemory() && client != (fairshare.Client{}) && s.open.UsedBy(client) >= lowMemoryConns {
		s.shedConns.Add(1)
		return false
	}
	return s.open.Take(client, 1)
}

// lowMemory reports whether the node must shed load, and if so closes excess connections. It logs
// each change of that state.
func (s *Server) lowMemory() bool {
	low := s.cfg.LowMemory != nil && s.cfg.LowMemory()
	switch {
	case s.wasLowMemory.Load() == low || s.wasLowMemory.Swap(low) == low:
	case low:
		s.log.Warn("live heap is near the memory limit; limiting requests and closing streams")
	default:
		s.log.Info("live heap is below the memory limit again")
	}
	if low {
		s.conns.shed()
	}
	return low
}
