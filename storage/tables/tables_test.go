package tables

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const p, app = 3, 16

// sampleKeys returns one stored key of each table.
func sampleKeys() map[string][]byte {
	a, b, hash := entity.ID{1, 15: 2}, entity.ID{3, 15: 4}, [32]byte{5, 31: 6}
	user, team := entity.End{Collection: 1, Seq: 300}, entity.End{Collection: 2, Seq: 301}
	event := entity.AuditEvent{Organization: a, Pool: 2}
	return map[string][]byte{
		"Cluster":             Cluster.Key(p),
		"NextApp":             NextApp.Key(p),
		"Protocol":            Protocol.Key(p),
		"Replication":         Replication.Key(p),
		"Paused":              Paused.Key(p),
		"Members":             Members.Key(p, "n1"),
		"NodeNames":           NodeNames.Key(p, "n1"),
		"Placements":          Placements.Key(p, 300),
		"PendingPartitions":   PendingPartitions.Key(p, 300),
		"DedicatedPartitions": DedicatedPartitions.Key(p, 300),
		"Moves":               Moves.Key(p, 300),
		"LastAttempt":         LastAttempt.Key(p),
		"Residences":          Residences.Key(p, app),
		"Verifications":       Verifications.Key(p, 300),
		"Tasks":               Tasks.Key(p, a),
		"Purged":              Purged.Key(p, app),
		"Journals":            Journals.Of(app).Key(p, 300),
		"OrgAdmins":           OrgAdmins.Of(a).Key(p, b),
		"AdminOrgs":           AdminOrgs.Of(a).Key(p, b),
		"OrgApps":             OrgApps.Of(a).Key(p, b),
		"OrgDeletedApps":      OrgDeletedApps.Of(a).Key(p, b),
		"OrgInvitees":         OrgInvitees.Of(a).Key(p, b),
		"InviteeOrgs":         InviteeOrgs.Of(a).Key(p, b),
		"Routes":              Routes.Key(p, app),
		"APIKeys":             APIKeys.Of(a).Key(p, b),
		"AuditHead":           AuditHead.Key(p),
		"AuditEvents":         AuditEvents.Key(p, 300),
		"AuditPools":          AuditPools.Key(p, PoolOf(&event)),
		"AuditIndex":          AuditIndex.Of(PoolOf(&event)).Key(p, 300),
		"AuditLatest":         AuditLatest.Of(PoolOf(&event)).Key(p, event.Fingerprint()),
		"Credentials":         Credentials.In(app).Of(a).Key(p, 2),
		"Tokens":              Tokens.In(app).Key(p, hash),
		"SessionDevices":      SessionDevices.In(app).Of(a).Key(p, entity.SessionDevice{Session: b, Device: entity.End{Collection: 3, Seq: 300}}),
		"Sessions":            Sessions.In(app).Of(a).Key(p, b),
		"SessionEpochs":       SessionEpochs.In(app).Key(p, a),
		"Grants":              Grants.In(app).Of(a).Key(p, "get:/"),
		"Records":             Records.In(app).Key(p, "name"),
		"OwnedRecords":        OwnedRecords.In(app).Of(a).Key(p, "name"),
		"CollectionDefaults":  CollectionDefaults.In(app).Key(p),
		"AppModel":            AppModel.In(app).Key(p),
		"Switched":            Switched.In(app).Key(p, 300),
		"Duplicates":          Duplicates.In(app).Of(Constraint{300, 2}).Key(p, hash),
		"Sequences":           Sequences.In(app).Of(Constraint{300, 2}).Key(p, a),
		"Cascades":            Cascades.In(app).Of(300).Key(p, a),
		"Teams":               Teams.In(app).Key(p, a),
		"TeamRoles":           TeamRoles.In(app).Of(user).Key(p, team),
		"Invitations":         Invitations.In(app).Of(a).Key(p, entity.AddressHash(b)),
		"ReceivedInvitations": ReceivedInvitations.In(app).Of(entity.AddressHash(a)).Key(p, b),
		"SentInvitations":     SentInvitations.In(app).Key(p, a),
		"LastDeployment":      LastDeployment.In(app).Key(p),
		"RoleRevision":        RoleRevision.In(app).Key(p),
		"Deployments":         Deployments.In(app).Key(p, 300),
		"Build":               Build.In(app).Key(p),
		"WritePause":          WritePause.In(app).Key(p),
		"BuildCommand":        BuildCommand.In(app).Key(p),
		"CopySettings":        CopySettings.In(app).Key(p, 300),
		"CopyPartial":         CopyPartial.In(app).Key(p, 300),
		"Marks":               Marks.In(app).Of(300).Key(p, 2),
		"StaleCopies":         StaleCopies.In(app).Key(p, entity.End{Collection: 300, Seq: 2}),
		"MissingTargets":      MissingTargets.In(app).Of(Constraint{300, 2}).Key(p, a),
		"UserGrowth":          UserGrowth.In(app).Key(p, a),
		"StagedRelease":       StagedRelease.In(app).Key(p),
		"Bundle":              Bundle.In(app).Key(p),
		"Manifest":            Manifest.In(app).Key(p),
		"Code":                Code.In(app).Key(p),
		"SourceMap":           SourceMap.In(app).Key(p),
		"CallQueue":           CallQueue.In(app).Key(p),
		"Calls":               Calls.In(app).Key(p, a),
		"CallOrder":           CallOrder.In(app).Of(2).Key(p, entity.CallPosition{Order: 300, ID: a}),
		"Schedules":           Schedules.In(app).Key(p, "f"),
		"Secrets":             Secrets.In(app).Key(p, "KEY"),
		"Blobs":               Blobs.In(app).Key(p, a),
		"Uploads":             Uploads.In(app).Key(p, a),
		"UploadOrder":         UploadOrder.In(app).Key(p, entity.UploadPosition{Expires: 300, ID: a}),
		"ClientUploads":       ClientUploads.In(app).Of(b).Key(p, entity.UploadPosition{Expires: 300, ID: a}),
		"UploadParts":         UploadParts.In(app).Of(a).Key(p, 300),
		"UserReservations":    UserReservations.In(app).Key(p, a),
		"Site":                Site.In(app).Key(p),
		"SiteHosts":           SiteHosts.Key(p, "a.test"),
		"SiteHostsHead":       SiteHostsHead.Key(p),
		"Usage":               Usage.In(app).Key(p),
		"UserUsage":           UserUsage.In(app).Key(p, a),
		"Reservations":        Reservations.In(app).Key(p, a),
		"AllowanceUsage":      AllowanceUsage.In(app).Key(p, byte(TokenBytes)),
		"Shares":              Shares.In(app).Of(byte(NameBytes)).Key(p, a),
		"CollectionListSize":  CollectionListSize.In(app).Key(p),
		"JournalSizes":        JournalSizes.In(app).Key(p, 1),
		"ExtraTokens":         ExtraTokens.In(app).Of(entity.ID{1}).Key(p, 3),
		"Creators":            Creators.In(app).Key(p, user),
		"ConnectionCreators":  ConnectionCreators.In(app).Key(p, 300),
		"JobCount":            JobCount.In(app).Key(p),
		"Jobs":                Jobs.In(app).Key(p, a),
		"JobFiles":            JobFiles.In(app).Of(a).Key(p, 300),
		"JobErrors":           JobErrors.In(app).Of(JobFile{a, 300}).Key(p, 2),
		"DeliveryStats":       DeliveryStats.In(app).Key(p, 300),
		"DeliveryTokens":      DeliveryTokens.In(app).Of(300).Key(p, b),
		"Deliveries":          Deliveries.In(app).Of(300).Key(p, 2),
		"ResponseShards":      ResponseShards.In(app).Key(p, 2),
		"ResponseRefs":        ResponseRefs.In(app).Of(2).Key(p, 300),
		"DetailsHead":         DetailsHead.In(app).Key(p),
		"Details":             Details.In(app).Of(300).Key(p, a),
		"Responses":           Responses.In(app).Of(2).Key(p, a),
	}
}

