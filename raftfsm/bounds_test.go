package raftfsm

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// fill applies operations as an administrator until an allowance rejects one.
func (f *usageFixture) fill(op func(i int) command.Op) {
	f.t.Helper()
	for i := range 300 {
		if err := f.as(entity.ID{}, op(i)).Fault; err != nil {
			if i == 0 || !strings.Contains(err.Message, "storage quota allows") {
				f.t.Fatalf("operation %d: %v", i, err)
			}
			return
		}
	}
	f.t.Fatal("no operation was rejected")
}

// setCharged replaces the use of an allowance, bypassing the log.
func (f *usageFixture) setCharged(a tables.Allowance, bytes int64) {
	b := f.state.NewBatch(3)
	tables.AllowanceUsage.In(16).Put(b, byte(a), bytes)
	if err := b.Commit(); err != nil {
		f.t.Fatal(err)
	}
}

func TestSettingsAreCharged(t *testing.T) {
	f := newAllowanceFixture(t)
	settings := func(i int) command.Op {
		return command.PutSettings{Collection: fmt.Sprint("c", i), Schema: new(fmt.Sprintf(`{"title":"%060000d"}`, i))}
	}
	f.fill(settings)
	if size := f.sizeOf(keys.KindRange(3, 16, 's')); size < 3<<20 || size > 4<<20 {
		t.Errorf("%d bytes are stored", size)
	}
	f.want("", idOf(1), creationIn("notes", 2, "{}"))
	f.ok(command.PutSettings{Collection: "c0", Schema: new("")})
	f.ok(settings(1000))
	f.mustVerify()
	f.checkReplica()

	f.ok(command.SetQuota{Bytes: new(int64(0))})
	for i := range 150 {
		f.ok(settings(i))
	}
	if f.machine.tx.Catalog.Cached(16, "c0") != nil {
		t.Error("the catalog retains 9 MB of settings")
	}
}

func TestEachWriterHasACeiling(t *testing.T) {
	f := newAllowanceFixture(t)
	f.ok(deployOf(entity.Function{Name: "f", Kind: entity.FunctionMutation}))
	id := 1
	for used := range int64(7) { // in halves of the allowance
		for writer, ceiling := range map[string]int64{"guest": 3, "user": 3, "task": 4, "admin": 6} {
			id++
			create := creationIn("notes", id, fmt.Sprintf(`{"p%0100d":1}`, id))
			cause := map[string]entity.Cause{"user": {User: idOf(1)}, "admin": {Admin: true}}[writer]
			var op command.Op = command.Commit{Deployment: 1, Ops: []command.Op{create}, Cause: cause}
			if writer == "task" {
				f.ok(command.PutTask{Task: command.NewTask{ID: idOf(id), Kind: "test"}})
				op = command.StepTask{ID: idOf(id), Effect: create}
			}
			f.setCharged(tables.NameBytes, used<<19)
			if err := f.as(entity.ID{}, op).Fault; (err != nil) != (used >= ceiling) {
				t.Errorf("%s at %d halves: got %v", writer, used, err)
			}
		}
	}
}

func TestFeedTasksAreLimited(t *testing.T) {
	f := newAllowanceFixture(t)
	f.addFollowers(3)
	f.ok(creationIn("users", 9, "{}"))
	for i := range 3 {
		f.ok(postOfUser(1000+100*i, 100))
	}
	f.machine.tx.TaskCounts[16] = txn.TaskCount{Others: entity.MaxTasks - 1}
	f.want(fault.TooManyRequests, idOf(1), postOfUser(2000, 100))
	f.want(fault.TooManyRequests, idOf(9), followOfUser(9))
	f.ok(postOfUser(2000, 100))
	f.want(fault.TooManyRequests, entity.ID{}, followOfUser(9))
	f.ok(command.StepTask{ID: idOf(2000)})

	f.machine.tx.TaskCounts = nil
	f.setCharged(tables.TaskBytes, 24<<20)
	f.want("", idOf(1), postOfUser(3000, 100))
	f.want(fault.TooManyRequests, idOf(1), postOfUser(4000, 100))
	f.ok(command.StepTask{ID: idOf(3000), Finish: true})
	f.want("", idOf(1), postOfUser(4000, 100))
}

func TestCleanupTasksDoNotCountTowardTaskLimit(t *testing.T) {
	f := newAllowanceFixture(t)
	task := func(id int, kind string) command.Op {
		return command.PutTask{Task: command.NewTask{ID: idOf(id), Kind: kind}}
	}
	f.machine.tx.TaskCounts = map[entity.AppID]txn.TaskCount{16: {Others: entity.MaxTasks - 1}}
	f.ok(task(100, entity.TaskDropEdges))
	f.protocol = 13
	f.want(fault.TooManyRequests, entity.ID{}, task(101, "test"))
	f.protocol = 14
	f.ok(task(101, "test"))
	f.want(fault.TooManyRequests, entity.ID{}, task(102, "test"))

	f.machine.tx.TaskCounts = nil // A restarted replica counts the stored tasks.
	f.ok(task(102, "test"))
	if got, want := f.machine.tx.TaskCounts[16], (txn.TaskCount{Others: 3, Unlimited: 1}); got != want {
		t.Errorf("got the counts %+v, want %+v", got, want)
	}
}

