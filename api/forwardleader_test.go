package api

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestMutationRunsLocallyWithoutLeader verifies that a mutation runs on the node that received it
// if the leader is unreachable or stops responding, and that both nodes use the same request ID.
func TestMutationRunsLocallyWithoutLeader(t *testing.T) {
	t.Parallel()
	for _, leader := range []string{"unreachable", "paused"} {
		peers, resume := testPeers{}, make(chan struct{})
		var remote, local atomic.Pointer[wire.Mutation]
		peers.add(t, "paused", func(p *stubs) {
			setData(p, func(req *wire.Request) (*wire.Response, error) {
				m := req.Mutation
				remote.Store(&m)
				<-resume
				return wire.Management("remote"), nil
			})
		})
		t.Cleanup(func() { close(resume) })
		here := start(t, func(_ *Config, p *stubs) {
			p.CheckLocal = func(entity.AppID) error { return nil }
			p.PreferLeader = func(context.Context, *wire.Application, []string) error {
				return wire.PreferLeaderError{Err: errNotHere, IsRemote: func() bool { return remote.Load() == nil }}
			}
			p.ForwardTargets = func(error) []string { return []string{leader} }
			p.Dial = func(_ context.Context, node string) (net.Conn, error) {
				if peers[node] == nil {
					return nil, errors.New("connection refused")
				}
				return peers[node].Dial()
			}
			setData(p, func(req *wire.Request) (*wire.Response, error) {
				m := req.Mutation
				local.Store(&m)
				body, err := req.Body()
				return wire.Management("local").Field("body", string(body)), err
			})
		})
		client := &http.Client{Transport: &http.Transport{
			DialContext:       func(context.Context, string, string) (net.Conn, error) { return here.ln.Dial() },
			DisableKeepAlives: true,
		}}
		req, _ := http.NewRequestWithContext(t.Context(), "POST", "http://localhost/acme/shop/things/_functions/f", strings.NewReader("[4711]"))
		forged := entity.NewID()
		req.Header.Set(envelopeHeader, (&envelope{mutation: forged, repeated: true}).sign(stubParts().parts().EnvelopeKey, []byte("POST"), []byte(req.URL.Path)))
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if err := errors.Join(err, resp.Body.Close()); err != nil || !strings.Contains(string(body), "[4711]") {
			t.Fatalf("%s: got %s, %v", leader, body, err)
		}
		l, r := local.Load(), remote.Load()
		if l.ID == forged || l.Repeated != (leader == "paused") || l.Repeated && (l.ID.IsZero() || l.ID != r.ID) {
			t.Errorf("%s: got %+v locally and %+v on the leader", leader, l, r)
		}
	}
}

func TestDialsToOneNodeAreLimited(t *testing.T) {
	t.Parallel()
	p := peers{dialTimeout: time.Minute}
	var active atomic.Int32
	var wg sync.WaitGroup
	release := make(chan struct{})
	for range 200 {
		wg.Go(func() {
			_, err := p.dial(t.Context(), "node", func(context.Context, string) (net.Conn, error) {
				defer active.Add(-1)
				if active.Add(1) > maxDials {
					return nil, errors.New("accept queue is full")
				}
				<-release
				return new(net.TCPConn), nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	waittest.Until(t, "dials to start", func() bool { return active.Load() >= maxDials })
	close(release)
	wg.Wait()
}
