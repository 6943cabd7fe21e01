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
	cpu, memory, node := ts.cfg.Resources.CPU, ts.cfg.Resources.Memory, fairshare.Client{}
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for name, exhaust := range map[string]func() (release func()){
		"CPU": func() func() {
			var clients []fairshare.Client
			for app := uint32(100); cpu.Enter(canceled, node.In(app)); app++ {
				clients = append(clients, node.In(app))
			}
			return func() {
				for _, client := range clients {
					cpu.Leave(client)
				}
			}
		},
		"memory": func() func() {
			memory.Overdraw(node, memory.Size())
			return func() { memory.Release(node, memory.Size()) }
		},
	} {
		release := exhaust()
		ts.send(t, "POST", "/acme/shop/x", "", large).want(t, "large body without "+name, 503, "overloaded")
		ts.send(t, "POST", "/acme/shop/x", "Content-Encoding: gzip\r\n", gzipped(large)).want(t, "compressed body without "+name, 503, "overloaded")
		ts.send(t, "POST", "/acme/shop/x", "Content-Encoding: gzip\r\n", gzipped(large[:4000]+`"]`)).want(t, "small body without "+name, 200, "")
		release()
		ts.send(t, "POST", "/acme/shop/x", "", large).want(t, "large body with "+name, 200, "")
	}
	waittest.Until(t, "the memory is returned", func() bool { return memory.Used() == 0 })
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
	waittest.Until(t, "the memory is returned", func() bool { return ts.cfg.Resources.Memory.Used() == 0 })
}

func TestForwardedResponseIsBudgeted(t *testing.T) {
	t.Parallel()
	const size = 2 << 20
	there := start(t, func(_ *Config, p *stubs) { setData(p, largeResponse(size)) })
	for _, budget := range []int64{1, 16 << 20} {
		organization := entity.NewID()
		here := start(t, func(c *Config, p *stubs) {
			app, _ := p.ResolveID(t.Context(), shopID)
			app.Organization = organization
			c.Resources, c.RequestTimeout = fairshare.NewResources(budget, nil), time.Minute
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
		pool := here.cfg.Resources.Memory
		if budget < size { // The response is streamed.
			pool = here.open
		}
		waittest.Until(t, "the organization pays for the unread response", func() bool { return pool.UsedBy(fairshare.Client{}.For(organization)) > 0 })
		responses := bufio.NewReader(conn)
		for range requests {
			if a := read(t, responses, false); a.status != 200 || len(a.body) < 2*size {
				t.Errorf("budget %d: status %d with %d bytes", budget, a.status, len(a.body))
			}
		}
		waittest.Until(t, "the memory is returned", func() bool { return here.cfg.Resources.Memory.Used() == 0 })
	}
}

func TestFormBodyCountsForItsOrganization(t *testing.T) {
	organization := entity.NewID()
	var charged atomic.Bool
	ts := start(t, func(_ *Config, p *stubs) {
		app, _ := p.ResolveID(t.Context(), shopID)
		app.Organization = organization
		p.Authenticate = func(req *wire.Request, _ directory.Credentials) error {
			charged.Store(req.Budget().Used() > 0 && req.Budget().Client() == fairshare.Address(req.Address()).For(organization))
			return fault.New(fault.BadAccessToken, "invalid token")
		}
	})
	ts.send(t, "POST", "/acme/shop/things", "Content-Type: application/x-www-form-urlencoded\r\n", "a="+strings.Repeat("x", 300<<10))
	if !charged.Load() {
		t.Error("the organization was not charged for the body")
	}
}
