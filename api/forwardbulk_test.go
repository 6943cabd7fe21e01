package api

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// serverPair is a pair of servers in which origin forwards every request to target.
type serverPair struct {
	origin, target *testServer
	client         *http.Client
	url            string
}

// startServerPair starts two servers, one of which forwards every request to the other. The
// receiving server passes requests for application data to the given handler.
func startServerPair(t *testing.T, change func(*Config), data wire.Handler) *serverPair {
	t.Helper()
	return startServerPairOn(t, &realSockets{}, change, data)
}

func startServerPairOn(t *testing.T, network sockets, change func(*Config), data wire.Handler) *serverPair {
	t.Helper()
	f := &serverPair{}
	f.target = start(t, func(c *Config, p *stubs) {
		change(c)
		setData(p, data)
	})
	peers, err := network.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- f.target.ServePeers(peers) }()
	t.Cleanup(func() {
		if err := peers.Close(); err != nil {
			t.Error(err)
		}
		<-served // Wait for ServePeers, which returns when its listener is closed.
	})
	elsewhere := fault.New(fault.NoReplica, "not on this node")
	f.origin = start(t, func(c *Config, p *stubs) {
		change(c)
		p.CheckLocal = func(entity.AppID) error { return elsewhere }
		p.ForwardTargets = func(error) []string { return []string{"other"} }
		p.Dial = func(ctx context.Context, _ string) (net.Conn, error) {
			return network.DialContext(ctx, "tcp", peers.Addr().String())
		}
	})
	ln, err := network.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- f.origin.Serve(ln) }()
	transport := &http.Transport{DialContext: network.DialContext}
	t.Cleanup(func() {
		transport.CloseIdleConnections()
		if err := ln.Close(); err != nil {
			t.Error(err)
		}
		<-done
	})
	f.url, f.client = "http://"+ln.Addr().String()+"/acme/shop/", &http.Client{Transport: transport}
	return f
}

func randomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{7}).Read(b)
	return b
}

