package functions_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

func TestShutdownInterruptsActions(t *testing.T) {
	t.Parallel()
	var status atomic.Int64
	arrived, done := make(chan struct{}), make(chan struct{})
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(arrived)
		<-r.Context().Done()
		panic(http.ErrAbortHandler) // Returning would complete a response with status 200.
	}))
	t.Cleanup(service.Close)
	t.Run("server", func(t *testing.T) { // The server closes at the end of the subtest.
		s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) { c.Functions.AllowPrivate = []string{"true"} }}))
		s.Deploy(resttest.Actor)
		body := strings.NewReader(`"await fetch('` + service.URL + `')"`)
		req, err := http.NewRequestWithContext(context.WithoutCancel(t.Context()), http.MethodPost, s.URL+resttest.ShopPath+"/_functions/act?access_token="+s.AdminToken, body)
		if err != nil {
			close(done)
			t.Fatal(err)
		}
		req.Close = true
		req.Header.Set("Content-Type", "application/json")
		go func() {
			defer close(done)
			if resp, err := http.DefaultTransport.RoundTrip(req); err == nil {
				status.Store(int64(resp.StatusCode))
				resp.Body.Close()
			}
		}()
		select {
		case <-arrived:
		case <-done:
		}
	})
	if <-done; status.Load() != http.StatusServiceUnavailable {
		t.Errorf("got status %d", status.Load())
	}
}

func TestActionLimitsAndSecretDeletion(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor)
	s.AsAdmin("POST", "/items", `[{"n":1},{"n":2},{"n":3}]`)
	s.Returns("3", s.Eval("act", `return (await ctx.app.collection('items').find(Object.assign(['n > 0'], {raw: ['n > 0']})).page({limit: 1, total: true})).total`))
	s.Fails("500 function_failed", "1000 requests", s.Eval("act", `await Promise.all(Array.from({length: 1001}, () => ctx.app.request('GET', '/status')))`))
	setSecret(s, "KEY", "value")
	s.Returns(`["KEY"]`, s.Eval("act", `return Object.keys(ctx.secrets)`))
	s.OK(apitest.Call{Method: "DELETE", Path: resttest.FunctionsPath + "/secrets/KEY", Token: s.AdminToken})
	s.Returns(`[]`, s.Eval("act", `return Object.keys(ctx.secrets)`))
	s.Returns(`[]`, s.Eval("act", `const reached = []
		for (const host of ['localhost', '2130706433', '0x7f.1', '0.0.0.0', '[::1]', '[::]', '[::ffff:127.0.0.1]', '[64:ff9b::7f00:1]', '[2002:7f00:1::]', '169.254.169.254'])
			if (!/private network/.test(await fetch('http://' + host + ':1').catch(e => e.message))) reached.push(host)
		return reached`))
}

func TestStalledFetchesDoNotBlockTheApplication(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	t.Cleanup(service.Close)
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Functions.AllowPrivate = []string{"true"} }}))
	s.Deploy(resttest.Actor)
	s.Returns("[]", s.Eval("act", `for (let i = 0; i < 16; i++) await fetch('`+service.URL+`')
		return ctx.collection('items').take(1)`))
}

func TestFetchKeepsTheEscapesOfAPath(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/redirect" {
			w.Header().Set("Location", "/a|b/..%2Fc?d=|")
			w.WriteHeader(http.StatusFound)
		}
		_, _ = w.Write([]byte(r.RequestURI))
	}))
	t.Cleanup(service.Close)
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Functions.AllowPrivate = []string{"true"} }}))
	s.Deploy(resttest.Actor)
	s.Returns("[]", s.Eval("act", `const changed = []
		for (let code = 32; code < 128; code++) {
			const response = await fetch('`+service.URL+`/a/..%2Fb' + String.fromCharCode(code) + 'c').catch(() => null)
			const target = await response?.text()
			if (target && !target.startsWith('/a/..%2Fb')) changed.push(target)
		}
		return changed`))
	s.Returns(`"/a%7Cb/..%2Fc?d=|"`, s.Eval("act", `return (await fetch('`+service.URL+`/redirect')).text()`))
}
