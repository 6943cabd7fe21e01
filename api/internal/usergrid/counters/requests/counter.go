package requests

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Cluster is the subset of a node's methods that a [Counter] uses.
type Cluster interface {
	cluster.Proposer
	// FirstPartition returns an application's partition, or 0 if it is unknown.
	FirstPartition(ctx context.Context, app entity.AppID) entity.Partition
}

// Config configures a [Counter].
type Config struct {
	Interval time.Duration // interval between flushes of each application's counts
	Timeout  time.Duration // timeout for one write
	Writers  int           // maximum number of concurrent writes

	// Metrics is the registry for the Counter's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config {
	return Config{Interval: 5 * time.Second, Timeout: 10 * time.Second, Writers: 8}
}

const (
	shards = 64
	// maxMinutes is the maximum number of per-minute buckets buffered for an application, and
	// therefore also the maximum number in one command.
	maxMinutes = 60
	numMethods = 4
)

// counterNames returns the counter name for each HTTP method, indexed by methodIndex.
func counterNames() [numMethods]string {
	const of = "application.requests."
	return [numMethods]string{of + "get", of + "post", of + "put", of + "delete"}
}

func methodIndex(name string) int {
	switch name {
	case "GET":
		return 0
	case "POST":
		return 1
	case "PUT", "PATCH":
		return 2
	}
	return 3
}

// Counter counts requests per application. Create a Counter with [Start]. It is safe for concurrent
// use.
type Counter struct {
	cfg       Config
	cluster   Cluster
	log       *slog.Logger
	shards    [shards]shard
	stop      context.CancelFunc
	done      sync.WaitGroup
	closeOnce sync.Once
	closeErr  error // error returned by Close

	written, failed, rejected prometheus.Counter
}

type shard struct {
	mu   sync.Mutex
	apps map[entity.AppID]*application // guarded by mu, including the map's values
	_    [40]byte                      // padding to give each shard its own CPU cache line
}

// application holds an application's request counts that have not been written yet.
type application struct {
	minutes  []minute         // per-minute buckets, in order of creation
	inFlight *command.Command // command of the most recent write, kept for retrying until its outcome is known
	started  uint64           // number of writes started
	written  uint64           // number of writes completed
	busy     chan struct{}    // closed when the write in progress finishes; nil if no write is in progress
}

type minute struct {
	start  int64 // start of the minute, in milliseconds since the Unix epoch
	counts [numMethods]int64
}

// Start validates cfg and returns a Counter that flushes periodically in the background. The caller
// must call [Counter.Close] after the last request.
func Start(cfg Config, node Cluster, log *slog.Logger) (*Counter, error) {
	switch {
	case cfg.Interval <= 0:
		return nil, fmt.Errorf("request counter interval must be positive (got %s)", cfg.Interval)
	case cfg.Timeout <= 0:
		return nil, fmt.Errorf("request counter timeout must be positive (got %s)", cfg.Timeout)
	case cfg.Writers < 1:
		return nil, fmt.Errorf("number of request counter writers must be positive (got %d)", cfg.Writers)
	}
	t := &Counter{
		cfg: cfg, cluster: node, log: log.With("part", "tally"),

		written:  metrics.Counter(cfg.Metrics, "trellis_request_counts_written_total", "Number of successful writes of request counts. Each write covers one application's recent requests."),
		failed:   metrics.Counter(cfg.Metrics, "trellis_request_counts_failed_total", "Number of failed attempts to write request counts. Failed writes are retried; an increase indicates that a partition has no leader."),
		rejected: metrics.Counter(cfg.Metrics, "trellis_request_counts_rejected_total", "Number of writes of request counts that were rejected because the application was deleted."),
	}
	for i := range t.shards {
		t.shards[i].apps = make(map[entity.AppID]*application)
	}
	metrics.GaugeFunc(cfg.Metrics, "trellis_request_counts_waiting", "Number of applications with unwritten request counts. Sustained growth indicates that writes are failing.", t.pendingCount)
	ctx, stop := context.WithCancel(context.Background())
	t.stop = stop
	t.done.Go(func() { t.run(ctx) })
	return t, nil
}

