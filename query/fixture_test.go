package query

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

const (
	testPartition entity.Partition = 1
	testApp       entity.AppID     = 20
)

// fixture is a test store with collections and connections, together with an in-memory model of its
// contents.
type fixture struct {
	t       testing.TB
	state   *storage.State
	engine  *Engine
	kinds   map[entity.CollectionID]*testCollection
	eseq    entity.Seq
	links   []link
	lists   map[List]map[entity.Seq]int64 // publication time of each activity in each list
	groups  map[entity.ID][]entity.ID     // group memberships, by user ID
	limits  *index.Limits                 // indexing limits; nil selects the defaults
	pending Pending                       // writes that only the model contains
}

// testCollection is a collection in a fixture.
type testCollection struct {
	w    *fixture
	id   entity.CollectionID
	name string
	typ  string
	next entity.Seq
	docs map[entity.Seq]*doc

	settings      entity.Settings
	rule          ql.Node // read rule; nil if there is none
	numbers       map[string]entity.PropertyID
	stats         map[entity.PropertyID]*storage.PropertyStats
	before, after index.Set
	batch         *storage.Batch // batch of the write in progress
}

// doc is an entity in a fixture.
type doc struct {
	entity.Entity
	collection *testCollection
	atoms      []atom
	object     map[string]any // decoded JSON; nil until first used
}

// link is a connection in a fixture.
type link struct {
	near entity.End
	verb entity.VerbID
	far  entity.End
	eseq entity.Seq
}

func newFixture(t testing.TB) *fixture {
	cfg := DefaultConfig()
	cfg.CursorKey = cursor.Key{7}
	engine := New(cfg)
	engine.tune.yieldTime = 0 // Yields must not depend on the speed of the machine.
	engine.tune.minColumnEntities = 0
	return &fixture{t: t, state: storagetest.Open(t, storagetest.NewDisk()).State(), engine: engine, kinds: map[entity.CollectionID]*testCollection{}}
}

func (w *fixture) addCollection(name, typ string) *testCollection {
	k := &testCollection{w: w, id: entity.CollectionID(len(w.kinds) + 1), name: name, typ: typ, next: 1, docs: map[entity.Seq]*doc{},
		settings: entity.DefaultSettings(), numbers: map[string]entity.PropertyID{}, stats: map[entity.PropertyID]*storage.PropertyStats{}}
	w.kinds[k.id] = k
	w.commit(func(b *storage.Batch) {
		b.Set(keys.AppendName(nil, testPartition, testApp, 0, name), binary.AppendUvarint(nil, uint64(k.id)))
		k.putCounters(b)
	})
	return k
}

// withSmallLimits lowers the indexing limits so that only very small entities are fully indexed. It
// does nothing if its argument is false.
func (w *fixture) withSmallLimits(yes bool) *fixture {
	if yes {
		w.limits = &index.Limits{Paths: 5, Weight: 400}
	}
	return w
}

func (w *fixture) commit(change func(b *storage.Batch)) {
	w.t.Helper()
	b := w.state.NewBatch(testPartition)
	change(b)
	if err := b.Commit(); err != nil {
		w.t.Fatal(err)
	}
	if err := b.Close(); err != nil {
		w.t.Fatal(err)
	}
}

func (k *testCollection) putCounters(b *storage.Batch) {
	b.Set(keys.AppendCollection(nil, testPartition, testApp, k.id),
		storage.AppendCollection(nil, &storage.Collection{NextSeq: k.next, Count: uint64(len(k.docs))}))
}

func (k *testCollection) end(d *doc) entity.End { return entity.End{Collection: k.id, Seq: d.Seq} }

// Number implements [index.Properties].
func (k *testCollection) Number(path []byte) (entity.PropertyID, error) {
	if id, ok := k.numbers[string(path)]; ok {
		return id, nil
	}
	id := entity.PropertyID(len(k.numbers) + 1)
	k.numbers[string(path)] = id
	k.batch.Set(keys.AppendName(nil, testPartition, testApp, k.id.FirstStorage(), string(path)),
		storage.AppendNumber(nil, uint32(id)))
	return id, nil
}

// Known implements [index.Properties].
func (k *testCollection) Known(path string) (entity.PropertyID, bool) {
	id, ok := k.numbers[path]
	return id, ok
}

// build fills set with the index entries of d, or empties it if d is nil.
func (k *testCollection) build(set *index.Set, d *doc) {
	if d == nil {
		set.Reset()
		return
	}
	c := index.Collection{Partition: testPartition, App: testApp, ID: k.id, Storage: k.id.FirstStorage(), Properties: k, Limits: k.w.limits}
	if id, ok := k.numbers["name"]; ok {
		c.Unique = []entity.Unique{{Name: "name", ID: id}}
	}
	plan, ok := k.settings.PlanOf(d.Generation)
	if !ok {
		k.w.t.Fatalf("no plan of generation %d", d.Generation)
	}
	if err := set.Build(&c, plan, &d.Entity); err != nil {
		k.w.t.Fatal(err)
	}
}