func emailTask(id, size int) command.Op {
	return command.PutTask{Task: command.NewTask{ID: idOf(id), Kind: entity.TaskEmail, Priority: entity.Normal, Body: make([]byte, size)}}
}

func TestOtherTasksDoNotBlockEmails(t *testing.T) {
	f := newAllowanceFixture(t)
	f.ok(emailTask(100, 0))
	f.setCharged(tables.TaskBytes, 1<<30)
	f.machine.tx.TaskCounts[16] = txn.TaskCount{Others: entity.MaxTasks}
	f.want(fault.TooManyRequests, entity.ID{}, command.PutTask{Task: command.NewTask{ID: idOf(101), Kind: "test"}})
	f.ok(emailTask(102, 0))

	f.setCharged(tables.TaskBytes, 0)
	f.machine.tx.TaskCounts[16] = txn.TaskCount{Emails: entity.MaxTasks - 1}
	f.want(fault.TooManyRequests, entity.ID{}, emailTask(103, 0))
	f.ok(command.PutTask{Task: command.NewTask{ID: idOf(105), Kind: entity.TaskEmail, Priority: entity.Urgent}})
	f.want(fault.TooManyRequests, entity.ID{}, command.PutTask{Task: command.NewTask{ID: idOf(106), Kind: entity.TaskEmail, Priority: entity.Urgent}})
	f.ok(command.PutTask{Task: command.NewTask{ID: idOf(104), Kind: "test"}})
}

func TestTaskLimitRejectsANotificationButNotItsDeletion(t *testing.T) {
	f, rules := newAllowanceFixture(t), command.Rules{Collection: "notifications"}
	f.ok(command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: idOf(200), JSON: []byte(`{}`)}}})
	f.machine.tx.TaskCounts = map[entity.AppID]txn.TaskCount{16: {Others: entity.MaxTasks}}
	update := command.UpdateEntity{Rules: rules, Target: command.Target{ID: idOf(200)}, Patch: []byte(`{"n":1}`)}
	id := idOf(200)
	task := command.PutTask{Task: command.NewTask{ID: idOf(201), Kind: entity.TaskPush, Body: id[:]}}
	f.want(fault.TooManyRequests, entity.ID{}, command.Together{First: update, Then: []command.Op{task}})
	f.ok(command.Together{First: update, Then: []command.Op{command.DeleteEntities{Collection: rules.Collection, IDs: []entity.ID{idOf(200)}}, task}})
	f.want(fault.ServiceResourceNotFound, entity.ID{}, update)
	f.ok(command.CancelTask{ID: task.Task.ID})
}

func TestFailedEmailsDoNotBlockEmails(t *testing.T) {
	const size, emails = entity.MaxTaskBody, 600 // more than twice the allowance
	f := newAllowanceFixture(t)
	f.ok(command.PutTask{Task: command.NewTask{ID: idOf(98), Kind: "test"}})
	f.ok(command.FailTask{ID: idOf(98), Dead: true})
	f.ok(emailTask(99, size))
	for id := 100; id < 100+emails; id++ {
		f.ok(emailTask(id, size))
		f.ok(command.FailTask{ID: idOf(id), NotBefore: int64(id), Dead: true})
	}
	if used := f.charged(tables.EmailBytes); used > 17<<20 {
		t.Errorf("emails use %d bytes", used)
	}
	// Only old emails that have failed are deleted.
	f.want(fault.EntityNotFound, entity.ID{}, command.CancelTask{ID: idOf(100)})
	for _, id := range []int{98, 99, 100 + emails - 1} {
		f.ok(command.CancelTask{ID: idOf(id)})
	}
	f.checkReplica()

	// The limit on their number also applies without a quota.
	f.ok(command.SetQuota{Bytes: new(int64(0))})
	f.machine.tx.TaskCounts[16] = txn.TaskCount{Emails: entity.MaxTasks}
	f.ok(emailTask(1000, 0))
}

