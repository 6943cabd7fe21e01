package raftfsm

import (
	"encoding/hex"
	"fmt"
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// TestEveryKindHasAHandler relies on the golden file of package command, whose tests require a
// sample of every kind.
func TestEveryKindHasAHandler(t *testing.T) {
	types := map[reflect.Type]bool{}
	for line := range strings.Lines(string(valueOrPanic(os.ReadFile("command/testdata/commands.golden")))) {
		if text, ok := strings.CutPrefix(strings.TrimSpace(line), "entry "); ok {
			cmds := valueOrPanic(command.DecodeEntry(valueOrPanic(hex.DecodeString(text))))
			types[reflect.TypeOf(cmds[0].Op)] = true
		}
	}
	for op := range types {
		if _, ok := handlers[op]; !ok {
			t.Errorf("%v has no row in handlers", op)
		}
	}
	if len(types) != len(handlers) {
		t.Errorf("got %d handlers for %d types of operations", len(handlers), len(types))
	}
}

// TestRejectedCommandChangesNothing applies an example of every operation to two replicas. Before
// each example, one replica also receives copies of it that are rejected.
func TestRejectedCommandChangesNothing(t *testing.T) {
	covered := map[reflect.Type]bool{}
	start := func(p entity.Partition, app entity.AppID) *rejectionTest {
		return &rejectionTest{t: t, app: app, covered: covered, control: newFixture(t, p, 0), subject: newFixture(t, p, 0)}
	}
	registryExamples(start(entity.System, entity.Management))
	for _, examples := range []func(*rejectionTest){entityExamples, modelExamples, deploymentExamples, accountExamples, deviceLinkExamples, fileExamples, backgroundExamples} {
		examples(start(testPartition, entity.FirstApp))
	}
	for op := range handlers {
		if !covered[op] {
			t.Errorf("%v has no example; add one that succeeds and changes the state", op)
		}
	}
}

// rejectionTest compares a replica that receives rejected commands with one that does not.
type rejectionTest struct {
	t                *testing.T
	app              entity.AppID
	by               command.Caller
	control, subject *fixture
	covered          map[reflect.Type]bool
}

// check runs the comparison for each operation in turn.
func (r *rejectionTest) check(ops ...command.Op) {
	r.t.Helper()
	for _, op := range ops {
		r.covered[reflect.TypeOf(op)] = true
		r.checkCommand(command.Command{App: r.app, By: r.by, Time: 1000, Protocol: protocol.Newest, Budget: command.DefaultBudget, Op: op})
	}
}

func (r *rejectionTest) checkCommand(cmd command.Command) {
	r.t.Helper()
	data := valueOrPanic(command.Encode(nil, &cmd))
	apply := func(f *fixture) command.Outcome {
		f.index++
		outcomes, ok := f.machine.Apply(&raft.Log{Index: f.index, Data: command.AppendEncoded(nil, [][]byte{data})}).([]command.Outcome)
		if !ok {
			r.t.Fatalf("%T halted the machine: %v", cmd.Op, f.halted)
		}
		return outcomes[0]
	}

	// Let the budget run out at each point of the handler. If the handler succeeds nevertheless,
	// reject the command afterward. The last attempt has enough budget for all of its writes.
	m := r.subject.machine
	for limit, exhausted := work.Units(1), !txn.IsIrreversible(cmd.Op); exhausted; limit += testscale.Pick(work.Microsecond, 50) {
		original := m.tx.State.Apply
		m.tx.State.Apply = func(op command.Op) (res txn.Result, err error) {
			m.tx.State.Apply = original
			err = m.tx.Budget.AtMost(limit, func() error {
				res, err = original(op)
				return err
			})
			exhausted = m.tx.Meter.Exceeded()
			if err == nil {
				err = txn.ErrOverBudget
			}
			return res, err
		}
		if out := apply(r.subject); out.Fault == nil {
			r.t.Fatalf("%T was not rejected", cmd.Op)
		}
	}
	r.control.index = r.subject.index
	r.subject.must(command.TermStart{})
	batch := r.control.machine.tx.Batch
	start := batch.Writes()
	r.control.must(command.TermStart{})
	idleWrites := batch.Writes() - start
	if r.subject.digest() != r.control.digest() {
		r.t.Fatalf("a rejected %T changed the state", cmd.Op)
	}

	// The same command must now succeed, which shows that the caches were also reverted.
	want, got := apply(r.control), apply(r.subject)
	if d := cmp.Diff(want, got); d != "" || r.subject.digest() != r.control.digest() {
		r.t.Fatalf("a rejected %T changed the effect of the next command (-want +got):\n%s", cmd.Op, d)
	}
	switch cmd.Op.(type) {
	case command.TermStart, command.RecordNoOp, command.ForgetAnswers:
	default:
		if want.Fault != nil || batch.Writes()-start <= 2*idleWrites {
			r.t.Errorf("the example of %T must succeed and write; got the errors %v and %v", cmd.Op, want.Fault, want.Errors)
		}
	}
}

func exampleEntity(id int, json string) command.NewEntity {
	return command.NewEntity{ID: idOf(id), JSON: []byte(json)}
}

func registryExamples(r *rejectionTest) {
	const node = "n1~0a1b2c3d"
	org, admin, app := idOf(1), idOf(2), idOf(3)
	key := entity.APIKey{Hash: [32]byte{1}}
	deleteApp := command.DeleteApplication{Organization: org, Application: app, PurgeAt: 1 << 40}
	deleteOrg := command.DeleteOrganization{Organization: org, PurgeAt: 1 << 40}
	r.check(
		command.TermStart{},
		command.InitCluster{Cluster: entity.Cluster{ID: idOf(9), Partitions: 8}},
		command.PutMember{Member: entity.Member{ID: node, State: entity.Active}},
		command.SetMemberState{ID: node, State: entity.Draining},
		command.SetMemberDown{ID: node, Since: 7},
		command.SetPlacements{Placements: []entity.Placement{{Partition: 3, Version: 1, Next: 2, Replicas: []entity.Replica{{Node: node, Number: 1, Voter: true}}}}},
		command.SetProtocol{Version: protocol.Newest},
		command.SetReplication{Replicas: 5},
		command.AddPartitions{Placements: []entity.Placement{{Partition: 9, Version: 1, Next: 2, Replicas: []entity.Replica{{Node: node, Number: 1, Voter: true}}}}},
		command.OpenPartitions{Partitions: []entity.Partition{9}},
		command.ResumeCluster{},
		command.Checksum{ID: idOf(1)},
		command.PutVerification{Record: entity.Verification{Partition: 3, Version: 1}},
		command.RecordAuditEvents{Events: []entity.AuditEvent{{Organization: org, Pool: entity.AuditDenied, Time: 6, Last: 6, Count: 1}}},
		command.CreateOrganization{Organization: exampleEntity(1, `{"name":"acme"}`), Name: "acme", Owner: new(exampleEntity(2, `{"username":"ana"}`))},
		command.CreateApplication{Organization: org, Application: command.NewApplication{ID: app, Name: "shop", Partition: 3}},
		command.SetMove{Action: command.MoveRequest, Move: entity.Move{App: entity.FirstApp, To: 4}},
		command.SetMove{Action: command.MoveAttempt, Move: entity.Move{ID: 1}},
		command.SetMove{Action: command.MoveSwitch, Move: entity.Move{ID: 1, Attempt: 1, Sequence: 1}},
		command.SetInvitation{Organization: org, Invitee: admin, Open: true},
		command.SetMembership{Organization: org, Admin: admin, Member: true, Invitations: []entity.ID{admin}},
		command.CreateAPIKey{Owner: org, Key: key},
		command.RevokeAPIKey{Owner: org, ID: key.ID()},
		command.ChangeSiteHost{Change: command.ApproveHost, Name: "a.example", Application: app},
		deleteApp,
		command.SetMove{Action: command.MoveRevert, Move: entity.Move{ID: 1, Attempt: 1}},
		command.RestoreApplication{Organization: org, Application: app, Secret: command.Credential{Kind: entity.CredentialSecret}},
		deleteApp,
		command.ForgetApplication{Application: app},
		deleteOrg,
		command.RestoreOrganization{Organization: org},
		deleteOrg,
		command.ForgetOrganization{Organization: org},
	)
}

func entityExamples(r *rejectionTest) {
	patch := []byte(`{"n":1}`)
	one, two := itemRef(idOf(1)), itemRef(idOf(2))
	delta := command.CounterDelta{Time: 1000, Increments: []command.Increment{{Name: "a.b", By: 1}}}
	r.check(
		newItem(1, `{"name":"a"}`),
		command.KeepChanges{Collection: "items", Until: 5000},
		command.ReviseEntity{Rules: items, ID: idOf(1), Rev: 1, Patch: patch},
		command.CreateCollections{Names: []string{"boxes", "cans"}},
		command.Batch{Ops: []command.Op{newItem(2, `{"b":1}`), newItem(3, `{"c":1}`)}},
		command.Together{First: newItem(4, `{}`), Then: []command.Op{newOne("notes", 5, `{}`)}},
		patchOf(idOf(2), patch),
		command.When{Add: []command.Addend{{Property: "n", By: entity.Int(1)}}, Op: patchOf(idOf(1), nil)},
		command.UpdateEntities{Rules: items, IDs: []entity.ID{idOf(3), idOf(4)}, Patch: patch},
		command.Connect{Source: one, Verb: "likes", Target: two},
		command.Disconnect{Source: one, Verb: "likes", Targets: []command.Ref{two}},
		command.ImportEntities{Rules: items, Items: []command.ImportItem{{NewEntity: exampleEntity(6, `{"d":1}`)}}},
		command.ImportEntities{Rules: items, Restore: true, Replace: true, Items: []command.ImportItem{{NewEntity: exampleEntity(6, `{"d":2}`)}}},
		command.UpsertRows{Rules: items, Key: []string{command.KeyID}, Rows: []command.UpsertRow{{Create: exampleEntity(6, `{}`), Patch: []byte(`{"e.f":2}`)}}},
		command.Configure{Restore: true, Collections: []command.CollectionChange{{Settings: command.PutSettings{Collection: "restored"}}}},
		command.Connect{Source: one, Verb: entity.VerbDevices, Target: two},
		command.DropMemberships{IDs: []entity.ID{idOf(1)}},
		command.Connect{Source: one, Verb: entity.VerbDevices, Target: two},
		command.UnlinkDevices{Links: entity.DeviceLinks{User: entity.End{Collection: 1, Seq: 1}, Before: 100}},
		command.ImportEdges{Edges: []command.ImportEdge{{Source: one, Verb: "owns", Target: two}}},
		command.PutSettings{Collection: "items", Task: idOf(90), Composites: &[][]entity.CompositeKey{{{Property: "name"}, {Property: "n"}}}},
		command.ReindexStep{Collection: "items", Seqs: []entity.Seq{1, 3}},
		command.ClearSettings{Collection: "items", Task: idOf(91)},
		command.Reindex{Collection: "items", Task: idOf(92)},
		command.DeleteEntities{Collection: "items", IDs: []entity.ID{idOf(3), idOf(4)}},
		command.CutChanges{Collection: "items", Until: 5000},
		command.Count{Deltas: []command.CounterDelta{delta}},
		command.CreateEvents{Create: newOne("events", 7, `{}`), Deltas: []command.CounterDelta{delta}},
		command.CountEvent{Rules: typeOf("events"), ID: idOf(7), CounterDelta: delta},
		command.ImportCounters{Parts: []command.CounterPart{{Name: "c", Named: true, Cells: []entity.CounterCell{{Resolution: entity.Minute, Value: 5}}}}},
		command.RecordNoOp{},
	)
	// A deletion that has used its whole budget leaves the entity's edges for DropEdges.
	r.checkCommand(command.Command{App: r.app, Protocol: protocol.Newest, Budget: command.MinBudget, Op: command.DeleteEntity{Collection: "items", Target: one.Target}})
	r.check(
		command.DropEdges{Ends: []entity.End{{Collection: 1, Seq: 1}}, Limit: 10},
		command.SetQuota{Bytes: new(int64(1 << 20))},
		command.PurgeApplication{},
	)
	r.app = entity.FirstApp + 2
	r.check(command.SetResidence{App: r.app, State: entity.ResidenceIncoming, Attempt: 1}, loadOp(1))
	r.app = entity.NoApp
	r.check(command.CountUsage{App: entity.FirstApp + 1}, command.ForgetAnswers{App: entity.FirstApp})
}

func modelExamples(r *rejectionTest) {
	r.check(
		command.Configure{Collections: []command.CollectionChange{{
			Settings: command.PutSettings{Collection: "items"}, Changed: command.AllModelFields,
			Model: entity.Model{
				Sequences:  []entity.Sequence{{Property: "number"}},
				References: []entity.Reference{{Property: "parent", Collection: "items", OnDelete: entity.Cascade}},
			},
		}}},
		command.ImportModel{Items: []command.ModelItem{{Collection: "items", Property: "number", Value: 7}}},
		newItem(1, `{}`),
		newItem(2, fmt.Sprintf(`{"parent":"%s"}`, idOf(1))),
		newItem(3, `{}`),
		command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}},
	)
	referrer := r.control.settings("items").Referrers[0]
	r.check(
		command.Cascade{Parts: []command.CascadePart{{Collection: 1, Deleted: idOf(1), Referrer: referrer, Seqs: []entity.Seq{2}}}},
		command.Configure{Drop: []string{"items"}},
		command.ClearStep{Collection: "items", Seqs: []entity.Seq{3}},
		command.FinishDrop{Collection: "items"},
		newItem(4, `{}`),
	)
}

