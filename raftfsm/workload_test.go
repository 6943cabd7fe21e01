package raftfsm

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file generates hostile workloads for the tests of the work meter.

// workload describes a test case: the stored entities, the settings of their collection, the work
// in progress with the settings that it introduces, and one command. Each byte of a workload is
// called a gene. A gene is an index into one of the option lists, taken modulo the length of that
// list.
type workload [9]byte

type option[T any] struct {
	name  string
	value T
}

func choose[T any](options []option[T], gene byte) option[T] { return options[int(gene)%len(options)] }

// geneOf returns the index of the option with the given name.
func geneOf[T any](options []option[T], name string) byte {
	for i := range options {
		if options[i].name == name {
			return byte(i)
		}
	}
	panic("unknown option " + name)
}

// parseWorkload is the inverse of [workload.String].
func parseWorkload(s string) workload {
	f := append(strings.Fields(s), "idle", "default") // The last two genes are optional.
	return workload{
		geneOf(workloadOps, f[0]), geneOf(workloadSettings, f[1]), geneOf(workloadLayouts, f[2]), geneOf(workloadNames, f[3]),
		geneOf(workloadValues, f[4]), geneOf(workloadSizes, f[5]), geneOf(workloadCounts, f[6]),
		geneOf(workloadProgress, f[7]), geneOf(workloadSettings, f[8]),
	}
}

func (w workload) String() string {
	names := []string{
		choose(workloadOps, w[0]).name, choose(workloadSettings, w[1]).name, choose(workloadLayouts, w[2]).name, choose(workloadNames, w[3]).name,
		choose(workloadValues, w[4]).name, choose(workloadSizes, w[5]).name, choose(workloadCounts, w[6]).name,
	}
	if progress := choose(workloadProgress, w[7]).name; progress != "idle" {
		names = append(names, progress, choose(workloadSettings, w[8]).name)
	}
	return strings.Join(names, " ")
}

// generator returns the i-th key or value of a test object, encoded as JSON.
type generator func(i int) string

func base36(i int) string { return strconv.FormatInt(int64(i), 36) }

func constant(json string) generator { return func(int) string { return json } }

func prefixed(prefix string) generator {
	return func(i int) string { return `"` + prefix + base36(i) + `"` }
}

// repeated returns a generator of JSON strings, each the concatenation of n results of the part
// function.
func repeated(n int, part func(i int) string) generator {
	return func(i int) string {
		var b strings.Builder
		for k := range n {
			b.WriteString(part(i*n + k))
		}
		return `"` + b.String() + `"`
	}
}

var workloadNames = []option[generator]{
	{"short-names", prefixed("")},
	{"long-names", prefixed(strings.Repeat("P", 490))},
	{"escaped-names", prefixed(`\n`)},
	{"unicode-names", prefixed(strings.Repeat("É", 20))},
}

var workloadValues = []option[generator]{
	{"zeros", constant("0")},
	{"integers", strconv.Itoa},
	{"floats", func(i int) string { return fmt.Sprint(float64(i) / 7) }},
	{"subnormals", func(i int) string { return fmt.Sprintf("%de-320", i%1000) }},
	{"long-numbers", constant("1." + strings.Repeat("3", 790) + "e-310")},
	{"strings", prefixed("")},
	{"escapes", prefixed(`\t`)},
	{"uuids", func(i int) string { return `"` + idOf(i).String() + `"` }},
	{"words", repeated(80, func(i int) string { return base36(i%1296) + " " })},
	{"han", repeated(80, func(i int) string { return string(rune(0x4e00 + i%20000)) })},
	{"thai", repeated(80, func(i int) string { return string(rune(0xe01 + i*i/7%46)) })},
	{"blobs", constant(`"` + strings.Repeat("x", 1000) + `"`)},
	{"points", func(i int) string { return fmt.Sprintf(`{"lat":%d,"lon":%d}`, i%90, i/90%180) }},
	{"empty-objects", constant("{}")},
	{"nested-arrays", constant(`[[],{},["",[]]]`)},
}

// fill joins generated strings with commas until the result is at least size bytes long.
func fill(size int, part generator) string {
	var b strings.Builder
	for i := 0; i == 0 || b.Len() < size; i++ {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString(part(i))
	}
	return b.String()
}

func objectOf(size int, name, value generator) string {
	return fill(size, func(i int) string { return name(i) + ":" + value(i) })
}

