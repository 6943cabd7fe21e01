package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

func deletionIn(collection string, id int) command.Op {
	return command.DeleteEntity{Collection: collection, Target: command.Target{ID: idOf(id)}}
}

func updateIn(collection string, id int, patch string) command.Op {
	return command.UpdateEntity{Rules: command.Rules{Collection: collection}, Target: command.Target{ID: idOf(id)}, Patch: []byte(patch)}
}

func (f *usageFixture) wantCharged(a tables.Allowance, want int) {
	f.t.Helper()
	if got := f.charged(a); got != int64(want) {
		f.t.Errorf("%d bytes are charged to %v, want %d", got, a, want)
	}
}

func TestCompositeIndexesAreCharged(t *testing.T) {
	f := newAllowanceFixture(t)
	composites := [][]entity.CompositeKey{{{Property: "a"}, {Property: "b"}, {Property: "email"}}}
	f.ok(command.PutSettings{Collection: users, Composites: &composites, Task: idOf(9000)})
	array := strings.Join(generate(30, func(i int) string { return fmt.Sprintf(`"%0100d"`, i) }), ",")
	square := fmt.Sprintf(`{"a":[%s],"b":[%[1]s],"c":1}`, array)
	f.fill(func(i int) command.Op { return creationIn(users, 10+i, square) })
	if size := f.sizeOf(keys.KindRange(3, 16, 'X')); size < 11<<20 || size > 13<<20 {
		t.Errorf("composite indexes use %d bytes", size)
	}
	f.want("", idOf(1), creationIn(users, 2, `{"a":[1,2,3,4],"b":[1,2,3,4]}`))
	f.want(fault.QuotaExceeded, idOf(2), updateIn(users, 2, square))
	f.want("", idOf(10), updateIn(users, 10, `{"c":null}`))
	f.want(fault.QuotaExceeded, idOf(1), creationIn("notes", 3, fmt.Sprintf(`{"a":"%0900000d"}`, 0)))
	if u := f.machine.Usage(); u.OverAllowance != 2 || u.OverQuota != 3 {
		t.Errorf("got the statistics %+v, want 2 of 3 rejections by allowances", u)
	}
	f.ok(addressOfUser(idOf(10), "ann@example.org"))
	f.want("", idOf(10), recoveryOfUser(idOf(10), "ann@example.org"))
	f.ok(deletionIn(users, 10))
	f.ok(command.ClearSettings{Collection: users, Task: idOf(9001)})
	for seq := range f.peek(users).Next {
		f.ok(command.ReindexStep{Collection: users, Seqs: []entity.Seq{seq}})
	}
	f.wantCharged(tables.CompositeBytes, 0)
	f.mustVerify()
	f.checkReplica()
}

func TestAccountRecordsAreMeasured(t *testing.T) {
	f := newAllowanceFixture(t)
	user := idOf(1)
	put := func(name string, owner entity.ID) command.Op {
		return command.ChangeRecords{Changes: []command.RecordChange{{Name: name, Record: &entity.NamedRecord{Owner: owner, Revision: user, Expires: 1 << 50}}}}
	}
	addPasskey := func(name string) command.Op {
		event := account.Event{Kind: account.Add, Access: account.Passkey, Evidence: account.Administrator}
		return command.ChangeAccount{Rules: command.Rules{Collection: users}, ID: user, Event: event, Ops: []command.Op{put(name, user)}}
	}
	f.ok(addPasskey("a"))
	f.ok(addressOfUser(user, "ann@example.org"))
	f.ok(recoveryOfUser(user, "ann@example.org"))
	stored := 0
	for _, kind := range []byte("Slih") {
		stored += f.sizeOf(keys.KindRange(3, 16, kind))
	}
	f.wantCharged(tables.AccountBytes, stored)
	f.ok(deletionIn(users, 1))
	f.wantCharged(tables.AccountBytes, 0)
	f.checkReplica()

	f.ok(creationIn(users, 1, "{}"))
	f.setCharged(tables.AccountBytes, 8<<20)
	f.want(fault.QuotaExceeded, user, addPasskey("b"))
	f.ok(addressOfUser(user, "ann@example.org"))
	f.ok(put("mfa/a", user))
	f.ok(put("mfa-setup/a", user))
	f.setCharged(tables.AccountBytes, 24<<20)
	for name, revision := range map[string]entity.ID{"mfa/a": user, "mfa-setup/a": user, "pin/a": {}, "email-code/a": {}} {
		counted := &entity.NamedRecord{Owner: user, Revision: idOf(2), Value: []byte(`{"failures":1}`)}
		f.ok(command.ChangeRecords{Changes: []command.RecordChange{{Name: name, Expect: revision, Record: counted}}})
	}
	f.want(fault.QuotaExceeded, entity.ID{}, put("mfa/b", user))
	f.want(fault.QuotaExceeded, entity.ID{}, put("b", user))
	f.ok(put("challenge", entity.ID{}))
	f.ok(recoveryOfUser(user, "ann@example.org"))
	f.ok(deletionIn(users, 1))
}

