package raftfsm

import (
	"bytes"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// buildModel writes to a collection while a deployment migrates it, and adds a unique key and a
// reference. Every state satisfies both, so any violation is a defect.
type buildModel struct {
	*fixture
	rng   *rand.Rand
	items map[int]buildItem // by entity number
	// colors holds the color of each room, by entity number. An item must have its room's color.
	colors map[int]int
}

type buildItem struct{ code, room int }

const (
	buildItems, buildCodes = 12, 16
	firstRoom, buildRooms  = 100, 4
)

func (m *buildModel) applyAs(by command.Caller, op command.Op) {
	m.t.Helper()
	m.protocol = oneOf[uint32](m.rng, 13, 14, 14)
	if out := m.apply(command.Command{App: entity.FirstApp, By: by, Time: 1<<40 + int64(m.index), Op: op})[0]; out.Fault != nil {
		m.t.Fatalf("%T: %v", op, out.Fault)
	}
}

func (m *buildModel) upsert(by command.Caller, rules command.Rules, n int, json string) {
	m.t.Helper()
	item := exampleEntity(n, json)
	m.applyAs(by, command.UpdateEntity{Rules: rules, Target: command.Target{ID: item.ID}, Patch: item.JSON, Create: &item})
}

func (m *buildModel) hasItem(match func(buildItem) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(m.items)), match)
}

// write applies a random write, unless it would violate the new settings.
func (m *buildModel) write() {
	user := command.Caller{SubjectToRules: true, User: stageUser}
	n, next := 1+m.rng.IntN(buildItems), buildItem{code: m.rng.IntN(buildCodes), room: firstRoom + m.rng.IntN(buildRooms)}
	_, exists := m.items[n]
	color, hasRoom := m.colors[next.room]
	switch kind := m.rng.IntN(10); {
	case kind < 2 && exists:
		delete(m.items, n)
		m.applyAs(user, command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(n)}})
	case kind == 2 && exists:
		m.applyAs(user, command.Connect{Source: itemRef(idOf(n)), Verb: "likes", Target: itemRef(idOf(n))})
	case kind < 5 && !m.hasItem(func(i buildItem) bool { return i.room == next.room }):
		m.colors[next.room] = m.rng.IntN(100)
		m.upsert(command.Unrestricted(), typeOf("rooms"), next.room, fmt.Sprintf(`{"color":%d}`, m.colors[next.room]))
	case hasRoom && !m.hasItem(func(i buildItem) bool { return i.code == next.code }):
		m.items[n] = next
		padding := strings.Repeat("x", m.rng.IntN(50))
		m.upsert(user, items, n, fmt.Sprintf(`{"name":"n%d","code":%[1]d,"room":"%s","color":%d,"padding":"x%s"}`, next.code, idOf(next.room), color, padding))
	}
}

// migrate applies a step of the build, whose migration adds a property to the items with an even
// code.
func (m *buildModel) migrate(op command.BuildStep) {
	for i, item := range op.Items {
		e := m.entityAt(op.Collection, item.Seq)
		if code, _ := jsontext.Find(e.JSON, "code"); len(code.Value) > 0 && code.Value[len(code.Value)-1]%2 == 0 {
			op.Items[i].JSON = model.With(e.JSON, "migrated", []byte("true"))
		}
	}
	if m.rng.IntN(3) == 0 { // The step may be outdated when it is applied.
		m.write()
	}
	m.applyAs(command.Unrestricted(), op)
}

