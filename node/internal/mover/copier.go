package mover

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// chunkBytes is the uncompressed size at which a chunk is sent. The target's other applications
	// wait while a chunk is being applied.
	chunkBytes = 128 << 10
	// maxRounds limits the rounds between the scan and the fence. The tracker limits their size.
	maxRounds        = 10
	progressInterval = 2 * time.Second
	// lagInterval is the time for which chunks are sent between two checks of the target's replicas.
	lagInterval = 100 * time.Millisecond
	// maxLagDelay limits the wait at each check, so that a stuck replica cannot stop a move.
	maxLagDelay = stallTimeout / 2
)

// copier sends an application's keys to the target. It reads each chunk from a new view, and sends
// a key again whenever the tracker reports a change.
type copier struct {
	*attempt
	tracker  *tracker
	chunk    command.KeyChunk
	reported time.Time // time of the last progress report
	checked  time.Time // time of the last check of the target's replicas
	applied  uint64    // highest log index that one of them had applied at that check
}

// copyAll scans all keys, and then sends rounds of changes until few are left.
//
// It also sends changes during the scan, so that the tracker's memory does not depend on the
// application's size. The scan gets at least half of the chunks.
func (c *copier) copyAll(ctx context.Context) error {
	var nextRound uint64
	for _, span := range c.tracker.spans {
		for cursor := span.Lower; cursor != nil; {
			if c.move.Bytes >= nextRound && c.tracker.backlog() >= chunkBytes {
				sent, err := c.sendChanges(ctx, cursor)
				if err != nil {
					return err
				}
				nextRound = c.move.Bytes + sent
			}
			if err := c.reportProgress(ctx, cursor); err != nil {
				return err
			}
			next, err := c.sendRange(ctx, cursor, span.Upper)
			if err != nil {
				return err
			}
			cursor = next
		}
	}
	for round := 1; ; round++ {
		if err := c.flush(ctx); err != nil {
			return err
		}
		if round > maxRounds || c.tracker.backlog() < chunkBytes {
			return nil
		}
		if _, err := c.sendChanges(ctx, nil); err != nil {
			return err
		}
	}
}

// sendChanges sends the current contents of the changed keys, and returns the size of the chunks
// that it has completed. If cursor is not nil, it omits the keys that the scan has yet to read.
func (c *copier) sendChanges(ctx context.Context, cursor []byte) (uint64, error) {
	if cursor == nil {
		_, cursor = keys.PartitionRange(c.move.From)
	}
	before, limit := c.move.Bytes, string(cursor)
	changes, err := c.tracker.take()
	if err != nil {
		return c.move.Bytes - before, err
	}
	hasNext := func() bool { return len(changes) > 0 && changes[0].lower < limit }
	for hasNext() {
		if r := changes[0]; r.upper != "" {
			changes = changes[1:]
			err = c.replaceRange(ctx, []byte(r.lower), []byte(min(r.upper, limit)))
		} else {
			err = c.fill(ctx, func(v *storage.View) error {
				for hasNext() && changes[0].upper == "" && !c.isFull() {
					key := []byte(changes[0].lower)
					changes = changes[1:]
					if err := c.addKey(v, key); err != nil {
						return err
					}
				}
				return nil
			})
		}
		if err != nil {
			return c.move.Bytes - before, err
		}
	}
	return c.move.Bytes - before, nil
}

func (c *copier) replaceRange(ctx context.Context, lower, upper []byte) (err error) {
	c.chunk.Add(command.KeyChange{Op: command.KeyDeleteRange, Key: lower, Value: upper})
	for lower != nil {
		lower, err = c.sendRange(ctx, lower, upper)
		if err != nil {
			return err
		}
	}
	return nil
}

// sendRange adds the keys of a range until the chunk is full. It returns the lower bound of the
// remaining keys, or nil at the end of the range.
func (c *copier) sendRange(ctx context.Context, lower, upper []byte) (rest []byte, err error) {
	err = c.fill(ctx, func(v *storage.View) error {
		return v.While(lower, upper, func(key, value []byte) (bool, error) {
			err := c.addValue(v, key, value)
			if c.isFull() {
				rest = append(bytes.Clone(key), 0)
			}
			return rest == nil, err
		})
	})
	return rest, err
}

func (c *copier) addKey(v *storage.View, key []byte) error {
	value, found, err := v.Get(nil, key)
	if found {
		return c.addValue(v, key, value)
	}
	c.chunk.Add(command.KeyChange{Op: command.KeyDelete, Key: key})
	return err
}

func (c *copier) addValue(v *storage.View, key, value []byte) (err error) {
	if q, isTask := keys.DecodeQueued(key); isTask { // Every change of a task also writes its queue entry.
		value, _, err = v.Get(nil, tables.Tasks.Key(v.Partition(), q.ID))
	}
	c.chunk.Add(command.KeyChange{Op: command.KeySet, Key: key, Value: value})
	return err
}

func (c *copier) isFull() bool { return len(c.chunk) >= chunkBytes }

// fill calls add with a new view. It closes the view, and then sends the chunk if it is full.
func (c *copier) fill(ctx context.Context, add func(*storage.View) error) error {
	if err := read(c.source, add); err != nil {
		return err
	}
	if !c.isFull() {
		return nil
	}
	return c.flush(ctx)
}

// flush sends the chunk, even if it is empty, and waits until the target has applied it.
func (c *copier) flush(ctx context.Context) error {
	c.before(ctx, StepCopy)
	m := &c.move
	if err := c.awaitReplicas(ctx); err != nil {
		return fmt.Errorf("copy to partition %d: %w", m.To, err)
	}
	m.Sequence++
	if _, err := c.propose(ctx, m.To, m.App, command.LoadKeys{Attempt: m.Attempt, Sequence: m.Sequence, Data: c.chunk.Compress()}); err != nil {
		return fmt.Errorf("copy to partition %d: %w", m.To, err)
	}
	m.Bytes += uint64(len(c.chunk))
	c.tracker.recordSent(len(c.chunk))
	c.chunk = c.chunk[:0]
	return nil
}

// awaitReplicas waits until the target's replicas have applied the chunks from before the previous
// check. A proposal waits only for the leader, so a slower follower would fall ever further behind,
// and delay the reads of all applications in its partition.
func (c *copier) awaitReplicas(ctx context.Context) error {
	if !c.fenced.IsZero() || time.Since(c.checked) < lagInterval {
		return nil
	}
	for deadline := time.Now().Add(maxLagDelay); ; {
		lowest, highest, err := c.host.Progress(ctx, c.move.To)
		isLagging := err == nil && lowest < c.applied
		if !isLagging || time.Now().After(deadline) || !backoff.Sleep(ctx, lagInterval/4) {
			c.checked, c.applied = time.Now(), highest
			return err
		}
	}
}

// reportProgress records the position of the scan, at most once per progressInterval.
func (c *copier) reportProgress(ctx context.Context, cursor []byte) error {
	lower, upper := keys.AppRange(c.move.From, c.move.App)
	if time.Since(c.reported) < progressInterval || bytes.Compare(cursor, lower) <= 0 {
		return nil
	}
	c.reported = time.Now()
	err := read(c.source, func(v *storage.View) error {
		scanned, err := v.Estimate(lower, cursor)
		if err != nil {
			return err
		}
		total, err := v.Estimate(lower, upper)
		c.move.Percent = max(c.move.Percent, uint32(min(99, 100*scanned/max(total, 1))))
		return err
	})
	if err != nil {
		return err
	}
	return c.record(ctx, command.MoveProgress, nil)
}
