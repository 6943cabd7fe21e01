package raftfsm

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

func verified(t *testing.T, s *storage.State) verify.Report {
	t.Helper()
	v := s.View(entity.System)
	report, err := verify.Partition(t.Context(), v)
	if err := errors.Join(err, v.Close()); err != nil {
		t.Fatal(err)
	}
	return report
}

func changeState(t *testing.T, s *storage.State, change func(*storage.Batch)) {
	t.Helper()
	b := s.NewBatch(entity.System)
	change(b)
	if err := errors.Join(b.Commit(), b.Close()); err != nil {
		t.Fatal(err)
	}
}

// registryState returns a system partition that contains one organization, its owner, one
// active application and two deleted applications.
func registryState(t *testing.T) *storage.State {
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	m, err := Open(Config{Partition: entity.System, State: state, Halt: func(err error) { t.Errorf("halted: %v", err) }})
	if err != nil {
		t.Fatal(err)
	}
	for i, op := range []command.Op{
		command.InitCluster{Cluster: entity.Cluster{ID: idOf(100)}},
		command.CreateOrganization{
			Name: "Acme", Organization: command.NewEntity{ID: idOf(1), JSON: []byte(`{"name":"Acme"}`)},
			Owner: &command.NewEntity{ID: idOf(2), JSON: []byte(`{"username":"ada","email":"ada@example.test"}`),
				Credentials: []command.Credential{{Kind: entity.CredentialPassword, Value: []byte("hash")}}},
			Application: &command.NewApplication{ID: idOf(3), Name: "shop", Partition: 2, Secret: "s"},
		},
		command.CreateApplication{Organization: idOf(1), Application: command.NewApplication{ID: idOf(4), Name: "old", Partition: 1}},
		command.DeleteApplication{Organization: idOf(1), Application: idOf(4)},
		command.CreateApplication{Organization: idOf(1), Application: command.NewApplication{ID: idOf(5), Name: "older", Partition: 1}},
		command.DeleteApplication{Organization: idOf(1), Application: idOf(5), PurgeAt: 9000},
	} {
		cmd := command.Command{Request: requestOf(i + 1), Time: 1000, App: entity.Management, Op: op}
		entry := raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: commandtest.Entry(cmd)}
		if out := m.Apply(&entry).([]command.Outcome)[0]; out.Fault != nil {
			t.Fatal(out.Fault)
		}
	}
	return state
}

