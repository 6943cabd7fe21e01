package audit

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// Retention is the age at which events are removed.
	Retention = 90 * 24 * time.Hour

	flushInterval  = time.Second // also the interval between retries
	expireInterval = time.Hour
	// maxQueued is the maximum number of queued events of each class of pool, and maxQueuedPerPool
	// the maximum for one organization or administrator.
	maxQueued        = 8192
	maxQueuedPerPool = 1024
	// The second half of a class's capacity is reserved for pools with fewer than reservedPerPool
	// queued events, so that a few organizations cannot cause the events of others to be dropped.
	reservedPerPool = 32
	// maxCopies is the maximum number of organizations that receive an event of an administrator.
	maxCopies = 50
)

// entry is a queued event.
type entry struct {
	entity.AuditEvent
	// account, if not zero, is an administrator whose organizations each receive a copy. They are
	// looked up later, so that response times do not reveal whether the account exists.
	account entity.ID
}

// queuedPool identifies the pool of an entry.
type queuedPool struct {
	organization, account entity.ID
	pool                  entity.AuditPool
}

type repetitionKey struct {
	account     entity.ID
	fingerprint [16]byte
}

// queue holds events in order of arrival.
type queue struct {
	entries  []*entry
	repeated map[repetitionKey]*entry
	perPool  map[queuedPool]int
	perClass [entity.AuditPools]int
	stored   chan struct{} // closed when all entries are stored
}

func newQueue() *queue {
	return &queue{repeated: map[repetitionKey]*entry{}, perPool: map[queuedPool]int{}, stored: make(chan struct{})}
}

// add queues e or counts it in a queued event. It reports whether the queue grew, and whether the
// event was dropped.
func (q *queue) add(e entry) (grew, dropped bool) {
	pool := queuedPool{e.Organization, e.account, e.Pool}
	key := repetitionKey{e.account, e.Fingerprint()}
	isCrowded := q.perPool[pool] >= entity.AuditEventsPerWindow || q.perClass[e.Pool] >= maxQueued/2
	if q.repeated[key] == nil && e.Pool.Public() && isCrowded {
		e.AuditEvent = e.Overflow()
		key.fingerprint = e.Fingerprint()
	}
	if first := q.repeated[key]; first != nil {
		first.Add(&e.AuditEvent)
		return false, false
	}
	own := q.perPool[pool]
	all := q.perClass[e.Pool]
	isFull := own >= maxQueuedPerPool || all >= maxQueued
	exceedsReserve := own >= reservedPerPool && all >= maxQueued/2
	if isFull || exceedsReserve {
		return false, true
	}
	q.entries = append(q.entries, &e)
	q.perPool[pool]++
	q.perClass[e.Pool]++
	if !e.Pool.Ordered() {
		q.repeated[key] = &e
	}
	return true, false
}

// Log records and reads audit events. It is safe for concurrent use.
type Log struct {
	mayExpire func() bool // reports whether the clock can be trusted to remove old events

	cluster cluster.Node
	dir     *directory.Directory
	log     *slog.Logger

	mu struct {
		sync.Mutex
		queue  *queue
		failed chan struct{} // closed while the last attempt to store events has failed
	}
	uses struct {
		sync.RWMutex
		recorded map[credentialUse]int64 // Unix milliseconds
	}
	pending           atomic.Int64 // number of entries that are not stored yet
	dropped, failures prometheus.Counter

	wake chan struct{}
	stop context.CancelFunc
	done chan struct{}

	// Only the goroutine that stores events uses these fields.
	storing *queue
	batch   []entity.AuditEvent // events of the first entries of storing
	covered int                 // number of those entries
	request command.RequestID   // ID of the batch's command, which makes retries safe
	failing bool
}

