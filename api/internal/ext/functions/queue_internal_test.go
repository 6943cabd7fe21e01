package functions

import (
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestApplyBudgetAllowsAQuarter(t *testing.T) {
	var b applyBudget
	now := time.Now()
	b.charge(now, time.Second)
	if got, want := b.delay(now), 4*time.Second-applyBurst; got != want {
		t.Errorf("got a delay of %v, want %v", got, want)
	}
}

func TestEmailLimitRecoversAfterAnHour(t *testing.T) {
	l, org, now := emailLimiter{orgs: map[entity.ID]*emailWindow{}}, entity.NewID(), time.Now()
	l.take(org, 1, now)
	due := l.take(org, 1, now)
	if !due.Equal(now.Add(time.Hour)) || !l.take(entity.NewID(), 1, now).IsZero() || !l.take(org, 1, due).IsZero() {
		t.Errorf("the second email was due after %v", due.Sub(now))
	}
}

func FuzzQueueInput(f *testing.F) {
	f.Add(`{"name":"f","args":{},"at":1.5}`)
	f.Add(`{"to":"a@example.org","subject":"s","text":"t","replyTo":"b@example.org"}`)
	f.Add("failed.1." + entity.NewID().String())
	manifest := entity.Manifest{Functions: []entity.Function{{Name: "f", Kind: entity.FunctionMutation}}}
	f.Fuzz(func(t *testing.T, text string) {
		if call, _, err := parseSchedule(text, &manifest); err == nil && (call.Due < 0 || call.Function != "f") {
			t.Errorf("accepted %+v", call)
		}
		if m, err := parseEmail(entity.NewID(), []byte(text)); err == nil && strings.ContainsAny(m.Recipients[0].Address+m.Custom.Subject+m.Custom.ReplyTo, "\r\n") {
			t.Error("accepted a line break in a header")
		}
		if state, _, err := parseCallCursor(text); err == nil && stateNames[state] == "" {
			t.Errorf("accepted state %d", state)
		}
	})
}
