package catalog

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

const (
	partition = entity.Partition(3)
	app       = entity.AppID(16)
)

type fixture struct {
	*testing.T
	*Catalog
}

func newFixture(t *testing.T) *fixture {
	state := storagetest.Open(t, storagetest.NewDisk()).State()
	batch := state.NewBatch(partition)
	t.Cleanup(func() {
		if err := batch.Close(); err != nil {
			t.Error(err)
		}
	})
	return &fixture{t, New(state, batch, nil)}
}

// begin opens and prepares a collection as a command would.
func (f *fixture) begin(collection string, unique ...string) *Collection {
	f.Helper()
	c := f.Cached(app, collection)
	if c == nil {
		var err error
		if c, err = f.Read(app, collection); err != nil {
			f.Fatal(err)
		}
	}
	if err := c.Prepare(unique); err != nil {
		f.Fatal(err)
	}
	return c
}

func (f *fixture) register(c *Collection) {
	f.Helper()
	if err := c.Register(); err != nil {
		f.Fatal(err)
	}
}

func (f *fixture) commit() {
	f.Helper()
	if err := f.Flush(); err != nil {
		f.Fatal(err)
	}
	if err := f.batch.Commit(); err != nil {
		f.Fatal(err)
	}
	f.batch.Reset()
}

func (f *fixture) number(c *Collection, path string) entity.PropertyID {
	f.Helper()
	id, err := c.Number([]byte(path))
	if err != nil {
		f.Fatal(err)
	}
	return id
}

// loadProperties loads the six test properties of a collection into the cache.
func (f *fixture) loadProperties(c *Collection) {
	f.Helper()
	for i := range 6 {
		f.number(c, fmt.Sprintf("p%d", i))
	}
}

// content is a comparable copy of a collection's state.
type content struct {
	ID       entity.CollectionID
	Next     entity.Seq
	Count    uint64
	LeftOut  uint64
	Settings entity.Settings
	Older    []storage.GenerationCount
	Unique   []entity.Unique
	Last     entity.PropertyID
}

func contentOf(c *Collection) content {
	return content{c.ID, c.Next, c.Count, c.PartiallyIndexed, c.Settings, c.Older, slices.Clone(c.Unique), c.last}
}

// staleProperty returns a cached property that differs from its stored version, or nil if all
// properties match.
func (c *Collection) staleProperty(t *testing.T) *property {
	view := c.catalog.state.View(partition)
	list, err := storage.Properties(view, app, c.ID.FirstStorage())
	if err := errors.Join(err, view.Close()); err != nil {
		t.Fatal(err)
	}
	stored := map[string]storage.Property{}
	for _, s := range list {
		stored[s.Name] = s
	}
	for name, p := range c.properties {
		if s := stored[name]; p != c.numbered[p.id] || p.id != s.ID || p.stats.With != s.With || p.stats.Several != s.Several || !slices.Equal(p.stats.Listed, s.Listed) {
			return p
		}
	}
	return nil
}

func first(entities map[entity.Seq][]index.PropertyUse) (entity.Seq, bool) {
	if len(entities) == 0 {
		return 0, false
	}
	return slices.Min(slices.Collect(maps.Keys(entities))), true
}

