package raftfsm

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// change is one write, which several writers can express.
type change struct {
	rules command.Rules
	id    entity.ID
	rev   entity.Seq // current revision of the entity
	json  []byte     // properties of a new entity, or the patch of a stored one
}

func (c *change) item() command.NewEntity {
	return command.NewEntity{ID: c.id, Created: 5, JSON: c.json}
}

func (c *change) update() command.UpdateEntity {
	return command.UpdateEntity{Rules: c.rules, Target: command.Target{ID: c.id}, Patch: c.json}
}

func (c *change) upsert() command.UpdateEntity {
	op := c.update()
	op.Create = new(c.item())
	return op
}

// connect returns the connection from the first user whose target is the result of op.
func (c *change) connect(op command.UpdateEntity) command.Op {
	target := command.Ref{Collection: c.rules.Collection, Target: op.Target}
	return command.Connect{Source: stageUserRef, Verb: "likes", Target: target, Rules: op.Rules, Patch: op.Patch, Create: op.Create}
}

// wrapped returns op itself, and op inside each operation that can enclose it.
func wrapped(op command.Op) []command.Op {
	return []command.Op{op, command.Batch{Ops: []command.Op{op}}, command.Together{First: op, Then: []command.Op{command.Connect{Source: stageUserRef, Verb: "knows", Target: stageUserRef}}}}
}

func attach(op command.UpdateEntity) command.Op {
	return command.AttachBlob{Blob: stageBlob, Whole: true, Data: []byte("file"), Change: op}
}

// creators returns the operations that create the entity under the policy write.Client.
func (c *change) creators() []command.Op {
	one := []command.NewEntity{c.item()}
	return slices.Concat(wrapped(command.CreateEntities{Rules: c.rules, Items: one}), wrapped(c.upsert()), []command.Op{
		command.CreateEntities{Rules: c.rules, Items: one, Partial: true},
		command.When{Absent: true, Op: c.upsert()},
		c.connect(c.upsert()),
		attach(c.upsert()),
	})
}

func (c *change) updaters() []command.Op {
	return append(wrapped(c.update()),
		c.upsert(),
		command.UpdateEntities{Rules: c.rules, IDs: []entity.ID{c.id}, Patch: c.json},
		command.ReviseEntity{Rules: c.rules, ID: c.id, Rev: c.rev, Patch: c.json},
		command.When{If: mustRule("created >= 0").Tree, Op: c.update()},
		c.connect(c.update()),
		attach(c.update()))
}

func (c *change) deleters() []command.Op {
	op := command.DeleteEntity{Collection: c.rules.Collection, Target: command.Target{ID: c.id}}
	return append(wrapped(op),
		command.DeleteEntities{Collection: c.rules.Collection, IDs: []entity.ID{c.id}},
		command.When{If: mustRule("created >= 0").Tree, Op: op})
}

// effectOf applies a command without keeping its writes, and describes its rejection, or else the
// stored entity and the number of queued calls.
func (m *combinedModel) effectOf(cmd command.Command, c *change) string {
	replayer := valueOrPanic(OpenReplayer(m.state, m.machine.cfg.Partition))
	defer replayer.Close()
	fork := replayer.machine
	fork.tx.StartEntry(m.machine.tx.Index + 1)
	fork.window.Advance(fork.tx.Index)
	decoded := valueOrPanic(command.DecodeEntry(commandtest.Entry(cmd)))
	out := valueOrPanic(fork.applyOnce(&decoded[0]))
	if out.Fault != nil {
		return fmt.Sprintf("%s: %s", out.Fault.Code, out.Fault.Message)
	}
	if len(out.Errors) > 0 {
		return fmt.Sprintf("%s: %s", out.Errors[0].Code, out.Errors[0].Message)
	}
	fork.tx.Begin(&command.Command{App: cmd.App, Op: command.TermStart{}})
	_, e, _, err := fork.tx.Finder.LookUp(c.rules.Collection, nil, &command.Target{ID: c.id})
	queue, _, queueErr := tables.CallQueue.In(cmd.App).Get(fork.tx.Unmetered)
	if err := errors.Join(err, queueErr); err != nil {
		m.t.Fatal(err)
	}
	return fmt.Sprintf("revision %d at %d with %d calls: %s", e.Rev, e.Modified, queue.Calls, e.JSON)
}

