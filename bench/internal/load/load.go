package load

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Outcome is the result of one operation.
type Outcome struct {
	Status int   // HTTP status; 0 if there was no response
	Err    error // transport error, or reason why the response is invalid
}

// Class returns the error category under which the outcome is counted, or "" for a success.
func (o Outcome) Class() string {
	switch {
	case o.Err != nil && o.Status == 0:
		return "transport"
	case o.Err != nil:
		return "wrong response"
	case o.Status/100 != 2:
		return strconv.Itoa(o.Status)
	}
	return ""
}

// Worker performs operations sequentially over one connection.
type Worker interface {
	Do() Outcome
	Close() error
}

// Plan configures the load of one measurement.
type Plan struct {
	Connections int
	Rate        float64       // total operations per second across all connections; 0 means a closed loop
	WarmUp      time.Duration // duration of the unmeasured load before the measurement
	Duration    time.Duration // duration of the measurement; may be 0 if Operations is set
	Operations  uint64        // maximum number of measured operations; 0 means no limit
	Grace       time.Duration // how long a fixed-rate measurement may run past its scheduled end to send overdue operations
	Watch       func(Sample)  `json:"-"` // optional callback, called about once per second during the measurement
}

// Validate returns an error if the plan is invalid.
func (p Plan) Validate() error {
	switch {
	case p.Connections < 1:
		return fmt.Errorf("connection count must be at least 1 (got %d)", p.Connections)
	case p.Rate < 0 || p.Rate > 10e6:
		return fmt.Errorf("rate must be between 0 and 10 million per second (got %g)", p.Rate)
	case p.Duration < 0:
		return fmt.Errorf("duration must not be negative (got %s)", p.Duration)
	case p.WarmUp < 0:
		return fmt.Errorf("warm-up period must not be negative (got %s)", p.WarmUp)
	case p.Grace < 0:
		return fmt.Errorf("grace period must not be negative (got %s)", p.Grace)
	case p.Duration == 0 && p.Operations == 0:
		return errors.New("either a duration or a number of operations must be set")
	case p.Rate > 0 && p.scheduledOps() > 100e6:
		return fmt.Errorf("fixed-rate run must schedule at most 100 million operations (got %g)", p.scheduledOps())
	}
	return nil
}

// scheduledOps returns the total number of operations in a fixed-rate (open loop) measurement.
func (p Plan) scheduledOps() float64 {
	n := p.Rate * p.Duration.Seconds()
	if p.Duration == 0 || (p.Operations > 0 && float64(p.Operations) < n) {
		n = float64(p.Operations)
	}
	return n
}

// Result holds the results of one measurement.
type Result struct {
	Elapsed   time.Duration
	Succeeded uint64
	Attempts  uint64 // number of operations sent, including failures
	// Errors holds the number of failures for each [Outcome.Class]. Operations that were scheduled
	// but never sent are counted under "not sent".
	Errors   map[string]uint64
	FirstErr error // one example error, for the report
	Latency  *hdrhistogram.Histogram
	Timeline []Sample // statistics for each time interval, excluding the warm-up
}

// Throughput returns the number of successful operations per second.
func (r *Result) Throughput() float64 {
	if r.Elapsed <= 0 {
		return 0
	}
	return float64(r.Succeeded) / r.Elapsed.Seconds()
}

// Latencies are recorded in nanoseconds, from 100 ns to 10 minutes, with three significant digits.
const (
	lowestLatency  = 100
	highestLatency = int64(10 * time.Minute)
	notSent        = "not sent"
)

func newResult() *Result {
	return &Result{Errors: make(map[string]uint64), Latency: hdrhistogram.New(lowestLatency, highestLatency, 3)}
}

func (r *Result) record(latency time.Duration, o Outcome) {
	r.Attempts++
	r.observe(latency)
	class := o.Class()
	if class == "" {
		r.Succeeded++
		return
	}
	r.Errors[class]++
	if r.FirstErr == nil {
		r.FirstErr = o.Err
		if o.Err == nil {
			r.FirstErr = fmt.Errorf("unexpected status %d", o.Status)
		}
	}
}

func (r *Result) observe(latency time.Duration) {
	v := max(lowestLatency, min(int64(latency), highestLatency))
	if err := r.Latency.RecordValue(v); err != nil {
		// This cannot happen, because v was clamped to the histogram's range.
		panic(fmt.Sprintf("latency %d is outside the histogram's range: %v", v, err))
	}
}

func (r *Result) merge(o *Result) {
	r.Succeeded += o.Succeeded
	r.Attempts += o.Attempts
	for class, n := range o.Errors {
		r.Errors[class] += n
	}
	if r.FirstErr == nil {
		r.FirstErr = o.FirstErr
	}
	r.Latency.Merge(o.Latency)
}