// TestBuildSpansTheUpgrade interleaves commands of protocols 13 and 14 during a build. A write of
// 13 removes its entity from the copy, and one of 14 leaves a stale version there.
func TestBuildSpansTheUpgrade(t *testing.T) {
	for seed := range uint64(*manyLogs) * 2 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := &buildModel{fixture: newFixture(t, testPartition, 0), rng: rand.New(rand.NewPCG(seed, 7)), items: map[int]buildItem{}, colors: map[int]int{}}
			m.must(command.SetQuota{Bytes: new(int64(1 << 30)), UserBytes: new(int64(1 << 20))})
			m.must(command.CreateEntities{Rules: typeOf(users), Items: []command.NewEntity{{ID: stageUser, JSON: []byte("{}")}}})
			for len(m.items) < buildItems/2 {
				m.write()
			}
			settings := configureModel("items", entity.Model{
				Keys:       [][]string{{"code"}},
				References: []entity.Reference{{Property: "room", Collection: "rooms", OnDelete: entity.Restrict, Match: []string{"color"}}},
			})
			m.must(command.SubmitDeployment{Ops: []command.Op{settings}, Migrated: []string{"items"}})
			c := m.peek("items").ID
			for range 40 {
				m.write()
				m.write()
				m.migrate(oneOf(m.rng, m.scanStep(c, 3), m.catchUpStep(c)))
			}
			for attempt := 0; m.build().ID != 0 && !m.build().Activated && attempt < 100; attempt++ {
				m.migrate(m.scanStep(c, math.MaxInt))
				m.migrate(m.catchUpStep(c))
				m.applyAs(command.Unrestricted(), command.ActivateDeployment{Deployment: 1})
			}
			if !m.build().Activated {
				t.Fatalf("the deployment was not activated: %+v", m.build())
			}
			m.must(command.EndDeployment{Deployment: 1, Activated: true})
			m.mustVerify()
			m.checkItems(c)
		})
	}
}

func (m *buildModel) checkItems(c entity.CollectionID) {
	stored := 0
	for seq := range m.peek("items").Next {
		e := m.entityAt(c, seq)
		if e.ID.IsZero() {
			continue
		}
		stored++
		want := m.items[int(e.ID[len(e.ID)-1])]
		hasCode := bytes.Contains(e.JSON, fmt.Appendf(nil, `"code":%d,`, want.code))
		if isMigrated := bytes.Contains(e.JSON, []byte("migrated")); !hasCode || isMigrated != (want.code%2 == 0) {
			m.t.Errorf("entity %s is %s, want %+v", e.ID, e.JSON, want)
		}
	}
	if stored != len(m.items) {
		m.t.Errorf("the collection has %d entities, want %d", stored, len(m.items))
	}
}

// TestWriteDuringBuildDoesNotDependOnTheCopy uses a copy that has 10,000 index entries for each
// item.
func TestWriteDuringBuildDoesNotDependOnTheCopy(t *testing.T) {
	f := newBuildingFixture(t)
	keysBefore := f.machine.tx.Batch.Writes()
	if out := f.apply(deleteItems(1, 1, costlyItems))[0]; out.Fault != nil {
		t.Fatal(out.Fault)
	}
	if keys := f.machine.tx.Batch.Writes() - keysBefore; keys > 100*costlyItems {
		t.Errorf("deleting %d entities wrote %d keys", costlyItems, keys)
	}
	for steps := 0; !f.build().Activated; steps++ {
		out := f.must(command.ActivateDeployment{Deployment: 1})
		if out.Work > command.DefaultBudget || steps > costlyItems {
			t.Fatalf("step %d of the activation used %d units", steps, out.Work)
		}
	}
	f.mustVerify()
}

func TestActivationPausesWritesWhileItRemovesStaleEntities(t *testing.T) {
	f := newBuildingFixture(t)
	f.apply(deleteItems(1, 1, costlyItems))
	f.apply(command.Command{App: entity.FirstApp, Time: 1 << 40, Op: command.ActivateDeployment{Deployment: 1, Pause: true}})
	if b := f.build(); b.Activated || b.PausedAt == 0 {
		t.Errorf("got Activated %t and PausedAt %d, want only a pause", b.Activated, b.PausedAt)
	}
}

func TestDeletionsCannotPreventActivation(t *testing.T) {
	const n = 10
	f := newFixture(t, testPartition, 0)
	for i := range n {
		f.createItem(1+i, fmt.Sprintf(`{"code":%d}`, i))
	}
	f.must(command.SubmitDeployment{Ops: []command.Op{configureModel("items", entity.Model{Keys: [][]string{{"code"}}})}})
	f.must(f.scanStep(f.peek("items").ID, math.MaxInt))
	for i := range n {
		deletion := command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1 + i)}}
		f.apply(command.Command{App: entity.FirstApp, Time: 1 << 40, Op: deletion})
		f.apply(command.Command{App: entity.FirstApp, Time: 1 << 40, Op: command.ActivateDeployment{Deployment: 1, Pause: true}})
	}
	if !f.build().Activated {
		t.Error("the deployment was not activated")
	}
}

