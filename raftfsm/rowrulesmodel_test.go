package raftfsm

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// note is an entity in the reference model.
type note struct {
	Owner  string   `json:"owner,omitempty"`
	Team   []string `json:"team,omitempty"`
	Shared bool     `json:"shared"`
}

// person is a caller in the reference model: a user identified by ID, or a guest.
type person struct {
	id     string
	groups map[string]bool
}

// naiveRule pairs the source of a rule with a reference implementation.
type naiveRule struct {
	text    string
	matches func(n note, by person, written bool) bool
}

var (
	redGroup, blueGroup = idOf(21).String(), idOf(22).String()
	callers             = []entity.ID{{}, idOf(1), idOf(2)} // a guest and two users
)

func naiveTerms() []naiveRule {
	return []naiveRule{
		{"owner = ${user}", func(n note, by person, _ bool) bool { return by.id != "" && n.Owner == by.id }},
		{"team = ${groups}", func(n note, by person, written bool) bool {
			foreign := func(g string) bool { return !by.groups[g] }
			if written {
				return len(n.Team) > 0 && !slices.ContainsFunc(n.Team, foreign)
			}
			return slices.ContainsFunc(n.Team, func(g string) bool { return by.groups[g] })
		}},
		{"${groups} = '" + redGroup + "'", func(_ note, by person, _ bool) bool { return by.groups[redGroup] }},
		{"shared = true", func(n note, _ person, _ bool) bool { return n.Shared }},
	}
}

func drawRule(t *rapid.T) naiveRule {
	one := rapid.SampledFrom(naiveTerms()).Draw(t, "term")
	other := rapid.SampledFrom(naiveTerms()).Draw(t, "other")
	switch rapid.IntRange(0, 4).Draw(t, "form") {
	case 0:
		return naiveRule{"", func(note, person, bool) bool { return true }}
	case 1:
		return naiveRule{one.text + " and " + other.text, func(n note, by person, w bool) bool { return one.matches(n, by, w) && other.matches(n, by, w) }}
	case 2:
		return naiveRule{one.text + " or " + other.text, func(n note, by person, w bool) bool { return one.matches(n, by, w) || other.matches(n, by, w) }}
	}
	return one
}

// rulesModel is a map-based reference implementation of row-level rules for writes.
type rulesModel struct {
	notes   map[int]note
	members map[entity.ID]map[string]bool
	rules   [4]naiveRule
	stamped bool
}

const notFound, forbidden = fault.ServiceResourceNotFound, fault.Unauthorized

// may returns the error code that is expected when the given person accesses a stored note, or ""
// if the access is allowed. The last argument selects the rule to check in addition to the read
// rule.
func (m *rulesModel) may(id int, by person, which int) fault.Code {
	n, exists := m.notes[id]
	switch {
	case !exists, !m.rules[entity.RuleRead].matches(n, by, false):
		return notFound
	case !m.rules[which].matches(n, by, false):
		return forbidden
	}
	return ""
}

func (m *rulesModel) create(id int, n note, by person) fault.Code {
	if m.stamped {
		if n.Owner != "" && n.Owner != by.id {
			return forbidden
		}
		n.Owner = by.id
	}
	if !m.rules[entity.RuleCreate].matches(n, by, true) {
		return forbidden
	}
	m.notes[id] = n
	return ""
}

func (m *rulesModel) update(id int, n note, by person) fault.Code {
	if code := m.may(id, by, entity.RuleUpdate); code != "" {
		return code
	}
	if m.stamped && n.Owner != m.notes[id].Owner || !m.rules[entity.RuleUpdate].matches(n, by, true) {
		return forbidden
	}
	m.notes[id] = n
	return ""
}

func (m *rulesModel) remove(id int, by person) fault.Code {
	code := m.may(id, by, entity.RuleDelete)
	if code == "" {
		delete(m.notes, id)
	}
	return code
}

func (m *rulesModel) connect(from, to int, by person) fault.Code {
	if code := m.may(from, by, entity.RuleUpdate); code != "" {
		return code
	}
	return m.may(to, by, entity.RuleRead)
}

func drawNote(t *rapid.T) note {
	owner := rapid.SampledFrom(callers).Draw(t, "owner")
	n := note{Team: rapid.SampledFrom([][]string{nil, {redGroup}, {blueGroup}, {redGroup, blueGroup}}).Draw(t, "team"), Shared: rapid.Bool().Draw(t, "shared")}
	if !owner.IsZero() {
		n.Owner = owner.String()
	}
	return n
}

