package changes

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/panics"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// minRoundDelay is the minimum delay between two journal scans (rounds) of a tailer. To give
	// priority to writes regardless of the number of subscribers, the delay is also at least
	// delayFactor times the duration of the previous round.
	minRoundDelay = 10 * time.Millisecond
	delayFactor   = 3
	// deliveryBatchSize is the number of subscribers that the tailer notifies at a time. It pauses
	// between batches to leave CPU time for writes.
	//
	// maxDeliveryWait is the maximum time that the tailer waits for the subscribers in a batch to
	// write their messages. Any that take longer are assumed to have slow clients.
	deliveryBatchSize = 64
	maxDeliveryWait   = 50 * time.Millisecond
	// rebuildFactor limits how often a tailer rebuilds the index that matches changes to subscriber
	// groups. The interval between rebuilds is at least this multiple of the duration of the last
	// rebuild. Subscribers in new groups build their own messages until the next rebuild.
	rebuildFactor = 20
	// After idle streams have rechecked their callers' access, the next recheck is delayed by
	// minRecheckDelay or by recheckDelayPerStream for each stream, whichever is longer. The delay
	// bounds the CPU time that frequent changes to accounts can cause.
	minRecheckDelay       = time.Second
	recheckDelayPerStream = 500 * time.Microsecond
)

// roundLimit limits the changes that a tailer reads in one round. Any remaining changes are read in
// the next round, and clients receive "more": true.
var roundLimit = batchLimit{changes: 1 << 20, bytes: 16 << 20}

// tailer follows the log on behalf of all up-to-date subscribers of an application. It is reference
// counted and stops when the last subscriber releases it.
type tailer struct {
	handlers *Handlers
	app      entity.AppID
	wake     chan struct{}
	ctx      context.Context // canceled when the node can no longer serve the application, or shuts down
	stop     context.CancelFunc
	refs     int // number of subscribers; guarded by Handlers.mu

	// authorizing is held while a subscriber rechecks its caller's access, because one change can make
	// all of them do so. A check may block, so it cannot hold a CPU slot.
	authorizing sync.Mutex

	accessChanged chan struct{} // signals that credentials or permissions may have changed
	trimDue       atomic.Bool   // true if removed groups, which are no longer charged, hold too much memory
	rechecks      atomic.Uint64 // starts at 1, and increases whenever all streams must recheck their callers' access

	// The following fields are accessed only by the tailer's goroutine.
	polled      entity.Partition // partition whose commit index is being polled; 0 before the first round
	stopPolling func()
	sources     []*source
	owners      []scopeOwner // for each compiled query in sources, the subscriber group and query that it was compiled from
	indexed     struct {
		groups []*subscriberGroup
		at     time.Time
		took   time.Duration
	}
	collections map[string]collectionState // state of each subscribed collection, by name
	version     entity.Version
	watches     watchIndex
	upToDate    time.Time
	worker      worker
	memory      fairshare.Reservation // memory reserved for the current round, until its messages are delivered
	cache       fairshare.Reservation // memory reserved for the cached last message of each group

	mu struct {
		sync.Mutex
		at     uint64 // log index up to which all waiting subscribers have received every change
		groups map[fingerprint]*subscriberGroup
		// true if subscriber groups were added or removed since the last rebuild of the query index
		changed   bool
		removed   int                           // total size of the indexed groups that were removed since the last trim
		unindexed map[*subscriberGroup]struct{} // subscriber groups created since the last rebuild of the query index
		recent    []*subscriberGroup            // groups that have a cached last message
		watching  watchGroups
	}
}

// subscriberGroup is a set of subscribers that receive identical messages.
type subscriberGroup struct {
	feed        *feed // feed that represents the whole group; it supplies the compiled queries and their fingerprint
	usesAccount bool  // true if the query results depend on the viewer's groups or properties
	refs        int
	size        int // approximate memory of the queries, in bytes
	waiting     map[*waiter]struct{}

	cachedSince uint64 // log index after which the group's cached last message contains every change
	// last is the group's most recent message, kept for subscribers that were busy when it was
	// delivered. It is nil if the group's query results have not changed.
	last *message

	// A group with watches uses only refs, waiting and the following fields.
	watches *watchSet
	watcher *watcher
	checked bool // true once a round has filed the watches
}

