package command

import (
	"bytes"
	"encoding/hex"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

func idOf(b byte) entity.ID { return entity.ID{0: 1, 6: 0x70, 8: 0x80, 15: b} }

// samples returns commands of every kind. Each optional field is set in at least one command and
// unset in another.
func samples() []Command {
	rules := Rules{Collection: "users", Type: "user", Unique: []string{"username", "email"}, Required: []string{"username"}}
	item := NewEntity{ID: idOf(1), Created: 1500000000000, Modified: 1500000000001, JSON: []byte(`{"username":"ada"}`),
		Credentials: []Credential{{Kind: entity.CredentialPassword, Value: []byte("$2a$hash")}}}
	app := NewApplication{ID: idOf(2), Name: "shop", Partition: 3, Secret: "b3U6", Open: true, Owned: true}
	queue, region := "config", ""
	ops := []any{ // Each element is an Op, or a Command without a header.
		TermStart{Term: 7, Node: "n1"},
		CreateEntities{Rules: rules, Items: []NewEntity{item, {ID: idOf(9)}}, Partial: true},
		CreateEntities{Rules: Rules{Collection: "items", Type: "item"}},
		UpdateEntity{Rules: rules, Target: Target{ID: idOf(1), Aliases: []Alias{{"username", "Ada"}, {"email", "a@b.cd"}}}, Patch: []byte(`{"a":1}`), Create: &item},
		UpdateEntity{Rules: rules, Target: Target{ID: idOf(1)}},
		DeleteEntity{Collection: "items", Target: Target{Aliases: []Alias{{"name", "milk"}}}},
		CreateCollections{Names: []string{"items", "roles"}},
		SetCredential{Collection: "users", Owner: idOf(1), Credential: Credential{Kind: entity.CredentialPassword, Value: []byte("x")}, Expect: []byte("y"), RevokeTokens: true},
		SetCredential{Collection: "users", Owner: idOf(1), Credential: Credential{Kind: entity.CredentialPassword}, Expect: []byte{}},
		SetCredential{Collection: "users", Owner: idOf(1)},
		PutToken{Hash: [32]byte{1, 2}, Token: entity.Token{Kind: entity.PrincipalAppUser, Principal: idOf(1), Created: 5, Expires: 6, Seq: 300}},
		RevokeToken{Hash: [32]byte{31: 9}},
		InitCluster{Cluster: entity.Cluster{ID: idOf(4), Key: [32]byte{5}, Partitions: 8, Created: 9}},
		CreateOrganization{Organization: item, Name: "Acme", Owner: &item, Application: &app},
		CreateOrganization{Organization: item, Name: "Acme", OwnerID: idOf(1)},
		CreateApplication{Organization: idOf(3), Application: app},
		DeleteApplication{Organization: idOf(3), Application: idOf(2), PurgeAt: 1700000000000},
		PutMember{Member: entity.Member{ID: "n1~0a1b2c3d", State: entity.Active, ClusterAddr: "h:1", GossipAddr: "h:2", HTTPAddr: "h:3", Zone: "z", Version: "v", Protocol: 1, Joined: 7}, Replaces: "n1~00000000"},
		SetMemberState{ID: "n1~0a1b2c3d", State: entity.Draining},
		SetPlacements{Placements: []entity.Placement{{Partition: 3, Version: 2, Formed: true, Next: 5, Replicas: []entity.Replica{{Node: "n1~0a1b2c3d", Number: 4, Voter: true}}}}},
		SetProtocol{Version: 2},
		PutTask{Task: NewTask{ID: idOf(5), Kind: "mail", Priority: entity.Urgent, NotBefore: 9, Total: 300, Body: []byte("b")}},
		StepTask{ID: idOf(5), Revision: 4, NotBefore: 9, Done: 200, Total: 300, Body: []byte("b"), Effect: CreateEntities{Rules: rules, Items: []NewEntity{item}}},
		StepTask{ID: idOf(5), Revision: 5, Finish: true},
		FailTask{ID: idOf(5), Revision: 6, Error: "rain", NotBefore: 9, Dead: true},
		CancelTask{ID: idOf(5)},
		RetryTask{ID: idOf(5)},
		PurgeApplication{},
		ForgetApplication{Application: idOf(2)},
		ExpireTokens{Before: 77, Tokens: []TokenRef{{App: 16, Hash: [32]byte{1}}, {App: 300, Hash: [32]byte{31: 2}}}},
		Connect{Source: Ref{Collection: "users", Target: Target{Aliases: []Alias{{"username", "Ada"}}}}, Verb: "likes",
			Target: Ref{Collection: "items", Any: true, Target: Target{ID: idOf(1)}}, Keep: true},
		Connect{Source: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, Verb: "Owns",
			Rules: rules, Patch: []byte(`{"a":1}`), Create: &item},
		Disconnect{Source: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, Verb: "likes", Strict: true,
			Targets: []Ref{{Collection: "items", Target: Target{ID: idOf(2)}}, {Any: true, Target: Target{ID: idOf(3)}}}},
		DropEdges{Ends: []entity.End{{Collection: 3, Seq: 300}, {Collection: 4, Seq: 1 << 40}}, Limit: 500},
		DeleteEntities{Collection: "items", IDs: []entity.ID{idOf(1), idOf(2)}},
		UpdateEntities{Rules: rules, IDs: []entity.ID{idOf(1), idOf(2)}, Patch: []byte(`{"a":1}`)},
		StepTask{ID: idOf(5), Revision: 4, Body: []byte("b"), Effect: DropEdges{Ends: []entity.End{{Collection: 3, Seq: 300}}, Limit: 500}},
		PutSettings{Collection: "items", Task: idOf(6), Replace: true, By: "ann@example.test", Fields: &Fields{List: []string{"year", "one.key"}, Declared: []string{"email"}},
			Composites: &[][]entity.CompositeKey{{{Property: "status"}, {Property: "created", Desc: true}}}, QueueIndex: &queue, Region: &region},
		PutSettings{Collection: "items", Fields: &Fields{All: true, None: true}},
		PutSettings{Collection: "items", IndexConsistency: &queue},
		ClearSettings{Collection: "items", Task: idOf(6)},
		Reindex{Collection: "items", Task: idOf(6), Updated: 1500000000000},
		ReindexStep{Collection: "items", Seqs: []entity.Seq{1, 300}},
		ClearStep{Collection: "items", Seqs: []entity.Seq{7}, Before: 9},
		StepTask{ID: idOf(5), Revision: 7, Effect: ReindexStep{Collection: "items"}},
		Together{First: CreateEntities{Rules: rules, Items: []NewEntity{item}}, Then: []Op{
			PutToken{Hash: [32]byte{1}, Token: entity.Token{Kind: entity.PrincipalAppUser, Principal: idOf(2), Purpose: entity.TokenConfirm, Workflow: idOf(3)}},
			PutTask{Task: NewTask{ID: idOf(5), Kind: "mail"}},
		}},
		Together{First: RevokeToken{Hash: [32]byte{1}}},
		SetPermissions{Collection: "roles", Owner: idOf(1), Add: []string{"get:/a"}, Remove: []string{"put:/b", "*"}},
		SeedRoles{Rules: rules, Roles: []NewRole{{Entity: item, Permissions: []string{"get:/**"}}, {Entity: item}}, Reset: true, Exact: true, CollectionDefaults: entity.CollectionDefaults{Stamp: `{"a":1}`, Except: []string{"users"},
			Rules: entity.RowRules{{Text: "true", Tree: "tree"}}}},
		SetMembership{Organization: idOf(3), Admin: idOf(1), Member: true},
		RestoreApplication{Organization: idOf(3), Application: idOf(2), Secret: Credential{Kind: entity.CredentialSecret, Value: []byte("s")}},
		TouchToken{Hash: [32]byte{1}, Accessed: 1700000000000, Inactive: 5},
		Count{},
		Count{Deltas: []CounterDelta{{Time: 1700000000000, Increments: []Increment{{Name: "application.requests.get", By: 300}, {Name: "a", Reset: true}}}, {}}},
		CreateEvents{Create: CreateEntities{Rules: rules, Items: []NewEntity{item}, Partial: true},
			Deltas: []CounterDelta{{Time: 5, Dimensions: entity.Dimensions{User: idOf(1), Group: idOf(2), Category: "ads"}, Increments: []Increment{{Name: "ad_clicks", By: -5}}}}},
		CountEvent{Rules: rules, ID: idOf(1), Create: &item, CounterDelta: CounterDelta{Time: 5, Increments: []Increment{{Name: "a.b", By: 1}}}},
		CountEvent{Rules: rules, ID: idOf(1)},
		ReviseEntity{Rules: rules, ID: idOf(1), Rev: 300, Patch: []byte(`{"a":1}`)},
		ScheduleTask{ID: idOf(5), NotBefore: 1700000000000},
		QueueDeliveries{Rules: rules, Notification: idOf(1), Number: 300, Items: []NewDelivery{{Device: 1, Notifier: 300}, {Device: 1 << 40, Notifier: 2}}},
		RecordDeliveryResults{Rules: rules, Notification: idOf(1), Number: 300, Receipts: rules, Results: []DeliveryResult{
			{Device: 1, State: entity.DeliverySent, Receipt: &item}, {Device: 300, Attempts: 2, State: entity.DeliveryOpen, Due: 1700000000000}}},
		ClearDeliveries{Number: 300},
		StepTask{ID: idOf(5), Revision: 7, Effect: QueueDeliveries{Rules: rules}},
		Post{By: Publisher{Audience: entity.Friends, User: idOf(1), Group: idOf(2)}, Create: CreateEntities{Rules: rules, Items: []NewEntity{item}, Partial: true}, Task: idOf(5)},
		Post{By: Publisher{User: idOf(1)}, Create: CreateEntities{Rules: rules}, Link: idOf(3), Task: idOf(5)},
		Deliver{Activities: []entity.ActivityRef{{Seq: 300, Published: 1700000000000}, {Seq: 1, Published: -1}}, Feeds: []entity.End{{Collection: 3, Seq: 300}}},
		StepTask{ID: idOf(5), Revision: 1, Effect: Deliver{Feeds: []entity.End{{Collection: 1, Seq: 2}}}},
		Unlist{Owner: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, List: 2, IDs: []entity.ID{idOf(2)}},
		BeginBlob{Blob: idOf(7), Size: 1 << 30, Chunk: 512 << 10, Expires: 1700000000000},
		BeginBlob{Blob: idOf(7), Size: 9, Object: "3f0b7c10/0191"},
		PutChunk{Blob: idOf(7), Number: 2047, Data: []byte("bytes")},
		AttachBlob{Blob: idOf(7), Change: UpdateEntity{Rules: rules, Target: Target{ID: idOf(1)}, Patch: []byte(`{"a":1}`)}},
		AttachBlob{Blob: idOf(7), Whole: true, Data: []byte("bytes"), Change: UpdateEntity{Rules: rules, Create: &item}},
		AttachBlob{Rejected: []byte(`{"error":"x"}`), Change: UpdateEntity{Rules: rules, Target: Target{ID: idOf(1)}, Patch: []byte(`{}`)}},
		DropBlob{Blob: idOf(7)},
		MarkBlobForDeletion{Blob: idOf(7)},
		ImportEntities{Rules: rules, Replace: true, Items: []ImportItem{{NewEntity: item, Permissions: []string{"get:/**"}, Line: 300}, {NewEntity: NewEntity{ID: idOf(9)}}},
			Note: JobNote{Job: idOf(7), File: 2, Position: 1 << 40, Lines: 300, Rejected: []entity.JobError{{Line: 7, Code: fault.JSONParse, Message: "bad"}}}},
		ImportEntities{Rules: rules, Adopt: true},
		ImportEdges{Edges: []ImportEdge{{Source: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, Target: Ref{Any: true, Target: Target{ID: idOf(2)}}, Verb: "likes", Line: 9}}},
		NoteJob{Note: JobNote{Job: idOf(7)}},
		PutJob{Job: entity.Job{ID: idOf(7), Kind: entity.JobImport, State: entity.JobStarted, Created: 5, Modified: 6, Target: "bucket/x", Organization: idOf(3), Application: idOf(2), Collection: "items", Query: "a = 1", Message: "m", Files: 2},
			Files: []entity.JobFile{{Number: 1, State: entity.JobCreated, Name: "a.json", Size: 9, Position: 8, Lines: 7, Imported: 6, Existing: 5, Linked: 4, Failed: 3, Message: "x"}}, Recount: true, DeriveState: true,
			Task: &NewTask{ID: idOf(7), Kind: "import", Priority: entity.Idle, Body: []byte("b")}},
		PutJob{Job: entity.Job{ID: idOf(7), Kind: entity.JobExport, State: entity.JobFailed}},
		DropJobs{Jobs: []entity.ID{idOf(7)}},
		ImportData{Owner: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, Blob: idOf(7), Size: 1 << 30, Chunk: 512 << 10, Number: 2047, Bytes: []byte("bytes"),
			Metadata: []byte(`{"content-type":"text/plain"}`), Expires: 1700000000000, Replace: true, Line: 300, Note: JobNote{Job: idOf(7), File: 2}},
		ImportData{Owner: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, Blob: idOf(7), Object: true, Staged: idOf(8)},
		ImportFeeds{Parts: []FeedPart{{Owner: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, List: 2, Activities: []entity.ID{idOf(2), idOf(3)}, Line: 300}, {}}, Note: JobNote{Job: idOf(7)}},
		ImportCounters{Parts: []CounterPart{{Name: "a.b", Named: true, Resets: 300, Dimensions: entity.Dimensions{User: idOf(1), Group: idOf(2), Category: "ads"}, Line: 300,
			Cells: []entity.CounterCell{{Resolution: entity.Week, Bucket: 1700000000000, Value: -5, Reset: 300}, {Resolution: entity.Day, Reset: 1, Clears: true}}}, {}}, Replace: true, Note: JobNote{Job: idOf(7)}},
		ImportCounters{},
		ImportEdges{Note: JobNote{Job: idOf(7)}},
		PutToken{Token: entity.Token{Kind: entity.PrincipalAdmin, Accessed: 1700000000000, Inactive: 300, Address: "ana@example.org", First: [32]byte{1}}},
		SetMembership{Organization: idOf(3), Admin: idOf(1), Member: true, Invitations: []entity.ID{idOf(2)}, Invited: true},
		SetInvitation{Organization: idOf(3), Invitee: idOf(1), Open: true, Label: "ana@example.org"},
		TakeCode{Code: [32]byte{1}, Token: [32]byte{31: 2}, Expires: 1700000000000},
		Command{Idempotent: &Idempotent{Key: RequestID{1}, Fingerprint: RequestID{15: 2}}, Op: Together{First: RevokeToken{Hash: [32]byte{1}}}},
		ForgetAnswers{App: 300, Before: 1700000000000},
		RecordNoOp{Code: "conflict", Message: "no"},
		When{Versions: []entity.ETag{{Rev: 300, Modified: 1700000000000}, {}}, If: "tree", Add: []Addend{{Property: "stock", By: entity.Int(-1)}, {Property: "sold", By: entity.Int(1<<53 + 1)}},
			Op: UpdateEntity{Rules: rules, Target: Target{ID: idOf(1)}, Patch: []byte(`{"a":1}`)}},
		When{Absent: true, Op: UpdateEntity{Rules: rules, Create: &item}},
		When{Op: DeleteEntity{Collection: "items", Target: Target{ID: idOf(1)}}},
		Batch{Ops: []Op{CreateEntities{Rules: rules, Items: []NewEntity{item}}, When{If: "tree", Op: UpdateEntity{Rules: rules, Target: Target{ID: idOf(1)}}},
			Connect{Source: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, Verb: "likes", Target: Ref{Collection: "items", Target: Target{ID: idOf(2)}}}}},
		PutToken{Token: entity.Token{Kind: entity.PrincipalAdmin, Accessed: 1700000000000, Inactive: 300}},
		PutSettings{Collection: "items", Rules: &entity.RowRules{entity.RuleRead: {Text: "true", Tree: "tree"}}, Stamp: &queue},
		KeepChanges{Collection: "items", Until: 1700000000000},
		CutChanges{Collection: "items", Before: 300, Until: 1700000000000},
		PutSettings{Collection: "items", Schema: &queue},
		Command{Validated: &Validated{Results: []ValidationResult{{Sum: [32]byte{1}}, {Sum: [32]byte{31: 2}, Violation: "price: too low"}}},
			Op: UpdateEntity{Rules: rules, Target: Target{ID: idOf(1)}, Patch: []byte(`{"a":1}`)}},
		Command{Idempotent: &Idempotent{Key: RequestID{1}, Selected: record.Append(nil, &Selection{Entities: []Selected{{Collection: 300, ID: idOf(1)}, {Collection: 4, ID: idOf(2)}}, Cursor: "next"})},
			Op: RevokeToken{Hash: [32]byte{1}}},
		DetachBlob{Blob: idOf(7), Change: UpdateEntity{Rules: rules, Target: Target{ID: idOf(1)}, Patch: []byte(`{"file-metadata":null}`)}},
		AppendBlob{Blob: idOf(7), Offset: 1 << 33, Data: []byte("bytes")},
		DeleteOrganization{Organization: idOf(3), PurgeAt: 1700000000000},
		RestoreOrganization{Organization: idOf(3), Secret: []byte("s")},
		ForgetOrganization{Organization: idOf(3)},
	}
	cmds := make([]Command, len(ops))
	for i, op := range ops {
		cmd, ok := op.(Command)
		if !ok {
			cmd.Op = op.(Op)
		}
		cmd.Request, cmd.Time, cmd.App = RequestID{0: byte(i), 15: 1}, 1600000000000+int64(i), entity.AppID(16+i)
		cmds[i] = cmd
	}
	return append(cmds,
		Command{App: 16, By: Caller{SubjectToRules: true}, Op: CancelTask{ID: idOf(5)}},
		Command{App: 300, By: Caller{SubjectToRules: true, User: idOf(9)}, Op: CancelTask{ID: idOf(5)}},
		Command{App: 300, By: Caller{SubjectToRules: true, User: idOf(9)}, Budget: DefaultBudget, Throttled: true, Op: CancelTask{ID: idOf(5)}},
		Command{App: 16, Op: sampleConfigure()},
		Command{App: 16, Op: FinishDrop{Collection: "items"}},
		Command{App: 16, Op: Cascade{Parts: []CascadePart{{Collection: 300, Deleted: idOf(1), Referrer: entity.Referrer{Collection: "items", Number: 2}, Seqs: []entity.Seq{300, 7}}}}},
		Command{App: 16, Op: ImportModel{Items: []ModelItem{{Target: idOf(1), User: idOf(2), Role: "admin", Line: 3}, {Collection: "items", Property: "number", Value: 300}}}},
		Command{App: 16, Op: CreateTeam{Rules: rules, Team: NewEntity{ID: idOf(1), JSON: []byte(`{"name":"Acme"}`)}}},
		Command{App: 16, Op: UpdateTeam{Rules: rules, Team: idOf(1), Patch: []byte(`{"a":1}`)}},
		Command{App: 16, Op: DeleteTeam{Team: idOf(1)}},
		Command{App: 16, Op: SetTeamMember{Team: idOf(1), User: idOf(2), Role: "member"}},
		Command{App: 16, Op: InviteToTeam{ID: idOf(3), Team: idOf(1), Email: "bo@example.org", Role: "member", Token: [32]byte{1}}},
		Command{App: 16, Op: RevokeTeamInvitation{Team: idOf(1), ID: idOf(3)}},
		Command{App: 16, Op: RedeemTeamInvitation{ID: idOf(3), Token: [32]byte{1}, Accept: true}},
		Command{App: 16, Op: ImportModel{Note: JobNote{Job: idOf(4)}}},
		Command{App: 16, Op: When{Exact: true, Add: []Addend{{Property: "stats", Nested: []string{"likes"}, Amount: "0.1"}}, Op: UpdateEntity{Rules: rules}}},
		Command{App: 16, Op: Deploy{Code: []byte("code"), SourceMap: []byte("{}"), FirstDue: []int64{300}, Manifest: entity.Manifest{Functions: []entity.Function{
			{Name: "f", Kind: entity.FunctionMutation, Allow: entity.AllowRoles, Roles: []string{"staff"}, Args: "{}", Collection: "items", Cron: "* * * * *"},
		}}}},
		Command{App: 16, Op: Commit{
			Deployment: 2, Index: 300, Ops: []Op{SetTeamMember{Team: idOf(1)}}, Result: FunctionResult{JSON: []byte("1")}, Completes: &CallRef{ID: idOf(2), Revision: 3, NextCron: 300},
			Cause: entity.Cause{User: idOf(3), Admin: true, Depth: 2}, Calls: []NewCall{{ID: idOf(4), Function: "f", Args: []byte("{}"), Due: 300}},
			Reads: []Read{
				{Kind: ReadEntity, Collection: "items", Target: Target{ID: idOf(1)}, ID: idOf(1), Rev: 300},
				{Kind: ReadEdges, Source: entity.End{Collection: 1, Seq: 2}, Verb: "likes", Direction: 'C', Count: 3, Newest: 4},
				{Kind: ReadQuery, State: [16]byte{1}, Next: 300, Condition: "tree"},
				{Kind: ReadSettings, State: [16]byte{2}},
			},
		}},
		Command{App: 16, Op: QueueCalls{Calls: []NewCall{{ID: idOf(4)}}, Cause: entity.Cause{Admin: true}, Background: true}},
		Command{App: 16, Op: ChangeCall{Call: CallRef{ID: idOf(4)}, Change: BackOffCall, Due: 300, Error: "failed"}},
		Command{App: 16, Op: SetSecret{Name: "KEY", Sealed: []byte("new"), Expect: []byte("old")}},
		Command{App: 16, Op: DeleteEntity{Collection: "items"}, Validated: &Validated{Results: []ValidationResult{{Sum: [32]byte{1}}}, Verdicts: []HookVerdict{
			{Sum: [32]byte{2}, Action: HookReplace, Patch: []byte(`{"a":1}`)}, {Sum: [32]byte{3}, Action: HookReject, Reason: "empty", Message: "no"},
		}}},
		Command{App: 1, Op: CreateAPIKey{Owner: idOf(1), Key: entity.APIKey{
			Hash: [32]byte{1}, Application: true, FullAccess: true, Name: "ci", Suffix: "abcd", Creator: idOf(2), Created: 1, Expires: 300, LastUsed: 2, Roles: []string{"a"}, Permissions: []string{"get:/a"},
		}}},
		Command{App: 1, Op: RevokeAPIKey{Owner: idOf(1), ID: idOf(2)}},
		Command{App: 16, Op: RecordUses{Uses: []Use{{Hash: [32]byte{1}, KeyOwner: idOf(1), UserAgent: "curl"}}}},
		Command{App: 16, Op: RevokeSessions{Account: idOf(1), Session: idOf(2), Others: true, Keep: [32]byte{3}}},
		Command{App: 16, Op: ChangeRecords{Invalidate: true, Changes: []RecordChange{
			{Name: "a", Expect: idOf(1), OwnerSeq: 2, Record: &entity.NamedRecord{Owner: idOf(2), Revision: idOf(3), Expires: 4, Value: []byte("v"), Sealed: []byte("s")}},
			{Name: "b", CheckOnly: true},
		}}},
		Command{App: 16, Op: ExpireRecords{Before: 5, Names: []string{"a"}}},
		Command{App: entity.Management, Op: RecordAuditEvents{ExpireBefore: 5, Events: []entity.AuditEvent{{
			Organization: idOf(1), Pool: entity.AuditDenied, Time: 6, Last: 7, Count: 2, Actor: idOf(2), ActorType: "a", ActorName: "b", Address: "c", Action: "d",
			Route: "e", OrganizationName: "f", Application: "g", Target: "h", Detail: "i", Result: "j", Error: "k", Request: "l",
		}}}},
		Command{App: 16, Op: Configure{Collections: []CollectionChange{{
			Settings: PutSettings{Collection: "items"}, Changed: ModelThumbnails, Model: entity.Model{Thumbnails: []string{"100x100", "800x600f"}},
		}}}},
		Command{App: 16, By: Caller{SubjectToRules: true}, Budget: DefaultBudget, Op: SetQuota{Bytes: new(int64(300)), UserBytes: new(int64(0)), Initial: true}},
		Command{Op: CountUsage{App: 300, Limit: 256}},
		Command{Op: StepTask{ID: idOf(5), Effect: CountUsage{App: 16}}},
		Command{App: 16, Op: DeploySite{Blob: idOf(1), Whole: true, Data: []byte("a"), Files: 2, Size: 3, ManifestSize: 4}},
		Command{App: 16, Op: RollBackSite{Release: 2}},
		Command{App: 16, Op: RemoveSite{}},
		Command{App: entity.Management, Op: ChangeSiteHost{Change: ApproveHost, Name: "a.example", Application: idOf(1)}},
		Command{App: entity.Management, Op: ResumeCluster{}},
		Command{App: 16, Op: MoveBlob{Blob: idOf(1), Size: 2, Object: "a/b"}},
		Command{App: entity.Management, Op: SetReplication{Replicas: 5}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Throttled: true, Op: RemoveSite{}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Strict: true, Op: RemoveSite{}},
		Command{App: 16, Op: StepTask{Validated: &Validated{}, Effect: PurgeApplication{}}},
		Command{App: 16, Op: ImportEntities{Rules: rules, Replace: true, Restore: true, WithFiles: true, WithCredentials: true, Exported: 1700000000000, Items: []ImportItem{{NewEntity: item}}}},
		Command{App: 16, Op: Configure{Restore: true, NameKeys: true}},
		Command{App: 16, Op: DropMemberships{IDs: []entity.ID{idOf(1), idOf(2)}}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: UnlinkDevices{Links: entity.DeviceLinks{User: entity.End{Collection: 3, Seq: 300}, Before: 7}}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: Batch{Ops: []Op{DeleteEntity{Collection: "items"}}, Returning: true}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: Configure{Collections: []CollectionChange{{
			Settings: PutSettings{Collection: "devices"}, Changed: ModelGuestBytes, Model: entity.Model{GuestBytes: 300},
		}}}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Session: [32]byte{1}, Source: 1 << 27, Op: ChangeAccount{
			Rules: Admins(), ID: idOf(1), Policy: account.Policy{Admins: true, Confirm: true, Approve: true, LegacyApproval: true, KeepTokens: true},
			Event: account.Event{
				Kind: account.Add, Evidence: account.Mailbox, Revision: account.Revision{2}, Address: "a@b", Access: account.Link,
				Profile:   account.Profile{Username: "u", Email: "c@d", Activated: true, Confirmed: true, Disabled: true, Deactivated: true},
				Anonymous: true, FirstLink: true, Keep: true,
			},
			Emails: []account.Effect{{Revoke: account.PIN, Send: account.SecurityNotice, To: "a@b"}}, Ops: []Op{RevokeToken{Hash: [32]byte{3}}},
		}},
		Command{App: entity.Management, Op: SetMemberDown{ID: "n1~0a1b2c3d", Since: 7}},
		Command{App: entity.Management, Op: PutMember{Member: entity.Member{State: entity.Active, DownSince: 7}}},
		Command{App: entity.Management, Op: SetPlacements{Placements: []entity.Placement{{Repair: entity.Repair{From: 1, Number: 5, Keep: 9, Index: 1 << 32}}}}},
		Command{Protocol: 12, Budget: DefaultBudget, Op: ReplaceTaskBody{ID: idOf(5), Revision: 3, Body: []byte("body")}},
		Command{App: entity.Management, Protocol: 12, Budget: DefaultBudget, Op: SetMove{Action: MoveSwitch, Move: entity.Move{
			ID: 1, App: 300, From: 2, To: 3, State: entity.MoveMoved, Attempt: 4, Attempts: 2, Previous: 1, Sequence: 5, Index: 6, Bytes: 7, Percent: 8, Started: 9, Changed: 10, Error: "e",
		}}},
		Command{Protocol: 12, Budget: DefaultBudget, Op: SetResidence{App: 300, State: entity.ResidenceFenced, Attempt: 4, Sequence: 5, Index: 6, Reset: true}},
		Command{App: 300, Protocol: 12, Budget: DefaultBudget, Op: LoadKeys{Attempt: 4, Sequence: 5, Data: []byte{0}}},
		Command{App: entity.Management, Protocol: 12, Budget: DefaultBudget, Op: AddPartitions{Placements: []entity.Placement{{Partition: 9, Version: 1}}, For: 300}},
		Command{App: entity.Management, Protocol: 12, Budget: DefaultBudget, Op: OpenPartitions{Partitions: []entity.Partition{9, 300}}},
		Command{Protocol: 12, Budget: DefaultBudget, Op: Checksum{ID: idOf(1)}},
		Command{App: entity.Management, Protocol: 12, Budget: DefaultBudget, Op: PutVerification{
			Record: entity.Verification{Partition: 300, Version: 1, Agreed: 2, Time: 3, Index: 4, Complete: true, NoMajority: true, Rejected: []string{"a"}, Disputed: []string{"b"}, Mismatches: 5},
		}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: Commit{Reads: []Read{{Kind: ReadMatches, State: [16]byte{1}, Next: 300, Condition: "tree", Count: 7}}}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: RecordNoOp{Code: fault.Duplicate, Property: "a"}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: Commit{Result: FunctionResult{Rejected: true, Property: "a"}}, Validated: &Validated{
			Results: []ValidationResult{{Violation: "bad", Property: "b"}}, Verdicts: []HookVerdict{{Action: HookReject, Property: "c"}},
		}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: Deploy{Manifest: entity.Manifest{Functions: []entity.Function{{Name: "a", Paths: []string{"/*"}}}}}},
		Command{App: 16, Protocol: 12, Budget: DefaultBudget, Op: Commit{Progress: &RecordChange{Name: "migration/a", Expect: idOf(1)}}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: SubmitDeployment{
			Ops: []Op{RollBackSite{Release: 2}}, Migrated: []string{"a"}, Empty: []string{"c"}, Remaining: []byte("{}"), Digest: idOf(1), By: "b", DryRun: true, AllowDestructive: true,
		}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: Commit{PauseMillis: 300, Reads: []Read{{Kind: ReadCounter, Sequence: 2, ID: idOf(1), Count: 7}}}, Validated: &Validated{
			Verdicts: []HookVerdict{{Action: HookAccept, Numbers: []SequenceNumber{{Property: "no", Per: idOf(1), Value: 8}}}},
		}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: BuildStep{
			Deployment: 1, Collection: 2, Scans: true, After: 3, Items: []BuildItem{{Seq: 4, Rev: 300, JSON: []byte("{}"), Violation: "a", Tolerable: true}},
		}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: ActivateDeployment{
			Deployment: 1, Pause: true, FirstDue: []int64{300}, History: ChangeRecords{Changes: []RecordChange{{Name: "migration/a"}}},
		}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, OnBehalfOf: Actor{Kind: ActorUser, User: idOf(9)}, Op: ImportEntities{Rules: rules, Hooked: true}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: EndDeployment{Deployment: 1, Activated: true, Error: "a"}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: DeploySite{Blob: idOf(1), Files: 1, Size: 2, ManifestSize: 3, Staged: true}},
		Command{App: 16, Protocol: 13, Budget: DefaultBudget, Op: Configure{Collections: []CollectionChange{{
			Model: entity.Model{Renamed: true, EntityBytes: 300, Vectors: []string{"v"}, Words: entity.WordIndex{Limited: true, Paths: []string{"w"}}, ExactKeys: [][]string{{"code"}}, References: []entity.Reference{{Property: "tags", Collection: "tags", List: true}}},
		}}}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, HideOrphans: true, Op: DeleteEntity{Collection: "a"}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, Op: Configure{Collections: []CollectionChange{{ConvertTimes: true, ExportedTimes: []string{"at"}}}}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, Op: Configure{Collections: []CollectionChange{{
			Changed: ModelVectors, Model: entity.Model{Vectors: []string{"v"}, Dimensions: []uint32{3}},
		}}}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, Op: CreateUpload{
			ID: idOf(7), Caller: idOf(1), Client: idOf(2), User: idOf(3), Collection: "items", Metadata: "a", Object: "a/b", Length: 1 << 33, Chunk: 300, Expires: 1700000000000, AsGuest: true,
		}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, Op: ClaimUpload{ID: idOf(7), Writer: 2, Offset: 1 << 33}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, Op: AdvanceUpload{
			ID: idOf(7), Writer: 2, Offset: 1 << 33, Size: 5, Checksum: "sum", Data: []byte("bytes"), Multipart: "id", Tail: "tail", Part: "etag",
		}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, Op: DeleteUpload{ID: idOf(7), Writer: 2}},
		Command{App: 16, Protocol: 14, Budget: DefaultBudget, Op: UpsertRows{
			Note: JobNote{Job: idOf(7)}, Rules: rules, Key: []string{"a", "b"}, Fixed: []string{"c"}, Rows: []UpsertRow{{Create: item, CreateError: "no", Patch: []byte(`{"a":1}`), Line: 2,
				Doubts: []CellDoubt{{Column: "a", Value: []byte("1"), Error: "no"}}, Lookalike: []byte(`{"a":2}`)}},
		}},
		Command{App: 16, Protocol: 15, Budget: DefaultBudget, Op: AttachBlob{Trial: true, Change: UpdateEntity{Rules: rules, Patch: []byte(`{"a":1}`)}}},
		Command{App: 1, Protocol: 15, Budget: DefaultBudget, Op: CreateAPIKey{Owner: idOf(1), Key: entity.APIKey{BypassRules: true}}},
		Command{App: 16, Protocol: 15, Budget: DefaultBudget, By: Caller{SubjectToRules: true, BypassRules: true}, Op: DeleteEntity{Collection: "posts"}},
		Command{App: 16, Protocol: 15, Budget: DefaultBudget, Op: Configure{Collections: []CollectionChange{{
			Changed: ModelGuestRead, Model: entity.Model{GuestRead: true},
		}}}},
		Command{App: 16, Protocol: 16, Budget: DefaultBudget, Op: DropEndedLinks{Links: entity.DeviceLinks{User: entity.End{Collection: 3, Seq: 300}, Before: 7}}},
		Command{App: 16, Protocol: 16, Budget: DefaultBudget, Op: ImportEdges{WithSessions: true, Edges: []ImportEdge{{
			Source: Ref{Collection: "users", Target: Target{ID: idOf(1)}}, Target: Ref{Collection: "devices", Target: Target{ID: idOf(2)}},
			Verb: entity.VerbDevices, Line: 3, HasSession: true,
		}}}},
		Command{App: 16, Protocol: 16, Budget: DefaultBudget, Op: QueueDeliveries{
			Rules: rules, Number: 300, ByToken: true, Items: []NewDelivery{{Device: entity.DeliveryNumber(5, 1), Notifier: 2, User: 300, Token: idOf(9)}},
		}},
		Command{App: 16, Protocol: 17, Budget: DefaultBudget, Op: Configure{Collections: []CollectionChange{{
			Changed: ModelWritable | ModelChoices, Model: entity.Model{HasWritable: true, Writable: []string{"bio"}, Choices: []string{"theme"}},
		}}}},
	)
}

func TestTimesNeedProtocol14(t *testing.T) {
	for _, change := range []CollectionChange{{ConvertTimes: true}, {ExportedTimes: []string{"at"}}} {
		cmd := Command{Op: SubmitDeployment{Ops: []Op{Configure{Collections: []CollectionChange{change}}}}}
		if got := cmd.MinProtocol(); got != 14 {
			t.Errorf("%+v needs protocol %d, want 14", change, got)
		}
	}
}

func TestNewKindsDeclareTheirProtocol(t *testing.T) {
	const lastReleased, releasedProtocol = KindUpsertRows, 14
	for _, s := range specs[lastReleased+1:] {
		if s.op != nil && s.since <= releasedProtocol {
			t.Errorf("%T must set since to a protocol above %d, because released nodes cannot decode it", s.op, releasedProtocol)
		}
	}
}

func TestHeaderHasTheProtocol(t *testing.T) {
	encode := func(protocol uint32) []byte {
		return AppendCommand(nil, &Command{App: 16, Protocol: protocol, Budget: DefaultBudget, Op: DeleteEntity{}})
	}
	cmds, err := DecodeEntry(AppendEncoded(nil, [][]byte{Throttle(encode(12)), encode(0)}))
	if err != nil || cmds[0].Protocol != 12 || !cmds[0].Throttled || cmds[1].Protocol != 0 {
		t.Errorf("got %+v, %v; want a throttled command of protocol 12, and one without a protocol", cmds, err)
	}
	_, err = DecodeEntry(AppendEncoded(nil, [][]byte{encode(protocol.Newest + 1)}))
	if err == nil || !strings.Contains(err.Error(), "upgrade this node") {
		t.Errorf("newer protocol: got %v, want a request to upgrade", err)
	}
}

func sampleConfigure() Configure {
	return Configure{
		IfRevision: new(uint64(300)), DryRun: true, Before: []Op{DeleteEntities{Collection: "roles", IDs: []entity.ID{idOf(1)}}},
		NameKeys: true, AutoCreate: new(true), Teams: &entity.TeamSettings{Roles: []string{"admin", "member"}, InvitationURL: "https://example.org/join"},
		Drop: []string{"drafts"},
		Collections: []CollectionChange{{
			Settings: PutSettings{Collection: "items"}, Changed: AllModelFields &^ (ModelThumbnails | ModelGuestBytes | ModelEntityBytes | ModelVectors | ModelWords | laterFields),
			Model: entity.Model{
				ReadOnly: []string{"plan"}, Immutable: []string{"team"}, Hidden: []string{"score"}, Public: []string{"name"}, HasPublic: true,
				Search: []string{"title"}, Defaults: `{"plan":"free"}`, OrdinaryName: true, Keys: [][]string{{"team", "name"}},
				References: []entity.Reference{{Property: "project", Collection: "projects", OnDelete: entity.Cascade, Match: []string{"team"}, MemberOf: "team"}},
				Sequences:  []entity.Sequence{{Property: "number", Per: "project"}},
			},
		}},
	}
}

func sampleRecords() []Record {
	e := entity.Entity{ID: idOf(1), Created: 10, Modified: 20, Seq: 3, Rev: 9}
	whole := e
	whole.JSON = []byte(`{"name":"milk"}`)
	filed := e
	filed.Blob = idOf(8)
	return []Record{
		{App: 16, Kind: KindCreateEntities, Outcome: Outcome{Entities: []entity.Entity{e, whole}}, Collections: []entity.CollectionID{4, 0}},
		{App: 1, Kind: KindUpdateEntity, Outcome: Outcome{Created: true}},
		{App: 17, Kind: KindUpdateEntity, Outcome: Outcome{Fault: fault.New(fault.Duplicate, "taken")}},
		{App: 17, Kind: KindCreateEntities, Outcome: Outcome{Errors: []ItemError{{Index: 3, Code: fault.EntityTooLarge, Message: "too large"}}}},
		{App: 17, Kind: KindConnect, Outcome: Outcome{Entities: []entity.Entity{e}, Source: idOf(7), Collections: []string{"items"}}, Collections: []entity.CollectionID{4}},
		{App: 17, Kind: KindDeleteEntities, Outcome: Outcome{Entities: []entity.Entity{whole}, Handled: 700}, Collections: []entity.CollectionID{0}},
		{App: 17, Kind: KindAttachBlob, Outcome: Outcome{Entities: []entity.Entity{filed}}, Collections: []entity.CollectionID{4}},
		{App: 17, Kind: KindConnect, Outcome: Outcome{Entities: []entity.Entity{{ID: idOf(1), Seq: 1, Rev: 1, HasOut: true, HasIn: true, Generation: 300}}}, Collections: []entity.CollectionID{4}},
		{App: 17, Kind: KindBatch, Outcome: Outcome{Handled: 2, Steps: []Step{{Action: Created, ID: idOf(1), ETag: entity.ETag{Rev: 300, Modified: 1700000000000}, Added: []string{"41", "0.5"}}, {Action: Deleted, ID: idOf(2)}}}},
		{App: 17, Kind: KindBatch, Outcome: Outcome{Fault: fault.New(fault.PreconditionFailed, "no"), Handled: 2}},
		{App: 17, Kind: KindSubmitDeployment, Outcome: Outcome{Deployment: 3, Handled: 2}},
		{App: 17, Kind: KindUpdateEntity, Outcome: Outcome{Fault: fault.New(fault.Conflict, "no"), Unvalidated: []Unvalidated{{Collection: "items", Schema: "{}", JSON: []byte(`{"a":1}`)}}}},
		{App: 17, Kind: KindCreateEntities, Outcome: Outcome{Entities: []entity.Entity{e}, Remaining: 300}, Collections: []entity.CollectionID{4}},
		{App: 17, Kind: KindUpdateEntity, Outcome: Outcome{Throttled: true}},
		{App: 17, Kind: KindCommit, Outcome: Outcome{Function: &FunctionResult{Rejected: true, Reason: "sold_out", Message: "no"}}},
		{App: 17, Kind: KindCommit, Outcome: Outcome{Conflict: &Conflict{Cause: ConflictJournal, Read: 300}}},
		{App: 17, Kind: KindUpdateEntity, Outcome: Outcome{Fault: &fault.Error{Code: fault.Rejected, Message: "no", Reason: "empty"}}},
		{App: 17, Kind: KindCreateEntities, Outcome: Outcome{Errors: []ItemError{{Index: 1, Code: fault.Rejected, Message: "no", Reason: "empty"}}}},
		{App: 17, Kind: KindUpdateEntity, Outcome: Outcome{Fault: fault.New(fault.Conflict, "no"), Unhooked: []Unhooked{{
			Deployment: 2, Collection: "items", Function: "check", Schema: "{}", Unvalidated: []string{"a"}, Hidden: []string{"A"},
			Versions: []HookVersion{{Sum: [32]byte{1}, ID: idOf(1), Created: 5, Modified: 300, Former: []byte("{}"), Entity: []byte(`{"a":1}`)}},
		}}}},
		{App: 17, Kind: KindUpdateEntity, Outcome: Outcome{Fault: fault.New(fault.Conflict, "no"), Unhooked: []Unhooked{{
			Versions: []HookVersion{{Numbers: []SequenceNumber{{Property: "no", Per: idOf(1), Value: 8}}}},
		}}}},
		{App: 17, Kind: KindUpdateEntity, Outcome: Outcome{Entities: []entity.Entity{{ID: idOf(1), Truncated: true, JSON: []byte("{}")}}}, Collections: []entity.CollectionID{0}},
		{Kind: KindCreateEntities, App: 16, Outcome: Outcome{
			Fault: &fault.Error{Code: fault.Duplicate, Property: "a:b"}, Errors: []ItemError{{Code: fault.Rejected, Reason: "r", Property: "c"}},
		}},
	}
}

func TestEveryKindRoundTrips(t *testing.T) {
	want := samples()
	seen := map[Kind]bool{}
	for _, c := range want {
		seen[c.Kind()] = true
	}
	for k, s := range specs {
		if s.op != nil && (s.op.kind() != Kind(k) || !seen[Kind(k)]) {
			t.Errorf("invalid spec for kind %d: type %T, has sample = %v", k, s.op, seen[Kind(k)])
		}
	}
	got, err := DecodeEntry(AppendEntry(nil, want))
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("decoded commands (-want +got):\n%s", d)
	}
}