// TestCacheMatchesStoredState applies random commands, some of which are rejected, and compares the
// cache with a second catalog that reads from disk.
func TestCacheMatchesStoredState(t *testing.T) {
	for seed := range uint64(30) {
		f := newFixture(t)
		rng := rand.New(rand.NewPCG(seed, 0))
		uses := map[string]map[entity.Seq][]index.PropertyUse{} // keyed by collection name
		for range 60 {
			name := fmt.Sprintf("things%d", rng.IntN(3))
			c := f.begin(name, []string{"name", "email", "path"}[:rng.IntN(4)]...)
			if uses[name] == nil {
				uses[name] = map[entity.Seq][]index.PropertyUse{}
			}
			var has []index.PropertyUse
			for i := range 6 {
				if rng.IntN(2) == 0 {
					has = append(has, index.PropertyUse{Property: f.number(c, fmt.Sprintf("p%d", i)), MultiValued: rng.IntN(3) == 0})
				}
			}
			slices.SortFunc(has, func(a, b index.PropertyUse) int { return int(a.Property) - int(b.Property) })
			switch rng.IntN(5) {
			case 0: // Simulate a rejected command, which must not assign any IDs.
				continue
			case 1:
				c.DiscardProvisional()
				f.register(c)
			case 2:
				f.loadProperties(c)
				f.register(c)
				if seq, ok := first(uses[name]); ok {
					c.UpdateUses(seq, uses[name][seq], nil)
					c.Deleted()
					delete(uses[name], seq)
				}
			case 3:
				f.loadProperties(c)
				f.register(c)
				if seq, ok := first(uses[name]); ok {
					c.UpdateUses(seq, uses[name][seq], has)
					c.Revised()
					uses[name][seq] = has
				}
			default:
				f.register(c)
				uses[name][c.Next] = has
				c.UpdateUses(c.Next, nil, has)
				c.Created()
			}
			if c.Exists && rng.IntN(8) == 0 {
				c.UpdatePartiallyIndexed(c.PartiallyIndexed > 0, rng.IntN(2) == 0)
			}
			if rng.IntN(4) == 0 {
				f.commit()
			}
			if rng.IntN(8) == 0 {
				f.commit()
				f.Reset()
			}
		}
		f.commit()
		other := New(f.state, f.batch, nil)
		for name, entities := range uses {
			mine := f.begin(name)
			stored, err := other.Read(app, name)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(contentOf(stored), contentOf(mine)); diff != "" {
				t.Errorf("seed %d: %s: -stored +known\n%s", seed, name, diff)
			}
			if p := mine.staleProperty(t); p != nil {
				t.Errorf("seed %d: %s: cached property %+v differs from the stored property", seed, name, p)
			}
			if stored.Count != uint64(len(entities)) {
				t.Errorf("seed %d: %s counts %d entities, want %d", seed, name, stored.Count, len(entities))
			}
			for seq, has := range entities {
				for _, u := range has {
					if bitmap, err := storage.ReadPresent(f.batch, app, stored.ID.FirstStorage(), u.Property, seq); err != nil || !bitmap.Has(seq) {
						t.Errorf("seed %d: %s: entity %d does not have property %d: %v", seed, name, seq, u.Property, err)
					}
				}
			}
		}
	}
}

// TestRejectedCommandsAssignNoIDs verifies that the provisional IDs of a rejected command are
// reused by the next command.
func TestRejectedCommandsAssignNoIDs(t *testing.T) {
	f := newFixture(t)
	f.register(f.begin("things", "name"))
	c := f.begin("things", "name", "email")
	if id := f.number(c, "a"); id != 3 {
		t.Errorf("property ID = %d, want 3", id)
	}
	c.DiscardProvisional() // Simulate a command that continues after one of its items is rejected.
	if _, known := c.Known("a"); known {
		t.Error("the property of a rejected item is still cached")
	}
	if id, known := c.Known("email"); id != 2 || !known {
		t.Errorf("the unique property of the command has number %d, %v", id, known)
	}
	// Start a new command without calling Register, as if the previous command had been rejected.
	c = f.begin("things", "name")
	if id := f.number(c, "b"); id != 2 || len(c.Unique) != 1 {
		t.Errorf("got property ID %d and unique properties %v, want ID 2 and one unique property", id, c.Unique)
	}
}

// TestPropertyCacheIsBounded verifies that a collection can have any number of properties and that
// only recently used properties are cached.
func TestPropertyCacheIsBounded(t *testing.T) {
	f := newFixture(t)
	for i := range 10 {
		c := f.begin("things")
		for n := range maxPaths / 8 {
			f.number(c, fmt.Sprint(i, "-", n))
		}
		f.register(c)
		f.commit()
	}
	if f.paths > maxPaths || f.paths == 0 {
		t.Errorf("%d names in memory", f.paths)
	}
	c := f.begin("things")
	if id := f.number(c, "0-7"); id != 8 {
		t.Errorf("an early name has number %d", id)
	}
	if id := f.number(c, "another"); id != 10*maxPaths/8+1 {
		t.Errorf("new property has unexpected ID %d", id)
	}
}