// put writes a change to an entity. before is nil for a new entity, and after is nil for a deleted
// entity.
func (k *testCollection) put(b *storage.Batch, before, after *doc) {
	k.batch = b
	if len(k.numbers) == 0 {
		_, _ = k.Number([]byte("name"))
	}
	k.build(&k.before, before)
	k.build(&k.after, after)
	index.Difference(&k.before, &k.after, b.Delete, b.Set)
	if k.after.HasOmissions() && !k.settings.HasPartialEntities {
		k.settings.HasPartialEntities = true
		k.putSettings(b)
	}
	if before != nil {
		k.count(before, k.before.Uses(), false)
	}
	if after != nil {
		k.count(after, k.after.Uses(), true)
		b.Set(keys.AppendEntity(nil, testPartition, testApp, k.id.FirstStorage(), after.Seq), entity.AppendRecord(nil, &after.Entity))
	} else {
		b.Delete(keys.AppendEntity(nil, testPartition, testApp, k.id.FirstStorage(), before.Seq))
	}
	k.putCounters(b)
}

// count updates the property statistics when an entity gains or loses the given properties.
func (k *testCollection) count(d *doc, uses []index.PropertyUse, has bool) {
	step := uint64(1)
	if !has {
		step = ^uint64(0)
	}
	for _, use := range uses {
		if k.stats[use.Property] == nil {
			k.stats[use.Property] = new(storage.PropertyStats)
		}
		st := k.stats[use.Property]
		st.With += step
		if use.MultiValued && has {
			st.AddSeveral(d.Seq)
		} else if use.MultiValued {
			st.RemoveSeveral(d.Seq)
		}
		k.batch.Set(keys.AppendPropertyStats(nil, testPartition, testApp, k.id.FirstStorage(), use.Property), storage.AppendPropertyStats(nil, *st))
		k.batch.Merge(keys.AppendPresent(nil, testPartition, testApp, k.id.FirstStorage(), use.Property, d.Seq), storage.AppendPresence(nil, d.Seq, has))
	}
}

func (k *testCollection) add(b *storage.Batch, id entity.ID, created, modified int64, text string) *doc {
	d := &doc{collection: k, Entity: entity.Entity{ID: id, Created: created, Modified: modified, Seq: k.next, Rev: k.next,
		Generation: k.settings.Plan.Generation, JSON: []byte(text)}}
	k.next++
	k.docs[d.Seq] = d
	k.put(b, nil, d)
	return d
}

// change replaces the JSON of an entity.
func (k *testCollection) change(b *storage.Batch, d *doc, modified int64, text string) {
	before := *d
	d.JSON, d.Modified, d.Rev, d.Generation, d.atoms, d.object = []byte(text), modified, k.next, k.settings.Plan.Generation, nil, nil
	k.next++
	k.put(b, &before, d)
}

// reindex rebuilds an entity's index entries under the current plan.
func (k *testCollection) reindex(b *storage.Batch, d *doc) {
	before := *d
	d.Generation = k.settings.Plan.Generation
	k.put(b, &before, d)
}

// remove deletes an entity but leaves its edges dangling.
func (k *testCollection) remove(b *storage.Batch, d *doc) {
	delete(k.docs, d.Seq)
	k.put(b, d, nil)
}

// setPlan changes the collection's index plan without reindexing existing entities.
func (k *testCollection) setPlan(b *storage.Batch, plan entity.IndexPlan) {
	plan.Generation = k.settings.Plan.Generation + 1
	k.settings.Older = append(k.settings.Older, k.settings.Plan)
	k.settings.Plan = plan
	k.putSettings(b)
}

func (k *testCollection) putSettings(b *storage.Batch) {
	b.Set(keys.AppendSettings(nil, testPartition, testApp, k.id), entity.AppendSettings(nil, &k.settings))
}

// reindexAll reindexes every entity and discards the older index plans.
func (k *testCollection) reindexAll() {
	k.w.commit(func(b *storage.Batch) {
		for _, d := range k.sorted() {
			k.reindex(b, d)
		}
	})
	k.w.commit(func(b *storage.Batch) {
		k.settings.Older = nil
		k.putSettings(b)
	})
}

func nameOf(d *doc) string {
	var has struct{ Name string }
	_ = json.Unmarshal(d.JSON, &has)
	return has.Name
}

// connect adds an edge. If the edge already exists, it becomes the newest edge.
func (w *fixture) connect(b *storage.Batch, near entity.End, verb entity.VerbID, far entity.End) {
	for i, l := range w.links {
		if l.near == near && l.verb == verb && l.far == far {
			b.Delete(keys.AppendEdge(nil, testPartition, testApp, keys.Outbound, near, verb, l.eseq, far))
			b.Delete(keys.AppendEdge(nil, testPartition, testApp, keys.Inbound, far, verb, l.eseq, near))
			w.links = append(w.links[:i], w.links[i+1:]...)
			break
		}
	}
	w.eseq++
	w.links = append(w.links, link{near: near, verb: verb, far: far, eseq: w.eseq})
	b.Set(keys.AppendEdge(nil, testPartition, testApp, keys.Outbound, near, verb, w.eseq, far), nil)
	b.Set(keys.AppendEdge(nil, testPartition, testApp, keys.Inbound, far, verb, w.eseq, near), nil)
	b.Set(keys.AppendConnected(nil, testPartition, testApp, near, verb, far), keys.AppendSeq(nil, w.eseq))
}

