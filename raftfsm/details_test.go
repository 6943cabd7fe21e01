package raftfsm

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// withKey gives a command an idempotency key that is derived from its request ID.
func withKey(cmd command.Command) command.Command {
	cmd.Idempotent = &command.Idempotent{Key: cmd.Request, Fingerprint: cmd.Request}
	return cmd
}

// sizeOf returns the total size of the keys and values in a range.
func (f *fixture) sizeOf(lower, upper []byte) (size int) {
	f.t.Helper()
	view := f.state.View(testPartition)
	defer func() { _ = view.Close() }()
	err := view.While(lower, upper, func(key, value []byte) (bool, error) {
		size += len(key) + len(value)
		return true, nil
	})
	if err != nil {
		f.t.Fatal(err)
	}
	return size
}

func TestRecordedOutcomesStayWithinQuota(t *testing.T) {
	const quota = 1 << 20
	f := newFixture(t, testPartition, 0)
	f.run(command.SetQuota{Bytes: new(int64(quota))})
	json := `{"a":"` + strings.Repeat("x", 100<<10) + `"}`
	first := withKey(createItem(1, 1, `{"a":1}`))
	f.apply(first)
	f.run(command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}})
	for n := 2; n < 30; n++ {
		remove := command.Command{Request: requestOf(n), App: 16, Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(n)}}}
		f.apply(withKey(createItem(100+n, n, json)), remove)
		if out := f.apply(remove)[0]; out.Fault != nil || string(out.Entities[0].JSON) != json {
			t.Fatalf("retry of deletion %d: error %v, or other properties", n, out.Fault)
		}
		if size := f.sizeOf(keys.PartitionRange(testPartition)); size > quota+32<<10 {
			t.Fatalf("the partition has %d bytes after deletion %d", size, n)
		}
	}
	if out := f.apply(first)[0]; out.Fault != nil || !out.Entities[0].Truncated || f.peek("items").Count != 0 {
		t.Errorf("retry of the first command: %+v", out)
	}
	f.mustVerify()
	f.run(command.PurgeApplication{})
	if size := f.sizeOf(keys.PartitionRange(testPartition)); size > 8<<10 {
		t.Errorf("the partition has %d bytes after the purge", size)
	}
}

func TestIdempotencyRecordsStayWithinQuota(t *testing.T) {
	const quota = 1 << 20
	f := newFixture(t, testPartition, 0)
	f.run(command.SetQuota{Bytes: new(int64(quota))})
	for n := range 40 {
		cmd := withKey(command.Command{Request: requestOf(n + 1), App: 16, Op: command.RecordNoOp{}})
		cmd.Idempotent.Selected = make([]byte, 50<<10)
		f.apply(cmd)
	}
	if size := f.sizeOf(tables.Responses.In(16).Range(testPartition)); size > quota+4<<10 {
		t.Errorf("the records have %d bytes", size)
	}
	f.mustVerify()
}

func TestReusedKeyDoesNotReplayOlderCopy(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.run(newItem(1, `{"name":"a"}`))
	cmd := withKey(command.Command{Request: requestOf(1), Time: 1, App: 16, Op: changeItem("a", `{"n":1}`)})
	f.apply(cmd)
	f.run(command.ForgetAnswers{App: 16, Before: 2})
	f.run(changeItem("a", `{"text":"`+strings.Repeat("x", 300<<10)+`"}`))
	f.apply(cmd)
	f.run(changeItem("a", `{"n":2}`))
	if e := f.apply(cmd)[0].Entities[0]; !e.Truncated {
		t.Errorf("got %.100s, want a truncated entity", e.JSON)
	}
}

func TestReusedKeyDoesNotReplayOlderResult(t *testing.T) {
	rec := command.Record{Outcome: command.Outcome{Function: &command.FunctionResult{JSON: []byte(`"new"`)}}}
	if err := rec.Restore(&entity.Details{Result: []byte(`"old"`)}, nil); err != nil || string(rec.Outcome.Function.JSON) != `"new"` {
		t.Errorf("got %s, %v", rec.Outcome.Function.JSON, err)
	}
}

// TestRetryReadsRecordOfOlderRelease covers the records of release 0.2, which contain the copy of a
// deleted entity instead of referring to details.
func TestRetryReadsRecordOfOlderRelease(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.apply(createItem(1, 1, `{"name":"a"}`))
	deleted := entity.Entity{ID: idOf(2), Seq: 2, Rev: 2, JSON: []byte(`{"name":"b"}`)}
	f.machine.window.Remember(requestOf(2), &command.Record{
		App: 16, Kind: command.KindDeleteEntity, Collections: []entity.CollectionID{0},
		Outcome: command.Outcome{Entities: []entity.Entity{deleted}},
	})
	out := f.apply(command.Command{Request: requestOf(2), App: 16, Op: command.DeleteEntity{Collection: "items"}})[0]
	if len(out.Entities) != 1 || string(out.Entities[0].JSON) != string(deleted.JSON) {
		t.Errorf("got %+v, want the recorded copy", out)
	}
}