// checkWritersAgree sends a random change through each of its writers.
func (m *combinedModel) checkWritersAgree(effects map[string]int) {
	op := m.upsert()
	c := &change{rules: op.Rules, id: op.Target.ID, json: op.Patch}
	c.rules.Type = "entity"
	writers := c.creators()
	_, settings, list := m.stored(c.rules.Collection)
	if settings.Dropping { // Every writer fails, but one that reads the entity first does not find it.
		return
	}
	if i := slices.IndexFunc(list, func(e entity.Entity) bool { return e.ID == c.id }); i >= 0 {
		c.rev = list[i].Rev
		writers = oneOf(m.rng, c.updaters(), c.updaters(), c.deleters())
	}
	cmd := command.Command{App: entity.FirstApp, Time: 1 << 20, Strict: true, Op: writers[0]}
	cmd.By = oneOf(m.rng, command.Unrestricted(), command.Caller{SubjectToRules: true, User: stageUser})
	want := m.effectOf(cmd, c)
	effects[strings.Fields(want)[0]]++
	if !cmd.By.SubjectToRules { // Without a hook, the policy of a mutation has the same steps.
		writers = append(writers, command.Commit{Deployment: 1, Ops: writers[:1], Cause: entity.Cause{Admin: true}})
	}
	for _, cmd.Op = range writers[1:] {
		if got := m.effectOf(cmd, c); got != want {
			m.t.Fatalf("%s: %T has the effect\n%s\nbut %T has the effect\n%s", c.json, cmd.Op, got, writers[0], want)
		}
	}
}

// changeWork starts or advances a build, or starts a restore. [combinedModel.step] starts and
// advances cascades and reindexing.
func (m *combinedModel) changeWork() {
	collection := oneOf(m.rng, combinedCollections...)
	settings, isConfigure := m.settings(collection).(command.Configure)
	build := m.build()
	switch {
	case build.ID != 0 && m.rng.IntN(4) == 0:
		m.applyOp(entity.FirstApp, command.EndDeployment{Deployment: build.ID})
	case build.ID != 0:
		m.applyOp(entity.FirstApp, m.scanStep(m.peek(collection).ID, combinedIDs))
	case isConfigure && m.rng.IntN(2) == 0:
		m.applyOp(entity.FirstApp, command.SubmitDeployment{Ops: []command.Op{settings}, Migrated: combinedCollections})
	case isConfigure:
		settings.Restore = true
		m.applyOp(entity.FirstApp, settings)
	}
}

// TestWritersWithTheSamePolicyAgree checks that a change has the same effect through every
// operation that can express it, under random settings and during random work.
func TestWritersWithTheSamePolicyAgree(t *testing.T) {
	effects := map[string]int{}
	for seed := range uint64(*manyLogs) / 2 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := &combinedModel{functionsFixture: functionsFixture{fixture: newFixture(t, testPartition, 0)}, rng: rand.New(rand.NewPCG(seed, 6))}
			m.do(deployOf(itemsTrigger))
			m.do(command.CreateEntities{Rules: typeOf(users), Items: []command.NewEntity{{ID: stageUser, JSON: []byte("{}")}}})
			m.do(command.CreateCollections{Names: combinedCollections})
			m.do(command.PutSettings{Collection: "items", Rules: &entity.RowRules{{}, mustRule("code != 3"), mustRule("code != 4"), mustRule("state != 'open'")}})
			for i := 1; i <= 300 && !t.Failed(); i++ {
				m.step()
				if i%10 == 0 {
					m.changeWork()
				}
				m.checkWritersAgree(effects)
			}
			m.mustVerify()
		})
	}
	for _, code := range []fault.Code{fault.Duplicate, fault.InvalidReference, fault.Unauthorized} {
		if effects[string(code)+":"] == 0 {
			t.Errorf("no change was rejected with %s: %v", code, effects)
		}
	}
}
