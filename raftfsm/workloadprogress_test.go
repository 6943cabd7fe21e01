package raftfsm

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file extends the workloads of workload_test.go with work in progress, and with the writers
// that such work needs.

// A pendingWork prepares the stage before a workload stores its entities. It returns the function
// that starts the work afterward. That function gets the settings which the work introduces.
type pendingWork func(s *stage) (start func(settings func(*stage)))

var workloadProgress = []option[pendingWork]{
	{"idle", func(*stage) func(func(*stage)) { return func(func(*stage)) {} }},
	{"build", func(s *stage) func(func(*stage)) { return s.startBuild }},
	{"cascade", func(s *stage) func(func(*stage)) {
		s.referToParent(entity.Cascade)
		return func(func(*stage)) {
			s.tryAsAdmin(command.DeleteEntity{Collection: "parents", Target: command.Target{ID: stageParent}})
		}
	}},
	{"reindex", func(s *stage) func(func(*stage)) {
		return func(settings func(*stage)) { s.tryAsAdmin(s.changeOf(settings)) }
	}},
	{"move", func(s *stage) func(func(*stage)) {
		return func(func(*stage)) {
			s.mustApply(entity.NoApp, command.SetResidence{App: entity.FirstApp, State: entity.ResidenceFenced, Attempt: 1})
		}
	}},
	{"restore", func(s *stage) func(func(*stage)) {
		return func(settings func(*stage)) {
			change := s.changeOf(settings)
			change.Restore = true
			for i := range change.Collections {
				change.Collections[i].Settings.By = entity.RestoreLockPrefix + "1"
			}
			s.tryAsAdmin(change)
		}
	}},
}

// tryAsAdmin applies an operation that may be rejected, because not all settings can be combined.
func (s *stage) tryAsAdmin(op command.Op) command.Outcome {
	admin := *s
	admin.admin = true
	return admin.complete(op)
}

// changeOf returns the change that introduces the given settings.
func (s *stage) changeOf(settings func(*stage)) (all command.Configure) {
	recording := *s
	recording.json = slices.Clone(s.json)
	recording.configure = func(c command.Configure) { all.Collections = append(all.Collections, c.Collections...) }
	settings(&recording)
	for i := range all.Collections {
		all.Collections[i].Settings.Task = idOf(1<<44 + i)
	}
	return all
}

// submitBuild submits a deployment of the given settings that needs copies.
func (s *stage) submitBuild(settings func(*stage)) {
	s.tryAsAdmin(command.SubmitDeployment{Ops: []command.Op{s.changeOf(settings)}, Migrated: []string{"items", users, groups, activities}})
}

// startBuild submits a deployment, and lets it copy all entities.
func (s *stage) startBuild(settings func(*stage)) {
	s.submitBuild(settings)
	for _, cp := range s.build().Copies {
		s.tryAsAdmin(s.scanStep(cp.ID, math.MaxInt))
	}
}

// build returns the pending deployment of the first application.
func (f *fixture) build() entity.Build {
	v := f.state.View(testPartition)
	defer v.Close()
	build, _, err := tables.Build.In(entity.FirstApp).Get(v)
	if err != nil {
		f.t.Fatal(err)
	}
	return build
}

// entityAt returns a stored entity of the first application, or zero.
func (f *fixture) entityAt(c entity.CollectionID, seq entity.Seq) entity.Entity {
	v := f.state.View(testPartition)
	defer v.Close()
	raw, found, err := v.Get(nil, keys.AppendEntity(nil, testPartition, entity.FirstApp, valueOrPanic(v.StorageOf(entity.FirstApp, c)), seq))
	if err != nil {
		f.t.Fatal(err)
	}
	if !found {
		return entity.Entity{}
	}
	return valueOrPanic(entity.DecodeRecord(raw))
}

// scanStep returns the step that copies at most n more entities of a collection.
func (f *fixture) scanStep(c entity.CollectionID, n int) command.BuildStep {
	build := f.build()
	cp := build.Copy(c)
	if cp == nil {
		return command.BuildStep{}
	}
	op := command.BuildStep{Deployment: build.ID, Collection: c, Scans: true, After: cp.Cursor}
	for seq := cp.Cursor + 1; seq <= cp.Last && len(op.Items) < n; seq++ {
		op.Items = append(op.Items, command.BuildItem{Seq: seq, Rev: f.entityAt(c, seq).Rev})
	}
	return op
}

