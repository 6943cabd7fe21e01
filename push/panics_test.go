package push

import (
	"log/slog"
	"testing"

	"github.com/trellisdb/trellis/push/provider"
)

func TestPanicsAreContained(t *testing.T) {
	e := &Engine{log: slog.New(slog.DiscardHandler), host: &fakeNode{}, reads: newBudget(1)}
	l := &appQueue{e: e}
	if err := l.limitRead(t.Context(), func() error { panic("scan") }); err == nil || e.reads.used() > 0 {
		t.Errorf("scan returned %v, or kept a slot", err)
	}
	e.closeSender(struct{ provider.Sender }{})
	e.done.Wait()
}
