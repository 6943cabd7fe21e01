package raftfsm

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

var (
	itemsHook = entity.Function{Name: "check", Kind: entity.FunctionBefore, Collection: "items"}
	accepting = command.HookVerdict{Action: command.HookAccept}
	rejecting = command.HookVerdict{Action: command.HookReject, Reason: "why", Message: "no"}
)

func replacing(patch string) command.HookVerdict {
	return command.HookVerdict{Action: command.HookReplace, Patch: []byte(patch)}
}

// withVerdicts returns a command that gives each version that out reports the same verdict.
func withVerdicts(op command.Op, out command.Outcome, verdict command.HookVerdict) command.Command {
	with := new(command.Validated)
	for _, u := range out.Unhooked {
		for _, v := range u.Versions {
			verdict.Sum = v.Sum
			with.Verdicts = append(with.Verdicts, verdict)
		}
	}
	return command.Command{App: 16, Validated: with, Op: op}
}

func (f *functionsFixture) hooked(op command.Op, verdict command.HookVerdict) command.Outcome {
	return f.send(withVerdicts(op, f.do(op), verdict))
}

// contents returns all keys and values of the test application.
func (f *functionsFixture) contents() string {
	v := f.state.View(3)
	defer v.Close()
	var text strings.Builder
	lower, upper := keys.AppRange(3, 16)
	if err := v.While(lower, upper, func(key, value []byte) (bool, error) {
		fmt.Fprintf(&text, "%x=%s\n", key, value)
		return true, nil
	}); err != nil {
		f.t.Fatal(err)
	}
	return text.String()
}

func (f *functionsFixture) declare(settings command.PutSettings, model entity.Model) {
	settings.Collection, settings.Task = "items", idOf(99)
	if out := f.do(command.Configure{Collections: []command.CollectionChange{{Settings: settings, Changed: command.AllModelFields, Model: model}}}); out.Fault != nil {
		f.t.Fatal(out.Fault)
	}
}

func TestEveryWriteNeedsAVerdict(t *testing.T) {
	ref := func(n int) command.Ref { return command.Ref{Collection: "items", Target: command.Target{ID: idOf(n)}} }
	fresh, update := newItem(3, `{"name":"c"}`), changeItem("a", `{"n":1}`)
	two := command.CreateEntities{Rules: items, Items: []command.NewEntity{fresh.Items[0], newItem(4, `{}`).Items[0]}}
	array, remove := two, command.DeleteEntity{Collection: "items", Target: ref(2).Target}
	array.Partial = true
	both := []entity.ID{idOf(1), idOf(2)}
	other := command.CreateEntities{Rules: command.Rules{Collection: "others"}, Items: newItem(9, `{}`).Items}
	for name, test := range map[string]struct {
		op      command.Op
		deletes bool
	}{
		"create":             {op: fresh},
		"create two":         {op: two},
		"array":              {op: array},
		"update":             {op: update},
		"upsert":             {op: command.UpdateEntity{Rules: items, Target: ref(3).Target, Patch: []byte(`{}`), Create: &fresh.Items[0]}},
		"update by query":    {op: command.UpdateEntities{Rules: items, IDs: both, Patch: update.Patch}},
		"revise":             {op: command.ReviseEntity{Rules: items, ID: idOf(1), Rev: 1, Patch: update.Patch}},
		"add":                {op: command.When{Exact: true, Add: []command.Addend{{Property: "n", Amount: "1"}}, Op: changeItem("a", `{}`)}},
		"batch":              {op: command.Batch{Ops: []command.Op{other, fresh, command.Connect{Source: ref(3), Verb: "likes", Target: ref(2)}, update}}},
		"together":           {op: command.Together{First: fresh, Then: []command.Op{other}}},
		"follow-up":          {op: command.Together{First: other, Then: []command.Op{update}}},
		"connect and create": {op: command.Connect{Source: ref(1), Verb: "likes", Target: ref(3), Rules: items, Create: &fresh.Items[0]}},
		"connect and update": {op: command.Connect{Source: ref(1), Verb: "likes", Target: ref(2), Rules: items, Patch: update.Patch}},
		"attach":             {op: command.AttachBlob{Blob: idOf(8), Whole: true, Data: []byte("new"), Change: update}},
		"detach":             {op: command.DetachBlob{Blob: idOf(7), Change: changeItem("b", `{"n":1}`)}},
		"delete":             {remove, true},
		"conditional delete": {command.When{Op: remove}, true},
		"delete by query":    {command.DeleteEntities{Collection: "items", IDs: both}, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := &functionsFixture{fixture: newFixture(t, 3, 0)}
			f.do(newItem(1, `{"name":"a"}`))
			f.do(newItem(2, `{"name":"b"}`))
			f.do(command.AttachBlob{Blob: idOf(7), Whole: true, Data: []byte("old"), Change: changeItem("b", `{}`)})
			f.do(deployOf(itemsHook))
			outdated := withVerdicts(test.op, f.do(test.op), accepting)
			f.do(deployOf(itemsHook))
			before := f.contents()
			missing := f.do(test.op)
			if len(missing.Unhooked) == 0 || len(f.send(outdated).Unhooked) == 0 {
				t.Fatalf("the write does not need a verdict of the current deployment: %+v", missing)
			}
			out := f.send(withVerdicts(test.op, missing, rejecting))
			if len(out.Errors) == 2 {
				out.Fault = &fault.Error{Code: out.Errors[1].Code, Reason: out.Errors[1].Reason}
			}
			if !fault.Is(out.Fault, fault.Rejected) || out.Fault.Reason != "why" {
				t.Errorf("rejection: %+v", out)
			}
			if f.contents() != before {
				t.Fatal("a write without approval changed the state")
			}
			verdict := replacing(`{"marked":true}`)
			if test.deletes {
				verdict = accepting
			}
			request := command.Command{Request: requestOf(1), Time: 9000, App: 16, Validated: withVerdicts(test.op, missing, verdict).Validated, Op: test.op}
			first := f.apply(request)[0]
			if first.Fault != nil || len(first.Errors) > 0 || f.contents() == before || strings.Contains(f.contents(), "marked") == test.deletes {
				t.Fatalf("approved write: %+v", first)
			}
			f.mustVerify()
			f.do(command.Deploy{})
			f.do(command.DeleteEntities{Collection: "items", IDs: []entity.ID{idOf(1), idOf(2), idOf(3), idOf(4)}})
			request.Validated = nil
			again := f.apply(request)[0]
			for i := range first.Entities {
				if !bytes.Equal(again.Entities[i].JSON, first.Entities[i].JSON) {
					t.Errorf("retry returned %s, want %s", again.Entities[i].JSON, first.Entities[i].JSON)
				}
			}
		})
	}
}