func accountExamples(r *rejectionTest) {
	user, team := idOf(1), idOf(2)
	token := entity.Token{Kind: entity.PrincipalAppUser, Principal: user, Purpose: entity.TokenAccess, Created: 5, Expires: 5000}
	code := token
	code.Purpose = entity.TokenCode
	invite := command.InviteToTeam{ID: idOf(5), Team: team, Email: "bo@example.org", Role: entity.TeamMember, Token: [32]byte{1}}
	r.check(
		newOne(users, 1, `{"email":"bo@example.org"}`),
		command.SetCredential{Collection: users, Owner: user, Credential: command.Credential{Kind: entity.CredentialPassword, Value: []byte("hash")}},
		command.ChangeAccount{Rules: typeOf(users), ID: user, Event: account.Event{Kind: account.Approve, Evidence: account.Administrator}, Emails: []account.Effect{{Send: account.ActivationNotice}}},
		command.SetPermissions{Collection: users, Owner: user, Add: []string{"get:/**"}},
		command.PutToken{Hash: [32]byte{1}, Token: token},
		command.PutToken{Hash: [32]byte{2}, Token: code},
		command.TakeCode{Code: [32]byte{2}, Token: [32]byte{3}, Expires: 5000},
		command.TouchToken{Hash: [32]byte{1}, Accessed: 900},
		command.RecordUses{Uses: []command.Use{{Hash: [32]byte{1}}}},
		command.RevokeSessions{Account: user, Others: true, Keep: [32]byte{1}},
		command.RevokeToken{Hash: [32]byte{1}},
		command.ExpireTokens{Before: 6000, Tokens: []command.TokenRef{{App: r.app, Hash: [32]byte{2}}}},
		command.ChangeRecords{Changes: []command.RecordChange{{Name: "a", Record: &entity.NamedRecord{Owner: user, Revision: idOf(9), Expires: 5000}}}},
		command.ExpireRecords{Before: 6000, Names: []string{"a"}},
		command.Post{Create: newOne(activities, 3, `{}`), By: command.Publisher{User: user, Audience: entity.NoAudience}, Task: idOf(90)},
		command.Unlist{Owner: refTo(users, 1), List: keys.Feed, IDs: []entity.ID{idOf(3)}},
		command.Deliver{Activities: []entity.ActivityRef{{Seq: 1}}, Feeds: []entity.End{{Collection: 1, Seq: 1}}},
		command.ImportFeeds{Parts: []command.FeedPart{{Owner: refTo(users, 1), List: keys.Outbox, Activities: []entity.ID{idOf(3)}}}},
		command.SeedRoles{
			Rules:              command.Rules{Collection: "roles", Unique: []string{"name"}},
			Roles:              []command.NewRole{{Entity: exampleEntity(4, `{"name":"guest"}`), Permissions: []string{"get:/**"}}},
			CollectionDefaults: entity.CollectionDefaults{Stamp: `{"a":1}`},
		},
		command.Configure{Teams: &entity.TeamSettings{Roles: []string{entity.TeamAdmin, entity.TeamMember}}},
		command.CreateTeam{Rules: typeOf(groups), Team: exampleEntity(2, `{}`)},
		command.UpdateTeam{Rules: typeOf(groups), Team: team, Patch: []byte(`{"title":"x"}`)},
		invite,
		command.RevokeTeamInvitation{Team: team, ID: invite.ID},
		invite,
	)
	r.by = command.Caller{SubjectToRules: true, User: user}
	r.check(command.RedeemTeamInvitation{ID: invite.ID, Token: invite.Token, Accept: true})
	r.by = command.Unrestricted()
	r.check(command.SetTeamMember{Team: team, User: user, Role: entity.TeamAdmin}, command.DeleteTeam{Team: team})
}

