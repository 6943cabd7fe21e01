package functions_test

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func mentions(s *resttest.Shop, a apitest.Result, texts ...string) {
	s.T.Helper()
	for _, text := range texts {
		if !strings.Contains(a.Text, text) {
			s.T.Errorf("got %.2000s, want %s", a.Text, text)
		}
	}
}

func checkConsistency(s *resttest.Shop) {
	s.T.Helper()
	(&apitest.Rest{T: s.T, Server: s.Server}).CheckConsistency()
}

// newSteppedShop calls before with the number of each command of a kind that is about to be
// proposed.
func newSteppedShop(t *testing.T, kind command.Kind, before func(s *resttest.Shop, step int64) error, configure ...func(*server.Config)) *resttest.Shop {
	var steps atomic.Int64
	var s atomic.Pointer[resttest.Shop]
	s.Store(newGatedShop(t, 512<<20, resttest.Evaluators, func(_ context.Context, cmd command.Command) error {
		if cmd.Kind() == kind {
			return before(s.Load(), steps.Add(1))
		}
		return nil
	}, configure...))
	return s.Load()
}

func TestMigrationsRunOnceInOrder(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(3)
	const code = resttest.Evaluators + resttest.DoubleCode + `
export const away = migration({collection: 'cube', rename: {n: 'm'}})
export const add = migration({collection: 'cubes'}, (ctx, {m, ...e}) => ({...e, n: m + 1}))
export const idle = migration({collection: 'absent', set: {a: 1}})
export const hook = before('cubes', () => { throw new Rejection('no') }), trigger = after('cubes', ctx => ctx.collection('notes').create({name: 'x'}))`
	for range 2 {
		s.DeployConfirmed(code)
		mentions(s, s.Migrated("double finished, away finished, add finished, idle finished"), `"processed":3,"changed":3`)
		s.WantCubesTotal(9)
		wantNotes(s, "[]")
		s.OK(s.Manage("DELETE", ""))
	}
	s.Deploy(code)
	s.Fails("404 entity_not_found", "no callable", resttest.FunctionCall(s.AdminToken, "double", "{}"))
	for problem, code := range map[string]string{
		"renamed migration":   strings.Replace(code, "double", "twice", 1),
		"needs another name":  strings.Replace(code, "'cube'", "'notes'", 1),
		"exactly once":        code + "; export const again = double",
		"option collection":   `export const m = migration({}, () => {})`,
		"built-in collection": `export const m = migration({collection: 'roles'}, () => {})`,
		"not both":            `export const m = migration({collection: 'notes', set: {a: 1}}, () => {})`,
		"rename, remove or":   `export const m = migration({collection: 'notes'})`,
		"must map names":      `export const m = migration({collection: 'notes', rename: ['a']})`,
		"top-level property":  `export const m = migration({collection: 'notes', remove: ['a.b']})`,
		"set by the server":   `export const m = migration({collection: 'notes', rename: {uuid: 'id'}})`,
		"changed only once":   `export const m = migration({collection: 'notes', rename: {a: 'b'}, set: {B: 1}})`,
	} {
		s.Fails("400 illegal_argument", problem, s.Deployment(code))
	}
	checkConsistency(s)
}

func TestDeclarativeMigration(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/cubes", `[{"name":"a","Price":9007199254740993,"x":1,"y":2,"old":true}, {"name":"b","x":3}, {"name":"c","unit":"m"}]`)
	etag := s.AsAdmin("GET", "/cubes/c", nil).Header.Get("ETag")
	const code = `export const m = migration({collection: 'cubes', rename: {price: 'amount', x: 'y', y: 'x'}, remove: ['old'], set: {unit: 'm'}})`
	s.DeployConfirmed(code)
	mentions(s, s.AsAdmin("GET", "/cubes/a", nil), `"name":"a","x":2,"y":1,"amount":9007199254740993,"unit":"m",`)
	mentions(s, s.AsAdmin("GET", "/cubes/b", nil), `"name":"b","y":3,"unit":"m",`)
	mentions(s, s.AsAdmin("GET", "/cubes?ql=x=2", nil), `"name":"a"`)
	if got := s.AsAdmin("GET", "/cubes/c", nil).Header.Get("ETag"); got != etag || got == "" {
		t.Errorf("unchanged entity has the ETag %q, want %q", got, etag)
	}
	checkConsistency(s)
}

