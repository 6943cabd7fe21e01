package tasks

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func (f *filesFixture) setResidence(state entity.ResidenceState) {
	f.do(appPartition, entity.NoApp, command.SetResidence{App: someApp, State: state, Attempt: 1})
}

// moveAway moves the fenced application to partition 4, which the host does not have.
// It leaves the route unchanged, so the caller must revert the record before the state is verified.
func (f *filesFixture) moveAway() (revert func()) {
	update := func(patch string) {
		f.do(entity.System, entity.Management, command.UpdateEntity{Rules: command.Applications(), Target: command.Target{ID: f.app}, Patch: []byte(patch)})
	}
	update(`{"partition":4}`)
	f.setResidence(entity.ResidenceGone)
	return func() { update(`{"partition":3}`) }
}

func TestFenceStopsStepsAndSweeps(t *testing.T) {
	withFiles(t, func(t *testing.T, f *filesFixture) {
		var started, denied atomic.Int32
		f.addObject()
		f.put(someApp, "long", entity.Normal)
		_, f.stop = f.run(func(c *Config) { c.Workers, c.PerApp = 1, 1 }, Kind{Name: "long", Run: func(ctx context.Context, job *Job) (Step, error) {
			if started.Add(1) == 1 {
				<-ctx.Done()
				if _, err := job.View(); errors.Is(err, command.ErrMoved) {
					denied.Add(1)
				}
			}
			return Step{Finish: true}, nil
		}})
		waittest.Pass(time.Second)
		for active, state := range []entity.ResidenceState{entity.ResidenceFenced, entity.ResidenceActive} {
			f.setResidence(state)
			waittest.Pass(time.Second)
			v, visited := f.Machines.View(appPartition), 0
			_, err := visitKeys(t.Context(), v, nil, 100, tables.Blobs.Schema, func(entity.AppID, []byte, []byte) (bool, error) { visited++; return true, nil })
			if v.Close(); err != nil || visited != active || int(started.Load()) != 1+active || denied.Load() != 1 {
				t.Errorf("state %d: visited %d keys, started %d steps and denied %d views: %v", state, visited, started.Load(), denied.Load(), err)
			}
			if step, err := countUsage(t.Context(), &Job{Partition: appPartition, host: f}); err != nil || active == 0 && step.Effect != nil {
				t.Errorf("state %d: usage step %+v, %v", state, step, err)
			}
		}
	})
}

func TestMoveInvalidatesResealResult(t *testing.T) {
	withFiles(t, func(t *testing.T, f *filesFixture) {
		f.setLedPartitions(appPartition)
		_, f.stop = f.run(nil, Reseal(Resealer{}, constantEpoch))
		wantAfter := func(d time.Duration, want bool) {
			t.Helper()
			waittest.Pass(d)
			v := f.Machines.View(appPartition)
			defer v.Close()
			if r, err := ReadResealResult(v); err != nil || r.Complete != want {
				t.Errorf("got %+v, %v; want complete: %t", r, err, want)
			}
		}
		wantAfter(3*time.Minute, true)
		f.setResidence(entity.ResidenceFenced)
		wantAfter(time.Minute, false)
		f.setResidence(entity.ResidenceActive)
		wantAfter(time.Second, false)
		wantAfter(time.Minute, true)
	})
}

func TestTombstoneFollowsItsApplication(t *testing.T) {
	withFiles(t, func(_ *testing.T, f *filesFixture) {
		_, name := f.addObject()
		f.putObject(f.tombstone(appPartition, name))
		f.setResidence(entity.ResidenceFenced)
		defer f.moveAway()()
		f.start()
		f.wantAfter(3*keep, name, f.tombstone(4, name))
	})
}

func TestMoveFilesSurvivesTheMoveOfAnApplication(t *testing.T) {
	for _, aborted := range []bool{false, true} {
		withFiles(t, func(t *testing.T, f *filesFixture) {
			f.attach(command.AttachBlob{Blob: entity.NewID(), Whole: true, Data: []byte("x")})
			var fenced atomic.Bool
			f.store.afterPut = func(string) error {
				if !fenced.Swap(true) {
					f.setResidence(entity.ResidenceFenced)
				}
				return nil
			}
			f.cfg.Keep = 0
			f.start()
			f.do(appPartition, entity.NoApp, command.PutTask{Task: MoveFilesTask()})
			if waittest.Pass(time.Minute); aborted {
				f.setResidence(entity.ResidenceActive)
			} else {
				defer f.moveAway()()
			}
			waittest.Pass(time.Minute)
			// The source cannot know whether the target uses the object, so it must not delete it.
			all := strings.Join(f.store.keys(), " ")
			_, running := f.task(appPartition, MoveFilesTask().ID)
			if tombstones := strings.Count(all, "deleted/"); running || aborted != (tombstones == 0) || len(f.store.keys()) != 1+tombstones {
				t.Errorf("aborted: %t, running: %t, bucket: %s", aborted, running, all)
			}
		})
	}
}
