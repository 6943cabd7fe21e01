package functions_test

import (
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestIdleStreamsCloseWhenMemoryIsLow(t *testing.T) {
	t.Parallel()
	var low atomic.Bool
	var closed atomic.Int32
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.API.LowMemory, c.Changes.KeepAliveInterval = low.Load, time.Hour }})
	for range 7 {
		stream := resttest.OpenStream(w, w.Acme.AppToken)
		go func() {
			if _, err := io.ReadAll(stream); err == nil {
				closed.Add(1)
			}
		}()
	}
	low.Store(true)
	waittest.Until(t, "four streams remain", func() bool { return closed.Load() == 3 })
}

func TestLowMemoryEndsLongPollsButNotWebhooks(t *testing.T) {
	t.Parallel()
	var low atomic.Bool
	to := resttest.NewReceiver(t)
	r := &apitest.Rest{T: t, Server: apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		to.Configure(c)
		c.API.LowMemory = low.Load
	}})}
	r.OK("POST", "/todos", `{"n":1}`)
	const n = 6
	for range n {
		to.Create(r, `"collection":"todos"`)
	}
	path := r.App + "/todos/_changes?wait=60&since=now"
	low.Store(true)
	var rejected, served atomic.Int32
	for range n {
		go func() {
			if a, err := r.Do("GET", path, r.Admin, ""); err == nil && a.Status == 503 {
				rejected.Add(1)
			} else if err == nil && a.Status == 200 {
				served.Add(1)
			}
		}()
	}
	waittest.Until(t, "four long polls remain", func() bool { return rejected.Load() == n-4 })
	r.OK("POST", "/todos", `{"n":1}`)
	waittest.Until(t, "the change is delivered", func() bool { return served.Load() == 4 && to.Received.Load() >= n })
}
