package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// errNotHere is the error for an application that is stored only on another node.
var errNotHere = fault.New(fault.NoReplica, "not on this node")

// TestRequestsAreForwardedOnce verifies that forwarding preserves the method, path, query, headers
// and body of the request and the status, headers and body of the response. It also verifies that
// the second node does not forward the request again.
func TestRequestsAreForwardedOnce(t *testing.T) {
	t.Parallel()
	has := true
	there := start(t, func(_ *Config, p *stubs) {
		p.CheckLocal = func(entity.AppID) error {
			if !has {
				return errNotHere
			}
			return nil
		}
		p.ForwardTargets = func(error) []string { return []string{"a third"} }
		p.Dial = func(context.Context, string) (net.Conn, error) {
			t.Error("a forwarded request is forwarded again")
			return nil, errors.New("no")
		}
		setData(p, func(req *wire.Request) (*wire.Response, error) {
			body, err := req.Body()
			if err != nil {
				return nil, err
			}
			return wire.Management("there").Field("saw", fmt.Sprint(req.Method(), " ", req.Segments(), " ", req.Query("q"), " ", req.Header("X-Test"), " ", req.ID(), " ", string(body))), nil
		})
	})
	peers, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- there.ServePeers(peers) }()
	t.Cleanup(func() {
		if err := peers.Close(); err != nil {
			t.Error(err)
		}
		<-served // Wait for ServePeers, which returns when its listener is closed.
	})
	here := start(t, func(_ *Config, p *stubs) {
		p.CheckLocal = func(entity.AppID) error { return errNotHere }
		p.ForwardTargets = func(error) []string { return []string{"other"} }
		p.Dial = func(ctx context.Context, node string) (net.Conn, error) {
			if node != "other" {
				t.Errorf("unexpected dial to %s", node)
			}
			return new(net.Dialer).DialContext(ctx, "tcp", peers.Addr().String())
		}
		setData(p, func(*wire.Request) (*wire.Response, error) {
			t.Error("request was handled locally")
			return nil, errNotHere
		})
	})
	client := &http.Client{Transport: &http.Transport{
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return here.ln.Dial() },
		DisableKeepAlives: true,
	}}
	target := "/acme/shop/items/milk?q=1"
	send := func(method, body string) (int, string) {
		req, err := http.NewRequest(method, "http://localhost"+target, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("X-Test", "yes")
		req.Header.Set(wire.IDHeader, "req-7")
		res, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		respBody, err := io.ReadAll(res.Body)
		if err = errors.Join(err, res.Body.Close()); err != nil {
			t.Fatal(err)
		}
		if id := res.Header.Get(wire.IDHeader); id != "req-7" {
			t.Errorf("%s: response has request ID %q", method, id)
		}
		return res.StatusCode, string(respBody)
	}
	for _, tc := range []struct{ method, body string }{{"GET", ""}, {"POST", `{"a":1}`}, {"PUT", strings.Repeat("x", 1<<20)}, {"DELETE", ""}} {
		want := fmt.Sprint(tc.method, " [items milk] 1 yes req-7 ", tc.body)
		if status, respBody := send(tc.method, tc.body); status != 200 || !strings.Contains(respBody, strings.ReplaceAll(want, `"`, `\"`)) {
			t.Errorf("%s: %d %.300s", tc.method, status, respBody)
		}
	}
	// The forwarding node and the target node must interpret a path identically for ordinary
	// requests, file transfers and change streams. Otherwise a client could reach internal
	// endpoints that only nodes may use.
	for path, want := range map[string]string{
		"/acme/shop/..%2f..%2fmeters":      "[../../meters]",
		"/acme/shop/items/a%2Fb/data":      "[items a/b data]",
		"/acme/shop/items/a%2Fb/_changes":  "[items a/b _changes]",
		"/acme/shop/..%2f..%2fmeters/data": "[../../meters data]",
		"//acme/shop/items?x=://":          "[items]",
	} {
		target = path
		if status, respBody := send("GET", ""); status != 200 || !strings.Contains(respBody, want) {
			t.Errorf("%s: %d %s", path, status, respBody)
		}
	}
	target, has = "/acme/shop/items", false
	if status, respBody := send("GET", ""); status != http.StatusServiceUnavailable || !strings.Contains(respBody, "not_here") {
		t.Errorf("partition that no node hosts: got %d %s, want 503 not_here", status, respBody)
	}
}

