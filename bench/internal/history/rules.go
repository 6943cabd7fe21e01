package history

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/trellisdb/trellis/bench/internal/client"
)

const (
	writers   = 2  // number of application users that access the test entity
	adminUser = -1 // user index of the administrator, who is not subject to row-level rules
)

// ruleState is the state of the linearizability model for row-level rules. It consists of one
// entity, and the rules and group membership that control access to that entity.
type ruleState struct {
	rule     int // index of the update rule in testRules
	readRule int // 1-based index of the read rule in testRules; 0 means no read rule
	owner    int
	members  [writers]bool // whether each user is a member of the group
	value    uint64
}

// testRules lists the row-level rules under test, each as text and as an equivalent Go predicate.
// The placeholder %s represents the path of the test group, which is also the value of the test
// entity's team property.
var testRules = [...]struct {
	text    string
	matches func(g *ruleState, user int) bool
}{
	{"owner = ${user}", func(g *ruleState, user int) bool { return g.owner == user }},
	{"team = ${groups}", func(g *ruleState, user int) bool { return g.members[user] }},
	{"${groups} = '%s' or owner = ${user}", func(g *ruleState, user int) bool { return g.members[user] || g.owner == user }},
	{"${groups} = '%s' and owner = ${user}", func(g *ruleState, user int) bool { return g.members[user] && g.owner == user }},
	{"false", func(*ruleState, int) bool { return false }},
}

// canWrite reports whether user may change the entity from its current state to next.
func (g *ruleState) canWrite(user int, next *ruleState) bool {
	return user == adminUser || (g.canRead(user) && testRules[g.rule].matches(g, user) && testRules[g.rule].matches(next, user))
}

// canRead reports whether user may read the entity.
func (g *ruleState) canRead(user int) bool {
	return user == adminUser || g.readRule == 0 || testRules[g.readRule-1].matches(g, user)
}

// ruleAction is the type of an operation in the row-level rule workload.
type ruleAction uint8

const (
	actionRead      ruleAction = iota // reads the entity's owner and value, unless the read rule hides the entity
	actionSubscribe                   // reads the entity through the change feed
	actionWrite                       // sets the entity's owner and value
	actionSetRules                    // replaces the collection's rules
	actionAddMember                   // adds a user to the group
	actionRemoveMember
)

// ruleOp is an operation in the row-level rule workload. The Kind and Key fields of its Op are
// unused.
type ruleOp struct {
	Op
	action      ruleAction
	user        int // user that reads or writes, or whose membership changes
	owner       int
	ownerFilter int // user whose entities the live query selects, or adminUser to select all entities
	rule        int
	readRule    int
}

func (o ruleOp) record() Op { return o.Op }

func (o ruleOp) isWrite() bool { return o.action > actionSubscribe }

// String describes the operation.
func (o ruleOp) String() string {
	text := ""
	switch o.action {
	case actionRead:
		text = fmt.Sprintf("user %d reads %s owned by user %d", o.user, formatValue(o.Value), o.owner)
	case actionSubscribe:
		text = fmt.Sprintf("feed of user %d filtered by owner %d → %s owned by user %d", o.user, o.ownerFilter, formatValue(o.Value), o.owner)
	case actionWrite:
		text = fmt.Sprintf("user %d writes %s owned by user %d", o.user, formatValue(o.Value), o.owner)
	case actionSetRules:
		text = "update: " + testRules[o.rule].text
		if o.readRule > 0 {
			text += ", read: " + testRules[o.readRule-1].text
		}
	case actionAddMember:
		text = fmt.Sprintf("user %d joins", o.user)
	case actionRemoveMember:
		text = fmt.Sprintf("user %d leaves", o.user)
	}
	return text + [...]string{"", ": refused", ": unknown"}[o.Outcome]
}

// step reports whether an operation is possible in the current state, and returns the next state.
// It treats a change with an unknown outcome as applied. If such a change never took effect, the
// checker can still accept the history by ordering the change after all other operations.
func (g ruleState) step(o *ruleOp) (possible bool, next ruleState) {
	next = g
	switch o.action {
	case actionRead, actionSubscribe:
		visible := g.canRead(o.user) && (o.action == actionRead || o.ownerFilter == adminUser || o.ownerFilter == g.owner)
		if o.Outcome == Rejected {
			return !visible, g
		}
		return visible && g.owner == o.owner && g.value == o.Value, g
	case actionSetRules:
		next.rule, next.readRule = o.rule, o.readRule
	case actionAddMember:
		next.members[o.user] = true
	case actionRemoveMember:
		next.members[o.user] = false
		return o.Outcome != Rejected || !g.members[o.user], next
	case actionWrite:
		next.owner, next.value = o.owner, o.Value
		allowed := g.canWrite(o.user, &next)
		if !allowed {
			next = g
		}
		return o.Outcome == Unknown || allowed == (o.Outcome == Done), next
	}
	return true, next
}

func ruleModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return ruleState{} },
		Step: func(state, input, _ any) (bool, any) {
			o := input.(ruleOp)
			ok, next := state.(ruleState).step(&o)
			return ok, next
		},
		Equal:             func(a, b any) bool { return a == b },
		DescribeOperation: func(input, _ any) string { return input.(ruleOp).String() },
		DescribeState: func(state any) string {
			g := state.(ruleState)
			return fmt.Sprintf("%s owned by user %d, members %v: %s", formatValue(g.value), g.owner, g.members, ruleOp{action: actionSetRules, rule: g.rule, readRule: g.readRule})
		},
	}
}

// RuleWorkload tests row-level rules. Application users write, read and subscribe to an entity.
// Concurrently, an administrator changes the collection's rules, the entity's owner and the members
// of a group that the rules refer to. A RuleWorkload is not safe for concurrent use.
type RuleWorkload struct {
	sideWorkload[ruleOp]                 // The workload's first client is the administrator.
	users                [writers]string // UUIDs of the application users
	subscribers          [1 + writers]subscriber
}

// NewRuleWorkload creates the application users and returns the workload. The configuration is the
// same as for [NewRecorder], except that only the first application is used and cfg.Mix is ignored.
// The cluster should be healthy during the call.
func NewRuleWorkload(ctx context.Context, cfg Config) (_ *RuleWorkload, err error) {
	g := &RuleWorkload{}
	admin := client.Application{Target: cfg.Apps[0], Nodes: cfg.Nodes}
	q := admin.Caller(0)
	defer func() { err = errors.Join(err, q.Close()) }()
	// Remove the default permissions, because they let users add themselves to any group. The
	// server rejects row-level rules that refer to groups while users have that ability.
	for _, role := range []string{"guest", "default"} {
		path := admin.Path("roles", role, "permissions")
		if err := q.Call(ctx, http.MethodDelete, path+"?permission=get,put,post,delete:/**", nil, "", nil); err != nil && client.StatusOf(err) != http.StatusNotFound {
			return nil, err
		}
	}
	if err := q.Call(ctx, http.MethodPost, admin.Path("roles", "default", "permissions"), map[string]string{"permission": "get,put:/${data}/**"}, "", nil); err != nil {
		return nil, err
	}
	cfg.Apps = []client.Target{admin.Target}
	for i := range g.users {
		name := fmt.Sprintf("%s-writer%d", cfg.Collection, i)
		password := fmt.Sprintf("%x-sunny-day", cfg.Seed)
		var created struct{ Entities []struct{ UUID string } }
		if err := q.Call(ctx, http.MethodPost, admin.Path("users"), map[string]string{"username": name, "password": password}, name, &created); err != nil {
			return nil, err
		}
		var grant struct {
			Token string `json:"access_token"`
		}
		in := map[string]string{"grant_type": "password", "username": name, "password": password}
		if err := q.Call(ctx, http.MethodPost, admin.Path("token"), in, "", &grant); err != nil {
			return nil, err
		}
		switch {
		case len(created.Entities) != 1:
			return nil, fmt.Errorf("create user %s: response has %d entities, want 1", name, len(created.Entities))
		case grant.Token == "":
			return nil, fmt.Errorf("sign in as user %s: response has no access token", name)
		}
		g.users[i] = created.Entities[0].UUID
		user := admin.Target
		user.Token = grant.Token
		cfg.Apps = append(cfg.Apps, user)
	}
	g.sideWorkload, err = newSideWorkload[ruleOp](cfg, "ruled", 1+writers)
	g.setUp, g.perform = g.createCollection, g.randomOperation
	return g, err
}

func teamOf(collection string) string { return collection + "-team" }

// createCollection creates the group, the entity and the rules for a new collection, so that the
// server's state matches the zero value of ruleState.
func (g *RuleWorkload) createCollection(ctx context.Context, collection string) bool {
	team := teamOf(collection)
	created, ok := g.call(ctx, g.clients[0], http.MethodPost, []string{"groups"}, map[string]any{"path": team})
	if !ok {
		return false
	}
	var page struct{ Entities []struct{ UUID string } }
	if err := json.Unmarshal(created.body, &page); err != nil || len(page.Entities) != 1 {
		g.clients[0].addViolation("creating group %s returned status %d: %.200q", team, created.status, created.body)
		return false
	}
	return g.mustCall(ctx, http.MethodPost, []string{collection}, map[string]any{"name": "it", "owner": g.users[0], "team": page.Entities[0].UUID, "value": Absent}) &&
		g.mustCall(ctx, http.MethodPut, []string{collection, "_settings"}, ruleBody(0, 0, team))
}

func ruleBody(rule, readRule int, team string) any {
	text := func(rule int) string {
		return strings.ReplaceAll(testRules[rule].text, "%s", team)
	}
	rules := map[string]string{"update": text(rule)}
	if readRule > 0 {
		rules["read"] = text(readRule - 1)
	}
	return map[string]any{"rules": rules}
}

