package functions_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const memoryGauge = `trellis_pool_used{pool="memory_bytes"}`

// assistant has a snapshot of the size of the npm packages ai and openai. Its action needs most of
// its memory only after the model has responded.
const assistant = `
const table = new Uint8Array(12 << 20)
const change = mb => { for (let i = 0; i < mb << 20; i += 4096) table[i] = 1 }
export const answer = action(async ctx => {
  change(2)
  await fetch(model)
  change(6)
  await ctx.app.collection('reviews').create({text: 'answer'})
})`

// slowModel is a service that responds only after respond has been called.
type slowModel struct {
	calls   atomic.Int64
	respond func()
}

func newAssistantShop(t *testing.T, memory int64) (*resttest.Shop, *slowModel) {
	ready := make(chan struct{})
	model := &slowModel{respond: sync.OnceFunc(func() { close(ready) })}
	service := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		model.calls.Add(1)
		<-ready
	}))
	t.Cleanup(service.Close)
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.MemoryBytes, c.Functions.AllowPrivate = memory, []string{service.Listener.Addr().String()}
	}}))
	t.Cleanup(model.respond)
	s.Deploy(resttest.Actor + checkReview + fmt.Sprintf("\nconst model = %q", service.URL) + assistant)
	return s, model
}

func TestWaitingActionsFinishAndBlockNoOtherFunctions(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux shares the pages of a snapshot")
	}
	for _, c := range []struct{ memory, waiting, answers int64 }{{fairshare.DefaultMemory, 64, 200}, {256 << 20, 16, 100}} {
		t.Run(fmt.Sprint(c.memory>>20, " MiB"), func(t *testing.T) {
			s, model := newAssistantShop(t, c.memory)
			for range c.answers / 50 {
				s.OK(s.Eval("write", "for (let i = 0; i < 50; i++) await ctx.schedule(answer, {})"))
			}
			waittest.Until(t, "the actions to wait", func() bool { return model.calls.Load() >= c.waiting })
			s.Returns("1", s.Eval("read", "return 1"))
			s.AsAdmin("POST", "/reviews", `{"text":"request"}`)
			callConcurrently(s, 20, func(int) apitest.Call { return s.Eval("write", "await c('reviews').create({text: 'mutation'})") })
			callConcurrently(s, 20, func(int) apitest.Call {
				return s.Eval("act", "await ctx.collection('reviews').create({text: 'action'})")
			})
			model.respond()
			s.WaitForQueue(0)
			if got := model.calls.Load(); got != c.answers {
				t.Errorf("got %d model calls, want %d", got, c.answers)
			}
			waittest.Until(t, "all memory to be released", func() bool { return shopMetric(s, memoryGauge) == 0 })
		})
	}
}

func TestPaddingOfActionArgumentsIsCharged(t *testing.T) {
	s, model := newAssistantShop(t, fairshare.DefaultMemory)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer model.respond()
	const padding = 7 << 19
	call := s.Eval("act", "")
	call.Body = `"await fetch(model)"` + strings.Repeat(" ", padding)
	wg.Go(func() { _, _ = s.Try(call) })
	waittest.Until(t, "the action to wait", func() bool { return model.calls.Load() == 1 })
	if got := shopMetric(s, memoryGauge); got < padding+2<<20 {
		t.Errorf("got a charge of %v bytes", got)
	}
}

func TestFetchReachesOnlyListedPrivateAddresses(t *testing.T) {
	s, model := newAssistantShop(t, fairshare.DefaultMemory)
	model.respond()
	s.Returns("200", s.Eval("act", "return (await fetch(model)).status"))
	for _, url := range []string{"'" + s.URL + "'", "model.replace('127.0.0.1', '127.0.0.2')"} {
		s.Fails(resttest.FunctionFailed, "private network", s.Eval("act", "await fetch("+url+")"))
	}
}