// start returns a running log. The caller must call [Log.Close] before it closes the node.
func start(node cluster.Node, dir *directory.Directory, mayExpire func() bool, log *slog.Logger, reg prometheus.Registerer) *Log {
	ctx, stop := context.WithCancel(context.Background())
	l := &Log{
		cluster: node, dir: dir, mayExpire: mayExpire, log: log.With("part", "audit"), wake: make(chan struct{}, 1), stop: stop, done: make(chan struct{}),
		dropped:  metrics.Counter(reg, "trellis_audit_events_dropped_total", "Audit events that were not stored because the queue was full."),
		failures: metrics.Counter(reg, "trellis_audit_write_failures_total", "Failed attempts to store audit events."),
	}
	metrics.GaugeFunc(reg, "trellis_audit_events_pending", "Audit events that this node has not stored yet.", l.pending.Load)
	l.mu.queue = newQueue()
	l.mu.failed = make(chan struct{})
	l.uses.recorded = map[credentialUse]int64{}
	go l.run(ctx)
	return l
}

// Close stores the queued events until ctx is canceled, and stops the log.
func (l *Log) Close(ctx context.Context) {
	l.stop()
	<-l.done
	if err := l.flush(ctx); err != nil {
		l.log.Warn("failed to store audit events before stopping", "events", l.pending.Load(), "error", err)
	}
}

// add writes an event to the server's log and queues it. Repetitions of a queued event are only
// counted, which also limits the lines that a client can cause.
func (l *Log) add(e entry) {
	e.Pool = actorPool(&e.AuditEvent)
	for _, text := range e.Texts() { // Cloning keeps the queue from retaining request buffers.
		*text = strings.Clone(fault.Ellipsize(strings.ToValidUTF8(*text, "?"), entity.MaxAuditText-len("…")))
	}
	l.mu.Lock()
	grew, dropped := l.mu.queue.add(e)
	if grew {
		l.pending.Add(1)
	}
	large := len(l.mu.queue.entries) >= command.MaxAuditEvents
	l.mu.Unlock()
	if dropped {
		l.dropped.Inc()
	}
	if large {
		l.signal()
	}
	if grew || (dropped && !e.Pool.Public()) {
		l.log.Info("audit event", "action", e.Action, "result", e.Result, "code", e.Error, "by", e.ActorType, "caller", e.Actor.String(), "username", e.ActorName, "address", e.Address,
			"organization", e.OrganizationName, "application", e.Application, "route", e.Route, "target", e.Target, "detail", e.Detail, "request", e.Request)
	}
}

func (l *Log) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// Wait blocks until the events that are queued now are stored, storing fails, or ctx is canceled.
func (l *Log) Wait(ctx context.Context) {
	l.mu.Lock()
	stored, failed := l.mu.queue.stored, l.mu.failed
	l.mu.Unlock()
	l.signal()
	select {
	case <-stored:
	case <-failed:
	case <-l.done:
	case <-ctx.Done():
	}
}

func (l *Log) run(ctx context.Context) {
	defer close(l.done)
	flush := time.NewTicker(flushInterval)
	expire := time.NewTicker(expireInterval)
	defer flush.Stop()
	defer expire.Stop()
	for {
		wake := l.wake
		if l.failing {
			wake = nil // Retry only once per interval.
		}
		select {
		case <-ctx.Done():
			return
		case <-expire.C:
			if err := l.expire(ctx); err != nil && ctx.Err() == nil {
				l.log.Warn("failed to remove expired audit events; retrying later", "error", err)
			}
			continue
		case <-flush.C:
		case <-wake:
		}
		if err := l.flush(ctx); ctx.Err() == nil {
			l.report(err)
		}
	}
}

