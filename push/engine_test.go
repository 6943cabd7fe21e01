package push

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// succeed is a send handler that accepts every message.
func succeed(context.Context, provider.Message) provider.Result { return provider.Result{} }

// fake returns a provider set that contains s under the name "fake".
func fake(s *service) provider.Set { return provider.Set{"fake": s} }

// assertSentOnce fails the test unless each token received exactly one message.
func assertSentOnce(t *testing.T, s *service, want []string) {
	t.Helper()
	got := s.sends()
	for _, token := range want {
		if got[token] != 1 {
			t.Errorf("token %s received %d messages", token, got[token])
		}
		delete(got, token)
	}
	if len(got) > 0 {
		t.Errorf("unexpected extra entries: %v", got)
	}
}

func TestEveryDeviceGetsANotificationOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		w.notifier("droid", "fake")
		w.devices("droid", tokens(1700)...)
		w.devices("other", "x1", "x2")
		id := w.notify(`{"droid":"hello"}`, "")
		if got, want := w.awaitFinished(id), `"FINISHED" {"sent":1700,"errors":0} 1700`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		assertSentOnce(t, s, tokens(1700))
		if s.max > 20 {
			t.Errorf("%d messages in flight", s.max)
		}
		if n := len(w.all(receipts.Collection)); n != 0 {
			t.Errorf("got %d receipts for successful deliveries", n)
		}
		for _, name := range []string{"started", "queued", "processingFinished", "finished", "expectedCount"} {
			if w.fields(id, name) == "-" {
				t.Errorf("no %s", name)
			}
		}
	})
}

func TestNotificationWithoutTargetsFinishesImmediately(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(nil, nil)
		w.notifier("n", "noop")
		for _, payloads := range []string{`{"n":"x"}`, `{}`, `{"n":null}`, `{"gone":"x"}`} {
			if got, want := w.awaitFinished(w.notify(payloads, "")), `"FINISHED" {"errors":0,"sent":0} 0`; got != want {
				t.Errorf("%s: final state = %s, want %s", payloads, got, want)
			}
		}
	})
}

// TestFirstPayloadWithATokenWins verifies that a device receives a single message, from the first
// notifier for which it has a token, whether the notifier is identified by name or UUID.
func TestFirstPayloadWithATokenWins(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a, b := &service{respond: succeed}, &service{respond: succeed}
		w.start(provider.Set{"a": a, "b": b}, nil)
		one, two := w.notifier("One", "a"), w.notifier("two", "b")
		w.create(devices, `{"two.notifier.id":"b1","ONE.notifier.id":"a1"}`)
		w.create(devices, `{"two.notifier.id":"b2","one.notifier.id":""}`)
		w.create(devices, fmt.Sprintf(`{"%s.notifier.id":"a3"}`, one.ID))
		w.create(devices, fmt.Sprintf(`{"one.notifier.id":"a4","%s.notifier.id":"never"}`, one.ID))
		w.create(devices, `{"one.notifier.id":null,"three.notifier.id":"c"}`)
		id := w.notify(fmt.Sprintf(`{"oNE":"x","%s":{"y":1}}`, two.ID), "")
		if got, want := w.awaitFinished(id), `"FINISHED" {"sent":4,"errors":0} 4`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		assertSentOnce(t, a, []string{"a1", "a3", "a4"})
		assertSentOnce(t, b, []string{"b2"})
	})
}

func TestReceiptsRecordOutcomes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(nil, nil)
		w.notifier("n", "noop")
		w.devices("n", "good", "fail:Odd")
		plain := w.notify(`{"n":"x"}`, "")
		if got, want := w.awaitFinished(plain), `"FINISHED" {"sent":1,"errors":1} 2`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if by := w.receipts(); len(by) != 1 || textOf(by["fail:Odd"][0], "errorCode") != "Odd" || by["fail:Odd"][0].GetFold("sent") != nil {
			t.Errorf("receipts: %s", by)
		}
		w.awaitFinished(w.notify(`{"n":"x"}`, `,"saveReceipts":false,"debug":true`))
		if n := len(w.all(receipts.Collection)); n != 1 {
			t.Errorf("%d receipts", n)
		}
		w.awaitFinished(w.notify(`{"n":{"k":1}}`, `,"debug":true`))
		by := w.receipts()
		if len(by["good"]) != 1 || by["good"][0].GetFold("sent") == nil || string(by["good"][0].GetFold("payload")) != `{"k":1}` || textOf(by["good"][0], "notifier") != "n" {
			t.Errorf("receipts: %s", by)
		}
		if len(by["fail:Odd"]) != 2 {
			t.Errorf("receipts: %s", by)
		}
	})
}