// notIndexed is the value of cachedSince for a new subscriber group whose queries the tailer does
// not evaluate yet.
const notIndexed = math.MaxUint64

// scopeOwner identifies the subscriber group and the query that a [query.Scope] was compiled for.
type scopeOwner struct {
	subscriberGroup *subscriberGroup
	queryIndex      int
}

// collectionState holds the properties of a collection that its live query messages depend on.
// Values are compared with ==.
type collectionState struct {
	id         entity.CollectionID // collection ID; zero if the collection does not exist
	hasJournal bool                // true if the collection has a journal
	floor      uint64              // log index at which the journal starts; it contains only later changes
	basis      query.Basis
}

// deliveryBatch tracks the progress of a batch of subscribers that are notified together.
type deliveryBatch struct {
	remaining  int           // number of subscribers that must still write their message before mostlyDone is closed
	mostlyDone chan struct{} // closed when most subscribers in the batch have written their message
}

// delivery pairs a message with the subscriber that receives it.
type delivery struct {
	to      *waiter
	message *message
}

// waiter is the state of one subscriber within a subscriber group.
type waiter struct {
	subscriberGroup *subscriberGroup
	pendingBatch    *deliveryBatch // batch that awaits this subscriber's acknowledgment; nil if there is none
	from            uint64         // log index up to which the subscriber had received all changes when its last wait ended
	clock           int64          // like from, for the time; set only if the subscriber has watches
	// inbox receives exactly one value each time the subscriber waits for the tailer. The value is
	// the next message, or nil if the subscriber must build that message itself.
	inbox  chan *message
	stream *stream // stream to wake when the wait ends; nil if a goroutine is blocked on inbox
}

// waitedPosition returns the feed's position at the end of its last wait.
func (f *feed) waitedPosition() feedPosition {
	at := positionAfter(f.waiter.from)
	at.clock = f.waiter.clock
	at.limited = f.at.limited
	return at
}

// send delivers m, which may be nil, and wakes the waiting subscriber.
func (w *waiter) send(m *message) {
	w.inbox <- m // This never blocks, because inbox is buffered and each wait receives one message.
	if w.stream != nil {
		w.stream.wake()
	}
}

// onChange is the callback that the node invokes after a change. It signals the tailer of app, or
// all tailers if the change may concern every application.
func (h *Handlers) onChange(app entity.AppID, collection entity.CollectionID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if t := h.mu.tails[app]; t != nil {
		t.signal()
		if collection == 0 {
			notify(t.accessChanged)
		}
	}
	if app > entity.Management {
		return
	}
	for _, t := range h.mu.tails { // The registry holds API keys, client secrets and administrators.
		notify(t.accessChanged)
		if app == entity.NoApp {
			t.signal()
		}
	}
}

func (t *tailer) signal() { notify(t.wake) }

func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // A signal is already pending.
	}
}

// recheckAccess makes every stream recheck its caller's access, so that an idle stream closes when
// its credentials are revoked. It returns the minimum delay before the next call.
func (t *tailer) recheckAccess() time.Duration {
	t.rechecks.Add(1) // A stream that is busy now sees this value when it next waits.
	t.mu.Lock()
	defer t.mu.Unlock()
	var delay time.Duration
	for _, a := range slices.AppendSeq(slices.Collect(maps.Values(t.mu.groups)), maps.Values(t.mu.watching.bySet)) {
		for w := range a.waiting {
			if w.stream != nil {
				w.stream.wake()
				delay += recheckDelayPerStream
			}
		}
	}
	return max(minRecheckDelay, delay)
}