// report publishes the result of an attempt to store events.
func (l *Log) report(err error) {
	if err != nil {
		l.failures.Inc()
	}
	if l.failing == (err != nil) {
		return
	}
	l.failing = err != nil
	if l.failing {
		l.log.Warn("failed to store audit events; retrying", "events", l.pending.Load(), "error", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failing {
		close(l.mu.failed)
	} else {
		l.mu.failed = make(chan struct{})
	}
}

// flush stores the events that an earlier call failed to store, and then the queued events.
func (l *Log) flush(ctx context.Context) error {
	if l.storing != nil {
		if err := l.store(ctx); err != nil {
			return err
		}
	}
	l.mu.Lock()
	l.storing, l.mu.queue = l.mu.queue, newQueue()
	l.mu.Unlock()
	return l.store(ctx)
}

// store stores the entries of l.storing. After an error, the next call repeats the same command.
func (l *Log) store(ctx context.Context) error {
	q := l.storing
	for len(q.entries) > 0 {
		if l.covered == 0 {
			if err := l.prepareBatch(ctx); err != nil {
				return err
			}
		}
		op := command.RecordAuditEvents{Events: l.batch, ExpireBefore: l.expiryTime()}
		if _, err := cluster.Run(ctx, l.cluster, command.Unrestricted(), command.Command{App: entity.Management, Request: l.request, Op: op}); err != nil {
			return err
		}
		l.pending.Add(-int64(l.covered))
		q.entries = q.entries[l.covered:]
		l.batch = nil
		l.covered = 0
	}
	close(q.stored)
	l.storing = nil
	return nil
}

// prepareBatch converts the first entries of l.storing to the events of one command.
func (l *Log) prepareBatch(ctx context.Context) error {
	var batch []entity.AuditEvent
	covered := 0
	for _, e := range l.storing.entries {
		if len(batch)+maxCopies > command.MaxAuditEvents {
			break
		}
		copies, err := l.copiesOf(ctx, e)
		if err != nil {
			return err
		}
		batch = append(batch, copies...)
		covered++
	}
	l.batch = batch
	l.covered = covered
	l.request = command.RequestID(entity.NewID())
	return nil
}

// copiesOf returns the events to store for an entry, one for each organization that it concerns.
func (l *Log) copiesOf(ctx context.Context, queued *entry) (copies []entity.AuditEvent, err error) {
	e := queued.AuditEvent
	if queued.account.IsZero() {
		return []entity.AuditEvent{e}, nil
	}
	e.Organization = entity.ID{}
	e.OrganizationName = ""
	if queued.account == entity.SuperuserID {
		return []entity.AuditEvent{e}, nil
	}
	var orgs []entity.ID
	err = cluster.Read(ctx, l.cluster, entity.Management, func(v *storage.View) (err error) {
		orgs, err = tables.Keys(v, tables.AdminOrgs.Of(queued.account))
		return err
	})
	if len(orgs) == 0 {
		// Any client may be able to create such an account, so its events must not share a pool
		// with those of the superuser.
		e.Pool = entity.AuditUserChanges
		if e.Result != success {
			e.Pool = entity.AuditDenied
		}
		return []entity.AuditEvent{e}, err
	}
	for _, e.Organization = range orgs[:min(len(orgs), maxCopies)] {
		copies = append(copies, e)
	}
	return copies, err
}

// expiryTime returns the time before which events are removed, or 0 while the clock is in doubt.
func (l *Log) expiryTime() int64 {
	now := time.Now()
	if !l.mayExpire() {
		return 0
	}
	return now.Add(-Retention).UnixMilli()
}

// expire removes expired events. Commands that add events do the same, so this matters only in an
// idle cluster.
func (l *Log) expire(ctx context.Context) error {
	for range 100 {
		var oldest entity.AuditEvent
		err := cluster.Read(ctx, l.cluster, entity.Management, func(v *storage.View) error {
			return tables.Scan(v, tables.AuditEvents, 0, func(_ uint64, e entity.AuditEvent) (bool, error) {
				oldest = e
				return false, nil
			})
		})
		if err != nil {
			return err
		}
		if oldest.Count == 0 || oldest.Time >= l.expiryTime() {
			return nil
		}
		if _, err := cluster.Do(ctx, l.cluster, command.Unrestricted(), entity.Management, command.RecordAuditEvents{ExpireBefore: l.expiryTime()}); err != nil {
			return err
		}
	}
	return nil
}
