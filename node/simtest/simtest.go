// Package simtest runs nodes on the simulated clock of [testing/synctest], and connects them with
// an in-memory network that can inject faults.
//
// The clock advances only while all goroutines of the test are blocked, so timeouts do not depend
// on the load of the machine. Goroutines are scheduled as usual, so a run is not deterministic.
//
// The simulation has these limits:
//
//   - Computation and disk writes take no time. Overload needs tests with real processes.
//   - A slow disk can delay only the writes that hold no contended mutex: those of Raft, through
//     node.Config.BeforeLogWrite, and those of the generations file. Flushes remain fast.
//   - [Host.Pause] holds a process's traffic, but its goroutines and timers keep running. A paused
//     leader therefore steps down during the pause, whereas a real one resumes as the leader.
//   - node.Config.ClockOffset changes only the clock that a node compares with its peers.
//     Timestamps and task schedules use the true time.
//   - A real socket, a loop that never sleeps, or a goroutine that waits for a mutex stops the
//     clock. Block with nodetest.Gate instead of a mutex. [Run] reports such a mutex.
//   - Channels and timers belong to the test that created them. Initialize process-wide ones in
//     TestMain.
//   - The clock starts in the year 2000.
//
// The helpers for cluster tests are in node/cluster_test.go. A failed test prints the end of each
// node's log, or all of it with NODE_TEST_LOG=1.
package simtest

import (
	"fmt"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/valyala/fasthttp"
)

const (
	// drainTime is the simulated time that goroutines have to exit after a test. Those of fasthttp
	// and memberlist notice a shutdown only when they wake up.
	drainTime = 2 * time.Minute
	// stallInterval is the real time between two checks for a stopped clock.
	stallInterval = 10 * time.Second
)

// Run is like [synctest.Test], but lets sleeping goroutines exit after the test's cleanup. If
// goroutines remain blocked, it fails only this test, and prints their stacks. If a goroutine that
// waits for a lock stops the clock, Run panics with that goroutine's stack.
func Run(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	// The first Date header starts a goroutine that never exits, so format one outside the bubble.
	// Even a server that omits the header sends it with some errors.
	_ = new(fasthttp.ResponseHeader).Header()
	var b bubble
	done := make(chan struct{})
	go b.watch(t.Name(), done)
	defer func() {
		close(done)
		if deadlock := recover(); deadlock != nil {
			t.Fatalf("%v\n\n%s", deadlock, strings.Join(b.stacks(), "\n\n"))
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		header := make([]byte, 128)
		b.label.Store(string(bubbleLabel.Find(header[:runtime.Stack(header, false)])))
		t.Cleanup(func() { time.Sleep(drainTime) })
		test(t)
	})
}

var bubbleLabel = regexp.MustCompile(`synctest bubble \d+`)

// bubble identifies the goroutines of one test by the label in their stack traces.
type bubble struct{ label atomic.Value }

func (b *bubble) stacks() []string {
	// Start with a small buffer, because other tests in the process may be measuring the heap.
	buf := make([]byte, 256<<10)
	n := runtime.Stack(buf, true)
	for n == len(buf) {
		buf = make([]byte, 2*len(buf))
		n = runtime.Stack(buf, true)
	}
	all := strings.Split(string(buf[:n]), "\n\n")
	return slices.DeleteFunc(all, func(stack string) bool {
		header, _, _ := strings.Cut(stack, "\n")
		return bubbleLabel.FindString(header) != b.label.Load()
	})
}

// watch panics if the same goroutines stop the clock in three consecutive checks.
func (b *bubble) watch(name string, done <-chan struct{}) {
	var previous [2]string
	for {
		select {
		case <-done:
			return
		case <-time.After(stallInterval):
		}
		stacks := b.stacks()
		waiters := lockWaiters(stacks)
		if waiters != "" && previous == [2]string{waiters, waiters} {
			panic(fmt.Sprintf("%s: the simulated clock cannot advance, because these goroutines wait for a lock:\n\n%sAll goroutines of the test:\n\n%s",
				name, waiters, strings.Join(stacks, "\n\n")))
		}
		previous = [2]string{previous[1], waiters}
	}
}

// lockWaiters returns the stacks of the goroutines that wait for a lock. It returns "" if another
// goroutine can make progress without the clock.
func lockWaiters(stacks []string) (waiters string) {
	for _, stack := range stacks {
		switch header, _, _ := strings.Cut(stack, "\n"); {
		case strings.Contains(header, "(durable)"):
		case strings.Contains(header, "[sync."):
			waiters += stack + "\n\n"
		default:
			return ""
		}
	}
	return waiters
}
