package tasks

import (
	"context"
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Limits for one step of a task that adds activities to feeds.
const (
	// fanOutEntries is the maximum number of feed entries added per step. It is exceeded only if a
	// single feed needs more entries.
	fanOutEntries = 512
	fanOutEdges   = 10_000 // maximum number of edges scanned per step
)

// FanOut returns the task kind that adds activities to the feeds of their recipients. It is used
// when there are too many recipients to handle in the command that posted the activities. Progress
// is measured in scanned edges.
func FanOut() Kind { return Kind{Name: entity.TaskFanOut, Run: fanOut} }

// Follow returns the task kind that copies a user's published activities into the feed of a new
// follower. It is used when there are too many activities to copy in the command that created the
// connection. Progress is measured in activities.
func Follow() Kind { return Kind{Name: entity.TaskFollow, Run: followOutbox} }

func fanOut(_ context.Context, job *Job) (s Step, err error) {
	f, err := entity.DecodeFanOut(job.Task.Body)
	if err != nil {
		return Step{}, Permanent(fmt.Errorf("decode body of task %s: %w", job.Task.ID, err))
	}
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	if f.Activities, err = existingActivities(view, job.Task.App, f.Activities); err != nil {
		return Step{}, err
	}
	reach, err := storage.AudienceOf(view, job.Task.App, &f)
	if err != nil {
		return Step{}, err
	}
	if len(f.Activities) == 0 || reach.Size == 0 {
		return Step{Finish: true}, nil
	}
	feeds, scanned, end, err := nextFeeds(view, job.Task.App, &reach, &f, job.BatchSize(fanOutEntries))
	if err != nil {
		return Step{}, err
	}
	s = job.Keep()
	s.Done += scanned
	s.Finish = end
	s.Body = entity.AppendFanOut(nil, &f)
	if len(feeds) > 0 {
		s.Effect = command.Deliver{Activities: f.Activities, Feeds: feeds}
	}
	return s, nil
}

// existingActivities returns the activities in list that have not been deleted.
func existingActivities(v *storage.View, app entity.AppID, list []entity.ActivityRef) (kept []entity.ActivityRef, err error) {
	c, known, err := storage.ReadBuiltInID(v, app, "activities")
	if err != nil {
		return nil, err
	}
	if !known {
		return nil, nil
	}
	id, err := v.StorageOf(app, c)
	if err != nil {
		return nil, err
	}
	var key, value []byte
	for _, p := range list {
		key = keys.AppendEntity(key[:0], v.Partition(), app, id, p.Seq)
		raw, ok, err := v.Get(value[:0], key)
		if err != nil {
			return nil, err
		}
		value = raw
		if ok {
			kept = append(kept, p)
		}
	}
	return kept, nil
}

// nextFeeds returns the next batch of feeds for a fan-out and advances f. It also returns the
// number of edges scanned and whether the fan-out is complete.
func nextFeeds(v *storage.View, app entity.AppID, reach *storage.AudienceEdges, f *entity.FanOut, maxEntries int) (feeds []entity.End, scanned uint64, end bool, err error) {
	it, err := v.Scan(keys.EdgeRange(v.Partition(), app, keys.Inbound, reach.Near, reach.Verb))
	if err != nil {
		return nil, 0, false, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	limit := max(1, maxEntries/len(f.Activities))
	var ok bool
	if f.Next == 0 {
		ok = it.Last()
	} else { // Resume at sequence number f.Next or the next higher one. Keys are sorted by descending sequence number, so seek backward.
		ok = it.SeekLT(keys.AppendEdgeFrom(nil, v.Partition(), app, keys.Inbound, reach.Near, reach.Verb, f.Next-1))
	}
	for ; ok; ok = it.Prev() {
		_, _, _, eseq, far, valid := keys.DecodeEdge(it.Key())
		if !valid {
			return nil, 0, false, fault.New(fault.Corrupt, "partition %d: malformed edge key %x", v.Partition(), it.Key())
		}
		reaches, err := reach.Includes(v, eseq, far)
		if err != nil {
			return nil, 0, false, err
		}
		if reaches {
			feeds = append(feeds, far)
		}
		scanned++
		f.Next = eseq + 1
		if len(feeds) == limit || scanned == fanOutEdges {
			return feeds, scanned, false, nil
		}
	}
	return feeds, scanned, true, it.Err()
}

func followOutbox(_ context.Context, job *Job) (s Step, err error) {
	o, err := entity.DecodeOutbox(job.Task.Body)
	if err != nil {
		return Step{}, Permanent(fmt.Errorf("decode body of task %s: %w", job.Task.ID, err))
	}
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	defer func() { err = errors.Join(err, view.Close()) }()
	it, err := view.Scan(keys.ListRange(view.Partition(), job.Task.App, o.Followed, keys.Outbox))
	if err != nil {
		return Step{}, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	from := keys.AppendListed(nil, view.Partition(), job.Task.App, o.Followed, keys.Outbox, o.After.Published, o.After.Seq)
	var list []entity.ActivityRef
	scanned := 0
	limit := job.BatchSize(fanOutEntries)
	for ok := it.SeekGE(append(from, 0)); ok && scanned < limit; ok = it.Next() {
		_, _, published, seq, valid := keys.DecodeListed(it.Key())
		if !valid {
			return Step{}, fault.New(fault.Corrupt, "partition %d: malformed activity list key %x", view.Partition(), it.Key())
		}
		scanned++
		o.After = entity.ActivityRef{Seq: seq, Published: published}
		if seq < o.Until {
			list = append(list, o.After)
		}
	}
	if err := it.Err(); err != nil {
		return Step{}, err
	}
	s = job.Keep()
	s.Done += uint64(scanned)
	s.Finish = scanned < limit
	s.Body = entity.AppendOutbox(nil, &o)
	if len(list) > 0 {
		s.Effect = command.Deliver{Activities: list, Feeds: []entity.End{o.Follower}}
	}
	return s, nil
}