// acquireTailer returns the tailer of a feed's application, and starts one if necessary. The caller
// must release it with releaseTailer.
func (h *Handlers) acquireTailer(f *feed) *tailer {
	app := f.app.Number
	h.mu.Lock()
	defer h.mu.Unlock()
	t := h.mu.tails[app]
	if t == nil {
		t = &tailer{handlers: h, app: app, wake: make(chan struct{}, 1), accessChanged: make(chan struct{}, 1), upToDate: time.Now()}
		t.rechecks.Store(1)
		t.mu.groups, t.mu.unindexed = map[fingerprint]*subscriberGroup{}, map[*subscriberGroup]struct{}{}
		t.mu.watching = watchGroups{bySet: map[*watchSet]*subscriberGroup{}, unfiled: map[*subscriberGroup]struct{}{}}
		t.watches = watchIndex{table: watchTable{}, usesAccount: map[*watcher]struct{}{}}
		t.ctx, t.stop = context.WithCancel(h.ctx)
		budget := h.Resources.NewBudget(serverClient(f.app))
		t.memory, t.cache = budget.Reservation(freeBytes), budget.Reservation(freeBytes)
		t.worker = worker{ctx: t.ctx, budget: budget, shared: true, memory: &t.memory, clockScans: h.counts.clockScans}
		h.mu.tails[app] = t
		h.running.Go(func() {
			if !panics.Run(h.Log, "live query tailer", func() { t.run(t.ctx) }) && t.ctx.Err() == nil {
				t.shutdown()
			}
		})
	}
	t.refs++
	f.tail = t
	return t
}

// releaseTailer permanently removes a feed from its tailer.
func (h *Handlers) releaseTailer(t *tailer, f *feed) {
	t.mu.Lock()
	t.unsubscribeLocked(&f.waiter)
	t.mu.Unlock()
	h.mu.Lock()
	defer h.mu.Unlock()
	t.refs--
	if t.refs == 0 {
		t.stop()
		if h.mu.tails[t.app] == t {
			delete(h.mu.tails, t.app)
		}
	}
}

// join registers a feed to receive the tailer's next message, which may be available immediately.
// It returns false if the feed has missed changes that the tailer can no longer supply. The
// morePending argument is true if the client's last message announced further changes. In that
// case, join also returns false if the tailer cannot supply those changes.
func (t *tailer) join(f *feed, morePending bool) bool {
	w := &f.waiter
	t.mu.Lock()
	defer t.mu.Unlock()
	w.acknowledge()
	at := f.at.lastCompleteIndex()
	a := t.mu.groups[f.sharingKey]
	if f.at.listing || f.at.pending != 0 {
		return false
	}
	if f.watches != nil {
		return !morePending && at >= f.viewIndex && t.joinWatching(f, at)
	}
	if at < t.mu.at && (a == nil || at < a.cachedSince) {
		return false
	}
	// If the tailer is behind the view of a truncated message, its next message would declare a mix
	// of two states complete.
	if max(at, t.mu.at) < f.viewIndex {
		return false
	}
	if morePending && !a.canContinueFrom(at) {
		return false
	}
	if len(t.mu.groups) == 0 {
		t.mu.at = at
		t.signal() // The tailer was idle, so wake it to read any changes after the feed's position.
	}
	if a == nil {
		a = &subscriberGroup{
			feed:    &feed{handlers: f.handlers, app: f.app, queries: f.queries, multiQuery: f.multiQuery, scopes: f.scopes, fingerprint: f.fingerprint, sharingKey: f.sharingKey, strict: f.strict, hashes: f.hashes},
			waiting: map[*waiter]struct{}{}, cachedSince: notIndexed, size: max(freeBytes, f.parsed+f.compiled),
		}
		for i, s := range f.scopes {
			a.usesAccount = a.usesAccount || s.UsesAccount() || f.queries[i].teamList != nil
		}
		t.mu.groups[f.sharingKey], t.mu.changed = a, true
		t.mu.unindexed[a] = struct{}{}
	}
	if w.subscriberGroup != a {
		t.unsubscribeLocked(w)
		// Share one copy of the compiled queries among all members of the group.
		w.subscriberGroup, f.scopes = a, a.feed.scopes
		a.refs++
	}
	w.from = at
	if a.last != nil && at < a.last.at.Index {
		w.inbox <- a.last
		return true
	}
	w.from = max(at, t.mu.at)
	a.waiting[w] = struct{}{}
	return true
}

// canContinueFrom reports whether the group has changes after the log index at, or its last message
// announced further changes. The group may be nil.
func (a *subscriberGroup) canContinueFrom(at uint64) bool {
	if a == nil || a.last == nil {
		return false
	}
	return a.last.more || at < a.last.at.Index
}

// leave cancels a feed's wait and advances the feed to the tailer's position. It returns false if a
// message has already been assigned to the feed.
func (t *tailer) leave(f *feed) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := &f.waiter
	if _, waits := w.subscriberGroup.waiting[w]; !waits {
		return false
	}
	delete(w.subscriberGroup.waiting, w)
	t.skipUnaffected(w)
	f.at = f.waitedPosition()
	return true
}