// TestBulkIsForwarded verifies that large uploads and downloads, with and without a Content-Length,
// pass through a node that has no replica of the application.
func TestBulkIsForwarded(t *testing.T) {
	t.Parallel()
	content := randomBytes(20 << 20) // larger than any body that may be held in memory
	f := startServerPair(t, func(c *Config) {}, func(req *wire.Request) (*wire.Response, error) {
		if req.Method() == "GET" {
			return wire.Download(206, "image/jpeg", io.NopCloser(bytes.NewReader(content)), int64(len(content))).Header("ETag", `"x"`), nil
		}
		up, err := req.Upload(wire.UploadFormsAndRaw)
		if err != nil || up == nil {
			return nil, errors.Join(err, errors.New("no upload"))
		}
		defer up.Close()
		h := sha256.New()
		n, err := io.Copy(h, up)
		if err != nil {
			return nil, err
		}
		return wire.Management("there").Field("saw", fmt.Sprintf("%d %x", n, h.Sum(nil))), nil
	})
	for _, chunked := range []bool{false, true} {
		var body io.Reader = bytes.NewReader(content)
		if chunked {
			body = struct{ io.Reader }{body}
		}
		res, err := f.client.Post(f.url+"items/a", "image/jpeg", body)
		if err != nil {
			t.Fatal(err)
		}
		respBody, err := io.ReadAll(res.Body)
		if want := fmt.Sprintf("%d %x", len(content), sha256.Sum256(content)); err != nil || res.StatusCode != 200 || !bytes.Contains(respBody, []byte(want)) {
			t.Errorf("chunked %v: %v %d %.300s", chunked, err, res.StatusCode, respBody)
		}
		if err := res.Body.Close(); err != nil {
			t.Fatal(err)
		}
	}
	for _, method := range []string{"GET", "HEAD", "GET"} {
		req, err := http.NewRequest(method, f.url+"assets/x/data", nil)
		if err != nil {
			t.Fatal(err)
		}
		res, err := f.client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(res.Body)
		if err != nil || res.StatusCode != 206 || res.ContentLength != int64(len(content)) || res.Header.Get("ETag") != `"x"` || method == "GET" && !bytes.Equal(got, content) {
			t.Errorf("%s: %v %d %v, %d bytes", method, err, res.StatusCode, res.Header, len(got))
		}
		if err := res.Body.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if used := f.origin.cfg.Resources.Memory.Used() + f.target.cfg.Resources.Memory.Used(); used != 0 {
		t.Errorf("downloads leaked %d bytes of the response budget", used)
	}
}

// TestDownloadsAreNotBuffered verifies, for every way to request a download, that the client
// receives the first bytes before the other node has sent the last.
func TestDownloadsAreNotBuffered(t *testing.T) {
	const size = 1 << 20
	got := make(chan struct{}, 1)
	f := startServerPair(t, func(*Config) {}, func(*wire.Request) (*wire.Response, error) {
		r, w := io.Pipe()
		go func() {
			_, _ = w.Write(randomBytes(size)) // A failed write shows up as missing data at the client.
			<-got
			_, _ = w.Write([]byte{0})
			_ = w.Close()
		}()
		return wire.Download(200, "text/csv", r, size+1), nil
	})
	for path, body := range map[string]string{"assets/x/d%61ta": "", "assets/x/data": "{}", "docs/x/_file": "", "docs/x/_file/a.pdf?download": ""} {
		req, err := http.NewRequest(http.MethodGet, f.url+path, strings.NewReader(body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		res, err := f.client.Do(req)
		got <- struct{}{}
		if err != nil {
			t.Fatal(err)
		}
		n, err := io.Copy(io.Discard, res.Body)
		if err = errors.Join(err, res.Body.Close()); err != nil || n != size+1 {
			t.Errorf("%s %s: %v %d, %d bytes", path, body, err, res.StatusCode, n)
		}
	}
}

// TestForwardedThumbnailMayWaitInTheQueue verifies that a node waits for a thumbnail as long as the
// node that creates it may queue the request.
func TestForwardedThumbnailMayWaitInTheQueue(t *testing.T) {
	for target, want := range map[string]time.Duration{"/a/b/docs/x/_file/a.jpg?thumb=8x8": assets.MaxThumbnailWait, "/a/b/docs/x/_file": 0, "/a/b/docs?thumb=8x8": 0} {
		var fh fasthttp.RequestCtx
		fh.Request.SetRequestURI(target)
		req, err := wire.NewRequest(t.Context(), &fh, &wire.Limits{Timeout: time.Hour})
		if got := featureTables().extraResponseTime(req); err != nil || got != want {
			t.Errorf("%s: got %v, %v; want %v", target, got, err, want)
		}
		req.Abandon()
	}
}

// TestForwardedUploadTimeoutAppliesPerChunk verifies that the body timeout applies to each chunk of
// a forwarded upload, and that a client that stops sending times out.
func TestForwardedUploadTimeoutAppliesPerChunk(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network sockets) {
		const chunks, pause = 6, 20 * time.Second
		var got atomic.Int64
		f := startServerPairOn(t, network, func(*Config) {}, func(req *wire.Request) (*wire.Response, error) {
			up, err := req.Upload(wire.UploadFormsAndRaw)
			if err != nil || up == nil {
				return nil, errors.Join(err, errors.New("no upload"))
			}
			defer up.Close()
			n, err := io.Copy(io.Discard, up)
			got.Store(n)
			if err != nil {
				return nil, err
			}
			req.ResetDeadline()
			return wire.Management("there"), req.Context().Err()
		})
		upload := func(stalls bool) (status int) {
			r, w := io.Pipe()
			defer func() { _ = r.Close() }() // Closing a pipe never fails.
			go func() {
				for i := range chunks {
					if _, err := w.Write(randomBytes(80 << 10)); err != nil {
						return
					}
					if stalls && i > 0 {
						return
					}
					time.Sleep(pause) // Simulate a slow client.
				}
				_ = w.Close() // Closing a pipe never fails.
			}()
			res, err := f.client.Post(f.url+"items/a", "image/jpeg", r)
			if err != nil {
				return 0
			}
			_ = res.Body.Close() // Only the status code matters.
			return res.StatusCode
		}
		if upload(true) == 200 {
			t.Errorf("stalled upload was accepted")
		}
		if status := upload(false); status != 200 || got.Load() != chunks*80<<10 {
			t.Errorf("slow client: got status %d after %d bytes", status, got.Load())
		}
	})
}
