package raftfsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// combinedModel generates commands for two collections whose settings are random combinations of
// all index kinds and data modeling settings.
type combinedModel struct {
	functionsFixture
	rng    *rand.Rand
	engine *query.Engine
}

const combinedIDs = 12 // number of entity IDs per collection

var combinedCollections = []string{"items", "things"}

func oneOf[T any](rng *rand.Rand, list ...T) T { return list[rng.IntN(len(list))] }

func someOf[T any](rng *rand.Rand, list ...T) []T {
	return slices.DeleteFunc(list, func(T) bool { return rng.IntN(2) == 0 })
}

func (m *combinedModel) id(collection string) entity.ID {
	return idOf(1 + combinedIDs*slices.Index(combinedCollections, collection) + m.rng.IntN(combinedIDs))
}

func (m *combinedModel) json() []byte {
	r := m.rng
	members := someOf(r,
		fmt.Sprintf(`"name":"n%d"`, r.IntN(40)), fmt.Sprintf(`"code":%d`, r.IntN(20)),
		`"state":`+oneOf(r, `"open"`, `"Open"`, `"done"`, `"in review"`, "1", "true"),
		`"n":`+oneOf(r, "1", "2", "0.1", "[2,2]", "[1,5]", `"2"`),
		`"tags":`+oneOf(r, `"x"`, `["x","Y"]`, `["y","y",3]`, "[]"),
		`"text":`+oneOf(r, `"mango"`, `"Zebra café"`, `"apple mango pie"`, `["man","東京都"]`, "7"),
		fmt.Sprintf(`"location":{"latitude":%d,"longitude":2}`, r.IntN(3)))
	switch r.IntN(12) {
	case 0, 1, 2:
		members = append(members, fmt.Sprintf(`"parent":"%s"`, m.id("items")))
	case 3, 4, 5:
		members = append(members, fmt.Sprintf(`"thing":"%s"`, m.id("things")))
	case 6:
		members = append(members, fmt.Sprintf(`"number":%d`, 1+r.IntN(200)))
	case 7: // These values have too many combinations for a composite index.
		list := fill(100, func(i int) string { return fmt.Sprint(i) })
		members = []string{`"text":"mango tree"`, `"n":[` + list + `]`, `"tags":["x",` + list + `]`}
	}
	return []byte("{" + strings.Join(members, ",") + "}")
}

func (m *combinedModel) settings(collection string) command.Op {
	r, task := m.rng, idOf(1000+int(m.index))
	composites := someOf(r,
		[]entity.CompositeKey{{Property: "state"}, {Property: "n"}},
		[]entity.CompositeKey{{Property: "tags"}, {Property: "n", Desc: true}},
		[]entity.CompositeKey{{Property: "state"}, {Property: "text"}, {Property: "created"}})
	put := command.PutSettings{
		Collection: collection, Task: task, Composites: oneOf(r, &composites, &composites, nil),
		Fields: oneOf(r, nil, &command.Fields{All: true}, &command.Fields{List: []string{"state", "n", "tags", "text", "location"}}),
	}
	action := func() entity.DeleteAction {
		return oneOf(r, entity.Cascade, entity.Cascade, entity.Clear, entity.Clear, entity.Restrict)
	}
	declared := entity.Model{
		Defaults: oneOf(r, "", `{"state":"open","text":"new mango"}`), OrdinaryName: r.IntN(4) == 0, Immutable: []string{"thing"},
		Search: someOf(r, "text", "state"), Keys: someOf(r, []string{"code"}, []string{"state", "parent"}, []string{"owner", "name"}),
		Sequences: oneOf(r, nil, nil, []entity.Sequence{{Property: "number", Per: oneOf(r, "", "", "thing")}}),
		References: someOf(r, entity.Reference{Property: "parent", Collection: "items", OnDelete: action()},
			entity.Reference{Property: "thing", Collection: "things", OnDelete: action()}),
	}
	switch r.IntN(16) {
	case 0:
		return command.ClearSettings{Collection: collection, Task: task}
	case 1:
		return command.Configure{Drop: oneOf(r, []string{collection}, combinedCollections)}
	case 2, 3:
		return put
	}
	changed := command.AllModelFields &^ oneOf(r, 0, command.ModelUniqueName, command.ModelFields(r.Uint32()))
	return command.Configure{Collections: []command.CollectionChange{{Settings: put, Model: declared, Changed: changed}}}
}

