package measure

import (
	"testing"
	"time"
)

func TestGapIsTheLongestTimeWithoutASuccess(t *testing.T) {
	startTime := time.Now()
	s := &successLog{}
	for _, at := range []time.Duration{1, 2, 5, 6, 14} {
		s.add(startTime.Add(at))
	}
	for _, tc := range []struct{ from, to, want time.Duration }{{0, 6, 3}, {3, 5, 2}, {0, 14, 8}, {7, 10, 3}, {0, 30, 16}, {20, 30, 10}, {2, 5, 3}} {
		if got := s.gap(startTime, tc.from, tc.to); got != tc.want {
			t.Errorf("from %d to %d: %d, want %d", tc.from, tc.to, got, tc.want)
		}
	}
}