func TestKeysAreStable(t *testing.T) {
	var text strings.Builder
	samples := sampleKeys()
	for _, name := range slices.Sorted(maps.Keys(samples)) {
		fmt.Fprintf(&text, "%s: %x\n", name, samples[name])
	}
	goldentest.Compare(t, "keys.golden", text.String())
}

// TestTablesDoNotCollide verifies that every table has a sample, that no sample also matches
// another table, and that no table uses a key kind of package keys.
func TestTablesDoNotCollide(t *testing.T) {
	kinds := []byte{
		keys.KindChange, keys.KindCounter, keys.KindCounterName, keys.KindDue, keys.KindEdgeOut, keys.KindEdgeIn, keys.KindEdge,
		keys.KindVerb, keys.KindEdges, keys.KindListed, keys.KindListedIn, keys.KindOrdered, keys.KindComposite, keys.KindWord,
		keys.KindGeo, keys.KindPresent, keys.KindLeftOut, keys.KindSearch, keys.KindProperty, keys.KindSettings,
		keys.KindEntity, keys.KindUUID, keys.KindUnique, keys.KindCollection, keys.KindName, keys.KindChunk,
		keys.KindConstraint,
	}
	metadata := []byte{keys.KindOf(keys.AppendApplied(nil, p)), keys.KindOf(keys.AppendDedup(nil, p, 0, [16]byte{})), keys.KindOf(keys.AppendQueued(nil, p, keys.Queued{}))}
	all, sampled := slices.Concat(declared[:]...), map[*Schema]bool{}
	for name, key := range sampleKeys() {
		sampled[Find(key)] = true
		for _, s := range all {
			if s.matches(key) && s != Find(key) && name != "JobCount" {
				t.Errorf("key of %s matches the tables %q and %q", name, s.name, Find(key).name)
			}
		}
	}
	for _, s := range all {
		if !sampled[s] {
			t.Errorf("table %q is missing from sampleKeys", s.name)
		}
		taken := kinds
		if s.scope.includes(entity.System, entity.NoApp) {
			taken = metadata
		}
		if slices.Contains(taken, s.prefix[0]) {
			t.Errorf("table %q uses a key kind of package keys", s.name)
		}
	}
}

