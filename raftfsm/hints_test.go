package raftfsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

// hintModel applies the same commands to replicas whose UUID hints are full, empty and wrong. The
// embedded model is the replica with full hints.
type hintModel struct {
	combinedModel

	empty, wrong *fixture
	accepted     map[string]int // number of successful commands, by type of operation
	overBudget   int
}

func newHintModel(t *testing.T, seed uint64) *hintModel {
	cfg, _ := storagetest.Config(storagetest.NewDisk())
	cfg.HintBytes = 0
	store := valueOrPanic(storage.Open(cfg))
	t.Cleanup(func() { store.Close() })
	m := &hintModel{empty: &fixture{t: t, state: store.State()}, wrong: newFixture(t, testPartition, 0), accepted: map[string]int{}}
	m.empty.enableUsage(testPartition)
	m.empty.machine = m.empty.open(testPartition, 0)
	m.fixture, m.rng = newFixture(t, testPartition, 0), rand.New(rand.NewPCG(seed, 88))
	return m
}

// setHints gives one replica a correct hint for every entity, and another a random hint for every
// UUID. It also checks that views with these hints agree with the UUID index.
func (m *hintModel) setHints() {
	full, wrong := m.state.View(testPartition), m.wrong.state.View(testPartition)
	defer full.Close()
	defer wrong.Close()
	var collections []entity.CollectionID
	var seqs []entity.Seq
	for _, name := range combinedCollections {
		c, _, _ := m.stored(name)
		collections, seqs = append(collections, c.ID), slices.Concat(seqs, m.seqs(name), []entity.Seq{entity.Seq(1 + m.rng.IntN(50))})
	}
	for n := range 2 * combinedIDs {
		id, c := idOf(1+n), oneOf(m.rng, collections...)
		end, exists, err := storage.LocateID(full, entity.FirstApp, id)
		if err != nil {
			m.t.Fatal(err)
		}
		guess := entity.End{Collection: c, Seq: oneOf(m.rng, seqs...)}
		wrong.AddHint(entity.FirstApp, id, guess)
		for _, v := range []*storage.View{full, wrong} {
			e, found, err := storage.ReadEntityByID(v, entity.FirstApp, c, id)
			if err != nil || found != (exists && end.Collection == c) || found && (e.ID != id || e.Seq != end.Seq) {
				m.t.Fatalf("entity %s in collection %d: got %+v, %v, %v; the index has %+v", id, c, e, found, err, end)
			}
		}
		wrong.AddHint(entity.FirstApp, id, guess) // The read has corrected the hint.
		if exists {
			full.AddHint(entity.FirstApp, id, end)
		}
	}
}

// applyToAll applies an operation to the three replicas, and compares their outcomes, which include
// the metered work.
func (m *hintModel) applyToAll(op command.Op, budget work.Units) command.Outcome {
	m.setHints()
	cmd := command.Command{Time: int64(1000 + m.index), App: entity.FirstApp, Op: op, Budget: budget}
	want := m.empty.applyEntry(cmd)[0]
	for name, f := range map[string]*fixture{"full": m.fixture, "wrong": m.wrong} {
		if d := cmp.Diff(want, f.applyEntry(cmd)[0]); d != "" {
			m.t.Fatalf("entry %d, %T (-empty +%s):\n%s", m.index, op, name, d)
		}
	}
	if want.Fault == nil {
		m.accepted[fmt.Sprintf("%T", op)]++
	} else if want.Fault.Code == fault.RequestTooLarge {
		m.overBudget++
	}
	return want
}

// reuseID returns an operation that uses the UUID of an item in the other collection.
func (m *hintModel) reuseID() command.Op {
	item := command.NewEntity{ID: m.id("items"), JSON: m.json()}
	rules := command.Rules{Collection: oneOf(m.rng, combinedCollections...), Unique: []string{"name"}}
	return oneOf[command.Op](m.rng,
		command.ImportEntities{Rules: rules, Replace: true, Restore: true, Items: []command.ImportItem{{NewEntity: item}}},
		command.DeleteEntity{Collection: rules.Collection, Target: command.Target{ID: item.ID}},
		command.Batch{Ops: []command.Op{
			command.DeleteEntity{Collection: "items", Target: command.Target{ID: item.ID}},
			command.CreateEntities{Rules: rules, Items: []command.NewEntity{item}},
			command.UpdateEntity{Rules: rules, Target: command.Target{ID: item.ID}, Patch: m.json()},
			m.batchedOp(),
		}})
}