func TestRecordRoundTrip(t *testing.T) {
	for _, want := range sampleRecords() {
		got, err := DecodeRecord(AppendRecord(nil, &want))
		if err != nil {
			t.Fatal(err)
		}
		if want.Collections != nil && want.Collections[0] != 0 && got.Outcome.Entities[0].JSON != nil {
			t.Error("decoded reference unexpectedly contains JSON")
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("decoded record (-want +got):\n%s", d)
		}
	}
}

func sampleIdempotencyRecord() IdempotencyRecord {
	return IdempotencyRecord{Number: 300, Fingerprint: RequestID{1}, Command: RequestID{15: 2}, Record: sampleRecords()[0]}
}

func TestIdempotencyRecordRoundTrip(t *testing.T) {
	want := sampleIdempotencyRecord()
	b := record.Append(nil, &want)
	got, err := DecodeIdempotencyRecord(b)
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Errorf("%v; decoded idempotency record (-want +got):\n%s", err, d)
	}
	for n := range b {
		if _, err := DecodeIdempotencyRecord(b[:n]); !fault.Is(err, fault.Corrupt) {
			t.Errorf("the first %d of %d bytes: %v", n, len(b), err)
		}
	}
}

// TestSamplesSetEveryField ensures that the golden file covers the encoding of every field.
func TestSamplesSetEveryField(t *testing.T) {
	set := map[string]bool{}
	var visit func(v reflect.Value)
	visit = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.Pointer, reflect.Interface:
			if !v.IsNil() {
				visit(v.Elem())
			}
		case reflect.Slice:
			for i := range v.Len() {
				visit(v.Index(i))
			}
		case reflect.Struct:
			for field, part := range v.Fields() {
				path := v.Type().String() + "." + field.Name
				set[path] = set[path] || !part.IsZero()
				visit(part)
			}
		}
	}
	visit(reflect.ValueOf(samples()))
	visit(reflect.ValueOf(sampleRecords()))
	delete(set, "fault.Error.Cause") // The cause is local to a node and is never encoded.
	delete(set, "command.Command.FirstPartition")
	delete(set, "command.Outcome.Work")
	delete(set, "command.Outcome.Deferred")
	for _, path := range slices.Sorted(maps.Keys(set)) {
		if !set[path] {
			t.Errorf("no sample sets %s", path)
		}
	}
}

