package api

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

func gzipped(s string) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = io.WriteString(z, s)
	_ = z.Close()
	return b.String()
}

// TestDeclaredLengthIsRejectedImmediately verifies that the server rejects an excessive
// Content-Length without waiting for the body, which the test never sends.
func TestDeclaredLengthIsRejectedImmediately(t *testing.T) {
	ts := start(t, func(c *Config, _ *stubs) { c.BodyTimeout = time.Hour })
	for _, head := range []string{
		"POST /acme/shop/items HTTP/1.1\r\nContent-Length: 10000000000000",
		"POST /acme/shop/items HTTP/1.0\r\nContent-Length: 10000000000000",
		"POST /acme/shop/items HTTP/1.1\r\nContent-Length: 20000000",
		"PUT /acme/shop/items/a HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 20000000",
		"PUT /acme/shop/items/a HTTP/1.1\r\nContent-Type: image/png\r\nContent-Length: 2000000000",
		"PUT /acme/shop/items/a HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 2000000000",
		"POST /acme/unknown/items HTTP/1.1\r\nContent-Length: 10000000000000",
		"GET /acme/shop/items HTTP/1.1\r\nContent-Length: 70000",
		"GET /acme/shop/token HTTP/1.1\r\nContent-Length: 70000",
		"GET /management/orgs/acme HTTP/1.1\r\nExpect: 100-continue\r\nContent-Length: 70000",
	} {
		ts.raw(t, head+"\r\nHost: x\r\n\r\n").want(t, head, 413, "request_too_large")
	}
	upload := "PUT /acme/shop/assets/a/data HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\nExpect: 100-continue\r\nContent-Length: 20000000\r\n\r\n"
	if a := ts.raw(t, upload); a.status != 100 {
		t.Errorf("an upload within its limit: status %d", a.status)
	}
}

func TestLargeBodiesWaitForCapacityAndSmallOnesDoNot(t *testing.T) {
	ts := start(t, func(c *Config, _ *stubs) { c.RequestTimeout = 50 * time.Millisecond })
	large := `["` + strings.Repeat("x", 300<<10) + `"]`
	for name, queue := range map[string]*fairshare.Queue{"CPU": ts.limits.CPU, "working memory": ts.limits.Processing} {
		const all = 1 << 30
		queue.Enter(t.Context(), fairshare.Client{}, all)
		ts.send(t, "POST", "/acme/shop/x", "", large).want(t, "large body without "+name, 503, "overloaded")
		ts.send(t, "POST", "/acme/shop/x", "Content-Encoding: gzip\r\n", gzipped(large)).want(t, "compressed body without "+name, 503, "overloaded")
		ts.send(t, "POST", "/acme/shop/x", "Content-Encoding: gzip\r\n", gzipped(large[:9000]+`"]`)).want(t, "small body without "+name, 200, "")
		queue.Leave(fairshare.Client{}, all)
		ts.send(t, "POST", "/acme/shop/x", "", large).want(t, "large body with "+name, 200, "")
	}
	if used, denied := ts.limits.Bodies.Used(), ts.limits.Stats.Denied.Load(); used != 0 || denied != 4 {
		t.Errorf("%d bytes are still reserved, and %d reservations were denied", used, denied)
	}
}

func TestGzipBodyWithSeveralMembers(t *testing.T) {
	ts := start(t, nil)
	a := ts.send(t, "POST", "/acme/shop/x", "Content-Encoding: gzip\r\n", gzipped(`["`+strings.Repeat("x", 20_000))+gzipped(`"]`))
	if a.status != 200 || a.fields["size"] != 20_004.0 {
		t.Errorf("%d %s", a.status, a.body)
	}
}

// largeResponse returns a handler whose response contains an entity list and an extra field, each
// of the given size in bytes.
func largeResponse(size int) wire.Handler {
	value := []byte(`"` + strings.Repeat("x", size) + `"`)
	return func(req *wire.Request) (*wire.Response, error) {
		return req.Entities("/x").AppendRaw(value).RawField("data", value).Cursor("next"), nil
	}
}

