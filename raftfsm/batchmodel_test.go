package raftfsm

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// condition pairs an encoded condition with a reference implementation of it.
type condition struct {
	tree    string
	matches func(props map[string]string) bool
}

func atLeast(least float64) condition {
	r, _, err := rule.Parse(fmt.Sprintf("stock >= %v", least), nil)
	if err != nil {
		panic(err)
	}
	return condition{r.Tree(), func(props map[string]string) bool {
		n, err := strconv.ParseFloat(props["stock"], 64)
		return err == nil && n >= least
	}}
}

var modelConditions = []condition{atLeast(0), atLeast(1), atLeast(2.5)}

// cloneCollections returns a copy of all collections and their entities.
func (m *referenceModel) cloneCollections() map[modelKey]*modelCollection {
	all := map[modelKey]*modelCollection{}
	for at, c := range m.collections {
		entities := map[entity.ID]*modelEntity{}
		for id, e := range c.entities {
			entities[id] = &modelEntity{header: e.header, props: maps.Clone(e.props)}
		}
		all[at] = &modelCollection{next: c.next, entities: entities}
	}
	return all
}

func (m *referenceModel) batch(cmd *command.Command, ops []command.Op) (out modelOutcome) {
	before := m.cloneCollections()
	for i, op := range ops {
		m.sums = nil
		one, _ := m.run(&command.Command{Time: cmd.Time, App: cmd.App, Op: op})
		if one.Code != "" {
			m.collections = before
			return modelOutcome{Code: one.Code, Handled: i + 1}
		}
		did := command.Changed
		if when, ok := op.(command.When); ok {
			if when.IsCheckOnly() {
				did = command.Checked
			}
			op = when.Op
		}
		fields := strings.Fields(one.Entities[0])
		tag := fields[8] + " " + fields[4]
		switch op.(type) {
		case command.CreateEntities:
			did = command.Created
		case command.DeleteEntity:
			did, tag = command.Deleted, "0 0"
		case command.Connect:
			did, tag = command.Connected, "0 0"
		case command.Disconnect:
			did, tag = command.Disconnected, "0 0"
		}
		if one.Created {
			did = command.Created
		}
		out.Steps = append(out.Steps, fmt.Sprintf("%d %s %s %s", did, fields[0], tag, m.sums))
	}
	out.Handled = len(ops)
	return out
}

func (m *referenceModel) when(cmd *command.Command, op *command.When) (out modelOutcome, refs []modelRef) {
	change, changes := op.Op.(command.UpdateEntity)
	if deletion, ok := op.Op.(command.DeleteEntity); ok {
		change.Rules.Collection, change.Target = deletion.Collection, deletion.Target
	}
	at := modelKey{cmd.App, change.Rules.Collection}
	var props map[string]string
	e := m.find(at, change.Target)
	if e != nil {
		props = e.props
		for _, c := range modelConditions {
			if op.If == c.tree && !c.matches(props) {
				return modelOutcome{Code: fault.PreconditionFailed}, nil
			}
		}
		// The test only generates ETags that match no entity, so a version condition always fails.
		if op.Absent || len(op.Versions) > 0 {
			return modelOutcome{Code: fault.PreconditionFailed}, nil
		}
		if op.IsCheckOnly() {
			return modelOutcome{Entities: []string{describe(e.header, props)}}, []modelRef{{at, e.header.ID}}
		}
	} else if op.If != "" || len(op.Versions) > 0 {
		change.Create = nil
	} else if change.Create != nil {
		props = propsOf(change.Create.JSON)
	}
	if !changes {
		return m.run(&command.Command{Time: cmd.Time, App: cmd.App, Op: op.Op})
	}
	if e != nil || change.Create != nil {
		sums := map[string]json.RawMessage{}
		for _, a := range op.Add {
			now := 0.0
			if v, ok := props[a.Property]; ok && json.Unmarshal([]byte(v), &now) != nil {
				return modelOutcome{Code: fault.PropertyTypeConversion}, nil
			}
			by := a.By.Float
			if op.Exact { // The generated amounts are also exact in binary.
				by = valueOrPanic(strconv.ParseFloat(a.Amount, 64))
			}
			sum := strconv.FormatFloat(now+by, 'f', -1, 64)
			sums[a.Property] = json.RawMessage(sum)
			m.sums = append(m.sums, sum)
		}
		with := func(object []byte) []byte {
			all := map[string]json.RawMessage{}
			for name, v := range propsOf([]byte(cmp.Or(string(object), "{}"))) {
				all[name] = json.RawMessage(v)
			}
			maps.Copy(all, sums)
			text, _ := json.Marshal(all)
			return text
		}
		if change.Create != nil {
			created := *change.Create
			created.JSON = with(created.JSON)
			change.Create = &created
		}
		change.Patch = with(change.Patch)
	}
	out, refs = m.run(&command.Command{Time: cmd.Time, App: cmd.App, Op: change})
	if len(op.Add) > 0 {
		// After an increment, the real state machine stores the whole entity in the deduplication
		// record. A retry therefore does not look up the current entity, so the model keeps no
		// reference to it.
		refs = nil
	}
	return out, refs
}

