package wire

import (
	"net"
	"testing"

	"github.com/valyala/fasthttp"
)

func TestSmallResponseDoesNotKeepLargeBuffer(t *testing.T) {
	r := &Request{fh: new(fasthttp.RequestCtx), limits: new(Limits)}
	r.fh.Response.SwapBody(nil) // Drop the buffer that fasthttp takes from its pool.
	r.send(new(buffer), append(make([]byte, 0, 1<<20), "{}"...))
	if body := r.fh.Response.Body(); string(body) != "{}" || cap(body) > smallResponseBytes {
		t.Errorf("got %q with capacity %d", body, cap(body))
	}
}

func TestSpareCapacityIsNotKept(t *testing.T) {
	r := newRequest(t.Context(), new(fasthttp.RequestCtx), testLimits())
	r.sendBuffers(net.Buffers{make([]byte, 100<<10, 1<<20)}, 100<<10)
	if n := cap(r.fh.Response.BodyStream().(*bufferedBody).Buffers[0]); n > 150<<10 {
		t.Errorf("the response keeps %d bytes", n)
	}
	r.response.entities = make([]byte, 200<<10)
	if r.release(); cap(r.response.entities) > 0 {
		t.Error("the pooled request keeps a large buffer")
	}
}
