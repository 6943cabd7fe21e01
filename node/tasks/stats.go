package tasks

import (
	"cmp"
	"errors"
	"slices"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxCounted is the maximum number of tasks that Stats counts for each combination of partition and
// task state.
const maxCounted = 10_000

// KindStats holds this node's statistics for one task kind. Queued and Dead cover the partitions
// led by the node, and count at most 10,000 tasks per partition.
type KindStats struct {
	Kind     string
	Queued   int
	Dead     int
	Running  int
	Steps    uint64 // number of steps completed since startup
	Finished uint64 // number of tasks completed since startup
	Failures uint64 // number of failed steps since startup
}

func (r *Runner) updateStats(kind string, f func(*KindStats)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if c := r.mu.stats[kind]; c != nil {
		f(c)
	}
}

// Stats returns the statistics for all task kinds, sorted by name. The result also includes kinds
// that have queued tasks but no handler on this node.
func (r *Runner) Stats() []KindStats {
	byKind := map[string]*KindStats{}
	r.mu.Lock()
	for name, c := range r.mu.stats {
		now := *c
		byKind[name] = &now
	}
	r.mu.Unlock()
	for _, p := range r.host.LedPartitions() {
		// Ignore the error. It means that this node no longer leads the partition, and the new
		// leader counts the partition's tasks.
		_ = r.countTasks(p, byKind)
	}
	list := make([]KindStats, 0, len(byKind))
	for _, c := range byKind {
		list = append(list, *c)
	}
	slices.SortFunc(list, func(a, b KindStats) int { return cmp.Compare(a.Kind, b.Kind) })
	return list
}

func (r *Runner) countTasks(p entity.Partition, byKind map[string]*KindStats) (err error) {
	view, err := r.host.View(p)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	for _, state := range []entity.TaskState{entity.TaskReady, entity.TaskDead} {
		if err := countQueue(view, state, byKind); err != nil {
			return err
		}
	}
	return nil
}

func countQueue(view *storage.View, state entity.TaskState, byKind map[string]*KindStats) (err error) {
	resident, err := readResidences(view)
	if err != nil {
		return err
	}
	it, err := view.Scan(keys.QueueRange(view.Partition(), state))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	n := 0
	for ok := it.First(); ok && n < maxCounted; ok = it.Next() {
		n++
		if q, _ := keys.DecodeQueued(it.Key()); !resident[q.App].IsActive() {
			continue
		}
		c := byKind[string(it.Value())]
		if c == nil {
			c = &KindStats{Kind: string(it.Value())}
			byKind[c.Kind] = c
		}
		if state == entity.TaskDead {
			c.Dead++
		} else {
			c.Queued++
		}
	}
	return it.Err()
}
