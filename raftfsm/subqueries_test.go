package raftfsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	isRoomMember = "room in (select room from seats where member = ${user})"
	guestCaller  = 0
	adminCaller  = -1
	testRoom     = 0xab
)

var (
	seatKey       = entity.Model{Keys: [][]string{{"room", "member"}}}
	roomReference = entity.Model{References: []entity.Reference{{Property: "room", Collection: "rooms"}}}
)

// roomFixture has users 1 and 2 and a room. It also applies each command to a replica with empty
// caches, and compares the results.
type roomFixture struct {
	*fixture
	cold   *fixture
	lastID int
}

func newRoomFixture(t *testing.T) *roomFixture {
	f := &roomFixture{fixture: newFixture(t, testPartition, 0), cold: newFixture(t, testPartition, 0), lastID: 1000}
	f.as(adminCaller, "", newOne("users", 1, `{}`), newOne("users", 2, `{}`), newOne("rooms", testRoom, fmt.Sprintf(`{"members":[%q]}`, idOf(1))))
	t.Cleanup(func() {
		if f.mustVerify(); f.digest() != f.cold.digest() {
			t.Error("replicas differ")
		}
	})
	return f
}

func (f *roomFixture) as(user int, want fault.Code, ops ...command.Op) {
	f.t.Helper()
	for _, op := range ops {
		cmd := command.Command{Time: 1000, App: entity.FirstApp, Op: op}
		if user != adminCaller {
			cmd.By = command.Caller{SubjectToRules: true, User: idOf(user)}
		}
		f.cold.machine = f.cold.open(testPartition, 0)
		out, other := f.apply(cmd)[0], f.cold.apply(cmd)[0]
		if (out.Fault == nil) != (want == "") || out.Fault != nil && out.Fault.Code != want || out.Work != other.Work {
			f.t.Fatalf("%T: got %v, want %q; costs are %d and %d", op, out.Fault, want, out.Work, other.Work)
		}
	}
}

func (f *roomFixture) configure(collection string, m entity.Model, read, create string) command.Configure {
	put := settingsOf(f.t, collection, "", read, create, "", "").Op.(command.PutSettings)
	return command.Configure{Collections: []command.CollectionChange{{Settings: put, Model: m, Changed: command.ModelKeys | command.ModelReferences}}}
}

// create returns the creation of an entity, in whose JSON $room, $1 and $2 represent UUIDs.
func (f *roomFixture) create(collection, json string) command.Op {
	f.lastID++
	room := idOf(testRoom).String()
	return newOne(collection, f.lastID, strings.NewReplacer("$room", room, "$ROOM", strings.ToUpper(room), "$1", idOf(1).String(), "$2", idOf(2).String()).Replace(json))
}

func (f *roomFixture) post() command.Op { return f.create("posts", `{"room":"$room"}`) }

func TestRuleSubqueriesFailClosed(t *testing.T) {
	for text, allowed := range map[string]int{isRoomMember: 1, strings.Replace(isRoomMember, " in", " not in", 1): 2} {
		f := newRoomFixture(t)
		f.as(adminCaller, "", f.configure("seats", seatKey, "false", "false"), f.configure("posts", entity.Model{}, "", text),
			f.create("seats", `{"room":"$ROOM","member":"$1"}`), f.create("seats", `{"room":" $room","member":"$2"}`))
		f.as(allowed, "", f.post(), f.create("posts", `{"room":"$ROOM"}`))
		f.as(3-allowed, fault.Unauthorized, f.post())
		f.as(guestCaller, fault.Unauthorized, f.post())
		for _, json := range []string{`{}`, `{"room":[]}`, `{"room":["$room",1]}`, `{"room":"$room "}`, `{"room":1}`} {
			f.as(allowed, fault.Unauthorized, f.create("posts", json))
		}
		// User 1 has a seat in only one of the two rooms, and a written list must satisfy the rule
		// throughout.
		f.as(1, fault.Unauthorized, f.create("posts", `{"room":["$room","$1"]}`), f.create("posts", `{"room":"$1","room":"$room"}`))
		f.as(allowed, "", f.create("posts", `{"room":["$room"]}`))
	}
}

