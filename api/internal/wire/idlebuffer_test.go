package wire

import (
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
