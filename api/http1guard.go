package api

import (
	"bytes"
	"net"

	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on the trailer section of a chunked request. The server uses no trailers.
const (
	maxTrailerFields = 16
	maxTrailerBytes  = 1 << 10
)

var errTrailersTooLong = fault.New(fault.HeadersTooLong, "request must have at most %d trailers, with %d bytes in total", maxTrailerFields, maxTrailerBytes)

// requestPart is a kind of line in an HTTP/1 request.
type requestPart byte

const (
	inRequestLine requestPart = iota
	inHeaders
	inChunkSize
	inTrailers
)

// headGuard reads an HTTP/1 connection, and limits and charges heads and trailers before fasthttp
// sees them. fasthttp allocates for each field, even if the section is never completed.
//
// The guard does not validate requests. It must agree with fasthttp only on the framing of requests
// that are neither malformed nor [ambiguous], because the others close the connection.
type headGuard struct {
	source net.Conn
	memory reservation
	err    error

	part         requestPart
	skip         int64  // number of body bytes before the next line
	partial      []byte // start of a line that is incomplete
	size, fields int    // totals of the current head or trailer section
	length       int64  // value of Content-Length
	chunked      bool
	pending      int // number of requests that have started to arrive and have no response yet
}

// Read implements io.Reader. If a limit is exceeded, it still returns the preceding lines.
func (g *headGuard) Read(p []byte) (int, error) {
	if g.err != nil {
		return 0, g.err
	}
	n, err := g.source.Read(p)
	for at := 0; at < n; {
		if g.skip > 0 {
			skipped := min(g.skip, int64(n-at))
			g.skip -= skipped
			at += int(skipped)
			continue
		}
		text := p[at:n]
		if end := bytes.IndexByte(text, '\n'); end >= 0 {
			text = text[:end+1]
		}
		g.err = g.scan(text)
		if g.err != nil {
			return at, g.err
		}
		at += len(text)
	}
	return n, err
}

// scan processes a line or a part of one, and returns an error if it exceeds a limit.
func (g *headGuard) scan(text []byte) error {
	g.size += len(text)
	switch {
	case text[len(text)-1] != '\n':
		g.partial = append(g.partial, text...)
	case g.partial != nil:
		g.endLine(append(g.partial, text...))
		g.partial = nil
	default:
		g.endLine(text)
	}
	switch cost := headCost(g.size, g.fields); {
	case g.part == inTrailers && (g.fields > maxTrailerFields || g.size > maxTrailerBytes):
		return errTrailersTooLong
	case g.fields > maxHeaderFields:
		return errTooManyFields
	case cost > g.memory.held && !g.memory.resize(cost):
		return errNoHeadMemory
	}
	return nil
}

func (g *headGuard) endLine(line []byte) {
	blank := len(line) == 1 || (len(line) == 2 && line[0] == '\r')
	switch {
	case g.part == inRequestLine:
		if !blank {
			g.part = inHeaders
			g.length = 0
			g.chunked = false
			g.pending++
		}
	case g.part == inChunkSize:
		if size := leadingNumber(line, 16); size > 0 {
			g.start(inChunkSize, size+int64(len("\r\n")))
		} else {
			g.start(inTrailers, 0)
		}
	case !blank:
		g.addField(line)
	case g.part == inTrailers:
		g.start(inRequestLine, 0)
	case g.chunked:
		g.start(inChunkSize, 0)
	default:
		g.start(inRequestLine, g.length)
	}
}

func (g *headGuard) start(part requestPart, skip int64) {
	g.part = part
	g.skip = skip
	g.size = 0
	g.fields = 0
}

func (g *headGuard) addField(line []byte) {
	g.fields++
	is := func(name string) bool {
		return len(line) > len(name) && line[len(name)] == ':' && bytes.EqualFold(line[:len(name)], []byte(name))
	}
	switch {
	case is("Content-Length"):
		g.length = leadingNumber(line[len("Content-Length:"):], 10)
	case is("Transfer-Encoding"):
		g.chunked = true
	case is("Trailer"), line[0] == ' ', line[0] == '\t': // A folded line can continue Trailer.
		g.fields += bytes.Count(line, []byte{','})
	}
}

// leadingNumber parses the digits at the start of text. It saturates far above any body limit.
func leadingNumber(text []byte, base int) (n int64) {
	for _, c := range bytes.TrimSpace(text) {
		digit := bytes.IndexByte([]byte("0123456789abcdef")[:base], c|0x20)
		if digit < 0 {
			break
		}
		n = min(n*int64(base)+int64(digit), 1<<56)
	}
	return n
}

// responded releases the memory of a request, unless the next one has started to arrive.
func (g *headGuard) responded() {
	g.pending--
	if g.pending == 0 && g.size == 0 {
		g.memory.resize(0)
	}
}