// stored returns a collection, its settings and its entities, oldest first.
func (m *combinedModel) stored(name string) (c storage.Collection, s entity.Settings, list []entity.Entity) {
	v := m.state.View(testPartition)
	defer v.Close()
	c, _, _ = storage.ReadCollection(v, 16, name)
	lower, upper := keys.EntityRange(testPartition, 16, valueOrPanic(v.StorageOf(16, c.ID)))
	if err := v.Each(lower, upper, func(_, value []byte) error {
		list = append(list, valueOrPanic(entity.DecodeRecord(bytes.Clone(value))))
		return nil
	}); err != nil {
		m.t.Fatal(err)
	}
	slices.Reverse(list)
	return c, valueOrPanic(storage.ReadSettings(v, 16, c.ID)), list
}

func (m *combinedModel) seqs(collection string) (seqs []entity.Seq) {
	_, _, list := m.stored(collection)
	for i := range list {
		seqs = append(seqs, list[i].Seq)
	}
	return seqs
}

// taskStep returns the effect of one step of a background task.
func (m *combinedModel) taskStep(collection string) command.Op {
	c, s, _ := m.stored(collection)
	switch {
	case s.Dropping && c.Count == 0:
		return command.FinishDrop{Collection: collection}
	case s.Dropping || m.rng.IntN(30) == 0:
		return command.ClearStep{Collection: collection, Seqs: m.seqs(collection)}
	case len(s.Older) > 0 && m.rng.IntN(4) > 0:
		return command.ReindexStep{Collection: collection, Seqs: oneOf(m.rng, m.seqs(collection), someOf(m.rng, m.seqs(collection)...))}
	}
	var op command.Cascade
	for range combinedIDs {
		id := m.id(collection)
		for _, referrer := range s.Referrers {
			op.Parts = append(op.Parts, command.CascadePart{Collection: c.ID, Deleted: id, Referrer: referrer, Seqs: m.seqs(referrer.Collection)})
		}
		op.Parts = append(op.Parts, command.CascadePart{Collection: c.ID, Deleted: id})
	}
	return op
}

func (m *combinedModel) upsert() command.UpdateEntity {
	collection := oneOf(m.rng, "items", "items", "things")
	id := m.id(collection)
	return command.UpdateEntity{
		Rules: command.Rules{Collection: collection, Unique: []string{"name"}}, Target: command.Target{ID: id},
		Patch:  oneOf(m.rng, m.json(), m.json(), fmt.Appendf(nil, `{%q:null}`, oneOf(m.rng, "text", "state", "n", "code"))),
		Create: &command.NewEntity{ID: id, Created: int64(m.index), JSON: m.json()},
	}
}

// batchedOp returns an operation that may be part of a batch.
func (m *combinedModel) batchedOp() command.Op {
	u := m.upsert()
	return oneOf[command.Op](m.rng, u, u, u,
		command.DeleteEntity{Collection: u.Rules.Collection, Target: u.Target},
		command.When{Add: []command.Addend{{Property: "code", By: entity.Int(1)}}, Op: u},
		command.Connect{
			Source: itemRef(m.id("items")), Verb: "likes", Target: command.Ref{Collection: u.Rules.Collection, Target: u.Target},
			Rules: u.Rules, Patch: u.Patch, Create: u.Create,
		})
}

func (m *combinedModel) randomOp() command.Op {
	u := m.upsert()
	collection := u.Rules.Collection
	switch n := m.rng.IntN(20); {
	case n < 1:
		return m.settings(collection)
	case n < 5:
		return m.taskStep(collection)
	case n < 12:
		return m.batchedOp()
	}
	pair := []command.NewEntity{*u.Create, {ID: m.id(collection), JSON: m.json()}}
	ids, ops := []entity.ID{pair[0].ID, pair[1].ID}, []command.Op{m.batchedOp(), m.batchedOp(), m.batchedOp()}
	return oneOf[command.Op](m.rng,
		command.Batch{Ops: ops}, command.Commit{Deployment: 1, Ops: ops}, command.Together{First: m.upsert(), Then: []command.Op{u}},
		command.CreateEntities{Rules: u.Rules, Items: pair, Partial: m.rng.IntN(2) == 0},
		command.UpdateEntities{Rules: u.Rules, IDs: ids, Patch: u.Patch}, command.DeleteEntities{Collection: collection, IDs: ids},
		command.ImportEntities{Rules: u.Rules, Replace: true, Items: []command.ImportItem{{NewEntity: pair[0]}, {NewEntity: pair[1]}}},
		command.AttachBlob{Blob: idOf(10_000 + int(m.index)), Whole: true, Data: []byte("file"), Change: u})
}

