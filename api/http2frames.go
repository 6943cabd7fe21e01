package api

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxFrameCredit is the number of frames that a client may send in a burst without completing a
	// request.
	maxFrameCredit = 2000
	// frameCreditInterval is the time in which a connection earns the credit for one frame.
	frameCreditInterval = 10 * time.Millisecond
	// responseCredit is the credit for a complete response. It covers the frames of the request,
	// and leaves some for requests that the client cancels.
	responseCredit = 8
	// creditBytes is the payload size, in bytes, that costs or earns as much as one more frame.
	creditBytes = 1 << 10
)

// These constants describe the parts of the wire format that [frameGuard] reads (RFC 9113).
const (
	prefaceBytes     = 24
	frameHeaderBytes = 9

	frameData         = 0x0
	frameHeaders      = 0x1
	frameReset        = 0x3
	frameGoAway       = 0x7
	frameWindowUpdate = 0x8
	frameContinuation = 0x9
	flagEndStream     = 0x1
	flagEndHeaders    = 0x4
	flagPadded        = 0x8
)

var errFrameFlood = errors.New("client sent too many HTTP/2 frames without completing requests")

// frameGuard is an HTTP/2 connection that limits the work that never reaches a handler. net/http
// bounds the memory that such work uses, but not its CPU time or its duration.
//
// Each received frame costs credit, except for the data of a request body. The connection earns
// credit over time and by receiving responses, and fails when it has none left. This one rule
// covers rapid resets, HPACK bombs, and floods of PING, SETTINGS, CONTINUATION and other frames.
// The guard also applies a timeout to the connection preface and to each header block, and stops
// reading while the connection's [streamBacklog] is too long.
type frameGuard struct {
	net.Conn
	headTimeout time.Duration
	onFlood     func()
	backlog     *streamBacklog
	writes      *coalescer
	expectsData atomic.Bool     // whether a request with a body is in progress
	broken      atomic.Bool     // whether reading from the connection has failed
	closed      chan struct{}   // closed by Close
	aborted     <-chan struct{} // closed with the socket, to interrupt a wait for the backlog
	closeOnce   sync.Once
	earned      atomic.Int64 // credit that has not yet been added to the credit field
	// sentBytes is the amount of sent data that has not yet paid for a WINDOW_UPDATE frame. Unlike
	// the credit, it has no maximum, because a client can acknowledge many megabytes in a burst.
	sentBytes atomic.Int64

	// Only Read uses the remaining fields.
	credit      int64
	refilled    time.Time
	header      [frameHeaderBytes]byte
	filled      int  // number of bytes of the next frame's header that have arrived
	skip        int  // number of bytes before the next frame's header
	inBlock     bool // whether a header block or the preface is incomplete
	endsBlock   bool // whether the current frame completes the block
	hasDeadline bool
	blockBytes  int // size of the current header block
	unchecked   int // number of body bytes received since the backlog was last known to be empty
	err         error
}

func newFrameGuard(conn net.Conn, backlog *streamBacklog, headTimeout time.Duration, onFlood func()) *frameGuard {
	return &frameGuard{
		Conn: conn, headTimeout: headTimeout, onFlood: onFlood, closed: make(chan struct{}),
		backlog: backlog,
		credit:  maxFrameCredit, refilled: time.Now(), skip: prefaceBytes, inBlock: true, endsBlock: true,
	}
}

// earn adds credit. It is safe for concurrent use.
func (g *frameGuard) earn(credit int) { g.earned.Add(int64(credit)) }

// Read implements io.Reader.
func (g *frameGuard) Read(p []byte) (int, error) {
	betweenFrames := g.skip == 0 && g.filled == 0
	if g.err == nil && betweenFrames && !g.inBlock {
		g.err = g.waitForBacklog()
	}
	if g.err == nil && g.inBlock != g.hasDeadline {
		var deadline time.Time
		g.hasDeadline = g.inBlock
		if g.inBlock {
			deadline = time.Now().Add(g.headTimeout)
		}
		g.err = g.SetReadDeadline(deadline)
	}
	if g.err != nil {
		return 0, g.err
	}
	n, err := g.Conn.Read(p)
	if err != nil {
		g.broken.Store(true)
	}
	if !g.scan(p[:n]) {
		g.onFlood()
		g.err = errFrameFlood
		return 0, g.err
	}
	return n, err
}

// waitForBacklog delays the next frame while streams outside the handler could hold more memory
// than the connection's slot pays for.
func (g *frameGuard) waitForBacklog() error {
	limit := maxBacklog
	if g.unchecked > freeWindow {
		limit, g.unchecked = 0, 0
	}
	return g.backlog.wait(limit, g.headTimeout, g.aborted)
}

// Write implements io.Writer.
func (g *frameGuard) Write(p []byte) (int, error) {
	g.sentBytes.Add(int64(len(p)))
	if err := g.writes.write(p, g.backlog.sent(p)); err != nil {
		return 0, err
	}
	return len(p), nil
}

// scan follows the frame boundaries in received data, and reports whether the credit suffices.
func (g *frameGuard) scan(data []byte) bool {
	for len(data) > 0 {
		if g.skip > 0 {
			n := min(g.skip, len(data))
			g.skip, data = g.skip-n, data[n:]
		} else {
			n := copy(g.header[g.filled:], data)
			g.filled, data = g.filled+n, data[n:]
			if g.filled < frameHeaderBytes {
				break
			}
			if !g.startFrame() {
				return false
			}
		}
		if g.skip == 0 && g.endsBlock {
			g.inBlock, g.endsBlock = false, false
		}
	}
	return true
}

// startFrame charges the frame whose header has arrived, and reports whether the credit suffices.
func (g *frameGuard) startFrame() bool {
	h := &g.header
	g.filled, g.skip = 0, payloadBytes(h)
	isOpen := g.backlog.received(h)
	cost := int64(1 + g.skip/creditBytes)
	switch kind, flags := h[3], h[4]; kind {
	case frameHeaders, frameContinuation:
		g.inBlock = true
		g.endsBlock = flags&flagEndHeaders != 0
		if kind == frameHeaders {
			g.blockBytes = 0
		}
		g.blockBytes += g.skip
		if !g.backlog.chargeBlock(g.blockBytes) {
			return false
		}
	case frameWindowUpdate:
		if cost == 1 && g.sentBytes.Load() >= creditBytes {
			g.sentBytes.Add(-creditBytes)
			return true
		}
	case frameData:
		g.unchecked += g.skip
		// A client can have a window of data in flight when its request is rejected. Such data is
		// discarded without being parsed, so only small frames are charged.
		if g.skip >= creditBytes {
			return true
		}
		hasUnpaddedData := g.skip > 0 && flags&flagPadded == 0
		if hasUnpaddedData && isOpen && g.expectsData.Load() {
			return true
		}
	}
	intervals := time.Since(g.refilled) / frameCreditInterval
	g.refilled = g.refilled.Add(intervals * frameCreditInterval)
	g.credit = min(g.credit+int64(intervals)+g.earned.Swap(0), maxFrameCredit) - cost
	return g.credit >= 0
}

// Close implements io.Closer.
func (g *frameGuard) Close() error {
	defer g.closeOnce.Do(func() { close(g.closed) })
	return g.Conn.Close()
}
