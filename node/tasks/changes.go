package tasks

import (
	"bytes"
	"context"
	"errors"
	"sort"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	// trimInterval is the interval at which old entries are deleted from a partition's change
	// journals. trimIdleInterval applies instead if the partition has no journals.
	trimInterval     = time.Minute
	trimIdleInterval = 5 * time.Minute
	// journalsPerGroup is the number of journals above which an application takes several steps.
	journalsPerGroup = 200
)

// TrimJournals returns the task kind that limits the size of change journals. The task deletes
// expired journals and changes that are older than retention. If an application's journals exceed
// maxBytes on disk, it also deletes their oldest changes. Each step handles one page of journals.
func TrimJournals(retention time.Duration, maxBytes uint64) Kind {
	return Kind{Name: entity.TaskTrimJournals, EveryPartition: true, Delay: trimInterval, Run: func(ctx context.Context, job *Job) (Step, error) {
		var groups []journalGroup
		var trims []journalTrim
		step, err := job.sweepStep(min(trimInterval, retention), func(v *storage.View, from []byte) (next []byte, err error) {
			if groups, next, err = journalPage(v, from); err == nil {
				trims, err = planTrims(v, groups, job.Now, retention, maxBytes)
			}
			return next, err
		})
		if err != nil {
			return Step{}, err
		}
		for _, c := range trims {
			// NotFound means that the application has been deleted. A throttled application must not
			// delay the others, so its journals are left for the next sweep.
			err := job.Propose(ctx, c.app, c.op)
			if err != nil && !fault.Is(err, fault.NotFound) && !fault.Is(err, fault.Overloaded) {
				return Step{}, err
			}
		}
		if len(groups) == 0 && len(job.Task.Body) == 0 {
			step.NotBefore = job.Now.Add(trimIdleInterval)
		}
		return step, nil
	}}
}

// journalGroup holds consecutive journals of one application.
type journalGroup struct {
	list    []storage.CollectionJournal
	partial bool // whether the application has further journals in other pages
}

// journalPage returns fewer than 2*journalsPerGroup journals, starting at the given key. It also
// returns the key at which to resume, or nil if none remain. Both keys omit the partition prefix.
func journalPage(v *storage.View, from []byte) (groups []journalGroup, next []byte, err error) {
	lower, upper := tables.Journals.Range(v.Partition())
	if len(from) > 0 {
		lower = append(lower[:4:4], from...)
	}
	count := 0
	err = v.While(lower, upper, func(key, value []byte) (bool, error) {
		app, c, j, err := tables.DecodeGrouped(tables.Journals, key, value)
		if err != nil {
			return false, err
		}
		if len(groups) == 0 || groups[len(groups)-1].list[0].App != app {
			if count >= journalsPerGroup {
				start, _ := tables.Journals.Of(app).Range(v.Partition())
				next = start[4:]
				return false, nil
			}
			// A page starts at the key of a journal only if it continues an application.
			groups = append(groups, journalGroup{partial: bytes.Equal(key, lower)})
		}
		g := &groups[len(groups)-1]
		if len(g.list) == journalsPerGroup {
			g.partial, next = true, bytes.Clone(key[4:])
			return false, nil
		}
		g.list = append(g.list, storage.CollectionJournal{App: app, Collection: c, Journal: j})
		count++
		return true, nil
	})
	return groups, next, err
}

// sizeLimit returns the group's part of its application's limit, in proportion to its disk usage.
func (g *journalGroup) sizeLimit(v *storage.View, maxBytes uint64) (uint64, error) {
	if !g.partial {
		return maxBytes, nil
	}
	size := func(first, last entity.CollectionID) (uint64, error) {
		lower, _ := keys.ChangeRange(v.Partition(), g.list[0].App, first)
		_, upper := keys.ChangeRange(v.Partition(), g.list[0].App, last)
		return v.Estimate(lower, upper)
	}
	total, err := size(0, ^entity.CollectionID(0))
	if err != nil {
		return maxBytes, err
	}
	if total <= maxBytes {
		return maxBytes, nil
	}
	own, err := size(g.list[0].Collection, g.list[len(g.list)-1].Collection)
	return uint64(float64(maxBytes) * float64(own) / float64(total)), err
}

