package functions_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const checkReview = `
export const checkReview = before('reviews', ({ entity }) => {
  if (entity && typeof entity.text !== 'string') throw new Rejection('empty', 'A review must have text')
  return entity && { ...entity, text: entity.text.trim() }
});`

// scriptedHook runs the code in the property "code" of an entity.
const scriptedHook = `let runs = 0
export const scripted = before('things', async write => { runs++; await null; const { entity, former, user, admin } = write; return eval(entity?.code ?? '') });`

func functionLogs(s *resttest.Shop, function string) apitest.Result {
	s.T.Helper()
	return s.OK(apitest.Call{Method: "GET", Path: resttest.FunctionsPath + "/logs?limit=1000&function=" + function, Token: s.AdminToken})
}

// TestHooks does not run in parallel, for the same reason as [TestFunctionEndsAtItsCPULimit].
func TestHooks(t *testing.T) {
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.Deploy(checkReview + scriptedHook)
	if a := s.OK(resttest.ShopRequest(s.LeeToken, "POST", "/reviews", `{"name":"a","text":" good "}`)); a.Str("entities", 0, "text") != "good" {
		t.Error(a.Text)
	}
	if a := s.Fails(resttest.Rejected, "must have text", resttest.ShopRequest(s.LeeToken, "PUT", "/reviews/a", `{"text":1}`)); a.Str("reason") != "empty" {
		t.Error(a.Text)
	}
	s.AsAdmin("DELETE", "/reviews/a", nil)

	thing := func(token, code string) apitest.Call {
		return resttest.ShopRequest(token, "POST", "/things", apitest.Object{"code": code})
	}
	const seen = "({...entity, seen: [runs, user?.username, admin, former, entity.type, Object.keys(write)].join()})"
	for token, want := range map[string]string{s.LeeToken: "1,lee,false,,thing,", s.AdminToken: "1,,true,,thing,"} {
		a := s.OK(resttest.ShopRequest(token, "POST", "/things", []apitest.Object{{"code": seen}, {"code": seen}}))
		if a.Str("entities", 1, "seen") != want+"entity,former,user,admin" {
			t.Error(a.Text)
		}
	}
	a := s.Rejected(resttest.FunctionFailed, thing(s.LeeToken, `throw new Error('secret')`))
	if strings.Contains(a.Text, "secret") || a.Str("run") == "" || a.Str("run") != a.Header.Get("X-Trellis-Run-Id") || !strings.Contains(functionLogs(s, "scripted").Text, a.Str("run")) {
		t.Error(a.Text, a.Header)
	}
	for _, c := range [][3]string{
		{`throw new Error('secret')`, resttest.FunctionFailed, "secret"},
		{`for (;;);`, resttest.FunctionFailed, "100ms"},
		{`new Promise(() => {})`, resttest.FunctionFailed, "never settles"},
		{`throw new Rejection('x'.repeat(129))`, resttest.FunctionFailed, "128 bytes"},
		{`({...entity, name: 'other'})`, resttest.FunctionFailed, "name"},
		{`null`, resttest.FunctionFailed, "must be an object"},
	} {
		s.Fails(c[1], c[2], thing(s.AdminToken, c[0]))
	}
	list := func(n int, element string) string { return "[" + strings.Repeat(element+",", n-1) + element + "]" }
	// A thread's CPU clock keeps running while a hypervisor pauses the machine, so a pause can
	// exhaust the limit of one run first.
	shortRuns := resttest.ShopRequest(s.AdminToken, "POST", "/things", list(1000, `{"code":"for (let i = 0; i < 4e4; i++);"}`))
	waittest.Until(t, "the request exceeds its limit", func() bool {
		return strings.Contains(s.Rejected(resttest.FunctionFailed, shortRuns).Text, "one request")
	})
	if text, err := s.Metrics(); err != nil || !strings.Contains(text, `trellis_http_responses_total{class="5xx"} 0`) {
		t.Errorf("hook failures count as server errors: %v", err)
	}
	for element, want := range map[string]int{`{}`: 1, `{"code":"console.log(1)"}`: 20} {
		logged := len(functionLogs(s, "scripted").Each("data", "id"))
		s.AsAdmin("POST", "/things", list(50, element))
		if got := len(functionLogs(s, "scripted").Each("data", "id")) - logged; got != want {
			t.Errorf("%s: logged %d runs, want %d", element, got, want)
		}
	}
}

