package api

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"path"
	"sync"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
)

const (
	// bulkBytes is the body size above which a request is forwarded as a stream instead of being
	// buffered.
	bulkBytes = 64 << 10
	// minBulkRate is the minimum rate, in bytes per second, at which another node is expected to
	// store an upload. It is used to extend the response timeout in proportion to the upload size.
	minBulkRate = 1 << 20
	// bulkBuffer is the size of the buffers used to stream a request or response body.
	bulkBuffer = 64 << 10
)

// isBulk reports whether a request or its response may be arbitrarily large. Such a transfer has no
// overall deadline as long as it makes progress.
func (t *tables) isBulk(fh *fasthttp.RequestCtx, req *wire.Request) bool {
	size := fh.Request.Header.ContentLength()
	mayBeLarge := size == -1 || size > bulkBytes
	mayBeFile := size > 0 && !wire.IsAlwaysBuffered(fh.Request.Header.ContentType())
	if mayBeLarge || mayBeFile || req.Method() == "PATCH" {
		return true
	}
	if req.IsSite() {
		return mayBeLargeFile(req.Path())
	}
	return req.Method() == "GET" && (t.mayTransfer(route.Download, req.Segments()) || assets.WantsData(req.Header("Accept")))
}

// extraResponseTime returns the time that another node may need for a request in addition to the
// request timeout.
func (t *tables) extraResponseTime(req *wire.Request) time.Duration {
	switch {
	case req.Long():
		return wire.MaxActionTime
	case req.HasQuery("thumb") && t.mayTransfer(route.Download, req.Segments()):
		return assets.MaxThumbnailWait
	}
	return 0
}

// pacedConn is a connection to another node that extends its deadline after each chunk of a request
// body, so that the timeout applies per chunk instead of to the whole body.
type pacedConn struct {
	net.Conn

	timeout    time.Duration
	client     net.Conn // connection from which the body is read; its deadline is also extended after each chunk
	written    int64
	chunkBytes int
	writeErr   error // error from the most recent write
}

// Write implements io.Writer.
func (c *pacedConn) Write(p []byte) (int, error) {
	err := c.Conn.SetWriteDeadline(time.Now().Add(c.timeout))
	n := 0
	if err == nil {
		n, err = c.Conn.Write(p)
	}
	c.written += int64(n)
	c.writeErr = err
	c.chunkBytes += n
	if c.chunkBytes >= bulkBytes && err == nil {
		c.chunkBytes = 0
		err = c.client.SetReadDeadline(time.Now().Add(c.timeout))
	}
	return n, err
}

// eagerWriter copies a stream without waiting for its buffer to fill.
type eagerWriter struct{ io.Writer }

// ReadFrom implements io.ReaderFrom.
func (w eagerWriter) ReadFrom(r io.Reader) (int64, error) {
	return io.CopyBuffer(w.Writer, r, make([]byte, bulkBuffer))
}

// bulkResponse streams the body of another node's response.
type bulkResponse struct {
	resp    *fasthttp.Response
	body    io.Reader
	conn    net.Conn
	timeout time.Duration
	closed  bool
	stop    func()
}

// Read implements io.Reader.
func (r *bulkResponse) Read(p []byte) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(r.timeout)); err != nil {
		return 0, err
	}
	return r.body.Read(p)
}

// Interrupt implements [wire.LiveBody].
func (r *bulkResponse) Interrupt() { _ = r.conn.Close() }

// Close releases the response and closes the connection. It may be called more than once.
func (r *bulkResponse) Close() error {
	if r.closed {
		return nil
	}
	r.closed = true
	r.stop()
	err := errors.Join(r.resp.CloseBodyStream(), r.conn.Close())
	fasthttp.ReleaseResponse(r.resp)
	return err
}

// forwardBulk streams a request to another node over a dedicated connection and streams the
// response back. It calls the end callback when the transfer has finished or failed.
func (s *Server) forwardBulk(fh *fasthttp.RequestCtx, req *wire.Request, out *fasthttp.Request, node string, dial dialFunc, end func()) (err error) {
	conn, err := s.peers.dial(s.ctx, node, dial)
	if err != nil {
		end()
		return err
	}
	// Closing the connection unblocks pending reads and writes.
	unwatch := context.AfterFunc(s.ctx, func() { _ = conn.Close() })
	stop := sync.OnceFunc(func() { unwatch(); end() })
	defer func() {
		if err != nil {
			stop()
			_ = conn.Close() // The earlier error takes precedence.
		}
	}()
	paced := &pacedConn{Conn: conn, timeout: s.cfg.BodyTimeout, client: fh.Conn()}
	var writer *bufio.Writer
	if req.Method() == "PATCH" && fh.Request.Header.ContentLength() >= 0 {
		// A resumable upload must keep the bytes that arrive before the client stalls. The headers
		// bypass a minimal buffer, which then leaves the body to ReadFrom. fasthttp itself flushes a
		// chunked body after each read.
		writer = bufio.NewWriterSize(eagerWriter{paced}, 1)
	} else {
		writer = bufio.NewWriterSize(paced, bulkBuffer)
	}
	sendErr := out.Write(writer)
	if sendErr == nil {
		sendErr = writer.Flush()
	}
	if sendErr != nil && paced.writeErr == nil {
		return wire.BodyError(sendErr)
	}
	if sendErr != nil { // Sending can fail because the other node responded early, so still read its response.
		wire.CloseUnread(fh)
	}
	wait := s.cfg.RequestTimeout + time.Duration(paced.written/minBulkRate)*time.Second + s.parts.Load().tables.extraResponseTime(req)
	if err := conn.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return err
	}
	resp := newPeerResponse()
	resp.StreamBody, resp.SkipBody = true, fh.IsHead()
	resp.Header.DisableNormalizing()
	if err := resp.Read(bufio.NewReaderSize(conn, bulkBuffer)); err != nil {
		fasthttp.ReleaseResponse(resp)
		return errors.Join(sendErr, err)
	}
	if err := s.peers.inspect(node, &resp.Header); err != nil {
		fasthttp.ReleaseResponse(resp)
		return err
	}
	unread := fh.Response.Header.ConnectionClose()
	size := resp.Header.ContentLength()
	resp.Header.CopyTo(&fh.Response.Header)
	fh.Response.Header.Del("Connection")
	if unread {
		fh.Response.Header.SetConnectionClose()
	}
	relayed := &bulkResponse{resp: resp, body: resp.BodyStream(), conn: conn, timeout: s.cfg.WriteTimeout, stop: stop}
	if relayed.body == nil || size == 0 {
		_ = relayed.Close() // The response has been read completely.
		return nil
	}
	if isLive(&resp.Header) {
		relayed.timeout += wire.MaxActionTime
		req.RelayLive(s.stopping, relayed)
		return nil
	}
	req.Relay(relayed, max(size, -1))
	return nil
}

// mayBeLargeFile reports whether a path on a site may name a file that takes long to download, as
// opposed to a page, a script or a style sheet.
func mayBeLargeFile(requestPath string) bool {
	switch path.Ext(requestPath) {
	case "", ".html", ".js", ".mjs", ".css":
		return false
	}
	return true
}