func TestScheduledNotificationStartsInTime(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", "a")
		due := time.Now().Add(time.Hour)
		id := w.notify(`{"n":"x"}`, fmt.Sprintf(`,"deliver":%d`, due.UnixMilli()))
		waittest.Pass(time.Hour - time.Second)
		if got := w.fields(id, "state", "started"); got != `"SCHEDULED" -` || s.count() != 0 {
			t.Errorf("before the delivery time: got %s with %d sent, want SCHEDULED with 0", got, s.count())
		}
		w.awaitFinished(id)
		if late := time.Since(due); late > time.Second || late < 0 {
			t.Errorf("finished %s after the delivery time, want within 1s", late)
		}
		assertSentOnce(t, s, []string{"a"})
	})
}

func TestScheduledNotificationCanBeCanceledOrExpires(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", "a")
		later := fmt.Sprintf(`,"deliver":%d`, time.Now().Add(time.Hour).UnixMilli())
		id := w.notify(`{"n":"x"}`, later)
		w.change(notifications, id, `{"canceled":true,"state":"CANCELED"}`)
		if got, want := w.awaitFinished(id), `"CANCELED" {"errors":0,"sent":0} 0`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		waits := w.notify(`{"n":"x"}`, later+fmt.Sprintf(`,"expire":%d`, time.Now().Add(time.Minute).UnixMilli()))
		waittest.Pass(time.Hour)
		for _, id := range []entity.ID{waits, w.notify(`{"n":"x"}`, `,"expire":5`)} {
			waittest.Until(t, "its task is done", func() bool { return !w.hasTask(id) })
			if got, want := w.fields(id, "state", "statistics"), `"EXPIRED" {"errors":0,"sent":0}`; got != want {
				t.Errorf("final state = %s, want %s", got, want)
			}
		}
		if s.count() != 0 {
			t.Errorf("%d messages sent", s.count())
		}
	})
}

// TestCancelStopsASlowBroadcast verifies that after cancellation, in-flight messages are counted
// normally and the remaining deliveries are dropped without errors or receipts.
func TestCancelStopsASlowBroadcast(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{latency: time.Second, respond: func(ctx context.Context, _ provider.Message) provider.Result {
			return provider.Result{}
		}}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(2000)...)
		id := w.notify(`{"n":"x"}`, "")
		waittest.Pass(5500 * time.Millisecond)
		before := s.count()
		w.change(notifications, id, `{"canceled":true,"state":"CANCELED"}`)
		got := w.awaitFinished(id)
		if s.count() != before {
			t.Errorf("%d messages sent after it was canceled", s.count()-before)
		}
		if want := fmt.Sprintf(`"CANCELED" {"sent":%d,"errors":0} 2000`, before); got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if n := len(w.all(receipts.Collection)); n != 0 {
			t.Errorf("%d receipts", n)
		}
	})
}

// TestOpenDeliveriesExpire verifies that unsent deliveries fail with error code 0 when the
// notification expires.
func TestOpenDeliveriesExpire(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{latency: time.Second, respond: func(ctx context.Context, m provider.Message) provider.Result {
			return provider.Result{}
		}}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(100)...)
		id := w.notify(`{"n":"x"}`, fmt.Sprintf(`,"expire":%d`, time.Now().Add(2500*time.Millisecond).UnixMilli()))
		got := w.awaitFinished(id)
		if want := fmt.Sprintf(`"FINISHED" {"sent":%d,"errors":%d} 100`, s.count(), 100-s.count()); got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if s.count() > 60 || s.count() < 40 {
			t.Errorf("%d messages sent", s.count())
		}
		all := w.all(receipts.Collection)
		if len(all) != 100-s.count() {
			t.Errorf("%d receipts", len(all))
		}
		o, _ := jsontext.ParseFields(all[0].JSON)
		if string(o.GetFold("errorCode")) != "0" || textOf(o, "deviceId") == "" || textOf(o, "notifierId") == "" {
			t.Errorf("receipt %s", all[0].JSON)
		}
	})
}

