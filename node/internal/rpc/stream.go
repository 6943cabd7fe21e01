package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// SpoolReader streams the contents of a partition. The caller must close it.
type SpoolReader struct {
	io.ReadCloser
	Size int64 // exact length of the stream, in bytes
}

const (
	pathSpool = "/spool"

	// spoolTimeout is the timeout for the first byte of a streamed partition. It is long because
	// the remote node must first write the whole partition to disk. chunkTimeout is the timeout for
	// each subsequent chunk, including any delay caused by a slow receiver.
	spoolTimeout = time.Hour
	chunkTimeout = 2 * time.Minute
	chunkSize    = 256 << 10
)

// spool streams an entire partition to the client, without an overall timeout.
func (s *Server) spool(fh *fasthttp.RequestCtx) {
	var p entity.Partition
	if err := json.Unmarshal(fh.PostBody(), &p); err != nil {
		fh.Error("malformed request", fasthttp.StatusBadRequest)
		return
	}
	content, err := s.services.Spool(s.ctx, p)
	if err != nil {
		writeError(fh, err)
		return
	}
	fh.SetConnectionClose() // The client uses a dedicated connection for this call.
	fh.Response.SetBodyStream(&deadlineStream{body: content.ReadCloser, conn: fh.Conn()}, int(content.Size))
}

// deadlineStream is a response body that extends the connection's write deadline for each chunk.
// Otherwise, the server's write timeout would apply to the whole response.
type deadlineStream struct {
	body io.ReadCloser
	conn net.Conn
}

// SupportsBodyWriteTo returns true so that fasthttp calls WriteTo instead of Read.
func (p *deadlineStream) SupportsBodyWriteTo() bool { return true }

// Read implements io.Reader.
func (p *deadlineStream) Read(b []byte) (int, error) {
	n, err := p.body.Read(b)
	if n > 0 {
		if deadlineErr := p.conn.SetWriteDeadline(time.Now().Add(chunkTimeout)); deadlineErr != nil {
			return 0, deadlineErr
		}
	}
	return n, err
}

// WriteTo implements io.WriterTo.
func (p *deadlineStream) WriteTo(w io.Writer) (int64, error) {
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{p}, make([]byte, chunkSize))
}

// Close closes the stream.
func (p *deadlineStream) Close() error { return p.body.Close() }

// Spool streams the remote node's copy of partition p, which includes every write acknowledged
// before the call. Canceling ctx aborts the stream. Possible error codes include NotHere, NoQuorum
// and Overloaded.
func (c *Client) Spool(ctx context.Context, p entity.Partition) (SpoolReader, error) {
	body, err := json.Marshal(p)
	if err != nil {
		return SpoolReader{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	s := &spoolStream{cancel: cancel, idle: time.AfterFunc(spoolTimeout, cancel)}
	s.transport.DisableKeepAlives = true
	s.transport.DialContext = func(context.Context, string, string) (net.Conn, error) { return c.dial() }
	size, err := s.start(ctx, body)
	if err != nil {
		return SpoolReader{}, errors.Join(fmt.Errorf("call %s: %w", pathSpool, err), s.Close())
	}
	return SpoolReader{ReadCloser: s, Size: size}, nil
}

// spoolStream is the client side of a spool response. It owns a dedicated connection.
type spoolStream struct {
	transport http.Transport
	body      io.ReadCloser
	idle      *time.Timer // cancels the stream if the server stalls
	cancel    context.CancelFunc
}

func (s *spoolStream) start(ctx context.Context, reqBody []byte) (size int64, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://peer"+pathSpool, bytes.NewReader(reqBody))
	if err != nil {
		return 0, err
	}
	resp, err := s.transport.RoundTrip(req) //nolint:bodyclose // Close closes the body
	if err != nil {
		return 0, err
	}
	s.body = resp.Body
	if resp.StatusCode == http.StatusOK && resp.ContentLength > 0 {
		return resp.ContentLength, nil
	}
	var f wireError
	if err := json.NewDecoder(io.LimitReader(resp.Body, 1<<16)).Decode(&f); err != nil || resp.StatusCode != statusError {
		return 0, errors.Join(fmt.Errorf("unexpected response with status %s and content length %d", resp.Status, resp.ContentLength), err)
	}
	return 0, fault.New(f.Code, "%s", f.Message)
}

// Read implements io.Reader.
func (s *spoolStream) Read(b []byte) (int, error) {
	s.idle.Reset(chunkTimeout)
	defer s.idle.Stop() // Stop the idle timer after each read, so that a slow caller does not cause a timeout.
	return s.body.Read(b)
}

// Close aborts the stream and closes its connection.
func (s *spoolStream) Close() error {
	s.idle.Stop()
	s.cancel()
	if s.body == nil {
		return nil
	}
	err := s.body.Close()
	s.transport.CloseIdleConnections()
	return err
}