// A layout generates the JSON properties of an entity whose length is approximately size bytes.
type layout func(size int, name, value generator) string

var workloadLayouts = []option[layout]{
	{"members", objectOf},
	{"array", func(size int, _, value generator) string { return `"a":[` + fill(size, value) + "]" }},
	{"nested", func(size int, name, value generator) string {
		return `"` + strings.Repeat("a", 480) + `":{` + objectOf(size, name, value) + "}"
	}},
	{"objects", func(size int, name, value generator) string {
		return `"` + strings.Repeat("a", 480) + `":[` + fill(size, func(i int) string { return "{" + name(i%2) + ":" + value(i) + "}" }) + "]"
	}},
	{"deep", func(size int, _, value generator) string {
		return strings.Repeat(`"lat":{`, 90) + `"a":[` + fill(size, value) + "]" + strings.Repeat("}", 90)
	}},
	{"cube", func(_ int, _, value generator) string { // This layout gives an entity 1,000 entries in each composite index.
		var ten []string
		for i := range 10 {
			ten = append(ten, value(i))
		}
		return fmt.Sprintf(`"a":[%[1]s],"b":[%[1]s],"c":[%[1]s]`, strings.Join(ten, ","))
	}},
	{"string", func(size int, _, value generator) string {
		return `"a":"` + fill(size, func(i int) string { return strings.ReplaceAll(value(i), `"`, "") }) + `"`
	}},
}

var (
	workloadSizes  = []option[int]{{"10B", 10}, {"1kB", 1000}, {"5kB", 5000}, {"30kB", 30_000}, {"250kB", 250_000}, {"1MB", 1_000_000}, {"5MB", 4_990_000}}
	workloadCounts = []option[int]{{"x1", 1}, {"x8", 8}, {"x60", 60}, {"x500", 500}}
)

func mustRule(text string) entity.RowRule {
	r, kept, err := rule.Parse(text, nil)
	if err != nil {
		panic(err)
	}
	return entity.RowRule{Text: kept, Tree: r.Tree()}
}

// wideRule is a row-level rule with the maximum number of comparisons. Almost all of them test the
// property "a", which holds the generated data.
var wideRule = mustRule(strings.Repeat("a = ${user} or a = 'x' or ", 7) + "a = ${user} or owner = ${user}")

func ownerSettings(write entity.RowRule) command.PutSettings {
	stamp := `{"owner":"${user}"}`
	return command.PutSettings{Stamp: &stamp, Rules: &entity.RowRules{mustRule("owner = ${user}"), write, write, write}}
}

func compositeSettings() command.PutSettings {
	var list [][]entity.CompositeKey
	for i := range entity.MaxComposites {
		list = append(list, []entity.CompositeKey{{Property: "a", Desc: i&1 != 0}, {Property: "b", Desc: i&2 != 0}, {Property: "c", Desc: i&4 != 0}, {Property: "d", Desc: i&8 != 0}})
	}
	return command.PutSettings{Composites: &list}
}

func fieldSettings() command.PutSettings {
	fields := &command.Fields{}
	for i := range entity.MaxFields {
		fields.List = append(fields.List, strings.Repeat("a", 480)+".x"+base36(i))
	}
	return command.PutSettings{Fields: fields}
}

func withSettings(op command.PutSettings) func(*stage) {
	op.Collection = "items"
	return func(s *stage) { s.setUp(op) }
}

var (
	workloadSettings = slices.Concat(basicSettings, featureSettings)
	workloadOps      = slices.Concat(basicOps, featureOps, writerOps)
)

var basicSettings = []option[func(*stage)]{
	{"default", withSettings(command.PutSettings{})},
	{"owner", withSettings(ownerSettings(mustRule("owner = ${user}")))},
	{"wide-rules", withSettings(ownerSettings(wideRule))},
	{"composites", withSettings(compositeSettings())},
	{"fields", withSettings(fieldSettings())},
	{"unindexed", withSettings(command.PutSettings{Fields: &command.Fields{None: true}})},
}

// stage is a fixture in which the collection for a workload has been created.
type stage struct {
	*fixture
	json  []byte // JSON of one entity
	count int

	admin     bool               // whether commands come from an administrator instead of stageUser
	validated *command.Validated // hook verdicts that commands carry
	// configure, if not nil, receives the changes of settings that [stage.setUp] would apply.
	configure func(command.Configure)
}

