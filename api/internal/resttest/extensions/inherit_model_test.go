package extensions_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/entity"
)

// chainLevels lists the collections of a chain. The reference "parent" of each targets the previous
// collection.
var chainLevels = [...]struct {
	name, onDelete string
	isList         bool
}{{name: "blogs"}, {"posts", "cascade", false}, {"comments", "clear", false}, {"likes", "cascade", true}}

type chainEntity struct {
	id           string
	level, owner int
	open         bool
	parents      []*chainEntity
}

// chainRule is a rule with its naive evaluation. written selects the version that a user writes.
type chainRule struct {
	text   string
	admits func(user int, e *chainEntity, written bool) bool
}

// chainRules holds the read rule of a collection, and the rule for all of its writes.
type chainRules struct{ read, write chainRule }

// chainLink is a grant or a ban.
type chainLink struct {
	collection, target string
	user               int
}

// chain is an application together with a model of its data and rules. User 0 is in the group
// "staff", and user 1 has the property "pro".
type chain struct {
	*resttest.ModeledApp
	random   *rand.Rand
	users    [2]resttest.Member
	rules    [len(chainLevels)]chainRules
	entities []*chainEntity
	links    map[chainLink]string // UUIDs
	streams  map[string]*resttest.LiveClient
}

func (c *chain) canRead(user int, e *chainEntity) bool {
	return c.rules[e.level].read.admits(user, e, false)
}

func (c *chain) canUpdate(user int, e *chainEntity) bool {
	return c.canRead(user, e) && c.rules[e.level].write.admits(user, e, false)
}

func (c *chain) randomTest() chainRule {
	has := func(collection string, user int, e *chainEntity) bool {
		return c.links[chainLink{collection, e.id, user}] != ""
	}
	tests := []chainRule{
		{"owner = ${user}", func(user int, e *chainEntity, _ bool) bool { return e.owner == user }},
		{"isOpen = true", func(_ int, e *chainEntity, _ bool) bool { return e.open }},
		{"${groups} = 'staff'", func(user int, _ *chainEntity, _ bool) bool { return user == 0 }},
		{"${user.pro} = true", func(user int, _ *chainEntity, _ bool) bool { return user == 1 }},
		{"created <= ${now + 900000}", func(int, *chainEntity, bool) bool { return true }},
		{"uuid in (select target from grants where member = ${user})", func(user int, e *chainEntity, _ bool) bool { return has("grants", user, e) }},
		{"uuid not in (select target from bans where member = ${user})", func(user int, e *chainEntity, _ bool) bool { return !has("bans", user, e) }},
	}
	return tests[c.random.IntN(len(tests))]
}

func inheriting(text string, allows func(int, *chainEntity) bool) chainRule {
	return chainRule{text, func(user int, e *chainEntity, written bool) bool {
		allowed := 0
		for _, parent := range e.parents {
			if allows(user, parent) {
				allowed++
			}
		}
		return allowed > 0 && (!written || allowed == len(e.parents))
	}}
}

func (c *chain) randomRule(level int) chainRule {
	a, b := c.randomTest(), c.randomTest()
	if level > 0 {
		a = inheriting("readable(parent)", c.canRead)
		if c.random.IntN(3) == 0 {
			a = inheriting("updatable(parent)", c.canUpdate)
		}
	}
	switch c.random.IntN(5) {
	case 0:
		return chainRule{a.text + " and " + b.text, func(user int, e *chainEntity, w bool) bool { return a.admits(user, e, w) && b.admits(user, e, w) }}
	case 1, 2:
		return chainRule{a.text + " or " + b.text, func(user int, e *chainEntity, w bool) bool { return a.admits(user, e, w) || b.admits(user, e, w) }}
	}
	return a
}

