package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

func TestCompositeEntriesWaitForMemory(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	var composites [][]entity.CompositeKey
	for i := range 16 {
		composites = append(composites, []entity.CompositeKey{{Property: "a"}, {Property: "b"}, {Property: fmt.Sprint("c", i)}})
	}
	f.must(command.PutSettings{Collection: "items", Task: idOf(90), Composites: &composites})
	var values []string
	for i := range 30 {
		values = append(values, fmt.Sprintf(`"%0120d"`, i))
	}
	written := -1
	f.machine.cfg.AdmitLarge = func() func() {
		written = f.machine.tx.Batch.Size()
		return func() {}
	}
	f.must(newItem(1, fmt.Sprintf(`{"a":[%s],"b":[%[1]s],%s}`, strings.Join(values, ","), objectOf(16, prefixed("c"), prefixed("")))))
	if written != 0 {
		t.Errorf("admitted after %d bytes, want an admission before the first write", written)
	}
}

func TestFollowerDoesNotAccumulateWrites(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.must(command.PutSettings{Collection: "items", Fields: &command.Fields{None: true}})
	f.must(newItem(1, `{"name":"a","v":"`+strings.Repeat("a", 100<<10)+`"}`))
	releases := 0
	f.machine.cfg.OnOutcomes = func(*raft.Log, []command.Outcome) bool { return false }
	f.machine.cfg.AdmitLarge = func() func() {
		return func() {
			if releases++; f.machine.tx.Batch.Size() != 0 {
				t.Error("the slot was released before the commit")
			}
		}
	}
	var entries []*raft.Log
	for i := range 100 {
		f.index++
		entries = append(entries, entryOf(f.index, command.Command{App: 16, Op: changeItem("a", fmt.Sprintf(`{"n":%d}`, i))}))
	}
	if kept := f.machine.ApplyBatch(entries)[0] != nil; kept || releases != 1 {
		t.Errorf("kept outcomes: %t; got %d admissions, want 1", kept, releases)
	}
}

func TestLongSumsLeaveTheWindow(t *testing.T) {
	for _, entities := range []int{1, 8} { // The sums of 8 entities exceed half of the allowance.
		f := newAllowanceFixture(t)
		f.ok(command.PutSettings{Collection: "items", Fields: &command.Fields{None: true}})
		var add []command.Addend
		var members []string
		for i := range 100 {
			add = append(add, command.Addend{Property: fmt.Sprint("n", i), Amount: "1"})
			members = append(members, fmt.Sprintf(`"n%d":%s.%s`, i, strings.Repeat("1", 300), strings.Repeat("1", 400)))
		}
		var batch command.Batch
		for i := range entities {
			f.ok(newItem(2+i, "{"+strings.Join(members, ",")+"}"))
			batch.Ops = append(batch.Ops, command.When{Add: add, Op: patchOf(idOf(2+i), []byte("{}"))})
		}
		cmd := command.Command{Request: requestOf(1), Op: batch}
		first, retry := f.send(cmd), f.send(cmd)
		if size := f.sizeOf(keys.DedupRange(3, 0, 1<<60)); first.Fault != nil || size > 2000 {
			t.Fatalf("the window holds %d bytes (error: %v)", size, first.Fault)
		}
		if entities == 8 {
			wantFault(t, retry, fault.Timeout, "the write was processed, but its result is no longer available")
		} else if retry.Fault != nil || retry.Steps[0].Added[99] != first.Steps[0].Added[99] {
			t.Errorf("the retry has different sums (error: %v)", retry.Fault)
		}
		f.mustVerify()
	}
}
