package fairshare

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOverloadLastsInProportionToTheDelay(t *testing.T) {
	for delay, want := range map[time.Duration]time.Duration{
		maxSchedulingDelay - 1: 0,
		maxSchedulingDelay:     backoffFactor * maxSchedulingDelay,
		time.Minute:            maxOverload,
	} {
		synctest.Test(t, func(t *testing.T) {
			var o Overload
			o.record(delay)
			start := time.Now()
			for o.Active() {
				time.Sleep(time.Millisecond)
			}
			if got := time.Since(start); got != want {
				t.Errorf("a delay of %v paused work for %v, want %v", delay, got, want)
			}
			time.Sleep(2 * probeDelay) // Let the next measurement finish without any scheduling delay.
			if o.Active() {
				t.Errorf("the overload after a delay of %v did not end", delay)
			}
			time.Sleep(2 * probeDelay)
		})
	}
}
