package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// TestAllowances writes several times the quota to each kind of data that the quota does not count.
func TestAllowances(t *testing.T) {
	const quota = 1 << 20
	rules, user := command.Rules{Collection: "users", Type: "user"}, idOf(1)
	create := func(n int, json string) command.CreateEntities {
		return command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: idOf(n), JSON: []byte(json)}}}
	}
	large := strings.Repeat("x", 50_000)
	queue := func(i int) command.Op {
		return command.QueueCalls{Calls: []command.NewCall{{ID: idOf(i), Function: "f", Args: []byte(large)}}}
	}
	for name, tc := range map[string]struct {
		kind  byte
		last  fault.Code
		write func(f *usageFixture, i int) command.Op
	}{
		"journals": {'j', "", func(f *usageFixture, _ int) command.Op {
			f.ok(command.KeepChanges{Collection: "users", Until: 1 << 50})
			return command.UpdateEntity{Rules: rules, Target: command.Target{ID: user}, Patch: []byte(`{"a":"` + large + `"}`)}
		}},
		"queued calls": {'u', fault.TooManyRequests, func(_ *usageFixture, i int) command.Op { return queue(i) }},
		"failed calls": {'u', "", func(f *usageFixture, i int) command.Op {
			f.ok(queue(i))
			op := command.ChangeCall{Change: command.FailCall}
			op.Call.ID = idOf(i)
			return op
		}},
		"tokens": {'A', "", func(_ *usageFixture, i int) command.Op {
			return command.PutToken{Hash: [32]byte{byte(i)}, Token: entity.Token{Kind: 1, Principal: user, Address: large[:25_000]}}
		}},
		"permissions": {'g', fault.QuotaExceeded, func(f *usageFixture, i int) command.Op {
			f.ok(create(i, "{}"))
			op := command.SetPermissions{Collection: "users", Owner: idOf(i)}
			for k := range 30 {
				op.Add = append(op.Add, fmt.Sprint("get:/", k, large[:1000]))
			}
			return op
		}},
		"counters": {'N', fault.QuotaExceeded, func(_ *usageFixture, i int) command.Op {
			delta := command.CounterDelta{Dimensions: entity.Dimensions{Category: fmt.Sprint(i, large[:200])}}
			for k := range 40 {
				delta.Increments = append(delta.Increments, command.Increment{Name: fmt.Sprint("c", k), By: 1})
			}
			return command.CreateEvents{Create: create(i, "{}"), Deltas: []command.CounterDelta{delta}}
		}},
		"feeds": {'F', fault.QuotaExceeded, func(f *usageFixture, i int) command.Op {
			f.ok(create(i, "{}"))
			op := command.Post{Create: create(1000+i, "{}"), By: command.Publisher{User: user}, Task: idOf(i)}
			op.Create.Rules.Collection = "activities"
			var deliver command.Deliver
			for k := 1; i == 2 && k <= 400; k++ {
				op.Create.Items = append(op.Create.Items, command.NewEntity{ID: idOf(2000 + k), JSON: []byte("{}")})
			}
			if i == 2 {
				f.ok(op.Create)
			}
			for k := range 400 {
				deliver.Activities = append(deliver.Activities, entity.ActivityRef{Seq: entity.Seq(k + 1)})
			}
			deliver.Feeds = []entity.End{{Collection: f.peek("users").ID, Seq: entity.Seq(i)}}
			f.ok(deliver)
			return op
		}},
		"names": {'d', fault.QuotaExceeded, func(_ *usageFixture, i int) command.Op {
			json := `{"a":1`
			for k := range 100 {
				json += fmt.Sprintf(`,"%s%d":1`, large[:200], k)
			}
			op := create(i, json+"}")
			op.Rules.Collection = fmt.Sprint("c", i)
			return command.Batch{Ops: []command.Op{op, command.DeleteEntity{Collection: op.Rules.Collection, Target: command.Target{ID: idOf(i)}}}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newUsageFixture(t)
			f.ok(command.SetQuota{Bytes: new(int64(quota))})
			f.ok(create(1, "{}"))
			for i := 2; i < 120; i++ {
				f.as(user, tc.write(f, i))
			}
			f.want(tc.last, user, tc.write(f, 120))
			if size := f.sizeOf(keys.KindRange(3, 16, tc.kind)); size < quota/4 || size > quota*3/2 {
				t.Errorf("%d bytes are stored under a quota of %d", size, quota)
			}
			switch name {
			case "counters": // Existing buckets can still be incremented.
				op := tc.write(f, 2).(command.CreateEvents)
				op.Create = create(200, "{}")
				f.ok(op)
			case "permissions": // A deletion frees the allowance.
				f.ok(command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(2)}})
				f.ok(tc.write(f, 200))
			case "names":
				f.ok(tc.write(f, 200))
			}
			f.mustVerify()
			f.checkReplica()
			f.ok(command.PurgeApplication{})
			if size := f.sizeOf(keys.AppRange(3, 16)) + f.sizeOf(tables.Tasks.Range(3)) + f.sizeOf(tables.Journals.Range(3)); size != 0 {
				t.Errorf("%d bytes remain after a purge", size)
			}
		})
	}
}

func TestNewSettingsNeedProtocol12(t *testing.T) {
	for i, op := range []command.Op{
		command.Configure{Collections: []command.CollectionChange{{Model: entity.Model{GuestBytes: 1}}}},
		command.Configure{Collections: []command.CollectionChange{{Settings: command.PutSettings{Collection: "users", Schema: new("{}")}}}},
		command.PutSettings{Rules: &entity.RowRules{{Text: "${groups} = '" + entity.RegisteredGroup.String() + "'"}}},
		deployOf(entity.Function{Name: "f", Kind: entity.FunctionBefore, Collection: "users"}),
	} {
		if got := (&command.Command{Op: op}).MinProtocol(); got != 12 {
			t.Errorf("operation %d needs protocol %d, want 12", i, got)
		}
	}
}

func TestLongOutcomesLeaveTheWindow(t *testing.T) {
	f := newUsageFixture(t)
	f.ok(command.SetQuota{Bytes: new(int64(1 << 20))})
	op := command.CreateEntities{Rules: command.Rules{Collection: "items", Type: "item"}}
	for i := range 100 {
		op.Items = append(op.Items, command.NewEntity{ID: idOf(i + 1), JSON: []byte("{}")})
	}
	cmd := command.Command{Request: requestOf(1), Op: op}
	for range 2 {
		if out := f.send(cmd); out.Fault != nil || len(out.Entities) != 100 {
			t.Fatalf("got %d entities and error %v", len(out.Entities), out.Fault)
		}
	}
	if size := f.sizeOf(keys.DedupRange(3, 0, 1<<60)); size > 200 {
		t.Errorf("the window holds %d bytes", size)
	}
	f.mustVerify()
	for range 2 {
		f.mustApply(entity.NoApp, command.ForgetAnswers{App: 16, Before: 1 << 50})
	}
	if out := f.send(cmd); out.Fault == nil || out.Fault.Code != fault.Timeout {
		t.Errorf("retry after the eviction: %v", out.Fault)
	}
}