// deploy applies rules, and reports whether they are within the limits.
func (c *chain) deploy(rules [len(chainLevels)]chainRules) bool {
	collections := apitest.Object{
		"users":  apitest.Object{"readOnly": []string{"pro"}},
		"grants": apitest.Object{},
		"bans":   apitest.Object{"unique": [][]string{{"target", "member"}}},
	}
	for i, level := range chainLevels {
		write := rules[i].write.text
		settings := apitest.Object{"rules": apitest.Object{"read": rules[i].read.text, "create": write, "update": write, "delete": write}}
		if i > 0 {
			settings["references"] = apitest.Object{"parent": apitest.Object{"collection": chainLevels[i-1].name, "onDelete": level.onDelete, "list": level.isList}}
		}
		collections[level.name] = settings
		c.Logf("%s: read: %s; write: %s", level.name, rules[i].read.text, write)
	}
	config, _ := json.Marshal(apitest.Object{"version": 1, "access": "owner", "groups": []string{"staff"}, "collections": collections})
	a, err := c.Do("PUT", c.ManagementPath+"/config?allowDestructive=true&allowWidening=true", c.Admin, string(config))
	if err != nil {
		c.Fatal(err)
	}
	if a.Status == 400 && strings.Contains(a.Body, "at most 16 subqueries") {
		return false
	}
	if a.Status != 200 {
		c.Fatalf("got %d %s", a.Status, a.Body)
	}
	c.rules = rules
	return true
}

// changeRules replaces some rules in one deployment.
func (c *chain) changeRules() {
	for deployed := false; !deployed; {
		next := c.rules
		for level := range next {
			if next[level].read.text == "" || c.random.IntN(3) == 0 {
				next[level] = chainRules{c.randomRule(level), c.randomRule(level)}
			}
		}
		deployed = c.deploy(next)
	}
}

func (c *chain) at(level int) []*chainEntity {
	return slices.DeleteFunc(slices.Clone(c.entities), func(e *chainEntity) bool { return e.level != level })
}

// write sends a user's write, and compares its result with the model. An administrator repeats a
// denied write.
func (c *chain) write(user int, allowed bool, method, path, body string) apitest.Response {
	c.Helper()
	c.Logf("user %d: %s %s %s", user, method, path, body)
	a := c.users[user].Request(method, path, body)
	if (a.Status == 200) != allowed || a.Status >= 409 {
		c.Fatalf("got %d %s, want allowed to be %t", a.Status, a.Body, allowed)
	}
	if !allowed {
		return c.OK(method, path, body)
	}
	return a
}

func (c *chain) create(user, level int) {
	e := &chainEntity{level: level, owner: user, open: c.random.IntN(3) > 0}
	body := apitest.Object{"owner": c.users[user].ID, "isOpen": e.open}
	if candidates := c.at(level - 1); len(candidates) > 0 {
		first, second := candidates[c.random.IntN(len(candidates))], candidates[c.random.IntN(len(candidates))]
		e.parents = []*chainEntity{first}
		body["parent"] = first.id
		if chainLevels[level].isList {
			e.parents = append(e.parents, second)
			body["parent"] = []string{first.id, second.id}
		}
	}
	refersToHidden := slices.ContainsFunc(e.parents, func(parent *chainEntity) bool { return !c.canRead(user, parent) })
	allowed := c.rules[level].write.admits(user, e, true) && !refersToHidden
	text, _ := json.Marshal(body)
	e.id = apitest.UUIDOf(c.T, c.write(user, allowed, "POST", "/"+chainLevels[level].name, string(text)))
	c.entities = append(c.entities, e)
}

// remove deletes an entity from the model, with its cascade.
func (c *chain) remove(e *chainEntity) {
	c.entities = slices.DeleteFunc(c.entities, func(other *chainEntity) bool { return other == e })
	for _, child := range c.at(e.level + 1) {
		switch {
		case !slices.Contains(child.parents, e):
		case chainLevels[child.level].onDelete == "clear":
			child.parents = nil
		default:
			c.remove(child)
		}
	}
}

func (c *chain) toggle(l chainLink) {
	c.Log("toggle", l)
	if id := c.links[l]; id != "" {
		c.OK("DELETE", "/"+l.collection+"/"+id, "")
		delete(c.links, l)
		return
	}
	c.links[l] = resttest.UUIDOf(c.Rest, "POST", "/"+l.collection, `{"target":%q,"member":%q}`, l.target, c.users[l.user].ID)
}