// TestTransientFailuresAreRetried verifies that retries use exponential backoff and that the
// statistics count each delivery once.
func TestTransientFailuresAreRetried(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(nil, nil)
		w.notifier("n", "noop")
		w.devices("n", "a", "retry:1", "retry:10", "retry:99")
		start := time.Now()
		id := w.notify(`{"n":"x"}`, `,"debug":true`)
		time.Sleep(retryLifetime - 2*time.Minute)
		if got, want := w.awaitFinished(id), `"FINISHED" {"sent":3,"errors":1} 4`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		by := w.receipts()
		for token, attempts := range map[string]string{"a": "1", "retry:1": "2", "retry:10": "11"} {
			if len(by[token]) != 1 || string(by[token][0].GetFold("attempts")) != attempts {
				t.Errorf("%s: %s", token, by[token])
			}
		}
		if took := time.Since(start); took < retryLifetime-time.Minute || took > retryLifetime+time.Minute {
			t.Errorf("the last delivery failed after %s of simulated time", took)
		}
		if sent, retries, failed := w.nodes[0].engine.Counts("retry"); sent != 3 || retries < 1+10+15 || failed != 1 {
			t.Errorf("%d sent, %d retries, %d failed", sent, retries, failed)
		}
	})
}

// TestRejectedCredentialsPauseNotifier verifies that rejected credentials pause the notifier, and
// that the notification fails after three pauses.
func TestRejectedCredentialsPauseNotifier(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: func(context.Context, provider.Message) provider.Result {
			return provider.Block("InvalidProviderToken", "who are you")
		}}
		w.start(fake(s), nil)
		n := w.notifier("n", "fake")
		w.devices("n", tokens(300)...)
		start := time.Now()
		id := w.notify(`{"n":"x"}`, "")
		if got, want := w.awaitFinished(id), `"FAILED" {"sent":0,"errors":300} 300`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if took := time.Since(start); took < 3*time.Minute || took > 4*time.Minute {
			t.Errorf("notification failed after %s", took)
		}
		if s.count() > 20+3 {
			t.Errorf("%d messages sent", s.count())
		}
		if got, want := w.fields(id, "errorMessage"), `"no delivery was possible; last error: notifier n, InvalidProviderToken: who are you"`; got != want {
			t.Errorf("error message %s, want %s", got, want)
		}
		if got := len(w.all(receipts.Collection)); got != 300 {
			t.Errorf("%d receipts", got)
		}
		// While the credentials remain invalid, a new notification fails immediately. Once they are
		// replaced, sending succeeds.
		start = time.Now()
		if got, want := w.awaitFinished(w.notify(`{"n":"x"}`, "")), `"FAILED" {"sent":0,"errors":300} 300`; got != want || time.Since(start) > time.Second {
			t.Errorf("final state = %s after %s, want %s within 1s", got, time.Since(start), want)
		}
		s.mu.Lock()
		s.respond = succeed
		s.mu.Unlock()
		w.change(notifierRules, n.ID, `{"x":1}`)
		if got, want := w.awaitFinished(w.notify(`{"n":"x"}`, "")), `"FINISHED" {"sent":300,"errors":0} 300`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if s.opened != 2 || s.closed != 1 {
			t.Errorf("%d senders opened, %d closed", s.opened, s.closed)
		}
	})
}

// TestSendingResumesAfterPause verifies that if the credentials work after a pause, all messages
// are sent and no errors are counted.
func TestSendingResumesAfterPause(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		start := time.Now()
		s := &service{respond: func(context.Context, provider.Message) provider.Result {
			if time.Since(start) < 90*time.Second {
				return provider.Block("x", "y")
			}
			return provider.Result{}
		}}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(300)...)
		if got, want := w.awaitFinished(w.notify(`{"n":"x"}`, "")), `"FINISHED" {"sent":300,"errors":0} 300`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
	})
}

