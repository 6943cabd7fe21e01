package fairshare_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// job is a request that runs until it is canceled.
type job struct {
	context.Context
	cancel  context.CancelFunc
	running atomic.Bool
}

// startJobs starts n requests of a new client, one after another.
func startJobs(t *testing.T, a *fairshare.Admission, n int) []*job {
	client, jobs := fairshare.ID(uuid.New()), make([]*job, n)
	for i := range jobs {
		j := new(job)
		j.Context, j.cancel = context.WithCancel(t.Context())
		jobs[i] = j
		go func() {
			var permit fairshare.Permit
			if a.Enter(j, client, &permit) {
				j.running.Store(true)
				<-j.Done()
				j.running.Store(false)
				permit.Leave()
			}
		}()
		synctest.Wait()
	}
	return jobs
}

// wantRunning checks that exactly the first n jobs are running.
func wantRunning(t *testing.T, jobs []*job, n int) {
	t.Helper()
	time.Sleep(time.Second)
	synctest.Wait()
	for i, j := range jobs {
		if got := j.running.Load(); got != (i < n) {
			t.Fatalf("job %d: running is %v, want the first %d to run", i, got, n)
		}
	}
}

func TestAdmissionLimitsEachClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := fairshare.NewAdmission(32, func() bool { return false })
		first, second := startJobs(t, a, 40), startJobs(t, a, 40)
		wantRunning(t, first, 32)
		wantRunning(t, second, 32)
		for _, j := range append(first, second[0]) {
			j.cancel()
		}
		wantRunning(t, second[1:], 32)
		if got, want := a.Stats(), (fairshare.AdmissionStats{Running: 32, Waiting: 7}); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestLowMemoryDelaysOnlyNewRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var low atomic.Bool
		a := fairshare.NewAdmission(32, low.Load)
		started := startJobs(t, a, 32)
		low.Store(true)
		wantRunning(t, startJobs(t, a, 32), 16)
		wantRunning(t, started, 32)
	})
}

func TestPausedRequestResumesFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := fairshare.NewAdmission(8, func() bool { return false })
		permits := make([]fairshare.Permit, 10)
		enter := func(i int) { a.Enter(&job{Context: t.Context()}, fairshare.Client{}, &permits[i]) }
		for i := range 8 {
			enter(i)
		}
		var resumed atomic.Bool
		go func() {
			resumed.Store(permits[0].Pause(t.Context(), func() {
				enter(8)
				go enter(9)
				time.Sleep(time.Second)
			}))
		}()
		if time.Sleep(time.Minute); resumed.Load() {
			t.Error("request resumed without a slot")
		}
		permits[1].Leave()
		if synctest.Wait(); !resumed.Load() {
			t.Error("request did not get the next slot")
		}
	})
}
