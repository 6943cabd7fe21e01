package tasks

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

var (
	userRules     = command.Rules{Collection: "users", Type: "user", Unique: []string{"username"}}
	groupRules    = command.Rules{Collection: "groups", Type: "group", Unique: []string{"path"}}
	activityRules = command.Rules{Collection: "activities", Type: "activity"}
)

// listName identifies an activity list by its owner and type.
type listName struct {
	owner entity.ID
	list  byte
}

// feedModel is a reference model of activity feeds. It uses in-memory sets and applies all changes
// synchronously, without tasks.
type feedModel struct {
	w             *fakeHost
	rng           *rand.Rand
	users, groups []entity.ID
	follows       map[[2]entity.ID]bool // keyed by follower ID and followed user ID
	members       map[[2]entity.ID]bool // keyed by user ID and group ID
	lists         map[listName]map[entity.ID]bool
	published     map[entity.ID]entity.ActivityRef // existing activities, by ID
	stop          func()
}

func newFeedModel(w *fakeHost, seed uint64) *feedModel {
	s := &feedModel{
		w: w, rng: rand.New(rand.NewPCG(seed, 1)), follows: map[[2]entity.ID]bool{}, members: map[[2]entity.ID]bool{},
		lists: map[listName]map[entity.ID]bool{}, published: map[entity.ID]entity.ActivityRef{},
	}
	for i := range 15 {
		s.addUser(i)
	}
	s.run()
	return s
}

// run starts the task runner and injects random faults into its proposals.
func (s *feedModel) run() {
	faultRand := rand.New(rand.NewPCG(s.rng.Uint64(), 2))
	_, s.stop = s.w.run(func(c *Config) { pollRarely(c); c.Workers = 2 }, FanOut(), Follow(), DropEdges())
	s.w.mu.Lock()
	s.w.delivery = func() delivery {
		return []delivery{responseDelivered, responseDelivered, responseDelivered, responseLost, delayed}[faultRand.IntN(5)]
	}
	s.w.mu.Unlock()
}

// do proposes op without fault injection and fails the test if it is rejected.
func (s *feedModel) do(op command.Op) command.Outcome {
	s.w.t.Helper()
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	out := s.w.Apply(appPartition, command.Command{Time: time.Now().UnixMilli(), App: someApp, Op: op})
	if out.Fault != nil {
		s.w.t.Fatalf("%+v: %v", op, out.Fault)
	}
	return out
}

func (s *feedModel) waitIdle() {
	s.w.t.Helper()
	s.w.waitIdle()
}

func (s *feedModel) addUser(i int) {
	id, rules, json := entity.NewID(), userRules, fmt.Sprintf(`{"username":"u%d"}`, i)
	if i%5 == 4 {
		rules, json = groupRules, fmt.Sprintf(`{"path":"g%d"}`, i)
		s.groups = append(s.groups, id)
	} else {
		s.users = append(s.users, id)
	}
	s.do(command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: id, JSON: []byte(json)}}})
}

func ref(collection string, id entity.ID) command.Ref {
	return command.Ref{Collection: collection, Target: command.Target{ID: id}}
}

func pick(rng *rand.Rand, ids []entity.ID) entity.ID { return ids[rng.IntN(len(ids))] }

// pickUser returns a random user. A few users are chosen much more often than the rest.
func (s *feedModel) pickUser() entity.ID {
	if s.rng.IntN(3) > 0 {
		return pick(s.rng, s.users[:2])
	}
	return pick(s.rng, s.users)
}

func (s *feedModel) put(owner entity.ID, list byte, activity entity.ID) {
	at := listName{owner, list}
	if s.lists[at] == nil {
		s.lists[at] = map[entity.ID]bool{}
	}
	s.lists[at][activity] = true
}

