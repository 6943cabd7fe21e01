package raftfsm

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

var postReference = entity.Model{References: []entity.Reference{{Property: "post", Collection: "posts"}}}

// together returns one command with the collections of all changes.
func together(changes ...command.Configure) (all command.Configure) {
	for _, change := range changes {
		all.Collections = append(all.Collections, change.Collections...)
	}
	return all
}

// newInheritingFixture returns a fixture with a post, and a function that returns the creation of a
// like of that post.
func newInheritingFixture(t *testing.T) (f *roomFixture, like func() command.Op) {
	f = newRoomFixture(t)
	f.as(adminCaller, "", f.post())
	post := idOf(f.lastID).String()
	return f, func() command.Op { return f.create("likes", `{"post":"`+post+`"}`) }
}

func TestRuleChangesReachDescendantsOnEveryReplica(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed:", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	type choice struct {
		text   string
		admits func(user int, byParent bool) bool
	}
	roomRules := []choice{
		{"members = ${user}", func(user int, _ bool) bool { return user == 1 }},
		{"members != ${user}", func(user int, _ bool) bool { return user == 2 }},
		{"uuid not in (select room from seats where member = ${user})", func(user int, _ bool) bool { return user != guestCaller }},
		{"true", func(int, bool) bool { return true }},
	}
	postRules := []choice{
		{"readable(room)", func(_ int, byParent bool) bool { return byParent }},
		{"readable(room) or room.members = ${user}", func(user int, byParent bool) bool { return byParent || user == 1 }},
		{"false", func(int, bool) bool { return false }},
	}
	f, like := newInheritingFixture(t)
	f.as(adminCaller, "", f.configure("seats", entity.Model{}, "", ""))
	var room, post choice
	for step := range testscale.Pick(20, 300) {
		var changes []command.Configure
		if step == 0 {
			changes = append(changes, f.configure("likes", postReference, "", "readable(post)"))
		}
		if step == 0 || random.IntN(3) > 0 {
			room = roomRules[random.IntN(len(roomRules))]
			changes = append(changes, f.configure("rooms", entity.Model{}, room.text, ""))
		}
		if step == 0 || random.IntN(2) > 0 {
			post = postRules[random.IntN(len(postRules))]
			changes = append(changes, f.configure("posts", roomReference, post.text, ""))
		}
		random.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })
		f.as(adminCaller, "", together(changes...))
		for _, user := range []int{guestCaller, 1, 2} {
			want := fault.Unauthorized
			if post.admits(user, room.admits(user, false)) {
				want = ""
			}
			f.as(user, want, like())
		}
		f.useProtocol(13 + random.Uint32N(2))
	}
}

func TestImportResolvesInheritedRulesInAnyOrder(t *testing.T) {
	for _, order := range [][]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}} {
		f, like := newInheritingFixture(t)
		changes := []command.Configure{
			f.configure("rooms", entity.Model{}, "members = ${user}", ""),
			f.configure("posts", roomReference, "readable(room)", ""),
			f.configure("likes", postReference, "", "readable(post)"),
		}
		for n, i := range order {
			changes[i].Collections[0].Settings.By = "import"
			f.as(adminCaller, "", changes[i])
			if n < 2 && slices.Contains(order[:n+1], 2) {
				f.as(1, fault.Conflict, like())
			}
		}
		f.as(1, "", like())
		f.as(2, fault.Unauthorized, like())
	}
}

func TestStaleRuleCannotBeInherited(t *testing.T) {
	f, like := newInheritingFixture(t)
	f.as(adminCaller, "", f.configure("posts", roomReference, "", ""))
	for _, replica := range []*fixture{f.fixture, f.cold} {
		replica.editSettings("posts", func(s *entity.Settings) { s.Rules[entity.RuleRead] = mustRule("room.members = ${user}") })
	}
	likes := f.configure("likes", postReference, "", "readable(post)")
	f.as(adminCaller, fault.IllegalArgument, likes)
	f.as(adminCaller, "", together(likes, f.configure("posts", roomReference, "room.members = ${user}", "")))
	f.as(1, "", like())
}
