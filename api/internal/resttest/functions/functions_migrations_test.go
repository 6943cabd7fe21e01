package functions_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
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

// newSteppedShop calls before with the number of each step that is about to propose writes.
func newSteppedShop(t *testing.T, before func(s *resttest.Shop, step int64) error) *resttest.Shop {
	var steps atomic.Int64
	var s atomic.Pointer[resttest.Shop]
	s.Store(newGatedShop(t, 256<<20, resttest.Evaluators, func(_ context.Context, cmd command.Command) error {
		if commit, ok := cmd.Op.(command.Commit); ok && commit.Progress != nil && len(commit.Ops) > 0 {
			return before(s.Load(), steps.Add(1))
		}
		return nil
	}))
	return s.Load()
}

func TestMigrationsRunOnceInOrder(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(3)
	const code = resttest.Evaluators + resttest.DoubleCode + `
export const add = migration({collection: 'cube'}, (ctx, e) => e.name == 'c0' ? ctx.collection('cubes').delete(e) : {...e, n: e.n + 1})
export const hook = before('cubes', () => { throw new Rejection('no') }), trigger = after('cubes', ctx => ctx.collection('notes').create({name: 'x'}))`
	for range 2 {
		s.Deploy(code)
		s.Migrated("double finished 3/3, add finished 3/3")
		s.WantCubesTotal(6)
		wantNotes(s, "[]")
		s.OK(s.Manage("DELETE", ""))
	}
	s.Deploy(code)
	s.OK(s.Manage("POST", "/migrations/double/rerun"))
	s.Migrated("add finished 3/3, double finished 2/2")
	s.WantCubesTotal(12)
	s.Fails("404 entity_not_found", "no callable", resttest.FunctionCall(s.AdminToken, "double", "{}"))
	for problem, code := range map[string]string{
		"renamed migration":   strings.Replace(code, "double", "twice", 1),
		"needs another name":  strings.Replace(code, "'cube'", "'notes'", 1),
		"exactly once":        code + "; export const again = double",
		"option collection":   `export const m = migration({}, () => {})`,
		"built-in collection": `export const m = migration({collection: 'roles'}, () => {})`,
	} {
		s.Fails("400 illegal_argument", problem, s.Deployment(code))
	}
}

func TestOvertakenMigrationStartsAgain(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(3)
	const late = `export const late = migration({collection: 'cubes'}, (ctx, e) => {
		if (e.m) e.n += e.m; else if (e.name == 'c2') throw new Error('no m') })`
	s.Deploy(resttest.Evaluators + late)
	s.Migrated("late failed 0/2")
	s.Deploy(resttest.Evaluators + `export const early = migration({collection: 'cubes'}, (ctx, e) => { e.m = 10 });` + late)
	s.Migrated("early finished 3/3, late finished 3/3")
	s.WantCubesTotal(33)
}

func TestMigrationKeepsConcurrentWrites(t *testing.T) {
	s := newSteppedShop(t, func(s *resttest.Shop, step int64) error {
		switch step {
		case 1:
			s.AsAdmin("PUT", "/cubes/c5", `{"n": 100}`)
			s.AsAdmin("DELETE", "/cubes/c6", nil)
			s.AsAdmin("POST", "/cubes", `{"n": 1000}`)
		case 3:
			return fault.New(fault.Overloaded, "injected")
		case 4:
			s.OK(s.Manage("POST", "/migrations/double/cancel"))
		}
		return nil
	})
	s.CreateCubes(40)
	s.Deploy(resttest.Evaluators + resttest.DoubleCode)
	s.Migrated("double canceled 5/5")
	s.Deploy(resttest.Evaluators)
	s.Migrated("double removed 5/5")
	s.Deploy(resttest.Evaluators + `export const first = migration({collection: 'notes'}, () => {});` + resttest.DoubleCode)
	s.Migrated("double canceled 5/5, first pending 0/0")
	s.OK(s.Manage("POST", "/migrations/double/retry"))
	s.Migrated("double finished 40/40, first finished 0/0")
	s.WantCubesTotal(2 * 1138)
}

func TestFailedMigrationResumesAtItsEntity(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(9)
	s.AsAdmin("PUT", "/cubes/_settings", `{"schema": {"properties": {"n": {"maximum": 10}}}}`)
	large := s.AsAdmin("PUT", "/cubes/c6", `{"n": 6}`).Str("entities", 0, "uuid")
	for statement, problem := range map[string]string{
		"throw new Error('typo')":                   "typo",
		"throw new Rejection('odd')":                "odd",
		"return {n: 2}":                             "whole entity",
		"return null":                               "whole entity",
		"return ctx.collection('cubes').create({})": "its own collection",
	} {
		s.Deploy(strings.Replace(resttest.DoubleCode, "e.n *=", "if (e.name == 'c3') "+statement+"; e.n *=", 1))
		mentions(s, s.Migrated("double failed 3/3"), problem)
	}
	s.Deploy(resttest.Evaluators + resttest.DoubleCode)
	mentions(s, s.Migrated("double failed 6/6"), large, "maximum")
	s.AsAdmin("PUT", "/cubes/c6", `{"n": 1}`)
	s.OK(s.Manage("POST", "/migrations/double/retry"))
	s.Migrated("double finished 9/9")
	s.WantCubesTotal(18)
}

