package resttest_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/fault"
)

const doubleCode = `export const double = migration({collection: 'cubes'}, (ctx, e) => { e.n *= 2 });`

// createCubes creates the entities c0, c1, … with n = 1.
func (s *shop) createCubes(count int) {
	s.T.Helper()
	list := make([]apitest.Object, count)
	for i := range list {
		list[i] = apitest.Object{"name": fmt.Sprint("c", i), "n": 1}
	}
	s.rest("POST", "/cubes", list)
}

func (s *shop) cubesTotal(want int) {
	s.T.Helper()
	s.returns(fmt.Sprint(want), s.eval("read", "return (await c('cubes').all()).reduce((sum, e) => sum + e.n, 0)"))
}

// migrated waits until no migration runs, and checks "name state changed/processed" of each.
func (s *shop) migrated(want string) apitest.Result {
	s.T.Helper()
	s.waitForQueue(0)
	a := s.OK(s.manage("GET", "/migrations"))
	var got []string
	for i, name := range a.Each("data", "name") {
		got = append(got, fmt.Sprintf("%s %s %v/%v", name, a.Str("data", i, "state"), a.Get("data", i, "changed"), a.Get("data", i, "processed")))
	}
	if strings.Join(got, ", ") != want {
		s.T.Fatalf("got %s, want %s", a.Text, want)
	}
	return a
}

func (s *shop) mentions(a apitest.Result, texts ...string) {
	s.T.Helper()
	for _, text := range texts {
		if !strings.Contains(a.Text, text) {
			s.T.Errorf("got %.2000s, want %s", a.Text, text)
		}
	}
}

// newSteppedShop calls before with the number of each step that is about to propose writes.
func newSteppedShop(t *testing.T, before func(s *shop, step int64) error) *shop {
	var steps atomic.Int64
	var s atomic.Pointer[shop]
	s.Store(newGatedShop(t, 256<<20, evaluators, func(_ context.Context, cmd command.Command) error {
		if commit, ok := cmd.Op.(command.Commit); ok && commit.Progress != nil && len(commit.Ops) > 0 {
			return before(s.Load(), steps.Add(1))
		}
		return nil
	}))
	return s.Load()
}

func TestMigrationsRunOnceInOrder(t *testing.T) {
	s := newShop(t, evaluators)
	s.createCubes(3)
	const code = evaluators + doubleCode + `
export const add = migration({collection: 'cube'}, (ctx, e) => e.name == 'c0' ? ctx.collection('cubes').delete(e) : {...e, n: e.n + 1})
export const hook = before('cubes', () => { throw new Rejection('no') }), trigger = after('cubes', ctx => ctx.collection('notes').create({name: 'x'}))`
	for range 2 {
		s.deploy(code)
		s.migrated("double finished 3/3, add finished 3/3")
		s.cubesTotal(6)
		s.hasNotes("[]")
		s.OK(s.manage("DELETE", ""))
	}
	s.deploy(code)
	s.OK(s.manage("POST", "/migrations/double/rerun"))
	s.migrated("add finished 3/3, double finished 2/2")
	s.cubesTotal(12)
	s.fails("404 entity_not_found", "no callable", functionCall(s.admin, "double", "{}"))
	for problem, code := range map[string]string{
		"renamed migration":   strings.Replace(code, "double", "twice", 1),
		"needs another name":  strings.Replace(code, "'cube'", "'notes'", 1),
		"exactly once":        code + "; export const again = double",
		"option collection":   `export const m = migration({}, () => {})`,
		"built-in collection": `export const m = migration({collection: 'roles'}, () => {})`,
	} {
		s.fails("400 illegal_argument", problem, s.deployment(code))
	}
}

func TestOvertakenMigrationStartsAgain(t *testing.T) {
	s := newShop(t, evaluators)
	s.createCubes(3)
	const late = `export const late = migration({collection: 'cubes'}, (ctx, e) => {
		if (e.m) e.n += e.m; else if (e.name == 'c2') throw new Error('no m') })`
	s.deploy(evaluators + late)
	s.migrated("late failed 0/2")
	s.deploy(evaluators + `export const early = migration({collection: 'cubes'}, (ctx, e) => { e.m = 10 });` + late)
	s.migrated("early finished 3/3, late finished 3/3")
	s.cubesTotal(33)
}

func TestMigrationKeepsConcurrentWrites(t *testing.T) {
	s := newSteppedShop(t, func(s *shop, step int64) error {
		switch step {
		case 1:
			s.rest("PUT", "/cubes/c5", `{"n": 100}`)
			s.rest("DELETE", "/cubes/c6", nil)
			s.rest("POST", "/cubes", `{"n": 1000}`)
		case 3:
			return fault.New(fault.Overloaded, "injected")
		case 4:
			s.OK(s.manage("POST", "/migrations/double/cancel"))
		}
		return nil
	})
	s.createCubes(40)
	s.deploy(evaluators + doubleCode)
	s.migrated("double canceled 5/5")
	s.deploy(evaluators)
	s.migrated("double removed 5/5")
	s.deploy(evaluators + `export const first = migration({collection: 'notes'}, () => {});` + doubleCode)
	s.migrated("double canceled 5/5, first pending 0/0")
	s.OK(s.manage("POST", "/migrations/double/retry"))
	s.migrated("double finished 40/40, first finished 0/0")
	s.cubesTotal(2 * 1138)
}