// acknowledge records that the subscriber has written the message that it received. The caller must
// hold the tailer's mutex.
func (w *waiter) acknowledge() {
	if w.pendingBatch == nil {
		return
	}
	w.pendingBatch.remaining--
	if w.pendingBatch.remaining == 0 {
		close(w.pendingBatch.mostlyDone)
	}
	w.pendingBatch = nil
}

func (t *tailer) unsubscribeLocked(w *waiter) {
	w.acknowledge()
	a := w.subscriberGroup
	if a == nil {
		return
	}
	w.subscriberGroup = nil
	delete(a.waiting, w)
	a.refs--
	if a.refs > 0 {
		return
	}
	if a.watches != nil {
		t.removeWatching(a)
		return
	}
	if a.cachedSince != notIndexed {
		// The allowance grows with the index, because a trim forces a rebuild.
		t.mu.removed += a.size
		if t.mu.removed > 256<<10+freeBytes*len(t.mu.groups) {
			t.trimDue.Store(true)
			t.signal()
		}
	}
	delete(t.mu.unindexed, a)
	if t.mu.groups[a.feed.sharingKey] == a {
		delete(t.mu.groups, a.feed.sharingKey)
		t.mu.changed = true
	}
}

// run processes changes as they arrive, until ctx is canceled or the node can no longer serve the
// application.
func (t *tailer) run(ctx context.Context) {
	var err error
	if t.stopPolling, err = t.handlers.Cluster.PollCommitIndex(ctx, t.app); err != nil {
		t.shutdown()
		return
	}
	defer func() { t.stopPolling() }()
	defer t.cache.Release()
	defer t.memory.Release()
	confirm := time.NewTicker(t.handlers.cfg.KeepAliveInterval)
	defer confirm.Stop()
	var confirming chan bool // non-nil while confirmUpToDate is running
	// Exactly one of these channels is nil at any time.
	accessChanged, mayRecheck := t.accessChanged, (<-chan time.Time)(nil)
	for {
		select {
		case <-ctx.Done():
			return
		case <-accessChanged:
			accessChanged, mayRecheck = nil, time.After(t.recheckAccess())
			continue
		case <-mayRecheck:
			accessChanged, mayRecheck = t.accessChanged, nil
			continue
		case ok := <-confirming:
			confirming = nil
			if ok {
				t.upToDate = time.Now()
			}
			continue
		case <-confirm.C:
			if time.Since(t.upToDate) > t.handlers.cfg.Timeout {
				t.handlers.Log.Info("failed to confirm that the node is up to date; closing live query streams", "application", t.app)
				t.shutdown()
				return
			}
			t.trim()
			if confirming == nil {
				confirming = make(chan bool, 1)
				result, names := confirming, t.collectionNames()
				t.handlers.running.Go(func() {
					defer close(result)
					panics.Run(t.handlers.Log, "live query tailer", func() { result <- t.confirmUpToDate(ctx, names) })
				})
			}
		case <-t.watches.nextTick():
		case <-t.wake:
		}
		t.worker.busy = 0
		t.worker.inUse = 0
		t.worker.pauses = 0
		t.worker.pauseLimit = roundPauses()
		list, err := t.round(ctx)
		if err != nil {
			if ctx.Err() == nil {
				t.handlers.Log.Info("failed to read changes; closing live query streams", "application", t.app, "error", err)
				t.shutdown()
			}
			return
		}
		delivering := time.Now()
		sent := t.deliver(ctx, list)
		t.memory.Release()
		if t.trimDue.Load() {
			t.trim()
		}
		idle := time.Since(delivering) - sent
		wait(ctx, nil, max(minRoundDelay, delayFactor*(t.worker.busy+sent)-idle))
	}
}

// trim frees the cached last message of each subscriber group, and the compiled queries of groups
// that have been removed. An idle tailer would otherwise keep both in memory until the next change.
func (t *tailer) trim() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.ContainsFunc(t.mu.recent, func(a *subscriberGroup) bool { return a.last != nil && a.last.more }) {
		return // Keep the cache, because more changes are about to be delivered.
	}
	t.dropRecent()
	t.mu.removed = 0
	t.trimDue.Store(false)
	if t.mu.changed { // Free the outdated index. The next journal scan rebuilds it.
		t.sources = nil
		t.owners = nil
		t.collections = nil
		t.indexed.groups = nil
		t.indexed.at = time.Time{}
	}
}