func TestCostlyRuleDoesNotRevealEntity(t *testing.T) {
	rooms := make([]string, 5000)
	for i := range rooms {
		rooms[i] = idOf(10_000 + i).String()
	}
	for protocol, want := range map[uint32]fault.Code{13: fault.RequestTooLarge, 14: fault.ServiceResourceNotFound} {
		f := newRoomFixture(t)
		read := strings.Repeat(isRoomMember+" or ", 3) + isRoomMember
		f.as(adminCaller, "", f.configure("seats", seatKey, "", ""), f.configure("posts", entity.Model{}, read, ""),
			f.create("posts", `{"room":["`+strings.Join(rooms, `","`)+`"]}`))
		f.protocol = protocol
		f.cold.protocol = protocol
		f.as(1, want, command.DeleteEntity{Collection: "posts", Target: command.Target{ID: idOf(f.lastID)}})
	}
}

func TestProbeSeesEarlierOperationsButNotItsOwnWrite(t *testing.T) {
	f := newRoomFixture(t)
	f.as(adminCaller, "", f.configure("seats", seatKey, "", isRoomMember+" or invited = true"), f.configure("posts", entity.Model{}, "", isRoomMember),
		f.configure("rooms", entity.Model{}, "uuid"+strings.TrimPrefix(isRoomMember, "room"), ""), f.configure("links", roomReference, "", ""))
	f.as(1, fault.Unauthorized, f.create("seats", `{"room":"$room","member":"$1"}`))
	join := f.create("seats", `{"room":"$room","member":"$1","invited":true}`)
	leave := command.DeleteEntity{Collection: "seats", Target: command.Target{ID: idOf(f.lastID)}}
	link := func() command.Op { return f.create("links", `{"room":"$room"}`) }
	f.as(1, fault.Unauthorized, command.Batch{Ops: []command.Op{join, f.post(), leave, f.post()}})
	f.as(1, fault.InvalidReference, command.Batch{Ops: []command.Op{join, link(), leave, link()}})
	f.as(1, "", command.Batch{Ops: []command.Op{join, f.post(), link(), link()}})
	f.as(adminCaller, "", command.ClearStep{Collection: "seats", Seqs: []entity.Seq{1}})
	f.as(1, fault.Unauthorized, f.post())
}

func TestProbeWaitsForKeyAndTestsEveryDuplicate(t *testing.T) {
	const duplicates = 20
	f := newRoomFixture(t)
	for i := range duplicates {
		f.as(adminCaller, "", f.create("seats", fmt.Sprintf(`{"room":"$room","a":1.50,"b":true,"c":"<É>","n":%d}`, i)))
	}
	unless := func(n int) command.Op {
		return f.configure("posts", entity.Model{}, "", fmt.Sprintf("room not in (select room from seats where a = 1.5 and b = true and c = '<é>' and n = %d)", n))
	}
	f.as(adminCaller, "", f.configure("seats", entity.Model{Keys: [][]string{{"room", "a", "b", "c"}}}, "", ""), unless(duplicates))
	for seq := range entity.Seq(duplicates) {
		f.as(1, fault.Conflict, f.post())
		f.as(adminCaller, "", command.ReindexStep{Collection: "seats", Seqs: []entity.Seq{seq + 1}})
	}
	f.as(1, "", f.post())
	for n := range duplicates {
		f.as(adminCaller, "", unless(n))
		f.as(1, fault.Unauthorized, f.post())
	}
}

func TestSettingsKeepWhatRulesNeed(t *testing.T) {
	f := newRoomFixture(t)
	const read = isRoomMember + " or room.members = ${user}"
	posts, seats := f.configure("posts", roomReference, read, ""), f.configure("seats", seatKey, "", "")
	f.as(adminCaller, fault.IllegalArgument, posts)
	f.as(adminCaller, "", command.Configure{Collections: slices.Concat(posts.Collections, seats.Collections)})
	f.as(adminCaller, fault.IllegalArgument,
		f.configure("posts", entity.Model{}, read, ""),
		f.configure("posts", roomReference, "room.team = ${groups:admin}", ""),
		command.Configure{Drop: []string{"seats"}},
	)
	f.as(adminCaller, "", command.Configure{Drop: []string{"seats", "posts"}})
	if got := f.peek("rooms").Settings.Dependents; len(got) > 0 {
		t.Errorf("dropped collection is still a dependent: %v", got)
	}
}

