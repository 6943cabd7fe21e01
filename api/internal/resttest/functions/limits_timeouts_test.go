package functions_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// wantDuration checks the simulated time that f takes.
func wantDuration(t *testing.T, operation string, want time.Duration, f func()) {
	t.Helper()
	start := time.Now()
	f()
	if took := time.Since(start); took != want {
		t.Errorf("%s took %v, want %v", operation, took, want)
	}
}

// holdCreations makes new entities wait until their deadline while hold is true.
func holdCreations(hold *atomic.Bool) func(*server.Config) {
	return func(c *server.Config) {
		c.Proposer = func(p cluster.Proposer) cluster.Proposer {
			return gate{p, func(ctx context.Context, cmd command.Command) error {
				if _, ok := cmd.Op.(command.CreateEntities); ok && hold.Load() {
					<-ctx.Done()
					return ctx.Err()
				}
				return nil
			}}
		}
	}
}

func TestRequestsWithoutAQuorumTimeOut(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		network := simtest.NewNetwork(100 * time.Microsecond)
		var c apitest.Cluster
		var starting sync.WaitGroup
		for i := range c.Servers {
			starting.Go(func() {
				ip := fmt.Sprint("127.0.0.", i+1)
				var err error
				c.Servers[i], err = apitest.OpenWith(t.TempDir(), apitest.Options{Simulated: true, Empty: true, Log: io.Discard, Config: func(c *server.Config) {
					n := &c.Node
					n.Sockets, n.Secret, n.Expect = network.Host(ip), []byte("a secret that only the tests know"), 3
					c.Addr, n.ClusterAddr, n.GossipAddr = ip+":80", ip+":81", ip+":82"
					n.Join, c.CountTimeout = []string{"127.0.0.1:82", "127.0.0.2:82"}, time.Second
				}})
				if err != nil {
					t.Error(err)
				}
			})
		}
		starting.Wait()
		defer c.Close()
		if t.Failed() {
			return
		}
		r := &apitest.Rest{T: t, Server: c.Servers[0]}
		waittest.Until(t, "the node is healthy", func() bool { return r.Node.Healthy(t.Context()) == nil })
		(&apitest.World{T: t, Server: r.Server}).NewOrg("acme")
		r.OK("POST", "/items", `{"name":"a"}`)
		app, err := r.Directory.Application(t.Context(), "acme", "sandbox")
		if err != nil {
			t.Fatal(err)
		}
		waittest.Pass(10 * time.Second)
		network.Cut(simtest.Isolation("127.0.0.1")...)
		waittest.Pass(3 * time.Second)
		wantDuration(t, "a read", 5*time.Second, func() {
			if _, err := r.Node.View(t.Context(), entity.Management); err == nil {
				t.Error("a read succeeded without a quorum")
			}
		})
		start := time.Now()
		if a := r.Request("GET", "/items/a", ""); a.Status != 503 || time.Since(start) > 15*time.Second {
			t.Errorf("got status %d after %v, want 503 within the timeout for requests", a.Status, time.Since(start))
		}
		// Over HTTP, a write would already fail when it reads the permissions.
		wantDuration(t, "a proposal", 15*time.Second, func() {
			if _, err := cluster.Do(t.Context(), r.Node, command.Unrestricted(), app.Number, command.CreateCollections{Names: []string{"notes"}}); err == nil {
				t.Error("a proposal succeeded without a quorum")
			}
		})
		network.Heal()
		waittest.Until(t, "reads succeed again", func() bool { return r.Request("GET", "/items/a", "").Status == 200 })
	})
}

func TestStalledRequestTimesOutAndIsReported(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		var hold atomic.Bool
		s := apitest.StartWith(t, apitest.Options{Simulated: true, Log: io.Discard, Config: holdCreations(&hold)})
		var report apitest.LogBuffer
		client := &http.Client{Transport: apitest.WatchRequests(s, &waittest.Watchdog{Output: &report})}
		post := func(want int) {
			resp, err := client.Post(s.URL+s.App+"/items", "application/json", strings.NewReader(`{"n":1}`))
			if err != nil {
				t.Fatal(err)
			}
			if resp.Body.Close(); resp.StatusCode != want {
				t.Errorf("got status %d, want %d", resp.StatusCode, want)
			}
		}
		post(200)
		hold.Store(true)
		for range 2 {
			wantDuration(t, "a request", 15*time.Second, func() { post(503) })
		}
		text := report.String()
		if strings.Count(text, "stall: POST /acme/sandbox/items") != 2 || strings.Count(text, "goroutine profile:") != 1 || !strings.Contains(text, "gate.Propose") {
			t.Errorf("want two reports, and the stack of the request once; got %s", text)
		}
	})
}

// TestMutationEndsAtItsTimeLimit uses a queued call, to which the timeout for requests does not
// apply.
func TestMutationEndsAtItsTimeLimit(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		var hold atomic.Bool
		ended := make(chan time.Duration, 1)
		s := newSimulatedShop(t, "", func(c *server.Config) {
			c.Proposer = func(p cluster.Proposer) cluster.Proposer {
				return gate{p, func(ctx context.Context, cmd command.Command) error {
					if _, ok := cmd.Op.(command.Commit); ok && hold.Swap(false) {
						start := time.Now()
						<-ctx.Done()
						ended <- time.Since(start)
					}
					return ctx.Err()
				}}
			}
		})
		s.OK(resttest.FunctionCall(s.LeeToken, "later", fmt.Sprintf(`{"name": "retried", "at": %d}`, time.Now().Add(time.Second).UnixMilli())))
		hold.Store(true)
		if took := <-ended; took != 15*time.Second {
			t.Errorf("the mutation ended after %v, want 15s", took)
		}
		s.WaitForQueue(0)
		wantNotes(s, `["retried"]`)
	})
}