func (m *referenceModel) connect(app entity.AppID, source, target *command.Ref) (modelOutcome, []modelRef) {
	at := modelKey{app, target.Collection}
	to := m.find(at, target.Target)
	if m.find(modelKey{app, source.Collection}, source.Target) == nil || to == nil {
		return modelOutcome{Code: fault.ServiceResourceNotFound}, nil
	}
	return modelOutcome{Entities: []string{describe(to.header, to.props)}}, []modelRef{{at, to.header.ID}}
}

// hotTarget picks from a small set of entities that most batches operate on, so that many batches
// succeed.
func hotTarget(rng *rand.Rand) command.Target { return command.Target{ID: idOf(40 + rng.IntN(4))} }

func randomConnect(rng *rand.Rand) command.Connect {
	ref := func() command.Ref { return command.Ref{Collection: "plain", Target: hotTarget(rng)} }
	return command.Connect{Source: ref(), Verb: []string{"likes", "Owns", "x"}[rng.IntN(3)], Target: ref()}
}

// randomWhen wraps an operation from randomCommand in random conditions.
func randomWhen(rng *rand.Rand, op command.Op) command.Op {
	when := command.When{Absent: rng.IntN(8) == 0, Op: op}
	if rng.IntN(8) == 0 {
		when.Versions = []entity.ETag{{}}
	}
	if rng.IntN(3) == 0 {
		when.If = modelConditions[rng.IntN(len(modelConditions))].tree
	}
	if change, ok := op.(command.UpdateEntity); ok {
		if rng.IntN(4) == 0 {
			change.Patch, change.Create = nil, nil
			when.Op = change
		}
		for _, property := range []string{"stock", "n"} {
			if rng.IntN(2) == 0 {
				when.Add = append(when.Add, command.Addend{Property: property, By: entity.Float([]float64{-1, 2, .5}[rng.IntN(3)])})
			}
		}
	}
	return when
}

func randomBatch(rng *rand.Rand, now int64) command.Batch {
	var ops []command.Op
	if rng.IntN(2) == 0 {
		for n := range 4 {
			ops = append(ops, putHot(idOf(40+n), now))
		}
	}
	for range 1 + rng.IntN(5) {
		ops = append(ops, randomOperation(rng, now))
	}
	return command.Batch{Ops: ops}
}

func randomOperation(rng *rand.Rand, now int64) command.Op {
	switch rng.IntN(10) {
	case 0, 1:
		return randomConnect(rng)
	case 2:
		link := randomConnect(rng)
		return command.Disconnect{Source: link.Source, Verb: link.Verb, Targets: []command.Ref{link.Target}}
	case 3:
		return command.DeleteEntity{Collection: "plain", Target: hotTarget(rng)}
	case 4:
		return command.CreateEntities{Rules: modelRules[2], Items: []command.NewEntity{{ID: idOf(1000 + rng.IntN(1<<30)), Created: now, JSON: []byte(`{"other":1}`)}}}
	case 5:
		switch op := randomCommand(rng, now).Op.(type) {
		case command.UpdateEntity, command.DeleteEntity:
			return randomWhen(rng, op)
		}
	}
	change := putHot(hotTarget(rng).ID, now)
	if rng.IntN(3) == 0 {
		return change
	}
	change.Patch = []byte(`{}`)
	return randomWhen(rng, change)
}

// putHot returns an operation that updates or creates one of the entities that hotTarget picks.
func putHot(id entity.ID, now int64) command.UpdateEntity {
	return command.UpdateEntity{Rules: modelRules[2], Target: command.Target{ID: id}, Patch: []byte(`{"stock":2,"n":null}`),
		Create: &command.NewEntity{ID: id, Created: now, JSON: []byte(`{"stock":1}`)}}
}