// catchUpStep returns the step that copies the marked entities of a collection.
func (f *fixture) catchUpStep(c entity.CollectionID) command.BuildStep {
	v := f.state.View(testPartition)
	defer v.Close()
	op := command.BuildStep{Deployment: f.build().ID, Collection: c}
	for _, seq := range valueOrPanic(tables.Keys(v, tables.Marks.In(entity.FirstApp).Of(c))) {
		op.Items = append(op.Items, command.BuildItem{Seq: seq, Rev: f.entityAt(c, seq).Rev})
	}
	return op
}

// keepSettings is a change of settings that keeps those of the workload.
func keepSettings(s *stage) { s.setUp(command.PutSettings{Collection: "items"}) }

// withFirst stores entities, and returns an operation on the first one.
func withFirst(op func(s *stage, id entity.ID) command.Op) func(*stage) command.Op {
	return func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		return op(s, ids[0])
	}
}

// writerOps continues featureOps.
var writerOps = []option[func(*stage) command.Op]{
	{"batch-delete", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		return command.Batch{Ops: generate(len(ids), func(i int) command.Op {
			return command.DeleteEntity{Collection: "items", Target: command.Target{ID: ids[i]}}
		})}
	}},
	{"revise", withFirst(func(s *stage, id entity.ID) command.Op {
		return command.ReviseEntity{Rules: items, ID: id, Rev: 1, Patch: smallPatch}
	})},
	{"follow-ups", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		return command.Together{First: patchOf(ids[0], smallPatch), Then: generate(len(ids), func(i int) command.Op {
			return command.Connect{Source: itemRef(ids[0]), Verb: "likes", Target: itemRef(ids[i])}
		})}
	}},
	{"detach", withFirst(func(s *stage, id entity.ID) command.Op {
		s.tryAsAdmin(command.AttachBlob{Blob: stageBlob, Whole: true, Data: []byte("x"), Change: patchOf(id, smallPatch)})
		return command.DetachBlob{Blob: stageBlob, Change: patchOf(id, []byte(`{"p":2}`))}
	})},
	{"import-file", withFirst(func(s *stage, id entity.ID) command.Op {
		return command.ImportData{Owner: itemRef(id), Blob: stageBlob, Size: 1, Chunk: entity.MaxBlobChunk, Bytes: []byte("x")}
	})},
	{"import-rows", func(s *stage) command.Op {
		s.store(s.json)
		op := command.ImportEntities{Rules: items, Items: s.importItems(), Replace: true, Hooked: true}
		for i := range op.Items {
			op.Items[i].Modified = 7
		}
		return op
	}},
	{"restore-names", withFirst(func(s *stage, id entity.ID) command.Op {
		s.tryAsAdmin(patchOf(id, []byte(`{"name":"taken"}`)))
		item := command.ImportItem{NewEntity: command.NewEntity{ID: idOf(1 << 45), JSON: []byte(`{"name":"taken"}`)}}
		return command.ImportEntities{Rules: items, Items: []command.ImportItem{item}, Restore: true, Replace: true}
	})},
	{"seed-roles", func(s *stage) command.Op {
		return command.SeedRoles{Rules: roleRules, Roles: []command.NewRole{{Entity: command.NewEntity{ID: idOf(1), JSON: s.json}}}}
	}},
	{"drop-edges", func(s *stage) command.Op {
		// The deletion has too little budget to remove the user's profile from the activities.
		op := s.post()
		actor := fmt.Appendf(nil, `{"actor":{"uuid":"%s","name":"a"},`, stageUser)
		for i := range op.Create.Items {
			op.Create.Items[i].JSON = slices.Concat(actor, s.json[1:])
		}
		s.apply(s.command(op))
		end := entity.End{Collection: s.peek(users).ID, Seq: 1}
		s.apply(command.Command{App: entity.FirstApp, Budget: command.MinBudget, Op: command.DeleteEntity{Collection: users, Target: stageUserRef.Target}})
		return command.DropEdges{Ends: []entity.End{end}, Limit: maxDropped}
	}},
	{"submit", func(s *stage) command.Op {
		s.store(s.json)
		change := s.changeOf(keepSettings)
		change.Before = []command.Op{command.CreateEntities{Rules: typeOf(groups), Items: []command.NewEntity{{ID: stageTeam, JSON: []byte("{}")}}}}
		return command.SubmitDeployment{Ops: []command.Op{change}, Migrated: []string{"items"}}
	}},
	{"build-scan", func(s *stage) command.Op {
		s.store(s.json)
		s.submitBuild(keepSettings)
		return s.scanStep(s.peek("items").ID, math.MaxInt)
	}},
	{"build-catch-up", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		s.startBuild(keepSettings)
		s.tryAsAdmin(command.UpdateEntities{Rules: items, IDs: ids, Patch: smallPatch})
		return s.catchUpStep(s.peek("items").ID)
	}},
	{"activate", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		s.startBuild(keepSettings)
		s.tryAsAdmin(command.DeleteEntities{Collection: "items", IDs: ids[1:]})
		return command.ActivateDeployment{Deployment: s.build().ID}
	}},
	{"switch", func(s *stage) command.Op {
		s.store(s.json)
		s.startBuild(keepSettings)
		return command.ActivateDeployment{Deployment: s.build().ID}
	}},
}

