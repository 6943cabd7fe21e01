package raftfsm

import (
	"strconv"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// authFixture applies metered commands, as every cluster with sign-in records does.
type authFixture struct{ *fixture }

const authPartition, authApp, authTime = entity.Partition(1), entity.AppID(16), 1000

func newAuthFixture(t *testing.T) authFixture {
	f := authFixture{newFixture(t, authPartition, 0)}
	f.want("", createAuthOwner(1))
	return f
}

func createAuthOwner(n int) command.CreateEntities {
	return command.CreateEntities{Rules: feedUsers, Items: []command.NewEntity{{ID: idOf(n), JSON: []byte(`{}`)}}}
}

// putAuth returns the change that creates a record with revision 1. Owner 0 means none.
func putAuth(name string, owner int, expires int64) command.RecordChange {
	return command.RecordChange{Name: name, Record: &entity.NamedRecord{Owner: idOf(owner), Revision: idOf(1), Expires: expires}}
}

func changeAuth(changes ...command.RecordChange) command.Op {
	return command.ChangeRecords{Changes: changes}
}

func (f authFixture) want(code fault.Code, op command.Op) {
	f.t.Helper()
	out := f.apply(command.Command{Time: authTime, App: authApp, Op: op})[0]
	if (out.Fault == nil) != (code == "") || out.Fault != nil && out.Fault.Code != code {
		f.t.Fatalf("%T: got %v, want %q", op, out.Fault, code)
	}
}

func (f authFixture) wantStored(want map[string]bool) {
	f.t.Helper()
	v := f.view()
	for name, exists := range want {
		if _, found, err := tables.Records.In(authApp).Get(v, name); err != nil || found != exists {
			f.t.Errorf("record %s: found %v, %v", name, found, err)
		}
	}
	f.mustVerify()
}

func TestRecordsChangeAtomically(t *testing.T) {
	f := newAuthFixture(t)
	f.want("", changeAuth(putAuth("a", 1, 0)))
	f.want(fault.Conflict, changeAuth(putAuth("b", 1, 0), putAuth("a", 1, 0)))
	f.want(fault.Conflict, changeAuth(putAuth("b", 1, 0), command.RecordChange{Name: "a", Expect: idOf(2), CheckOnly: true}))
	f.want(fault.ServiceResourceNotFound, changeAuth(putAuth("b", 2, 0)))
	f.want(fault.IllegalArgument, changeAuth(putAuth("b", 0, 0)))
	reused := putAuth("b", 1, 0)
	reused.OwnerSeq = 99
	f.want(fault.ServiceResourceNotFound, changeAuth(reused))
	f.wantStored(map[string]bool{"a": true, "b": false})

	var rest []command.RecordChange
	for i := 1; i < entity.MaxOwnedRecords; i++ {
		rest = append(rest, putAuth(strconv.Itoa(i), 1, 0))
	}
	f.want("", changeAuth(rest...))
	f.want(fault.IllegalArgument, changeAuth(putAuth("b", 1, 0)))
	f.want("", command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(1)}})
	f.wantStored(map[string]bool{"a": false, "1": false})
}

func TestRejectedRecordRevertsTogether(t *testing.T) {
	f := newAuthFixture(t)
	f.want("", changeAuth(putAuth("taken", 1, 0)))
	f.want(fault.Conflict, command.Together{First: createAuthOwner(2), Then: []command.Op{changeAuth(putAuth("first", 2, 0)), changeAuth(putAuth("taken", 2, 0))}})
	f.want(fault.ServiceResourceNotFound, changeAuth(putAuth("free", 2, 0))) // The user was not created.
	f.wantStored(map[string]bool{"taken": true, "first": false})
	f.want("", command.Together{First: createAuthOwner(2), Then: []command.Op{changeAuth(putAuth("free", 2, 0))}})
	f.wantStored(map[string]bool{"free": true})
}

func TestOnlyExpiredRecordsAreDeleted(t *testing.T) {
	f := newAuthFixture(t)
	f.want("", changeAuth(putAuth("owned", 1, authTime), putAuth("ownerless", 0, authTime), putAuth("renewed", 0, authTime), putAuth("permanent", 1, 0)))
	f.want("", changeAuth(putAuth("renewed", 1, authTime+1))) // An expired record counts as absent.
	f.want("", command.ExpireRecords{Before: authTime, Names: []string{"owned", "ownerless", "renewed", "permanent", "missing"}})
	f.wantStored(map[string]bool{"owned": false, "ownerless": false, "renewed": true, "permanent": true})
}

func TestCorruptRecordsAreReported(t *testing.T) {
	record, listing := tables.Records.In(authApp).Key(authPartition, "a"), tables.OwnedRecords.In(authApp).Of(idOf(1)).Key(authPartition, "a")
	for problem, corrupt := range map[string]func(*storage.Batch){
		"malformed named record":             func(b *storage.Batch) { b.Set(record, []byte{9}) },
		"not listed under an existing owner": func(b *storage.Batch) { b.Delete(listing) },
		"record that it does not have":       func(b *storage.Batch) { b.Delete(record) },
	} {
		f := newAuthFixture(t)
		f.want("", changeAuth(putAuth("a", 1, 0)))
		f.wantProblem(problem, corrupt)
	}
}

func TestApplicationOwnsRecordsUntilItIsForgotten(t *testing.T) {
	f := newFixture(t, entity.System, 0)
	for i, step := range []struct {
		op      command.Op
		records int
	}{
		{command.CreateOrganization{
			Name: "acme", Organization: command.NewEntity{ID: idOf(1), JSON: []byte(`{"name":"acme"}`)},
			Owner:       &command.NewEntity{ID: idOf(2), JSON: []byte(`{"username":"ada","email":"ada@example.test"}`)},
			Application: &command.NewApplication{ID: idOf(3), Name: "shop", Partition: 1},
		}, 0},
		{changeAuth(putAuth("a", 3, 0)), 1},
		{command.DeleteApplication{Organization: idOf(1), Application: idOf(3)}, 1},
		{changeAuth(putAuth("b", 3, 0)), 2}, // Key rotation must reach a deleted application.
		{command.ForgetApplication{Application: idOf(3)}, 0},
	} {
		out := f.applyEntry(command.Command{Time: authTime, App: entity.Management, Op: step.op})[0]
		n, err := tables.Records.In(entity.Management).Count(f.view())
		if err != nil || out.Fault != nil || n != step.records {
			t.Fatalf("step %d: got rejection %v, %d records and error %v", i, out.Fault, n, err)
		}
		f.mustVerify()
	}
}
