package raftfsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// chainFixture has one project, which has one issue, which has one comment.
type chainFixture struct{ *fixture }

func newChainFixture(t *testing.T, onDelete entity.DeleteAction) chainFixture {
	f := chainFixture{newFixture(t, 3, 0)}
	f.refer("", "issues", referenceTo("projects", onDelete))
	f.refer("", "comments", referenceTo("issues", entity.Clear))
	for i, collection := range []string{"projects", "issues", "comments"} {
		properties := fmt.Sprintf(`{"parent":"%s"}`, idOf(i))
		f.do(command.CreateEntities{Rules: command.Rules{Collection: collection}, Items: []command.NewEntity{{ID: idOf(i + 1), JSON: []byte(properties)}}}, "")
	}
	return f
}

func referenceTo(collection string, onDelete entity.DeleteAction) entity.Reference {
	return entity.Reference{Property: "parent", Collection: collection, OnDelete: onDelete}
}

// refer replaces the references of a collection, and checks the error code.
func (f chainFixture) refer(want fault.Code, collection string, references ...entity.Reference) {
	f.t.Helper()
	f.do(command.Configure{Collections: []command.CollectionChange{{
		Settings: command.PutSettings{Collection: collection, Task: idOf(1000 + int(f.index))},
		Changed:  command.AllModelFields, Model: entity.Model{References: references},
	}}}, want)
}

func (f chainFixture) deleteProject() {
	f.do(command.DeleteEntity{Collection: "projects", Target: command.Target{ID: idOf(1)}}, "")
}

// cascade processes the only dependent of a deleted entity, and removes the entity from the queue.
func (f chainFixture) cascade(collection string, deleted entity.ID) {
	c := f.peek(collection)
	f.do(command.Cascade{Parts: []command.CascadePart{{Collection: c.ID, Deleted: deleted, Referrer: c.Settings.Referrers[0], Seqs: []entity.Seq{1}}}}, "")
	f.do(command.Cascade{Parts: []command.CascadePart{{Collection: c.ID, Deleted: deleted}}}, "")
}

func TestReferencesCannotChangeDuringCascade(t *testing.T) {
	f := newChainFixture(t, entity.Cascade)
	f.deleteProject()
	f.refer(fault.Conflict, "issues", referenceTo("projects", entity.Clear))
	f.refer(fault.Conflict, "issues", referenceTo("projects", entity.Restrict))
	f.refer(fault.Conflict, "issues", referenceTo("boards", entity.Cascade))
	f.refer(fault.Conflict, "issues")
	f.refer(fault.Conflict, "notes", referenceTo("projects", entity.Cascade))
	f.refer(fault.Conflict, "comments", referenceTo("issues", entity.Cascade))
	f.refer("", "issues", referenceTo("projects", entity.Cascade))
	f.refer("", "likes", referenceTo("comments", entity.Cascade)) // The cascade deletes no comment.

	f.cascade("projects", idOf(1))
	f.refer("", "issues", referenceTo("projects", entity.Clear))
	f.refer(fault.Conflict, "comments")
	f.cascade("issues", idOf(2))
	f.refer("", "comments")
	f.mustVerify()
}

func TestReferencesCannotChangeDuringClear(t *testing.T) {
	f := newChainFixture(t, entity.Restrict)
	walk := entity.AppendWalk(nil, &entity.Walk{Collection: "projects", Next: 1, Until: 2})
	f.do(command.PutTask{Task: command.NewTask{ID: idOf(50), Kind: entity.TaskClear, Priority: entity.Normal, Body: walk}}, "")
	f.refer(fault.Conflict, "issues", referenceTo("projects", entity.Cascade))
	f.refer(fault.Conflict, "issues")
	f.refer("", "comments")
	f.do(command.StepTask{ID: idOf(50), Finish: true}, "")
	f.refer("", "issues")
}

func TestCanceledCascadeDoesNotBlockReferences(t *testing.T) {
	f := newChainFixture(t, entity.Clear)
	f.deleteProject()
	f.refer(fault.Conflict, "issues")
	v := f.state.View(3)
	ids, err := tables.Keys(v, tables.Tasks)
	if closed := v.Close(); err != nil || closed != nil || len(ids) != 1 {
		t.Fatalf("got tasks %v and errors %v and %v, want one task", ids, err, closed)
	}
	f.do(command.CancelTask{ID: ids[0]}, "")
	f.refer("", "issues")
}

func TestCascadeDeletesAnOrphanInsteadOfClearingIt(t *testing.T) {
	f := chainFixture{newFixture(t, 3, 0)}
	f.refer("", "issues", entity.Reference{Property: "lock", Collection: "projects", OnDelete: entity.Clear}, referenceTo("projects", entity.Cascade))
	for i, collection := range []string{"projects", "issues"} {
		properties := fmt.Sprintf(`{"lock":"%[1]s","parent":"%[1]s"}`, idOf(i))
		f.do(command.CreateEntities{Rules: command.Rules{Collection: collection}, Items: []command.NewEntity{{ID: idOf(i + 1), JSON: []byte(properties)}}}, "")
	}
	f.deleteProject()
	f.cascade("projects", idOf(1))
	if got := f.peek("issues").Count; got != 0 {
		t.Errorf("got %d issues, want 0", got)
	}
}