func TestDryRunFindsMissingTargetAfterCostlyStaleEntity(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.must(creationIn("tags", 100, "{}"))
	f.createItem(1, fmt.Sprintf(`{"tag":"%s"}`, idOf(100)))
	list := strings.Join(generate(10, func(i int) string { return fmt.Sprintf(`"%060d"`, i) }), ",")
	f.createItem(2, fmt.Sprintf(`{"a":[%s],"b":[%[1]s],"c":[%[1]s],"d":1}`, list))
	change := configureModel("items", entity.Model{References: []entity.Reference{{Property: "tag", Collection: "tags", OnDelete: entity.Restrict}}})
	change.Collections[0].Settings.Composites = compositeSettings().Composites
	f.must(command.SubmitDeployment{Ops: []command.Op{change}, DryRun: true})
	for !f.build().Copies[0].IsScanned() {
		f.must(f.scanStep(f.peek("items").ID, math.MaxInt))
	}
	f.must(command.DeleteEntity{Collection: "tags", Target: command.Target{ID: idOf(100)}})
	f.must(patchOf(idOf(2), smallPatch))
	f.must(command.ActivateDeployment{Deployment: 1})
	v := f.state.View(testPartition)
	defer v.Close()
	if d, _, err := tables.Deployments.In(entity.FirstApp).Get(v, 1); err != nil || d.State != entity.DeploymentFailed {
		t.Errorf("got the state %v and the error %v, want a failed deployment", d.State, err)
	}
}

func TestWritesCannotPreventTheEndOfABuild(t *testing.T) {
	for name, test := range map[string]struct {
		dryRun     bool
		secondCode int
	}{
		"dry run":   {dryRun: true, secondCode: 2},
		"violation": {secondCode: 1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, testPartition, 0)
			f.createItem(1, `{"code":1}`)
			f.createItem(2, fmt.Sprintf(`{"code":%d}`, test.secondCode))
			f.createItem(3, `{"code":3}`)
			key := configureModel("items", entity.Model{Keys: [][]string{{"code"}}})
			f.must(command.SubmitDeployment{Ops: []command.Op{key}, DryRun: test.dryRun})
			f.must(f.scanStep(f.peek("items").ID, math.MaxInt))
			f.must(patchOf(idOf(3), smallPatch))
			f.must(command.ActivateDeployment{Deployment: 1})
			if b := f.build(); b.ID != 0 {
				t.Errorf("the deployment is still pending: %+v", b)
			}
			f.mustVerify()
		})
	}
}

const crowdedRoom, crowdedItems = 1000, write.MaxSkippedStale + 1

var recolorCrowdedRoom = command.UpdateEntity{Rules: typeOf("rooms"), Target: command.Target{ID: idOf(crowdedRoom)}, Patch: []byte(`{"color":2}`)}

// newCrowdedFixture has copied the items of a room for a reference that matches the room's color.
func newCrowdedFixture(t *testing.T) *fixture {
	const room, n = crowdedRoom, crowdedItems
	f := newFixture(t, testPartition, 0)
	f.must(creationIn("rooms", room, `{"color":1}`))
	for i := range n {
		f.createItem(1+i, fmt.Sprintf(`{"room":"%s","color":1}`, idOf(room)))
	}
	reference := entity.Reference{Property: "room", Collection: "rooms", OnDelete: entity.Restrict, Match: []string{"color"}}
	f.must(command.SubmitDeployment{Ops: []command.Op{configureModel("items", entity.Model{References: []entity.Reference{reference}})}})
	f.must(f.scanStep(f.peek("items").ID, math.MaxInt))
	return f
}

func TestBatchDoesNotWaitForItsOwnStaleDependents(t *testing.T) {
	ops := generate(crowdedItems, func(i int) command.Op {
		return command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1 + i)}}
	})
	newCrowdedFixture(t).must(command.Batch{Ops: append(ops, recolorCrowdedRoom)})
}

func TestUpdateWaitsForTheRemovalOfManyStaleDependents(t *testing.T) {
	f := newCrowdedFixture(t)
	f.must(command.DeleteEntities{Collection: "items", IDs: generate(crowdedItems, func(i int) entity.ID { return idOf(1 + i) })})
	update := recolorCrowdedRoom
	item := command.ImportItem{NewEntity: exampleEntity(crowdedRoom, string(update.Patch))}
	for _, op := range []command.Op{update, command.ImportEntities{Rules: update.Rules, Replace: true, Items: []command.ImportItem{item}}} {
		if out := f.apply(command.Command{App: entity.FirstApp, Op: op})[0]; !out.IsPaused() {
			t.Fatalf("%T: got the errors %v and %v, want a pause", op, out.Fault, out.Errors)
		}
	}
	f.must(command.ActivateDeployment{Deployment: 1})
	f.must(update)
	if b := f.build(); b.Violations > 0 {
		t.Errorf("got the violations %v, want none", b.Examples)
	}
}

