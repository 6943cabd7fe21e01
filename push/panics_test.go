package push

import (
	"context"
	"log/slog"
	"testing"

	"github.com/trellisdb/trellis/push/provider"
)

func TestPanicsAreContained(t *testing.T) {
	e := &Engine{log: slog.New(slog.DiscardHandler), host: &fakeNode{}}
	l := &appQueue{engine: e}
	if err := l.limitRead(t.Context(), func(context.Context) error { panic("scan") }); err == nil {
		t.Error("the scan returned no error")
	}
	e.closeSender(struct{ provider.Sender }{})
	e.done.Wait()
}
