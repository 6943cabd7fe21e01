package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// AppShare is an application's share of a partition's recent work. Nodes exchange it as JSON.
type AppShare struct {
	App   entity.AppID `json:"app"`
	Share float64      `json:"share"`
}

// HeaviestApps returns at most limit applications whose commands this replica has recently
// proposed, in descending order of their work. It omits shares below 1%.
func (r *Replica) HeaviestApps(limit int) (list []AppShare) {
	s := r.queue.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sweep(time.Now())
	var total work.Units
	for key, f := range s.flows {
		if key.level == levelApp {
			total += f.recentWork
		}
	}
	for key, f := range s.flows {
		if key.level == levelApp && key.origin.App >= entity.FirstApp && f.recentWork > total/100 {
			list = append(list, AppShare{key.origin.App, float64(f.recentWork) / float64(total)})
		}
	}
	slices.SortFunc(list, func(a, b AppShare) int { return cmp.Or(cmp.Compare(b.Share, a.Share), cmp.Compare(a.App, b.App)) })
	return list[:min(limit, len(list))]
}

// ExpensiveTime returns the total time for which this replica, as a leader, had an expensive
// command in flight or was in the pause after one.
func (r *Replica) ExpensiveTime() time.Duration {
	s := r.queue.scheduler
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.expensiveTime
}