func TestFailedMigrationResumesAtItsEntity(t *testing.T) {
	s := newShop(t, evaluators)
	s.createCubes(9)
	s.rest("PUT", "/cubes/_settings", `{"schema": {"properties": {"n": {"maximum": 10}}}}`)
	large := s.rest("PUT", "/cubes/c6", `{"n": 6}`).Str("entities", 0, "uuid")
	for statement, problem := range map[string]string{
		"throw new Error('typo')":                   "typo",
		"throw new Rejection('odd')":                "odd",
		"return {n: 2}":                             "whole entity",
		"return null":                               "whole entity",
		"return ctx.collection('cubes').create({})": "its own collection",
	} {
		s.deploy(strings.Replace(doubleCode, "e.n *=", "if (e.name == 'c3') "+statement+"; e.n *=", 1))
		s.mentions(s.migrated("double failed 3/3"), problem)
	}
	s.deploy(evaluators + doubleCode)
	s.mentions(s.migrated("double failed 6/6"), large, "maximum")
	s.rest("PUT", "/cubes/c6", `{"n": 1}`)
	s.OK(s.manage("POST", "/migrations/double/retry"))
	s.migrated("double finished 9/9")
	s.cubesTotal(18)
}

func TestMigrationKeepsDigitsFilesAndAccounts(t *testing.T) {
	s := newShop(t, evaluators)
	const ids = `[9007199254740992,9007199254740993]`
	s.rest("PUT", "/cubes/_settings", `{"fields": "none", "stamp": {"owner": "${user}"}, "readOnly": ["ids"]}`)
	s.rest("POST", "/cubes", `[{"name": "a", "old": `+ids+`, "text": "`+strings.Repeat("x", 600<<10)+`"}, {"name": "b", "Old": 1}, {"name": "c"}]`)
	s.OK(apitest.Call{Method: "PUT", Path: shopPath + "/cubes/b", Token: s.admin, Type: "image/png", Body: "pixels"})
	s.deploy(`
export const move = migration({collection: 'cubes'}, async (ctx, {old, ...e}) => ({...e, ids: old, owner: (await ctx.collection('users').get('lee')).uuid, peers: await ctx.collection('cubes').count()}))
export const greet = migration({collection: 'users'}, (ctx, user) => ({...user, greeting: 'Hi ' + user.username}))`)
	s.migrated("move finished 3/3, greet finished 1/1")
	s.mentions(s.rest("GET", "/cubes/a", nil), `"ids":`+ids, `"owner"`)
	s.mentions(s.rest("GET", "/cubes/b", nil), `"ids":1`, `"peers":3`, `"content-length":6`)
	s.mentions(s.OK(apitest.Call{Method: "GET", Path: shopPath + "/users/me", Token: s.user}), "Hi lee")
}

func TestMigrationDryRun(t *testing.T) {
	s := newShop(t, evaluators)
	s.createCubes(4)
	s.rest("PUT", "/cubes/c3", `{"n": 5}`)
	s.deploy(evaluators + strings.Replace(doubleCode, "e.n *=", "if (e.name == 'c2') throw new Error('typo'); e.n *=", 1))
	s.migrated("double failed 2/2")
	c := s.manage("POST", "/migrations/dry-run")
	s.mentions(s.OK(c), `"state":"failed"`, "typo")
	body := apitest.Object{
		"code":        prelude + doubleCode + `export const add = migration({collection: 'cubes'}, (ctx, e) => { e.n++ }), idle = migration({collection: 'users'}, () => {})`,
		"collections": apitest.Object{"cubes": apitest.Object{"schema": apitest.Object{"properties": apitest.Object{"n": apitest.Object{"const": 3}}}}},
	}
	c.Body = body
	a := s.OK(c)
	s.mentions(a, `"collection":"cubes","processed":4,"changed":4,"invalid":1,"violations"`)
	body["cursor"] = a.Str("data", "cursor")
	s.mentions(s.OK(c), `"collection":"users","processed":1,"changed":0,"invalid":0}`)
	s.migrated("double failed 2/2")
	s.cubesTotal(10)
}

func TestImportedCopyDoesNotRepeatMigrations(t *testing.T) {
	s := newShop(t, evaluators)
	s.createCubes(3)
	app := strings.TrimSuffix(functionsPath, "/functions")
	export := func() string {
		return s.OK(apitest.Call{Method: "GET", Path: shopPath + "/export?format=ndjson", Token: s.admin}).Text
	}
	old := export()
	const code = evaluators + doubleCode + `export const half = migration({collection: 'cubes'}, (ctx, e) => e.name == 'c1' || {...e, n: e.n + 1})`
	s.deploy(code)
	s.migrated("double finished 3/3, half failed 1/1")

	to := shopIn(apitest.NewWorld(t))
	load := func(file string) apitest.Result {
		return to.OK(apitest.Call{Method: "POST", Path: app + "/import?part=entities", Token: to.admin, Type: "application/x-ndjson", Body: file})
	}
	to.mentions(load(export()), "migration half may have processed only some")
	to.deploy(code)
	to.migrated("double finished 0/0, half failed 0/0")
	to.fails("409 conflict", "partly migrated", to.manage("POST", "/migrations/half/retry"))
	to.cubesTotal(7)
	to.mentions(load(old), "predates migration double")

	// The original's unfinished migration cannot resume after an import either.
	to = s
	load(export())
	s.fails("409 conflict", "partly migrated", s.manage("POST", "/migrations/half/retry"))
}

func TestMigrationsWaitForTheUpgrade(t *testing.T) {
	t.Parallel()
	s := shopIn(apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.Node.MaxProtocol = 11 }}))
	s.fails("400 illegal_argument", "all nodes are upgraded", s.deployment(doubleCode))
}