// distribute adds a newly posted activity to the model's lists.
func (s *feedModel) distribute(by command.Publisher, activity entity.ID) {
	own := by.User
	if own.IsZero() {
		own = by.Group
	}
	s.put(own, keys.Feed, activity)
	if by.Audience != entity.NoAudience {
		s.put(own, keys.Outbox, activity)
	}
	for _, u := range s.users {
		follows, member := s.follows[[2]entity.ID{u, by.User}], s.members[[2]entity.ID{u, by.Group}]
		switch {
		case by.Audience == entity.Followers && follows, by.Audience == entity.Members && member, by.Audience == entity.Friends && follows && member:
			s.put(u, keys.Feed, activity)
		}
	}
}

func (s *feedModel) publisher() (by command.Publisher, ok bool) {
	user, group := s.pickUser(), pick(s.rng, s.groups)
	switch by.Audience = entity.Audience(s.rng.IntN(4)); by.Audience {
	case entity.Followers:
		by.User = user
	case entity.Members:
		by.Group = group
	case entity.Friends:
		by.User, by.Group = user, group
		return by, s.members[[2]entity.ID{user, group}]
	default:
		if by.User = user; s.rng.IntN(2) == 0 {
			by.User, by.Group = entity.ID{}, group
		}
	}
	return by, true
}

func (s *feedModel) post() {
	by, ok := s.publisher()
	if !ok {
		return
	}
	op := command.Post{By: by, Task: entity.NewID(), Create: command.CreateEntities{Rules: activityRules}}
	n := 1 + s.rng.IntN(4)
	if s.rng.IntN(3) == 0 {
		// Post so many activities that delivering them to even a few followers requires a fan-out
		// task.
		n = 100 + s.rng.IntN(200)
	}
	for range n {
		published := []int64{s.rng.Int64N(20), -1 << 63, 1<<63 - 1, -5}[s.rng.IntN(20)/17]
		op.Create.Items = append(op.Create.Items, command.NewEntity{
			ID: entity.NewID(), Created: 3, JSON: fmt.Appendf(nil, `{"verb":"post","published":%d}`, published),
		})
		s.published[op.Create.Items[len(op.Create.Items)-1].ID] = entity.ActivityRef{Published: published}
	}
	for _, e := range s.do(op).Entities {
		s.published[e.ID] = entity.ActivityRef{Seq: e.Seq, Published: s.published[e.ID].Published}
		s.distribute(by, e.ID)
	}
}

func (s *feedModel) activity() (entity.ID, bool) {
	all := slices.SortedFunc(maps.Keys(s.published), func(a, b entity.ID) int { return slices.Compare(a[:], b[:]) })
	if len(all) == 0 {
		return entity.ID{}, false
	}
	return pick(s.rng, all), true
}

func (s *feedModel) linkOne() {
	by, ok := s.publisher()
	activity, some := s.activity()
	if !ok || !some {
		return
	}
	if by.Audience == entity.Friends {
		// Wait for pending tasks. Otherwise, a task that is still copying earlier activities to a
		// new follower's feed would also copy this activity.
		s.waitIdle()
	}
	s.do(command.Post{By: by, Task: entity.NewID(), Create: command.CreateEntities{Rules: activityRules}, Link: activity})
	s.distribute(by, activity)
}

func (s *feedModel) follow() {
	a, b := pick(s.rng, s.users), s.pickUser()
	s.do(command.Connect{Source: ref("users", a), Verb: "following", Target: ref("users", b)})
	if edge := [2]entity.ID{a, b}; !s.follows[edge] {
		s.follows[edge] = true
		for activity := range s.lists[listName{b, keys.Outbox}] {
			s.put(a, keys.Feed, activity)
		}
	}
}

func (s *feedModel) join() {
	u, g := pick(s.rng, s.users), pick(s.rng, s.groups)
	s.do(command.Connect{Source: ref("users", u), Verb: entity.VerbGroups, Target: ref("groups", g), Keep: true})
	s.members[[2]entity.ID{u, g}] = true
}