func TestHooksInMutations(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+checkReview+scriptedHook+`
		export const limit = before('counts', ({ entity }) => {
			if (entity.n > 20) throw new Rejection('full')
			return { ...entity, twice: 2 * entity.n, state: undefined }
		})`)
	s.AsAdmin("PUT", "/counts/_settings", `{"defaults":{"state":"new"},"schema":{"required":["twice"]}}`)
	for _, c := range [][2]string{
		{`const r = c('reviews'); return [(await r.create({name: 'a', text: ' a '})).text, (await r.upsert('b', {text: ' b '})).text, (await r.update('a', {text: ' c '})).text]`, `["a","b","c"]`},
		{`const a = await c('reviews').get('a'); return (await c('reviews').update(a, {text: 'c '})).modified === a.modified`, `true`},
		{`try { await c('reviews').create([{text: 'lost'}, {}]) } catch (e) { return [e instanceof Rejection, e.reason, e.message] }`, `[true,"empty","A review must have text"]`},
		{`return (await Promise.allSettled([1, ' d '].map(text => c('reviews').update('b', {text})))).map(r => r.status)`, `["rejected","fulfilled"]`},
		{`return (await c('reviews').all()).map(r => r.text).sort()`, `["c","d"]`},
		{`runs = 7; globalThis.leak = ctx; return (await c('things').create({code: '({seen: [runs, typeof leak, admin]})'})).seen`, `[1,"undefined",true]`},
		{`await c('counts').add('a', {n: 1}); await c('counts').add('a', {n: 1}); await c('counts').create({name: 'b', n: 3})`, `null`},
		{`return (await c('counts').all()).map(e => [e.n, e.twice, e.state ?? 0]).sort()`, `[[2,4,0],[3,6,0]]`},
	} {
		s.Returns(c[1], s.Eval("write", c[0]))
	}
	for _, c := range [][3]string{
		{`await c('reviews').create({})`, resttest.Rejected, "must have text"},
		{`c('reviews').create({})`, resttest.FunctionFailed, "missing await"},
		{`try { await c('things').create({code: 'throw 1'}) } catch {}`, resttest.FunctionFailed, "hook scripted failed"},
		{`await c('things').create({code: '({name: "x"})'})`, resttest.FunctionFailed, "must not change"},
		{`await c('things').create({code: '({created: 1})'})`, resttest.FunctionFailed, "set by the server"},
		{`throw new Rejection('x'.repeat(129))`, resttest.FunctionFailed, "128 bytes"},
	} {
		s.Fails(c[1], c[2], s.Eval("write", c[0]))
	}
	if got := callConcurrently(s, testscale.Pick(24, 48), func(int) apitest.Call { return s.Eval("write", `await c('counts').add('a', {n: 1})`) }); got[200] != 18 {
		t.Errorf("statuses: %v", got)
	}
	s.Returns(`40`, s.Eval("read", `return (await c('counts').get('a')).twice`))
}

func TestNoWriteBypassesAHook(t *testing.T) {
	if testing.Short() {
		t.Skip("tries every kind of write, on one node and on three")
	}
	t.Parallel()
	for name, open := range map[string]func(*testing.T) *apitest.World{"one node": apitest.NewWorld, "three nodes": apitest.NewClusterWorld} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkNoBypass(t, resttest.ShopIn(open(t)))
		})
	}
}

