package functions_test

import (
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestQueuedCallsTakeEffectOnceWhileLeadersStop(t *testing.T) {
	if testing.Short() {
		t.Skip("stops the leaders of a cluster that runs functions")
	}
	t.Parallel()
	var mu sync.Mutex
	configs := map[string]server.Config{}
	c := apitest.StartCluster(t, func(c *server.Config) {
		c.Functions.Organizations, c.Log = []string{"*"}, slog.New(slog.DiscardHandler)
		mu.Lock()
		defer mu.Unlock()
		configs[c.Node.Storage.Dir] = *c
	})
	w := &apitest.World{T: t, Server: c.Servers[0], Log: new(apitest.LogBuffer)}
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.Acme = w.NewOrg("acme")
	s := resttest.ShopIn(w)
	s.Deploy(resttest.Evaluators + `
const add = (ctx, numbers) => ctx.collection('sums').add('total', numbers)
export const scheduled = mutation(ctx => add(ctx, {scheduled: 1})), triggered = after('cubes', ctx => add(ctx, {triggered: 1}))
export const produce = mutation(async ctx => {
  const sums = ctx.collection('sums'), {n} = await sums.get('keyed')
  await sums.update('keyed', {n: n + 1})
  for (let i = 0; i < 10; i++) { await ctx.schedule(scheduled, {}); await ctx.collection('cubes').create({}) }
})`)
	s.AsAdmin("POST", "/sums", `[{"name": "total"}, {"name": "keyed", "n": 0}]`)
	partition, dirs := s.Application().Partition, slices.Sorted(maps.Keys(configs))
	var urls [3]atomic.Value
	for i := range urls {
		urls[i].Store(c.Servers[i].URL)
	}

	const clients, failovers = 4, 2
	each := testscale.Pick(6, 125)
	var acknowledged atomic.Int64
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	for client := range clients {
		wg.Go(func() {
			for i, attempt := 0, client; i < each && t.Context().Err() == nil; attempt++ {
				req, _ := http.NewRequestWithContext(t.Context(), "POST", fmt.Sprint(urls[attempt%3].Load(), resttest.ShopPath, "/_functions/produce"), strings.NewReader("{}"))
				req.Header.Set("Authorization", "Bearer "+s.AdminToken)
				req.Header.Set("Idempotency-Key", fmt.Sprintf("client-%d-request-%d", client, i))
				req.Close = true
				if resp, err := http.DefaultClient.Do(req); err == nil {
					if resp.Body.Close(); resp.StatusCode == http.StatusOK {
						acknowledged.Add(1)
						i++
					}
				}
			}
		})
	}
	for round := range failovers {
		leader := -1
		waittest.Until(t, "progress and a leader", func() bool {
			leader = slices.IndexFunc(c.Servers[:], func(s *apitest.Server) bool { return s.Node.Leads(partition) })
			return leader >= 0 && int(acknowledged.Load()) >= (round+1)*clients*each/(failovers+2)
		})
		if err := c.Servers[leader].Server.Close(t.Context()); err != nil {
			t.Logf("stop leader: %v", err)
		}
		restarted, err := server.Start(t.Context(), configs[dirs[leader]])
		if err != nil {
			t.Fatal(err)
		}
		c.Servers[leader].Server, c.Servers[leader].URL = restarted, restarted.URL()
		urls[leader].Store(restarted.URL())
	}
	wg.Wait()
	waittest.Until(t, "the queue to drain", func() bool {
		a, err := s.Try(s.Manage("GET", "/calls?limit=1"))
		return err == nil && a.Status == http.StatusOK && len(a.Each("data", "id")) == 0
	})
	n := clients * each
	s.Returns(fmt.Sprintf("[%d,%d,%d]", n, 10*n, 10*n), s.Eval("read", "const all = await c('sums').get('total'); return [(await c('sums').get('keyed')).n, all.scheduled, all.triggered]"))
}