func deploymentExamples(r *rejectionTest) {
	submit := func(m entity.Model) command.SubmitDeployment {
		op, id := configureModel("items", m), idOf(100+len(m.Keys))
		op.Collections[0].Settings.Task = id
		return command.SubmitDeployment{Ops: []command.Op{op}, Migrated: []string{"items"}, Digest: id}
	}
	r.check(
		newItem(1, `{"a":1}`),
		newItem(2, `{"a":2}`),
		submit(entity.Model{Keys: [][]string{{"b"}}, Sequences: []entity.Sequence{{Property: "b"}}}),
		command.BuildStep{Deployment: 1, Collection: 1, Scans: true, Items: []command.BuildItem{{Seq: 1, Rev: 1, JSON: []byte(`{"b":1}`)}}},
		patchOf(idOf(1), []byte(`{"a":3}`)),
		command.BuildStep{Deployment: 1, Collection: 1, Scans: true, After: 1, Items: []command.BuildItem{{Seq: 2, Rev: 2}}},
		command.ActivateDeployment{Deployment: 1, Pause: true},
		command.BuildStep{Deployment: 1, Collection: 1, Items: []command.BuildItem{{Seq: 1, Rev: 4, JSON: []byte(`{"b":3}`)}}},
		command.ActivateDeployment{Deployment: 1},
		command.EndDeployment{Deployment: 1, Activated: true},
		patchOf(idOf(2), []byte(`{"b":4}`)),
		submit(entity.Model{}),
		command.BuildStep{Deployment: 2, Collection: 1, Scans: true, Items: []command.BuildItem{{Seq: 1, Rev: 5}}},
		command.EndDeployment{Deployment: 2, Error: "canceled"},
	)
}

