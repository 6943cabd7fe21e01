package resttest

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	// Actor exports an action that runs the body of an async function.
	Actor = Evaluators + "export const act = action(run);"
	// ShopPath is the path of the application acme/shop.
	ShopPath = "/acme/shop"
	// ShopManagement is the path of acme/shop in the management API.
	ShopManagement = "/management/orgs/acme/apps/shop"
	// FunctionsPath is the path of the functions of acme/shop in the management API.
	FunctionsPath = "/management/orgs/acme/apps/shop/functions"
	// Prelude imports all exports of the module "trellis".
	Prelude = "import { query, mutation, action, endpoint, before, after, migration, Rejection } from 'trellis';"
	// Evaluators exports a query and a mutation that run the body of an async function.
	Evaluators = `
const run = (ctx, code) => eval('(async () => {const c = n => ctx.collection(n);' + code + '})()')
export const read = query(run), write = mutation(run);`
	// DoubleCode exports a migration that doubles the property n of each cube.
	DoubleCode = `export const double = migration({collection: 'cubes'}, (ctx, e) => { e.n *= 2 });`
)

// Shop is a client for the application acme/shop, which has the user "lee".
type Shop struct {
	*apitest.World
	AdminToken, LeeToken string // access tokens; a guest's is empty
}

// ShopIn returns a client for acme/shop on a running server.
func ShopIn(w *apitest.World) *Shop {
	if err := CompileEngine(); err != nil {
		w.T.Fatal(err)
	}
	return &Shop{w, w.Acme.Owner, w.Acme.User}
}

// NewShop starts a server and deploys code, in which all exports of "trellis" are imported.
func NewShop(t *testing.T, code string) *Shop {
	t.Parallel()
	s := ShopIn(apitest.NewWorld(t))
	s.Deploy(code)
	return s
}

// Deployment returns the request that deploys code, preceded by [Prelude].
func (s *Shop) Deployment(code string) apitest.Call {
	return apitest.Call{Method: "PUT", Path: FunctionsPath, Token: s.AdminToken, Body: apitest.Object{"code": Prelude + code}}
}

// Deploy deploys code, preceded by [Prelude].
func (s *Shop) Deploy(code string) { s.T.Helper(); _ = s.OK(s.Deployment(code)) }

// Confirmed returns a deployment request that allows destructive changes.
func Confirmed(c apitest.Call) apitest.Call {
	separator := "?"
	if strings.Contains(c.Path, "?") {
		separator = "&"
	}
	c.Path += separator + "allowDestructive=true"
	return c
}

// DeployConfirmed is like [Shop.Deploy], but allows destructive changes.
func (s *Shop) DeployConfirmed(code string) { s.T.Helper(); _ = s.OK(Confirmed(s.Deployment(code))) }

// AsAdmin sends a request under the application as an administrator.
func (s *Shop) AsAdmin(method, path string, body any) apitest.Result {
	s.T.Helper()
	return s.OK(apitest.Call{Method: method, Path: ShopPath + path, Token: s.AdminToken, Body: body})
}

// FunctionCall returns the request that calls a function of acme/shop with arguments in JSON.
func FunctionCall(token, name, args string) apitest.Call {
	return apitest.Call{Method: "POST", Path: ShopPath + "/_functions/" + name, Token: token, Body: args}
}

// ShopRequest returns a request to a path under acme/shop.
func ShopRequest(token, method, path string, body any) apitest.Call {
	return apitest.Call{Method: method, Path: ShopPath + path, Token: token, Body: body}
}

// Returns checks the result of a call. In want, object keys must be sorted.
func (s *Shop) Returns(want string, c apitest.Call) {
	s.T.Helper()
	if got, err := json.Marshal(s.OK(c).Get("data")); err != nil || string(got) != want {
		s.T.Errorf("%s %v: got %s, want %s", c.Path, c.Body, got, want)
	}
}

// Fails checks the status and code of a request, and that its description contains text.
func (s *Shop) Fails(want, text string, c apitest.Call) apitest.Result {
	s.T.Helper()
	a := s.Rejected(want, c)
	if !strings.Contains(a.Str("error_description"), text) {
		s.T.Errorf("%s %.200v: got %s, want %q", c.Path, c.Body, a.Text, text)
	}
	return a
}

// Eval returns the administrator's request that runs code in a function of [Evaluators] or [Actor].
func (s *Shop) Eval(function, code string) apitest.Call {
	text, _ := json.Marshal(code)
	return FunctionCall(s.AdminToken, function, string(text))
}

