package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// TestNamesAreFreed mixes values, locations and commands that the quota reverts.
func TestNamesAreFreed(t *testing.T) {
	f, rng := newAllowanceFixture(t), rand.New(rand.NewPCG(1, 2))
	f.ok(command.SetQuota{Bytes: new(int64(20_000))})
	rules := command.Rules{Collection: "notes", Unique: []string{fmt.Sprintf("p%0100d", 0)}}
	update := func(id int, patch string) command.Op {
		return command.UpdateEntity{Rules: rules, Target: command.Target{ID: idOf(id)}, Patch: []byte(patch)}
	}
	f.ok(creationIn("notes", 2, `{"a":1}`))
	f.ok(creationIn("notes", 3, `{}`))
	f.ok(update(2, `{}`))
	size, charged := f.sizeOf(keys.KindRange(3, 16, keys.KindName)), f.charged(tables.NameBytes)
	values := []string{"null", "null", `"a b"`, "[1,2]", `{"latitude":1,"longitude":2}`}
	for range 100 {
		f.as(idOf(1), update(2+rng.IntN(2), fmt.Sprintf(`{"p%0100d":%s,"a":%q}`, rng.IntN(3), values[rng.IntN(5)], strings.Repeat("x", 12_000*rng.IntN(2)))))
		f.mustVerify()
	}
	for id := 2; id <= 3; id++ {
		f.ok(command.DeleteEntity{Collection: "notes", Target: command.Target{ID: idOf(id)}})
	}
	if got := f.sizeOf(keys.KindRange(3, 16, keys.KindName)); got != size || f.charged(tables.NameBytes) != charged {
		t.Errorf("names take %d bytes and are charged %d, want %d and %d", got, f.charged(tables.NameBytes), size, charged)
	}
	f.checkReplica()
}

// deleteKeepingNames deletes an entity as release 0.3 did, which left its property names in the
// dictionary and charged.
func (f *usageFixture) deleteKeepingNames(collection string, id int) {
	names, charged := map[string][]byte{}, f.charged(tables.NameBytes)
	it := valueOrPanic(f.view().Scan(keys.KindRange(3, 16, keys.KindName)))
	for ok := it.First(); ok; ok = it.Next() {
		names[string(it.Key())] = bytes.Clone(it.Value())
	}
	if err := errors.Join(it.Err(), it.Close()); err != nil {
		f.t.Fatal(err)
	}
	f.ok(command.DeleteEntity{Collection: collection, Target: command.Target{ID: idOf(id)}})
	f.editState(func(b *storage.Batch) {
		for key, number := range names {
			b.Set([]byte(key), number)
		}
		tables.AllowanceUsage.In(16).Put(b, byte(tables.NameBytes), charged)
	})
}

func TestBulkOperationsFreeNames(t *testing.T) {
	withName := func(n int) string { return fmt.Sprintf(`{"p%0100d":1}`, n) }
	remove := command.DeleteEntities{Collection: "notes", IDs: []entity.ID{idOf(2)}}
	submit, activate := command.SubmitDeployment{Migrated: []string{"notes"}}, command.ActivateDeployment{Deployment: 1}
	migrate := func(to string) command.Op {
		return command.BuildStep{Deployment: 1, Collection: 2, Scans: true, Items: []command.BuildItem{{Seq: 1, Rev: 1, JSON: []byte(to)}, {Seq: 2}}}
	}
	for name, tc := range map[string]struct {
		ops   []command.Op
		names int // number of names that stay charged, out of a used one and one that 0.3 left behind
	}{
		"delete by query":       {[]command.Op{remove}, 1},
		"clear":                 {[]command.Op{command.ClearStep{Collection: "notes", Seqs: []entity.Seq{1}}}, 1},
		"migration removes":     {[]command.Op{submit, migrate(`{}`), activate}, 0},
		"migration renames":     {[]command.Op{submit, migrate(withName(3)), activate}, 1},
		"delete during a build": {[]command.Op{submit, migrate(withName(3)), remove, activate, activate}, 0},
		"delete after a build":  {[]command.Op{submit, migrate(withName(3)), activate, remove}, 0},
		"canceled build":        {[]command.Op{submit, migrate(withName(3)), command.EndDeployment{Deployment: 1}}, 2},
	} {
		t.Run(name, func(t *testing.T) {
			f, replica := newAllowanceFixture(t), newAllowanceFixture(t)
			var want int
			for _, r := range []*usageFixture{f, replica} {
				r.ok(creationIn("notes", 2, withName(1)))
				want = tc.names * int(r.charged(tables.NameBytes))
				r.ok(creationIn("notes", 3, withName(2)))
				r.deleteKeepingNames("notes", 3)
			}
			for _, op := range tc.ops {
				f.ok(op)
			}
			if got := int(f.charged(tables.NameBytes)); got != want {
				t.Errorf("names are charged %d bytes, want %d", got, want)
			}
			f.mustVerify()
			replica.machine.ApplyBatch(f.log[len(replica.log):])
			if replica.digest() != f.digest() {
				t.Error("a replica that batches the log has a different digest")
			}
		})
	}
}

func TestSharesOfQueuedWork(t *testing.T) {
	eve, ana := idOf(1), idOf(2)
	queue := func(background bool, size int) func(entity.ID, int) command.Op {
		return func(user entity.ID, i int) command.Op {
			return command.QueueCalls{Cause: entity.Cause{User: user}, Background: background && user == eve, Calls: []command.NewCall{{ID: idOf(i), Function: "f", Args: make([]byte, size)}}}
		}
	}
	finishCall := func(i int) command.Op {
		op := command.ChangeCall{Change: command.FinishCall}
		op.Call.ID = idOf(i)
		return op
	}
	for name, tc := range map[string]struct {
		add    func(user entity.ID, i int) command.Op
		finish func(i int) command.Op
	}{
		"calls":           {queue(false, 10_000), finishCall},
		"chains of calls": {queue(true, 10_000), finishCall},
		"tasks": {func(_ entity.ID, i int) command.Op {
			return command.Together{First: creationIn("notes", i, "{}"), Then: []command.Op{command.PutTask{Task: command.NewTask{ID: idOf(i), Kind: entity.TaskPush}}}}
		}, func(i int) command.Op { return command.StepTask{ID: idOf(i), Finish: true} }},
	} {
		t.Run(name, func(t *testing.T) {
			f := newAllowanceFixture(t)
			f.ok(creationIn("users", 2, "{}"))
			f.machine.tx.TaskCounts = map[entity.AppID]txn.TaskCount{16: {Others: 6000}}
			for i := range 400 {
				f.as(eve, tc.add(eve, 10+i))
			}
			for i := 1000; i < 1400; i++ { // Finished work returns to the share that it came from.
				f.want("", ana, tc.add(ana, i))
				f.ok(tc.finish(i))
			}
			f.want(fault.TooManyRequests, eve, tc.add(eve, 2000))
			f.ok(tc.finish(10))
			f.want("", eve, tc.add(eve, 2000))
			f.ok(command.DeleteEntity{Collection: "users", Target: command.Target{ID: eve}})
			if size := f.sizeOf(tables.Shares.In(16).Range(3)); size != 0 {
				t.Errorf("%d bytes of shares remain", size)
			}
			f.mustVerify()
			f.want("", ana, tc.add(ana, 2001))
			f.ok(command.PurgeApplication{})
			if size := f.sizeOf(keys.AppRange(3, 16)); size != 0 {
				t.Errorf("%d bytes remain after a purge", size)
			}
		})
	}
}