// leave makes a random user unfollow some users and leave some groups. It first waits for pending
// tasks, because a concurrent fan-out would make the resulting feeds unpredictable.
func (s *feedModel) leave() {
	s.waitIdle()
	u := pick(s.rng, s.users)
	for edge := range maps.Clone(s.follows) {
		if edge[0] == u && edge[1][15]%2 == 0 {
			s.do(command.Disconnect{Source: ref("users", u), Verb: "following", Targets: []command.Ref{ref("users", edge[1])}})
			delete(s.follows, edge)
		}
	}
	for edge := range maps.Clone(s.members) {
		if edge[0] == u && edge[1][15]%2 == 0 {
			s.do(command.Disconnect{Source: ref("users", u), Verb: entity.VerbGroups, Targets: []command.Ref{ref("groups", edge[1])}})
			delete(s.members, edge)
		}
	}
}

func (s *feedModel) unlistSome() {
	s.waitIdle()
	for at, list := range s.lists {
		if len(list) == 0 || at.owner[15]%4 != byte(s.rng.IntN(4)) {
			continue
		}
		collection := "users"
		if slices.Contains(s.groups, at.owner) {
			collection = "groups"
		}
		op := command.Unlist{Owner: ref(collection, at.owner), List: at.list, IDs: []entity.ID{entity.NewID()}}
		for id := range list {
			if op.IDs = append(op.IDs, id); len(op.IDs) == 10 {
				break
			}
		}
		if out := s.do(op); len(out.Entities) != len(op.IDs)-1 || out.Handled != len(op.IDs) {
			s.w.t.Fatalf("removed %d of %d entries, handled %d", len(out.Entities), len(op.IDs)-1, out.Handled)
		}
		for _, id := range op.IDs {
			delete(list, id)
		}
	}
}

// deleteActivities deletes some activities, possibly while they are still being fanned out.
func (s *feedModel) deleteActivities() {
	op := command.DeleteEntities{Collection: "activities"}
	for range s.rng.IntN(40) {
		if id, ok := s.activity(); ok {
			op.IDs = append(op.IDs, id)
		}
	}
	s.do(op)
	for _, id := range op.IDs {
		delete(s.published, id)
		for _, list := range s.lists {
			delete(list, id)
		}
	}
}

func (s *feedModel) deleteOwner() {
	s.waitIdle()
	owners, collection := &s.users, "users"
	if s.rng.IntN(3) == 0 {
		owners, collection = &s.groups, "groups"
	}
	if len(*owners) < 3 {
		return
	}
	id := pick(s.rng, *owners)
	s.do(command.DeleteEntity{Collection: collection, Target: command.Target{ID: id}})
	*owners = slices.DeleteFunc(*owners, func(o entity.ID) bool { return o == id })
	maps.DeleteFunc(s.lists, func(at listName, _ map[entity.ID]bool) bool { return at.owner == id })
	deleted := func(edge [2]entity.ID, _ bool) bool { return edge[0] == id || edge[1] == id }
	maps.DeleteFunc(s.follows, deleted)
	maps.DeleteFunc(s.members, deleted)
}

func (s *feedModel) crash() {
	s.stop()
	s.w.mu.Lock()
	s.w.late = nil // The crash discards the delayed commands.
	s.w.Crash(s.rng)
	s.w.runners = nil
	s.w.mu.Unlock()
	s.run()
}

