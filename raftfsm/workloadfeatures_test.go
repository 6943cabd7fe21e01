package raftfsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/readset"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file extends the workloads of workload_test.go to the remaining features. Aggregates and
// HTTP/2 have no commands, and thumbnails have only a setting; "bench attack" covers them.

// unsearchedKinds lists the kinds of commands that have no workload, by reason.
var unsearchedKinds = map[string][]command.Kind{
	"only the cluster or its operator proposes it": {
		command.KindTermStart, command.KindInitCluster, command.KindPutMember, command.KindSetMemberState, command.KindSetMemberDown, command.KindSetPlacements,
		command.KindChecksum, command.KindPutVerification, command.KindAddPartitions, command.KindOpenPartitions, command.KindSetMove, command.KindSetResidence, command.KindLoadKeys,
		command.KindSetProtocol, command.KindSetReplication, command.KindResumeCluster, command.KindSetQuota, command.KindChangeSiteHost,
	},
	"it applies only to the registry, whose entities are small and have no client-defined settings": {
		command.KindCreateOrganization, command.KindDeleteOrganization, command.KindRestoreOrganization, command.KindForgetOrganization,
		command.KindCreateApplication, command.KindDeleteApplication, command.KindRestoreApplication, command.KindForgetApplication,
		command.KindSetMembership, command.KindSetInvitation, command.KindCreateAPIKey, command.KindRevokeAPIKey, command.KindRecordAuditEvents,
	},
	"it changes a few records or key ranges, and indexes no entity": {
		command.KindRecordNoOp, command.KindPutToken, command.KindTouchToken, command.KindTakeCode, command.KindRevokeToken, command.KindSetCredential,
		command.KindPutTask, command.KindFailTask, command.KindCancelTask, command.KindRetryTask, command.KindScheduleTask, command.KindReplaceTaskBody, command.KindNoteJob,
		command.KindBeginBlob, command.KindPutChunk, command.KindAppendBlob, command.KindMoveBlob, command.KindMarkBlobForDeletion, command.KindDropBlob,
		command.KindCreateUpload, command.KindClaimUpload, command.KindAdvanceUpload, command.KindDeleteUpload,
		command.KindKeepChanges, command.KindFinishDrop, command.KindPurgeApplication, command.KindClearDeliveries, command.KindEndDeployment,
	},
	"it is background work in portions whose size the server chooses": {
		command.KindExpireTokens, command.KindExpireRecords, command.KindForgetAnswers, command.KindCutChanges, command.KindCountUsage,
		command.KindRecordUses, command.KindDropJobs, command.KindDeliver, command.KindQueueDeliveries,
		command.KindRecordDeliveryResults, command.KindPutJob, command.KindImportFeeds, command.KindImportCounters,
		command.KindDropMemberships, command.KindUnlinkDevices, command.KindDropEndedLinks, command.KindQueueTokens, command.KindImportLinks,
	},
	"it is a wrapper or a variant of operations that have a workload": {
		command.KindStepTask, command.KindPutSettings, command.KindReturningBatch, command.KindRestoreSettings,
		command.KindCount, command.KindCountEvent,
		command.KindClearSettings, command.KindReindex, command.KindStageSite, command.KindTryAttachBlob,
	},
}

func generate[T any](n int, element func(i int) T) []T {
	list := make([]T, n)
	for i := range list {
		list[i] = element(i)
	}
	return list
}

// longNames returns property names that are expensive to case-fold and compare.
func longNames(n int, suffix string) []string {
	return generate(n, func(i int) string { return strings.Repeat("É", 100) + suffix + base36(i) })
}

func configureModel(collection string, m entity.Model) command.Configure {
	return command.Configure{Collections: []command.CollectionChange{{
		Settings: command.PutSettings{Collection: collection, Task: entity.HashID([]byte(collection))}, Model: m, Changed: command.AllModelFields,
	}}}
}