// TestStreamsAreRelayed verifies that a forwarded stream is relayed as data arrives and closes when
// the other node closes it.
func TestStreamsAreRelayed(t *testing.T) {
	for _, word := range []string{"_changes", "%5Fchanges"} {
		t.Run(word, func(t *testing.T) { testStreamIsRelayed(t, "/acme/shop/items/"+word) })
	}
}

func testStreamIsRelayed(t *testing.T, path string) {
	resume := make(chan struct{})
	there := start(t, func(_ *Config, p *stubs) {
		p.Routes = append(p.Routes, stubRoute("GET "+route.InApp+"/{collection}/_changes", route.ReserveExact, func(*wire.Request) (*wire.Response, error) {
			return wire.Takeover(wire.EventStream, func(conn net.Conn, head []byte) {
				defer func() { _ = conn.Close() }()
				for _, part := range []string{string(head) + "data: 1\n\n", "data: 2\n\n"} {
					if _, err := conn.Write([]byte(part)); err != nil {
						t.Error(err)
					}
					<-resume
				}
			}), nil
		}))
	})
	here := start(t, func(_ *Config, p *stubs) {
		p.CheckLocal = func(entity.AppID) error { return errNotHere }
		p.ForwardTargets = func(error) []string { return []string{"other"} }
		p.Dial = func(context.Context, string) (net.Conn, error) { return there.ln.Dial() }
	})
	client := &http.Client{Transport: &http.Transport{DialContext: func(context.Context, string, string) (net.Conn, error) { return here.ln.Dial() }}}
	req, err := http.NewRequest("GET", "http://localhost"+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept", wire.EventStream)
	res, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	if res.StatusCode != 200 {
		t.Fatalf("status %d", res.StatusCode)
	}
	part := make([]byte, 9)
	for i := 1; i <= 2; i++ {
		if _, err := io.ReadFull(res.Body, part); err != nil || string(part) != fmt.Sprintf("data: %d\n\n", i) {
			t.Errorf("part %d: %q, %v", i, part, err)
		}
		if used := here.limits.Streams.Used(); used != 1 {
			t.Errorf("%d streams are counted", used)
		}
		resume <- struct{}{}
	}
	rest, err := io.ReadAll(res.Body)
	if err = errors.Join(err, res.Body.Close()); err != nil || len(rest) > 0 || res.Header.Get("X-Accel-Buffering") != "no" {
		t.Errorf("end of stream: remaining data %q, error %v, headers %v", rest, err, res.Header)
	}
}

func TestForwardedDeploymentsGetMoreTime(t *testing.T) {
	const app = "/management/orgs/acme/apps/shop"
	for request, want := range map[string]bool{
		"POST " + app + "/deployments":        true,
		"POST " + app + "/Deployments/":       true,
		"PUT " + app + "/config":              true,
		"PUT " + app + "/functions":           true,
		"PUT /acme/shop/items/_settings":      true,
		"POST /acme/shop/items/%5Fsettings":   true,
		"GET " + app + "/deployments":         false,
		"DELETE " + app + "/deployments/1":    false,
		"PUT " + app + "/functions/secrets/a": false,
		"PUT " + app:                          false,
		"GET /acme/shop/items/_settings":      false,
		"PUT /acme/shop/items/config":         false,
	} {
		method, path, _ := strings.Cut(request, " ")
		if got := isDeployment(method, path); got != want {
			t.Errorf("%s: got %v, want %v", request, got, want)
		}
	}
}