func TestInnerPropertiesOfReadRuleStayIndexed(t *testing.T) {
	f := newRoomFixture(t)
	f.as(adminCaller, "", f.create("rooms", wideNote()), f.configure("posts", roomReference, "room.shared = ${user}", "room.other = 1"))
	if got := f.peek("rooms").Settings.Plan.Required; !slices.Equal(got, []string{"shared"}) {
		t.Errorf("required properties are %q, want shared", got)
	}
	f.as(1, fault.EntityTooLarge, f.create("rooms", oversizedNote()))
	f.as(adminCaller, "", f.configure("posts", roomReference, "", ""))
	f.as(1, "", f.create("rooms", oversizedNote()))
}

func TestRuleOfOlderReleaseKeepsItsMeaningUntilSaved(t *testing.T) {
	f := newRoomFixture(t)
	forged := func() command.Op { return f.create("posts", `{"room":{"members":"$2"}}`) }
	f.as(adminCaller, "", f.configure("seats", seatKey, "", ""), f.configure("posts", roomReference, "", ""))
	for _, replica := range []*fixture{f.fixture, f.cold} {
		replica.editSettings("posts", func(s *entity.Settings) { s.Rules[entity.RuleCreate] = mustRule("room.members = ${user}") })
	}
	f.as(adminCaller, "", f.configure("rooms", entity.Model{}, "", ""))
	f.as(2, fault.InvalidReference, forged()) // The rule accepts the entity.
	f.as(1, fault.Unauthorized, f.post())
	f.as(adminCaller, "", command.PutSettings{Collection: "posts", Task: entity.NewID()})
	f.as(2, fault.Unauthorized, forged(), f.post())
	f.as(1, "", f.post())
}

func TestUnlistedRulesRestrictWrites(t *testing.T) {
	f := newRoomFixture(t)
	// saveUnlisted stores a rule as release 0.3 did, without the paths that it reads from rooms.
	saveUnlisted := func(create string) {
		f.as(adminCaller, "", f.configure("posts", roomReference, "", create))
		for _, replica := range []*fixture{f.fixture, f.cold} {
			replica.editSettings("rooms", func(s *entity.Settings) {
				s.Dependents[0].Paths = nil
				s.Dependents[0].Listed = false
			})
		}
	}
	for _, name := range []string{"isOpen", "isFree"} {
		bypasses := func() []command.Op {
			return []command.Op{f.create("rooms", `{"`+name+`":[true]}`), f.create("rooms", `{"`+strings.ToLower(name)+`":true}`), f.create("posts", `{"n":[1,2]}`)}
		}
		saveUnlisted("room.other = true")
		f.as(1, "", bypasses()[0])
		saveUnlisted("n = 1 or room." + name + " = true")
		for _, listed := range []bool{false, true} {
			d := f.peek("rooms").Settings.Dependents[0]
			if d.Listed != listed {
				t.Errorf("got %+v, want Listed to be %t", d, listed)
			}
			f.as(1, fault.IllegalArgument, bypasses()...)
			f.as(adminCaller, "", command.Reindex{Collection: "posts"})
		}
	}
}

func TestImportedRuleWaitsForItsInnerCollection(t *testing.T) {
	f := newRoomFixture(t)
	posts := f.configure("posts", entity.Model{}, "", strings.Replace(isRoomMember, " in", " not in", 1))
	posts.Collections[0].Settings.By = "import"
	f.as(adminCaller, "", posts)
	f.as(1, fault.Conflict, f.post())
	f.as(adminCaller, "", f.configure("seats", seatKey, "", ""))
	f.as(1, "", f.post())

	withoutKey := f.configure("seats", entity.Model{}, "", "")
	withoutKey.Restore = true
	f.as(adminCaller, "", f.create("seats", `{"room":"$room","member":"$2"}`), withoutKey)
	f.as(1, fault.Conflict, f.post())
	f.as(adminCaller, "", command.ReindexStep{Collection: "seats", Seqs: []entity.Seq{1}})
	f.as(1, "", f.post())
	f.as(2, fault.Unauthorized, f.post())
}

func TestLookupExistsWhileRulesNeedIt(t *testing.T) {
	f := newRoomFixture(t)
	set := func(collection, create string, want int) {
		t.Helper()
		f.as(adminCaller, "", f.configure(collection, entity.Model{}, "", create))
		if got := f.peek("seats").Settings.Plan.Constraints; len(got) != want {
			t.Fatalf("got %v, want %d lookups", got, want)
		}
	}
	set("seats", "", 0)
	set("posts", isRoomMember, 1)
	set("seats", isRoomMember, 1)
	f.as(adminCaller, "", f.create("seats", `{"room":["$2","$ROOM"],"member":[3,"$1"]}`), f.create("seats", `{"room":"$2","member":"$1"}`))
	set("seats", "", 1)
	f.as(1, "", f.post())
	f.as(2, fault.Unauthorized, f.post())
	set("posts", "", 0)
}

