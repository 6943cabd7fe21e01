package functions_test

import (
	"compress/gzip"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

func setSecret(s *resttest.Shop, name, value string) {
	s.T.Helper()
	s.OK(apitest.Call{Method: "PUT", Path: resttest.FunctionsPath + "/secrets/" + name, Token: s.AdminToken, Body: apitest.Object{"value": value}})
}

// requestEndpoint sends a request below /_functions. The OpenAPI document cannot describe its
// response.
func requestEndpoint(s *resttest.Shop, method, path, body string, headers ...string) apitest.Result {
	s.T.Helper()
	return rawResult(s, method, resttest.ShopPath+"/_functions/"+path, body, headers...)
}

// rawResult sends a request, and neither checks the response nor follows a redirect.
func rawResult(s *resttest.Shop, method, path, body string, headers ...string) apitest.Result {
	s.T.Helper()
	req, err := http.NewRequestWithContext(s.T.Context(), method, s.URL+path, strings.NewReader(body))
	if err != nil {
		s.T.Fatal(err)
	}
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	req.Close, req.Host = true, req.Header.Get("Host")
	resp, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		s.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		s.T.Fatal(err)
	}
	return apitest.Result{Status: resp.StatusCode, Header: resp.Header, Text: string(text)}
}

func TestStripeEndpoint(t *testing.T) {
	s := resttest.NewShop(t, `export const stripe = endpoint({ allow: 'anyone' }, async (ctx, request) => {
  const body = await request.text(), bytes = s => new TextEncoder().encode(s)
  const { t, v1 } = Object.fromEntries((request.headers.get('Stripe-Signature') ?? '').split(',').map(part => part.split('=')))
  const key = await crypto.subtle.importKey('raw', bytes(ctx.secrets.STRIPE), { name: 'HMAC', hash: 'SHA-256' }, false, ['verify'])
  const valid = Date.now() / 1000 - t < 300 && await crypto.subtle.verify('HMAC', key, Uint8Array.fromHex(v1), bytes(t + '.' + body))
  if (valid) await ctx.app.collection('orders').update(JSON.parse(body).data.object.metadata.order, { paid: true })
  return new Response(null, { status: valid ? 204 : 400 })
})
export const paid = query(async ctx => (await ctx.collection('orders').get('o1')).paid)`)
	setSecret(s, "STRIPE", "whsec_1")
	s.AsAdmin("POST", "/orders", `{"name":"o1","paid":false}`)
	const body = `{ "data": {"object": {"metadata": {"order": "o1"}}} }`
	for _, c := range []struct {
		key, paid string
		status    int
	}{{"wrong", "false", 400}, {"whsec_1", "true", 204}} {
		now, mac := time.Now().Unix(), hmac.New(sha256.New, []byte(c.key))
		fmt.Fprintf(mac, "%d.%s", now, body)
		if a := requestEndpoint(s, "POST", "stripe", body, "Stripe-Signature", fmt.Sprintf("t=%d,v1=%x", now, mac.Sum(nil))); a.Status != c.status {
			t.Errorf("key %s: got %d %s", c.key, a.Status, a.Text)
		}
		s.Returns(c.paid, resttest.FunctionCall(s.AdminToken, "paid", ""))
	}
}