// journalTrim describes a range of entries to delete from a change journal.
type journalTrim struct {
	app entity.AppID
	op  command.CutChanges
}

// planTrims returns the ranges to delete from a page of journals.
func planTrims(v *storage.View, groups []journalGroup, now time.Time, retention time.Duration, maxBytes uint64) (trims []journalTrim, err error) {
	resident, err := readResidences(v)
	if err != nil {
		return nil, err
	}
	for _, g := range groups {
		if !resident[g.list[0].App].IsActive() {
			continue
		}
		applied, err := storage.AppIndex(v, g.list[0].App)
		if err != nil {
			return nil, err
		}
		limit, err := g.sizeLimit(v, maxBytes)
		if err != nil {
			return nil, err
		}
		more, err := planAppTrims(v, g.list, applied, now, retention, limit)
		if err != nil {
			return nil, err
		}
		trims = append(trims, more...)
	}
	return trims, nil
}

// planAppTrims returns the ranges to delete from the journals of one application.
func planAppTrims(v *storage.View, list []storage.CollectionJournal, applied uint64, now time.Time, retention time.Duration, maxBytes uint64) (trims []journalTrim, err error) {
	// size estimates the disk space used by the changes at or after a log index.
	size := func(from uint64) (sum uint64) {
		for _, j := range list {
			_, upper := keys.ChangeRange(v.Partition(), j.App, j.Collection)
			n, sizeErr := v.Estimate(keys.AppendChange(nil, v.Partition(), j.App, j.Collection, keys.Change{Index: from}), upper)
			sum, err = sum+n, errors.Join(err, sizeErr)
		}
		return sum
	}
	var minIndex uint64
	if size(0) > maxBytes {
		minIndex = uint64(sort.Search(int(applied), func(i int) bool { return size(uint64(i)) <= maxBytes }))
	}
	for _, j := range list {
		name, ok, nameErr := storage.CollectionName(v, j.App, j.Collection)
		err = errors.Join(err, nameErr)
		if err != nil {
			return trims, err
		}
		if !ok {
			return trims, nil
		}
		if j.Until < now.UnixMilli() {
			trims = append(trims, journalTrim{j.App, command.CutChanges{Collection: name, Until: j.Until}})
			continue
		}
		before, timeErr := changedSince(v, &j, now.Add(-retention).UnixMilli(), applied)
		err = errors.Join(err, timeErr)
		before = max(before, minIndex)
		if before > j.Floor+1 {
			trims = append(trims, journalTrim{j.App, command.CutChanges{Collection: name, Before: before}})
		}
	}
	return trims, err
}

// changedSince returns the log index of the first change in journal j that was made at or after the
// given time. It returns 0 if the journal has no changes before that time. The result is
// approximate because the clocks of successive leaders may differ.
func changedSince(v *storage.View, j *storage.CollectionJournal, since int64, applied uint64) (index uint64, err error) {
	it, err := v.Scan(keys.ChangeRange(v.Partition(), j.App, j.Collection))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	older := func() bool {
		r, readErr := entity.DecodeJournalEntry(it.Value())
		err = errors.Join(err, readErr)
		return readErr == nil && r.Time < since
	}
	if !it.First() || !older() {
		return 0, errors.Join(err, it.Err())
	}
	from := j.Floor
	n := sort.Search(int(applied-from)+1, func(i int) bool {
		at := keys.AppendChange(nil, v.Partition(), j.App, j.Collection, keys.Change{Index: from + uint64(i)})
		return !it.SeekGE(at) || !older()
	})
	return from + uint64(n), errors.Join(err, it.Err())
}