// TestRejectedCommandDoesNotReloadTheBuild covers a read that is not metered, and whose cost grows
// with the number of copies.
func TestRejectedCommandDoesNotReloadTheBuild(t *testing.T) {
	f := newBuildingFixture(t)
	missing := command.Command{App: entity.FirstApp, Op: command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1 << 20)}}}
	cachedAfterRejection := func() *entity.Build {
		if out := f.apply(missing)[0]; out.Fault == nil {
			t.Fatal("the deletion of a missing entity succeeded")
		}
		return valueOrPanic(f.machine.tx.Build(entity.FirstApp))
	}
	first := cachedAfterRejection()
	if cachedAfterRejection() != first {
		t.Error("the build was decoded again")
	}
}

func TestStaleEntitiesDoNotUseTheBudgetOfAnActivation(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.createItem(1, `{"a":[1,2,3,4,5],"b":[1,2,3,4,5],"c":[1,2,3,4,5],"d":[1,2,3,4,5]}`)
	settings := compositeSettings()
	settings.Collection, settings.Task = "items", idOf(900)
	change := command.Configure{Collections: []command.CollectionChange{{Settings: settings}}}
	for i := range 100 { // These use most of the budget.
		change.Collections = append(change.Collections, configureModel(fmt.Sprintf("c%ds", i), largeModel()).Collections...)
	}
	f.must(command.SubmitDeployment{Ops: []command.Op{change}, Migrated: []string{"items"}})
	f.must(f.scanStep(f.peek("items").ID, math.MaxInt))
	f.must(command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(1)}})
	f.must(command.ActivateDeployment{Deployment: 1})
	f.must(command.ActivateDeployment{Deployment: 1})
	if !f.build().Activated {
		t.Error("the deployment was not activated")
	}
}

func TestActivationReusesTheNameOfAStaleEntity(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	property := strings.Repeat("p", 70) // Short names are never freed.
	f.must(creationIn("groups", 1, `{"path":"g"}`))
	f.must(creationIn("roles", 2, `{"name":"r","`+property+`":1}`))
	change := configureModel("groups", entity.Model{Keys: [][]string{{"a"}}})
	change.Before = []command.Op{creationIn("groups", 4, `{"path":"h"}`), creationIn("roles", 3, `{"name":"s","`+property+`":1}`)}
	f.must(command.SubmitDeployment{Ops: []command.Op{change}, Migrated: []string{"roles"}})
	f.must(f.scanStep(f.peek("roles").ID, math.MaxInt))
	f.must(f.scanStep(f.peek("groups").ID, math.MaxInt))
	f.must(command.DeleteEntity{Collection: "roles", Target: command.Target{ID: idOf(2)}})
	f.must(command.ActivateDeployment{Deployment: 1})
	f.must(command.ActivateDeployment{Deployment: 1})
	f.must(command.EndDeployment{Deployment: 1, Activated: true})
	f.mustVerify()
}

func TestOutdatedSelfReferenceIsNoViolation(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.createItem(1, fmt.Sprintf(`{"parent":"%s","color":1}`, idOf(1)))
	reference := entity.Reference{Property: "parent", Collection: "items", OnDelete: entity.Restrict, Match: []string{"color"}}
	f.must(command.SubmitDeployment{Ops: []command.Op{configureModel("items", entity.Model{References: []entity.Reference{reference}})}})
	f.must(f.scanStep(f.peek("items").ID, math.MaxInt))
	f.must(patchOf(idOf(1), []byte(`{"color":2,"parent":null}`)))
	if b := f.build(); b.Violations > 0 {
		t.Errorf("got the violations %v, want none", b.Examples)
	}
}