func TestOlderPlanIsRemovedWithItsLastEntity(t *testing.T) {
	f := newFixture(t)
	c := f.begin("things")
	f.register(c)
	next := c.Settings
	next.Older = []entity.IndexPlan{{Generation: 1, All: true}, {Generation: 2}}
	next.Plan.Generation = 3
	c.SetSettings(next, []storage.GenerationCount{{Generation: 1, Count: 2}, {Generation: 2, Count: 1}})
	for i, want := range []bool{true, false} {
		c.LeaveGeneration(1)
		// Entities are counted only for older index generations. Generation 3 is the current one,
		// so this call must have no effect.
		c.LeaveGeneration(3)
		plan, err := c.Plan(&entity.Entity{Generation: 1})
		if (err == nil) != want || want && !plan.All || !want && !fault.Is(err, fault.Corrupt) {
			t.Errorf("after %d entities: plan %v, %v", i+1, plan, err)
		}
	}
	f.commit()
	stored, err := New(f.state, f.batch, nil).Read(app, "things")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff([]storage.GenerationCount{{Generation: 2, Count: 1}}, stored.Older); diff != "" || len(stored.Settings.Older) != 1 {
		t.Errorf("%s; plans %v", diff, stored.Settings.Older)
	}
}

// TestForgottenApplicationsAreNotWritten verifies that Forget discards an application's pending
// writes and cached verbs.
func TestForgottenApplicationsAreNotWritten(t *testing.T) {
	f := newFixture(t)
	f.register(f.begin("things"))
	f.commit()
	c := f.begin("things")
	c.Created()
	id, known, err := f.Verb(app, "likes")
	if id != 1 || known || err != nil {
		t.Fatalf("verb %d, %v, %v", id, known, err)
	}
	f.RegisterVerb(app, "likes", id)
	if id, known, err := f.Verb(app, "likes"); id != 1 || !known || err != nil {
		t.Errorf("verb %d, %v, %v", id, known, err)
	}
	if id, known, err := f.Verb(app, "owns"); id != 2 || known || err != nil {
		t.Errorf("another verb %d, %v, %v", id, known, err)
	}
	f.Forget(app)
	f.batch.Reset()
	f.commit()
	if c := f.begin("things"); c.Count != 0 {
		t.Errorf("%d entities", c.Count)
	}
	if _, known, err := f.Verb(app, "likes"); known || err != nil {
		t.Errorf("verb of a forgotten application still exists (error: %v)", err)
	}
}

// TestNameOf verifies that NameOf finds both committed and uncommitted collections, and returns the
// new name when an ID is reassigned after a rollback.
func TestNameOf(t *testing.T) {
	f := newFixture(t)
	f.register(f.begin("b"))
	f.commit()
	f.batch.Save()
	f.Save()
	f.register(f.begin("c"))
	for id, want := range map[entity.CollectionID]string{1: "b", 2: "c"} {
		if name, err := f.NameOf(app, id); err != nil || name != want {
			t.Errorf("collection %d is called %q, %v, want %q", id, name, err, want)
		}
	}
	f.Rollback()
	f.batch.Rollback()
	f.register(f.begin("d"))
	if name, err := f.NameOf(app, 2); err != nil || name != "d" {
		t.Errorf("the collection is called %q, %v", name, err)
	}
	if _, err := f.NameOf(app, 3); !fault.Is(err, fault.Corrupt) {
		t.Errorf("a collection that does not exist: %v", err)
	}
}

func TestDecodedSettingsFillTheCache(t *testing.T) {
	schema := `{"properties":{"a":{}`
	for i := range 1000 {
		schema += fmt.Sprintf(`,"p%d":{}`, i)
	}
	for name, s := range map[string]entity.Settings{
		"schema": {Schema: schema + "}}"},
		"fields": {Plan: entity.IndexPlan{Fields: slices.Repeat([]string{"ab"}, 20_000)}},
	} {
		f := newFixture(t)
		for i := range 60 {
			c := f.begin(fmt.Sprint("c", i))
			f.register(c)
			c.SetSettings(s, nil)
			c.Paths(nil)
		}
		if f.commit(); f.Cached(app, "c0") != nil {
			t.Errorf("%s: the cache was not cleared", name)
		}
	}
}

func TestDiscardedPropertiesFillTheCatalog(t *testing.T) {
	f := newFixture(t)
	for i := range 150 {
		c := f.begin(fmt.Sprint("things", i))
		for k := range 1000 {
			if _, err := c.property(fmt.Sprint(k)); err != nil {
				t.Fatal(err)
			}
		}
		c.DiscardProvisional()
	}
	if !f.IsFull() {
		t.Error("the empty slots of 150,000 properties do not fill the catalog")
	}
}
