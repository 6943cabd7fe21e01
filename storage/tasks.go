package storage

import (
	"bytes"
	"cmp"
	"errors"
	"math"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// Tasks returns up to limit tasks in the given state, in queue order, and reports whether there are
// more.
func Tasks(v *View, state entity.TaskState, limit int) (list []entity.Task, more bool, err error) {
	it, err := v.Scan(keys.QueueRange(v.Partition(), state))
	if err != nil {
		return nil, false, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		if len(list) == limit {
			return list, true, nil
		}
		q, ok := keys.DecodeQueued(it.Key())
		if !ok {
			return nil, false, fault.New(fault.Corrupt, "partition %d: malformed task queue key %x", v.Partition(), it.Key())
		}
		t, ok, err := tables.Tasks.Get(v, q.ID)
		if err != nil {
			return nil, false, err
		}
		if !ok {
			return nil, false, fault.New(fault.Corrupt, "partition %d: task %s is queued but has no record", v.Partition(), q.ID)
		}
		list = append(list, t)
	}
	return list, false, it.Err()
}

// TasksOf returns up to limit tasks of an application and reports whether there are more. Ready
// tasks precede permanently failed ones, and each group is in queue order. TasksOf needs only a few
// seeks per priority level, regardless of how many tasks other applications have queued.
func TasksOf(v *View, app entity.AppID, limit int) (list []entity.Task, more bool, err error) {
	for _, state := range []entity.TaskState{entity.TaskReady, entity.TaskDead} {
		it, err := v.Scan(keys.QueueRange(v.Partition(), state))
		if err != nil {
			return nil, false, err
		}
		list, more, err = tasksOf(v, it, app, list, limit)
		if err := errors.Join(err, it.Close()); err != nil {
			return list, more, err
		}
		if more {
			return list, true, nil
		}
	}
	return list, false, nil
}

// TasksOfKind returns an application's tasks of the given kind, oldest first. It scans the
// application's queue, which is limited by [entity.MaxTasks], and reads only the records of
// matching tasks.
func TasksOfKind(v *View, app entity.AppID, kind string) (list []entity.Task, err error) {
	for _, state := range []entity.TaskState{entity.TaskReady, entity.TaskDead} {
		for priority := entity.Urgent; priority <= entity.Idle; priority++ {
			it, err := v.Scan(keys.QueuedRange(v.Partition(), state, priority, app))
			if err != nil {
				return nil, err
			}
			for ok := it.First(); ok && err == nil; ok = it.Next() {
				q, valid := keys.DecodeQueued(it.Key())
				if !valid {
					err = fault.New(fault.Corrupt, "partition %d: malformed task queue key %x", v.Partition(), it.Key())
				} else if string(it.Value()) == kind {
					var t entity.Task
					t, _, err = tables.Tasks.Get(v, q.ID)
					list = append(list, t)
				}
			}
			if err = errors.Join(err, it.Err(), it.Close()); err != nil {
				return nil, err
			}
		}
	}
	slices.SortFunc(list, func(a, b entity.Task) int {
		return cmp.Or(cmp.Compare(a.Created, b.Created), bytes.Compare(a.ID[:], b.ID[:]))
	})
	return list, nil
}

func tasksOf(v *View, it *Iterator, app entity.AppID, list []entity.Task, limit int) ([]entity.Task, bool, error) {
	for ok := it.First(); ok; {
		q, valid := keys.DecodeQueued(it.Key())
		if !valid {
			return nil, false, fault.New(fault.Corrupt, "partition %d: malformed task queue key %x", v.Partition(), it.Key())
		}
		switch {
		case q.App < app:
			ok = it.SeekGE(keys.AppendQueued(nil, v.Partition(), keys.Queued{State: q.State, Priority: q.Priority, App: app}))
			continue
		case q.App > app:
			if q.Priority == math.MaxUint8 {
				return list, false, it.Err()
			}
			ok = it.SeekGE(keys.AppendQueued(nil, v.Partition(), keys.Queued{State: q.State, Priority: q.Priority + 1}))
			continue
		case len(list) == limit:
			return list, true, nil
		}
		t, found, err := tables.Tasks.Get(v, q.ID)
		if err != nil {
			return nil, false, err
		}
		if !found {
			return nil, false, fault.New(fault.Corrupt, "partition %d: task %s is queued but has no record", v.Partition(), q.ID)
		}
		list = append(list, t)
		ok = it.Next()
	}
	return list, false, it.Err()
}