func TestActionFetch(t *testing.T) {
	if testing.Short() {
		t.Skip("runs many actions that use timers and send HTTP requests")
	}
	t.Parallel()
	arrived, proceed, testDone := make(chan struct{}), make(chan struct{}), make(chan struct{})
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/echo", http.StatusTemporaryRedirect)
		case "/accepted":
			fmt.Fprint(w, r.Header.Get("Accept"), " ", r.Header.Get("Accept-Encoding"))
		case "/hang":
			<-r.Context().Done()
			panic(http.ErrAbortHandler) // Returning would complete a response with status 200.
		case "/partial", "/broken":
			fmt.Fprint(w, "first")
			w.(http.Flusher).Flush()
			if r.URL.Path == "/partial" {
				<-r.Context().Done()
			}
			panic(http.ErrAbortHandler)
		case "/wait":
			close(arrived)
			select {
			case <-proceed:
			case <-testDone:
			}
		case "/bomb":
			w.Header().Set("Content-Encoding", "gzip")
			z := gzip.NewWriter(w)
			_, _ = z.Write(make([]byte, 8<<20+1))
			_ = z.Close()
		default:
			body, _ := io.ReadAll(r.Body)
			fmt.Fprintf(w, "%s|%x", r.Header.Get("Content-Type"), body)
		}
	}))
	defer service.Close()
	defer close(testDone)
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Functions.AllowPrivate = []string{"true"} }}))
	code := resttest.Actor + "const base = '" + service.URL + "';"
	s.Deploy(code)
	for _, c := range [][2]string{
		{`[1,2,3]`, `const a = []; clearTimeout(setTimeout(() => a.push(0))); setTimeout(() => a.push(2)); a.push(1); await new Promise(r => setTimeout(r, 5)); return [...a, 3]`},
		{`[true,"|00ff"]`, `const r = await fetch(base + '/moved', {method: 'POST', body: new Uint8Array([0, 255])}); return [r.redirected, await r.text()]`},
		{`"application/x-www-form-urlencoded;charset=UTF-8|613d62"`, `return (await fetch(base, {method: 'POST', body: new URLSearchParams({a: 'b'})})).text()`},
		{`3`, `let n = 0; await new Promise(r => { const id = setInterval(() => ++n == 3 && (clearInterval(id), setTimeout(r, 5))) }); return n`},
		{`[1]`, `const {port1, port2} = new MessageChannel(), a = [1]; port1.postMessage(a); a.pop(); return new Promise(r => port2.onmessage = e => r(e.data))`},
		{`"first"`, `for await (const text of (await fetch(base + '/partial')).body.pipeThrough(new TextDecoderStream())) return text`},
		{`1`, `for (let i = 0; i < 20; i++) await fetch(base), await (await fetch(base + '/partial')).body.cancel(); return 1`},
		{`"AbortError"`, `const a = new AbortController(), r = await fetch(base + '/partial', a); a.abort(); return r.text().catch(e => e.name)`},
		{`["TypeError: fetch failed","Error"]`, `return (await fetch(base + '/broken')).text().catch(e => [String(e), e.cause.name])`},
		{`"*/* gzip"`, `return (await fetch(base + '/accepted', {headers: {'accept-encoding': 'br, gzip'}})).text()`},
		{`"|61|61"`, `const r = await fetch(base, {method: 'POST', body: new Blob(['a']).stream()}); return await r.clone().text() + await r.text()`},
		{`[200,"TypeError"]`, `return Promise.all([new URL(base).host, 'other'].map(host => fetch(base, {headers: {host, connection: 'close'}}).then(r => r.status, e => e.name)))`},
		{`307`, `return (await fetch(base + '/moved', {redirect: 'manual'})).status`},
		{`"TimeoutError"`, `return fetch(base + '/hang', {signal: AbortSignal.timeout(5)}).catch(e => e.name)`},
		{`200`, `return (await Promise.race([fetch(base + '/hang'), fetch(base)])).status`},
	} {
		s.Returns(c[0], s.Eval("act", c[1]))
	}
	s.Fails("500 function_failed", "after decompression", s.Eval("act", `await (await fetch(base + '/bomb')).bytes()`))
	s.Fails("500 function_failed", "100 fetches", s.Eval("act", `for (;;) fetch(base + '/hang')`))
	s.Fails("500 function_failed", "never settles", s.Eval("act", `await new Promise(() => {})`))
	s.Fails("500 function_failed", "not available", s.Eval("write", `await fetch(base)`))
	s.Fails("500 function_failed", "handler of an action", s.Eval("read", `setInterval(() => {})`))
	s.Fails("500 function_failed", "", s.Eval("write", `const t = new EventTarget(); t.addEventListener('a', () => { throw 1 }); t.dispatchEvent(new Event('a'))`))
	s.Returns(`[1]`, s.Eval("write", `return structuredClone(await c('items').create({a: [1]})).a`))

	// A run survives a deployment.
	done := make(chan struct{})
	go func() {
		defer close(done)
		if a, err := s.Try(s.Eval("act", `return (await fetch(base + '/wait')).status`)); err != nil || a.Status != 200 {
			t.Errorf("run during a deployment: %v %s", err, a.Text)
		}
	}()
	select {
	case <-arrived:
	case <-done:
	}
	s.Deploy(code + "export const added = query(() => 1)")
	s.Returns("1", resttest.FunctionCall(s.AdminToken, "added", ""))
	close(proceed)
	<-done
}