func withModel(m entity.Model) func(*stage) {
	return func(s *stage) { s.setUp(configureModel("items", m)) }
}

// largeModel returns a model with as many protected properties and thumbnail sizes as possible.
func largeModel(references ...entity.Reference) entity.Model {
	return entity.Model{
		ReadOnly: longNames(entity.MaxProtected, "r"), Immutable: longNames(entity.MaxProtected, "i"), Hidden: longNames(entity.MaxProtected, "h"),
		Defaults:   "{" + objectOf(entity.MaxDefaults-20, prefixed("default"), constant("0")) + "}",
		Thumbnails: generate(entity.MaxThumbnailSizes, func(i int) string { return fmt.Sprint("100x", 100+i) }),
		References: references,
	}
}

// Entities, other than those of the collection "items", that workloads refer to.
var stageParent, stageTeam, stageBlob = idOf(1 << 41), idOf(1 << 42), idOf(1 << 43)

var featureSettings = []option[func(*stage)]{
	{"search", withModel(entity.Model{Search: []string{"a", "b", "0", "1"}})},
	{"protected", withModel(largeModel())},
	{"keys", func(s *stage) {
		s.setUp(configureModel("items", entity.Model{
			Keys:      generate(entity.MaxKeys, func(i int) []string { return []string{"a", "number", "key" + base36(i)} }),
			Sequences: []entity.Sequence{{Property: "number"}, {Property: "serial"}},
			Defaults:  `{"a":0,` + objectOf(100, prefixed("key"), constant("0")) + "}",
		}))
	}},
	{"references", func(s *stage) { s.referToParent(entity.Cascade) }},
	{"referrers", func(s *stage) {
		for i := range min(8*s.count, entity.MaxReferrers) {
			s.setUp(configureModel("source"+base36(i), largeModel(entity.Reference{Property: "item", Collection: "items", OnDelete: entity.Cascade, Match: []string{"a", "p"}})))
		}
	}},
	{"trigger", func(s *stage) {
		s.setUp(command.PutSettings{Collection: "items"}, deployOf(itemsTrigger))
	}},
	{"any", withSettings(ownerSettings(mustRule(strings.Repeat("a any (lon = -1 and b any (c = 1)) or ", 7) + "owner = ${user}")))},
	{"coordinates", withSettings(ownerSettings(mustRule("a.coordinates > 1000 or owner = ${user}")))},
	{"heirs", (*stage).inheritFromItems},
}

// inheritFromItems gives the collection "items" rules, and descendants that inherit them. They are
// few and small enough that later changes of its settings fit the work budget.
func (s *stage) inheritFromItems() {
	withSettings(ownerSettings(wideRule))(s)
	inherited := mustRule("updatable(parent)")
	for i := range min(s.count, 4) {
		parent := "items"
		for _, generation := range []string{"children", "grandchildren"} {
			name := base36(i) + generation
			reference := entity.Reference{Property: "parent", Collection: parent, OnDelete: entity.Cascade}
			op := configureModel(name, entity.Model{References: []entity.Reference{reference}})
			op.Collections[0].Settings.Rules = &entity.RowRules{inherited, inherited, inherited, inherited}
			s.setUp(op)
			parent = name
		}
	}
}

// referToParent gives s.json the maximum number of references to stageParent.
func (s *stage) referToParent(action entity.DeleteAction) {
	references := generate(entity.MaxReferences, func(i int) entity.Reference {
		return entity.Reference{Property: "parent_" + base36(i), Collection: "parents", OnDelete: action}
	})
	if !s.peek("parents").Live() {
		s.setUp(command.CreateEntities{Rules: typeOf("parents"), Items: []command.NewEntity{{ID: stageParent, JSON: []byte("{}")}}})
		s.setUp(configureModel("parents", largeModel()))
		for _, r := range references {
			s.json = fmt.Appendf(s.json[:len(s.json)-1], `,%q:"%s"}`, r.Property, stageParent)
		}
	}
	s.setUp(configureModel("items", entity.Model{References: references}))
}