// TestNotifierChangeCancelsPause verifies that waiting deliveries are sent when a paused notifier
// is updated, and fail when it is deleted.
func TestNotifierChangeCancelsPause(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var good atomic.Bool
		s := &service{respond: func(context.Context, provider.Message) provider.Result {
			if good.Load() {
				return provider.Result{}
			}
			return provider.Block("x", "y")
		}}
		w.start(fake(s), func(c *Config) { c.BreakerPause = 24 * time.Hour })
		n, deleted := w.notifier("n", "fake"), w.notifier("gone", "fake")
		w.devices("n", tokens(300)...)
		w.devices("gone", tokens(300)...)
		id, lost := w.notify(`{"n":"x"}`, ""), w.notify(`{"gone":"x"}`, "")
		waittest.Until(t, "both notifiers are rejected", func() bool { return s.count() == 40 })
		waittest.Pass(time.Minute)
		good.Store(true)
		start := time.Now()
		w.change(notifierRules, n.ID, `{"note":"new"}`)
		w.do(command.DeleteEntity{Collection: notifiers, Target: command.Target{ID: deleted.ID}})
		if got, want := w.awaitFinished(id), `"FINISHED" {"sent":300,"errors":0} 300`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if got, want := w.awaitFinished(lost), `"FAILED" {"sent":0,"errors":300} 300`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if took := time.Since(start); took > time.Minute {
			t.Errorf("notifications took %s, want at most 1m", took)
		}
	})
}

// TestDeletedNotifierFailsItsDeliveries verifies that deleting a notifier fails its deliveries,
// including those awaiting a retry.
func TestDeletedNotifierFailsItsDeliveries(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: func(context.Context, provider.Message) provider.Result {
			r := provider.Transient(provider.TokenLevel, "later", "")
			r.RetryAfter = 30 * time.Minute
			return r
		}}
		w.start(fake(s), nil)
		n := w.notifier("n", "fake")
		w.devices("n", tokens(50)...)
		id := w.notify(`{"n":"x"}`, "")
		waittest.Until(t, "all are tried", func() bool { return s.count() == 50 })
		w.do(command.DeleteEntity{Collection: notifiers, Target: command.Target{ID: n.ID}})
		if got, want := w.awaitFinished(id), `"FAILED" {"sent":0,"errors":50} 50`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		for _, e := range w.all(receipts.Collection) {
			if o, _ := jsontext.ParseFields(e.JSON); textOf(o, "errorCode") != codeNotifierDeleted {
				t.Errorf("receipt %s", e.JSON)
			}
		}
	})
}

// TestDeletedDevicesAreCounted verifies that deliveries to deleted devices are included in the
// statistics.
func TestDeletedDevicesAreCounted(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		first := true
		var list []entity.Entity
		s := &service{}
		s.respond = func(context.Context, provider.Message) provider.Result {
			s.mu.Lock()
			defer s.mu.Unlock()
			if first {
				first = false
				for _, d := range list[300:] {
					w.do(command.DeleteEntity{Collection: devices.Collection, Target: command.Target{ID: d.ID}})
				}
			}
			return provider.Result{}
		}
		w.notifier("n", "fake")
		list = w.devices("n", tokens(400)...)
		w.start(fake(s), func(c *Config) { c.InFlight.Other = 1 })
		got := w.awaitFinished(w.notify(`{"n":"x"}`, ""))
		if want := `"FINISHED" {"sent":300,"errors":100} 400`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
	})
}

func TestDeletedNotificationLeavesNothing(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{latency: time.Second, respond: func(context.Context, provider.Message) provider.Result {
			return provider.Fail("bad", "")
		}}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(700)...)
		other := w.notify(`{"n":"x"}`, "")
		w.awaitFinished(other)
		id := w.notify(`{"n":"x"}`, "")
		waittest.Pass(10500 * time.Millisecond)
		w.do(command.DeleteEntity{Collection: notifications.Collection, Target: command.Target{ID: id}})
		waittest.Until(t, "its task is done", func() bool { return !w.hasTask(id) })
		for _, e := range w.all(receipts.Collection) {
			if o, _ := jsontext.ParseFields(e.JSON); textOf(o, "notificationUUID") != other.String() {
				t.Fatalf("a receipt is left: %s", e.JSON)
			}
		}
		if n := len(w.all(receipts.Collection)); n != 700 {
			t.Errorf("other notification has %d receipts, want 700", n)
		}
		v := w.view()
		defer v.Close()
		if list, err := waitingNotifiers(v, app); len(list) > 0 || err != nil {
			t.Errorf("open deliveries are left: %v, %v", list, err)
		}
	})
}

