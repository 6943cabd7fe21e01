//go:build e2e

package transport

import (
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/simtest"
)

// TestFollowerCatchesUpAfterDisconnect disconnects a follower for three seconds and verifies that
// it catches up promptly after reconnecting. If the transport let hashicorp/raft back off, the
// follower would be delayed by more than two seconds.
func TestFollowerCatchesUpAfterDisconnect(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		members, _ := startCluster(t, 3)
		follower := members[2]
		propose(t, members, "before")
		follower.machine.await("before")
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		follower.faultyLayer.setDisconnected(true)
		for range 300 {
			propose(t, members[:2], "during")
			<-pace.C
		}
		const last = "last"
		propose(t, members[:2], last)
		follower.faultyLayer.setDisconnected(false)

		back := time.Now()
		follower.machine.await(last)
		if took := time.Since(back); took > 1500*time.Millisecond {
			t.Fatalf("the follower waited %v", took)
		}
	})
}