func TestHookCannotChangeFixedProperties(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	stamp := `{"tenant":"t"}`
	f.declare(command.PutSettings{Stamp: &stamp}, entity.Model{Sequences: []entity.Sequence{{Property: "number"}}, ReadOnly: []string{"total"}, Hidden: []string{"secret"}, Immutable: []string{"slug"}})
	f.do(deployOf(itemsHook))
	asGuest := func(op command.Op, patch string) command.Outcome {
		cmd := command.Command{App: 16, By: command.Caller{SubjectToRules: true}, Op: op}
		cmd.Validated = withVerdicts(op, f.apply(cmd)[0], replacing(patch)).Validated
		return f.apply(cmd)[0]
	}
	for _, patch := range []string{`{"NAME":"x"}`, `{"tenant":null}`, `{"number":7}`, ``, `[]`, `{"a":}`, `{"a":1}}`, "{\"a\":\"\xff\"}"} {
		if out := asGuest(newItem(1, `{"name":"a"}`), patch); !fault.Is(out.Fault, fault.IllegalArgument) {
			t.Errorf("patch %q: %+v", patch, out)
		}
	}
	out := asGuest(newItem(1, `{"name":"a"}`), `{"total":1,"secret":"s3","slug":"a"}`)
	if out.Fault != nil || bytes.Contains(out.Entities[0].JSON, []byte("s3")) || !strings.Contains(f.contents(), `"secret":"s3"`) {
		t.Fatalf("protected properties: %+v", out)
	}
	if out := asGuest(changeItem("a", `{"n":1}`), `{"slug":"b"}`); !fault.Is(out.Fault, fault.IllegalArgument) {
		t.Errorf("immutable property: %+v", out)
	}
	f.mustVerify()
}

func TestHookedBatchesAndRetries(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.do(deployOf(itemsHook))
	twice := command.Batch{Ops: []command.Op{newItem(1, `{"name":"a"}`), changeItem("a", `{"n":1}`)}}
	for _, op := range []command.Op{command.Commit{Deployment: 1, Ops: twice.Ops}, command.ImportEntities{Rules: items, Items: []command.ImportItem{{NewEntity: newItem(2, `{}`).Items[0]}}}, command.ClearStep{Collection: "items", Seqs: []entity.Seq{3}}} {
		if out := f.do(op); out.Fault != nil || len(out.Errors) > 0 {
			t.Errorf("%T needs a verdict: %+v", op, out)
		}
	}
	add := command.Batch{Ops: []command.Op{command.When{Exact: true, Add: []command.Addend{{Property: "n", Amount: "100"}}, Op: changeItem("a", `{}`)}}}
	if out := f.hooked(add, replacing(`{"n":10}`)); out.Fault != nil || out.Steps[0].Added[0] != "10" {
		t.Errorf("capped sum: %+v", out)
	}
	key := &command.Idempotent{Key: requestOf(1)}
	f.send(command.Command{Idempotent: key, Validated: withVerdicts(add, f.do(add), rejecting).Validated, Op: add})
	if out := f.send(command.Command{Idempotent: key, Op: add}); out.Fault == nil || out.Fault.Reason != "why" {
		t.Errorf("retry of a rejection: %+v", out)
	}
	f.checkReplica()
}