// compare checks every stored activity list against the model.
func (s *feedModel) compare() {
	s.w.t.Helper()
	v := s.w.Machines.View(appPartition)
	defer v.Close()
	listed := 0
	for i, owners := range [][]entity.ID{s.users, s.groups} {
		for _, id := range owners {
			c, _, err := storage.ReadCollectionID(v, someApp, []string{"users", "groups"}[i])
			if err != nil {
				s.w.t.Fatal(err)
			}
			e, ok, err := storage.ReadEntityByID(v, someApp, c, id)
			if err != nil || !ok {
				s.w.t.Fatalf("owner %s: %v, %v", id, ok, err)
			}
			for _, list := range []byte{keys.Outbox, keys.Feed} {
				var want []entity.ActivityRef
				for activity := range s.lists[listName{id, list}] {
					want = append(want, s.published[activity])
				}
				slices.SortFunc(want, func(a, b entity.ActivityRef) int {
					return cmp.Or(cmp.Compare(b.Published, a.Published), cmp.Compare(b.Seq, a.Seq))
				})
				got := postedIn(s.w, v, entity.End{Collection: c, Seq: e.Seq}, list)
				if listed += len(got); !slices.Equal(got, want) {
					s.w.t.Errorf("list %d of %s has %d activities, want %d", list, id, len(got), len(want))
				}
			}
		}
	}
	n, err := keysUnder(v, keys.KindListed)
	back, err2 := keysUnder(v, keys.KindListedIn)
	if err := errors.Join(err, err2); err != nil || n != listed || back != listed {
		s.w.t.Errorf("got %d list keys and %d reverse keys, want %d of each (error: %v)", n, back, listed, err)
	}
}

func postedIn(w *fakeHost, v *storage.View, owner entity.End, list byte) (found []entity.ActivityRef) {
	it, err := v.Scan(keys.ListRange(appPartition, someApp, owner, list))
	if err != nil {
		w.t.Fatal(err)
	}
	defer it.Close()
	for ok := it.First(); ok; ok = it.Next() {
		_, _, published, seq, _ := keys.DecodeListed(it.Key())
		found = append(found, entity.ActivityRef{Seq: seq, Published: published})
	}
	return found
}

func keysUnder(v *storage.View, kind byte) (n int, err error) {
	it, err := v.Scan(keys.AppRange(appPartition, someApp))
	if err != nil {
		return 0, err
	}
	for ok := it.First(); ok; ok = it.Next() {
		if it.Key()[8] == kind {
			n++
		}
	}
	return n, it.Close()
}

// TestFeedsMatchModel runs random operations on activities, followers and groups while injecting
// proposal faults and power losses. It verifies that every list ends up with the expected
// activities, in order and without duplicates.
func TestFeedsMatchModel(t *testing.T) {
	tasked := map[string]uint64{}
	// Always include seed 3, because the random operations that it generates usually create both a
	// FanOut task and a Follow task.
	seeds := testscale.Pick([]uint64{3}, []uint64{3, 0, 1, 2, 4, 5, 6, 7})
	if testing.Short() { // Use fewer seeds in short mode, which is used with the race detector.
		seeds = seeds[:min(len(seeds), 3)]
	}
	for _, seed := range seeds {
		synctest.Test(t, func(t *testing.T) {
			w := newFakeHost(t, appPartition)
			s := newFeedModel(w, seed)
			for range 60 {
				switch s.rng.IntN(20) {
				case 0, 1, 2, 3, 4:
					s.post()
				case 5:
					s.linkOne()
				case 6, 7, 8, 9, 10, 11:
					s.follow()
				case 12, 13, 14:
					s.join()
				case 15:
					s.leave()
				case 16:
					s.unlistSome()
				case 17:
					s.deleteActivities()
				case 18:
					s.deleteOwner()
				case 19:
					s.crash()
				}
				for _, task := range w.tasks(appPartition, entity.TaskReady) {
					tasked[task.Kind]++
				}
				time.Sleep(time.Duration(s.rng.IntN(300)) * time.Microsecond)
			}
			s.waitIdle()
			s.compare()
			s.stop()
			w.Close()
			if t.Failed() {
				t.Fatalf("seed %d", seed)
			}
		})
	}
	for _, kind := range []string{entity.TaskFanOut, entity.TaskFollow} {
		// Require a Follow task only if the test ran with all random seeds. With fewer seeds, every
		// Follow task may finish before the test observes it.
		expected := !testing.Short() && (testscale.Full || kind == entity.TaskFanOut)
		if tasked[kind] == 0 && expected {
			t.Errorf("no task of kind %s was ever recorded: %v", kind, tasked)
		}
	}
	t.Logf("tasks seen waiting: %v", tasked)
}