func TestPartitionTablesMoveOrStay(t *testing.T) {
	moving, staying := []*Schema{Tasks.Schema, Journals.Schema}, []*Schema{Purged.Schema, Residences.Schema}
	for _, s := range slices.Concat(declared[:]...) {
		if s.scope == partitionScope && !slices.Contains(moving, s) && !slices.Contains(staying, s) {
			t.Errorf("add the table %q to storage.MovingSpans if it has data of applications, and then to this test", s.name)
		}
	}
}

// FuzzDecode verifies that encoding a decoded key reproduces the input.
func FuzzDecode(f *testing.F) {
	for _, key := range sampleKeys() {
		f.Add(key, []byte{1})
		f.Add(key[:len(key)-1], []byte{})
	}
	f.Fuzz(func(t *testing.T, key, value []byte) {
		s := Find(key)
		if s == nil {
			return
		}
		e, _ := s.Decode(key, value) // The key is decoded even if the value is malformed.
		partition, _ := keys.PartitionOf(key)
		in, _ := keys.AppOf(key)
		group := groupSpan(s.In(in), e.Group)
		if again := appendKey(group, nil, partition, e.Key); !bytes.Equal(again, key) {
			t.Errorf("%x became %x", key, again)
		}
	})
}

// memory is a partition in a map.
type memory map[string]string

func (memory) Partition() entity.Partition { return p }
func (m memory) Set(key, value []byte)     { m[string(key)] = string(value) }
func (m memory) Delete(key []byte)         { delete(m, string(key)) }

func (m memory) Get(dst, key []byte) ([]byte, bool, error) {
	value, found := m[string(key)]
	return append(dst, value...), found, nil
}

func (m memory) While(lower, upper []byte, visit func(key, value []byte) (bool, error)) error {
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if key >= string(lower) && key < string(upper) {
			value := []byte(m[key])
			if more, err := visit([]byte(key), value); err != nil || !more {
				return err
			}
			clear(value) // An iterator also reuses its buffer.
		}
	}
	return nil
}

