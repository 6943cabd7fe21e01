package client

import (
	"testing"
	"time"
)

func TestFormatProgress(t *testing.T) {
	for want, tc := range map[string]struct {
		done, total uint64
		elapsed     time.Duration
	}{
		"250 of 1000 lines (25%), 50/s, 15s left":           {250, 1000, 5 * time.Second},
		"400000 of 1000000 lines (40%), 4000/s, 2m30s left": {400_000, 1_000_000, 100 * time.Second},
		"1000 of 1000 lines (100%), 1000/s, almost done":    {1000, 1000, time.Second},
		"2000 lines read, 1000/s":                           {2000, 0, 2 * time.Second},
	} {
		if got := (&Progress{Done: tc.done, Total: tc.total}).format(tc.elapsed); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestProgressBarOfResumedTask(t *testing.T) {
	p := Progress{task: "rename", skipped: 400, Done: 500, Total: 1000}
	if got, want := p.format(time.Second), "rename [=====     ] 500 of 1000 (50%), 100/s, 5s left"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