func TestHookedBulkWritesOfLargeEntitiesMakeProgress(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	all := []entity.ID{idOf(1), idOf(2), idOf(3)}
	for n, size := range []int{4_000_000, 400_000, 700_000} {
		f.do(newItem(n+1, `{"a":"`+strings.Repeat("x", size)+`"}`))
	}
	f.do(deployOf(itemsHook))
	for _, op := range []func([]entity.ID) command.Op{
		func(ids []entity.ID) command.Op {
			return command.UpdateEntities{Rules: items, IDs: ids, Patch: []byte(`{"b":1}`)}
		},
		func(ids []entity.ID) command.Op { return command.DeleteEntities{Collection: "items", IDs: ids} },
	} {
		for ids := all; len(ids) > 0; {
			out := f.hooked(op(ids), accepting)
			if out.Handled == 0 || len(out.Entities) != out.Handled {
				t.Fatalf("%T handled %d entities and wrote %d: %v", op(ids), out.Handled, len(out.Entities), out.Fault)
			}
			ids = ids[out.Handled:]
		}
	}
}

func TestCommitWithSchemaOrThrottle(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	schema := `{"type":"object"}`
	f.declare(command.PutSettings{Schema: &schema}, entity.Model{})
	f.do(deployOf(itemsTrigger))
	before := f.contents()
	commit := command.Commit{Deployment: 1, Ops: []command.Op{newItem(1, `{"a":[`+strings.Repeat("0,", 2000)+`0]}`)}, Calls: []command.NewCall{{ID: idOf(1)}}}
	cmd := command.Command{Request: requestOf(1), App: 16, Op: commit}
	out := f.apply(cmd)[0]
	if len(out.Unvalidated) != 1 || f.contents() != before {
		t.Fatalf("without a schema result: %+v", out)
	}
	cmd.Validated = &command.Validated{Results: []command.ValidationResult{{Sum: command.ValidationSum(schema, out.Unvalidated[0].JSON)}}}
	throttled := cmd
	throttled.Budget, throttled.Throttled = 10*command.MinBudget, true
	if out := f.apply(throttled)[0]; !out.Throttled || f.contents() != before {
		t.Fatalf("throttled: %+v", out)
	}
	if out := f.apply(cmd)[0]; out.Fault != nil || len(f.calls()) != 2 {
		t.Errorf("retry: %+v", out)
	}
	f.mustVerify()
}

func TestFullQueueStopsNeitherCascadesNorRetries(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	f.declare(command.PutSettings{}, entity.Model{References: []entity.Reference{{Property: "parent", Collection: "items", OnDelete: entity.Cascade}}})
	f.do(newItem(1, `{}`))
	child := f.do(newItem(2, fmt.Sprintf(`{"parent":"%s"}`, idOf(1)))).Entities[0]
	f.do(command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}})
	f.do(deployOf(itemsTrigger, itemsHook))
	setQueue := func(q entity.CallQueue) {
		b := f.state.NewBatch(3)
		defer b.Close()
		tables.CallQueue.In(16).Put(b, q)
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		f.machine = f.open(3, 0)
	}
	setQueue(entity.CallQueue{Calls: entity.MaxCalls})
	c := f.peek("items")
	out := f.do(command.Cascade{Parts: []command.CascadePart{{Collection: c.ID, Deleted: idOf(1), Referrer: c.Settings.Referrers[0], Seqs: []entity.Seq{child.Seq}}}})
	v := f.state.View(3)
	defer v.Close()
	_, remains, _ := storage.ReadEntity(v, 16, c.ID, child.Seq)
	if calls := f.calls(); out.Fault != nil || remains || len(calls) != 1 || calls[0].State != entity.CallFailed {
		t.Fatalf("cascade: %+v, calls %+v", out, calls)
	}
	f.do(deployOf(itemsTrigger))
	array := newItem(3, `{}`)
	array.Partial = true
	keyed := command.Command{Idempotent: &command.Idempotent{Key: requestOf(1)}, Op: array}
	wantFault(t, f.send(keyed), fault.TooManyRequests, functions.ErrQueueFull.Fault.Message)
	setQueue(entity.CallQueue{})
	if out := f.send(keyed); len(out.Entities) != 1 {
		t.Errorf("retry after the queue has drained: %+v", out)
	}
}