// cubeMigrations declares a migration of cubes for each element, which is a handler or a list of
// options.
func cubeMigrations(chain ...string) (code string) {
	for i, m := range chain {
		format := "export const m%d = migration({collection: 'cubes', %s});"
		if strings.Contains(m, "=>") {
			format = "export const m%d = migration({collection: 'cubes'}, %s);"
		}
		code += fmt.Sprintf(format, i, m)
	}
	return code
}

func TestRenamesAreCheckedAgainstGuards(t *testing.T) {
	const (
		rename, swap = `rename: {a: 'b'}`, `rename: {a: 'b', b: 'a'}`
		idle, move   = `(ctx, e) => e`, `(ctx, {a, ...e}) => ({...e, b: a})`
		hideA, hideB = `{"hidden": ["a"]}`, `{"hidden": ["b"]}`
		ownA, ownB   = `{"readOnly": ["a"]}`, `{"readOnly": ["b"]}`
		readA, readB = `{"rules": {"read": "a.x = 1"}}`, `{"rules": {"read": "b.x = 1"}}`
		readBoth     = `{"rules": {"read": "a = 1 and b = 2"}}`
	)
	s := resttest.NewShop(t, resttest.Evaluators)
	for i, c := range []struct {
		name, entity, active, next string // next is empty if the settings stay
		chain                      []string
		problem                    string // empty if the deployment is valid
	}{
		{"handler follows", `{"A": {"X": 1}}`, readA, "", []string{rename, idle}, "move property a.x to b.x, but the read rule"},
		{"swap under a rule", `{"a": 1, "b": 2}`, readBoth, "", []string{swap}, "the read rule"},
		{"swap with its rule", `{"a": 1}`, readBoth, `{"rules": {"read": "b = 1 and a = 2"}}`, []string{swap}, ""},
		{"round trip", `{"a": {"x": 1}}`, readA, "", []string{rename, `rename: {b: 'a'}`}, ""},
		{"new value", `{"a": {"x": 1}}`, readA, "", []string{`(ctx, e) => ({...e, a: {x: 2}, version: 1})`}, ""},
		{"rename with its rule", `{"a": {"x": 1}, "b": {"x": 1}}`, readA, readB, []string{move}, ""},
		{"temporary name", `{"a": 1}`, hideA, "", []string{`rename: {a: 't'}, set: {a: 2}`, `rename: {t: 'b'}`}, "expose property a as b"},
		{"hidden swap", `{"a": 1, "b": 2}`, hideA, "", []string{swap}, "expose property a as b"},
		{"wrong new name", `{"a": 1}`, hideA, `{"hidden": ["c"]}`, []string{rename}, "expose property a as b"},
		{"swap with its setting", `{"a": 1, "b": 1, "c": 1}`, hideA, hideB, []string{swap}, ""},
		{"both names", `{"a": 1}`, hideA, `{"hidden": ["a", "b"]}`, []string{move}, ""},
		{"equal constant", `{"a": false}`, hideA, "", []string{`set: {b: false}`}, ""},
		{"hidden removal", `{"a": 1}`, hideA, "", []string{`remove: ['a'], set: {b: 1}`}, ""},
		{"readOnly", `{"a": 1}`, ownA, "", []string{rename}, "the setting readOnly"},
		{"immutable", `{"a": 1}`, `{"immutable": ["a"]}`, "", []string{rename}, "the setting immutable"},
		{"unique", `{"a": 1}`, `{"unique": [["a"]]}`, "", []string{rename}, "the setting unique"},
		{"stamp", `{"a": 1}`, `{"stamp": {"a": 1}}`, "", []string{rename}, "the setting stamp"},
		{"sequence", `{"a": 1}`, `{"sequences": {"a": {}}}`, "", []string{rename}, "the setting sequences"},
		{"rule with the wrong new name", `{"a": {"x": 1}}`, readA, `{"rules": {"read": "c.x = 1"}}`, []string{rename}, "a.x to b.x"},
		{"cleared", `{"b": 2}`, `{}`, ownB, []string{`remove: ['b']`}, ""},
	} {
		t.Log(c.name)
		// A migration runs once per name, so each case has its own names and its own collection.
		id := fmt.Sprintf("case%dm", i)
		collection := id + "cubes"
		code := strings.NewReplacer("'cubes'", "'"+collection+"'", "const m", "const "+id).Replace(cubeMigrations(c.chain...))
		s.AsAdmin("POST", "/"+collection, c.entity)
		s.OK(s.Deploys("allowDestructive=true", `{"`+collection+`": `+c.active+`}`, ""))
		deploy := s.Deploys("allowDestructive=true&allowWidening=true", `{"`+collection+`": `+cmp.Or(c.next, c.active)+`}`, code)
		if c.problem == "" {
			s.OK(deploy)
		} else {
			s.Fails("409 conflict", c.problem, deploy)
		}
	}
}

