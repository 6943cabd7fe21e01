package raftfsm

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"weak"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestRuleOverDeepValueDoesNotHalt(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	condition := ruleOf(t, strings.Repeat("a.", 259)+"a = 1")
	deep := strings.Repeat(`{"a":`, 520) + "1" + strings.Repeat("}", 520)
	f.must(command.PutSettings{Collection: "items", Fields: &command.Fields{None: true}, Rules: &entity.RowRules{entity.RuleCreate: condition}})
	f.must(newItem(1, `{"name":"a","a":`+deep+`}`))
	for _, op := range []command.Op{newItem(2, deep), command.When{If: condition.Tree, Op: changeItem("a", `{"n":1}`)}} {
		out := f.apply(command.Command{App: 16, By: command.Caller{SubjectToRules: true}, Op: op})[0]
		if out.Fault == nil || !strings.Contains(out.Fault.Message, "nested too deeply") {
			t.Errorf("%T: got %v", op, out.Fault)
		}
	}
}

func TestMachineDoesNotRetainLogEntries(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	for n := 3; n > 0; n-- {
		op := command.CreateEntities{Rules: items}
		for i := range n {
			op.Items = append(op.Items, newItem(10*n+i, fmt.Sprintf(`{"name":"item %d %d"}`, n, i)).Items...)
		}
		f.index++
		entry := entryOf(f.index, command.Command{App: 16, Op: op})
		data := weak.Make(&entry.Data[0])
		f.machine.Apply(entry)
		if runtime.GC(); data.Value() != nil {
			t.Errorf("an entry with %d entities is still in memory", n)
		}
	}
	if n := f.count("items"); n != 6 {
		t.Errorf("created %d entities, want 6", n)
	}
}

// longFields returns settings that index n fields of 512 bytes.
func longFields(collection string, n int) command.PutSettings {
	op := command.PutSettings{Collection: collection, Task: entity.NewID(), Fields: &command.Fields{}}
	for i := range n {
		op.Fields.List = append(op.Fields.List, fmt.Sprintf("%04d%s", i, strings.Repeat("a", 508)))
	}
	return op
}

func TestLargeReferrersExhaustTheBudget(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	for i := range 8 {
		f.must(command.Configure{Collections: []command.CollectionChange{{
			Settings: longFields(fmt.Sprint("notes", i), 200), Changed: command.AllModelFields,
			Model: entity.Model{References: []entity.Reference{{Property: "item", Collection: "items"}}},
		}}})
	}
	f.must(newItem(1, `{"name":"a"}`))
	for _, op := range []command.Op{changeItem("a", `{"n":1}`), command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}}} {
		f.machine.tx.Catalog.Reset()
		out := f.apply(command.Command{App: 16, Budget: 2 * work.Millisecond, Op: op})[0]
		if out.Fault == nil || out.Fault.Code != fault.RequestTooLarge || f.machine.tx.Catalog.Cached(16, "notes7") != nil {
			t.Errorf("%T: got %v, want a rejection before the last referrer is loaded", op, out.Fault)
		}
	}
}

func TestLargePlansDoNotAccumulate(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	for i := range 2 {
		f.must(longFields("items", 600+i))
		f.must(newItem(1+i, `{}`))
	}
	f.wantRejected(16, fault.Conflict, longFields("items", 1))
}

func TestOnlyLargeEntriesWaitForMemory(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, testPartition, 0)}
	events := ""
	f.machine.cfg.AdmitLarge = func() func() {
		events += "("
		return func() { events += ")" }
	}
	f.declare(command.PutSettings{}, entity.Model{Immutable: []string{"v"}})
	long := strings.Repeat("a", 100<<10)
	f.must(newItem(1, `{"name":"a","v":["`+long+`",1]}`))
	compare := command.Command{App: 16, By: command.Caller{SubjectToRules: true}, Op: changeItem("a", `{"v":["`+long+`",2]}`)}
	f.apply(compare, compare)
	f.must(newItem(2, `{}`))
	if f.apply(compare); events != "()()" {
		t.Errorf("got the admissions and releases %q, want two pairs", events)
	}
}

func TestDuplicateNamesDoNotMultiplyAPatch(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.must(newItem(1, `{"name":"a"`+strings.Repeat(`,"v":0`, 1000)+`}`))
	out := f.applyOp(16, changeItem("a", `{"v":"`+strings.Repeat("a", 10000)+`"}`))
	wantFault(t, out, fault.EntityTooLarge, "entity is too large after replacing its duplicate properties")
}