// step applies a random command. Some commands have so little budget that they stop partway.
func (m *combinedModel) step() {
	cmd := command.Command{Time: int64(1000 + m.index), App: 16, Op: m.randomOp()}
	if m.rng.IntN(4) == 0 {
		cmd.Budget = command.MinBudget + work.Units(m.rng.IntN(400))*work.Microsecond
	}
	_, _, before := m.stored("items")
	// Mix in superseded operations, which a node proposes until it learns of an upgrade.
	m.log = append(m.log, entryOf(m.index+1, cmd))
	out := m.applyEntry(cmd)[0]
	if _, _, after := m.stored("items"); out.Fault != nil && !slices.EqualFunc(before, after, func(a, b entity.Entity) bool { return a.Rev == b.Rev }) {
		m.t.Fatalf("%+v was rejected with %v, but changed entities", cmd, out.Fault)
	}
}

// result runs a query on the items of an application. It also checks that the condition with which
// a commit validates the query matches every returned entity.
func (m *combinedModel) result(f *fixture, app entity.AppID, text string) (result string) {
	v := f.state.View(testPartition)
	defer v.Close()
	c, _, _ := storage.ReadCollection(v, app, "items")
	q := valueOrPanic(ql.ParseStrict(text))
	request := query.Request{App: app, From: query.Collection{ID: c.ID, Name: "items", Type: "item"}, For: query.Unrestricted, Query: q, Limit: 100, MaxGroups: 100}
	page, err := m.engine.Run(m.t.Context(), v, &request)
	if err != nil {
		m.t.Fatalf("%s: %v", text, err)
	}
	if page.Aggregation != nil {
		rows, _ := page.Aggregation.Rows(100)
		return string(rows)
	}
	for _, row := range page.Rows {
		if !valueOrPanic(rule.Widen(q.Where).Matches(&rule.Caller{}, &row.Entity, rule.Stored)) {
			m.t.Errorf("%s: the widened condition does not match %s", text, row.Entity.JSON)
		}
		result += fmt.Sprintln(row.Entity.ID, string(row.Entity.JSON))
	}
	return result
}

// checkQueries compares random queries with those on a new copy of the items that has only the
// default indexes.
func (m *combinedModel) checkQueries(copies *fixture) {
	_, _, list := m.stored("items")
	app, create := entity.AppID(16+m.index), command.CreateEntities{Rules: command.Rules{Collection: "items"}}
	for _, e := range list {
		create.Items = append(create.Items, command.NewEntity{ID: e.ID, Created: e.Created, JSON: e.JSON})
	}
	copies.apply(command.Command{App: app, Op: create})
	condition := func() string {
		return oneOf(m.rng, "state = 'open'", "state in ('done', 1)", "state is null", "tags = 'x'", "tags != 'y'", "n >= 2", "n = '2'", "text contains 'mango'", "text > 'm'")
	}
	for range 10 {
		where := oneOf(m.rng, condition(), condition()+" and "+condition(), "("+condition()+" or "+condition()+")") +
			oneOf(m.rng, "", "", "", " and search('man', text)", " and search('open cafe', text, state)", " and search('京', text)", " and location within 120000 of 0, 2")
		text := fmt.Sprintf(oneOf(m.rng, "%s", "%s order by n", "%s order by n desc", "%s order by text, created", "select count(*), sum(n) where %s",
			"select state, count(*), avg(n) where %s group by state", "select tags, count(*) where %s group by tags"), where)
		if got, want := m.result(m.fixture, 16, text), m.result(copies, app, text); got != want {
			m.t.Errorf("%s:\ngot\n%s\nwant\n%s", text, got, want)
		}
	}
}

// TestCombinedSettingsStayConsistent applies random writes while the settings change and while
// collections are being reindexed, cleared and dropped.
func TestCombinedSettingsStayConsistent(t *testing.T) {
	for seed := range uint64(*manyLogs) / 4 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			m := &combinedModel{functionsFixture{fixture: newFixture(t, testPartition, 0)}, rand.New(rand.NewPCG(seed, 5)), query.New(query.DefaultConfig())}
			copies := newFixture(t, testPartition, 0)
			m.do(deployOf(someOf(m.rng, itemsTrigger)...))
			m.do(command.SetQuota{Bytes: new(oneOf[int64](m.rng, 0, 0, 7000))})
			m.do(command.CreateCollections{Names: []string{"items"}})
			m.do(command.KeepChanges{Collection: "items", Until: 1 << 50})
			for i := 1; i <= 400 && !t.Failed(); i++ {
				if m.step(); i%20 == 0 {
					m.mustVerify()
					m.checkQueries(copies)
				}
			}
			m.checkReplica()
		})
	}
}
