package api

import (
	"encoding/binary"
	"errors"
	"net"
	"sync"
	"time"
)

// maxBacklog is the maximum number of streams in a connection's [streamBacklog].
const maxBacklog = 8

const (
	// Each byte of a header block beyond freeBlockBytes is charged as blockExpansion bytes.
	freeBlockBytes = 2 << 10
	blockExpansion = 32
	// While maxHTTP2Streams handlers run, net/http queues new streams, and keeps them even if they
	// are reset. Its own handlers are in the backlog, so queuing can start at busyHandlers.
	busyHandlers = maxHTTP2Streams - maxBacklog
	maxQueued    = 32
)

var errBacklog = errors.New("client has too many invalid or canceled HTTP/2 requests")

// streamBacklog counts the open streams of a connection that are not in the server's handler, and
// that therefore no budget or timeout covers. A stream is normally in this state only briefly,
// before and after the handler. However, net/http responds to some invalid requests itself, and
// keeps their goroutines, headers and bodies until the client accepts the responses. Streams that
// are being sent an overload response also count.
//
// It is safe for concurrent use.
type streamBacklog struct {
	changed chan struct{} // signals that the backlog may have shrunk

	mu       sync.Mutex
	open     map[uint32]struct{}
	lastID   uint32
	handlers int  // running handlers
	orphans  int  // running handlers whose streams are closed or rejected
	queued   int  // streams that have opened, but not started, since handlers reached busyHandlers
	finished bool // whether the connection accepts no more streams
	// hasEventStream is true if the connection may have no slot of its own; see [connUsage.slots].
	hasEventStream bool

	streams, blocks reservation // slots for the streams, and for large header blocks
	blockCost       int64       // memory for the largest header block since the backlog was last empty

	// These fields follow the frame boundaries in sent data, like those of [frameGuard].
	header       [frameHeaderBytes]byte
	filled, skip int
}

func newStreamBacklog(empty reservation) *streamBacklog {
	return &streamBacklog{changed: make(chan struct{}, 1), open: map[uint32]struct{}{}, streams: empty, blocks: empty}
}

func streamID(header *[frameHeaderBytes]byte) uint32 {
	return binary.BigEndian.Uint32(header[5:]) &^ (1 << 31)
}

func payloadBytes(header *[frameHeaderBytes]byte) int {
	return int(binary.BigEndian.Uint32(header[:]) >> 8)
}

// received records a frame from the client, and reports whether its stream is open.
func (b *streamBacklog) received(header *[frameHeaderBytes]byte) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	kind, id := header[3], streamID(header)
	switch {
	case kind == frameHeaders && id > b.lastID && !b.finished:
		b.lastID, b.open[id] = id, struct{}{}
		if b.handlers >= busyHandlers {
			b.queued++
		}
	case kind == frameReset:
		delete(b.open, id)
	}
	_, isOpen := b.open[id]
	return isOpen
}

// sent records data that is sent to the client. It reports whether the data is urgent, which means
// that it contains a control frame or the end of a stream.
func (b *streamBacklog) sent(data []byte) (urgent bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.signal()
	for {
		skipped := min(b.skip, len(data))
		n := copy(b.header[b.filled:], data[skipped:])
		b.skip -= skipped
		b.filled += n
		data = data[skipped+n:]
		if b.filled < frameHeaderBytes {
			return urgent
		}
		b.filled, b.skip = 0, payloadBytes(&b.header)
		kind, flags := b.header[3], b.header[4]
		urgent = urgent || (kind != frameData && kind != frameHeaders) || flags&flagEndStream != 0
		switch {
		case kind == frameReset, (kind == frameData || kind == frameHeaders) && flags&flagEndStream != 0:
			delete(b.open, streamID(&b.header))
		case kind == frameGoAway: // net/http ignores later streams without resetting them.
			b.finished = true
		}
	}
}

// addHandlers changes the number of running handlers, and of the orphans among them.
func (b *streamBacklog) addHandlers(n, orphans int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.handlers += n
	b.orphans += orphans
	if b.handlers < busyHandlers {
		b.queued = 0
	} else if n > 0 {
		b.queued = max(0, b.queued-n)
	}
	b.signal()
}

// size returns the number of streams in the backlog. The caller must hold b.mu.
func (b *streamBacklog) size() int64 { return int64(max(0, len(b.open)-b.handlers+b.orphans)) }

// streamSlots returns the number of slots for the streams in the backlog. The connection's own slot
// pays for the first stream. The caller must hold b.mu.
func (b *streamBacklog) streamSlots() int64 {
	if b.hasEventStream {
		return b.size()
	}
	return max(0, b.size()-1)
}

// setEventStream records whether the connection has an event stream. The backlog immediately takes
// the slot that the connection has released, because the client might not send another frame.
func (b *streamBacklog) setEventStream(has bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if has != b.hasEventStream {
		b.hasEventStream = has
		b.streams.resize(b.streamSlots())
	}
}

// chargeBlock takes the slots for decoding a header block, and reports whether it succeeded.
func (b *streamBacklog) chargeBlock(size int) bool {
	if size <= freeBlockBytes {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.blockCost = max(b.blockCost, int64(min(size, 2*maxFrameBytes)-freeBlockBytes)*blockExpansion)
	return b.blocks.resize(b.size() * b.blockCost / slotBytes)
}

// close releases the reservations of a closed connection.
func (b *streamBacklog) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.finished = true
	clear(b.open)
	b.signal()
}

// signal shrinks the reservations to the backlog, and wakes the reader. The caller must hold b.mu.
func (b *streamBacklog) signal() {
	n := b.size()
	if n == 0 {
		b.blockCost = 0
	}
	b.streams.resize(min(b.streams.held, b.streamSlots()))
	b.blocks.resize(min(b.blocks.held, n*b.blockCost/slotBytes))
	select {
	case b.changed <- struct{}{}:
	default:
	}
}

func (b *streamBacklog) exceeds(limit int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !b.finished && (b.size() > int64(limit) || b.queued > maxQueued || !b.streams.resize(b.streamSlots()))
}

// wait blocks until the backlog has at most limit streams and net/http's queue is short. It returns
// an error if closed is closed, or if the connection makes no progress within the timeout. Calls
// must not be concurrent.
func (b *streamBacklog) wait(limit int, timeout time.Duration, closed <-chan struct{}) error {
	for b.exceeds(limit) {
		select {
		case <-b.changed:
		case <-time.After(timeout):
			return errBacklog
		case <-closed:
			return net.ErrClosed
		}
	}
	return nil
}