// Counting returns a handler that counts each request and then calls next. A forwarded request is
// counted only by the node that serves it.
func (t *Counter) Counting(next wire.Handler) wire.Handler {
	return func(req *wire.Request) (*wire.Response, error) {
		app := req.App.Number
		at := req.Time().UnixMilli()
		method := methodIndex(req.Method())
		t.count(app, at, method, 1)
		resp, err := next(req)
		if err != nil && fault.Is(err, fault.NoReplica) {
			t.count(app, at, method, -1)
		}
		return resp, err
	}
}

func (t *Counter) shard(app entity.AppID) *shard { return &t.shards[app%shards] }

func (t *Counter) count(app entity.AppID, at int64, method int, by int64) {
	begin := entity.Minute.Bucket(at)
	s := t.shard(app)
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.apps[app]
	if a == nil {
		a = &application{}
		s.apps[app] = a
	}
	a.bucket(begin).counts[method] += by
}

// bucket returns the bucket for the minute that starts at the given time, creating it if necessary.
// If the buffer is full, the two oldest buckets are merged.
func (a *application) bucket(begin int64) *minute {
	for i := len(a.minutes) - 1; i >= 0; i-- {
		if a.minutes[i].start == begin {
			return &a.minutes[i]
		}
	}
	if len(a.minutes) == maxMinutes {
		for method, n := range a.minutes[0].counts {
			a.minutes[1].counts[method] += n
		}
		a.minutes = append(a.minutes[:0], a.minutes[1:]...)
	}
	a.minutes = append(a.minutes, minute{start: begin})
	return &a.minutes[len(a.minutes)-1]
}

// run flushes the counts at every interval until ctx is canceled.
func (t *Counter) run(ctx context.Context) {
	tick := time.NewTicker(t.cfg.Interval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if waiting, err := t.flush(ctx); waiting > 0 && ctx.Err() == nil {
				t.log.Warn("failed to write request counts; will retry", "applications", waiting, "error", err)
			}
		}
	}
}

// flush writes the counts of all applications. It returns the number of applications whose write
// failed, and one of the errors.
func (t *Counter) flush(ctx context.Context) (waiting int, err error) {
	var apps []entity.AppID
	for i := range t.shards {
		apps = append(apps, t.shards[i].pendingApps()...)
	}
	var mu sync.Mutex
	var writers sync.WaitGroup
	next := make(chan entity.AppID)
	for range min(t.cfg.Writers, len(apps)) {
		writers.Go(func() {
			for app := range next {
				if failure := t.Flush(ctx, app); failure != nil {
					mu.Lock()
					waiting, err = waiting+1, failure
					mu.Unlock()
				}
			}
		})
	}
	for _, app := range apps {
		next <- app
	}
	close(next)
	writers.Wait()
	return waiting, err
}

// pendingApps returns the applications that have unwritten counts, and removes idle applications
// from the shard.
func (s *shard) pendingApps() (apps []entity.AppID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for app, a := range s.apps {
		switch {
		case len(a.minutes) > 0 || a.inFlight != nil:
			apps = append(apps, app)
		case a.busy == nil:
			delete(s.apps, app)
		}
	}
	return apps
}

// Flush writes an application's buffered counts. After Flush succeeds, reads include every request
// that was counted before the call. Each application has at most one write in progress, so
// concurrent calls are combined into the next write.
func (t *Counter) Flush(ctx context.Context, app entity.AppID) error {
	s := t.shard(app)
	for due := s.targetWrite(app); ; {
		cmd, busy := s.startWrite(app, due)
		switch {
		case busy != nil:
			select {
			case <-busy:
			case <-ctx.Done():
				return fmt.Errorf("wait to write request counts of application %d: %w", app, context.Cause(ctx))
			}
		case cmd == nil:
			return nil
		default:
			err := t.write(ctx, cmd)
			s.finishWrite(app, err == nil)
			if err != nil {
				return fmt.Errorf("write request counts of application %d: %w", app, err)
			}
		}
	}
}