func TestRestartedNotificationIsSentAgain(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(10)...)
		id := w.notify(`{"n":"x"}`, "")
		w.awaitFinished(id)
		w.do(command.Together{
			First: command.UpdateEntity{Rules: notifications, Target: command.Target{ID: id}, Patch: []byte(`{"finished":null,"started":null,"queued":null,"processingFinished":null,"statistics":null,"deliver":null,"state":"CREATED"}`)},
			Then:  []command.Op{w.task(id, 0)},
		})
		if got, want := w.awaitFinished(id), `"FINISHED" {"sent":10,"errors":0} 10`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if s.count() != 20 {
			t.Errorf("%d messages sent", s.count())
		}
	})
}

func TestTargetThatCannotBeResolvedFails(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(nil, nil)
		w.notifier("n", "noop")
		w.devices("n", "a")
		for target, why := range map[string]string{
			`{"broken":1}`: "no such grammar",
			// If the target cannot be resolved because of corrupt data, the notification fails with
			// a generic message.
			`{"corrupt":1}`: "internal server error",
			`{"odd":1}`:     "internal server error",
		} {
			id := w.notifyTo(target, `{"n":"x"}`, "")
			w.awaitFinished(id)
			if got, want := w.fields(id, "state", "errorMessage", "processingFinished"), `"FAILED" "the target cannot be resolved: `+why+`" -1`; got != want {
				t.Errorf("%s: final state = %s, want %s", target, got, want)
			}
		}
	})
}

// TestUnresponsiveServiceAffectsOnlyItsNotifier verifies that a hanging push service does not block
// other notifiers, and that a broadcast does not delay a single send.
func TestUnresponsiveServiceAffectsOnlyItsNotifier(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		hangs := &service{respond: func(ctx context.Context, _ provider.Message) provider.Result {
			<-ctx.Done()
			return provider.NetResult(ctx, ctx.Err())
		}}
		s := &service{latency: 50 * time.Millisecond, respond: func(context.Context, provider.Message) provider.Result {
			return provider.Result{}
		}}
		w.start(provider.Set{"hangs": hangs, "fake": s}, func(c *Config) { c.NodeInFlight = 60 })
		w.notifier("h", "hangs")
		w.notifier("n", "fake")
		w.devices("h", tokens(500)...)
		stuck := w.notify(`{"h":"x"}`, "")
		waittest.Until(t, "it hangs", func() bool { return hangs.count() >= 20 })
		w.devices("n", tokens(3000)...)
		broadcast := w.notify(`{"n":"x"}`, "")
		waittest.Until(t, "the broadcast is in progress", func() bool { return s.count() > 100 })
		start := time.Now()
		w.awaitFinished(broadcast)
		// The application gets 30 in-flight messages that its notifiers share, and the
		// unresponsive notifier uses 18 of them. The working notifier can use the other 12, plus 2
		// that are reserved for it, so it sends 14 messages at a time.
		if took := time.Since(start); took > 3000/14*50*time.Millisecond+5*time.Second {
			t.Errorf("the broadcast took %s", took)
		}
		if w.fields(stuck, "state") != `"STARTED"` {
			t.Errorf("state of the stalled notification = %s, want STARTED", w.fields(stuck, "state"))
		}
	})
}

// TestNotificationsAreScheduledFairly verifies that a new notification does not wait for an earlier
// broadcast to finish.
func TestNotificationsAreScheduledFairly(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{latency: 100 * time.Millisecond, respond: func(context.Context, provider.Message) provider.Result {
			return provider.Result{}
		}}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(testscale.Pick(2000, 5000))...)
		broadcast := w.notify(`{"n":"x"}`, "")
		waittest.Until(t, "the broadcast is in progress", func() bool { return s.count() > 200 })
		w.create(devices, `{"n.notifier.id":"late","tag":1}`)
		start := time.Now()
		late := w.notifyTo(`{"having":"tag"}`, `{"n":"x"}`, "")
		if got, want := w.awaitFinished(late), `"FINISHED" {"sent":1,"errors":0} 1`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if took := time.Since(start); took > 3*time.Second {
			t.Errorf("later notification took %s, want at most 3s", took)
		}
		if w.fields(broadcast, "finished") != "-" {
			t.Error("broadcast finished before the later notification")
		}
		w.awaitFinished(broadcast)
	})
}

