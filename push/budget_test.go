package push

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/entity"
)

func (w *world) awaitSent(id entity.ID, n int) {
	w.t.Helper()
	if got, want := w.awaitFinished(id), fmt.Sprintf(`"FINISHED" {"sent":%d,"errors":0} %d`, n, n); got != want {
		w.t.Errorf("final state = %s, want %s", got, want)
	}
}

// fanOut creates n notifiers with one device each, and notifies all of the devices.
func (w *world) fanOut(n int, payload string) entity.ID {
	var payloads []string
	for _, name := range tokens(n) {
		w.notifier(name, "fake")
		w.devices(name, name)
		payloads = append(payloads, fmt.Sprintf("%q:%q", name, payload))
	}
	return w.notify("{"+strings.Join(payloads, ",")+"}", "")
}

// stalledService returns a service that accepts messages only after resume is called.
func stalledService() (s *service, resume func()) {
	gate, resume := context.WithCancel(context.Background())
	return &service{respond: func(context.Context, provider.Message) provider.Result {
		<-gate.Done()
		return provider.Result{}
	}}, resume
}

func TestApplicationIsLimitedToItsShare(t *testing.T) {
	for name, c := range map[string]struct{ payload, most int }{
		"pools":  {1, 6},
		"claims": {50 << 10, 3},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				s, resume := stalledService()
				e := w.start(fake(s), func(cfg *Config) {
					cfg.Resources, cfg.MaxWait, cfg.IdleTimeout = fairshare.NewResources(2<<20, nil), cfg.Wait, 1000*time.Hour
				}).engine
				id := w.fanOut(12, strings.Repeat("x", c.payload))
				time.Sleep(5 * time.Second)
				if n := s.count(); n == 0 || n > c.most {
					t.Errorf("%d messages in flight, want 1 to %d", n, c.most)
				}
				sibling := newPool(e.queueFor(partition, app+1), 1)
				if !sibling.admit() {
					t.Error("no room is left for another application")
				}
				sibling.budget.Close()
				resume()
				w.awaitSent(id, 12)
				assertSentOnce(t, s, tokens(12))
				synctest.Wait()
				if got := e.cfg.Resources.Memory.Used() - e.pools.Load()*poolBytes; got != 0 {
					t.Errorf("%d bytes are still charged", got)
				}
			})
		})
	}
}

func TestOrganizationCannotExhaustResources(t *testing.T) {
	// Each function takes one more unit of a resource, and reports whether it was available.
	for name, take := range map[string]func(*pool) bool{
		"pools":  func(p *pool) bool { return p.engine.startPool(newPool(p.queue, 1)) },
		"memory": func(p *pool) bool { return p.charge(&item{}, &preparedNotification{bytes: 1 << 20}) },
		"Web Push sends": func(p *pool) bool {
			return p.charge(&item{route: &route{kind: provider.WebPush}}, &preparedNotification{})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				n := w.start(nil, nil)
				synctest.Wait()
				n.leads.Store(false) // Keep the pools from exiting before the clock advances.
				for i := range entity.AppID(1000) {
					for p := newPool(n.engine.queueFor(partition, app+i), 1); take(p); {
					}
				}
				if !take(newPool(n.engine.queueFor(partition, otherApp), 1)) {
					t.Error("nothing is left for another organization")
				}
			})
		})
	}
}

func TestStalledNotifierLeavesMemoryForOthers(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s, resume := stalledService()
		w.start(fake(s), func(c *Config) { c.Resources = fairshare.NewResources(1<<20, nil) })
		w.notifier("stalled", "fake")
		w.notifier("n", "noop")
		w.devices("stalled", tokens(100)...)
		w.devices("n", tokens(50)...)
		stalled := w.notify(`{"stalled":"x"}`, "")
		waittest.Until(t, "sending has started", func() bool { return s.count() > 0 })
		w.awaitSent(w.notify(`{"n":"x"}`, ""), 50)
		resume()
		w.awaitSent(stalled, 100)
		assertSentOnce(t, s, tokens(100))
	})
}

func TestBusyPoolYieldsAfterItsTurn(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: succeed, latency: 100 * time.Millisecond}
		w.start(fake(s), func(c *Config) {
			c.Resources, c.IdleTimeout, c.MaxWait = fairshare.NewResources(4*poolBytes, nil), time.Second, c.Wait
		})
		w.notifier("busy", "fake")
		w.notifier("n", "noop")
		w.devices("busy", tokens(2000)...)
		w.devices("n", "late")
		w.notify(`{"busy":"x"}`, "")
		waittest.Until(t, "sending has started", func() bool { return s.count() > 0 })
		w.awaitSent(w.notify(`{"n":"x"}`, ""), 1)
		if s.count() == 2000 {
			t.Error("the second notifier waited for the whole broadcast")
		}
	})
}

func TestOnlyNeededPartsOfNotificationAreKept(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		notifier := w.notifier("ab", "fake")
		id := w.notify(fmt.Sprintf(`{"ab":1,"AB":2,"aB":3,"%s":4}`, notifier.ID), `,"filters":{"a":1}`)
		v := w.view()
		defer v.Close()
		n, err := notificationByID(v, app, id)
		if err != nil {
			t.Fatal(err)
		}
		routes, err := routesOf(v, app, n, fake(&service{}))
		if err != nil || len(routes) != 1 {
			t.Fatalf("got %d routes and error %v, want 1 route", len(routes), err)
		}
		pass := claimPass{pool: newPool(&appQueue{engine: &Engine{host: &fakeNode{}}, app: app}, notifier.Seq), view: v, properties: notifier.JSON}
		pass.route = routes[0]
		got, err := pass.prepare(n.number)
		if err != nil || got.payload == nil || got.payloads != nil || got.filters != nil || got.pathQuery != nil {
			t.Errorf("prepare = %+v, %v; want only the translated payload", got, err)
		}
	})
}

