package tasks

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

var itemRules = command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}

func (w *fakeHost) create(from, to int) {
	w.t.Helper()
	op := command.CreateEntities{Rules: itemRules}
	for i := from; i < to; i++ {
		op.Items = append(op.Items, command.NewEntity{ID: entity.NewID(), Created: int64(i), JSON: fmt.Appendf(nil, `{"name":"n%d","n":%d}`, i, i%7)})
	}
	w.do(appPartition, someApp, op)
}

func (w *fakeHost) items() (storage.Collection, entity.Settings) {
	w.t.Helper()
	v := w.Machines.View(appPartition)
	c, _, err := storage.ReadCollection(v, someApp, "items")
	settings, err2 := storage.ReadSettings(v, someApp, c.ID)
	if err := errors.Join(err, err2, v.Close()); err != nil {
		w.t.Fatal(err)
	}
	return c, settings
}

// waitIdle waits until no tasks are left, for at most an hour.
func (w *fakeHost) waitIdle() {
	w.t.Helper()
	for deadline := time.Now().Add(time.Hour); time.Now().Before(deadline); {
		if waittest.Pass(10 * time.Second); len(w.tasks(appPartition, entity.TaskReady)) == 0 {
			break
		}
	}
	if list := w.tasks(appPartition, entity.TaskReady); len(list) > 0 {
		w.t.Errorf("tasks are left: %+v", list)
	}
}

// TestReindexAfterSettingsChanges verifies that a collection is fully reindexed after repeated
// settings changes, despite concurrent writes and lost or delayed proposals.
func TestReindexAfterSettingsChanges(t *testing.T) {
	for seed := range testscale.Pick[uint64](1, 5) {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeHost(t, appPartition)
			rng, pauses := rand.New(rand.NewPCG(seed, 7)), rand.New(rand.NewPCG(seed, 8))
			w.create(0, 900)
			_, stop := w.run(pollRarely, Reindex())
			w.mu.Lock()
			w.delivery = func() delivery {
				return []delivery{responseDelivered, responseDelivered, responseDelivered, responseLost, delayed}[rng.IntN(5)]
			}
			w.mu.Unlock()
			never := func() delivery { return responseDelivered }
			for i := range 3 {
				w.mu.Lock()
				fate := w.delivery
				w.delivery = never
				w.mu.Unlock()
				composites := [][]entity.CompositeKey{{{Property: "n"}, {Property: "name", Desc: i%2 == 0}}}
				w.do(appPartition, someApp, command.PutSettings{Collection: "items", Task: entity.NewID(), Composites: &composites})
				w.create(1000+i*10, 1010+i*10)
				w.mu.Lock()
				w.delivery = fate
				w.mu.Unlock()
				waittest.Pass(time.Duration(pauses.IntN(2000)) * time.Millisecond)
			}
			w.waitIdle()
			c, settings := w.items()
			if len(settings.Older) != 0 || len(c.Older) != 0 || c.Count != 930 || !settings.Ready(&settings.Plan.Composites[0]) {
				t.Errorf("collection %+v, settings %+v", c, settings)
			}
			stop()
			w.Close()
		})
	}
}

// TestReindexReportsProgress verifies that a reindex reports its progress and limits each step by
// entity count and size.
func TestReindexReportsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t)
		w.create(0, 600)
		w.do(appPartition, someApp, command.CreateEntities{Rules: itemRules, Items: []command.NewEntity{
			{ID: entity.NewID(), JSON: []byte(`{"big":"` + strings.Repeat("x", walkBatchBytes) + `"}`)},
			{ID: entity.NewID(), JSON: []byte(`{"big":"` + strings.Repeat("y", walkBatchBytes) + `"}`)},
		}})
		id := entity.NewID()
		w.do(appPartition, someApp, command.PutSettings{Collection: "items", Task: id, Fields: &command.Fields{List: []string{"n"}}})
		var done []uint64
		kind := Reindex()
		run := kind.Run
		kind.Run = func(ctx context.Context, job *Job) (Step, error) {
			if job.Task.ID == id {
				done = append(done, job.Task.Done)
				if job.Task.Total != 602 {
					t.Errorf("total is %d", job.Task.Total)
				}
			}
			return run(ctx, job)
		}
		_, stop := w.run(pollRarely, kind)
		w.setLedPartitions(appPartition)
		w.waitIdle()
		if want := "[0 256 512 600 601 602]"; fmt.Sprint(done) != want {
			t.Errorf("progress before each step = %v, want %s", done, want)
		}
		// A second reindex has no entities to process.
		w.do(appPartition, someApp, command.Reindex{Collection: "items", Task: entity.NewID()})
		w.waitIdle()
		stop()
		w.Close()
	})
}

// TestCollectionIsCleared verifies that clearing a collection deletes only the entities that
// existed when the task was created and have not been modified since.
func TestCollectionIsCleared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		w.create(1, 1001)
		c, _ := w.items()
		body := entity.AppendWalk(nil, &entity.Walk{Collection: "items", Until: c.NextSeq, Time: 900})
		w.create(5001, 5011)
		w.do(appPartition, someApp, command.PutTask{Task: command.NewTask{ID: entity.NewID(), Kind: entity.TaskClear, Priority: entity.Normal, Body: body, Total: c.Count}})
		w.do(appPartition, someApp, command.UpdateEntity{Rules: itemRules, Target: command.Target{Aliases: []command.Alias{{Property: "name", Value: "n5"}}}, Patch: []byte(`{"n":0}`)})
		_, stop := w.run(pollRarely, ClearCollection())
		w.waitIdle()
		if c, _ := w.items(); c.Count != 1000-899+1+10 {
			t.Errorf("%d entities are left", c.Count)
		}
		w.do(appPartition, someApp, command.PutTask{Task: command.NewTask{ID: entity.NewID(), Kind: entity.TaskClear, Body: entity.AppendWalk(nil, &entity.Walk{Collection: "unknown", Until: 9})}})
		w.do(appPartition, someApp, command.PutTask{Task: command.NewTask{ID: entity.NewID(), Kind: entity.TaskClear, Body: entity.AppendWalk(nil, &entity.Walk{Collection: "items", Until: 9000})}})
		w.do(appPartition, someApp, command.PutTask{Task: command.NewTask{ID: entity.NewID(), Kind: entity.TaskClear, Body: []byte("x")}})
		w.waitIdle()
		if c, _ := w.items(); c.Count != 0 {
			t.Errorf("%d entities are left", c.Count)
		}
		if dead := w.tasks(appPartition, entity.TaskDead); len(dead) != 1 {
			t.Errorf("dead letters: %+v", dead)
		}
		stop()
		w.Close()
	})
}