// TestInvalidTokenIsRemovedFromAllDevices verifies that an invalid token is removed from every
// device, except a device updated after the token became invalid.
func TestInvalidTokenIsRemovedFromAllDevices(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var since time.Time
		s := &service{respond: func(_ context.Context, m provider.Message) provider.Result {
			if m.Token == "dead" {
				return provider.FailInvalidToken("Unregistered", "410", since)
			}
			return provider.Result{}
		}}
		w.start(fake(s), nil)
		n := w.notifier("n", "fake")
		first := w.devices("n", "dead", "dead", "alive")
		byID := w.create(devices, fmt.Sprintf(`{"k":1,"%s.notifier.id":"dead"}`, n.ID))
		other := w.devices("m", "dead")
		waittest.Pass(time.Minute)
		since = time.Now()
		waittest.Pass(time.Minute)
		w.change(devices, first[1].ID, `{"n.notifier.id":"dead"}`)
		if got, want := w.awaitFinished(w.notify(`{"n":"x"}`, "")), `"FINISHED" {"sent":1,"errors":1} 2`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		left := map[entity.ID]string{}
		for _, e := range w.all(devices.Collection) {
			left[e.ID] = string(e.JSON)
		}
		want := map[entity.ID]string{
			first[0].ID: `{}`, first[1].ID: `{"n.notifier.id":"dead"}`, first[2].ID: `{"n.notifier.id":"alive"}`,
			byID.ID: `{"k":1}`, other[0].ID: `{"m.notifier.id":"dead"}`,
		}
		if !maps.Equal(left, want) {
			t.Errorf("left: %v, want %v", left, want)
		}
	})
}

// TestInvalidTokenUsesRegistrationTime verifies that token removal depends on the registration
// time, not on unrelated changes to the device.
func TestInvalidTokenUsesRegistrationTime(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		since := time.Now().Add(time.Minute)
		s := &service{respond: func(context.Context, provider.Message) provider.Result {
			return provider.FailInvalidToken("Unregistered", "410", since)
		}}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		with := func(registered time.Time) entity.ID {
			return w.create(devices, fmt.Sprintf(`{"n.notifier.id":"dead","n.notifier.registration":{"at":%d}}`, registered.UnixMilli())).ID
		}
		before, after := with(since.Add(-time.Second)), with(since.Add(time.Second))
		waittest.Pass(time.Hour)
		w.change(devices, before, `{"place":"elsewhere"}`)
		w.change(devices, after, `{"place":"elsewhere"}`)
		w.awaitFinished(w.notify(`{"n":"x"}`, ""))
		if o, _, _ := w.entity(devices.Collection, before); len(o) != 1 || textOf(o, "place") != "elsewhere" {
			t.Errorf("device registered before the invalidation: %s", o)
		}
		if o, _, _ := w.entity(devices.Collection, after); textOf(o, "n.notifier.id") != "dead" {
			t.Errorf("device registered after the invalidation: %s", o)
		}
	})
}

func TestNewTokenReplacesOldToken(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.start(nil, nil)
		w.notifier("n", "noop")
		list := w.devices("n", "move:new")
		if got, want := w.awaitFinished(w.notify(`{"n":"x"}`, "")), `"FINISHED" {"sent":1,"errors":0} 1`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		if o, _, _ := w.entity(devices.Collection, list[0].ID); textOf(o, "n.notifier.id") != "new" || o.GetFold("n.notifier.registration") == nil {
			t.Errorf("device %v", o)
		}
	})
}

// TestNewLeaderResumesBroadcast changes the leader several times during a broadcast. It verifies
// that no device is missed and that only in-flight messages are duplicated.
func TestNewLeaderResumesBroadcast(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{latency: 100 * time.Millisecond, respond: func(context.Context, provider.Message) provider.Result {
			return provider.Result{}
		}}
		n := w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(2000)...)
		id := w.notify(`{"n":"x"}`, "")
		const changes = 4
		for i := range changes {
			waittest.Until(t, "some are sent", func() bool { return s.count() >= 300*(i+1) })
			n.leads.Store(false)
			next := w.start(fake(s), nil)
			if i%2 == 0 {
				n.stop()
			}
			n = next
		}
		if got, want := w.awaitFinished(id), `"FINISHED" {"sent":2000,"errors":0} 2000`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		duplicates := 0
		for token, times := range s.sends() {
			duplicates += times - 1
			if times > 1+changes {
				t.Errorf("token %s received %d messages", token, times)
			}
		}
		if len(s.sends()) != 2000 {
			t.Errorf("%d devices were reached", len(s.sends()))
		}
		// Each leader change can duplicate the 20 messages in flight, and up to 20 more whose
		// outcomes were not yet written.
		if duplicates > changes*2*20 {
			t.Errorf("%d were sent twice", duplicates)
		}
		ids := map[string]entity.ID{}
		for _, m := range s.messages {
			if before, succeed := ids[m.Token]; succeed && before != m.ID {
				t.Errorf("resent message has a different ID")
			}
			ids[m.Token] = m.ID
		}
	})
}