// excerpt returns at most n bytes of s.json, for use as opaque data.
func (s *stage) excerpt(n int) []byte { return s.json[:min(n, len(s.json))] }

// commit deploys functions, and returns a commit of a run that has read the current state.
func (s *stage) commit() command.Commit {
	number := s.complete(deployOf(itemsTrigger)).Handled
	return command.Commit{Deployment: uint64(number), Index: s.index}
}

func (s *stage) queueCalls() command.QueueCalls {
	return command.QueueCalls{Calls: generate(s.count, func(i int) command.NewCall {
		return command.NewCall{ID: idOf(i + 1), Function: "f", Args: s.excerpt(entity.MaxCallArgs)}
	})}
}

func (s *stage) deploySchedules(cron string) command.Deploy {
	op := deployOf(generate(min(s.count, entity.MaxFunctions), func(i int) entity.Function {
		return entity.Function{Name: fmt.Sprintf("%0*d", entity.MaxFunctionName, i), Kind: entity.FunctionMutation, Cron: cron}
	})...)
	op.Code, op.SourceMap = s.excerpt(entity.MaxCode), s.excerpt(entity.MaxSourceMap)
	return op
}

func teamInvitation(i int) command.InviteToTeam {
	return command.InviteToTeam{ID: idOf(i + 1), Team: stageTeam, Email: strings.Repeat("É", 150) + base36(i) + "@example.org", Role: entity.TeamMember, Token: [32]byte{1}}
}

// inTeam makes stageUser the admin of a team with open invitations before it calls op. The user and
// the team get the properties in s.json, unless that exceeds the work budget.
func inTeam(op func(*stage) command.Op) func(*stage) command.Op {
	return func(s *stage) command.Op {
		profile := command.UpdateEntity{Rules: typeOf(users), Target: command.Target{ID: stageUser}, Patch: fmt.Appendf(nil, `{"email":%q}`, teamInvitation(0).Email)}
		s.setUp(profile,
			command.SeedRoles{Rules: command.Rules{Collection: "roles", Unique: []string{"name"}}, CollectionDefaults: entity.CollectionDefaults{Stamp: `{"stamp":1}`}},
			command.Configure{
				Teams:       &entity.TeamSettings{Roles: []string{entity.TeamAdmin, entity.TeamMember}},
				Collections: []command.CollectionChange{{Settings: command.PutSettings{Collection: groups}, Changed: command.ModelWritable}},
			},
			command.CreateTeam{Rules: typeOf(groups), Team: command.NewEntity{ID: stageTeam, JSON: []byte("{}")}},
			command.SetTeamMember{Team: stageTeam, User: stageUser, Role: entity.TeamAdmin})
		for i := range min(s.count, entity.MaxOpenInvitations) {
			s.setUp(teamInvitation(i))
		}
		profile.Patch = s.json
		s.complete(profile)
		s.complete(command.UpdateTeam{Rules: typeOf(groups), Team: stageTeam, Patch: s.json})
		return op(s)
	}
}

// fillSite deploys as many releases as a site keeps, and returns the deployment of another one.
func (s *stage) fillSite() command.Op {
	releases := generate(entity.MaxSiteReleases+1, func(i int) command.Op {
		return command.DeploySite{Blob: idOf(i + 1), Whole: true, Data: s.excerpt(entity.MaxBlobChunk), ManifestSize: 1}
	})
	s.setUp(releases[1:]...)
	return releases[0]
}

func always(op command.Op) func(*stage) command.Op { return func(*stage) command.Op { return op } }