func TestConcurrentReadsAreLimited(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		e := w.start(nil, nil).engine
		var reading atomic.Int64
		for _, c := range []struct {
			app  entity.AppID
			want int64
		}{{app, 2}, {app + 1, 2}, {otherApp, 3}} {
			l := e.queueFor(partition, c.app)
			for range 10 {
				e.done.Go(func() {
					_ = l.limitRead(e.running, func(context.Context) error {
						reading.Add(1)
						<-e.running.Done()
						return nil
					})
				})
			}
			if synctest.Wait(); reading.Load() != c.want {
				t.Errorf("%d reads after application %d started, want %d", reading.Load(), c.app, c.want)
			}
		}
	})
}

func TestExpiryWritesReceiptsInLimitedBatches(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		e := w.start(nil, nil).engine
		e.cfg.Resources.Memory.Overdraw(fairshare.Client{}, e.cfg.Resources.Memory.Size()) // Keep the deliveries unclaimed.
		w.notifier("n", "noop")
		w.devices("n", tokens(10)...)
		id := w.notify(fmt.Sprintf(`{"n":%q}`, strings.Repeat("x", maxBatchBytes/4)), fmt.Sprintf(`,"expire":%d`, time.Now().Add(5*time.Second).UnixMilli()))
		time.Sleep(2 * time.Second)
		s := stepper{Engine: e, task: Task{App: app, Partition: partition}, queue: e.queueFor(partition, app), state: progress{notification: id}}
		if err := s.read(); err != nil {
			t.Fatal(err)
		}
		s.state.number = s.notif.number
		v := w.view()
		defer v.Close()
		if got, err := s.abortVerdicts(v, true); err != nil || len(got) != 2 || s.state.cursor != got[1].Device {
			t.Errorf("got %d results, cursor %d and error %v; want 2 results", len(got), s.state.cursor, err)
		}
		if w.awaitFinished(id); len(w.receipts()) != 10 {
			t.Errorf("got %d receipts, want 10", len(w.receipts()))
		}
	})
}

func TestReceiptOmitsOversizedPayload(t *testing.T) {
	payload := provider.Marshal(strings.Repeat("<", maxReceiptPayload))
	if r := newReceipt(&storedNotification{}, entity.ID{}, nil, "", payload, &outcome{}, time.Now()); len(r.JSON) > itemBytes {
		t.Errorf("receipt has %d bytes", len(r.JSON))
	}
}

func TestNotifierNameIsLimited(t *testing.T) {
	e := Engine{cfg: Config{Providers: fake(&service{}), Verify: VerifyOff}}
	members := map[string]json.RawMessage{"provider": provider.Marshal("fake"), "name": provider.Marshal(strings.Repeat("n", notifier.MaxName+1))}
	if _, _, err := e.CheckNotifier(t.Context(), provider.Input{Members: members}); err == nil {
		t.Error("an oversized name was accepted")
	}
	if r, err := newRoute(&entity.Entity{JSON: provider.Marshal(members)}, e.cfg.Providers); err != nil || r.name != "" {
		t.Errorf("newRoute kept an oversized name or failed: %v", err)
	}
}

func TestTrimmedScansAreRediscovered(t *testing.T) {
	w := scanQueue{states: map[entity.Seq]*scanState{}}
	for number := range entity.Seq(2 * maxScanStates) {
		w.states[number] = &scanState{next: 50 + int64(number)}
	}
	w.enqueue(7)
	if w.trim(10); len(w.states) != 1 || w.nextDue() != 50 {
		t.Errorf("%d states, next due at %d; want 1, 50", len(w.states), w.nextDue())
	}
	if w.enqueueDue(50); !w.needsDiscovery {
		t.Error("discarded states were not scheduled for discovery")
	}
}

func TestRetriesOfManyNotificationsAreNotLost(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: func(_ context.Context, m provider.Message) provider.Result {
			if m.Attempt == 1 {
				return provider.Result{Outcome: provider.Retry, Code: "Busy", RetryAfter: 10 * time.Second}
			}
			return provider.Result{}
		}}
		w.notifier("n", "fake")
		w.devices("n", "t")
		ids := make([]entity.ID, maxScanStates+10)
		for i := range ids {
			ids[i] = w.notify(`{"n":"x"}`, "")
		}
		// The tasks must not poll, because that would also find the deliveries.
		w.start(fake(s), func(c *Config) { c.Wait, c.MaxWait = time.Hour, time.Hour })
		time.Sleep(15 * time.Second)
		for _, id := range ids {
			w.awaitSent(id, 1)
		}
		if s.count() != 2*len(ids) {
			t.Errorf("got %d attempts, want %d", s.count(), 2*len(ids))
		}
	})
}

func TestSendsAndPartialDeliveriesReturnTheirMemory(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		p := newPool(w.start(nil, nil).engine.queueFor(partition, app), 1)
		for parts, want := range slices.Backward([]int{0, partialBytes, partialBytes}) {
			it := &item{route: &route{kind: provider.WebPush}}
			if !p.charge(it, &preparedNotification{}) || p.budget.Used() < webSendBytes {
				t.Fatal("the request was not charged")
			}
			p.releaseSend(sendResult{item: it})
			p.setAccepted(it.deliveryKey, parts)
			p.releaseClaims([]deliveryKey{it.deliveryKey})
			if got := p.budget.Used(); got != want || p.bytes != 0 {
				t.Errorf("%d accepted parts: %d bytes are charged and %d claimed, want %d and 0", parts, got, p.bytes, want)
			}
		}
	})
}
