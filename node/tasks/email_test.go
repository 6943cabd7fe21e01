package tasks

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// fakeSender is a Sender that treats each byte of the task body as a recipient. Delivery fails
// temporarily for the recipients listed in mu.broken, and permanently for those listed in
// mu.rejected.
type fakeSender struct {
	mu struct {
		sync.Mutex
		broken, rejected string
		delivered        map[byte]int
		attempts         int
	}
}

func (p *fakeSender) Send(_ context.Context, _ entity.ID, body []byte) (next []byte, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.attempts++
	for _, to := range body {
		switch {
		case bytes.ContainsRune([]byte(p.mu.broken), rune(to)):
			next, err = append(next, to), errors.New("no response")
		case bytes.ContainsRune([]byte(p.mu.rejected), rune(to)):
			err = errors.New("no such person")
		default:
			p.mu.delivered[to]++
		}
	}
	return next, err
}

// deliver creates an email task, starts a runner, and calls the test's callback before stopping the
// runner.
func deliver(t *testing.T, p *fakeSender, to string, during func(w *fakeHost, id entity.ID)) {
	synctest.Test(t, func(t *testing.T) {
		p.mu.delivered = map[byte]int{}
		w := newFakeHost(t, appPartition)
		id := entity.NewID()
		w.do(appPartition, 17, command.PutTask{Task: command.NewTask{ID: id, Kind: entity.TaskEmail, Priority: entity.Urgent, Body: []byte(to)}})
		_, stop := w.run(pollRarely, SendEmail(p))
		during(w, id)
		stop()
		w.Close()
	})
}

func TestEmailIsDelivered(t *testing.T) {
	p := &fakeSender{}
	deliver(t, p, "abc", func(w *fakeHost, id entity.ID) {
		waittest.Pass(time.Minute)
		if _, ok := w.task(appPartition, id); ok || fmt.Sprint(p.mu.delivered) != "map[97:1 98:1 99:1]" {
			t.Errorf("delivered %v, task still exists: %v", p.mu.delivered, ok)
		}
	})
}

func TestEmailIsRetriedForRemainingRecipients(t *testing.T) {
	p := &fakeSender{}
	p.mu.broken = "bc"
	deliver(t, p, "abc", func(w *fakeHost, id entity.ID) {
		waittest.Pass(5 * time.Minute)
		p.mu.Lock()
		p.mu.broken = ""
		attempts := p.mu.attempts
		p.mu.Unlock()
		if attempts < 3 {
			t.Errorf("got %d attempts in 5 minutes, want at least 3", attempts)
		}
		waittest.Pass(10 * time.Minute)
		if _, ok := w.task(appPartition, id); ok || fmt.Sprint(p.mu.delivered) != "map[97:1 98:1 99:1]" {
			t.Errorf("delivered %v, task still exists: %v", p.mu.delivered, ok)
		}
	})
}

// TestUndeliverableEmailIsMarkedDead verifies that the task of an undeliverable email is marked as
// dead, and that a manual retry sends the email.
func TestUndeliverableEmailIsMarkedDead(t *testing.T) {
	for _, tc := range []struct {
		broken, rejected string
		within           time.Duration
	}{{"a", "", time.Hour}, {"", "a", time.Minute}} {
		p := &fakeSender{}
		p.mu.broken, p.mu.rejected = tc.broken, tc.rejected
		deliver(t, p, "a", func(w *fakeHost, id entity.ID) {
			waittest.Pass(tc.within)
			task, ok := w.task(appPartition, id)
			if !ok || task.State != entity.TaskDead || task.LastError == "" {
				t.Errorf("%+v, %v", task, ok)
			}
			p.mu.Lock()
			p.mu.broken, p.mu.rejected = "", ""
			p.mu.Unlock()
			w.do(appPartition, entity.NoApp, command.RetryTask{ID: id})
			waittest.Pass(time.Minute)
			if _, ok := w.task(appPartition, id); ok || p.mu.delivered['a'] != 1 {
				t.Errorf("delivered %v, task still exists: %v", p.mu.delivered, ok)
			}
		})
	}
}