// change makes one random change in the application and in the model.
func (c *chain) change() {
	user, kind := c.random.IntN(len(c.users)), c.random.IntN(12)
	if kind < 2 || len(c.entities) == 0 {
		c.create(user, c.random.IntN(len(chainLevels)))
		return
	}
	e := c.entities[c.random.IntN(1+c.random.IntN(len(c.entities)))] // Ancestors tend to come first.
	path := "/" + chainLevels[e.level].name + "/" + e.id
	switch {
	case kind < 5:
		allowed := c.canUpdate(user, e)
		e.open = !e.open
		allowed = allowed && c.rules[e.level].write.admits(user, e, true)
		c.write(user, allowed, "PUT", path, fmt.Sprintf(`{"isOpen":%t}`, e.open))
	case kind < 7:
		c.toggle(chainLink{"grants", e.id, user})
	case kind < 9:
		c.toggle(chainLink{"bans", e.id, user})
	case kind < 11:
		c.changeRules()
	default:
		c.write(user, c.canUpdate(user, e), "DELETE", path, "")
		c.remove(e)
		for level := range chainLevels {
			awaitCount(c.ModeledApp, chainLevels[level].name, len(c.at(level)))
		}
	}
}

// checkList compares a list and a live query with the readable entities of a level. If parent is
// not nil, they select its children.
func (c *chain) checkList(user, level int, parent *chainEntity) {
	c.Helper()
	name, condition := chainLevels[level].name, ""
	if parent != nil {
		condition = "parent = " + parent.id
	}
	var want, listed, streamed []string
	for _, e := range c.at(level) {
		if c.canRead(user, e) && (parent == nil || slices.Contains(e.parents, parent)) {
			want = append(want, e.id)
		}
	}
	for _, e := range c.users[user].OK("GET", "/"+name+"?limit=1000&ql="+strings.ReplaceAll(condition, " ", "+"), "").Entities() {
		listed = append(listed, e["uuid"].(string))
	}
	key := fmt.Sprint(user, name, condition)
	if c.streams[key] == nil {
		c.streams[key] = resttest.Follow(c.users[user].Rest, name, condition)
	}
	c.streams[key].CatchUp()
	for _, row := range slices.Sorted(maps.Keys(c.streams[key].Rows)) {
		streamed = append(streamed, strings.TrimPrefix(row, "0"))
	}
	slices.Sort(want)
	slices.Sort(listed)
	if !slices.Equal(listed, want) || !slices.Equal(streamed, want) {
		c.Fatalf("user %d, %s, %q: got the list %v and the stream %v, want %v", user, name, condition, listed, streamed, want)
	}
}

func (c *chain) check() {
	c.Helper()
	for user := range c.users {
		for level := 1; level < len(chainLevels); level++ {
			c.checkList(user, level, nil)
		}
		if posts := c.at(1); len(posts) > 0 {
			c.checkList(user, 2, posts[0])
		}
		if len(c.entities) > 0 {
			e := c.entities[c.random.IntN(len(c.entities))]
			a := c.users[user].Request("GET", "/"+chainLevels[e.level].name+"/"+e.id, "")
			if (a.Status == 200) != c.canRead(user, e) {
				c.Fatalf("user %d, entity %s: got %d %s", user, e.id, a.Status, a.Body)
			}
		}
	}
}

func TestInheritedAccessAgreesWithModel(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a random history of writes and deployments")
	}
	r := apitest.NewClusterRest(t)
	for round := range testscale.Pick(1, 20) {
		seed := rand.Uint64()
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := &chain{random: rand.New(rand.NewPCG(seed, 0)), links: map[chainLink]string{}, streams: map[string]*resttest.LiveClient{}}
			c.ModeledApp = resttest.NewModeledApp(&apitest.Rest{T: t, Server: r.Server}, fmt.Sprint("chain", round), "")
			c.users = [2]resttest.Member{c.SignUp("ana"), c.SignUp("bo")}
			c.changeRules()
			c.OK("POST", "/groups/staff/users/ana", "")
			c.OK("PUT", "/users/bo", `{"pro":true}`)
			for i := range 3 * len(chainLevels) {
				c.create(i%2, i/3)
			}
			for range testscale.Pick(30, 60) {
				c.change()
				c.check()
			}
		})
	}
	r.CheckConsistency()
	for p := entity.Partition(1); p <= 2; p++ {
		digests, agree, err := r.Cluster.Servers[0].Node.Verifier().Verify(t.Context(), p)
		if err != nil || !agree {
			t.Errorf("partition %d has the digests %v: %v", p, digests, err)
		}
	}
}
