package tasks

import (
	"errors"
	"math"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// queuedTask is a task's queue entry, with the fields needed for scheduling.
type queuedTask struct {
	keys.Queued
	kind string
}

// never is a timestamp later than the due time of any task.
const never = int64(math.MaxInt64)

// picker chooses the next tasks to run in a partition.
type picker struct {
	passes uint64
	last   map[entity.Priority]entity.AppID // application most recently served at each priority
}

// pick returns up to limit tasks that are currently due, in the order in which they should run. It
// also returns the time at which the next task becomes due. If pick stopped at the limit, that time
// is the sentinel value [never]. All times are in Unix milliseconds.
//
// The capacity function returns the number of additional steps that an application may run. Tasks
// for which skip returns true are omitted.
func (p *picker) pick(v *storage.View, now int64, limit int, capacity func(entity.AppID) int, skip func(queuedTask) bool) (list []queuedTask, next int64, err error) {
	it, err := v.Scan(keys.QueueRange(v.Partition(), entity.TaskReady))
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	picked := map[entity.AppID]int{}
	remaining := func(app entity.AppID) int { return capacity(app) - picked[app] }
	w := queueScan{it: it, partition: v.Partition(), now: now, capacity: remaining, skip: skip, next: never}
	var groups []*priorityGroup
	for ok := it.First(); ok; {
		q, ok2 := keys.DecodeQueued(it.Key())
		if !ok2 {
			return nil, 0, fault.New(fault.Corrupt, "partition %d: malformed task queue key %x", v.Partition(), it.Key())
		}
		groups = append(groups, &priorityGroup{priority: q.Priority})
		ok = q.Priority != math.MaxUint8 && it.SeekGE(w.startKey(q.Priority+1, 0))
	}
	if err := it.Err(); err != nil {
		return nil, 0, err
	}
	p.passes++
	if p.passes%8 == 0 {
		slices.Reverse(groups)
	}
	for _, g := range groups {
		after, known := p.last[g.priority]
		if known && after < math.MaxUint32 {
			if err := w.collect(g, after+1, math.MaxUint32, limit-len(list)); err != nil {
				return nil, 0, err
			}
			if err := w.collect(g, 0, after, limit-len(list)); err != nil {
				return nil, 0, err
			}
		} else if err := w.collect(g, 0, math.MaxUint32, limit-len(list)); err != nil {
			return nil, 0, err
		}
		selected := g.roundRobin(limit - len(list))
		if len(selected) > 0 {
			if p.last == nil {
				p.last = map[entity.Priority]entity.AppID{}
			}
			p.last[g.priority] = g.lastServed(selected)
		}
		for _, q := range selected {
			picked[q.App]++
		}
		list = append(list, selected...)
		if len(list) == limit {
			return list, never, nil
		}
	}
	return list, w.next, nil
}

// queueScan holds the state of a scan of a partition's task queue.
type queueScan struct {
	it        *storage.Iterator
	partition entity.Partition
	now       int64
	capacity  func(entity.AppID) int
	skip      func(queuedTask) bool
	next      int64 // earliest due time among the scanned tasks that are not yet due
	key       []byte
}

// startKey returns the first possible queue key for the given priority and application.
func (w *queueScan) startKey(priority entity.Priority, app entity.AppID) []byte {
	w.key = keys.AppendQueued(w.key[:0], w.partition, keys.Queued{State: entity.TaskReady, Priority: priority, App: app})
	return w.key
}

// priorityGroup holds the due tasks of one priority, grouped by application in round-robin order.
type priorityGroup struct {
	priority entity.Priority
	apps     [][]queuedTask
}

// collect adds the due tasks of the applications in the range [first, last] to g. It stops when g
// has tasks from maxApps applications.
func (w *queueScan) collect(g *priorityGroup, first, last entity.AppID, maxApps int) error {
	for app := first; len(g.apps) < maxApps; {
		if !w.it.SeekGE(w.startKey(g.priority, app)) {
			return w.it.Err()
		}
		q, ok := keys.DecodeQueued(w.it.Key())
		if !ok {
			return fault.New(fault.Corrupt, "partition %d: malformed task queue key %x", w.partition, w.it.Key())
		}
		if q.Priority != g.priority || q.App > last {
			return nil
		}
		if due := w.dueTasks(g.priority, q.App, min(maxApps, w.capacity(q.App))); len(due) > 0 {
			g.apps = append(g.apps, due)
		}
		if q.App == last {
			return w.it.Err()
		}
		app = q.App + 1
	}
	return w.it.Err()
}

// dueTasks returns up to limit due tasks of app. The iterator must be positioned at the
// application's first task of the given priority.
func (w *queueScan) dueTasks(priority entity.Priority, app entity.AppID, limit int) (due []queuedTask) {
	for ok := true; ok && len(due) < limit; ok = w.it.Next() {
		key, ok := keys.DecodeQueued(w.it.Key())
		if !ok || key.Priority != priority || key.App != app {
			return due
		}
		if key.NotBefore > w.now {
			w.next = min(w.next, key.NotBefore)
			return due
		}
		if q := (queuedTask{key, string(w.it.Value())}); !w.skip(q) {
			due = append(due, q)
		}
	}
	return due
}

// roundRobin returns up to limit tasks, taking one task from each application in each round.
func (g *priorityGroup) roundRobin(limit int) (list []queuedTask) {
	for round := 0; ; round++ {
		before := len(list)
		for _, due := range g.apps {
			if round < len(due) && len(list) < limit {
				list = append(list, due[round])
			}
		}
		if len(list) == before {
			return list
		}
	}
}

// lastServed returns the last application that got a task in the first round of a round-robin
// selection. Its argument must be a list of tasks returned by roundRobin.
func (g *priorityGroup) lastServed(selected []queuedTask) entity.AppID {
	return selected[min(len(selected), len(g.apps))-1].App
}
