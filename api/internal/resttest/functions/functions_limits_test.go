package functions_test

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// interferer calls a function before each Commit is proposed.
type interferer struct {
	cluster.Proposer
	beforeCommit func()
}

func (p interferer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if _, ok := cmd.Op.(command.Commit); ok {
		p.beforeCommit()
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

func TestOverload(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		var s *resttest.Shop
		var commits atomic.Int64
		s = resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.MemoryBytes = 64 << 20
			c.Proposer = func(p cluster.Proposer) cluster.Proposer {
				return interferer{p, func() {
					if _, err := s.Try(resttest.ShopRequest(s.AdminToken, "PUT", "/things/a", apitest.Object{"n": commits.Add(1)})); err != nil {
						t.Error(err)
					}
				}}
			}
		}}))
		s.Deploy(resttest.Evaluators)
		s.Fails("503 overloaded", "conflicted", s.Eval("write", `await c('things').upsert('a', {lost: true})`))
		if logs := functionLogs(s, "write"); commits.Load() < 10 || !strings.Contains(logs.Str("data", 0, "error"), "things") {
			t.Errorf("%d commits: %s", commits.Load(), logs.Text)
		}
		s.Fails(resttest.FunctionFailed, "memory", s.Eval("read", `new Uint8Array(40 << 20)`))
		s.Returns(`null`, s.Eval("read", `return (await c('things').get('a')).lost`))
	})
}

func TestDisabledFunctionsFailClosed(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var admin string
	t.Run("deploy", func(t *testing.T) {
		s := resttest.ShopIn(apitest.NewWorldAt(t, dir, apitest.Options{Direct: true}))
		admin = s.AdminToken
		s.Deploy(resttest.Evaluators + checkReview)
	})
	for _, setting := range []string{"--functions=false", "--functions-orgs"} {
		t.Run(setting, func(t *testing.T) {
			s := &resttest.Shop{AdminToken: admin, World: apitest.NewEmptyWorldWith(t, dir, apitest.Options{Direct: true, Config: func(c *server.Config) {
				c.Functions.Enabled, c.Functions.Organizations = setting != "--functions=false", []string{"other"}
			}})}
			for _, c := range []apitest.Call{s.Eval("read", ""), s.Deployment(resttest.Evaluators), resttest.ShopRequest(admin, "POST", "/reviews", `{"text":"a"}`)} {
				s.Fails("403 functions_disabled", setting, c)
			}
			if a := s.AsAdmin("GET", "/reviews", nil); len(a.Each("entities", "uuid")) > 0 {
				t.Error(a.Text)
			}
		})
	}
}

func TestReadAndLogLimits(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		s := newSimulatedShop(t, "", nil)
		s.AsAdmin("POST", "/things", apitest.Object{"name": "large", "list": []string{strings.Repeat("x", 1<<20)}})
		s.Fails(resttest.FunctionFailed, "2000 entities", s.Eval("read", `try { for (let i = 0; i < 2001; i++) await c('things').get('') } catch {}`))
		s.Fails(resttest.FunctionFailed, "16777216 bytes", s.Eval("read", `try { for (let i = 0; i < 16; i++) (await c('things').get('large')).list } catch {}`))
		s.Fails(resttest.FunctionFailed, "16777216 bytes", s.Eval("read", `try { for (let i = 0; i < 16; i++) (await c('things').all())[0].list } catch {}`))
		var last string
		for range 80 {
			last = s.OK(s.Eval("write", `for (let i = 0; i < 20; i++) console.log('x'.repeat(1000))`)).Header.Get("X-Trellis-Run-Id")
		}
		ids := functionLogs(s, "write").Each("data", "id")
		if len(ids) < 32 || len(ids) > 64 || ids[len(ids)-1] != last || len(functionLogs(s, "read").Each("data", "id")) > 0 {
			t.Errorf("the log has %d runs, want the newest 1 MiB", len(ids))
		}
	})
}

func TestSetMember(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config", Token: s.AdminToken, Body: `{"version":1,"access":"owner","teams":{}}`})
	team := s.OK(s.Eval("write", `return (await ctx.teams.create({name: 'Crew'})).uuid`)).Str("data")
	set := func(role string) apitest.Call {
		return s.Eval("write", `await ctx.teams.setMember('`+team+`', await c('users').get('lee'), '`+role+`')`)
	}
	for _, role := range []string{"member", "admin"} {
		s.OK(set(role))
		if a := s.OK(resttest.ShopRequest(s.LeeToken, "GET", "/_teams/"+team, nil)); a.Str("entities", 0, "metadata", "role") != role {
			t.Error(a.Text)
		}
	}
	s.Rejected(resttest.IllegalArgument, set("unknown"))
}

