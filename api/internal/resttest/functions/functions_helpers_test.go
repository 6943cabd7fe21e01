package resttest_test

import (
	"context"
	"encoding/json"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/functions/sandbox"
)

const (
	shopPath      = "/acme/shop"
	functionsPath = "/management/orgs/acme/apps/shop/functions"
	prelude       = "import { query, mutation, action, endpoint, before, after, migration, Rejection } from 'trellis';"
)

// shop is a client for the application acme/shop, which has the user "lee".
type shop struct {
	*apitest.World
	admin, user string // access tokens; a guest's is empty
}

func shopIn(w *apitest.World) *shop {
	if err := compileEngine(); err != nil {
		w.T.Fatal(err)
	}
	return &shop{w, w.Acme.Owner, w.Acme.User}
}

// newShop starts a server and deploys code, in which all exports of "trellis" are imported.
func newShop(t *testing.T, code string) *shop {
	t.Parallel()
	s := shopIn(apitest.NewWorld(t))
	s.deploy(code)
	return s
}

func (s *shop) deployment(code string) apitest.Call {
	return apitest.Call{Method: "PUT", Path: functionsPath, Token: s.admin, Body: apitest.Object{"code": prelude + code}}
}

func (s *shop) deploy(code string) { s.T.Helper(); s.OK(s.deployment(code)) }

// rest sends a request under the application as an administrator.
func (s *shop) rest(method, path string, body any) apitest.Result {
	s.T.Helper()
	return s.OK(apitest.Call{Method: method, Path: shopPath + path, Token: s.admin, Body: body})
}

func functionCall(token, name, args string) apitest.Call {
	return apitest.Call{Method: "POST", Path: shopPath + "/_functions/" + name, Token: token, Body: args}
}

// returns checks the result of a call. In want, object keys must be sorted.
func (s *shop) returns(want string, c apitest.Call) {
	s.T.Helper()
	if got, err := json.Marshal(s.OK(c).Get("data")); err != nil || string(got) != want {
		s.T.Errorf("%s %v: got %s, want %s", c.Path, c.Body, got, want)
	}
}

// fails checks the status and code of a request, and that its description contains text.
func (s *shop) fails(want, text string, c apitest.Call) apitest.Result {
	s.T.Helper()
	a := s.Rejected(want, c)
	if !strings.Contains(a.Str("error_description"), text) {
		s.T.Errorf("%s %.200v: got %s, want %q", c.Path, c.Body, a.Text, text)
	}
	return a
}

// evaluators exports a query and a mutation that run the body of an async function.
const evaluators = `
const run = (ctx, code) => eval('(async () => {const c = n => ctx.collection(n);' + code + '})()')
export const read = query(run), write = mutation(run);`

func (s *shop) eval(function, code string) apitest.Call {
	text, _ := json.Marshal(code)
	return functionCall(s.admin, function, string(text))
}

// concurrently makes n calls at the same time, and counts the responses by status.
func (s *shop) concurrently(n int, next func(i int) apitest.Call) map[int]int {
	var wg sync.WaitGroup
	statuses := make([]int, n)
	for i := range n {
		wg.Go(func() {
			a, err := s.Try(next(i))
			if statuses[i] = a.Status; err != nil || a.Status >= 500 {
				s.T.Errorf("call %d: %v %s", i, err, a.Text)
			}
		})
	}
	wg.Wait()
	counts := map[int]int{}
	for _, status := range statuses {
		counts[status]++
	}
	return counts
}

// compileEngine compiles the JavaScript engine, once per process. Otherwise the first requests
// would wait for it, which can take longer than their timeout on a busy machine.
var compileEngine = sync.OnceValue(func() error {
	engine, err := sandbox.New(sandbox.Config{Memory: 64 << 20})
	if err != nil {
		return err
	}
	defer engine.Close()
	run, err := engine.NewProgram(sandbox.Source{
		Library: sandbox.Library{Modules: map[string]string{"trellis:main": "export default () => {}"}},
		Bundle:  func(context.Context) (sandbox.Bundle, error) { return sandbox.Bundle{}, nil },
	}).Start(context.Background(), sandbox.Options{})
	if err == nil {
		run.Close()
	}
	return err
})
