package functions_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	memoryDenials   = `trellis_pool_denials_total{pool="memory_bytes"}`
	attackerAddress = "203.0.113.7"
	victimAddress   = "198.51.100.1"
)

const slowEndpoints = `
const stall = () => new Response(new ReadableStream({start() { setInterval(() => {}, 1000) }}))
export const slow = endpoint({allow: 'anyone'}, () => {
  globalThis.ballast = new Uint8Array(1 << 20).fill(1)
  return stall()
})
export const relay = endpoint({allow: 'anyone'}, async (ctx, request) => {
  await Promise.all(Array.from({length: 16}, () => fetch(new URL(request.url).searchParams.get('url'))))
  return stall()
})
export const one = query(() => 1)
export const nested = action({allow: 'anyone'}, ctx => ctx.app.call('one'))
export const record = action(ctx => ctx.collection('notes').create({}))
export const log = after('notes', ctx => ctx.collection('logs').create({}))`

// newProxiedShop returns a shop whose server takes the client's address from X-Forwarded-For.
func newProxiedShop(t *testing.T, memory int64, forward bool) *resttest.Shop {
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Forward: forward, Config: func(c *server.Config) {
		c.MemoryBytes = memory
		c.API.TrustedProxies = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
		c.Functions.AllowPrivate = []string{"true"}
	}}))
	s.Deploy(resttest.Actor + slowEndpoints)
	return s
}

func fromAddress(address string, c apitest.Call) apitest.Call {
	c.Header = map[string]string{"X-Forwarded-For": address}
	return c
}

// holdStream requests an endpoint, and keeps its response open until the test ends. It reports
// whether the endpoint has responded before the node had to deny a request for memory.
func holdStream(s *resttest.Shop, endpoint, address, token string) bool {
	ctx := s.T.Context()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL+resttest.ShopPath+"/_functions/"+endpoint, nil)
	if err != nil {
		s.T.Fatal(err)
	}
	req.Header.Set("X-Forwarded-For", address)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	denials := shopMetric(s, memoryDenials)
	var responded atomic.Bool
	var request sync.WaitGroup
	s.T.Cleanup(request.Wait)
	request.Go(func() {
		resp, err := apitest.NewTransport().RoundTrip(req)
		if err == nil {
			responded.Store(resp.StatusCode == http.StatusOK)
			context.AfterFunc(ctx, func() { resp.Body.Close() })
		}
	})
	waittest.Until(s.T, "the stream to start or wait", func() bool { return responded.Load() || shopMetric(s, memoryDenials) > denials })
	return responded.Load()
}

func TestSlowStreamsOfOneCallerDoNotBlockOtherActions(t *testing.T) {
	guest := func(*resttest.Shop, int) (address, token string) { return attackerAddress, "" }
	prefixes := func(_ *resttest.Shop, i int) (address, token string) { return fmt.Sprintf("2001:db8:0:%x::1", i), "" }
	accounts := func(s *resttest.Shop, i int) (address, token string) {
		name := fmt.Sprint("eve", i)
		s.AsAdmin("POST", "/users", apitest.Object{"username": name, "password": apitest.Password})
		return attackerAddress, s.UserToken("acme/shop", name, apitest.Password)
	}
	for _, c := range []struct {
		name        string
		attacker    func(s *resttest.Shop, i int) (address, token string)
		forward     bool
		userAddress string
	}{
		{"guest", guest, false, attackerAddress},
		{"forwarded", guest, true, attackerAddress},
		{"prefixes", prefixes, false, victimAddress},
		{"accounts", accounts, false, victimAddress},
	} {
		t.Run(c.name, func(t *testing.T) {
			if c.forward && testing.Short() {
				t.Skip("starts and stops a second node")
			}
			s := newProxiedShop(t, 192<<20, c.forward)
			for i := 0; ; i++ {
				address, token := c.attacker(s, i)
				if !holdStream(s, "slow", address, token) {
					break
				}
			}
			s.Returns("1", fromAddress(victimAddress, resttest.FunctionCall("", "nested", "{}")))
			s.Returns("1", fromAddress(c.userAddress, resttest.FunctionCall(s.LeeToken, "nested", "{}")))
			s.OK(s.Eval("write", "await ctx.schedule(record)"))
			s.WaitForQueue(0)
			s.Returns("1", s.Eval("read", "return (await c('logs').all()).length"))
		})
	}
}

func TestSlowFetchesOfOneCallerDoNotBlockOtherFetches(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	t.Cleanup(service.Close)
	s := newProxiedShop(t, 1<<30, false)
	for range 16 {
		if !holdStream(s, "relay?url="+service.URL, attackerAddress, "") {
			t.Fatal("the stream did not start")
		}
	}
	s.Returns("200", fromAddress(victimAddress, s.Eval("act", "return (await fetch('"+service.URL+"')).status")))
}