func TestActionClient(t *testing.T) {
	if testing.Short() {
		t.Skip("runs actions on its own cluster of three nodes")
	}
	t.Parallel()
	s := resttest.ShopIn(apitest.NewClusterWorld(t))
	s.Deploy(resttest.Actor)
	for range 3 { // At least one node forwards the mutation to the leader.
		s.Returns(`[true,"ff00",true]`, s.Eval("act", `const items = ctx.app.collection('items'), e = await items.create({n: 1})
			await items.upload(e, new Uint8Array([255, 0]))
			return [!!(await items.get(e)), (await (await items.download(e)).bytes()).toHex(), await ctx.app.call('write', 'return ctx.admin')]`))
	}
	s.Returns(`3`, s.Eval("act", `await ctx.app.request('POST', '/_batch', {operations: [{method: 'POST', path: '/notes', body: {n: 1}}]})
		return (await ctx.app.collection('items').all()).length`))
}

func TestActionLargeFiles(t *testing.T) {
	if testing.Short() {
		t.Skip("transfers files of 8 MiB")
	}
	t.Parallel()
	options := apitest.Options{Config: func(c *server.Config) { c.Uploads.FileBytes = 16 << 20 }}
	s := resttest.ShopIn(apitest.NewWorldWith(t, options))
	s.Deploy(resttest.Actor)
	act := func(code string) apitest.Call {
		return s.Eval("act", `const items = ctx.collection('items'), size = 8 << 20
			const explain = e => [e.status, /Range|service/.exec(e.message)?.[0]];`+code)
	}
	s.OK(act(`await items.createWithFile({name: 'a'}, new Uint8Array(size).fill(7, 300000))`))
	s.Returns(`[8388608,true]`, act(`const copy = await items.createWithFile({text: 'x'.repeat(1e4)}, await items.download('a'))
		const [got, want] = [copy, await items.get('a')].map(e => e['file-metadata'])
		return [got['content-length'], got.checksum === want.checksum]`))

	s.OK(act(`await items.upload('a', new Uint8Array(size + 1))`))
	s.Returns(`[413,"Range"]`, act(`return items.download('a').catch(explain)`))
	s.Returns(`[413,"service"]`, act(`return items.upload('a', new Uint8Array(11 << 20)).catch(explain)`))
}

func TestActionRetry(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor)
	c := s.Eval("act", `if (!await ctx.app.collection('runs').get(ctx.id)) {
		await ctx.app.collection('runs').upsert(ctx.id, {}); throw new Rejection('first') }; return 2`)
	c.Header = map[string]string{"Idempotency-Key": "k"}
	s.Fails("400 rejected", "first", c)
	s.Returns("2", c)
	s.Returns("2", c)
}