var stageUser = idOf(1 << 40)

func (s *stage) command(op command.Op) command.Command {
	cmd := command.Command{App: 16, Time: 1000, Budget: command.DefaultBudget, Validated: s.validated, Op: op}
	if command.KindOf(op).AllowedForUsers() && !s.admin {
		cmd.By = command.Caller{SubjectToRules: true, User: stageUser}
	}
	return cmd
}

// complete applies an operation, proposing further commands until all of its items have been
// processed.
func (s *stage) complete(op command.Op) command.Outcome {
	out, err := command.Complete(s.command(op), func(cmd command.Command) (command.Outcome, error) { return s.apply(cmd)[0], nil })
	if err != nil {
		s.t.Fatal(err)
	}
	return out
}

// setUp applies operations as an administrator. They must succeed.
func (s *stage) setUp(ops ...command.Op) {
	admin := *s
	admin.admin = true
	for _, op := range ops {
		change, isChange := commandtest.At(protocol.Newest, admin.command(op)).Op.(command.Configure)
		if isChange && s.configure != nil {
			s.configure(change)
			continue
		}
		if out := admin.complete(op); out.Fault != nil {
			s.t.Fatalf("%T: %v", op, out.Fault)
		}
	}
}

func (s *stage) create(json []byte) command.CreateEntities {
	op := command.CreateEntities{Rules: items, Partial: true}
	for i := range s.count {
		op.Items = append(op.Items, command.NewEntity{ID: idOf(i + 1), JSON: json})
	}
	return op
}

// store creates up to s.count entities with the given JSON and returns their IDs and sequence
// numbers. To save time, it issues at most three commands. If creating even one such entity exceeds
// the work budget, it creates small entities instead.
func (s *stage) store(json []byte) (ids []entity.ID, seqs []entity.Seq) {
	// Arrays at the paths of rules are the most expensive values. Only an administrator can store
	// them, and must then add the stamp.
	admin := *s
	admin.admin = true
	if text := s.settings("items").Stamp; text != "" && !s.admin {
		stamp := valueOrPanic(rule.ParseStamp(text))
		json = valueOrPanic(stamp.Apply(json, &rule.Caller{User: stageUser}))
	}
	op := s.create(json)
	for n := 0; n < 3 && len(op.Items) > 0; n++ {
		out := s.apply(admin.command(op))[0]
		for _, e := range out.Entities {
			ids, seqs = append(ids, e.ID), append(seqs, e.Seq)
		}
		if len(ids) == 0 {
			return s.store([]byte(`{"k":1}`))
		}
		op.Items = op.Items[len(op.Items)-out.Remaining:]
	}
	return ids, seqs
}

func patchOf(id entity.ID, patch []byte) command.UpdateEntity {
	return command.UpdateEntity{Rules: items, Target: command.Target{ID: id}, Patch: patch}
}

// batchOf stores entities and returns a batch of s.count operations for them.
func batchOf(op func(id entity.ID) command.Op) func(*stage) command.Op {
	return func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		var batch command.Batch
		for i := range s.count {
			batch.Ops = append(batch.Ops, op(ids[i%len(ids)]))
		}
		return batch
	}
}

func itemRef(id entity.ID) command.Ref {
	return command.Ref{Collection: "items", Target: command.Target{ID: id}}
}

var smallPatch = []byte(`{"p":1,"q":2,"r":3,"s":4,"t":5,"u":6,"d":7}`)