// deploymentStep returns the next command of a deployment that copies the items to their other
// storage.
func (m *hintModel) deploymentStep() command.Op {
	v := m.state.View(testPartition)
	defer v.Close()
	build, pending, _ := tables.Build.In(entity.FirstApp).Get(v)
	switch {
	case !pending:
		return command.SubmitDeployment{Migrated: []string{"items"}}
	case build.Activated || build.Violations > 0 || len(build.Copies) == 0:
		return command.EndDeployment{Deployment: build.ID, Activated: build.Activated}
	}
	cp := &build.Copies[0]
	step := command.BuildStep{Deployment: build.ID, Collection: cp.ID, Scans: !cp.IsScanned(), After: cp.Cursor}
	marked := valueOrPanic(tables.Keys(v, tables.Marks.In(entity.FirstApp).Of(cp.ID)))
	if !step.Scans && len(marked) == 0 {
		return command.ActivateDeployment{Deployment: build.ID}
	}
	_, _, list := m.stored("items")
	for _, e := range list {
		if cp.IsAhead(e.Seq) == step.Scans {
			step.Items = append(step.Items, command.BuildItem{Seq: e.Seq, Rev: e.Rev, JSON: oneOf(m.rng, nil, e.JSON)})
		}
	}
	if step.Scans {
		step.Items = append(step.Items, command.BuildItem{Seq: cp.Last})
	}
	return step
}

// copyOfApplication returns the keys that a move of the application would copy.
func (m *hintModel) copyOfApplication() (copied []command.KeyChange) {
	v := m.view()
	for _, s := range storage.MovingSpans(testPartition, entity.FirstApp) {
		err := v.Each(s.Lower, s.Upper, func(key, value []byte) (err error) {
			if q, isTask := keys.DecodeQueued(key); isTask { // A move sends the task in its queue entry.
				value, _, err = v.Get(nil, tables.Tasks.Key(testPartition, q.ID))
			}
			copied = append(copied, command.KeyChange{Op: command.KeySet, Key: slices.Clone(key), Value: slices.Clone(value)})
			return err
		})
		if err != nil {
			m.t.Fatal(err)
		}
	}
	return copied
}

// run applies n random commands, some of which have so little budget that they stop partway.
func (m *hintModel) run(n int) {
	for range n {
		var budget work.Units
		if m.rng.IntN(3) == 0 {
			budget = command.MinBudget + work.Units(m.rng.Int64N(int64(100*work.Microsecond)))
		}
		switch k := m.rng.IntN(40); {
		case k == 0:
			m.applyToAll(command.Configure{Drop: []string{"things"}}, 0)
		case k < 8:
			m.applyToAll(m.reuseID(), budget)
		case k < 16:
			m.applyToAll(m.deploymentStep(), 0)
		default:
			m.applyToAll(m.randomOp(), budget)
		}
	}
	if want := m.empty.digest(); m.digest() != want || m.wrong.digest() != want {
		m.t.Fatalf("digests differ after entry %d", m.index)
	}
	m.mustVerify()
}

func TestHintsAffectNeitherOutcomesNorState(t *testing.T) {
	accepted, overBudget := map[string]int{}, 0
	for seed := range uint64(*manyLogs+7) / 8 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := newHintModel(t, seed)
			m.accepted = accepted
			m.applyToAll(deployOf(), 0)
			m.run(300)

			// The application leaves, and returns in an earlier state than its hints describe.
			earlier := m.copyOfApplication()
			m.run(50)
			for _, op := range []command.Op{
				residenceOp(entity.ResidenceFenced, 1), residenceOp(entity.ResidenceGone, 1),
				residenceOp(entity.ResidenceIncoming, 2), loadOp(2, earlier...), residenceOp(entity.ResidenceActive, 2),
			} {
				if out := m.applyToAll(op, 0); out.Fault != nil {
					t.Fatalf("%T: %v", op, out.Fault)
				}
			}
			m.run(150)

			m.applyToAll(command.PurgeApplication{}, 0)
			m.run(10)
			overBudget += m.overBudget
		})
	}
	required := []string{
		"command.Batch", "command.ImportEntities", "command.FinishDrop", "command.PurgeApplication",
		"command.BuildStep", "command.ActivateDeployment",
	}
	if overBudget == 0 || slices.ContainsFunc(required, func(op string) bool { return accepted[op] == 0 }) {
		t.Errorf("%d commands exceeded their budget and %v succeeded; want some over budget and each of %v", overBudget, accepted, required)
	}
}

func TestQueriesAndUpdatesCorrectHints(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.mustApply(entity.FirstApp, newItem(1, `{"a":1}`))
	c := f.peek("items").ID
	for name, use := range map[string]func(){
		"query": func() {
			(&combinedModel{functionsFixture{fixture: f}, nil, query.New(query.DefaultConfig())}).result(f, entity.FirstApp, "a = 1")
		},
		"update": func() { f.mustApply(entity.FirstApp, patchOf(idOf(1), []byte(`{"b":1}`))) },
	} {
		f.view().AddHint(entity.FirstApp, idOf(1), entity.End{Collection: c, Seq: 99})
		use()
		if seq, ok := f.state.NewBatch(testPartition).Hint(entity.FirstApp, c, idOf(1)); seq != 1 || !ok {
			t.Errorf("after the %s, the hint is %d, %v; want 1", name, seq, ok)
		}
	}
}