// CompileEngine compiles the JavaScript engine, once per process. Otherwise the first requests
// would wait for it, which can take longer than their timeout on a busy machine.
var CompileEngine = sync.OnceValue(func() error {
	engine, err := sandbox.New(sandbox.Config{CacheBytes: 64 << 20})
	if err != nil {
		return err
	}
	defer engine.Close()
	run, err := engine.NewProgram(sandbox.Source{
		Library: &sandbox.Library{Modules: map[string]string{"trellis:main": "export default () => {}"}},
		Bundle:  func(context.Context) (sandbox.Bundle, error) { return sandbox.Bundle{}, nil },
	}).Start(context.Background(), sandbox.Options{})
	if err == nil {
		run.Close()
	}
	return err
})

// CreateCubes creates the entities c0, c1, … with n = 1.
func (s *Shop) CreateCubes(count int) {
	s.T.Helper()
	list := make([]apitest.Object, count)
	for i := range list {
		list[i] = apitest.Object{"name": fmt.Sprint("c", i), "n": 1}
	}
	_ = s.AsAdmin("POST", "/cubes", list)
}

// WantCubesTotal checks the sum of the property n of all cubes. [Evaluators] must be deployed.
func (s *Shop) WantCubesTotal(want int) {
	s.T.Helper()
	s.Returns(fmt.Sprint(want), s.Eval("read", "return (await c('cubes').all()).reduce((sum, e) => sum + e.n, 0)"))
}

// Deploys returns the administrator's request that deploys a configuration of acme/shop with the
// given collections, and code unless it is empty.
func (s *Shop) Deploys(query, collections, code string) apitest.Call {
	body := apitest.Object{"config": json.RawMessage(`{"version": 1, "access": "open", "collections": ` + collections + `}`)}
	if code != "" {
		body["functions"] = apitest.Object{"code": Prelude + code}
	}
	return apitest.Call{Method: "POST", Path: ShopManagement + "/deployments?" + query, Token: s.AdminToken, Body: body}
}

// LastDeployment returns the most recent deployment, or nil.
func (s *Shop) LastDeployment() apitest.Object {
	s.T.Helper()
	d, _ := s.OK(apitest.Call{Path: ShopManagement + "/deployments", Token: s.AdminToken}).Get("data", 0).(apitest.Object)
	return d
}

// AwaitDeployment waits until the most recent deployment has ended, and checks its state.
func (s *Shop) AwaitDeployment(state string) (d apitest.Object) {
	s.T.Helper()
	waittest.Until(s.T, "the deployment has ended", func() bool { d = s.LastDeployment(); return d["state"] != "building" }, &d)
	if d["state"] != state {
		s.T.Fatalf("got the deployment %v, want the state %s", d, state)
	}
	return d
}

// Migrated checks "name state" of each migration.
func (s *Shop) Migrated(want string) apitest.Result {
	s.T.Helper()
	a := s.OK(s.Manage("GET", "/migrations"))
	var got []string
	for i, name := range a.Each("data", "name") {
		got = append(got, name+" "+a.Str("data", i, "state"))
	}
	if strings.Join(got, ", ") != want {
		s.T.Fatalf("got %s, want %s", a.Text, want)
	}
	return a
}

// QueuedCall is an entry in the queue of scheduled calls.
type QueuedCall struct {
	ID, Function, State, LastError string
	Due                            int64
	Attempts                       int
}

// Manage returns the administrator's request to a path under [FunctionsPath].
func (s *Shop) Manage(method, path string) apitest.Call {
	return apitest.Call{Method: method, Path: FunctionsPath + path, Token: s.AdminToken}
}

// Queued lists the scheduled calls that match a URL query string.
func (s *Shop) Queued(query string) []QueuedCall {
	s.T.Helper()
	var page struct{ Data []QueuedCall }
	if err := json.Unmarshal([]byte(s.OK(s.Manage("GET", "/calls?"+query)).Text), &page); err != nil {
		s.T.Fatal(err)
	}
	return page.Data
}

// WaitForQueue waits until only the given number of calls remain, all failed, and returns them.
func (s *Shop) WaitForQueue(failed int) (calls []QueuedCall) {
	s.T.Helper()
	waittest.Until(s.T, "the queue to drain", func() bool {
		calls = s.Queued("")
		return len(calls) == failed && (failed == 0 || calls[0].State == "failed")
	}, &calls)
	return calls
}

// Application returns the directory entry of acme/shop.
func (s *Shop) Application() *directory.Application {
	s.T.Helper()
	app, err := s.Directory.Application(s.T.Context(), "acme", "shop")
	if err != nil {
		s.T.Fatal(err)
	}
	return app
}
