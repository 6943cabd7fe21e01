package push

import (
	"log/slog"
	"testing"

	"github.com/trellisdb/trellis/push/provider"
)

func TestPanicsAreContained(t *testing.T) {
	e := &Engine{log: slog.New(slog.DiscardHandler), reads: make(chan struct{}, 1)}
	l := &appQueue{e: e, reads: make(chan struct{}, 1)}
	if err := l.limitRead(t.Context(), func() error { panic("scan") }); err == nil || len(l.reads)+len(e.reads) > 0 {
		t.Errorf("scan returned %v, or kept a slot", err)
	}
	e.closeSender(struct{ provider.Sender }{})
	e.done.Wait()
}