// costlyData lists settings together with the entities that are most expensive under them.
var costlyData = [][2]string{
	{"composites", "cube short-names integers 10B x1"},
	{"search", "string short-names han 5kB x8"},
	{"keys", "members escaped-names zeros 5kB x8"},
	{"referrers", "members short-names zeros 10B x8"},
	{"trigger", "members short-names blobs 250kB x8"},
}

// crossedWorkloads returns every operation during every kind of work, with each of the costly data.
// The settings are either introduced by that work, or are already active.
func crossedWorkloads() (list []workload) {
	for _, op := range workloadOps {
		for _, progress := range workloadProgress {
			for _, data := range costlyData {
				active, next := "default", data[0]
				if !slices.Contains([]string{"build", "reindex", "restore"}, progress.name) {
					active, next = next, active
				}
				list = append(list, parseWorkload(strings.Join([]string{op.name, active, data[1], progress.name, next}, " ")))
			}
		}
	}
	return list
}

// TestWritersAreBoundedDuringOtherWork checks the work, the allocations and the written keys of
// every writer during every kind of work, and that the result is consistent. The default suite
// checks each pair with one of the costly data, and the full suite with all of them.
func TestWritersAreBoundedDuringOtherWork(t *testing.T) {
	covered := map[string]bool{}
	for i, w := range crossedWorkloads() {
		pair, data := i/len(costlyData), i%len(costlyData)
		op, progress := pair/len(workloadProgress), pair%len(workloadProgress)
		if !testscale.Full && data != (op+progress)%len(costlyData) {
			continue
		}
		scope := &cleanupScope{TB: t}
		f, cmd := w.prepare(scope)
		maps.Copy(covered, measureCommand(f, w, cmd).policies)
		if problems := verifyReport(t, f.state, testPartition).Problems; len(problems) > 0 {
			t.Errorf("%v: %v", w, problems)
		}
		scope.close()
	}
	maps.Copy(covered, measureRegistryWriters(t))
	for _, p := range write.Policies() {
		if !covered[p.Name] {
			t.Errorf("no workload writes with the policy %q; add one to writerOps", p.Name)
		}
	}
}

// measureRegistryWriters checks the writers of the registry, which has no other work in progress.
// It returns the names of their policies.
func measureRegistryWriters(t *testing.T) map[string]bool {
	f := newFixture(t, entity.System, 0)
	properties := "{" + objectOf(250_000, prefixed(""), prefixed("")) + `,"name":"acme"}`
	covered := map[string]bool{}
	for _, op := range []command.Op{
		command.CreateOrganization{Organization: exampleEntity(1, properties), Name: "acme", Owner: new(exampleEntity(2, `{"username":"ana"}`))},
		command.CreateOrganization{Organization: exampleEntity(4, `{"name":"small"}`), Name: "small", Owner: new(exampleEntity(5, `{"username":"bo"}`))},
		command.CreateApplication{Organization: idOf(4), Application: command.NewApplication{ID: idOf(3), Name: "shop", Partition: 3}},
		command.DeleteApplication{Organization: idOf(4), Application: idOf(3)},
	} {
		cmd := command.Command{App: entity.Management, Budget: command.DefaultBudget, Op: op}
		maps.Copy(covered, measureCommand(f, workload{}, cmd).policies)
	}
	return covered
}