func checkNoBypass(t *testing.T, s *resttest.Shop) {
	t.Helper()
	const code = resttest.Evaluators + `export const deny = before('items', async () => { await null; throw new Rejection('closed') })`
	s.AsAdmin("POST", "/items", `[{"name":"a"},{"name":"b"}]`)
	s.AsAdmin("POST", "/items/a/likes/items/b", nil)
	s.Deploy(code)
	state := func() string { return fmt.Sprint(s.OK(s.Eval("read", `return c('items').all()`)).Get("data")) }
	initial := state()
	upload := resttest.ShopRequest(s.AdminToken, "PUT", "/items/a", "contents")
	upload.Type = "application/octet-stream"
	writes := []apitest.Call{upload}
	for _, w := range [][3]string{
		{"POST", "/items", `{"n":1}`},
		{"POST", "/items", `[{"n":1},{"n":2}]`},
		{"PUT", "/items/a", `{"n":1}`},
		{"PUT", "/items/c", `{"n":1}`},
		{"PUT", "/items?ql=select+*", `{"n":1}`},
		{"DELETE", "/items/a"},
		{"DELETE", "/items?ql=select+*"},
		{"POST", "/items/a/likes/items", `{"name":"d"}`},
		{"PUT", "/items/a/likes/items/b", `{"n":1}`},
		{"PUT", "/items/a/likes?ql=select+*", `{"n":1}`},
		{"POST", "/_batch", `{"operations":[{"method":"PUT","path":"/items/a","body":{"n":1}}]}`},
		{"POST", "/_batch", `{"operations":[{"method":"PUT","path":"/items/a","add":{"n":1}}]}`},
		{"POST", "/_batch", `{"operations":[{"method":"DELETE","path":"/items/a"}]}`},
	} {
		writes = append(writes, resttest.ShopRequest(s.AdminToken, w[0], w[1], w[2]))
	}
	for _, method := range []string{`create({})`, `update('a', {n: 1})`, `upsert('c', {})`, `add('a', {n: 1})`, `add('c', {n: 1})`, `delete('a')`} {
		writes = append(writes, s.Eval("write", `await c('Item').`+method))
	}
	send := func(mayBeOverloaded bool) {
		for _, c := range writes {
			if a, err := s.Try(c); err != nil || !strings.Contains(a.Text, `"reason":"closed"`) && (!mayBeOverloaded || a.Status != 503) {
				t.Errorf("%s %s %v: %v %s", c.Method, c.Path, c.Body, err, a.Text)
			}
		}
	}
	send(false)
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for range testscale.Pick(1, 10) {
				send(true)
			}
		})
	}
	defer wg.Wait()
	for range testscale.Pick(4, 40) {
		s.Deploy(code)
	}
	wg.Wait()
	if got := state(); got != initial {
		t.Errorf("entities changed from %s to %s", initial, got)
	}
}

func TestHooksSeeNamesAsTheirCodeSpellsThem(t *testing.T) {
	s := resttest.NewShop(t, scriptedHook+"\nconst isOk = (entity) => entity.isOk")
	for _, spelling := range []string{"isOk", "ISOK", "isok", "\u0130sO\u212a"} {
		create := func(code string) apitest.Call {
			return resttest.ShopRequest(s.LeeToken, "POST", "/things", apitest.Object{spelling: "marker", "code": code})
		}
		for _, check := range []string{"entity.isOk", "'isOk' in entity", "Object.hasOwn(entity, 'isOk')"} {
			s.Fails(resttest.Rejected, "denied", create("if ("+check+") throw new Rejection('denied')"))
		}
		for _, code := range []string{
			"delete entity.isOk; entity", "entity.isOk = 0; entity", "const { isOk, ...rest } = entity; rest", "({ ...entity, isOk: 0 })",
		} {
			if a := s.OK(create(code)); strings.Contains(a.Text, "marker") {
				t.Errorf("hook %q kept the value of %q: %s", code, spelling, a.Text)
			}
		}
	}
}