// Run executes the plan with one worker per connection. If onStart is not nil, Run calls it after
// the warm-up and before the measurement.
func Run(ctx context.Context, plan Plan, worker func(connection int) (Worker, error), onStart func()) (result *Result, err error) {
	if err := plan.Validate(); err != nil {
		return nil, err
	}
	workers := make([]Worker, 0, plan.Connections)
	defer func() {
		for _, w := range workers {
			err = errors.Join(err, w.Close())
		}
	}()
	for i := range plan.Connections {
		w, err := worker(i)
		if err != nil {
			return nil, fmt.Errorf("create worker for connection %d: %w", i, err)
		}
		workers = append(workers, w)
	}
	if plan.WarmUp > 0 {
		warm := plan
		warm.Duration = plan.WarmUp
		warm.Operations = 0
		warm.Grace = 0
		warm.Watch = nil
		runPhase(ctx, warm, workers)
	}
	runtime.GC() // Collect the garbage from setup now, so that it does not disturb the measurement.
	if onStart != nil {
		onStart()
	}
	result = runPhase(ctx, plan, workers)
	return result, ctx.Err()
}

// runPhase runs either the warm-up or the measurement.
func runPhase(ctx context.Context, plan Plan, workers []Worker) *Result {
	if plan.Duration > 0 && plan.Rate == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, plan.Duration)
		defer cancel()
	}
	results := make([]*Result, len(workers))
	var done sync.WaitGroup
	line := newTimeline(plan)
	start := time.Now()
	defer line.startWatching(plan.Watch)()
	loop := closedLoop(ctx, plan, start, line)
	if plan.Rate > 0 {
		loop = openLoop(ctx, plan, start, line, &done)
	}
	for i, w := range workers {
		results[i] = newResult()
		done.Go(func() { loop(w, results[i]) })
	}
	done.Wait()
	total := newResult()
	total.Elapsed = time.Since(start)
	for _, r := range results {
		total.merge(r)
	}
	total.Timeline = line.samples(total.Elapsed)
	return total
}

// closedLoop returns the function that each worker runs to perform operations back to back.
func closedLoop(ctx context.Context, plan Plan, start time.Time, line *timeline) func(Worker, *Result) {
	var started atomic.Uint64
	return func(w Worker, r *Result) {
		for ctx.Err() == nil {
			if plan.Operations > 0 && started.Add(1) > plan.Operations {
				return
			}
			opStart := time.Since(start)
			o := w.Do()
			end := time.Since(start)
			r.record(end-opStart, o)
			line.add(end, end-opStart, o.Class() == "")
		}
	}
}

// openLoop starts a goroutine that schedules operations at a fixed rate. It returns the function
// that each worker runs to perform operations as they become due.
func openLoop(ctx context.Context, plan Plan, start time.Time, line *timeline, done *sync.WaitGroup) func(Worker, *Result) {
	n := uint64(plan.scheduledOps())
	// The channel has capacity for all operations, so that a slow server never blocks the goroutine
	// that schedules operations.
	due := make(chan time.Duration, n)
	done.Go(func() {
		defer close(due)
		pace(ctx, n, plan.Rate, start, due)
	})
	deadline := start.Add(time.Duration(float64(n)/plan.Rate*float64(time.Second)) + plan.Grace)
	return func(w Worker, r *Result) {
		for intended := range due {
			if ctx.Err() != nil || time.Now().After(deadline) {
				r.Errors[notSent]++
				r.observe(time.Since(start) - intended)
				continue
			}
			o := w.Do()
			end := time.Since(start)
			r.record(end-intended, o)
			line.add(end, end-intended, o.Class() == "")
		}
	}
}

// Intended returns the scheduled time of operation i, relative to the start of an open loop with
// the given rate.
func Intended(i uint64, rate float64) time.Duration {
	return time.Duration(float64(i) / rate * float64(time.Second))
}

// pace sends each operation's scheduled time to the channel when that time arrives. It calls
// nanosleep on a locked OS thread, because Go's timers can be up to a millisecond late in an
// otherwise idle process.
func pace(ctx context.Context, n uint64, rate float64, start time.Time, due chan<- time.Duration) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	// Use prctl(PR_SET_TIMERSLACK) to make sleeps more precise; by default, the kernel may wake a
	// thread up to 50 µs late. The setting is never restored, which is harmless.
	const setTimerSlack = 29
	_, _, _ = syscall.RawSyscall(syscall.SYS_PRCTL, setTimerSlack, 1, 0)
	for i := range n {
		intended := Intended(i, rate)
		for wait := intended - time.Since(start); wait > 0; wait = intended - time.Since(start) {
			if ctx.Err() != nil {
				return
			}
			sleep(min(wait, 10*time.Millisecond))
		}
		due <- intended
	}
}

// sleep blocks the calling thread for at most d. Tests replace it, because a system call does not
// advance a simulated clock.
var sleep = func(d time.Duration) {
	ts := syscall.NsecToTimespec(int64(d))
	if err := syscall.Nanosleep(&ts, nil); err != nil && !errors.Is(err, syscall.EINTR) {
		time.Sleep(d)
	}
}