// Replacing JSON.stringify lets guest code send any payload to a host operation.
func TestHostilePayloads(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+checkReview)
	s.AsAdmin("POST", "/things", `{"name":"a","n":1}`)
	payloads := []string{``, `null`, `[]`, `{`, `{"limit":-1}`, `{"unknown":1}`, strings.Repeat("[", 20000)}
	for _, collection := range []string{"things", "reviews", "users", "groups", "roles", "events", "_batch", "", "../a"} {
		for _, id := range []string{"a", "", "me", "\x00/;", "00000000-0000-0000-0000-000000000000"} {
			for _, body := range testscale.Pick([]string{`null`, `{"":1,"name":[]}`}, []string{`null`, `{"":1,"name":[]}`, `7`, `{}`, `{"n":1e999}`, `{"n.":{"":1}}`, `{"text":" "}`}) {
				c, _ := json.Marshal(collection)
				name, _ := json.Marshal(id)
				payloads = append(payloads, fmt.Sprintf(
					`{"collection":%[1]s,"toCollection":%[1]s,"id":%[2]s,"to":%[2]s,"verb":%[2]s,"user":%[2]s,"role":%[2]s,"ql":%[2]s,"body":%[3]s,"bodies":[%[3]s]}`, c, name, body))
			}
		}
	}
	list, _ := json.Marshal(payloads)
	for _, op := range []string{
		`t.get('a')`, `t.all()`, `t.connected('a', 'b').all()`, `t.create({})`, `t.update('a', {})`, `t.upsert('a', {})`, `t.delete('a')`, `t.add('a', {})`,
		`t.connect('a', 'b', t.ref('a'))`, `t.disconnect('a', 'b', t.ref('a'))`, `ctx.teams.create({})`, `ctx.teams.setMember('a', 'b', 'c')`,
	} {
		s.Fails(resttest.Rejected, "done", s.Eval("write", viaStringify+`const t = c('things'), real = JSON.stringify
			for (const payload of `+string(list)+`) {
				JSON.stringify = (value, replacer) => replacer ? real(value, replacer) : payload
				await `+op+`.catch(() => {})
			}
			JSON.stringify = real; throw new Rejection('done')`))
	}
	for _, end := range []string{`return 1`, `throw new Rejection('a')`} {
		s.Fails(resttest.FunctionFailed, "invalid call", s.Eval("write", viaStringify+`JSON.stringify = () => '{'; `+end))
	}
}

// The first attacks end quickly. Each of the others uses its whole CPU time.
var attacks = []string{
	`for(let i=0;i<1000;i++)console.log('x'.repeat(1000));throw 1`,
	`var a=[];for(;;)a.push(new Uint8Array(1<<24))`, `'x'.repeat(1e9).toUpperCase().length`,
	`try{(function f(n){return f(n+1)+1})(0)}catch(e){}`, `JSON.parse('['.repeat(5e5))`, `eval('('.repeat(3e5))`,
	`var p={};for(var i=0;i<2e4;i++)p=new Proxy(p,{});p.x`, `function*g(){yield*g()};[...g()]`, `var a=[];a.push(a);a.flat(Infinity)`, `new RegExp('(?:'.repeat(1e5))`,
	viaStringify + `JSON.stringify=()=>({toString(){return c('a').get('b')}});await c('a').get('b')`, `await new Promise(()=>{})`,
	`await import('trellis:host')`, `for(;;)await c('a').create({})`, `for(;;)await c('a').get('b')`,
	`Array.prototype.indexOf.call({length:2**53-1},1)`,
	`for(;;){}`, `for(;;){try{for(;;){}}catch(e){}}`, `/^(?=a)(a+)+\1$/.test('a'.repeat(60)+'b')`, `'a'.repeat(8e6).indexOf('a'.repeat(4e6)+'b')`,
	`var t=new Uint8Array(4e7);for(;;)t.copyWithin(0,1)`, `for(;;)((1n<<500000n)**2n).toString()`, `(function f(){Promise.resolve().then(f)})()`,
	`for(;;)console.log('x'.repeat(1000))`, `var a=[];for(;;){try{a.push({})}catch(e){}}`,
}

// TestIsolation does not run in parallel with other tests, because its three nodes use every CPU.
func TestIsolation(t *testing.T) {
	if testing.Short() {
		t.Skip("runs hostile functions from 16 clients on three nodes")
	}
	const clients = 16
	s := resttest.ShopIn(apitest.NewClusterWorld(t))
	s.Deploy(resttest.Evaluators)
	s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/other/apps/shop/functions", Token: s.Other.Owner, Body: apitest.Object{
		"code": resttest.Prelude + `export const count = mutation(ctx => ctx.collection('counts').add('a', {n: 1}))`,
	}})
	var wg sync.WaitGroup
	defer wg.Wait()
	var running atomic.Int64
	running.Store(clients)
	for client := range clients {
		wg.Go(func() {
			defer running.Add(-1)
			for i := client; i < testscale.Pick(clients, len(attacks)); i += clients {
				a, err := s.Try(s.Eval([]string{"write", "read"}[i/clients%2], attacks[i]))
				if err != nil || a.Str("error") != "function_failed" && a.Status != 503 { // The load can cause a leader change.
					t.Errorf("%s: %v %s", attacks[i], err, a.Text)
				}
			}
		})
	}
	gauges := regexp.MustCompile(`(?ms)^trellis_pool_size{pool="memory_bytes"} (\S+).*^trellis_pool_used{pool="memory_bytes"} (\S+)`)
	for done := false; !done; {
		done = running.Load() == 0
		s.OK(apitest.Call{Method: "POST", Path: "/other/shop/_functions/count", Token: s.Other.Owner})
		s.OK(apitest.Call{Method: "GET", Path: "/other/shop/counts/a", Token: s.Other.Owner})
		text, err := s.Metrics()
		match := gauges.FindStringSubmatch(text)
		if match == nil {
			t.Fatalf("memory metrics are missing: %v", err)
		}
		used, _ := strconv.ParseFloat(match[2], 64)
		if limit, _ := strconv.ParseFloat(match[1], 64); used > limit || limit == 0 {
			t.Errorf("the pool holds %s of %s bytes", match[2], match[1])
		}
	}
	s.Returns(`1`, s.Eval("read", `return 1`))
}

// TestFunctionEndsAtItsCPULimit does not run in parallel, because its request must get a second of
// CPU time before it times out.
func TestFunctionEndsAtItsCPULimit(t *testing.T) {
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.Deploy(resttest.Evaluators)
	s.Fails(resttest.FunctionFailed, "CPU", s.Eval("read", `for (;;);`))
}