func TestRenameIsCheckedAgainstReferences(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	id := s.AsAdmin("POST", "/cubes", `{"n": 1}`).Str("entities", 0, "uuid")
	s.AsAdmin("POST", "/cubes", `{"a": "`+id+`"}`)
	rename := cubeMigrations(`rename: {a: 'b'}`)
	for _, c := range [][2]string{ // The rule of the second case would make the first one invalid.
		{`{"cubes": {"references": {"a": {"collection": "cubes"}}}}`, "the setting references"},
		{`{"cubes": {}, "notes": {"references": {"cube": {"collection": "cubes"}}, "rules": {"read": "not cube.a = 1"}}}`, "the read rule of collection notes"},
	} {
		collections, problem := c[0], c[1]
		s.OK(s.Deploys("allowDestructive=true&allowWidening=true", collections, ""))
		s.Fails("409 conflict", problem, s.Deploys("allowDestructive=true", collections, rename))
	}
	s.OK(s.Deploys("allowDestructive=true&allowWidening=true", `{"cubes": {}, "notes": {}}`, ""))
	s.Fails("409 conflict", "vector in property", s.Deploys("allowDestructive=true", `{"cubes": {"vectors": ["b"]}}`, cubeMigrations(`rename: {n: 'b'}`)))
	mentions(s, s.OK(s.Deploys("", `{}`, `export const typo = migration({collection: 'cbues', remove: ['a']})`)), "collection cbues does not exist")
}

func TestHandlerChangesTheCaseOfAName(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/cubes", `{"name": "c", "Price": 9007199254740993, "Unit": "m"}`)
	s.DeployConfirmed(`export const m = migration({collection: 'cubes'}, (ctx, {Price, ...e}) => ({...e, price: Price}))`)
	mentions(s, s.AsAdmin("GET", "/cubes/c", nil), `"price":9007199254740993,"Unit":"m"`)
}

func TestRestoreKeepsMigrationsOfConcurrentWrite(t *testing.T) {
	var importing atomic.Bool
	s := newSteppedShop(t, command.KindRestoreSettings, func(s *resttest.Shop, _ int64) error {
		if importing.Swap(false) { // The import is about to lock the empty collection.
			s.AsAdmin("POST", "/cubes", `{"n": 2}`)
		}
		return nil
	})
	s.CreateCubes(1)
	file := (&resttest.TransferEnv{Server: s.Server, T: t}).Export("shop", s.AdminToken, "&collection=cubes")
	s.DeployConfirmed(resttest.Evaluators + resttest.DoubleCode)
	s.AsAdmin("DELETE", "/cubes/c0", nil)
	importing.Store(true)
	s.Fails("412 precondition_failed", "migration double",
		apitest.Call{Method: "POST", Path: resttest.ShopManagement + "/import?part=entities&replace=true", Token: s.AdminToken, Body: file})
	s.Migrated("double finished")
}