// TestFindsCorruption corrupts one key of a consistent partition per test case and checks the
// reported problem.
func TestFindsCorruption(t *testing.T) {
	const p, m = entity.System, entity.Management
	const organizations, admins, applications = 1, 2, 3
	for _, tc := range []struct {
		what    string // substring of the expected problem
		corrupt func(b *storage.Batch)
	}{
		{"missing index entry", func(b *storage.Batch) { b.Delete(keys.AppendUnique(nil, p, m, admins, 2, "ADA@example.test")) }},
		{"missing index entry", func(b *storage.Batch) { b.Delete(keys.AppendUUID(nil, p, m, idOf(2))) }},
		{"does not match entity", func(b *storage.Batch) {
			b.Set(keys.AppendUUID(nil, p, m, idOf(2)), keys.AppendEnd(nil, entity.End{Collection: organizations, Seq: 1}))
		}},
		{"which does not exist", func(b *storage.Batch) {
			b.Set(keys.AppendUUID(nil, p, m, idOf(9)), keys.AppendEnd(nil, entity.End{Collection: admins, Seq: 7}))
		}},
		{"malformed entity ID index entry", func(b *storage.Batch) { b.Set(keys.AppendUUID(nil, p, m, idOf(9)), keys.AppendSeq(nil, 7)) }},
		{"does not match entity", func(b *storage.Batch) {
			b.Set(keys.AppendUnique(nil, p, m, admins, 1, "ada"), keys.AppendSeq(nil, 2))
		}},
		{"does not have this unique value", func(b *storage.Batch) {
			b.Set(keys.AppendUnique(nil, p, m, admins, 1, "eve"), keys.AppendSeq(nil, 1))
		}},
		{"which is not entity", func(b *storage.Batch) {
			b.Set(keys.AppendUUID(nil, p, m, idOf(9)), keys.AppendEnd(nil, entity.End{Collection: admins, Seq: 1}))
		}},
		{"stored entity count is 1, but found 0", func(b *storage.Batch) { b.Delete(keys.AppendEntity(nil, p, m, admins, 1)) }},
		{"malformed entity record", func(b *storage.Batch) { b.Set(keys.AppendEntity(nil, p, m, admins, 1), []byte("x")) }},
		{"do not match its key", func(b *storage.Batch) {
			b.Set(keys.AppendEntity(nil, p, m, admins, 5), entity.AppendRecord(nil, &entity.Entity{ID: idOf(2), Seq: 1, Rev: 1, JSON: []byte(`{}`)}))
		}},
		{"next sequence number is 1", func(b *storage.Batch) {
			b.Set(keys.AppendCollection(nil, p, m, admins), storage.AppendCollection(nil, &storage.Collection{NextSeq: 1, Count: 1}))
		}},
		{"has no counters", func(b *storage.Batch) { b.Delete(keys.AppendCollection(nil, p, m, admins)) }},
		{"has no name", func(b *storage.Batch) { b.Delete(keys.AppendName(nil, p, m, 0, "admins")) }},
		{"duplicate ID", func(b *storage.Batch) { b.Set(keys.AppendName(nil, p, m, 0, "zebras"), []byte{admins}) }},
		{"unallocated ID", func(b *storage.Batch) { b.Set(keys.AppendName(nil, p, m, 0, "zebras"), []byte{99}) }},
		{"malformed ID for name", func(b *storage.Batch) { b.Set(keys.AppendName(nil, p, m, 0, "admins"), nil) }},
		{"owner", func(b *storage.Batch) {
			tables.Credentials.In(m).Of(idOf(9)).Put(b, entity.CredentialPassword, entity.Credential{})
		}},
		{"malformed credential", func(b *storage.Batch) { b.Set(tables.Credentials.In(m).Of(idOf(2)).Key(p, 1), []byte("x")) }},
		{"malformed token", func(b *storage.Batch) { b.Set(tables.Tokens.In(m).Key(p, [32]byte{1}), []byte("x")) }},
		{"missing reverse link", func(b *storage.Batch) { tables.AdminOrgs.Of(idOf(2)).Delete(b, idOf(1)) }},
		{"nonexistent user", func(b *storage.Batch) { tables.OrgAdmins.Of(idOf(1)).Put(b, idOf(9), "") }},
		{"unknown kind", func(b *storage.Batch) {
			b.Set(append([]byte("\x00\x00\x00\x00\x00\x00\x00\x01L\x63"), make([]byte, 32)...), nil)
		}},
		{"is not linked to its organization", func(b *storage.Batch) { tables.OrgApps.Of(idOf(1)).Delete(b, idOf(3)) }},
		{"is not linked to its organization", func(b *storage.Batch) { tables.OrgDeletedApps.Of(idOf(1)).Delete(b, idOf(4)) }},
		{"link refers to nonexistent application", func(b *storage.Batch) { tables.OrgApps.Of(idOf(1)).Put(b, idOf(4), "") }},
		{"route is missing or does not match application", func(b *storage.Batch) { tables.Routes.Delete(b, entity.FirstApp) }},
		{"has number 16 in partition 2", func(b *storage.Batch) {
			tables.Routes.Put(b, entity.FirstApp, tables.Route{Partition: 7, ID: idOf(3)})
		}},
		{"route refers to nonexistent application", func(b *storage.Batch) { tables.Routes.Put(b, 99, tables.Route{Partition: 1, ID: idOf(9)}) }},
		{"recorded outcome", func(b *storage.Batch) { b.Set(keys.AppendDedup(nil, p, 0, requestOf(1)), []byte("x")) }},
		{"cluster record", func(b *storage.Batch) { b.Set(tables.Cluster.Key(entity.System), []byte("x")) }},
		{"malformed application counter", func(b *storage.Batch) { b.Set(tables.NextApp.Key(entity.System), []byte{1}) }},
		{"missing queue entry for task", func(b *storage.Batch) {
			task := entity.Task{ID: idOf(50), Kind: "mail", State: entity.TaskReady}
			tables.Tasks.Put(b, task.ID, task)
		}},
		{"malformed task record", func(b *storage.Batch) { b.Set(tables.Tasks.Key(p, idOf(50)), []byte("x")) }},
		{"refers to nonexistent task", func(b *storage.Batch) { b.Set(keys.AppendQueued(nil, p, keys.Queued{ID: idOf(50)}), []byte("mail")) }},
		{"queue entry does not match task", func(b *storage.Batch) {
			b.Set(keys.AppendQueued(nil, p, keys.Queued{State: entity.TaskReady, NotBefore: 7, ID: idOf(5)}), []byte("mail"))
		}},
		{"but the task has kind", func(b *storage.Batch) {
			b.Set(keys.AppendQueued(nil, p, keys.Queued{State: entity.TaskReady, Priority: entity.Idle, App: m, NotBefore: 9000, ID: idOf(5)}), []byte("mail"))
		}},
		{"application 1 was purged", func(b *storage.Batch) { tables.Purged.Put(b, m, struct{}{}) }},
		{"malformed tombstone", func(b *storage.Batch) { b.Set(tables.Purged.Key(p, 17), []byte("x")) }},
		{"unknown kind", func(b *storage.Batch) { b.Set([]byte("\x00\x00\x00\x00\x00\x00\x00\x10?x"), nil) }},
		{"unknown key", func(b *storage.Batch) { b.Set([]byte("\x00\x00\x00\x00\x00\x00\x00\x00?x"), nil) }},
		{"too short", func(b *storage.Batch) { b.Set([]byte("\x00\x00\x00\x00x"), nil) }},
	} {
		state := registryState(t)
		if report := verified(t, state); report.Found != 0 {
			t.Fatal(report.Problems)
		}
		changeState(t, state, tc.corrupt)
		report := verified(t, state)
		if !slices.ContainsFunc(report.Problems, func(p verify.Problem) bool { return strings.Contains(p.String(), tc.what) }) {
			t.Errorf("no problem contains %q: %v", tc.what, report.Problems)
		}
	}
}

func TestCounts(t *testing.T) {
	state := registryState(t)
	report := verified(t, state)
	if report.Applied != 6 || report.Entities != 5 || report.Tasks != 1 || report.Collections != 4 || report.Applications != 1 || report.Found != 0 {
		t.Errorf("report is %+v", report)
	}
	changeState(t, state, func(b *storage.Batch) {
		for i := range 2000 {
			b.Set(tables.Tokens.In(entity.Management).Key(entity.System, [32]byte{byte(i), byte(i >> 8), 1}), []byte("x"))
		}
	})
	if report := verified(t, state); report.Found != 2000 || len(report.Problems) != 1000 {
		t.Errorf("found %d problems and lists %d", report.Found, len(report.Problems))
	}
	canceled, stop := context.WithCancel(t.Context())
	stop()
	v := state.View(entity.System)
	if _, err := verify.Partition(canceled, v); !errors.Is(err, context.Canceled) {
		t.Errorf("after the context was canceled: %v", err)
	}
	if err := v.Close(); err != nil {
		t.Error(err)
	}
}
