package usergrid_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// racingProposer calls a function before it proposes the next command.
type racingProposer struct {
	cluster.Proposer
	before *atomic.Pointer[func()]
}

func (p racingProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if cmd.Idempotent != nil {
		if f := p.before.Swap(nil); f != nil {
			(*f)()
		}
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

// keyed sends a request with an idempotency key, and returns the sorted titles in the response.
func (r *rest) keyed(key, method, path, body string) (status int, titles string) {
	status, header, text := r.Exchange(method, r.App+path, body, "Idempotency-Key", key, "Authorization", "Bearer "+r.Token, "Content-Type", "application/json")
	return status, titlesOf(apitest.NewResponse(status, header, []byte(text)))
}

func titlesOf(a apitest.Response) string {
	var titles []string
	for _, e := range a.Entities() {
		titles = append(titles, fmt.Sprint(e["title"]))
	}
	slices.Sort(titles)
	return strings.Join(titles, "")
}

// TestWriteByQueryRechecksCondition changes entities between their selection and the write: b no
// longer matches, c still matches, and d is deleted.
func TestWriteByQueryRechecksCondition(t *testing.T) {
	t.Parallel()
	var before atomic.Pointer[func()]
	r := newRestWithProposer(t, func(p cluster.Proposer) cluster.Proposer { return racingProposer{p, &before} })
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.OK("POST", "/groups", `{"path":"team"}`)
	r.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	round := 0
	for _, tc := range []struct{ methods, path, collection, extra string }{
		{"PUT DELETE", "/carts", "carts", ""},
		{"PUT DELETE", "/groups", "groups", ""},
		{"PUT DELETE", "/users/ana/likes/items", "items", ""},
		{"PUT DELETE", "/groups/team/users", "users", ""},
		{"PUT DELETE", "/users/ana/groups", "groups", ""},
		{"PUT DELETE", "/users/ana/activities", "activities", `,"verb":"post"`},
		{"PUT DELETE", "/notifications", "notifications", `,"payloads":{"web":"x"},"deliver":4000000000`},
	} {
		for method := range strings.FieldsSeq(tc.methods) {
			for _, condition := range []string{"not+phase='paid'", "phase+contains+'op*'"} {
				round++
				paths := map[rune]string{}
				for _, title := range "abcde" {
					e := r.OK("POST", tc.path, fmt.Sprintf(`{"title":"%c","round":%d,"username":"%[1]c%[2]d","path":"%[1]c%[2]d","phase":"open"%[3]s}`, title, round, tc.extra)).Entity()
					paths[title] = "/" + tc.collection + "/" + e["uuid"].(string)
				}
				before.Store(new(func() {
					r.Request("PUT", paths['b'], `{"phase":"paid"}`)
					r.Request("PUT", paths['c'], `{"n":1}`)
					r.Request("DELETE", paths['d'], "")
				}))
				all := fmt.Sprintf("%s?ql=round=%d+and+", tc.path, round)
				body := map[string]string{"PUT": `{"done":true}`}[method]
				if status, got := r.keyed(fmt.Sprint(round), method, all+condition, body); status != 200 || got != "ace" {
					t.Errorf("%s %s%s: status %d, wrote %q, want ace", method, all, condition, status, got)
				}
				if got := titlesOf(r.OK("GET", all+"not+done=true", "")); got != "b" {
					t.Errorf("%s %s%s left %q, want b", method, all, condition, got)
				}
				if method == "PUT" { // A retry must not write again.
					r.OK("PUT", paths['c'], `{"done":false}`)
					if status, got := r.keyed(fmt.Sprint(round), method, all+condition, body); status != 200 || got != "ace" || r.OK("GET", paths['c'], "").Entity()["done"] != false {
						t.Errorf("retry of PUT %s%s: status %d, returned %q", all, condition, status, got)
					}
				}
			}
		}
	}

	// An entity that changes before every command is written if the state machine can evaluate the
	// condition. Otherwise, the request must fail.
	r.OK("POST", "/meters", `{"name":"m","title":"m"}`)
	var change func()
	change = func() {
		r.Request("PUT", "/meters/m", `{"n":1}`)
		before.Store(&change)
	}
	change()
	for condition, want := range map[string]int{"title!='x'": 200, "title='m*'": 409} {
		if status, _ := r.keyed(condition, "PUT", "/meters?ql="+condition, `{"done":true}`); status != want {
			t.Errorf("contended PUT with %s: got %d, want %d", condition, status, want)
		}
	}
}

func TestConcurrentWritesByQuery(t *testing.T) {
	r := newSharedRest(t)
	var wg sync.WaitGroup
	paid, lost := 0, 0
	for i := range 200 {
		path, status := fmt.Sprintf("/carts/c%d", i), 0
		r.OK("PUT", path, `{"state":"open"}`)
		wg.Go(func() {
			status, _, _ = r.Exchange("PUT", r.App+path, `{"state":"paid"}`, "If-Match", "*", "Content-Type", "application/json")
		})
		r.OK("DELETE", "/carts?ql=state='open'", "")
		if wg.Wait(); status == 200 {
			if paid++; r.Request("GET", path, "").Status != 200 {
				lost++
			}
		}
	}
	soldOnce := 0
	for i := range 100 {
		r.OK("POST", "/seats", fmt.Sprintf(`{"no":%d,"state":"free"}`, i))
		var buyers atomic.Int32
		for range 4 {
			wg.Go(func() {
				if r.Request("PUT", fmt.Sprintf("/seats?ql=no=%d+and+state='free'", i), `{"state":"sold"}`).Status != 404 {
					buyers.Add(1)
				}
			})
		}
		if wg.Wait(); buyers.Load() == 1 {
			soldOnce++
		}
	}
	t.Logf("deleted %d of %d paid carts; sold %d of 100 seats exactly once", lost, paid, soldOnce)
	if lost > 0 || soldOnce != 100 {
		t.Error("a write by query changed entities that no longer matched")
	}
}

// TestWriteByQuerySkipsDeniedEntities verifies that rules skip entities without a command for each,
// and that a protected property still fails the request.
func TestWriteByQuerySkipsDeniedEntities(t *testing.T) {
	t.Parallel()
	var before atomic.Pointer[func()]
	r := newRestWithProposer(t, func(p cluster.Proposer) cluster.Proposer { return racingProposer{p, &before} })
	r.OK("PUT", "/notes/_settings", `{"readOnly":["rank"],"rules":{"update":"n < 2","delete":"n < 2"}}`)
	r.OK("POST", "/notes", `[{"title":"a","n":1}`+strings.Repeat(`,{"n":2}`, 200)+`,{"title":"b","n":1}]`)
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day"}`)
	ana := r.as(r.Login(r.App, "ana", "sunny-day"))
	ana.Fails("PUT", "/notes?ql=n+gt+0", `{"rank":1}`, 401, "unauthorized")
	if a := ana.OK("PUT", "/notes?ql=n+gt+0", `{"n":3}`); len(a.Entities()) > 0 {
		t.Errorf("update violated the rule: %s", a.Body)
	}
	var commands atomic.Int32
	var count func()
	count = func() {
		commands.Add(1)
		before.Store(&count)
	}
	before.Store(&count)
	if status, got := ana.keyed("k", "DELETE", "/notes?limit=1000&ql=n+gt+0", ""); status != 200 || got != "ab" || commands.Load() > 3 {
		t.Errorf("status %d, deleted %q with %d commands", status, got, commands.Load())
	}
}

func TestWriteByQueryPaysForEntitiesThatGrow(t *testing.T) {
	t.Parallel()
	var before atomic.Pointer[func()]
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.MemoryBytes = 2 << 20
		c.Proposer = func(p cluster.Proposer) cluster.Proposer { return racingProposer{p, &before} }
	}})
	r := restFor(t, s, s.Admin)
	for i := range 8 {
		r.OK("POST", "/carts", fmt.Sprintf(`{"name":"c%d","phase":"open"}`, i))
	}
	before.Store(new(func() {
		for i := range 8 {
			r.Request("PUT", fmt.Sprint("/carts/c", i), resttest.LargeBody(160<<10))
		}
	}))
	if status, _ := r.keyed("key", "PUT", "/carts?ql=phase+contains+'op*'", `{"done":true}`); status != http.StatusBadRequest {
		t.Errorf("got status %d, want 400, because the entities exceed the budget before the first write", status)
	}
}