func TestSecrecy(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor+`export const echo = endpoint({allow: 'anyone'}, async (ctx, r) => new Response(
		JSON.stringify([r.method, ctx.admin, await r.text(), r.url, [...r.headers]]),
		{headers: {'Content-Type': r.headers.get('Want') ?? 'text/plain', 'Set-Cookie': 'a=b', 'Cache-Control': 'max-age=1'}}))`)
	const secret = "sk_live_0123456789"
	setSecret(s, "KEY", secret)
	setSecret(s, "FILE", `{"owner": "O'Neil", "key": "line\n`+secret[:8]+`"}`)
	s.Fails("500 function_failed", "a***b", s.Eval("act", `console.log(ctx.secrets); throw new Error('a' + ctx.secrets.KEY + 'b')`))
	s.Returns("null", s.Eval("act", `console.log('x'.repeat(16370) + ctx.secrets.KEY); await ctx.app.call('write', 'console.log("' + ctx.secrets.KEY + '")')`))
	for _, path := range []string{resttest.FunctionsPath + "/logs", resttest.FunctionsPath + "/secrets", resttest.FunctionsPath, resttest.ShopPath + "/export"} {
		if a := s.OK(apitest.Call{Method: "GET", Path: path, Token: s.AdminToken}); strings.Contains(a.Text, secret[:6]) {
			t.Errorf("%s reveals the secret", path)
		}
	}
	s.Fails("500 function_failed", "private network", s.Eval("act", `await fetch('`+s.URL+`/status')`))
	s.Returns("[]", s.Eval("act", `const allowed = []
		for (const path of ['/credentials', '/CREDENTIALS/', '//%63redentials', '/token', '/authorize', '/export', '/users/lee/token', '/user/lee/Token;limit=1', '/users;ql=x/token',
			'/../../management/orgs/acme', '/%2e%2e/%2e%2e/other/shop/items', '/_changes', '/items/_changes', '/items?access_token=x', '/_functions/act', '/_functions/echo/x'])
			for (const method of ['GET', 'POST'])
				if (await ctx.app.request(method, path).catch(e => e.status) !== 403) allowed.push(method + path)
		return allowed`))

	a := requestEndpoint(s, "PATCH", "echo/a/b?x=1&access%5Ftoken="+s.AdminToken+"&callback=f", "{", "Authorization", "Bearer "+s.AdminToken, "Cookie", s.AdminToken, "X-Portal-Key", s.AdminToken)
	if !strings.HasPrefix(a.Text, `["PATCH",true,"{",`) || !strings.Contains(a.Text, `/echo/a/b?x=1&callback=f"`) || strings.Contains(a.Text, s.AdminToken) {
		t.Errorf("got %s", a.Text)
	}
	if h := a.Header; h.Get("Set-Cookie") != "" || h.Get("Content-Security-Policy") != "sandbox" || h.Get("X-Content-Type-Options") != "nosniff" ||
		h.Get("Cache-Control") != "max-age=1" || h.Get("Content-Type") != "text/plain" {
		t.Errorf("got headers %v", h)
	}
	for _, headers := range [][]string{{"Authorization", "Bearer wrong"}, {"Authorization", "Bearer " + s.Other.Owner}, {"Authorization", "Bearer " + s.Other.User},
		{"Content-Type", "application/x-www-form-urlencoded"}} {
		if a := requestEndpoint(s, "POST", "echo", "access_token="+s.AdminToken, headers...); !strings.HasPrefix(a.Text, `["POST",false,`) {
			t.Errorf("%v: got %s", headers, a.Text)
		}
	}
	for _, declared := range []string{"text/html", "image/svg+xml", "application/xhtml+xml", "text/plain, text/html", "text/plain;a=b,text/html", "text/javascript"} {
		if got := requestEndpoint(s, "OPTIONS", "echo", "", "Want", declared).Header.Get("Content-Type"); got != "application/octet-stream" {
			t.Errorf("%s: got %s", declared, got)
		}
	}
	for _, path := range []string{"act", "act/below"} {
		if a := requestEndpoint(s, "PATCH", path, "{}", "Authorization", "Bearer "+s.AdminToken); a.Status != http.StatusMethodNotAllowed {
			t.Errorf("PATCH %s: got %d", path, a.Status)
		}
	}
}

func TestActionCollection(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor+"import * as sdk from 'trellis'; const accented = sdk.ql`text = ${sdk.pattern('é*')}`")
	for range 2 { // The second run reuses the instance, but not its state.
		s.Returns(`[false,true,404]`, s.Eval("act", `const used = 'used' in ctx.app; ctx.app.used = true
			const text = 'é\n\u{1f600}"\0', e = await c('items').create({text})
			return [used, (await c('items').get(e)).text === text, await ctx.app.request('get', '/items/' + ctx.app.newUuid()).catch(e => e.status)]`))
	}
	for _, function := range []string{"act", "read"} {
		s.Returns(`2`, s.Eval(function, `return c('items').find(accented).count()`))
	}
	s.Returns(`"b"`, s.Eval("read", `return new Headers({a: 'b'}).get('A')`))
}
