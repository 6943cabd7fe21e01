package usergrid_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// interruptingProposer simulates leader failures for requests that have an idempotency key. It
// cycles through three behaviors: apply the command, drop it, or apply it and lose the response.
// Each command is interrupted at most once.
type interruptingProposer struct {
	cluster.Proposer
	mu  sync.Mutex
	met map[command.RequestID]bool
}

func (c *interruptingProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	way := 1
	if cmd.Idempotent != nil {
		c.mu.Lock()
		if !c.met[cmd.Request] {
			c.met[cmd.Request] = true
			way = len(c.met) % 3
		}
		c.mu.Unlock()
	}
	var out command.Outcome
	var err error
	if way != 2 {
		out, err = c.Proposer.Propose(ctx, app, cmd)
	}
	if way != 1 {
		return command.Outcome{}, fault.New(fault.NoQuorum, "leader is unavailable")
	}
	return out, err
}

// TestInterruptedArray interrupts the creation of an array of entities and then revokes the
// caller's permission. It verifies that a retry does not report success for the partially created
// array.
func TestInterruptedArray(t *testing.T) {
	t.Parallel()
	admin := newRestWithProposer(t, func(p cluster.Proposer) cluster.Proposer {
		return &interruptingProposer{Proposer: p, met: map[command.RequestID]bool{}}
	})
	admin.OK("POST", "/users", `{"username":"ana","password":"sunny-day"}`)
	ana := admin.Login(admin.App, "ana", "sunny-day")
	large := fmt.Sprintf(`{"counters":{"x":1},"timestamp":0,"text":%q}`, strings.Repeat("x ", 300<<10))
	body := "[" + large + "," + large + "," + large + "]"
	post := func(path string, want int) {
		t.Helper()
		status, _, text := admin.Exchange("POST", admin.App+path, body, "Idempotency-Key", path, "Authorization", "Bearer "+ana, "Content-Type", "application/json")
		if status != want {
			t.Errorf("%s: %d %.300s, want %d", path, status, text, want)
		}
	}
	const right = "get,put,post,delete:/**"
	for _, path := range []string{"/things", "/events"} {
		post(path, 503)
		admin.OK("DELETE", "/roles/default/permissions?permission="+right, "")
		post(path, 401)
		admin.OK("POST", "/roles/default/permissions", `{"permission":"`+right+`"}`)
		post(path, 503) // This attempt creates the last entity, although the client receives an error.
		post(path, 200)
		if n := len(admin.OK("GET", path+"?limit=10", "").Entities()); n != 3 {
			t.Errorf("%s: %d entities", path, n)
		}
	}
}

// failAfterGroupDelete simulates the loss of the leader after the first group is deleted.
type failAfterGroupDelete struct {
	cluster.Proposer
	deleted *atomic.Bool
}

func (l failAfterGroupDelete) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if l.deleted.Load() {
		return command.Outcome{}, fault.New(fault.NoQuorum, "leader is unavailable")
	}
	out, err := l.Proposer.Propose(ctx, app, cmd)
	if both, ok := cmd.Op.(command.Together); ok {
		if first, ok := both.First.(command.DeleteEntity); ok && first.Collection == "groups" {
			l.deleted.Store(true)
		}
	}
	return out, err
}

// TestInterruptedGroup verifies that deleting a group deletes all of its roles, even if there are
// too many for one command and the request is interrupted after its first command.
func TestInterruptedGroup(t *testing.T) {
	t.Parallel()
	var deleted atomic.Bool
	r := newRestWithProposer(t, func(p cluster.Proposer) cluster.Proposer { return failAfterGroupDelete{p, &deleted} })
	r.OK("POST", "/groups", `{"path":"team"}`)
	var own []string
	for i := range 5 {
		e := r.OK("POST", "/groups/team/roles", fmt.Sprintf(`{"name":"r%d","text":%q}`, i, strings.Repeat("x ", 250<<10))).Entity()
		own = append(own, "/roles/"+e["uuid"].(string))
	}
	r.OK("POST", "/roles", `{"name":"editor"}`)
	roles := func() (n int) {
		for _, path := range own {
			if r.Request("GET", path, "").Status == 200 {
				n++
			}
		}
		return n
	}
	if n := roles(); n != 5 {
		t.Fatalf("the group has %d roles", n)
	}
	r.Request("DELETE", "/groups/team", "")
	if !deleted.Load() {
		t.Fatal("the group was not deleted with roles")
	}
	waittest.Until(t, "the roles are deleted", func() bool { return roles() == 0 })
	r.OK("GET", "/roles/editor", "")
}

// newRestWithProposer starts a server whose API uses the given Proposer wrapper, and returns an
// administrator's client.
func newRestWithProposer(t *testing.T, by func(cluster.Proposer) cluster.Proposer) *rest {
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Proposer = by }})
	return restFor(t, s, s.Admin)
}