// randomOperation performs a random operation on the collection's entity as client c.
func (g *RuleWorkload) randomOperation(ctx context.Context, c *session, collection string) ruleOp {
	team := teamOf(collection)
	o := ruleOp{action: actionWrite, user: c.id - 1, owner: c.rng.IntN(writers), rule: c.rng.IntN(len(testRules))}
	if c.rng.IntN(2) == 0 {
		o.readRule = 1 + c.rng.IntN(len(testRules))
	}
	if roll := c.rng.IntN(10); roll == 0 {
		o.action = actionRead
	} else if roll == 1 {
		o.action = actionSubscribe
		g.watch(ctx, c, collection, &o)
		return o
	} else if o.user == adminUser && roll < 8 {
		o.action, o.user = actionSetRules+ruleAction(c.rng.IntN(3)), c.rng.IntN(writers)
	}
	entity := []string{collection, "it"}
	var resp response
	var responded bool
	switch o.action {
	case actionRead:
		resp, responded = g.send(ctx, c, &o.Op, http.MethodGet, entity, nil)
	case actionWrite:
		o.Value = uint64(c.id)<<clientShift | c.next
		resp, responded = g.send(ctx, c, &o.Op, http.MethodPut, entity, map[string]any{"owner": g.users[o.owner], "value": o.Value})
	case actionSetRules:
		resp, responded = g.send(ctx, c, &o.Op, http.MethodPut, []string{collection, "_settings"}, ruleBody(o.rule, o.readRule, team))
	case actionAddMember:
		resp, responded = g.send(ctx, c, &o.Op, http.MethodPost, []string{"groups", team, "users", g.users[o.user]}, nil)
	case actionRemoveMember:
		resp, responded = g.send(ctx, c, &o.Op, http.MethodDelete, []string{"groups", team, "users", g.users[o.user]}, nil)
	}
	switch {
	case !responded:
		o.Outcome = Unknown
	case o.action == actionRead && resp.status == http.StatusOK:
		g.recordRead(c, &o, resp)
	case resp.status/100 == 2:
	case o.action == actionWrite && o.user != adminUser && resp.status == http.StatusUnauthorized,
		o.action <= actionWrite && o.user != adminUser && resp.isNotFound(), o.action == actionRemoveMember && resp.isNotFound():
		o.Outcome = Rejected
	default:
		c.addViolation("%s in %s returned status %d: %.200q", o, collection, resp.status, resp.body)
		o.Outcome = Unknown
	}
	return o
}

// watch reads the entity through a live query, which may be filtered by owner.
func (g *RuleWorkload) watch(ctx context.Context, c *session, collection string, o *ruleOp) {
	f := &g.subscribers[c.id]
	f.selectCollection(c, collection, 1+writers)
	o.ownerFilter = f.condition - 1
	ql := ""
	if o.ownerFilter != adminUser {
		ql = fmt.Sprintf("owner = '%s'", g.users[o.ownerFilter])
	}
	g.readFeed(ctx, c, f, ql, &o.Op, func() {
		o.Outcome = Rejected
		for _, e := range f.rows {
			o.Outcome = Done
			o.Value = e.Value
			o.owner = slices.Index(g.users[:], e.Owner)
		}
	})
}

// recordRead stores the value and the owner from a read response in o.
func (g *RuleWorkload) recordRead(c *session, o *ruleOp, resp response) {
	var page struct {
		Entities []struct {
			Owner string
			Value uint64
		}
	}
	if err := json.Unmarshal(resp.body, &page); err != nil || len(page.Entities) != 1 {
		c.addViolation("read returned an invalid response: %.200q", resp.body)
		o.Outcome = Unknown
		return
	}
	o.Value = page.Entities[0].Value
	o.owner = 0
	if page.Entities[0].Owner == g.users[1] {
		o.owner = 1
	}
}

// Summary returns a one-line summary of the recorded operations.
func (g *RuleWorkload) Summary() string {
	var allowed, rejected, unknown, changes, feedReads int
	for _, ops := range g.done {
		for _, o := range ops {
			switch {
			case o.action == actionRead:
			case o.action == actionSubscribe && o.Outcome != Unknown:
				feedReads++
			case o.action == actionSubscribe:
			case o.action != actionWrite || o.user == adminUser:
				changes++
			case o.Outcome == Done:
				allowed++
			case o.Outcome == Rejected:
				rejected++
			default:
				unknown++
			}
		}
	}
	return fmt.Sprintf("rules: %d user writes allowed, %d rejected, %d unknown; %d changes to rules, owners and groups; %d change feed reads checked", allowed, rejected, unknown, changes, feedReads)
}

// Check verifies that the history of each entity is linearizable. A user's write must be accepted
// if and only if the rule, owner and group membership at its linearization point allow it, and
// reads must observe only accepted writes. See [History.Check] for the arguments.
func (g *RuleWorkload) Check(limit time.Duration, dir string) (CheckResult, error) {
	return g.check(ruleModel(), limit, dir)
}