// targetWrite returns the sequence number of the write that will include all counts recorded so
// far.
func (s *shard) targetWrite(app entity.AppID) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.apps[app]
	switch {
	case a == nil:
		return 0
	case len(a.minutes) > 0:
		return a.started + 1
	}
	return a.started
}

// startWrite returns the next command to propose for app. If the previous command failed, it
// returns that command again; otherwise it builds one from the buffered counts. If another write is
// in progress, startWrite instead returns a channel that is closed when that write finishes.
//
// The due argument is the sequence number of the write that the caller is waiting for. If that
// write has already completed, both results are nil.
func (s *shard) startWrite(app entity.AppID, due uint64) (cmd *command.Command, busy chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.apps[app]
	switch {
	case a == nil, a.written >= due, a.inFlight == nil && len(a.minutes) == 0:
		return nil, nil
	case a.busy != nil:
		return nil, a.busy
	case a.inFlight == nil:
		a.inFlight = newCountCommand(app, a.minutes)
		a.minutes = a.minutes[:0]
		a.started++
	}
	a.busy = make(chan struct{})
	return a.inFlight, nil
}

func (s *shard) finishWrite(app entity.AppID, written bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := s.apps[app]
	if written {
		a.inFlight = nil
		a.written++
	}
	close(a.busy)
	a.busy = nil
}

func newCountCommand(app entity.AppID, minutes []minute) *command.Command {
	var op command.Count
	for i := range minutes {
		delta := command.CounterDelta{Time: minutes[i].start}
		for method, n := range minutes[i].counts {
			if n != 0 {
				delta.Increments = append(delta.Increments, command.Increment{Name: counterNames()[method], By: n})
			}
		}
		if len(delta.Increments) > 0 {
			op.Deltas = append(op.Deltas, delta)
		}
	}
	return &command.Command{Request: command.RequestID(entity.NewID()), App: app, Op: op}
}

// write proposes a command. If the command is rejected because the application was deleted, the
// counts are dropped.
func (t *Counter) write(ctx context.Context, cmd *command.Command) error {
	ctx, cancel := context.WithTimeout(ctx, t.cfg.Timeout)
	defer cancel()
	if op, ok := cmd.Op.(command.Count); ok && len(op.Deltas) == 0 {
		return nil // There are no counts to write, because all requests were forwarded to other nodes.
	}
	if cmd.FirstPartition == 0 { // A later flush repeats a command whose outcome is unknown.
		cmd.FirstPartition = t.cluster.FirstPartition(ctx, cmd.App)
	}
	_, err := cluster.Run(ctx, t.cluster, command.Unrestricted(), *cmd)
	switch {
	case err == nil:
		t.written.Inc()
		return nil
	case fault.ClientError(err) != nil:
		t.rejected.Inc()
		t.log.Info("write of request counts was rejected; dropping the counts", "application", cmd.App, "error", err)
		return nil
	}
	t.failed.Inc()
	return err
}

// pendingCount returns the number of applications with unwritten counts.
func (t *Counter) pendingCount() (n int) {
	for i := range t.shards {
		sh := &t.shards[i]
		sh.mu.Lock()
		for _, a := range sh.apps {
			if len(a.minutes) > 0 || a.inFlight != nil {
				n++
			}
		}
		sh.mu.Unlock()
	}
	return n
}

// Close stops the background flushing and performs a final flush, which is bounded by ctx. It
// returns an error if some counts could not be written.
func (t *Counter) Close(ctx context.Context) error {
	t.closeOnce.Do(func() {
		t.stop()
		t.done.Wait()
		if waiting, err := t.flush(ctx); waiting > 0 {
			t.closeErr = fmt.Errorf("write request counts of %d applications: %w", waiting, err)
		}
	})
	return t.closeErr
}