// patchTo returns a patch that turns any note into n.
func patchTo(t testing.TB, n note) []byte {
	t.Helper()
	all := map[string]any{"owner": nil, "team": nil, "shared": n.Shared}
	if n.Owner != "" {
		all["owner"] = n.Owner
	}
	if n.Team != nil {
		all["team"] = n.Team
	}
	text, err := json.Marshal(all)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// TestRowRulesModel changes rules and memberships at random, and verifies that the machine accepts
// exactly the writes that the model allows at the same log position. A second replica applies the
// log in one batch and must agree.
func TestRowRulesModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		f := newFixture(t, 3, 64)
		var log []*raft.Log
		do := func(by command.Caller, op command.Op) fault.Code {
			cmd := command.Command{Time: 1000, App: 16, By: by, Op: op}
			out := f.apply(cmd)[0]
			log = append(log, entryOf(f.index, cmd))
			if out.Fault != nil {
				return out.Fault.Code
			}
			return ""
		}
		for _, id := range []int{1, 2} {
			do(command.Unrestricted(), newOne("users", id, "{}"))
			do(command.Unrestricted(), newOne("groups", 20+id, "{}"))
		}
		m := rulesModel{notes: map[int]note{}, members: map[entity.ID]map[string]bool{idOf(1): {}, idOf(2): {}}}
		for i := range m.rules {
			m.rules[i] = naiveRule{"", func(note, person, bool) bool { return true }}
		}
		for range rapid.IntRange(5, 60).Draw(rt, "steps") {
			user := rapid.SampledFrom(callers).Draw(rt, "user")
			by, caller := person{groups: m.members[user]}, command.Caller{SubjectToRules: true, User: user}
			if !user.IsZero() {
				by.id = user.String()
			}
			id, n := rapid.IntRange(101, 106).Draw(rt, "id"), drawNote(rt)
			var got, want fault.Code
			kind := rapid.IntRange(0, 11).Draw(rt, "kind")
			switch _, exists := m.notes[id]; {
			case kind == 0:
				stamp := ""
				if m.stamped = rapid.Bool().Draw(rt, "stamped"); m.stamped {
					stamp = `{"owner":"${user}"}`
				}
				for i := range m.rules {
					m.rules[i] = drawRule(rt)
				}
				got = do(command.Unrestricted(), settingsOf(t, "notes", stamp, m.rules[0].text, m.rules[1].text, m.rules[2].text, m.rules[3].text).Op)
			case kind == 1 && by.id != "":
				group := rapid.IntRange(21, 22).Draw(rt, "group")
				if name := idOf(group).String(); by.groups[name] {
					delete(by.groups, name)
					got = do(command.Unrestricted(), command.Disconnect{Source: refTo("users", int(user[15])), Verb: entity.VerbGroups, Targets: []command.Ref{refTo("groups", group)}})
				} else {
					by.groups[name] = true
					got = do(command.Unrestricted(), command.Connect{Source: refTo("users", int(user[15])), Verb: entity.VerbGroups, Target: refTo("groups", group)})
				}
			case !exists && kind < 10:
				text, err := json.Marshal(n)
				if err != nil {
					t.Fatal(err)
				}
				want = m.create(id, n, by)
				got = do(caller, newOne("notes", id, string(text)))
			case kind < 6:
				want = m.update(id, n, by)
				got = do(caller, command.UpdateEntity{Rules: typeOf("notes"), Target: command.Target{ID: idOf(id)}, Patch: patchTo(t, n)})
			case kind < 8:
				want = m.remove(id, by)
				got = do(caller, command.DeleteEntity{Collection: "notes", Target: command.Target{ID: idOf(id)}})
			default:
				to := rapid.IntRange(101, 106).Draw(rt, "to")
				want = m.connect(id, to, by)
				got = do(caller, command.Connect{Source: refTo("notes", id), Verb: "likes", Target: refTo("notes", to)})
			}
			if got != want {
				rt.Fatalf("kind %d on note %d (%+v) by %+v: %q, want %q\nrules %q, %q, %q, %q, stamped %v, stored %+v", kind, id, n, by, got, want,
					m.rules[0].text, m.rules[1].text, m.rules[2].text, m.rules[3].text, m.stamped, m.notes[id])
			}
		}
		stored := map[int]note{}
		for _, id := range slices.Sorted(maps.Keys(m.notes)) {
			out := f.apply(command.Command{App: 16, Op: command.Connect{Source: refTo("notes", id), Verb: "seen", Target: refTo("notes", id)}})[0]
			log = append(log, entryOf(f.index, command.Command{App: 16, Op: command.Connect{Source: refTo("notes", id), Verb: "seen", Target: refTo("notes", id)}}))
			var n note
			if out.Fault != nil || json.Unmarshal(out.Entities[0].JSON, &n) != nil {
				rt.Fatalf("note %d: %+v", id, out)
			}
			stored[id] = n
		}
		if d := cmp.Diff(m.notes, stored); d != "" {
			rt.Fatalf("notes (-model +machine):\n%s", d)
		}
		other := newFixture(t, 3, 64)
		other.machine.ApplyBatch(log)
		if f.digest() != other.digest() {
			rt.Fatal("replicas differ")
		}
	})
}