func fileExamples(r *rejectionTest) {
	blob, contents, change := idOf(10), []byte("file"), patchOf(idOf(1), []byte(`{"a":1}`))
	r.check(
		newItem(1, `{}`),
		command.BeginBlob{Blob: blob, Size: 4, Chunk: entity.MaxBlobChunk},
		command.PutChunk{Blob: blob, Data: contents},
		command.AppendBlob{Blob: blob, Offset: 4, Data: contents},
		command.AttachBlob{Blob: blob, Change: change},
		command.MoveBlob{Blob: blob, Size: 8, Object: "a/b"},
		command.DetachBlob{Blob: blob, Change: change},
		command.MarkBlobForDeletion{Blob: blob},
		command.DropBlob{Blob: blob},
		command.ImportData{Owner: itemRef(idOf(1)), Blob: blob, Size: 4, Chunk: entity.MaxBlobChunk, Bytes: contents},
		command.DeploySite{Blob: idOf(11), Whole: true, Data: contents, ManifestSize: 1},
		command.DeploySite{Blob: idOf(12), Whole: true, Data: contents, ManifestSize: 1},
		command.RollBackSite{},
		command.DeploySite{Blob: idOf(13), Whole: true, Data: contents, ManifestSize: 1, Staged: true},
		command.RollBackSite{Release: 3},
		command.RemoveSite{},
		command.CreateUpload{ID: idOf(14), Collection: "items", Length: 4, Chunk: 3, Expires: 2000},
		command.ClaimUpload{ID: idOf(14)},
		command.AdvanceUpload{ID: idOf(14), Writer: 1, Size: 4, Data: contents},
		command.AttachBlob{Blob: idOf(14), Change: change},
		command.DeleteUpload{ID: idOf(14)},
		command.CreateUpload{ID: idOf(15), Collection: "items", Length: 4, Object: "a/c", Expires: 2000},
		command.ClaimUpload{ID: idOf(15)},
		command.AdvanceUpload{ID: idOf(15), Writer: 1, Size: 4, Multipart: "id", Part: "etag"},
		command.DeleteUpload{ID: idOf(15), Writer: 1},
	)
}