// createChildren creates n entities, whose IDs start at first. parent returns the target of each.
func (f chainFixture) createChildren(collection string, first, n int, parent func(i int) int) {
	create := command.CreateEntities{Rules: command.Rules{Collection: collection}}
	for i := range n {
		create.Items = append(create.Items, command.NewEntity{ID: idOf(first + i), JSON: fmt.Appendf(nil, `{"parent":"%s"}`, idOf(parent(i)))})
	}
	f.do(create, "")
}

// With a small budget, the project's 200 issues are too many to visit.
func TestCheckOfRestrictingReferencesIsBounded(t *testing.T) {
	const own, foreign, otherProject = 2000, 3000, 50
	for _, c := range []struct {
		name         string
		protocol     uint32
		notes, first int // number of notes, and the first of the issues that they restrict
		want         string
	}{
		{"no notes", 14, 0, 0, ""},
		{"protocol 13", 13, 0, 0, "too many dependents"},
		{"few unrelated notes", 14, 10, foreign, ""},
		{"note on a dependent", 14, 1, own, "refers to one of its dependents"},
		{"many unrelated notes", 14, 200, foreign, "too many dependents"},
	} {
		f := newChainFixture(t, entity.Cascade)
		f.refer("", "notes", referenceTo("issues", entity.Restrict))
		f.do(newOne("projects", otherProject, `{}`), "")
		f.createChildren("issues", own, 200, func(int) int { return 1 })
		f.createChildren("issues", foreign, 200, func(int) int { return otherProject })
		if c.notes > 0 {
			f.createChildren("notes", 4000, c.notes, func(i int) int { return c.first + i })
		}
		f.protocol = c.protocol
		op := command.DeleteEntity{Collection: "projects", Target: command.Target{ID: idOf(1)}}
		out := f.apply(command.Command{App: 16, Budget: command.DefaultBudget / 100, Op: op})[0]
		if (out.Fault == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(out.Fault), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, out.Fault, c.want)
		}
		if c.want == "too many dependents" {
			f.deleteProject()
		}
	}
}

func TestCreatorCannotDeleteAnAccountByCascade(t *testing.T) {
	f := newRoomFixture(t)
	creator := entity.Model{References: []entity.Reference{{Property: "creator", Collection: "users", OnDelete: entity.Cascade}}}
	configure := f.configure("users", creator, "", "")
	configure.Collections[0].Settings.Stamp = new(`{"creator":"${user}"}`)
	f.as(adminCaller, fault.IllegalArgument, configure)

	f.useProtocol(13)
	f.as(adminCaller, "", configure)
	f.as(adminCaller, "", command.ReindexStep{Collection: "users", Seqs: []entity.Seq{1, 2}})
	f.as(1, "", f.create("users", `{}`))

	f.useProtocol(14)
	f.as(adminCaller, "", configure)
	f.as(1, fault.Unauthorized, f.create("users", `{}`))
	f.as(guestCaller, "", f.create("users", `{}`))
	deleteCreator := command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(1)}}
	f.as(1, fault.EntityReferenced, deleteCreator)
	f.as(adminCaller, fault.EntityReferenced, deleteCreator)

	creator.References[0].OnDelete = entity.Clear
	f.as(adminCaller, "", f.configure("users", creator, "", ""))
	f.as(adminCaller, "", deleteCreator)
}

func TestCascadeCannotReachCreatedAccounts(t *testing.T) {
	f := newRoomFixture(t)
	references := entity.Model{References: []entity.Reference{
		{Property: "creator", Collection: "users", OnDelete: entity.Cascade},
		{Property: "room", Collection: "rooms", OnDelete: entity.Cascade},
	}}
	configure := f.configure("users", references, "", "")
	configure.Collections[0].Settings.Stamp = new(`{"creator":"${user}"}`)
	f.useProtocol(13)
	f.as(adminCaller, "", configure, command.ReindexStep{Collection: "users", Seqs: []entity.Seq{1, 2}})
	f.as(adminCaller, "", newOne("users", 3, `{"room":"`+idOf(testRoom).String()+`"}`))
	f.as(3, "", f.create("users", `{}`))

	f.useProtocol(14)
	deleteRoom := command.DeleteEntity{Collection: "rooms", Target: command.Target{ID: idOf(testRoom)}}
	f.as(adminCaller, fault.EntityReferenced, deleteRoom)
	f.as(adminCaller, "", command.DeleteEntity{Collection: "users", Target: command.Target{ID: idOf(f.lastID)}}, deleteRoom)
}
