package backoff

import (
	"context"
	"testing"
	"time"
)

func TestDelayDoublesUpToTheLimit(t *testing.T) {
	for n, want := range map[int]time.Duration{0: 3, 1: 6, 2: 12, 3: 24, 4: 25, 62: 25, 1000: 25} {
		if got := Delay(3, 25, n); got != want {
			t.Errorf("Delay(3, 25, %d) = %d, want %d", n, got, want)
		}
	}
}

func TestSleepStopsWhenCanceled(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	if !Sleep(ctx, time.Nanosecond) {
		t.Error("Sleep returned false before the context was canceled")
	}
	cancel()
	if Sleep(ctx, time.Hour) {
		t.Error("Sleep returned true after the context was canceled")
	}
}
