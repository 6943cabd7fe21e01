package api

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp/fasthttputil"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// testPeers maps node names to the listeners that a test forwards to. Nodes with other names are
// unreachable.
type testPeers map[string]*fasthttputil.InmemoryListener

// add starts a node that serves forwarded requests.
func (peers testPeers) add(t *testing.T, name string, change func(*stubs)) *testServer {
	t.Helper()
	ts := start(t, func(_ *Config, p *stubs) { change(p) })
	ln := fasthttputil.NewInmemoryListener()
	served := make(chan error, 1)
	go func() { served <- ts.ServePeers(ln) }()
	t.Cleanup(func() {
		_ = ln.Close()
		<-served
	})
	peers[name] = ln
	return ts
}

// origin starts a node that passes requests for application data to the given handler. If the
// handler fails, the node forwards the request to the named nodes, trying them in order.
func (peers testPeers) origin(t *testing.T, handle wire.Handler, order ...string) *testServer {
	t.Helper()
	return start(t, func(_ *Config, p *stubs) {
		setData(p, handle)
		p.ForwardTargets = func(error) []string { return order }
		p.Dial = peers.dial
	})
}

func (peers testPeers) dial(_ context.Context, node string) (net.Conn, error) {
	if peers[node] == nil {
		return nil, errors.New("connection refused")
	}
	return peers[node].Dial()
}

func alwaysNotHere(*wire.Request) (*wire.Response, error) { return nil, errNotHere }

// readThenNotHere is a handler that reads the request body and then returns errNotHere, as if the
// application's replica had just moved to another node.
func readThenNotHere(req *wire.Request) (*wire.Response, error) {
	if _, err := req.Body(); err != nil {
		return nil, err
	}
	return nil, errNotHere
}

// echoBody returns a handler that counts its requests and responds with their bodies.
func echoBody(calls *atomic.Int32) wire.Handler {
	return func(req *wire.Request) (*wire.Response, error) {
		calls.Add(1)
		body, err := req.Body()
		return wire.Management("echo").Field("body", string(body)), err
	}
}

func TestForwardingTriesEveryNode(t *testing.T) {
	t.Parallel()
	var calls atomic.Int32
	peers := testPeers{}
	peers.add(t, "moved", func(p *stubs) { setData(p, readThenNotHere) })
	peers.add(t, "starting", func(p *stubs) { p.Starting = true })
	peers.add(t, "good", func(p *stubs) { setData(p, echoBody(&calls)) })

	const small, jsonType = `{"a":1}`, "Content-Type: application/json\r\n"
	large := fmt.Sprintf(`{"a":%q}`, strings.Repeat("x", 2*bulkBytes))
	var zipped bytes.Buffer
	z := gzip.NewWriter(&zipped)
	z.Write([]byte(small))
	z.Close()
	for _, tc := range []struct {
		name, method, headers, body, want string
		local                             wire.Handler
	}{
		{"no body", "GET", "", "", "", alwaysNotHere},
		{"unread body", "POST", jsonType, small, small, alwaysNotHere},
		{"unread binary body", "POST", "Content-Type: image/png\r\n", "png", "png", alwaysNotHere},
		{"unread compressed body", "POST", jsonType + "Content-Encoding: gzip\r\n", zipped.String(), small, alwaysNotHere},
		{"read body", "PUT", jsonType, small, small, readThenNotHere},
		{"read large body", "PUT", jsonType, large, large, readThenNotHere},
		{"read compressed body", "POST", jsonType + "Content-Encoding: gzip\r\n", zipped.String(), small, readThenNotHere},
	} {
		t.Run(tc.name, func(t *testing.T) {
			calls.Store(0)
			a := peers.origin(t, tc.local, "down", "moved", "starting", "good").send(t, tc.method, "/acme/shop/items", tc.headers, tc.body)
			if a.status != 200 || a.fields["body"] != tc.want || calls.Load() != 1 {
				t.Errorf("status %d after %d calls: %.200s", a.status, calls.Load(), a.body)
			}
		})
	}
}