func backgroundExamples(r *rejectionTest) {
	task, job, call := idOf(10), idOf(11), idOf(12)
	r.check(
		command.PutTask{Task: command.NewTask{ID: task, Kind: entity.TaskEmail}},
		command.StepTask{ID: task, Effect: newItem(1, `{}`)},
		command.FailTask{ID: task, Revision: 1},
		command.ReplaceTaskBody{ID: task, Revision: 2, Body: []byte("body")},
		command.RetryTask{ID: task},
		command.ScheduleTask{ID: task, NotBefore: 5000},
		command.CancelTask{ID: task},
		command.PutJob{Job: entity.Job{ID: job, Kind: entity.JobImport, State: entity.JobFailed, Files: 1}, Files: []entity.JobFile{{State: entity.JobCreated}}},
		command.NoteJob{Note: command.JobNote{Job: job, Lines: 1}},
		command.DropJobs{Jobs: []entity.ID{job}},
		command.QueueDeliveries{Rules: items, Notification: idOf(1), Number: 1, Items: []command.NewDelivery{{Device: 1, Notifier: 1}}},
		command.RecordDeliveryResults{
			Rules: items, Notification: idOf(1), Number: 1, Receipts: typeOf("receipts"),
			Results: []command.DeliveryResult{{Device: 1, State: entity.DeliverySent, Receipt: new(exampleEntity(2, `{}`))}},
		},
		command.ClearDeliveries{Number: 1},
		command.QueueDeliveries{Rules: items, Number: 2, ByToken: true, Items: []command.NewDelivery{{Device: 1, Notifier: 1, User: 1, Token: [16]byte{1}}}},
		deployOf(itemsTrigger),
		command.SetSecret{Name: "KEY", Sealed: []byte("secret")},
		command.QueueCalls{Calls: []command.NewCall{{ID: call}}},
		command.ChangeCall{Call: command.CallRef{ID: call}, Change: command.FailCall},
		command.Commit{Deployment: 1, Ops: []command.Op{newItem(3, `{}`)}, Calls: []command.NewCall{{ID: idOf(13)}}},
	)
}

