package resttest_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestRecursiveSchemaValidatesEntitiesAndArguments(t *testing.T) {
	const tree = `{"type":"object","required":["label","children"],"additionalProperties":false,
		"properties":{"label":{"pattern":"^(?!-)"},"children":{"type":"array","items":{"$ref":"#"}}}}`
	s := newShop(t, `export const add = mutation({args: `+tree+`}, (ctx, args) => ctx.collection('trees').create(args))`)
	s.rest("PUT", "/trees/_settings", `{"defaults":{"children":[]},"schema":`+tree+`}`)
	s.rest("POST", "/trees", `{"label":"a"}`)
	withLeaf := func(label string) string {
		return `{"label":"a","children":[{"label":"b","children":[{"label":"` + label + `","children":[]}]}]}`
	}
	s.OK(functionCall(s.admin, "add", withLeaf("c")))
	s.fails(illegal, "function add: children.0.children.0.label", functionCall(s.admin, "add", withLeaf("-")))
	s.fails(illegal, "children.0.children.0.label", apitest.Call{Method: "POST", Path: shopPath + "/trees", Token: s.admin, Body: withLeaf("-")})
}