// TestEncodingIsStable compares the encodings with a golden file, because existing logs and other
// nodes depend on them. It also covers the zero value of each operation.
func TestEncodingIsStable(t *testing.T) {
	var text strings.Builder
	for _, c := range samples() {
		text.WriteString("entry " + hex.EncodeToString(AppendEntry(nil, []Command{c})) + "\n")
	}
	// Skip the kinds that wrap another operation, because their zero values cannot be encoded.
	seen := map[Kind]bool{KindTogether: true, KindWhen: true, KindWhenExact: true}
	for _, c := range samples() {
		if !seen[c.Kind()] {
			seen[c.Kind()] = true
			empty := Command{Op: reflect.Zero(reflect.TypeOf(c.Op)).Interface().(Op)}
			text.WriteString("empty " + hex.EncodeToString(AppendEntry(nil, []Command{empty})) + "\n")
		}
	}
	for _, r := range sampleRecords() {
		text.WriteString("record " + hex.EncodeToString(AppendRecord(nil, &r)) + "\n")
	}
	stored := sampleIdempotencyRecord()
	text.WriteString("answer " + hex.EncodeToString(record.Append(nil, &stored)) + "\n")
	goldentest.Compare(t, "commands.golden", text.String())
}

func TestDecodeRejectsMalformedEntries(t *testing.T) {
	whole := AppendEntry(nil, samples())
	edit := func(f func([]byte) []byte) []byte { return f(bytes.Clone(whole)) }
	for name, b := range map[string][]byte{
		"nothing":            nil,
		"no commands":        {1, 0},
		"unknown version":    edit(func(b []byte) []byte { b[0] = 2; return b }),
		"unknown kind":       edit(func(b []byte) []byte { b[2] = 200; return b }),
		"kind zero":          edit(func(b []byte) []byte { b[2] = 0; return b }),
		"trailing byte":      append(bytes.Clone(whole), 0),
		"huge command count": {1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1},
		"huge name count": AppendEntry(nil, []Command{{Op: rawOp{KindCreateCollections,
			[]byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1}}}}),
		"boolean of two": AppendEntry(nil, []Command{{Op: rawOp{KindCreateEntities, []byte{4, 0, 0, 0, 0, 2, 0}}}}),
		"step in a step": AppendEntry(nil, []Command{{Op: StepTask{Effect: StepTask{}}}}),
		"key in a key": AppendEntry(nil, []Command{{Idempotent: &Idempotent{},
			Op: rawOp{KindIdempotent, append(make([]byte, 32), byte(KindRemoveSite), 0)}}}),
		"batch in a batch": AppendEntry(nil, []Command{{Op: Batch{Ops: []Op{Batch{}}}}}),
		"deeds in a batch": AppendEntry(nil, []Command{{Op: Batch{Ops: []Op{PurgeApplication{}}}}}),
		"when of a when":   AppendEntry(nil, []Command{{Op: When{Op: When{Op: DeleteEntity{}}}}}),
		"effect unknown":   AppendEntry(nil, []Command{{Op: StepTask{Effect: rawOp{200, nil}}}}),
		"body with a tail": AppendEntry(nil, []Command{{Op: rawOp{KindRevokeToken, make([]byte, 33)}}}),
	} {
		if _, err := DecodeEntry(b); !fault.Is(err, fault.Corrupt) {
			t.Errorf("%s: error is %v, want corrupt", name, err)
		}
	}
	for n := 0; n < len(whole); n += testscale.Pick(11, 1) {
		if _, err := DecodeEntry(whole[:n]); err == nil {
			t.Errorf("entry truncated to %d of %d bytes was accepted", n, len(whole))
		}
	}
	for _, r := range sampleRecords() {
		b := AppendRecord(nil, &r)
		for n := range b {
			if _, err := DecodeRecord(b[:n]); err == nil {
				t.Errorf("record truncated to %d of %d bytes was accepted", n, len(b))
			}
		}
	}
}