func TestModelRecordsAreMeasured(t *testing.T) {
	f := newAllowanceFixture(t)
	m := entity.Model{
		References: []entity.Reference{{Property: "list", Collection: "lists", OnDelete: entity.Cascade}},
		Sequences:  []entity.Sequence{{Property: "number", Per: "list"}},
		Immutable:  []string{"list"},
	}
	f.ok(configureModel("items", m))
	f.ok(creationIn("lists", 2, "{}"))
	f.ok(creationIn("items", 3, fmt.Sprintf(`{"list":"%s"}`, idOf(2))))
	f.ok(command.ImportModel{Items: []command.ModelItem{{Collection: "items", Property: "number", Target: idOf(50), Value: 1}}})
	f.wantCharged(tables.ModelBytes, f.sizeOf(tables.Sequences.In(16).Range(3)))
	m.Sequences = nil
	f.ok(configureModel("items", m))
	f.wantCharged(tables.ModelBytes, 0)
	f.checkReplica()

	f.setCharged(tables.ModelBytes, 12<<20)
	f.want(fault.QuotaExceeded, entity.ID{}, command.ImportModel{Items: []command.ModelItem{{Collection: "lists", Target: idOf(51)}}})
	f.ok(deletionIn("lists", 2))
	f.want(fault.QuotaExceeded, entity.ID{}, creationIn("lists", 4, "{}"))
	lists := f.peek("lists")
	for _, seqs := range [][]entity.Seq{{1}, nil} {
		f.ok(command.Cascade{Parts: []command.CascadePart{{Collection: lists.ID, Deleted: idOf(2), Referrer: lists.Settings.Referrers[0], Seqs: seqs}}})
	}
	f.ok(creationIn("lists", 4, "{}"))
}

func TestRecoveredNamesCannotBecomeOtherData(t *testing.T) {
	f := newAllowanceFixture(t)
	f.ok(command.SetQuota{Bytes: new(int64(300))})
	address, padding := strings.Repeat("a", 300)+"@example.org", ""
	f.ok(addressOfUser(idOf(1), address))
	for range 300 {
		f.ok(recoveryOfUser(idOf(1), address))
		padding += address[:300]
		if f.as(idOf(1), updateIn(users, 1, `{"email":null,"pad":"`+padding+`"}`)).Fault != nil {
			break
		}
	}
	if u, _ := f.usage(); u.Bytes < 64<<10 || u.Bytes > 65<<10 {
		t.Errorf("usage is %d bytes", u.Bytes)
	}
	f.want("", idOf(1), updateIn(users, 1, `{"email":null}`))
	f.ok(recoveryOfUser(idOf(1), address))
	f.ok(deletionIn(users, 1))
}

func TestCleanupTasksAreLimited(t *testing.T) {
	f := newAllowanceFixture(t)
	begin := func(i int) command.Op { return command.BeginBlob{Blob: idOf(10 + i), Chunk: 1 << 16} }
	const tasks = 2*entity.MaxTasks + 100
	for first := 0; first < tasks; first += 100 {
		f.apply(generate(100, func(i int) command.Command { return command.Command{App: 16, Op: begin(first + i)} })...)
	}
	f.setCharged(tables.TaskBytes, 48<<20)
	f.want(fault.QuotaExceeded, entity.ID{}, begin(tasks))
	f.ok(command.PurgeApplication{})
	if left := valueOrPanic(tables.Tasks.Count(f.machine.tx.Batch)); left != 100 {
		t.Errorf("the purge left %d tasks to the runner, want 100", left)
	}
}

func TestTeamRolesOfUserAreLimited(t *testing.T) {
	f := newAllowanceFixture(t)
	for i := range 1001 {
		join := followOfUser(1)
		join.Verb, join.Target = entity.VerbGroups, command.Ref{Collection: groups, Target: command.Target{ID: idOf(2 + i)}}
		f.ok(creationIn(groups, 2+i, "{}"))
		f.ok(join)
		out := f.as(entity.ID{}, command.ImportModel{Items: []command.ModelItem{{Target: idOf(2 + i)}, {Target: idOf(2 + i), User: idOf(1), Role: entity.TeamAdmin}}})
		if out.Fault != nil || (len(out.Errors) > 0) != (i == 1000) {
			t.Fatalf("role %d: %+v", i, out)
		}
	}
}