// TestLaterIndexSettingsDoNotLiftWorkLimit stores entities cheaply, and then makes them expensive
// to index. Updates that are exempt from the ordinary budget must still have a limit.
func TestLaterIndexSettingsDoNotLiftWorkLimit(t *testing.T) {
	const budget = 5 * work.Millisecond
	f := newFixture(t, 3, 4)
	apply := func(budget work.Units, op command.Op) command.Outcome {
		return f.applyEntry(command.Command{App: 16, Time: 1000, Protocol: protocol.Newest, Budget: budget, Op: op})[0]
	}
	prefix := strings.Repeat("p", 400)
	members := generate(5000, func(i int) string { return fmt.Sprintf(`"m%d":0`, i) })
	large := fmt.Sprintf(`{"username":"a","email":"a@example.org","ref":"%s",%q:{%s}}`, idOf(1), prefix, strings.Join(members, ","))
	cheap := &command.Fields{List: []string{"ref"}}
	expensive := &command.Fields{List: generate(900, func(i int) string { return fmt.Sprintf("%s.%03d_", prefix, i) })}
	for _, op := range []command.Op{
		command.PutSettings{Collection: "users", Task: idOf(90), Fields: cheap},
		command.Configure{Collections: []command.CollectionChange{{
			Settings: command.PutSettings{Collection: "items", Task: idOf(91), Fields: cheap}, Changed: command.AllModelFields,
			Model: entity.Model{References: []entity.Reference{{Property: "ref", Collection: "items", OnDelete: entity.Clear}}},
		}}},
		newItem(1, `{}`), newItem(2, large), newOne("users", 3, large),
		command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}},
		command.PutSettings{Collection: "users", Task: idOf(92), Fields: expensive},
		command.PutSettings{Collection: "items", Task: idOf(93), Fields: expensive},
	} {
		if out := apply(command.DefaultBudget, op); out.Fault != nil {
			t.Fatalf("%T: %v", op, out.Fault)
		}
	}
	part := command.CascadePart{Collection: f.peek("items").ID, Deleted: idOf(1), Referrer: f.settings("items").Referrers[0], Seqs: []entity.Seq{2}}
	proof := account.Event{Kind: account.Edit, Evidence: account.Administrator, Address: "a@example.org"}
	status := command.UpdateEntity{Rules: typeOf("users"), Target: command.Target{ID: idOf(3)}, Patch: []byte(`{"disabled":true}`)}
	for _, op := range []command.Op{
		status,
		command.ChangeAccount{Rules: typeOf("users"), ID: idOf(3), Event: proof, Ops: []command.Op{status}},
		command.Cascade{Parts: []command.CascadePart{part}},
	} {
		if out := apply(budget, op); out.Fault == nil || !strings.Contains(out.Fault.Error(), "work limit") || out.Work > 4*budget {
			t.Errorf("%T: used %.1f budgets; rejection: %v", op, float64(out.Work)/float64(budget), out.Fault)
		}
	}
}