func TestBatchWritesAHookedEntityRepeatedly(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+`
		export const track = before('items', ({ entity, former }) => {
			if (entity?.n < 0) throw new Rejection('sold_out')
			if (entity) return { ...entity, title: entity.title.trim(), seen: [...(former?.seen ?? []), entity.n] }
		})`)
	s.AsAdmin("PUT", "/items/_settings", `{"schema":{"required":["seen"]},"sequences":{"no":{}}}`)
	const (
		create = `{"method":"POST","path":"/items","body":{"name":"a","title":"A","n":5}}`
		take   = `{"method":"PUT","path":"/items/a","add":{"n":-1}}`
		remove = `{"method":"DELETE","path":"/items/a"}`
	)
	batch := func(ops ...string) apitest.Call {
		return resttest.ShopRequest(s.Acme.Owner, "POST", "/_batch", `{"operations":[`+strings.Join(ops, ",")+`]}`)
	}
	seen := s.Eval("read", `return (await c('items').get('a')).seen`)
	s.OK(batch(create, take, take))
	s.Returns(`[5,4,3]`, seen)
	s.Rejected(resttest.IllegalArgument, batch(slices.Repeat([]string{`{"method":"PUT","path":"/items/a","body":{"n":1}}`}, 101)...))
	s.OK(batch(take, remove, create))
	if got := callConcurrently(s, 6, func(int) apitest.Call { return batch(take, take) }); got[200] != 2 {
		t.Errorf("statuses: %v", got)
	}
	s.Returns(`[5,4,3,2,1]`, seen)
}

// newInvoices returns a shop whose hook labels each invoice that is not a draft with its number.
func newInvoices(t *testing.T, settings string) *resttest.Shop {
	s := resttest.NewShop(t, resttest.Evaluators+`
		export const label = before('invoices', ({ entity }) => {
			if (!entity || entity.draft) return entity && { ...entity }
			const { no, bad, project, moveTo } = entity
			if (bad) throw new Rejection('bad')
			return { ...entity, no, label: 'INV-' + no, project: moveTo ?? project }
		})`)
	s.AsAdmin("POST", "/projects", `[{"name":"p"},{"name":"q"}]`)
	s.AsAdmin("PUT", "/invoices/_settings", settings)
	return s
}

// checkLabels returns the number of invoices and those that have an incorrect label.
const checkLabels = `const all = await c('invoices').all(); return [all.length, ...all.filter(e => !e.draft && e.label !== 'INV-' + e.no)]`

func TestHookReadsTheNumberOfANewEntity(t *testing.T) {
	s := newInvoices(t, `{"sequences":{"no":{}},"unique":[["label"]],"schema":{"properties":{"n":{"type":"number"}}}}`)
	writers := func(i int) []apitest.Call {
		named := strings.NewReplacer("#", fmt.Sprint(i)).Replace
		rest := func(method, path, body string) apitest.Call {
			return resttest.ShopRequest(s.Acme.Owner, method, named(path), named(body))
		}
		return []apitest.Call{
			s.Eval("write", `await c('invoices').update(await c('invoices').create({draft: true}), {draft: false})`),
			s.Eval("write", `await c('invoices').create([{}, {bad: true}]).catch(() => {}); await c('invoices').delete(await c('invoices').create({})); await c('invoices').create([{}, {}])`),
			rest("POST", "/invoices", `{"n":1}`),
			rest("POST", "/invoices", `{"draft":true}`),
			rest("PUT", "/invoices/u#", `{"n":1}`),
			rest("POST", "/invoices", `[{"name":"a#"},{"name":"a#"},{"bad":true},{"n":1},{"n":"x"},{"n":2}]`),
			rest("POST", "/_batch", `{"operations":[{"method":"POST","path":"/invoices","body":{"name":"b#","draft":true}},
				{"method":"PUT","path":"/invoices/b#","body":{"draft":false}},{"method":"POST","path":"/invoices","body":{"n":1}}]}`),
		}
	}
	for _, call := range writers(-1) {
		s.OK(call)
	}
	s.Returns(`[11]`, s.Eval("read", checkLabels))
	if got := callConcurrently(s, 35, func(i int) apitest.Call { return writers(i)[i%7] }); got[200] != 35 {
		t.Errorf("statuses: %v", got)
	}
	s.Returns(`[73,100,101]`, s.Eval("write", `return (await c('invoices').create([{}, {no: 100}, {}])).map(e => e.no)`))
	s.AsAdmin("POST", "/invoices", "["+strings.Repeat(`{"n":1},{"bad":true},`, 50)+`{"n":1}]`)
	s.Returns(`[120]`, s.Eval("read", checkLabels))
}