// dropRecent discards the cached last message of every subscriber group. The caller must hold t.mu.
func (t *tailer) dropRecent() {
	for _, a := range t.mu.recent {
		if a.last != nil {
			a.cachedSince, a.last = a.last.at.Index, nil
		}
	}
	t.mu.recent = nil
	t.cache.Release()
}

// deliver sends messages to subscribers in batches and returns the time spent working. Once most
// subscribers in a batch have written their message, deliver sleeps for as long as the batch took.
// It does not wait for the remaining subscribers, whose clients may be slow.
func (t *tailer) deliver(ctx context.Context, list []delivery) (work time.Duration) {
	for step := range slices.Chunk(list, deliveryBatchSize) {
		start := time.Now()
		var pendingBatch *deliveryBatch
		if len(step) == deliveryBatchSize {
			pendingBatch = &deliveryBatch{remaining: deliveryBatchSize - deliveryBatchSize/8, mostlyDone: make(chan struct{})}
			t.mu.Lock()
			for _, d := range step {
				d.to.pendingBatch = pendingBatch
			}
			t.mu.Unlock()
		}
		for i, d := range step {
			d.to.send(d.message)
			step[i].message = nil
		}
		if pendingBatch != nil {
			wait(ctx, pendingBatch.mostlyDone, maxDeliveryWait)
			took := time.Since(start)
			work += took
			wait(ctx, nil, took)
		}
	}
	return work
}

// wait blocks until the done channel is closed, ctx is canceled or the given duration has elapsed.
func wait(ctx context.Context, done <-chan struct{}, most time.Duration) {
	timer := time.NewTimer(most)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-done:
	case <-ctx.Done():
	}
}

// shutdown closes all streams of the tailer. Later subscribers start a new tailer.
func (t *tailer) shutdown() {
	t.handlers.mu.Lock()
	if t.handlers.mu.tails[t.app] == t {
		delete(t.handlers.mu.tails, t.app)
	}
	t.handlers.mu.Unlock()
	t.stop()
}

// collectionNames returns the names of the collections that have subscribers.
func (t *tailer) collectionNames() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := map[string]bool{}
	for _, a := range t.mu.groups {
		for _, s := range a.feed.scopes {
			all[s.From.Name] = true
		}
	}
	for target, buckets := range t.watches.table {
		if buckets.needsJournal() {
			all[target.name] = true
		}
	}
	return slices.Collect(maps.Keys(all))
}

// confirmUpToDate reports whether this node has current copies of the application's data and of the
// records that control access to it. It also extends the lifetime of the journals of the named
// collections.
func (t *tailer) confirmUpToDate(ctx context.Context, names []string) bool {
	ctx, cancel := context.WithTimeout(entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()}), t.handlers.cfg.Timeout/2)
	defer cancel()
	if _, err := t.handlers.Cluster.Version(ctx, entity.Management); err != nil {
		return false
	}
	var expiring []string
	err := cluster.Read(ctx, t.handlers.Cluster, t.app, func(v *storage.View) error {
		for _, name := range names {
			id, exists, err := storage.ReadCollectionID(v, t.app, name)
			if err != nil {
				return err
			}
			if !exists {
				continue
			}
			head, _, err := tables.Journals.Of(t.app).Get(v, id)
			if err != nil {
				return err
			}
			if time.Until(time.UnixMilli(head.Until)) < t.handlers.cfg.Retention/4*3 {
				expiring = append(expiring, name)
			}
		}
		return nil
	})
	for _, name := range expiring {
		keep := command.KeepChanges{Collection: name, Until: time.Now().Add(t.handlers.cfg.Retention).UnixMilli()}
		if _, err := cluster.Do(ctx, t.handlers.Cluster, command.Unrestricted(), t.app, keep); err != nil {
			t.handlers.Log.Info("failed to extend journal lifetime; will retry", "application", t.app, "collection", name, "error", err)
		}
	}
	return err == nil
}
