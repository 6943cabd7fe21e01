package replica

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/simtest"
)

// startBatchDelay simulates the completion of a four-command entry that took one minute, with two
// more commands queued. It reports whether the next entry is delayed.
func startBatchDelay(t *testing.T, g *batchDelay) (waits bool, done <-chan struct{}) {
	t.Helper()
	g.recordSent(4, time.Now().Add(-time.Minute))
	returned := make(chan struct{})
	go func() {
		g.wait(2, maxBatchDelay, t.Context().Done())
		close(returned)
	}()
	for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); time.Sleep(time.Millisecond) {
		select {
		case <-returned:
			return false, returned
		default:
		}
		if g.target.Load() > 0 {
			return true, returned
		}
	}
	t.Fatal("batch delay neither started waiting nor returned")
	return false, nil
}

func TestBatchDelayWaitsForReturningClients(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := batchDelay{full: make(chan struct{}, 1)}
		waits, done := startBatchDelay(t, &g)
		if !waits {
			t.Fatal("the next entry does not wait")
		}
		for waiting := 3; waiting <= 4; waiting++ {
			g.recordQueued(waiting)
		}
		select {
		case <-done:
			t.Fatal("batch delay finished after only two of four commands")
		default:
		}
		g.recordQueued(5)
		<-done
		g.recordQueued(6) // No delay is in progress, so this call has no effect.
		if waits, done := startBatchDelay(t, &g); !waits {
			t.Error("next entry was not delayed, although the previous delay succeeded")
		} else {
			g.recordQueued(5)
			<-done
		}
	})
}

func TestBatchDelayBacksOffAfterTimeout(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		g := batchDelay{full: make(chan struct{}, 1)}
		for _, pause := range []int{2, 4, 8} {
			// Record an entry that took almost no time. The delay is proportional to that time, so the
			// call to wait times out immediately.
			g.recordSent(4, time.Now())
			g.wait(2, maxBatchDelay, nil)
			for range pause {
				if waits, _ := startBatchDelay(t, &g); waits {
					t.Fatalf("entry was delayed within %d entries of a timed-out delay", pause)
				}
			}
		}
		if waits, done := startBatchDelay(t, &g); !waits {
			t.Error("delay was never re-enabled")
		} else {
			g.recordQueued(5)
			<-done
		}
	})
}