func TestHookReadsANumberPerReference(t *testing.T) {
	s := newInvoices(t, `{"sequences":{"no":{"per":"project"}},"references":{"project":{"collection":"projects"}},"immutable":["project"]}`)
	list := s.OK(s.Eval("read", `const [p, q] = (await c('projects').all()).map(e => e.uuid)
		return JSON.stringify([{project: p}, {project: p}, {project: q}, {moveTo: p}, {project: p, moveTo: q}])`)).Str("data")
	s.AsAdmin("POST", "/invoices", list)
	s.Returns(`[4,5,3,6,4]`, s.Eval("write", `return (await c('invoices').create(`+list+`)).map(e => e.no)`))
	s.Returns(`[10]`, s.Eval("read", checkLabels))
}

func TestHookRevealsNoCounterOfAHiddenTarget(t *testing.T) {
	s := resttest.NewShop(t, `export const tell = before('invoices', ({entity}) => { throw new Rejection('bad', 'no ' + entity.no.toFixed()) })`)
	s.AsAdmin("PUT", "/invoices/_settings", `{"sequences":{"no":{"per":"project"}},"references":{"project":{"collection":"projects"}},"immutable":["project"]}`)
	s.AsAdmin("PUT", "/projects/_settings", `{"rules":{"read":"false"}}`)
	hidden := `{"project":"` + s.AsAdmin("POST", "/projects", `{"n":1}`).Str("entities", 0, "uuid") + `"}`
	for body, want := range map[string]string{hidden: "invalid_reference", `{"n":1}`: "no 1"} {
		if got := s.Request(resttest.ShopRequest(s.LeeToken, "POST", "/invoices", body)).Text; !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", body, got, want)
		}
	}
}

func TestDuplicatesDoNotRerunANumberedHookForEachElement(t *testing.T) {
	s := resttest.NewShop(t, `export const label = before('invoices', ({entity: e}) => ({...e, k: e.k.toLowerCase(), label: 'INV-' + e.no}))`)
	s.AsAdmin("PUT", "/invoices/_settings", `{"sequences":{"no":{}},"unique":[["k"],["label"]]}`)
	var list []apitest.Object
	for i := range 16 {
		list = append(list, apitest.Object{"k": strings.Repeat("K", 1+i/2)})
	}
	if got := s.AsAdmin("POST", "/invoices", list); got.Str("entities", 7, "label") != "INV-8" {
		t.Errorf("got %s, want 8 consecutive labels", got.Text)
	}
	if runs := strings.Count(functionLogs(s, "label").Text, `"outcome"`); runs > 2*len(list) {
		t.Errorf("the hook ran %d times for %d elements", runs, len(list))
	}
}

func TestUnreadNumbersCauseNoConflicts(t *testing.T) {
	s := newInvoices(t, `{"sequences":{"no":{}}}`)
	calls := []apitest.Call{
		s.Eval("write", `return { ...await c('invoices').create({draft: true}) }`),
		resttest.ShopRequest(s.Acme.Owner, "POST", "/invoices", `{"draft":true}`),
	}
	callConcurrently(s, 20, func(i int) apitest.Call { return calls[i%2] })
	if runs := strings.Count(functionLogs(s, "label").Text, `"outcome"`); runs != 20 {
		t.Errorf("the hook ran %d times, want 20", runs)
	}
	s.Returns(`[20]`, s.Eval("read", checkLabels))
}