func TestMigrationKeepsConcurrentWrites(t *testing.T) {
	s := newSteppedShop(t, command.KindBuildStep, func(s *resttest.Shop, step int64) error {
		switch step {
		case 1: // The step has read the entities.
			s.AsAdmin("PUT", "/cubes/c5", `{"n": 100}`)
			s.AsAdmin("DELETE", "/cubes/c6", nil)
			s.AsAdmin("POST", "/cubes", `{"n": 1000}`)
		case 2: // The first entities have been copied.
			s.AsAdmin("PUT", "/cubes/c7", `{"n": 10}`)
			s.AsAdmin("DELETE", "/cubes/c8", nil)
			s.AsAdmin("POST", "/cubes/c9/likes/cubes/c10", nil)
			s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/cubes/c11", Token: s.AdminToken, Type: "image/png", Body: "pixels"})
			s.WantCubesTotal(1406)
			s.Migrated("double running")
		case 3:
			return fault.New(fault.Overloaded, "injected")
		}
		return nil
	})
	s.CreateCubes(300)
	s.DeployConfirmed(resttest.Evaluators + resttest.DoubleCode)
	s.AwaitDeployment("active")
	s.WantCubesTotal(2 * 1406)
	mentions(s, s.AsAdmin("GET", "/cubes/c9", nil), `"connections"`)
	mentions(s, s.OK(apitest.Call{Path: resttest.ShopPath + "/cubes/c11", Token: s.AdminToken, Header: map[string]string{"Accept": "image/png"}}), "pixels")
	checkConsistency(s)
}

func TestBusyEntityDoesNotStarveMigration(t *testing.T) {
	// The delay lets the clients write between every read of the build and its step.
	s := newSteppedShop(t, command.KindBuildStep, func(*resttest.Shop, int64) error { time.Sleep(20 * time.Millisecond); return nil })
	s.CreateCubes(3)
	increment := resttest.ShopRequest(s.AdminToken, "POST", "/_batch", `{"operations": [{"method": "PUT", "path": "/cubes/c1", "add": {"n": 1}}]}`)
	writes := repeatDuring(s, increment, func() {
		s.DeployConfirmed(resttest.Evaluators + `export const add = migration({collection: 'cubes'}, (ctx, e) => { e.n += 1000 })`)
		s.AwaitDeployment("active")
	})
	s.WantCubesTotal(3003 + int(writes))
}

func TestFailedMigrationChangesNothing(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(500)
	s.AsAdmin("PUT", "/cubes/_settings", `{"schema": {"properties": {"n": {"maximum": 10}}}, "unique": [["slug"]]}`)
	last := s.AsAdmin("GET", "/cubes/c499", nil).Str("entities", 0, "uuid")
	for statement, problem := range map[string]string{
		"throw new Error('typo')":                   "typo",
		"throw new Rejection('odd')":                "odd",
		"return {n: 2}":                             "whole entity",
		"return null":                               "whole entity",
		"return ctx.collection('notes').create({})": "can only read",
		"e.n = 6":        "maximum",
		"e.slug = 'c0'":  "unique key (slug)",
		"e.slug = ['a']": "must not be arrays",
	} {
		code := strings.Replace(resttest.DoubleCode, "e.n *=", "e.slug = e.name; if (e.name == 'c499') "+statement+"; e.n *=", 1)
		mentions(s, s.Fails("409 conflict", problem, resttest.Confirmed(s.Deployment(code))), last)
		s.WantCubesTotal(500)
	}
	s.Migrated("")
	mentions(s, s.AsAdmin("GET", "/cubes/_settings", nil), `"state":"failed"`, last)
	s.Fails("409 conflict", "must not change property disabled", resttest.Confirmed(s.Deployment(`export const m = migration({collection: 'users', set: {disabled: true}})`)))
	checkConsistency(s)
}