// rawOp is an operation whose encoded body is supplied by the test.
type rawOp struct {
	k    Kind
	body []byte
}

func (o rawOp) kind() Kind { return o.k }

func (o rawOp) fields(c *codec) Op {
	c.Fixed(o.body)
	return o
}

func TestDecoderCachesIdenticalRules(t *testing.T) {
	var d Decoder
	b := AppendEntry(nil, samples()[1:2])
	for range 2 {
		got, err := d.Decode(nil, b)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(samples()[1:2], got); diff != "" {
			t.Fatal(diff)
		}
	}
	if len(d.codec.known) != 1 {
		t.Errorf("decoder cached %d rules, want 1", len(d.codec.known))
	}
	for i := range 2 * maxRules {
		c := Command{Op: CreateEntities{Rules: Rules{Collection: strings.Repeat("x", i)}}}
		if _, err := d.Decode(nil, AppendEntry(nil, []Command{c})); err != nil {
			t.Fatal(err)
		}
	}
	if len(d.codec.known) > maxRules {
		t.Errorf("the decoder remembers %d rules, want at most %d", len(d.codec.known), maxRules)
	}
}

func TestDecodeUndoesAppend(t *testing.T) {
	text := rapid.StringN(0, 8, 32)
	blob := rapid.Custom(func(t *rapid.T) []byte {
		if b := rapid.SliceOfN(rapid.Byte(), 0, 40).Draw(t, "bytes"); len(b) > 0 {
			return b
		}
		return nil
	})
	list := rapid.Custom(func(t *rapid.T) []string {
		if l := rapid.SliceOfN(text, 0, 3).Draw(t, "list"); len(l) > 0 {
			return l
		}
		return nil
	})
	ids := rapid.Custom(func(t *rapid.T) (id entity.ID) {
		copy(id[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "id"))
		return id
	})
	entities := rapid.Custom(func(t *rapid.T) NewEntity {
		return NewEntity{ID: ids.Draw(t, "id"), Created: rapid.Int64().Draw(t, "created"), Modified: rapid.Int64().Draw(t, "modified"), JSON: blob.Draw(t, "json")}
	})
	rapid.Check(t, func(t *rapid.T) {
		rules := Rules{Collection: text.Draw(t, "collection"), Type: text.Draw(t, "type"), Unique: list.Draw(t, "unique"), Required: list.Draw(t, "required")}
		var cmds []Command
		for range rapid.IntRange(1, 5).Draw(t, "n") {
			var op Op
			switch rapid.IntRange(0, 3).Draw(t, "op") {
			case 0:
				items := rapid.SliceOfN(entities, 1, 3).Draw(t, "items")
				op = CreateEntities{Rules: rules, Items: items, Partial: rapid.Bool().Draw(t, "partial")}
			case 1:
				e := entities.Draw(t, "create")
				op = UpdateEntity{Rules: rules, Target: Target{ID: ids.Draw(t, "target")}, Patch: blob.Draw(t, "patch"), Create: &e}
			case 2:
				op = TermStart{Term: rapid.Uint64().Draw(t, "term"), Node: text.Draw(t, "node")}
			default:
				op = CreateCollections{Names: list.Draw(t, "names")}
			}
			cmds = append(cmds, Command{Request: RequestID(ids.Draw(t, "request")), Time: rapid.Int64().Draw(t, "time"), App: entity.AppID(rapid.Uint32().Draw(t, "app")), Op: op})
		}
		got, err := DecodeEntry(AppendEntry(nil, cmds))
		if err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(cmds, got); d != "" {
			t.Fatalf("decoded commands (-want +got):\n%s", d)
		}
	})
}

