package postgres

import (
	"sync"

	"github.com/jackc/pgx/v5/pgconn"
)

// pool holds idle connections. It returns the most recently used one, so that a single client is
// served by one process, whose plans and CPU caches are warm.
type pool struct {
	available chan struct{} // has one element for each idle connection
	mu        struct {
		sync.Mutex
		idle []*pgconn.PgConn
	}
}

func newPool() *pool { return &pool{available: make(chan struct{}, poolSize)} }

// get waits for an idle connection. The caller must return it with put.
func (p *pool) get() *pgconn.PgConn {
	<-p.available
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.mu.idle) - 1
	conn := p.mu.idle[last]
	p.mu.idle = p.mu.idle[:last]
	return conn
}

func (p *pool) put(conn *pgconn.PgConn) {
	p.mu.Lock()
	p.mu.idle = append(p.mu.idle, conn)
	p.mu.Unlock()
	p.available <- struct{}{}
}