func TestDeclinedRequestKeepsItsConnection(t *testing.T) {
	t.Parallel()
	peers := testPeers{}
	peers.add(t, "lagging", func(p *stubs) { setData(p, alwaysNotHere) })
	peers.add(t, "good", func(p *stubs) { setData(p, echoBody(new(atomic.Int32))) })
	origin := peers.origin(t, alwaysNotHere, "lagging", "good")
	pool := origin.peers.client("lagging", origin.parts.Load().DialAPI)
	pool.MaxIdleConnDuration = time.Hour
	if a := origin.send(t, "PUT", "/acme/shop/items/a", "Content-Type: application/json\r\n", "{}"); a.status != 200 || pool.ConnsCount() != 1 {
		t.Errorf("got status %d and %d connections, want 200 and 1", a.status, pool.ConnsCount())
	}
}

func TestWriteWithoutResponseHasUnknownResult(t *testing.T) {
	crashing := fasthttputil.NewInmemoryListener()
	defer crashing.Close()
	go func() {
		if conn, err := crashing.Accept(); err == nil {
			_, _ = conn.Read(make([]byte, 1))
			_ = conn.Close()
		}
	}()
	origin := testPeers{"crashing": crashing}.origin(t, alwaysNotHere, "crashing")
	if a := origin.send(t, "DELETE", "/acme/shop/items?ql=a=1", "", ""); a.fields["error"] != string(fault.NoQuorum) {
		t.Errorf("got %s, want %s", a.body, fault.NoQuorum)
	}
}

func TestRequestThatWroteIsNotForwarded(t *testing.T) {
	var calls atomic.Int32
	wrote := func(req *wire.Request) (*wire.Response, error) {
		entity.Wrote(req.Context())
		return nil, errNotHere
	}
	peers := testPeers{}
	peers.add(t, "wrote", func(p *stubs) { setData(p, wrote) })
	peers.add(t, "good", func(p *stubs) { setData(p, echoBody(&calls)) })
	for name, origin := range map[string]*testServer{
		"on the first node":  peers.origin(t, wrote, "good"),
		"on the second node": peers.origin(t, alwaysNotHere, "wrote", "good"),
	} {
		if a := origin.send(t, "DELETE", "/acme/shop/items?ql=a=1", "", ""); a.status != 503 || calls.Load() != 0 {
			t.Errorf("a write %s: status %d, repeated %d times", name, a.status, calls.Load())
		}
	}
}

func TestDrainingNodeIsAvoided(t *testing.T) {
	var draining, other atomic.Int32
	peers := testPeers{}
	peers.add(t, "draining", func(p *stubs) { setData(p, echoBody(&draining)) }).Drain()
	peers.add(t, "other", func(p *stubs) { setData(p, echoBody(&other)) })
	origin := peers.origin(t, alwaysNotHere, "draining", "other")
	a := origin.send(t, "GET", "/acme/shop/items", "", "")
	if a.status != 200 || draining.Load() != 1 || a.header.Get(drainingHeader) != "" {
		t.Errorf("status %d, headers %v", a.status, a.header)
	}
	origin.peers.mu.Lock()
	defer origin.peers.mu.Unlock()
	if _, avoided := origin.peers.avoided["draining"]; !avoided {
		t.Error("the draining node is not avoided")
	}
}

func TestNodeWithoutLeaderServesOnlyStaleReads(t *testing.T) {
	t.Parallel()
	unreachable := fault.Wrap(entity.ErrLeaderUnreachable, fault.NoReplica, "no leader")
	for name, change := range map[string]func(*stubs){
		"application": func(p *stubs) { p.CheckLocal = func(entity.AppID) error { return unreachable } },
		"system":      func(p *stubs) { p.CheckForwarded = func() error { return unreachable } },
	} {
		var leaderless, good atomic.Int32
		peers := testPeers{}
		peers.add(t, "leaderless", func(p *stubs) { setData(p, echoBody(&leaderless)); change(p) })
		peers.add(t, "good", func(p *stubs) { setData(p, echoBody(&good)) })
		origin := peers.origin(t, alwaysNotHere, "leaderless", "good")
		if a := origin.send(t, "POST", "/acme/shop/items", "", "{}"); a.status != 200 || good.Load() != 1 {
			t.Errorf("%s partition: a write was not declined (status %d)", name, a.status)
		}
		if a := origin.send(t, "GET", "/acme/shop/items", wire.ConsistencyHeader+": stale\r\n", ""); a.status != 200 || leaderless.Load() != 1 {
			t.Errorf("%s partition: a stale read was declined (status %d)", name, a.status)
		}
	}
}
