package transfer

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestOldestCompletedJobsArePruned(t *testing.T) {
	job := func(id byte, created int64, state entity.JobState) entity.Job {
		return entity.Job{ID: entity.ID{id}, Created: created, State: state}
	}
	jobs := []entity.Job{job(1, 30, entity.JobFinished), job(2, 10, entity.JobStarted), job(3, 20, entity.JobFailed), job(4, 40, entity.JobFinished)}
	for limit, want := range map[int][]entity.ID{
		5: nil,
		4: {{3}},
		2: {{3}, {1}, {4}},
	} {
		if got, ok := jobsToPrune(jobs, limit); !ok || !slices.Equal(got, want) {
			t.Errorf("with limit %d: %v %v, want %v", limit, got, ok, want)
		}
	}
	if got, ok := jobsToPrune(jobs, 1); ok {
		t.Errorf("running job was selected for pruning: %v", got)
	}
}