// basicOps lists the operations whose prices are pinned. Each function stores the entities
// that its operation needs and returns the operation.
var basicOps = []option[func(*stage) command.Op]{
	{"create", func(s *stage) command.Op { return s.create(s.json) }},
	{"create-all", func(s *stage) command.Op {
		op := s.create(s.json)
		op.Partial = false
		return op
	}},
	{"update", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		return command.UpdateEntities{Rules: items, IDs: ids, Patch: smallPatch}
	}},
	{"patch", func(s *stage) command.Op {
		ids, _ := s.store([]byte(`{"k":1}`))
		return command.UpdateEntities{Rules: items, IDs: ids, Patch: s.json}
	}},
	// This patch changes "owner". If that property is server-assigned, the patch is rejected, but
	// only after the expensive merge.
	{"steal", func(s *stage) command.Op {
		ids, _ := s.store([]byte(`{"k":1}`))
		return command.UpdateEntities{Rules: items, IDs: ids, Patch: append([]byte(`{"owner":"x",`), s.json[1:]...)}
	}},
	{"delete", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		return command.DeleteEntities{Collection: "items", IDs: ids}
	}},
	{"clear", func(s *stage) command.Op {
		_, seqs := s.store(s.json)
		return command.ClearStep{Collection: "items", Seqs: seqs}
	}},
	{"reindex", func(s *stage) command.Op {
		_, seqs := s.store(s.json)
		s.complete(command.PutSettings{Collection: "items", Task: idOf(7), Replace: true, Composites: &[][]entity.CompositeKey{{{Property: "b"}, {Property: "a"}}}})
		return command.ReindexStep{Collection: "items", Seqs: seqs}
	}},
	{"batch-update", batchOf(func(id entity.ID) command.Op { return patchOf(id, smallPatch) })},
	{"batch-check", batchOf(func(id entity.ID) command.Op { return command.When{If: wideCondition.Tree, Op: patchOf(id, nil)} })},
	{"batch-add", batchOf(func(id entity.ID) command.Op {
		when := command.When{Op: patchOf(id, []byte("{}"))}
		for i := range 100 {
			when.Add = append(when.Add, command.Addend{Property: "Sum" + base36(i), By: entity.Int(1)})
		}
		return when
	})},
	{"batch-connect", batchOf(func(id entity.ID) command.Op {
		return command.Connect{Source: itemRef(id), Verb: "likes", Target: itemRef(id)}
	})},
	{"sever", func(s *stage) command.Op {
		ids, _ := s.store(s.json)
		var edges command.ImportEdges
		for i, id := range ids {
			for k := range min(4, 2000/len(ids)) {
				edges.Edges = append(edges.Edges, command.ImportEdge{Source: itemRef(ids[0]), Verb: "v" + base36(i+k), Target: itemRef(id)})
			}
		}
		s.complete(command.ImportEdges{Edges: edges.Edges[:min(len(edges.Edges), command.MaxMany)]})
		return command.DeleteEntity{Collection: "items", Target: command.Target{ID: ids[0]}}
	}},
	{"events", func(s *stage) command.Op {
		s.count = min(s.count, 8)
		op := command.CreateEvents{Create: s.create(s.json), Deltas: make([]command.CounterDelta, s.count)}
		for i := range op.Deltas {
			t := &op.Deltas[i]
			t.Dimensions = entity.Dimensions{User: idOf(1), Group: idOf(2), Category: strings.Repeat("c", min(len(s.json), command.MaxCategory))}
			for k := range command.MaxIncrements / s.count {
				t.Increments = append(t.Increments, command.Increment{Name: base36(i*100+k) + strings.Repeat(".x", command.MaxCounterLevels-1), By: 1})
			}
		}
		return op
	}},
	{"collections", func(s *stage) command.Op {
		var op command.CreateCollections
		for i := range 20 * s.count {
			op.Names = append(op.Names, "c"+base36(i))
		}
		return op
	}},
	{"settings", func(*stage) command.Op {
		op := fieldSettings()
		op.Collection = "items"
		return op
	}},
}

var wideCondition = mustRule(strings.Repeat("a = 'x' or ", 15) + "created >= 0")

// prepare stores the entities of a workload, and returns its command.
func (w workload) prepare(t testing.TB) (*fixture, command.Command) {
	s := &stage{fixture: newFixture(t, testPartition, 0)}
	s.json = []byte("{" + choose(workloadLayouts, w[2]).value(choose(workloadSizes, w[5]).value, choose(workloadNames, w[3]).value, choose(workloadValues, w[4]).value) + "}")
	s.count = min(choose(workloadCounts, w[6]).value, 16<<20/len(s.json)) // Stay within the 16 MiB limit on a request body.
	user := command.CreateEntities{Rules: command.Rules{Collection: users}, Items: []command.NewEntity{{ID: stageUser, JSON: []byte("{}")}}}
	s.setUp(user)
	choose(workloadSettings, w[1]).value(s)
	start := choose(workloadProgress, w[7]).value(s)
	cmd := s.command(choose(workloadOps, w[0]).value(s))
	start(choose(workloadSettings, w[8]).value)
	return s.fixture, cmd
}