func TestLargeResponseIsComplete(t *testing.T) {
	const size = 300 << 10
	ts := start(t, func(_ *Config, p *stubs) { setData(p, largeResponse(size)) })
	for _, headers := range []string{"", "Accept-Encoding: gzip\r\n"} {
		text := ts.send(t, "GET", "/acme/shop/x?callback=f", headers, "").body
		if headers != "" {
			z, err := gzip.NewReader(strings.NewReader(text))
			if err != nil {
				t.Fatal(err)
			}
			plain, _ := io.ReadAll(z)
			text = string(plain)
		}
		var got struct {
			Entities     []string
			Data, Cursor string
		}
		err := json.Unmarshal([]byte(strings.TrimSuffix(strings.TrimPrefix(text, "f("), ")")), &got)
		if err != nil || len(got.Entities) != 1 || len(got.Entities[0]) != size || len(got.Data) != size || got.Cursor != "next" {
			t.Errorf("%q: %v in %.200s", headers, err, text)
		}
	}
	waittest.Until(t, "the memory is returned", func() bool { return ts.limits.Responses.Used() == 0 })
}

func TestForwardedResponseIsBudgeted(t *testing.T) {
	t.Parallel()
	const size = 2 << 20
	there := start(t, func(_ *Config, p *stubs) { setData(p, largeResponse(size)) })
	for _, budget := range []int64{1 << 20, 16 << 20} {
		here := start(t, func(c *Config, p *stubs) {
			c.ResponsesBytes, c.RequestTimeout = budget, time.Minute
			p.CheckLocal = func(entity.AppID) error { return fault.New(fault.NoReplica, "not here") }
			p.ForwardTargets = func(error) []string { return []string{"other"} }
			p.Dial = func(context.Context, string) (net.Conn, error) { return there.ln.Dial() }
		})
		conn := here.dial(t)
		// An in-memory connection buffers only four writes, so the server blocks before it has sent
		// six responses.
		const requests = 6
		if _, err := io.WriteString(conn, strings.Repeat("GET /acme/shop/x HTTP/1.1\r\nHost: x\r\n\r\n", requests)); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, "the unread response is accounted for", func() bool { return here.limits.Responses.Used() > 0 })
		responses := bufio.NewReader(conn)
		for range requests {
			if a := read(t, responses, false); a.status != 200 || len(a.body) < 2*size {
				t.Errorf("budget %d: status %d with %d bytes", budget, a.status, len(a.body))
			}
		}
		waittest.Until(t, "the memory is returned", func() bool { return here.limits.Responses.Used() == 0 })
	}
}

func TestFormBodyCountsForItsOrganization(t *testing.T) {
	organization := entity.NewID()
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	var ts *testServer
	var limited atomic.Bool
	ts = start(t, func(cfg *Config, p *stubs) {
		cfg.WorkingBytes = 1 << 20
		app, _ := p.ResolveID(t.Context(), shopID)
		app.Organization = organization
		p.Authenticate = func(*wire.Request, directory.Credentials) error {
			limited.Store(!ts.limits.Oversized.Enter(canceled, fairshare.ID(entity.NewID()).For(organization), 1))
			return fault.New(fault.BadAccessToken, "invalid token")
		}
	})
	ts.send(t, "POST", "/acme/shop/things", "Content-Type: application/x-www-form-urlencoded\r\n", "a="+strings.Repeat("x", 300<<10))
	if !limited.Load() {
		t.Error("the organization got both slots for oversized bodies")
	}
}

func TestDescriptionWaitsForCPUWithoutItsSlot(t *testing.T) {
	var ts *testServer
	var held atomic.Bool
	ts = start(t, func(cfg *Config, _ *stubs) {
		cfg.Urgent = func() bool { // A request calls it before it waits for a CPU slot.
			held.CompareAndSwap(false, len(ts.parts.Load().describing) > 0)
			return false
		}
	})
	ts.send(t, "GET", "/acme/shop/openapi.json", "", "").want(t, "description", 200, "")
	if held.Load() {
		t.Error("the request held a slot for descriptions before it had a CPU slot")
	}
}
