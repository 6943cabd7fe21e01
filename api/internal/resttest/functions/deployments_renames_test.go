package functions_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestRenamedSequenceKeepsItsCounters(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	settings := func(number, item, order string) string {
		return fmt.Sprintf(`{"orders": {}, "cubes": {"references": {%[3]q: {"collection": "orders"}}, "immutable": [%[3]q],
			"sequences": {%[1]q: {}, %[2]q: {"per": %[3]q}}}}`, number, item, order)
	}
	s.OK(s.Deploys("allowDestructive=true", settings("no", "pos", "parent"), ""))
	order := s.AsAdmin("POST", "/orders", `{"n": 1}`).Str("entities", 0, "uuid")
	for _, name := range []string{"a", "b"} {
		s.AsAdmin("POST", "/cubes", fmt.Sprintf(`{"name": %q, "parent": %q}`, name, order))
	}
	s.AsAdmin("DELETE", "/cubes/b", nil)
	const first = `rename: {no: 'number', pos: 'item'}`
	s.OK(s.Deploys("allowDestructive=true", settings("number", "item", "parent"), cubeMigrations(first)))
	mentions(s, s.AsAdmin("POST", "/cubes", fmt.Sprintf(`{"name": "c", "parent": %q}`, order)), `"number":3`, `"item":3`)

	// An empty collection needs no build.
	s.AsAdmin("DELETE", "/cubes/a", nil)
	s.AsAdmin("DELETE", "/cubes/c", nil)
	s.OK(s.Deploys("allowDestructive=true", settings("serial", "item", "sale"), cubeMigrations(first, `rename: {number: 'serial', parent: 'sale'}`)))
	mentions(s, s.AsAdmin("POST", "/cubes", fmt.Sprintf(`{"sale": %q}`, order)), `"serial":4`, `"item":4`)
	checkConsistency(s)
}

func TestRenameKeepsValuesThatHaveTheNewName(t *testing.T) {
	const displaced = `"name":"new","b_conflict":2,`
	s := resttest.NewShop(t, resttest.Evaluators)
	for i, c := range []struct{ active, next, onlyNew string }{
		{`{}`, `{}`, `"name":"new","b":2,`},
		{`{"rules": {"read": "b = 1"}}`, `{"rules": {"read": "b = 1"}}`, `"name":"new","b":2,`},
		{`{"readOnly": ["a"]}`, `{"readOnly": ["b"]}`, displaced},
		{`{"hidden": ["a"]}`, `{"hidden": ["a", "b"]}`, displaced},
		{`{"rules": {"read": "a = 1"}}`, `{"rules": {"read": "b = 1"}}`, displaced},
	} {
		t.Log(c.next)
		name := fmt.Sprintf("case%dcubes", i)
		s.AsAdmin("POST", "/"+name, `[{"name":"new","b":2}, {"name":"both","a":1,"b":2,"B_conflict":3}, {"name":"same","a":1,"b":1}]`)
		s.OK(s.Deploys("allowDestructive=true", fmt.Sprintf(`{%q: %s}`, name, c.active), ""))
		code := fmt.Sprintf(`export const m%d = migration({collection: %q, rename: {a: 'b'}})`, i, name)
		s.OK(s.Deploys("allowDestructive=true", fmt.Sprintf(`{%q: %s}`, name, c.next), code))
		mentions(s, s.AsAdmin("GET", "/"+name, nil), c.onlyNew, `"name":"both","b":1,"B_conflict":3,"b_conflict2":2,`, `"name":"same","b":1,"metadata"`)
	}
	checkConsistency(s)
}

func TestPlantedNameDoesNotBlockRename(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	for i, c := range []struct {
		active, next string
		renames      []string
	}{
		{`{"unique": [["a"]]}`, `{"unique": [["b"]]}`, []string{"a: 'b'"}},
		{`{"unique": [["a"]]}`, `{"unique": [["c"]]}`, []string{"a: 'b'", "b: 'c'"}},
		{`{"hidden": ["a"]}`, `{"hidden": ["c"]}`, []string{"a: 'b'", "b: 'c'"}},
		{`{"readOnly": ["a"]}`, `{"readOnly": ["d"]}`, []string{"a: 'b'", "B: 'c'", "c: 'd'"}},
	} {
		t.Log(c.next)
		name := fmt.Sprintf("case%dcubes", i)
		s.AsAdmin("POST", "/"+name, `[{"name":"old","a":"v"}, {"name":"planted","b":"v"}]`)
		s.OK(s.Deploys("allowDestructive=true", fmt.Sprintf(`{%q: %s}`, name, c.active), ""))
		code := ""
		for j, rename := range c.renames {
			code += fmt.Sprintf("export const m%d_%d = migration({collection: %q, rename: {%s}})\n", i, j, name, rename)
		}
		s.OK(s.Deploys("allowDestructive=true", fmt.Sprintf(`{%q: %s}`, name, c.next), code))
		mentions(s, s.AsAdmin("GET", "/"+name, nil), `"name":"planted","b_conflict":"v","metadata"`)
	}
	checkConsistency(s)
}

func TestRenameIsCheckedWithoutEntities(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	settings := func(hidden, own, inner string) string {
		return fmt.Sprintf(`{"cubes": {"hidden": [%q], "rules": {"read": "%s.x = 1"}},
			"notes": {"references": {"cube": {"collection": "cubes"}}, "rules": {"read": "not cube.%s = 1"}}}`, hidden, own, inner)
	}
	s.OK(s.Deploys("allowDestructive=true", settings("a", "b", "c"), ""))
	code := cubeMigrations(`rename: {A: 't', b: 'b2', c: 'c2'}`, `(ctx, e) => e`, `rename: {t: 'a2'}`)
	s.Fails("409 conflict", "expose property a as a2", resttest.Confirmed(s.Deployment(code)))
	for next, problem := range map[string]string{
		settings("a", "b2", "c2"):  "expose property a as a2",
		settings("a2", "b", "c2"):  "b.x to b2.x, but the read rule of collection cubes",
		settings("a2", "b2", "c"):  "c to c2, but the read rule of collection notes",
		settings("a2", "b2", "c3"): "reads c3 instead",
	} {
		s.Fails("409 conflict", problem, s.Deploys("allowDestructive=true", next, code))
	}
	s.OK(s.Deploys("allowDestructive=true", settings("a2", "b2", "c2"), code))
}

func TestRenamedRuleCanReadAnotherStoredProperty(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/cubes", `[{"name":"old","a":1,"c":1}, {"name":"planted","b":1,"c":1}]`)
	s.OK(s.Deploys("allowDestructive=true", `{"cubes": {"rules": {"read": "a = 1"}}}`, ""))
	deploy := func(rule, migration string) apitest.Call {
		return s.Deploys("allowDestructive=true&allowWidening=true", fmt.Sprintf(`{"cubes": {"rules": {"read": %q}}}`, rule), cubeMigrations(migration))
	}
	s.Fails("409 conflict", "reads c instead", deploy("c = 1", `rename: {a: 'b'}`))

	s.OK(deploy("b = 1 and c = 1", `rename: {a: 'b'}`))
	mentions(s, s.AsAdmin("GET", "/cubes/planted", nil), `"b_conflict":1`)
}
