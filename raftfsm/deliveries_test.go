package raftfsm

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

var (
	notificationRules = command.Rules{Collection: "notifications", Type: "notification"}
	receiptRules      = command.Rules{Collection: "receipts", Type: "receipt"}
)

// pushFixture is a fixture with one notification, which has sequence number 1 and ID idOf(1).
type pushFixture struct {
	*fixture
	now int64
}

func newPushFixture(t testing.TB) *pushFixture {
	f := &pushFixture{fixture: newFixture(t, 1, 0), now: 1000}
	f.do("", command.CreateEntities{Rules: notificationRules, Items: []command.NewEntity{{ID: idOf(1), Created: 1000, Modified: 1000, JSON: []byte(`{"state":"STARTED"}`)}}})
	return f
}

// do applies an operation and fails the test unless the outcome has the given error code. An empty
// code means success.
func (f *pushFixture) do(want fault.Code, op command.Op) command.Outcome {
	f.t.Helper()
	f.now++
	out := f.apply(command.Command{Time: f.now, App: entity.FirstApp, Op: op})[0]
	switch {
	case out.Fault == nil && want != "", out.Fault != nil && out.Fault.Code != want:
		f.t.Fatalf("%T: %v, want %q", op, out.Fault, want)
	}
	return out
}

func (f *pushFixture) queue(items ...command.NewDelivery) {
	f.t.Helper()
	f.do("", command.QueueDeliveries{Rules: notificationRules, Notification: idOf(1), Number: 1, Items: items})
}

func (f *pushFixture) recordResults(results ...command.DeliveryResult) int {
	f.t.Helper()
	return f.do("", command.RecordDeliveryResults{Rules: notificationRules, Notification: idOf(1), Number: 1, Receipts: receiptRules, Results: results}).Handled
}

func (f *pushFixture) view() *storage.View {
	v := f.state.View(1)
	f.t.Cleanup(func() {
		if err := v.Close(); err != nil {
			f.t.Error(err)
		}
	})
	return v
}

// notificationStats returns the JSON of the notification entity and its stored delivery statistics.
func (f *pushFixture) notificationStats() (string, entity.Deliveries) {
	f.t.Helper()
	v := f.view()
	c, _, err := storage.ReadCollectionID(v, entity.FirstApp, "notifications")
	if err != nil {
		f.t.Fatal(err)
	}
	e, _, err := storage.ReadEntityByID(v, entity.FirstApp, c, idOf(1))
	if err != nil {
		f.t.Fatal(err)
	}
	d, _, err := tables.DeliveryStats.In(entity.FirstApp).Get(v, 1)
	if err != nil {
		f.t.Fatal(err)
	}
	return string(e.JSON), d
}