func FuzzDecodeEntry(f *testing.F) {
	f.Add(AppendEntry(nil, samples()))
	for _, c := range samples() {
		f.Add(AppendEntry(nil, []Command{c}))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		cmds, err := DecodeEntry(b)
		if err != nil {
			return
		}
		again, err := DecodeEntry(AppendEntry(nil, cmds))
		if err != nil {
			t.Fatalf("re-encoded entry cannot be decoded: %v", err)
		}
		if d := cmp.Diff(cmds, again); d != "" {
			t.Fatalf("decoded twice (-first +second):\n%s", d)
		}
	})
}

func FuzzDecodeRecord(f *testing.F) {
	for _, r := range sampleRecords() {
		f.Add(AppendRecord(nil, &r))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		rec, err := DecodeRecord(b)
		if err != nil {
			return
		}
		again, err := DecodeRecord(AppendRecord(nil, &rec))
		if err != nil {
			t.Fatalf("re-encoded record cannot be decoded: %v", err)
		}
		if d := cmp.Diff(rec, again); d != "" {
			t.Fatalf("decoded twice (-first +second):\n%s", d)
		}
	})
}

// TestEncodedCommandsMakeTheSameEntry verifies that AppendEncoded and AppendEntry produce identical
// bytes.
func TestEncodedCommandsMakeTheSameEntry(t *testing.T) {
	cmds := []Command{
		{Request: RequestID{1}, Time: 5, App: 16, Op: CreateCollections{Names: []string{"items"}}},
		{Request: RequestID{2}, Time: -5, App: 17, Op: RevokeToken{Hash: [32]byte{3}}},
	}
	var encoded [][]byte
	for i := range cmds {
		encoded = append(encoded, AppendCommand(nil, &cmds[i]))
	}
	if got, want := AppendEncoded(nil, encoded), AppendEntry(nil, cmds); !bytes.Equal(got, want) {
		t.Errorf("got  %x\nwant %x", got, want)
	}
}