func deleteTestRoom() command.Op {
	return command.DeleteEntity{Collection: "rooms", Target: command.Target{ID: idOf(testRoom)}}
}

func TestUserCannotCreateTargetOfDanglingReference(t *testing.T) {
	for _, read := range []string{"room.members = ${user}", isRoomMember} {
		f := newRoomFixture(t)
		f.as(adminCaller, "", f.post(), deleteTestRoom(), f.configure("seats", seatKey, "", ""), f.configure("posts", roomReference, read, ""))
		again := newOne("rooms", testRoom, `{}`)
		f.as(2, fault.Conflict, again)
		f.as(adminCaller, "", command.ReindexStep{Collection: "posts", Seqs: []entity.Seq{1}})
		f.as(2, fault.Conflict, again)
		f.as(2, "", f.create("rooms", `{}`))
		f.as(adminCaller, "", again)
	}
}

func TestKeyedSubqueryNeedsReferenceOfItsColumn(t *testing.T) {
	f := newRoomFixture(t)
	seats := f.configure("seats", entity.Model{Keys: seatKey.Keys, References: roomReference.References}, "", "")
	unreferenced := f.configure("posts", entity.Model{}, isRoomMember, "")
	f.as(adminCaller, "", f.configure("seats", seatKey, "", ""), unreferenced)
	f.as(adminCaller, fault.IllegalArgument, seats)
	f.as(adminCaller, "", f.configure("posts", roomReference, isRoomMember, ""), seats)
	f.as(adminCaller, fault.IllegalArgument, unreferenced)
}

func TestNotInIsFalseForDeletedTarget(t *testing.T) {
	f := newRoomFixture(t)
	cascading := entity.Model{References: []entity.Reference{{Property: "room", Collection: "rooms", OnDelete: entity.Cascade}}}
	f.as(adminCaller, "", f.configure("posts", cascading, "a = 1 and room not in (select uuid from rooms where members = ${user})", ""),
		f.create("posts", `{"a":1,"room":"$room"}`), f.create("posts", `{"a":1,"room":"$room"}`))
	remove := func(id int) command.Op {
		return command.DeleteEntity{Collection: "posts", Target: command.Target{ID: idOf(id)}}
	}
	f.as(2, "", remove(f.lastID-1))
	f.as(1, fault.ServiceResourceNotFound, remove(f.lastID))
	f.as(adminCaller, "", deleteTestRoom())
	f.as(1, fault.ServiceResourceNotFound, remove(f.lastID))
}

func TestProbeWaitsForRestoreOfInnerCollection(t *testing.T) {
	f := newRoomFixture(t)
	lock, unlock := f.configure("seats", seatKey, "false", "false"), f.configure("seats", seatKey, "", "")
	lock.Restore, lock.Collections[0].Settings.By = true, entity.RestoreLockPrefix
	f.as(adminCaller, "", unlock, f.configure("posts", entity.Model{}, "", strings.Replace(isRoomMember, " in", " not in", 1)), lock)
	f.as(1, fault.Conflict, f.post())
	f.as(adminCaller, "", unlock)
	f.as(1, "", f.post())
}

func TestUnresolvedRulePreventsDropOfInnerCollection(t *testing.T) {
	f := newRoomFixture(t)
	posts := f.configure("posts", entity.Model{}, "", isRoomMember)
	posts.Collections[0].Settings.By = "import"
	f.as(adminCaller, "", posts)
	f.as(adminCaller, fault.IllegalArgument, command.Configure{Drop: []string{"seats"}})
	f.as(adminCaller, "", command.Configure{Drop: []string{"seats", "posts"}})
}

func TestLimitsOfInnerCollection(t *testing.T) {
	f := newRoomFixture(t)
	f.as(adminCaller, "", f.configure("seats", seatKey, "", ""))
	dependent := func(n, property int) command.Op {
		return f.configure(fmt.Sprintf("c%ds", n), entity.Model{}, fmt.Sprintf("%s and p%d = 1)", strings.TrimSuffix(isRoomMember, ")"), property), "")
	}
	for n := range 64 {
		f.as(adminCaller, "", dependent(n, n%31)) // The 32nd property is member.
	}
	f.as(adminCaller, fault.IllegalArgument, dependent(64, 0), dependent(0, 31))
}