// due lists a notifier's open deliveries that are due at the given time. Each is formatted as the
// device number, "@" and the due time.
func (f *pushFixture) due(notifier entity.Seq, now int64) (list []string) {
	f.t.Helper()
	err := storage.DueDeliveries(f.view(), entity.FirstApp, notifier, 1, now, func(d keys.Due) (bool, error) {
		list = append(list, fmt.Sprintf("%d@%d", d.Device, d.At))
		return true, nil
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return list
}

func TestADeviceIsDeliveredToOnce(t *testing.T) {
	f := newPushFixture(t)
	f.queue(command.NewDelivery{Device: 7, Notifier: 1}, command.NewDelivery{Device: 8, Notifier: 2}, command.NewDelivery{Device: 7, Notifier: 2})
	f.queue(command.NewDelivery{Device: 8, Notifier: 1}, command.NewDelivery{Device: 9, Notifier: 1})
	json, d := f.notificationStats()
	if want := (entity.Deliveries{Open: 3}); d != want {
		t.Errorf("statistics = %+v, want %+v", d, want)
	}
	if want := `{"state":"STARTED","deviceProcessedCount":3,"expectedCount":3,"statistics":{"sent":0,"errors":0}}`; json != want {
		t.Errorf("entity %s, want %s", json, want)
	}
	if diff := cmp.Diff([]string{"7@1002", "9@1003"}, f.due(1, 5000)); diff != "" {
		t.Error(diff)
	}
	f.mustVerify()
}

func TestDeliveryResultCountsOnce(t *testing.T) {
	f := newPushFixture(t)
	f.queue(command.NewDelivery{Device: 7, Notifier: 1}, command.NewDelivery{Device: 8, Notifier: 1})
	receipt := func(n int) *command.NewEntity {
		return &command.NewEntity{ID: idOf(n), Created: 1, Modified: 1, JSON: []byte(`{"errorCode":"x"}`)}
	}
	again := command.DeliveryResult{Device: 7, State: entity.DeliveryOpen, Due: 9000}
	failed := command.DeliveryResult{Device: 8, State: entity.DeliveryFailed, Receipt: receipt(20)}
	for i, want := range []int{2, 0} { // Record the same results twice. The second attempt must have no effect.
		if got := f.recordResults(again, failed); got != want {
			t.Errorf("round %d: %d verdicts counted, want %d", i, got, want)
		}
	}
	if got := f.due(1, 8999); got != nil {
		t.Errorf("deliveries are due too early: %v", got)
	}
	if got := f.recordResults(command.DeliveryResult{Device: 7, Attempts: 1, State: entity.DeliverySent, Receipt: receipt(21)}); got != 1 {
		t.Errorf("%d verdicts counted", got)
	}
	if got := f.recordResults(command.DeliveryResult{Device: 7, Attempts: 1, State: entity.DeliveryFailed, Receipt: receipt(22)},
		command.DeliveryResult{Device: 99, State: entity.DeliverySent}); got != 0 {
		t.Errorf("%d results for finished or unknown deliveries were counted", got)
	}
	json, d := f.notificationStats()
	if want := (entity.Deliveries{Sent: 1, Failed: 1}); d != want {
		t.Errorf("statistics = %+v, want %+v", d, want)
	}
	if want := `{"state":"STARTED","deviceProcessedCount":2,"expectedCount":2,"statistics":{"sent":1,"errors":1}}`; json != want {
		t.Errorf("entity %s, want %s", json, want)
	}
	v := f.view()
	c, ok, err := storage.ReadCollection(v, entity.FirstApp, "receipts")
	if err != nil || !ok || c.Count != 2 {
		t.Errorf("%d receipts, want 2 (%v)", c.Count, err)
	}
	f.mustVerify()
}

// TestRejectedDeliveryCountsAsError verifies that a rejected delivery is tracked separately and
// included in the error count.
func TestRejectedDeliveryCountsAsError(t *testing.T) {
	f := newPushFixture(t)
	f.queue(command.NewDelivery{Device: 7, Notifier: 1}, command.NewDelivery{Device: 8, Notifier: 1})
	f.recordResults(command.DeliveryResult{Device: 7, State: entity.DeliveryRejected}, command.DeliveryResult{Device: 8, State: entity.DeliveryFailed})
	json, d := f.notificationStats()
	if want := (entity.Deliveries{Failed: 1, Rejected: 1}); d != want {
		t.Errorf("statistics = %+v, want %+v", d, want)
	}
	if want := `{"state":"STARTED","deviceProcessedCount":2,"expectedCount":2,"statistics":{"sent":0,"errors":2}}`; json != want {
		t.Errorf("entity %s, want %s", json, want)
	}
	f.mustVerify()
}

func TestDueDeliveriesAfterPosition(t *testing.T) {
	f := newPushFixture(t)
	f.queue(command.NewDelivery{Device: 7, Notifier: 1}, command.NewDelivery{Device: 9, Notifier: 1})
	f.queue(command.NewDelivery{Device: 8, Notifier: 1})
	for after, want := range map[entity.Seq]string{0: "[7 9 8]", 7: "[9 8]", 8: "[9 8]", 9: "[8]"} {
		var got []entity.Seq
		err := storage.DueDeliveriesAfter(f.view(), entity.FirstApp, keys.Due{Notifier: 1, Notification: 1, At: 1002, Device: after}, 5000, func(d keys.Due) (bool, error) {
			got = append(got, d.Device)
			return true, nil
		})
		if err != nil || fmt.Sprint(got) != want {
			t.Errorf("after %d: %v, %v, want %s", after, got, err, want)
		}
	}
	none := keys.Due{Notifier: 1, Notification: 1, At: 9000, Device: 1}
	err := storage.DueDeliveriesAfter(f.view(), entity.FirstApp, none, 5000, func(keys.Due) (bool, error) { t.Error("unexpected due delivery"); return true, nil })
	if err != nil {
		t.Error(err)
	}
}

func TestDeliveriesAreClearedOnceNoneIsOpen(t *testing.T) {
	f := newPushFixture(t)
	f.queue(command.NewDelivery{Device: 7, Notifier: 1})
	f.do(fault.Conflict, command.ClearDeliveries{Number: 1})
	f.recordResults(command.DeliveryResult{Device: 7, State: entity.DeliveryDropped})
	f.do("", command.ClearDeliveries{Number: 1})
	if _, d := f.notificationStats(); d != (entity.Deliveries{}) {
		t.Errorf("left: %+v", d)
	}
	f.queue(command.NewDelivery{Device: 7, Notifier: 1})
	if _, d := f.notificationStats(); d.Open != 1 {
		t.Errorf("statistics = %+v, want one open delivery", d)
	}
	f.mustVerify()
}

func TestDeliveriesOutliveTheirNotification(t *testing.T) {
	f := newPushFixture(t)
	f.queue(command.NewDelivery{Device: 7, Notifier: 1})
	f.do("", command.DeleteEntity{Collection: "notifications", Target: command.Target{ID: idOf(1)}})
	if got := f.recordResults(command.DeliveryResult{Device: 7, State: entity.DeliveryDropped}); got != 1 {
		t.Errorf("%d verdicts counted", got)
	}
	f.do("", command.ClearDeliveries{Number: 1})
	f.mustVerify()
}

func TestAnEntityIsRevisedAtItsRevisionOnly(t *testing.T) {
	f := newPushFixture(t)
	revise := func(rev entity.Seq) command.Op {
		return command.ReviseEntity{Rules: notificationRules, ID: idOf(1), Rev: rev, Patch: []byte(`{"canceled":true}`)}
	}
	f.do(fault.Conflict, revise(7))
	out := f.do("", revise(1))
	f.do(fault.Conflict, revise(1))
	f.do("", revise(out.Entities[0].Rev))
	f.do(fault.ServiceResourceNotFound, command.ReviseEntity{Rules: notificationRules, ID: idOf(2)})
}

func TestTaskIsRescheduled(t *testing.T) {
	f := newPushFixture(t)
	f.do(fault.EntityNotFound, command.ScheduleTask{ID: idOf(5), NotBefore: 1})
	f.do("", command.PutTask{Task: command.NewTask{ID: idOf(5), Kind: "push", Priority: entity.Normal, NotBefore: 90_000}})
	f.do("", command.Together{First: command.ReviseEntity{Rules: notificationRules, ID: idOf(1), Rev: 1, Patch: []byte(`{"deliver":1}`)},
		Then: []command.Op{command.ScheduleTask{ID: idOf(5), NotBefore: 70}}})
	task, ok, err := tables.Tasks.Get(f.view(), idOf(5))
	if err != nil || !ok || task.NotBefore != 70 || task.Revision != 1 {
		t.Errorf("task %+v, %v", task, err)
	}
	f.mustVerify()
}

// TestWaitingNotifications compares the set of (notifier, notification) pairs that have open
// deliveries with a reference map.
func TestWaitingNotifications(t *testing.T) {
	f := newPushFixture(t)
	rng := rand.New(rand.NewPCG(1, 2))
	want := map[storage.PendingNotification]bool{}
	for range 300 {
		notifier, notification := entity.Seq(rng.IntN(4)), entity.Seq(rng.IntN(20))
		f.do("", command.QueueDeliveries{Rules: notificationRules, Notification: idOf(77), Number: notification,
			Items: []command.NewDelivery{{Device: entity.Seq(rng.Uint64() >> 1), Notifier: notifier}}})
		want[storage.PendingNotification{Notifier: notifier, Notification: notification}] = true
	}
	got := map[storage.PendingNotification]bool{}
	first, err := storage.PendingNotifications(f.view(), entity.FirstApp, nil, 1)
	if err != nil || len(first) != 1 {
		t.Fatal(first, err)
	}
	for page := first; len(page) > 0; {
		for _, w := range page {
			w.Due = 0
			got[w] = true
		}
		if page, err = storage.PendingNotifications(f.view(), entity.FirstApp, &page[len(page)-1], 7); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	f.mustVerify()
}

func TestVerifyFindsCorruptDeliveries(t *testing.T) {
	const p, app = 1, entity.FirstApp
	at := keys.Due{Notifier: 1, Notification: 1, At: 1002, Device: 7}
	for _, tc := range []struct {
		what    string
		corrupt func(b *storage.Batch)
	}{
		{"missing queue entry for an open delivery", func(b *storage.Batch) { b.Delete(keys.AppendDue(nil, p, app, at)) }},
		{"does not match an open delivery", func(b *storage.Batch) { tables.Deliveries.In(app).Of(1).Delete(b, 7) }},
		{"has stored statistics", func(b *storage.Batch) {
			tables.DeliveryStats.In(app).Put(b, 1, entity.Deliveries{Sent: 1})
		}},
		{"malformed delivery", func(b *storage.Batch) { b.Set(tables.Deliveries.In(app).Of(1).Key(p, 7), []byte("x")) }},
		{"malformed delivery statistics", func(b *storage.Batch) { b.Set(tables.DeliveryStats.In(app).Key(p, 1), []byte("x")) }},
		{"malformed delivery queue entry", func(b *storage.Batch) { b.Set(keys.AppendDue(nil, p, app, at), []byte("x")) }},
	} {
		f := newPushFixture(t)
		f.queue(command.NewDelivery{Device: 7, Notifier: 1})
		f.wantProblem(tc.what, tc.corrupt)
	}
}