func (w *fixture) list(b *storage.Batch, at List, seq entity.Seq, published int64, in bool) {
	if w.lists == nil {
		w.lists = map[List]map[entity.Seq]int64{}
	}
	if w.lists[at] == nil {
		w.lists[at] = map[entity.Seq]int64{}
	}
	if was, is := w.lists[at][seq]; is {
		published = was
	}
	key := keys.AppendListed(nil, testPartition, testApp, at.Owner, at.List, published, seq)
	back := keys.AppendListedIn(nil, testPartition, testApp, seq, at.Owner, at.List)
	if !in {
		delete(w.lists[at], seq)
		b.Delete(key)
		b.Delete(back)
		return
	}
	w.lists[at][seq] = published
	b.Set(key, nil)
	b.Set(back, keys.AppendPublished(nil, published))
}

func (w *fixture) collection(c entity.CollectionID) (Collection, bool) {
	k := w.kinds[c]
	if k == nil {
		return Collection{}, false
	}
	return k.source(), true
}

func (k *testCollection) source() Collection { return Collection{ID: k.id, Name: k.name, Type: k.typ} }

// page runs a request against the current state of the fixture.
func (w *fixture) page(req *Request) (*Page, error) {
	w.t.Helper()
	req.App, req.Pending = testApp, w.pending
	v := w.state.View(testPartition)
	page, err := w.engine.Run(context.Background(), v, req)
	if closed := v.Close(); closed != nil {
		w.t.Fatal(closed)
	}
	return page, err
}

func (k *testCollection) request(text string, limit int) (*Request, error) {
	q, err := ql.Parse(text)
	return &Request{From: k.source(), Query: q, Limit: limit}, err
}

// mustParse parses a query and fails the test if it is invalid.
func mustParse(t testing.TB, text string) *ql.Query {
	t.Helper()
	q, err := ql.Parse(text)
	if err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	return q
}

func names(rows []Row) string {
	list := make([]string, 0, len(rows))
	for i := range rows {
		list = append(list, nameOf(&doc{Entity: rows[i].Entity}))
	}
	return strings.Join(list, ", ")
}

// books returns the collection used by the examples in the query language documentation.
func books(t testing.TB) *testCollection {
	k := newFixture(t).addCollection("books", "book")
	id := func(n int) string { return fmt.Sprintf("0a%02x0000-5e11-11e7-8000-0242ac110002", n) }
	k.w.commit(func(b *storage.Batch) {
		for i, text := range []string{
			`"title":"A Tale of Two Cities","author":"Dickens","year":1859,"price":12.5,"stock":true,"tags":["classic","London"],"pub":{"city":"London","house":"Chapman"},"location":{"latitude":51.5074,"longitude":-0.1278}`,
			`"title":"Tales of the City","author":"Maupin","year":1978,"price":9,"stock":false,"tags":["san francisco"],"pub":{"city":"San Francisco"},"location":{"latitude":37.7749,"longitude":-122.4194}`,
			`"title":"The Handmaid's Tale","author":"Atwood","year":1985,"price":10,"stock":true,"tags":["classic","dystopia"],"pub":{"city":"Toronto"},"location":{"latitude":43.6532,"longitude":-79.3832}`,
			`"title":"Cities of the Plain","author":"McCarthy","year":1998,"price":12.5,"stock":false,"isbn":"0679423907","location":{"latitude":37.779,"longitude":-122.419}`,
			`"title":"invisible cities","author":"Calvino","year":1972,"stock":true,"rating":"5"`,
			`"title":"Neuromancer","author":"Gibson","year":1984,"price":7.25,"rating":5`,
			`"title":"Dune","author":"Herbert","year":1965,"price":10.0,"stock":true,"chapters":[{"name":"Dune","pages":200},{"name":"Muad Dib","pages":150}],"sequelOf":"` + id(9) + `"`,
			`"title":"Émile","author":"Rousseau","year":1762,"price":-1`,
			`"author":"unknown"`,
			`"title":"50% off","author":"O'Brien","year":"1984","price":"10","stock":"true","location":{"latitude":37.7749,"longitude":-122.4194}`,
		} {
			n := i + 1
			uuid, _ := entity.ParseID(id(n))
			created := int64(1500000000000 + 1000*n)
			d := k.add(b, uuid, created, created, fmt.Sprintf(`{"name":"b%d",%s}`, n, text))
			if n == 2 {
				defer k.change(b, d, 1500000099000, string(d.JSON))
			}
		}
	})
	return k
}