func TestMigrationKeepsDigitsFilesAndAccounts(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	const ids = `[9007199254740992,9007199254740993]`
	s.AsAdmin("PUT", "/cubes/_settings", `{"fields": "none", "stamp": {"owner": "${user}"}, "readOnly": ["ids"]}`)
	s.AsAdmin("POST", "/cubes", `[{"name": "a", "old": `+ids+`, "text": "`+strings.Repeat("x", 600<<10)+`"}, {"name": "b", "Old": 1}, {"name": "c"}]`)
	s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/cubes/b", Token: s.AdminToken, Type: "image/png", Body: "pixels"})
	s.DeployConfirmed(`
export const move = migration({collection: 'cubes'}, async (ctx, {old, ...e}) => ({...e, ids: old, owner: (await ctx.collection('users').get('lee')).uuid, peers: await ctx.collection('cubes').count()}))
export const greet = migration({collection: 'users'}, (ctx, user) => ({...user, greeting: 'Hi ' + user.username}))`)
	s.Migrated("move finished, greet finished")
	mentions(s, s.AsAdmin("GET", "/cubes/a", nil), `"ids":`+ids, `"owner"`)
	mentions(s, s.AsAdmin("GET", "/cubes/b", nil), `"ids":1`, `"peers":3`, `"content-length":6`)
	mentions(s, s.OK(apitest.Call{Method: "GET", Path: resttest.ShopPath + "/users/me", Token: s.LeeToken}), "Hi lee")
	s.UserToken("acme/shop", "lee", "pw4lee")
	checkConsistency(s)
}

func TestRenamePassesEveryEntityThatAWriteAccepts(t *testing.T) {
	if testing.Short() {
		t.Skip("migrates entities of several megabytes")
	}
	s := resttest.NewShop(t, resttest.Evaluators)
	numbers := make([]string, 50_001)
	for i := range numbers {
		numbers[i] = fmt.Sprint(1<<62 + i)
	}
	values := map[string]string{
		"text": `"` + strings.Repeat("x", 4_900_000) + `"`, "numbers": "[" + strings.Join(numbers, ",") + "]", "spellings": `[{"a":1,"A":2}]`, "nested": `{"a":1,"A":2}`,
	}
	for name, value := range values {
		s.AsAdmin("POST", "/cubes", `{"name":"`+name+`","Amount":7,"price":`+value+`}`)
	}
	s.DeployConfirmed(`export const first = migration({collection: 'cubes'}, (ctx, {price, ...rest}) => ({...rest, amount: price}))
export const second = migration({collection: 'cubes', rename: {amount: 'total'}})`)
	s.AwaitDeployment("active")
	for _, name := range []string{"text", "numbers"} {
		if !strings.Contains(s.AsAdmin("GET", "/cubes/"+name, nil).Text, `"total":`+values[name]) {
			t.Errorf("entity %s has lost its value", name)
		}
	}
}

func TestMigrationResetsLiveQueriesAndKeepsCursors(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(4)
	inShop := *s.Server
	inShop.App = resttest.ShopPath
	live := resttest.Follow(&apitest.Rest{T: t, Server: &inShop, Token: s.AdminToken}, "cubes", "n = 2")
	live.CatchUp()
	const sorted = "/cubes?ql=select+*+order+by+name&limit=2"
	cursor := s.AsAdmin("GET", sorted, nil).Str("cursor")
	s.DeployConfirmed(`export const m = migration({collection: 'cubes'}, (ctx, e) => ({first: 1, ...e, n: 2}))`)
	if live.CatchUp(); len(live.Rows) != 4 {
		t.Errorf("live query has the rows %v, want all 4", live.Rows)
	}
	if got := s.AsAdmin("GET", sorted+"&cursor="+cursor, nil).Each("entities", "name"); fmt.Sprint(got) != "[c2 c3]" {
		t.Errorf("got the second page %v, want [c2 c3]", got)
	}
}

func TestMigrationIsChargedToQuotas(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	if _, err := s.Node.Propose(t.Context(), s.Application().Number, command.Command{Op: command.SetQuota{Bytes: new(int64(1 << 20)), UserBytes: new(int64(1 << 20))}}); err != nil {
		t.Fatal(err)
	}
	for range 20 {
		s.OK(resttest.ShopRequest(s.LeeToken, "POST", "/cubes", `{"n": 1}`))
	}
	grow := func(bytes int) apitest.Call {
		return resttest.Confirmed(s.Deployment(fmt.Sprintf(`export const grow = migration({collection: 'cubes'}, (ctx, e) => { e.text = 'x'.repeat(%d) })`, bytes)))
	}
	s.Fails("409 conflict", "quota", grow(100_000))
	s.OK(grow(1000))
	checkConsistency(s) // It recounts the usage of the application and of each user.
}
