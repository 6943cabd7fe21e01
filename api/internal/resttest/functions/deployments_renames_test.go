package functions_test

import (
	"fmt"
	"testing"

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