func TestMigrationKeepsDigitsFilesAndAccounts(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	const ids = `[9007199254740992,9007199254740993]`
	s.AsAdmin("PUT", "/cubes/_settings", `{"fields": "none", "stamp": {"owner": "${user}"}, "readOnly": ["ids"]}`)
	s.AsAdmin("POST", "/cubes", `[{"name": "a", "old": `+ids+`, "text": "`+strings.Repeat("x", 600<<10)+`"}, {"name": "b", "Old": 1}, {"name": "c"}]`)
	s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/cubes/b", Token: s.AdminToken, Type: "image/png", Body: "pixels"})
	s.Deploy(`
export const move = migration({collection: 'cubes'}, async (ctx, {old, ...e}) => ({...e, ids: old, owner: (await ctx.collection('users').get('lee')).uuid, peers: await ctx.collection('cubes').count()}))
export const greet = migration({collection: 'users'}, (ctx, user) => ({...user, greeting: 'Hi ' + user.username}))`)
	s.Migrated("move finished 3/3, greet finished 1/1")
	mentions(s, s.AsAdmin("GET", "/cubes/a", nil), `"ids":`+ids, `"owner"`)
	mentions(s, s.AsAdmin("GET", "/cubes/b", nil), `"ids":1`, `"peers":3`, `"content-length":6`)
	mentions(s, s.OK(apitest.Call{Method: "GET", Path: resttest.ShopPath + "/users/me", Token: s.LeeToken}), "Hi lee")
}

func TestMigrationDryRun(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(4)
	s.AsAdmin("PUT", "/cubes/c3", `{"n": 5}`)
	s.Deploy(resttest.Evaluators + strings.Replace(resttest.DoubleCode, "e.n *=", "if (e.name == 'c2') throw new Error('typo'); e.n *=", 1))
	s.Migrated("double failed 2/2")
	c := s.Manage("POST", "/migrations/dry-run")
	mentions(s, s.OK(c), `"state":"failed"`, "typo")
	body := apitest.Object{
		"code":        resttest.Prelude + resttest.DoubleCode + `export const add = migration({collection: 'cubes'}, (ctx, e) => { e.n++ }), idle = migration({collection: 'users'}, () => {})`,
		"collections": apitest.Object{"cubes": apitest.Object{"schema": apitest.Object{"properties": apitest.Object{"n": apitest.Object{"const": 3}}}}},
	}
	c.Body = body
	a := s.OK(c)
	mentions(s, a, `"collection":"cubes","processed":4,"changed":4,"invalid":1,"violations"`)
	body["cursor"] = a.Str("data", "cursor")
	mentions(s, s.OK(c), `"collection":"users","processed":1,"changed":0,"invalid":0}`)
	s.Migrated("double failed 2/2")
	s.WantCubesTotal(10)
}

func TestImportedCopyDoesNotRepeatMigrations(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(3)
	app := strings.TrimSuffix(resttest.FunctionsPath, "/functions")
	export := func() string {
		return s.OK(apitest.Call{Method: "GET", Path: resttest.ShopPath + "/export?format=ndjson", Token: s.AdminToken}).Text
	}
	old := export()
	const code = resttest.Evaluators + resttest.DoubleCode + `export const half = migration({collection: 'cubes'}, (ctx, e) => e.name == 'c1' || {...e, n: e.n + 1})`
	s.Deploy(code)
	s.Migrated("double finished 3/3, half failed 1/1")

	to := resttest.ShopIn(apitest.NewWorld(t))
	load := func(file string) apitest.Result {
		return to.OK(apitest.Call{Method: "POST", Path: app + "/import?part=entities", Token: to.AdminToken, Type: "application/x-ndjson", Body: file})
	}
	mentions(to, load(export()), "migration half may have processed only some")
	to.Deploy(code)
	to.Migrated("double finished 0/0, half failed 0/0")
	to.Fails("409 conflict", "partly migrated", to.Manage("POST", "/migrations/half/retry"))
	to.WantCubesTotal(7)
	mentions(to, load(old), "predates migration double")

	// The original's unfinished migration cannot resume after an import either.
	to = s
	load(export())
	s.Fails("409 conflict", "partly migrated", s.Manage("POST", "/migrations/half/retry"))
}