func cascadeOf(action entity.DeleteAction) func(*stage) command.Op {
	return func(s *stage) command.Op {
		s.referToParent(action)
		_, seqs := s.store(s.json)
		slices.Reverse(seqs)
		s.setUp(command.DeleteEntity{Collection: "parents", Target: command.Target{ID: stageParent}})
		parents := s.peek("parents")
		return command.Cascade{Parts: []command.CascadePart{{Collection: parents.ID, Deleted: stageParent, Referrer: parents.Settings.Referrers[0], Seqs: seqs}}}
	}
}

func (s *stage) importItems() []command.ImportItem {
	return generate(s.count, func(i int) command.ImportItem {
		return command.ImportItem{NewEntity: command.NewEntity{ID: idOf(i + 1), JSON: s.json}}
	})
}

func (s *stage) post() command.Post {
	op := command.Post{Create: s.create(s.json), By: command.Publisher{User: stageUser, Audience: entity.NoAudience}, Task: idOf(90)}
	op.Create.Rules = typeOf(activities)
	return op
}

var stageUserRef = command.Ref{Collection: users, Target: command.Target{ID: stageUser}}

// featureOps continues basicOps.
var featureOps = []option[func(*stage) command.Op]{
	{"deploy", func(s *stage) command.Op {
		s.setUp(s.deploySchedules("0 * * * *"))
		return s.deploySchedules("1 * * * *")
	}},
	{"secret", func(s *stage) command.Op {
		secrets := generate(min(s.count, entity.MaxSecrets), func(i int) command.Op {
			return command.SetSecret{Name: "S" + base36(i), Sealed: s.excerpt(entity.MaxSecret)}
		})
		s.setUp(secrets[1:]...)
		return secrets[0]
	}},
	{"queue-calls", func(s *stage) command.Op { return s.queueCalls() }},
	{"fail-call", func(s *stage) command.Op {
		s.setUp(s.queueCalls())
		return command.ChangeCall{Call: command.CallRef{ID: idOf(1)}, Change: command.FailCall}
	}},
	{"convert-times", func(s *stage) command.Op {
		s.setUp(command.PutSettings{Collection: "items", Schema: new(`{"properties":{"a":{"items":{"format":"date-time"}}}}`)})
		op := s.create([]byte(`{"a":[` + fill(len(s.json), constant(`"2027-02-01T10:00:00+02:00"`)) + `]}`))
		validated := new(command.Validated)
		for _, u := range s.apply(s.command(op))[0].Unvalidated {
			validated.Results = append(validated.Results, command.ValidationResult{Sum: command.ValidationSum(u.Schema, u.JSON)})
		}
		s.validated = validated
		return op
	}},
	{"hook", func(s *stage) command.Op {
		s.setUp(deployOf(entity.Function{Name: "check", Kind: entity.FunctionBefore, Collection: "items"}))
		op := s.create([]byte("{}"))
		s.validated = withVerdicts(op, s.apply(s.command(op))[0], replacing(string(s.json))).Validated
		return op
	}},
	{"commit-writes", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		op := s.commit()
		op.Ops = generate(s.count, func(i int) command.Op { return patchOf(ids[i%len(ids)], smallPatch) })
		return op
	}},
	{"commit-reads", func(s *stage) command.Op {
		ids, seqs := s.store(s.json)
		op := s.commit()
		op.Reads = generate(8*s.count, func(i int) command.Read {
			return readset.Listed("items", &entity.Entity{ID: ids[i%len(ids)], Rev: seqs[i%len(ids)]})
		})
		return op
	}},
	{"commit-settings", func(s *stage) command.Op {
		op, read := s.commit(), command.Read{Kind: command.ReadSettings, Collection: "items"}
		read.State, _ = command.Fingerprint(s.peek("items").Settings, nil)
		op.Reads = slices.Repeat([]command.Read{read}, 8*s.count)
		return op
	}},
	{"commit-queries", func(s *stage) command.Op {
		s.setUp(command.KeepChanges{Collection: "items", Until: 1 << 40})
		op := s.commit()
		s.store(s.json)
		c := s.peek("items")
		read := command.Read{Kind: command.ReadQuery, Collection: "items", Condition: mustRule(strings.Repeat("a = 'none' or a < -1 or ", 7) + "created < 0").Tree}
		read.State, _ = readset.QueryState(&c.Settings, c.Older)
		op.Reads = slices.Repeat([]command.Read{read}, command.MaxQueries)
		return op
	}},

	{"configure", func(s *stage) command.Op {
		var op command.Configure
		for i := range min(s.count, entity.MaxReferrers) {
			m := largeModel(entity.Reference{Property: "other", Collection: "items", OnDelete: entity.Cascade})
			op.Collections = append(op.Collections, configureModel("source"+base36(i), m).Collections...)
		}
		return op
	}},
	// After a restart, the catalog has cached none of the collections that an update consults.
	{"cold-update", func(s *stage) command.Op {
		ids, _ := s.store([]byte(`{"k":1}`))
		s.machine = s.open(testPartition, 0)
		return command.UpdateEntities{Rules: items, IDs: ids, Patch: s.json}
	}},
	{"cascade", cascadeOf(entity.Cascade)},
	{"clear-references", cascadeOf(entity.Clear)},
	{"import-sequences", func(s *stage) command.Op {
		s.setUp(configureModel("items", entity.Model{Sequences: []entity.Sequence{{Property: "number"}}}))
		return command.ImportModel{Items: generate(s.count, func(i int) command.ModelItem {
			return command.ModelItem{Collection: "items", Property: "number", Value: uint64(i + 1)}
		})}
	}},

	{"team-create", inTeam(func(s *stage) command.Op {
		return command.CreateTeam{Rules: typeOf(groups), Team: command.NewEntity{ID: idOf(1), JSON: s.json}}
	})},
	{"team-update", inTeam(always(command.UpdateTeam{Rules: typeOf(groups), Team: stageTeam, Patch: smallPatch}))},
	{"team-delete", inTeam(always(command.DeleteTeam{Team: stageTeam}))},
	{"team-member", inTeam(always(command.SetTeamMember{Team: stageTeam, User: stageUser, Role: entity.TeamAdmin}))},
	{"team-invite", inTeam(always(teamInvitation(0)))},
	{"team-revoke", inTeam(always(command.RevokeTeamInvitation{Team: stageTeam, ID: idOf(1)}))},
	{"team-redeem", inTeam(always(command.RedeemTeamInvitation{ID: idOf(1), Token: [32]byte{1}, Accept: true}))},

	{"site-deploy", (*stage).fillSite},
	{"site-rollback", func(s *stage) command.Op {
		s.fillSite()
		return command.RollBackSite{}
	}},
	{"site-remove", func(s *stage) command.Op {
		s.fillSite()
		return command.RemoveSite{}
	}},
	{"attach", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		return command.AttachBlob{Blob: stageBlob, Whole: true, Data: s.excerpt(entity.MaxBlobChunk), Change: patchOf(ids[0], smallPatch)}
	}},

	{"import", func(s *stage) command.Op { return command.ImportEntities{Rules: items, Items: s.importItems()} }},
	{"restore", func(s *stage) command.Op {
		s.store(s.json)
		return command.ImportEntities{Rules: items, Items: s.importItems(), Restore: true, Replace: true}
	}},
	{"upsert-rows", func(s *stage) command.Op {
		s.store(s.json)
		op := command.UpsertRows{Rules: items, Key: []string{command.KeyID}}
		for _, item := range s.importItems() {
			op.Rows = append(op.Rows, command.UpsertRow{Create: item.NewEntity, Patch: []byte(`{"nested.a":1,"nested.b.c":2}`)})
		}
		return op
	}},
	{"import-edges", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		return command.ImportEdges{Edges: generate(s.count, func(i int) command.ImportEdge {
			return command.ImportEdge{Source: itemRef(ids[0]), Verb: "v" + base36(i), Target: itemRef(ids[i%len(ids)])}
		})}
	}},
	{"disconnect", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		op := command.Disconnect{Source: stageUserRef, Verb: "likes"}
		for _, id := range ids {
			s.complete(command.Connect{Source: op.Source, Verb: op.Verb, Target: itemRef(id)})
			op.Targets = append(op.Targets, itemRef(id))
		}
		return op
	}},
	{"post", func(s *stage) command.Op { return s.post() }},
	{"unlist", func(s *stage) command.Op {
		posted := s.apply(s.command(s.post()))[0].Entities
		return command.Unlist{Owner: stageUserRef, List: keys.Feed, IDs: generate(len(posted), func(i int) entity.ID { return posted[i].ID })}
	}},
	{"permissions", func(s *stage) command.Op {
		list := generate(2*s.count, func(i int) string { return fmt.Sprintf("get:/%0*d", min(len(s.json), 1000), i) })
		s.setUp(command.SetPermissions{Collection: users, Owner: stageUser, Add: list[s.count:]})
		return command.SetPermissions{Collection: users, Owner: stageUser, Add: list}
	}},
	{"records", func(s *stage) command.Op {
		return command.ChangeRecords{Changes: generate(min(s.count, entity.MaxOwnedRecords), func(i int) command.RecordChange {
			return command.RecordChange{Name: base36(i), Record: &entity.NamedRecord{Owner: stageUser, Revision: idOf(9), Value: s.excerpt(entity.MaxRecordSize)}}
		})}
	}},
	{"revoke-sessions", func(s *stage) command.Op {
		token := entity.Token{Kind: entity.PrincipalAppUser, Principal: stageUser, Purpose: entity.TokenAccess, Created: 5, Expires: 5000}
		for i := range s.count + 1 {
			s.setUp(command.PutToken{Hash: [32]byte{1, byte(i), byte(i >> 8)}, Token: token})
		}
		return command.RevokeSessions{Account: stageUser, Others: true, Keep: [32]byte{1}}
	}},
	// The recovery rewrites the profile, and revokes the sessions.
	{"recover-account", func(s *stage) command.Op {
		s.complete(command.UpdateEntity{Rules: typeOf(users), Target: command.Target{ID: stageUser}, Patch: s.json})
		s.setUp(addressOfUser(stageUser, "ann@example.org"), command.RevokeSessions{Account: stageUser, Others: true})
		token := entity.Token{Kind: entity.PrincipalAppUser, Principal: stageUser, Purpose: entity.TokenAccess, Created: 5, Expires: 5000}
		for i := range s.count {
			s.setUp(command.PutToken{Hash: [32]byte{1, byte(i), byte(i >> 8)}, Token: token})
		}
		return recoveryOfUser(stageUser, "ann@example.org")
	}},
}

func addressOfUser(user entity.ID, address string) command.Op {
	return command.SetCredential{Collection: users, Owner: user, Credential: command.Credential{Kind: entity.CredentialUnverifiedEmail, Value: []byte(address)}}
}

func recoveryOfUser(user entity.ID, address string) command.Op {
	event := account.Event{Kind: account.Recover, Evidence: account.Mailbox | account.Administrator, Address: address}
	return command.ChangeAccount{Rules: command.Rules{Collection: users}, ID: user, Event: event}
}

// TestReferringCollectionsAreCharged verifies that an update pays for the settings of the
// collections that refer to its collection, whether or not they are cached.
func TestReferringCollectionsAreCharged(t *testing.T) {
	charged := func(op string) work.Units {
		f, cmd := parseWorkload(op + " referrers members short-names zeros 10B x1").prepare(t)
		return f.apply(cmd)[0].Work
	}
	if warm, cold := charged("patch"), charged("cold-update"); warm != cold || cold <= work.Millisecond {
		t.Errorf("charged %d units with a warm cache and %d with a cold one", warm, cold)
	}
}
