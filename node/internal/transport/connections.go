package transport

import (
	"bufio"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage/record"
)

// connections tracks a transport's open connections so that they can be closed with it.
type connections struct {
	cfg *Config
	mu  struct {
		sync.Mutex
		closed bool
		open   map[*link]struct{}
		idle   map[raft.ServerAddress]*link // at most one idle connection per peer
		dials  map[raft.ServerAddress]int   // number of dials in progress
	}
}

func newConnections(cfg *Config) *connections {
	c := &connections{cfg: cfg}
	c.mu.open = make(map[*link]struct{})
	c.mu.idle = make(map[raft.ServerAddress]*link)
	c.mu.dials = make(map[raft.ServerAddress]int)
	return c
}

// isConnecting reports whether a peer has no idle connection, but is being dialed.
func (c *connections) isConnecting(id raft.ServerAddress) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.idle[id] == nil && c.mu.dials[id] > 0
}

func (c *connections) countDials(id raft.ServerAddress, delta int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.dials[id] += delta
}

// dial resolves the address of the node with the given ID and connects to it.
func (c *connections) dial(id raft.ServerAddress) (*link, error) {
	c.countDials(id, 1)
	defer c.countDials(id, -1)
	address := string(id)
	if c.cfg.Resolve != nil {
		ctx, cancel := context.WithTimeout(context.Background(), c.cfg.DialTimeout)
		defer cancel()
		resolved, err := c.cfg.Resolve(ctx, raft.ServerID(id))
		if err != nil {
			return nil, fmt.Errorf("resolve address of node %s: %w", id, err)
		}
		address = resolved
	}
	conn, err := c.cfg.Stream.Dial(raft.ServerAddress(address), c.cfg.DialTimeout)
	if err != nil {
		return nil, fmt.Errorf("dial node %s at %s: %w", id, address, err)
	}
	return c.track(conn)
}

// track wraps conn in a link and tracks it until it is closed.
func (c *connections) track(conn net.Conn) (*link, error) {
	l := &link{Conn: conn, owner: c, reader: bufio.NewReaderSize(conn, readAhead)}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		_ = conn.Close()
		return nil, ErrClosed
	}
	c.mu.open[l] = struct{}{}
	return l, nil
}

// takeIdle removes and returns the idle connection to a peer, or nil if the peer has no idle
// connection.
func (c *connections) takeIdle(id raft.ServerAddress) *link {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.mu.idle[id]
	delete(c.mu.idle, id)
	return l
}

// putIdle stores a connection for reuse by the next RPC to the peer.
func (c *connections) putIdle(id raft.ServerAddress, l *link) {
	c.mu.Lock()
	old := c.mu.idle[id]
	c.mu.idle[id] = l
	c.mu.Unlock()
	if old != nil {
		_ = old.Close()
	}
}

// closeAll closes every connection, which unblocks the goroutines that read from them.
func (c *connections) closeAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.closed = true
	for l := range c.mu.open {
		_ = l.Conn.Close()
	}
}

const (
	readAhead = 32 << 10
	// maxRetainedFrame is the size of the largest frame buffer that a connection keeps for reuse,
	// in bytes.
	maxRetainedFrame = 256 << 10
	// frameChunkSize is the maximum number of bytes allocated at a time while reading a frame. It
	// keeps the buffer from growing far beyond the data that has actually arrived.
	frameChunkSize = 1 << 20
)

// link is a connection that carries requests in one direction and responses in the other. One
// goroutine may write while another reads.
type link struct {
	net.Conn
	owner  *connections
	reader *bufio.Reader
	out    []byte // reusable buffer for outgoing frames
	frame  []byte // reusable buffer for incoming responses
}

// Close closes the connection and stops tracking it.
func (l *link) Close() error {
	l.owner.mu.Lock()
	delete(l.owner.mu.open, l)
	l.owner.mu.Unlock()
	return l.Conn.Close()
}

// write sends a frame and keeps its buffer for reuse.
func (l *link) write(frame []byte) error {
	_, err := l.Conn.Write(frame)
	l.out = frame
	if cap(frame) > maxRetainedFrame {
		l.out = nil
	}
	return err
}

// read reads the next frame and appends its payload to dst.
func (l *link) read(dst []byte) ([]byte, error) {
	var size [4]byte
	if _, err := io.ReadFull(l.reader, size[:]); err != nil {
		return dst, err
	}
	for remaining := int(binary.BigEndian.Uint32(size[:])); remaining > 0; {
		n := min(remaining, frameChunkSize)
		dst = slices.Grow(dst, n)
		if _, err := io.ReadFull(l.reader, dst[len(dst):len(dst)+n]); err != nil {
			return dst, err
		}
		dst = dst[:len(dst)+n]
		remaining -= n
	}
	return dst, nil
}

// readResponse reads and decodes the next response.
func (l *link) readResponse(into record.Record) error {
	frame, err := l.read(l.frame[:0])
	l.frame = frame
	if cap(frame) > maxRetainedFrame {
		l.frame = nil
	}
	if err != nil {
		return err
	}
	return decodeResponse(frame, into)
}

// roundTrip sends a request and reads the response.
func (l *link) roundTrip(h *messageHeader, m, into record.Record, timeout time.Duration) error {
	if err := l.SetDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	if err := l.write(encodeMessage(l.out[:0], h, m)); err != nil {
		return err
	}
	return l.readResponse(into)
}
