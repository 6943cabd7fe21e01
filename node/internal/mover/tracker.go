package mover

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// maxBacklog is the size of the unsent changes above which an application's writes are delayed.
	maxBacklog = 512 << 10
	// stallTimeout is the time without progress after which writes are no longer delayed, so that an
	// unavailable target does not stop the application.
	stallTimeout = time.Second
	// maxTrackedBytes limits a tracker's memory, and changeOverhead is counted for each change.
	maxTrackedBytes = 64 << 20
	changeOverhead  = 64
)

var errBacklog = errors.New("the application changed too many keys while the target made no progress")

// change is a deleted range or, if upper is empty, a changed key.
type change struct{ lower, upper string }

// tracker collects the keys of one application that the state machine changes. It is safe for
// concurrent use.
type tracker struct {
	app   entity.AppID
	spans []storage.KeySpan

	mu struct {
		sync.Mutex
		changes  map[change]struct{}
		memory   int // estimated size of changes
		backlog  int // estimated size of the changed keys and their values
		sent     int // number of bytes sent since the last call of take
		lastSent time.Time
	}
}

func newTracker(p entity.Partition, app entity.AppID) *tracker {
	t := &tracker{app: app, spans: storage.MovingSpans(p, app)}
	t.mu.changes = map[change]struct{}{}
	return t
}

// note records the changes of a committed batch.
func (t *tracker) note(b *storage.Batch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b.EachChange(func(lower, upper []byte, size int) {
		for _, span := range slices.Backward(t.spans) {
			if upper != nil {
				if c := (change{max(string(lower), string(span.Lower)), min(string(upper), string(span.Upper))}); c.lower < c.upper {
					t.add(c, 0)
				}
			} else if span.Contains(lower) {
				t.add(change{lower: string(lower)}, size)
				return
			}
		}
	})
}

// add records a change. The caller must hold t.mu.
func (t *tracker) add(c change, size int) {
	if _, known := t.mu.changes[c]; !known && t.mu.memory <= maxTrackedBytes {
		t.mu.changes[c] = struct{}{}
		t.mu.memory += len(c.lower) + len(c.upper) + changeOverhead
		t.mu.backlog += len(c.lower) + len(c.upper) + size
	}
}

// take returns the sorted changes since its last call. Any view that is opened later includes them.
func (t *tracker) take() ([]change, error) {
	t.mu.Lock()
	changes, memory := t.mu.changes, t.mu.memory
	t.mu.changes = map[change]struct{}{}
	t.mu.memory = 0
	t.mu.backlog = 0
	t.mu.sent = 0
	t.mu.Unlock()
	if memory > maxTrackedBytes {
		return nil, errBacklog
	}
	return slices.SortedFunc(maps.Keys(changes), func(a, b change) int { return strings.Compare(a.lower, b.lower) }), nil
}

func (t *tracker) backlog() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.backlog
}

func (t *tracker) recordSent(size int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.sent, t.mu.lastSent = t.mu.sent+size, time.Now()
}

// isAhead reports whether the application's writes should wait. Beyond maxBacklog, they may change
// a quarter as much as is being sent, so the rounds shrink, and no write waits for a whole round.
func (t *tracker) isAhead() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.backlog > maxBacklog+t.mu.sent/4 && time.Since(t.mu.lastSent) < stallTimeout
}