// TestLostResponsesDoNotDuplicateOutcomes verifies that an outcome is recorded once even if the
// response to its write is lost.
func TestLostResponsesDoNotDuplicateOutcomes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(1000)...)
		n := 0
		w.mu.Lock()
		w.dropResponse = func(cmd command.Command) bool {
			n++
			return cmd.Kind() == command.KindRecordDeliveryResults && n%3 == 0 || cmd.Kind() == command.KindStepTask && n%4 == 0
		}
		w.mu.Unlock()
		if got, want := w.awaitFinished(w.notify(`{"n":"x"}`, "")), `"FINISHED" {"sent":1000,"errors":0} 1000`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		assertSentOnce(t, s, tokens(1000))
		w.mu.Lock()
		w.dropResponse = nil
		w.mu.Unlock()
	})
}

func TestFullDiskDoesNotRepeatMessages(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.diskFull = true
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(3)...)
		notification := w.notify(`{"n":"x"}`, "")
		waittest.Pass(10 * time.Minute)
		w.mu.Lock()
		w.diskFull = false
		w.mu.Unlock()
		if got, want := w.awaitFinished(notification), `"FINISHED" {"sent":3,"errors":0} 3`; got != want {
			t.Errorf("final state = %s, want %s", got, want)
		}
		assertSentOnce(t, s, tokens(3))
	})
}

// TestConcurrentNotifications verifies that many concurrent notifications all finish with the
// correct results.
func TestConcurrentNotifications(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		w.notifier("n", "fake")
		w.devices("n", tokens(3)...)
		var ids []entity.ID
		count := testscale.Pick(60, 300)
		for range count {
			ids = append(ids, w.notify(`{"n":"x"}`, ""))
		}
		for _, id := range ids {
			if got, want := w.awaitFinished(id), `"FINISHED" {"sent":3,"errors":0} 3`; got != want {
				t.Errorf("final state = %s, want %s", got, want)
			}
		}
		if got := slices.Collect(maps.Values(s.sends())); !slices.Equal(got, []int{count, count, count}) {
			t.Errorf("sends %v", got)
		}
	})
}

func TestNotificationBeyondQuotaFailsAndIsCleared(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var pages, clears atomic.Int32
		w.rejectEffect = func(op command.Op) error {
			switch op.(type) {
			case command.ClearDeliveries:
				clears.Add(1)
			case command.QueueDeliveries:
				if pages.Add(1) > 1 {
					return fault.New(fault.QuotaExceeded, "no space")
				}
			}
			return nil
		}
		w.start(nil, func(c *Config) { c.PageSize = 2 })
		w.notifier("n", "noop")
		w.devices("n", tokens(5)...)
		got := w.awaitFinished(w.notify(`{"n":"x"}`, ""))
		if want := `"FAILED" {"sent":2,"errors":0} 2`; got != want || clears.Load() != 1 {
			t.Errorf("got %s and %d clears, want %s and 1", got, clears.Load(), want)
		}
	})
}

func TestNotificationPostponedWhileStartingWaits(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.notifier("droid", "fake")
		w.devices("droid", "t0")
		id := w.notify(`{"droid":"hello"}`, "")
		w.dropResponse = func(cmd command.Command) bool {
			if _, starts := cmd.Op.(command.ReviseEntity); starts {
				w.dropResponse = nil
				patch := fmt.Appendf(nil, `{"deliver":%d}`, time.Now().Add(3*time.Second).UnixMilli())
				w.Apply(partition, command.Command{App: app, Op: command.UpdateEntity{Rules: notifications, Target: command.Target{ID: id}, Patch: patch}})
			}
			return false
		}
		s := &service{respond: succeed}
		w.start(fake(s), nil)
		<-time.After(2 * time.Second)
		assertSentOnce(t, s, nil)
		w.awaitFinished(id)
		assertSentOnce(t, s, tokens(1))
	})
}
