package entity_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// goldenRecords returns encoded records of every kind, both with all fields set and with only the
// required fields set.
func goldenRecords() map[string][]byte {
	id := func(b byte) entity.ID { return entity.ID{0: 1, 6: 0x70, 8: 0x80, 15: b} }
	end := entity.End{Collection: 3, Seq: 1 << 40}
	plan := entity.IndexPlan{
		Generation: 300, None: true, All: true, Fields: []string{"year", "one.key"}, Declared: []string{"email"},
		Composites: []entity.Composite{{Number: 300, Keys: []entity.CompositeKey{{Property: "status"}, {Property: "created", Desc: true}}}},
	}
	event := entity.AuditEvent{
		Organization: id(1), Pool: entity.AuditKeyOther, Time: 1700000000000, Last: 1700000000300, Count: 300, Actor: id(2), ActorType: "a", ActorName: "b", Address: "c",
		Action: "d", Route: "e", OrganizationName: "f", Application: "g", Target: "h", Detail: "i", Result: "j", Error: "k", Request: "l",
	}
	fingerprint := event.Fingerprint()
	return map[string][]byte{
		"entity 1": entity.AppendRecord(nil, &entity.Entity{ID: id(1), Created: 1700000000000, Modified: 1700000000300, Seq: 300, Rev: 600, HasOut: true, HasIn: true, Blob: id(2), Generation: 300, JSON: []byte(`{"a":1}`)}),
		"entity 0": entity.AppendRecord(nil, &entity.Entity{}),

		"token 1":      record.Append(nil, &entity.Token{Kind: entity.PrincipalAppUser, Principal: id(1), Created: 1700000000000, Expires: 1800000000000, Seq: 300, Purpose: entity.TokenConfirm, Workflow: id(2), Accessed: 1700000000300, Inactive: 300}),
		"token 2":      record.Append(nil, &entity.Token{Kind: entity.PrincipalAdmin, Principal: id(1), Purpose: entity.TokenCode, First: [32]byte{1, 31: 2}}),
		"token 0":      record.Append(nil, &entity.Token{}),
		"credential 1": record.Append(nil, &entity.Credential{Changed: 1700000000000, RevokedBefore: 300, Value: []byte("hash")}),
		"credential 0": record.Append(nil, &entity.Credential{}),
		"cluster 1":    record.Append(nil, &entity.Cluster{ID: id(1), Key: [32]byte{1, 31: 2}, Partitions: 300, Created: 1700000000000}),
		"cluster 0":    record.Append(nil, &entity.Cluster{}),

		"verification 1": record.Append(nil, &entity.Verification{Partition: 300, Version: 1, Agreed: 2, Time: 3, Index: 4, Complete: true, NoMajority: true, Rejected: []string{"a"}, Disputed: []string{"b"}, Mismatches: 5}),

		"member 1": record.Append(nil, &entity.Member{ID: "n1~0a1b2c3d", State: entity.Draining, ClusterAddr: "h:1", GossipAddr: "h:2", HTTPAddr: "h:3", Zone: "z", Version: "v", Protocol: 300, Joined: 1700000000000}),
		"member 0": record.Append(nil, &entity.Member{State: entity.Active}),
		"placement 1": record.Append(nil, &entity.Placement{Partition: 300, Version: 301, Formed: true, Next: 302,
			Replicas: []entity.Replica{{Node: "n1~0a1b2c3d", Number: 300, Voter: true}, {}}}),
		"placement 0": record.Append(nil, &entity.Placement{}),

		"settings 1": entity.AppendSettings(nil, &entity.Settings{Plan: plan, Older: []entity.IndexPlan{plan, {Generation: 2}}, Composites: 300, Declared: true, Updated: 1700000000000,
			UpdatedBy: "ann@example.test", Reindexed: 300, Unique: []entity.Unique{{Name: "name", ID: 301}}, HasPartialEntities: true, QueueIndex: "q", IndexConsistency: "c", Region: "r", Job: id(1)}),
		"settings 2": entity.AppendSettings(nil, &entity.Settings{Plan: entity.IndexPlan{Generation: 1}, Stamp: `{"a":1}`,
			Rules: entity.RowRules{entity.RuleRead: {Text: "true", Tree: "tree"}, entity.RuleDelete: {Text: "false", Tree: "other"}}}),
		"settings 0": entity.AppendSettings(nil, &entity.Settings{Plan: entity.IndexPlan{Generation: 1}}),

		"founding 1": record.Append(nil, &entity.CollectionDefaults{Stamp: `{"a":1}`, Except: []string{"users", "roles"},
			Rules: entity.RowRules{entity.RuleUpdate: {Text: "true", Tree: "tree"}}}),
		"founding 0": record.Append(nil, &entity.CollectionDefaults{}),

		"task 1": record.Append(nil, &entity.Task{ID: id(1), Kind: "mail", App: 300, Priority: entity.Idle, State: entity.TaskDead, Created: 1700000000000, NotBefore: 1700000000300,
			Step: 301, Revision: 302, Attempts: 303, Done: 304, Total: 305, Body: []byte("body"), LastError: "rain"}),
		"residence": record.Append(nil, &entity.Residence{State: entity.ResidenceFenced, Attempt: 4, Activated: 3, Offset: 1<<64 - 5, Index: 300, Sequence: 6}),
		"task 0":    record.Append(nil, &entity.Task{Kind: "k", State: entity.TaskReady}),
		"walk 1":    entity.AppendWalk(nil, &entity.Walk{Collection: "items", Next: 300, Until: 301, Time: 1700000000000, Generation: 302}),
		"walk 0":    entity.AppendWalk(nil, &entity.Walk{}),
		"fan-out 1": entity.AppendFanOut(nil, &entity.FanOut{Audience: entity.Friends, ByMembers: true, User: end, Group: entity.End{Collection: 300, Seq: 1}, Next: 300, Until: 301,
			Activities: []entity.ActivityRef{{Seq: 300, Published: 1700000000000}, {Seq: 1, Published: -1}}}),
		"fan-out 0": entity.AppendFanOut(nil, &entity.FanOut{}),
		"outbox 1":  entity.AppendOutbox(nil, &entity.Outbox{Follower: end, Followed: entity.End{Collection: 1, Seq: 2}, After: entity.ActivityRef{Seq: 300, Published: 1700000000000}, Until: 301}),
		"outbox 0":  entity.AppendOutbox(nil, &entity.Outbox{}),

		"job 1": record.Append(nil, &entity.Job{ID: id(1), Kind: entity.JobExport, State: entity.JobFailed, Created: 1700000000000, Modified: 1700000000300, Target: "bucket/x",
			Organization: id(2), Application: id(3), Collection: "items", Query: "a = 1", Message: "m", Files: 300}),
		"job 0": record.Append(nil, &entity.Job{Kind: entity.JobImport, State: entity.JobCreated}),
		"job file 1": record.Append(nil, &entity.JobFile{Number: 300, State: entity.JobFinished, Name: "a.json", Size: 301, Position: 302, Lines: 303,
			Imported: 304, Existing: 305, Linked: 306, Failed: 307, Message: "m"}),
		"job file 0":  record.Append(nil, &entity.JobFile{State: entity.JobCreated}),
		"job error 1": record.Append(nil, &entity.JobError{Line: 300, Code: fault.JSONParse, Message: "bad"}),
		"job error 0": record.Append(nil, &entity.JobError{}),

		"blob 1":   record.Append(nil, &entity.Blob{State: entity.BlobAttached, Size: 1 << 30, Chunk: 1 << 19, Written: 2048, Owner: end}),
		"blob 2":   record.Append(nil, &entity.Blob{State: entity.BlobDeleting, Size: 300, Chunk: 1, Written: 0, Object: "3f0b/0191"}),
		"upload 0": record.Append(nil, &entity.Upload{}),
		"upload 1": record.Append(nil, &entity.Upload{
			Caller: entity.ID{1}, Client: entity.ID{2}, User: entity.ID{3}, Entity: entity.ID{4}, Collection: "a", Metadata: "b", Length: 1 << 30, Expires: 1700000000000,
			Object: "c", Offset: 300, Writer: 2, Checksum: "d", Multipart: "e", Parts: 3, Tail: "f", Removed: true,
		}),
		"user reservation": record.Append(nil, &entity.UserReservation{User: entity.ID{1}, Bytes: 300}),
		"blob 0":           record.Append(nil, &entity.Blob{State: entity.BlobOpen, Chunk: 1}),
		"delivery 1":       record.Append(nil, &entity.Delivery{State: entity.DeliveryRejected, Notifier: 300, Due: 1700000000000, Queued: 1700000000300, Attempts: 301}),
		"delivery 0":       record.Append(nil, &entity.Delivery{State: entity.DeliveryOpen}),
		"deliveries 1":     record.Append(nil, &entity.Deliveries{Open: 300, Sent: 301, Failed: 302, Dropped: 303, Rejected: 304}),
		"deliveries 0":     record.Append(nil, &entity.Deliveries{}),

		"sign-in record 1": record.Append(nil, &entity.NamedRecord{Owner: id(1), Revision: id(2), Expires: 1700000000000, Value: []byte("{}"), Sealed: []byte("secret")}),
		"sign-in record 0": record.Append(nil, &entity.NamedRecord{}),

		"API key 1": record.Append(nil, &entity.APIKey{Hash: [32]byte{1, 31: 2}, Application: true, Name: "ci", Suffix: "abcd", Creator: id(1),
			Created: 1700000000000, Expires: 1800000000000, LastUsed: 1700000000300, Roles: []string{"clerk"}, Permissions: []string{"get:/a"}}),
		"API key 0": record.Append(nil, &entity.APIKey{FullAccess: true}),

		"site 1": record.Append(nil, &entity.Site{Last: 3, Active: 2, Previous: 1,
			Releases: []entity.SiteRelease{{Number: 2, Replaced: 1, Time: 1700000000000, Blob: id(1), Files: 4, Size: 300, ManifestSize: 5}}}),
		"details 1":         record.Append(nil, &entity.Details{Entities: [][]byte{nil, []byte("{}")}, Result: []byte("1"), Errors: []string{"a"}}),
		"details head 1":    record.Append(nil, &entity.DetailsHead{Generation: 300, Started: 1700000000000, Bytes: 301}),
		"usage 1":           record.Append(nil, &entity.Usage{Quota: 300, UserQuota: 2, Bytes: 400, FileBytes: 3, Creators: 4, Cursor: "E"}),
		"site host 1":       record.Append(nil, &entity.SiteHost{Application: id(1), Revoked: true, Modified: 1700000000000}),
		"site hosts head 1": record.Append(nil, &entity.SiteHostsHead{Generation: 300, Count: 2}),

		"session 1":       record.Append(nil, &entity.Session{First: [32]byte{1, 31: 2}, Epoch: 300, Created: 1700000000000, LastUsed: 1700000000300, UserAgent: "curl"}),
		"session 0":       record.Append(nil, &entity.Session{}),
		"session epoch 1": record.Append(nil, new(entity.SessionEpoch(300))),

		"audit event 1":       record.Append(nil, &event),
		"audit event 0":       record.Append(nil, &entity.AuditEvent{}),
		"audit fingerprint 1": fingerprint[:],
		"audit head 1":        record.Append(nil, &entity.AuditHead{Last: 301, Oldest: 300}),
		"audit pool head 1":   record.Append(nil, &entity.AuditPoolHead{Events: 300, Oldest: 301, WindowStart: 1700000000000, Admitted: 20}),
	}
}

// TestRecordEncodingIsStable pins encodings that are stored on disk, written to Raft logs and sent
// to other nodes.
func TestRecordEncodingIsStable(t *testing.T) {
	var text strings.Builder
	records := goldenRecords()
	for _, name := range slices.Sorted(maps.Keys(records)) {
		fmt.Fprintf(&text, "%s: %x\n", name, records[name])
	}
	goldentest.Compare(t, "records.golden", text.String())
}
