package api

import (
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxCoalescedBytes is the size of a [coalescer]'s buffer, and of the largest TLS record.
	maxCoalescedBytes = 16 << 10
	// coalesceDelay is the maximum time for which a [coalescer] buffers data. It matters only if a
	// response stalls, for example because the client's flow control window is full.
	coalesceDelay = 5 * time.Millisecond
)

var coalesceBuffers = sync.Pool{New: func() any { return new([maxCoalescedBytes]byte) }}

// coalescer combines the three writes in which net/http sends the headers, the body and the end of
// a small response. It works below flow control, so a response that the client does not accept
// still waits in its handler, where it is charged and has a deadline. It is safe for concurrent
// use.
type coalescer struct {
	conn    net.Conn
	timeout time.Duration // timeout for each write to conn
	delay   time.Duration
	abort   func() // closes conn without blocking

	// corked is set before a small response is written, and cleared by the next write to conn.
	corked atomic.Bool

	// mu is held during writes to conn, to keep them in order.
	mu struct {
		sync.Mutex
		buffer *[maxCoalescedBytes]byte // nil unless data is waiting
		size   int
		timer  *time.Timer
	}
}

// write sends p after any buffered data. If c is corked and p is not urgent, write may buffer p
// instead. An error closes the connection.
func (c *coalescer) write(p []byte, urgent bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.buffer == nil {
		if urgent || !c.corked.Load() {
			return c.send(p)
		}
		c.mu.buffer = coalesceBuffers.Get().(*[maxCoalescedBytes]byte)
		if c.mu.timer == nil {
			c.mu.timer = time.AfterFunc(c.delay, c.flush)
		} else {
			c.mu.timer.Reset(c.delay)
		}
	}
	n := copy(c.mu.buffer[c.mu.size:], p)
	c.mu.size += n
	if n == len(p) && !urgent {
		return nil
	}
	if err := c.sendBuffer(); err != nil {
		return err
	}
	if n == len(p) {
		return nil
	}
	return c.send(p[n:])
}

// flush sends any buffered data, and stops the timer.
func (c *coalescer) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.buffer != nil {
		_ = c.sendBuffer() // An error closes the connection, so net/http's next read fails.
	}
}

// sendBuffer sends and releases the buffer. The caller must hold c.mu.
func (c *coalescer) sendBuffer() error {
	c.mu.timer.Stop()
	err := c.send(c.mu.buffer[:c.mu.size])
	coalesceBuffers.Put(c.mu.buffer)
	c.mu.buffer, c.mu.size = nil, 0
	return err
}

// send writes to the connection. The caller must hold c.mu.
func (c *coalescer) send(p []byte) error {
	c.corked.Store(false)
	err := c.conn.SetWriteDeadline(time.Now().Add(c.timeout))
	if err == nil {
		_, err = c.conn.Write(p)
	}
	if err != nil {
		c.abort()
		return err
	}
	return c.conn.SetWriteDeadline(time.Time{}) // crypto/tls also writes, to acknowledge a key update.
}
