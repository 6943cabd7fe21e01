package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func TestInvitationIsRejectedWithItsEmail(t *testing.T) {
	f := &functionsFixture{fixture: newFixture(t, 3, 0)}
	b := f.state.NewBatch(3)
	tables.AppModel.In(16).Put(b, entity.AppModel{Teams: entity.TeamSettings{Roles: []string{"admin", "member"}}})
	if err := b.Commit(); err != nil {
		t.Fatal(err)
	}
	b.Close()
	f.machine = f.open(3, 0)
	f.do(command.CreateTeam{Rules: command.Rules{Collection: groups}, Team: command.NewEntity{ID: idOf(1), JSON: []byte(`{}`)}})
	f.machine.tx.TaskCounts = map[entity.AppID]txn.TaskCount{16: {Emails: entity.MaxTasks}}
	out := f.do(command.Together{
		First: command.InviteToTeam{ID: idOf(2), Team: idOf(1), Email: "bo@example.org", Role: entity.TeamMember, Token: [32]byte{1}},
		Then:  []command.Op{command.PutTask{Task: command.NewTask{ID: idOf(3), Kind: entity.TaskEmail}}},
	})
	if out.Fault == nil || out.Fault.Code != fault.TooManyRequests {
		t.Errorf("invitation at the task limit: got %v, want TooManyRequests", out.Fault)
	}
	wantFault(t, f.do(command.RevokeTeamInvitation{Team: idOf(1), ID: idOf(2)}), fault.ServiceResourceNotFound, "invitation not found")
}