func TestBackgroundDataIsCharged(t *testing.T) {
	f := newAllowanceFixture(t)
	f.ok(command.BeginBlob{Blob: idOf(5), Chunk: 1 << 16})
	part := command.CounterPart{Name: "a", Cells: []entity.CounterCell{{Resolution: entity.Minute, Value: 1}}}
	for _, tc := range []struct {
		allowance   tables.Allowance
		add, remove command.Op
	}{
		{tables.JobBytes, command.AppendBlob{Blob: idOf(5), Data: []byte("x")}, command.DropBlob{Blob: idOf(5)}},
		{tables.JobBytes, command.PutJob{Job: entity.Job{ID: idOf(6), Kind: entity.JobImport, State: entity.JobFinished}}, nil},
		{tables.CounterBytes, command.ImportCounters{Parts: []command.CounterPart{part}}, nil},
		{tables.DeliveryBytes, command.QueueDeliveries{Number: 1, Items: []command.NewDelivery{{Device: 1}}}, nil},
	} {
		f.setCharged(tc.allowance, 48<<20)
		f.want(fault.QuotaExceeded, entity.ID{}, tc.add)
		f.setCharged(tc.allowance, 100)
		if f.ok(tc.add); tc.remove == nil {
			continue
		}
		if f.ok(tc.remove); f.charged(tc.allowance) != 100 {
			t.Errorf("%T did not release its charge", tc.remove)
		}
	}
}

func TestStatisticsLoseResolution(t *testing.T) {
	const day = 24 * 3_600_000
	f := newAllowanceFixture(t)
	id := 1
	addsBuckets := func(time int64) bool {
		id++
		added := 0
		f.each('N', func(_, _ []byte) { added-- })
		count := command.Count{Deltas: []command.CounterDelta{{Time: time, Increments: []command.Increment{{Name: "application.requests", By: 1}}}}}
		for _, op := range []command.Op{creationIn("users", id, "{}"), count} {
			if out := f.apply(command.Command{App: 16, Time: time, Op: op})[0]; out.Fault != nil {
				t.Fatal(out.Fault)
			}
		}
		f.each('N', func(_, _ []byte) { added++ })
		return added > 0
	}
	addsBuckets(0)
	f.setCharged(tables.StatisticsBytes, 16<<20)
	if !addsBuckets(day) || addsBuckets(day+60_000) || !addsBuckets(2*day) {
		t.Error("a full allowance must record only days")
	}
	f.setCharged(tables.StatisticsBytes, 33<<20)
	if addsBuckets(3 * day) {
		t.Error("buckets were added beyond the ceiling")
	}
	f.mustVerify()
}

func TestProportionalKeysReturnToBaseline(t *testing.T) {
	f := newAllowanceFixture(t)
	f.ok(command.SetQuota{UserBytes: new(int64(1 << 20))})
	f.ok(creationIn("users", 2, `{"kept":1}`))
	var baseline map[string]int
	for cycle := range 4 {
		id := 10_000 * (cycle + 1)
		f.want("", idOf(1), creationIn("users", id, `{"kept":2,"text":"a b","list":[1,2],"location":{"latitude":1,"longitude":2}}`))
		f.ok(followOfUser(id))
		f.ok(command.ChangeRecords{Changes: []command.RecordChange{{Name: fmt.Sprint(id), Record: &entity.NamedRecord{Owner: idOf(id), Revision: idOf(id)}}}})
		f.ok(command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(id)}})
		for range keys.PresentBlock / 128 { // Move to the next block of the presence bitmaps.
			var batch command.Batch
			for range 128 {
				id++
				batch.Ops = append(batch.Ops, creationIn("users", id, `{"kept":3}`), command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(id)}})
			}
			f.ok(batch)
		}
		counts := map[string]int{}
		for kind := byte('A'); kind <= 'z'; kind++ {
			f.each(kind, func(key, _ []byte) {
				if b := tables.BoundOf(key); b.Class == tables.Proportional || b.Class == tables.Counted || b.Allowance >= tables.AccountBytes {
					counts[string(kind)]++
				}
			})
		}
		if cycle == 0 {
			baseline = counts
		} else if !maps.Equal(counts, baseline) {
			t.Fatalf("keys after cycle %d: got %v, want %v", cycle, counts, baseline)
		}
	}
	f.mustVerify()
	f.checkReplica()
}

// TestEmptyBitmaps checks that an empty bitmap is deleted, regardless of how the log is batched.
func TestEmptyBitmaps(t *testing.T) {
	for size := 1; size <= 4; size++ {
		f := newUsageFixture(t)
		var log []*raft.Log
		for id := 1; id <= 2; id++ {
			for _, op := range []command.Op{creationIn("notes", id, `{"a":1}`), command.DeleteEntity{Collection: "notes", Target: command.Target{ID: idOf(id)}}} {
				f.index++
				log = append(log, entryOf(f.index, command.Command{App: 16, Op: op}))
			}
		}
		for batch := range slices.Chunk(log, size) {
			f.machine.ApplyBatch(batch)
		}
		if f.sizeOf(keys.KindRange(3, 16, keys.KindPresent)) > 0 {
			t.Errorf("batches of %d: an empty bitmap was kept", size)
		}
	}
}