// TestCascadeClearsAllDeletedTargetsInOneWrite covers a list whose targets are deleted together.
func TestCascadeClearsAllDeletedTargetsInOneWrite(t *testing.T) {
	const tags, deleted = 20, 15
	f := newFixture(t, testPartition, 0)
	f.must(configureModel("items", entity.Model{References: []entity.Reference{{Property: "tags", Collection: "tags", OnDelete: entity.Clear, List: true}}}))
	ids := generate(tags, func(i int) entity.ID { return idOf(100 + i) })
	f.must(command.CreateEntities{Rules: typeOf("tags"), Items: generate(tags, func(i int) command.NewEntity { return exampleEntity(100+i, "{}") })})
	listOf := func(ids []entity.ID) string {
		return `{"tags":[` + strings.Join(generate(len(ids), func(i int) string { return strconv.Quote(ids[i].String()) }), ",") + `]}`
	}
	f.createItem(1, listOf(ids))
	f.must(command.DeleteEntities{Collection: "tags", IDs: ids[:deleted]})
	target := f.peek("tags")
	f.must(command.Cascade{Parts: generate(deleted, func(i int) command.CascadePart {
		return command.CascadePart{Collection: target.ID, Deleted: ids[i], Referrer: target.Settings.Referrers[0], Seqs: []entity.Seq{1}}
	})})
	if e := f.entityAt(f.peek("items").ID, 1); e.Rev != 2 || string(e.JSON) != listOf(ids[deleted:]) {
		t.Errorf("got revision %d with %s, want one write that leaves %d targets", e.Rev, e.JSON, tags-deleted)
	}
	f.mustVerify()
}

// TestCascadeClearsTheLongestList covers a list in which a lookup of every target would exceed the
// work limit.
func TestCascadeClearsTheLongestList(t *testing.T) {
	const tags = 120_000
	f := newFixture(t, testPartition, 0)
	f.must(configureModel("items", entity.Model{References: []entity.Reference{{Property: "tags", Collection: "tags", OnDelete: entity.Clear, List: true}}}))
	f.must(creationIn("tags", 100, "{}"))
	list := strings.Join(generate(tags, func(i int) string { return strconv.Quote(idOf(100 + i).String()) }), ",")
	item := command.ImportItem{NewEntity: exampleEntity(1, `{"tags":[`+list+`]}`)}
	f.must(command.ImportEntities{Rules: items, Restore: true, Items: []command.ImportItem{item}})
	f.must(command.DeleteEntity{Collection: "tags", Target: command.Target{ID: idOf(100)}})
	target := f.peek("tags")
	part := command.CascadePart{Collection: target.ID, Deleted: idOf(100), Referrer: target.Settings.Referrers[0], Seqs: []entity.Seq{1}}
	f.must(command.Cascade{Parts: []command.CascadePart{part}})
	if e := f.entityAt(f.peek("items").ID, 1); e.Rev != 2 {
		t.Errorf("got revision %d, want 2", e.Rev)
	}
}

// costlyItems is the number of items whose removal from a copy exceeds the budget of one command.
const costlyItems = 20

// newBuildingFixture returns a fixture with a pending build, whose copy has 10,000 index entries
// for each of the items 1 to costlyItems.
func newBuildingFixture(t *testing.T) *fixture {
	f := newFixture(t, testPartition, 0)
	for id := 1; id <= costlyItems; id++ {
		f.createItem(id, `{"a":[1,2,3,4,5],"b":[1,2,3,4,5],"c":[1,2,3,4,5],"d":[1,2,3,4,5]}`)
	}
	settings := compositeSettings()
	settings.Collection = "items"
	settings.Task = idOf(900)
	configure := command.Configure{Collections: []command.CollectionChange{{Settings: settings}}}
	f.must(command.SubmitDeployment{Ops: []command.Op{configure}, Migrated: []string{"items"}})
	collection := f.peek("items").ID
	for seq := entity.Seq(1); seq <= costlyItems; seq++ {
		f.must(command.BuildStep{Deployment: 1, Collection: collection, Scans: true, After: seq - 1, Items: []command.BuildItem{{Seq: seq, Rev: seq}}})
	}
	return f
}

// deleteItems returns a request that applies the given operations, and then deletes a range of
// items.
func deleteItems(request, first, last int, before ...command.Op) command.Command {
	batch := command.Batch{Ops: before}
	for id := first; id <= last; id++ {
		batch.Ops = append(batch.Ops, command.DeleteEntity{Collection: "items", Target: command.Target{ID: idOf(id)}})
	}
	return command.Command{Request: requestOf(request), Time: 5000, App: entity.FirstApp, Op: batch}
}
