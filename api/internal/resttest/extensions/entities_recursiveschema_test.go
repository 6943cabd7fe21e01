package extensions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestRecursiveSchemaValidatesEntitiesAndArguments(t *testing.T) {
	const tree = `{"type":"object","required":["label","children"],"additionalProperties":false,
		"properties":{"label":{"pattern":"^(?!-)"},"children":{"type":"array","items":{"$ref":"#"}}}}`
	s := resttest.NewShop(t, `export const add = mutation({args: `+tree+`}, (ctx, args) => ctx.collection('trees').create(args))`)
	s.AsAdmin("PUT", "/trees/_settings", `{"defaults":{"children":[]},"schema":`+tree+`}`)
	s.AsAdmin("POST", "/trees", `{"label":"a"}`)
	withLeaf := func(label string) string {
		return `{"label":"a","children":[{"label":"b","children":[{"label":"` + label + `","children":[]}]}]}`
	}
	s.OK(resttest.FunctionCall(s.AdminToken, "add", withLeaf("c")))
	s.Fails(resttest.IllegalArgument, "function add: children.0.children.0.label", resttest.FunctionCall(s.AdminToken, "add", withLeaf("-")))
	s.Fails(resttest.IllegalArgument, "children.0.children.0.label", apitest.Call{Method: "POST", Path: resttest.ShopPath + "/trees", Token: s.AdminToken, Body: withLeaf("-")})
}