// TestPlainValuesAreStable pins the values that the golden file of package entity does not cover.
func TestPlainValuesAreStable(t *testing.T) {
	id := entity.ID{1, 15: 2}
	for want, put := range map[string]func(Writer){
		"":     func(w Writer) { Purged.Put(w, app, struct{}{}) },
		"ac02": func(w Writer) { Protocol.Put(w, 300) },
		"ad02": func(w Writer) { NextApp.Put(w, 301) },
		"d804": func(w Writer) { UserUsage.In(app).Put(w, id, 300) },
		"6e31": func(w Writer) { NodeNames.Put(w, "n", "n1") },
		"78":   func(w Writer) { Code.In(app).Put(w, []byte("x")) },

		"000000000000012c":                         func(w Writer) { AuditLatest.Of(AuditPool{}).Put(w, id, 300) },
		"0000012c01000000000000000000000000000002": func(w Writer) { Routes.Put(w, app, Route{300, id, 0}) },

		"0000012c0100000000000000000000000000000207": func(w Writer) { Routes.Put(w, app, Route{300, id, 7}) },
	} {
		m := memory{}
		put(m)
		if got := fmt.Sprintf("%x", slices.Collect(maps.Values(m))[0]); got != want {
			t.Errorf("value is %s, want %s", got, want)
		}
	}
}

// TestScanSelectsOneGroup uses deliveries, because their range also contains their statistics.
func TestScanSelectsOneGroup(t *testing.T) {
	m, open := memory{}, entity.Delivery{State: entity.DeliveryOpen}
	deliveries := Deliveries.In(app).Of(5)
	DeliveryStats.In(app).Put(m, 5, entity.Deliveries{Open: 2})
	deliveries.Put(m, 256, open)
	deliveries.Put(m, 1, open)
	Deliveries.In(app).Of(4).Put(m, math.MaxUint64, open)
	Deliveries.In(app+1).Of(5).Put(m, 2, open)
	if got, err := Keys(m, deliveries); err != nil || !slices.Equal(got, []entity.Seq{1, 256}) {
		t.Errorf("got devices %v and error %v", got, err)
	}
	if n, err := deliveries.Count(m); err != nil || n != 3 {
		t.Errorf("range has %d keys (error: %v), want 3", n, err)
	}
	key := deliveries.Key(p, 1)
	for cut := range key {
		if known := Find(key[:cut]) != nil; known != (cut == len(key)-8) {
			t.Errorf("first %d bytes of a key: known = %v", cut, known)
		}
	}
	m.Set(key[:len(key)-1], nil)
	if _, err := Keys(m, deliveries); !fault.Is(err, fault.Corrupt) {
		t.Errorf("scan of a truncated key: %v", err)
	}
}

func TestScannedValuesCanBeRetained(t *testing.T) {
	m := memory{}
	Secrets.In(app).Put(m, "a", []byte("first"))
	Secrets.In(app).Put(m, "b", []byte("second"))
	if got, err := Values(m, Secrets.In(app)); err != nil || fmt.Sprintf("%s", got) != "[first second]" {
		t.Errorf("got values %q and error %v", got, err)
	}
}

func TestGetReportsCorruption(t *testing.T) {
	m := memory{}
	m.Set(Tasks.Key(p, entity.ID{1}), []byte("x"))
	Tasks.Put(m, entity.ID{2}, entity.Task{ID: entity.ID{3}, Kind: "mail", State: entity.TaskReady})
	for _, id := range []entity.ID{{1}, {2}} {
		if _, found, err := Tasks.Get(m, id); found || !fault.Is(err, fault.Corrupt) {
			t.Errorf("task %s: found = %v, error = %v", id, found, err)
		}
	}
}

func TestGetAllocatesOnlyTheRecord(t *testing.T) {
	m := memory{}
	Credentials.In(app).Of(entity.ID{1}).Put(m, 1, entity.Credential{Value: []byte("hash")})
	for kind, want := range []float64{0, 2} { // A record that exists needs its bytes and its fields.
		if got := testing.AllocsPerRun(1000, func() { Credentials.In(app).Of(entity.ID{1}).Get(m, byte(kind)) }); got > want {
			t.Errorf("credential %d: %v allocations, want %v", kind, got, want)
		}
	}
}
