package usergrid_test

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/push/providertest"
)

// newSimulatedServicesWorld starts a server with the push settings of production, and the fake
// services on a simulated network.
func newSimulatedServicesWorld(t *testing.T) *pushWorld {
	host := simtest.NewNetwork(0).Host("127.0.0.1")
	w := &pushWorld{T: t, dir: t.TempDir()}
	w.services = providertest.StartOn(t, func() net.Listener {
		l, err := host.Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	})
	cfg := w.services.Config()
	cfg.Dial = host.DialContext
	providers, err := push.NewProviders(cfg)
	if err != nil {
		t.Fatal(err)
	}
	w.opts = apitest.Options{Simulated: true, Config: func(c *server.Config) { c.CheckPush, c.Push.Providers = nil, providers }}
	return w.start()
}

// TestOutageOfTenMinutes takes down each service in each way, with a restart in between. Every
// message must be shown afterward, or fail with the service's error at its expiry.
func TestOutageOfTenMinutes(t *testing.T) {
	t.Parallel()
	const audience = 30
	for name, outage := range map[string]func(platform){
		"refused":     func(p platform) { p.service.Crash() },
		"unavailable": func(p platform) { p.service.Fail(providertest.Response{Status: http.StatusServiceUnavailable}) },
		"hanging":     func(p platform) { p.service.Fail(providertest.Response{Hang: true}) },
		"throttled": func(p platform) {
			p.service.Fail(providertest.Response{Status: http.StatusTooManyRequests, Header: http.Header{"Retry-After": {"20"}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			apitest.Simulate(t, func(t *testing.T) {
				w := newSimulatedServicesWorld(t)
				w.createNotifiers()
				w.ok("POST", "/notifiers", `{"name":"quiet","provider":"noop"}`)
				w.device("other", "quiet", `"other"`)
				start := time.Now()
				var lasting, expiring []string
				for _, p := range w.platforms() {
					w.devices(audience, p.notifier, p.notifier, p.token)
					outage(p)
					path := groupTarget(p.notifier) + "/notifications"
					lasting = append(lasting, entityUUID(w.ok("POST", path, `{"body":"Lasting"}`)))
					expiring = append(expiring, entityUUID(w.ok("POST", path, fmt.Sprintf(`{"body":"Expiring","expire":%d}`, start.Add(8*time.Minute).UnixMilli()))))
				}
				time.Sleep(time.Minute)
				other := w.notify("/devices/other", `{"quiet":"x"}`, "")
				time.Sleep(time.Second)
				if n := w.ok("GET", "/notifications/"+other, "").Entity(); summary(n) != "FINISHED 1 0 1" {
					t.Errorf("another notifier is delayed: %v", n)
				}
				w.restart()
				time.Sleep(time.Until(start.Add(7 * time.Minute)))
				for _, id := range expiring {
					if early := w.receipts(id); len(early) > 0 {
						t.Errorf("delivery failed before its expiry: %v", early[0])
					}
				}
				time.Sleep(3 * time.Minute)
				for _, p := range w.platforms() {
					p.service.Recover()
				}
				// An attempt that began just before the recovery hangs until its timeout, and is followed
				// by the longest backoff, with its jitter.
				time.Sleep(provider.DefaultConfig().Timeout + push.DefaultConfig().RetryCap*6/5 + time.Second)

				for i, p := range w.platforms() {
					if n := w.ok("GET", "/notifications/"+lasting[i], "").Entity(); summary(n) != fmt.Sprintf("FINISHED %d 0 %[1]d", audience) {
						t.Errorf("%s: lasting notification is %s", p.notifier, summary(n))
					}
					for j := range audience {
						if got := p.service.Shown(p.device(fmt.Sprintf("%s%03d", p.notifier, j))); len(got) != 1 || got[0].Body != "Lasting" {
							t.Errorf("%s: device %d shows %v", p.notifier, j, got)
						}
					}
					failed := w.codes(expiring[i])
					if n := w.awaitFinished(expiring[i]); !strings.HasSuffix(summary(n), fmt.Sprintf(" 0 %d %[1]d", audience)) || failed["0"] > 0 {
						t.Errorf("%s: expired notification is %s, with the codes %v", p.notifier, summary(n), failed)
					}
				}
			})
		})
	}
}

func TestRecoveryShortlyBeforeExpiry(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := newSimulatedServicesWorld(t)
		w.createNotifiers()
		message := fmt.Sprintf(`{"body":"x","expire":%d}`, time.Now().Add(11*time.Minute).UnixMilli())
		var ids []string
		for _, p := range w.platforms() {
			w.devices(30, p.notifier, p.notifier, p.token)
			p.service.Fail(providertest.Response{Status: http.StatusServiceUnavailable})
			ids = append(ids, entityUUID(w.ok("POST", groupTarget(p.notifier)+"/notifications", message)))
		}
		time.Sleep(10 * time.Minute)
		for _, p := range w.platforms() {
			p.service.Recover()
		}
		for _, id := range ids {
			w.wantEnd(id, "FINISHED 30 0 30")
		}
	})
}

func TestRetryAfterDoesNotDelayLaterMessages(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := newSimulatedServicesWorld(t)
		w.createNotifiers()
		for _, p := range w.platforms() {
			w.devices(12, "early"+p.notifier, p.notifier, p.token)
			w.devices(30, "late"+p.notifier, p.notifier, p.token)
			p.service.Fail(providertest.Response{Status: http.StatusServiceUnavailable, Header: http.Header{"Retry-After": {"3600"}}})
			w.ok("POST", groupTarget("early"+p.notifier)+"/notifications", `{"body":"x"}`)
			time.Sleep(5 * time.Second)
			p.service.Recover()
			id := entityUUID(w.ok("POST", groupTarget("late"+p.notifier)+"/notifications", `{"body":"y"}`))
			time.Sleep(6 * time.Minute)
			if got := summary(w.ok("GET", "/notifications/"+id, "").Entity()); got != "FINISHED 30 0 30" {
				t.Errorf("%s: the later notification is %s", p.notifier, got)
			}
		}
	})
}

// A broadcast must neither flood a service that is down, nor wait for it forever.
func TestLastingOutage(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		w := newSimulatedServicesWorld(t)
		w.createNotifiers()
		ios := w.platforms()[0]
		w.devices(900, "ios", "ios", ios.token)
		ios.service.Fail(providertest.Response{Status: http.StatusServiceUnavailable, Reason: "ServiceUnavailable"})
		id := entityUUID(w.ok("POST", "/devices/*/notifications", `{"body":"News"}`))
		time.Sleep(10 * time.Minute)
		if requests := ios.service.Total(); requests > 900 {
			t.Errorf("service got %d requests in ten minutes", requests)
		}
		time.Sleep(51 * time.Minute)
		n := w.ok("GET", "/notifications/"+id, "").Entity()
		if summary(n) != "FAILED 0 900 900" || !strings.Contains(fmt.Sprint(n["errorMessage"]), "ServiceUnavailable") {
			t.Errorf("after an hour: %v", n)
		}
	})
}
