package routes_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// pausingProposer holds all proposals while it is paused.
type pausingProposer struct {
	cluster.Proposer
	paused  atomic.Pointer[chan struct{}]
	waiting atomic.Int32
}

func (p *pausingProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	p.waiting.Add(1)
	if resumed := p.paused.Load(); resumed != nil {
		<-*resumed
	}
	p.waiting.Add(-1)
	return p.Proposer.Propose(ctx, app, cmd)
}

func (p *pausingProposer) pause() (resume func()) {
	resumed := make(chan struct{})
	p.paused.Store(&resumed)
	return func() { close(resumed) }
}

// This test is not parallel, because it measures the heap of the process.
func TestWaitingSignInsDoNotHoldTheProfile(t *testing.T) {
	if testing.Short() {
		t.Skip("measures the heap during 16 sign-ins of users with large profiles")
	}
	apitest.Simulate(t, func(t *testing.T) {
		const requests = 16
		profileBytes := testscale.Pick(1_200_000, 4_900_000)
		var proposer pausingProposer
		w := apitest.NewWorldAt(t, t.TempDir(), apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.AccountProposer = func(p cluster.Proposer) cluster.Proposer { proposer.Proposer = p; return &proposer }
		}})
		long := strings.Repeat("a", 1025) + "@example.org"
		for _, body := range []apitest.Object{{"username": long}, {"username": "eve", "email": long}} {
			w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: body})
			w.Rejected("400 illegal_argument", apitest.Call{Method: "PUT", Path: "/acme/shop/users/me", Token: w.Acme.User, Body: body})
		}
		for _, property := range []string{"bio", "name"} {
			w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: apitest.Object{
				"username": property, "password": "pw4eve", property: strings.Repeat("-", profileBytes),
			}})
			signIn := apitest.Call{Method: "POST", Path: "/acme/shop/token", Body: fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"pw4eve"}`, property)}
			if got := len(w.OK(signIn).Str("user", property)); got != profileBytes {
				t.Errorf("the response has %d bytes of %s, want %d", got, property, profileBytes)
			}
			synctest.Wait()
			before := resttest.LiveHeap()
			var clients sync.WaitGroup
			resume := proposer.pause()
			for i := range int32(requests) {
				clients.Go(func() {
					a, err := w.Try(signIn)
					complete := len(a.Str("user", property)) == profileBytes
					if err != nil || a.Str("access_token") == "" || complete == (a.Get("user", "metadata", "truncated") == true) {
						t.Errorf("sign-in: %v %.200s", err, a.Text)
					}
				})
				waittest.Until(t, "the sign-in waits for its commit", func() bool { return proposer.waiting.Load() > i })
			}
			synctest.Wait()
			if held := resttest.LiveHeap() - before; held > requests*profileBytes/4 {
				t.Errorf("%d sign-ins of a user with a large %s hold %d MiB", requests, property, held>>20)
			}
			resume()
			clients.Wait()
		}
	})
}

// This test is not parallel, because it measures the heap of the process.
func TestWaitingPinChangesDoNotHoldTheProfile(t *testing.T) {
	apitest.Simulate(t, func(t *testing.T) {
		const requests, profileBytes, user = 8, 4_900_000, "/acme/shop/users/lee"
		var proposer pausingProposer
		w := apitest.NewWorldAt(t, t.TempDir(), apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.AccountProposer = func(p cluster.Proposer) cluster.Proposer { proposer.Proposer = p; return &proposer }
		}})
		// The replacement of a legacy hash makes each request wait during its password check.
		const md5 = "YWYyMDRmZDlmY2MxZDk0MTViNGNlZjJiNzJmYzlkNmI" // hash of the password "pw4lee"
		w.OK(apitest.Call{Method: "PUT", Path: user + "/credentials", Token: w.Super, Body: apitest.Object{
			"credentials": apitest.Object{"secret": md5, "cryptoChain": []string{"md5"}},
		}})
		token := w.OK(apitest.Call{Path: user + "/token", Token: w.Acme.Owner}).Str("access_token")
		w.OK(apitest.Call{Method: "PUT", Path: user, Token: token, Body: apitest.Object{"bio": strings.Repeat("-", profileBytes)}})
		runtime.GC() // Pooled buffers survive one collection.
		synctest.Wait()
		before := resttest.LiveHeap()
		var clients sync.WaitGroup
		resume := proposer.pause()
		for i := range int32(requests) {
			clients.Go(func() {
				a, err := w.Try(apitest.Call{Method: "POST", Path: user + "/setpin", Token: token, Body: `{"pin":"1234","password":"pw4lee"}`})
				if err != nil || a.Str("action") != "set user pin" {
					t.Errorf("setpin: %v %.200s", err, a.Text)
				}
			})
			waittest.Until(t, "the request waits in its password check", func() bool { return proposer.waiting.Load() > i })
		}
		synctest.Wait()
		if held := resttest.LiveHeap() - before; held > requests*profileBytes/2 {
			t.Errorf("%d PIN changes of a user with a large profile hold %d MiB", requests, held>>20)
		}
		resume()
		clients.Wait()
	})
}
