package extensions_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestQueryRejectsPropertyThatSchemaForbids(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "forbidden", `{"version":1,"access":"owner","collections":{
		"users": {"schema":{"additionalProperties":false}},
		"shops": {"schema":{"additionalProperties":false,"properties":{"name":{},"city":{}},
			"if":{"properties":{"city":{"const":"x"}}},"then":{"required":["name"]}}},
		"tags": {"schema":{"additionalProperties":false,"patternProperties":{"^x":{}}}},
		"orders": {
			"references":{"shop":{"collection":"shops"}}, "defaults":{"paid":false}, "hidden":["note"], "stamp":{"owner":"${user}"},
			"schema":{"additionalProperties":false,"properties":{
				"name":{}, "status":{}, "shop":{"type":"string"}, "extra":{"type":"object"},
				"lines":{"type":"array","items":{"additionalProperties":false,"properties":{"unitPrice":{}}}}}}}}}`)
	r := app.Rest
	const forbidden = "schema does not allow it"
	shop := apitest.UUIDOf(t, r.OK("POST", "/shops", `{"name":"s","city":"Oslo"}`))
	order := apitest.UUIDOf(t, r.OK("POST", "/orders", `{"name":"o","status":"open","shop":"`+shop+`","lines":[{"unitPrice":1}]}`))
	has := "/shops/" + shop + "/has"
	r.OK("POST", has+"/orders/"+order, "")
	r.OK("POST", has+"/shops/"+shop, "")
	for _, query := range []string{
		"stauts != 'cancelled'", "stauts is null", "stauts.x is null", "not stauts = 'x'&strict=true",
		"order by stauts&strict=true", "select stauts&strict=true", "select {s: stauts}&strict=true",
		"select sum(totl)", "select stauts, count(*) group by stauts", "search('x', name, stauts)",
		"lines.price != 1", "lines any (price = 1)", "shop.cty != 'x'", "order by shop.cty&strict=true",
		"shop in (select uuid from shops where cty = 'x')",
	} {
		wantBadRequest(r, "GET", "/orders?ql="+query, "", forbidden)
	}
	wantBadRequest(r, "GET", has+"/orders?ql=stauts != 'x'", "", forbidden)
	wantBadRequest(r, "GET", has+"?ql=stauts != 'x'", "", forbidden)
	wantBadRequest(r, "PUT", has+"?ql=not stauts = 'x'", `{"name":"x"}`, forbidden)
	wantBadRequest(r, "GET", "/shops?expand=orders:shop(stauts != 'x')", "", forbidden)
	wantBadRequest(r, "GET", "/orders/_changes?ql=stauts != 'x'", "", forbidden)
	wantBadRequest(r, "PUT", "/orders?ql=not stauts = 'x'", `{"status":"x"}`, forbidden)
	wantBadRequest(r, "DELETE", "/orders?ql=not stauts = 'x'", "", forbidden)
	wantBadRequest(r, "POST", "/_batch", `{"operations":[{"method":"DELETE","path":"/orders/`+order+`","if":"stauts != 'x'"}]}`, forbidden)

	for _, query := range []string{
		"Status = 'open' order by created", "lines.unitprice = 1", "lines any (unitPrice = 1)", "shop.city = 'Oslo'",
		"order by shop.city", "extra.any is null", "paid = false and note is null and owner is null",
		"file-metadata.etag is null", "select uuid, name, type, modified",
	} {
		wantSelected(r, "GET", "/orders?strict=true&ql="+query, "", "o")
	}
	wantSelected(r, "GET", "/orders?ql=not stauts = 'x'", "", "o")
	wantSelected(r, "GET", has+"?strict=true&ql=status = 'open'", "", "o")
	wantSelected(r, "GET", has+"?ql=type = 'order' and status != 'x'", "", "o")
	wantSelected(r, "GET", has+"?ql=status = 'open' and status != 'x'", "", "o")
	wantSelected(r, "GET", "/tags?ql=x1 != 1", "", "")
	wantSelected(r, "GET", "/users?ql=search('x', username, email, name) and disabled != true", "", "")
}

func TestQueryRejectsUnevaluatedProperty(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "unevaluated", "")
	const (
		base   = `"$defs":{"base":{"type":"object","properties":{"status":{}}}},`
		sealed = `"unevaluatedProperties":false`
		ref    = `{"$ref":"#/$defs/base"}`
	)
	for i, c := range []struct {
		schema  string
		forbids bool
	}{
		{`"type":"object","properties":{"status":{}},` + sealed, true},
		{`"allOf":[` + ref + `],` + sealed, true},
		{`"$ref":"#/$defs/base",` + sealed, true},
		{`"allOf":[` + ref + `,{"additionalProperties":true}],` + sealed, false},
		{`"allOf":[` + ref + `,{"patternProperties":{"^s":{}}}],` + sealed, false},
		{`"anyOf":[{"allOf":[` + ref + `],` + sealed + `},{"allOf":[` + ref + `]}]`, false},
	} {
		path := fmt.Sprintf("/sealed%ds", i)
		app.OK("PUT", path+"/_settings", `{"schema":{`+base+c.schema+`}}`)
		wantSelected(app.Rest, "GET", path+"?ql=status != 'x'", "", "")
		if c.forbids {
			wantBadRequest(app.Rest, "GET", path+"?ql=stauts != 'x'", "", "schema does not allow it")
		} else {
			wantSelected(app.Rest, "GET", path+"?ql=stauts != 'x'", "", "")
		}
	}
}

func TestWebhookIsCheckedAgainstTheDeployedSchema(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "hookschema", "")
	const url = `"url":"https://hooks.example.org/orders","collection":"orders"`
	config := func(property, condition string) string {
		return fmt.Sprintf(`{"version":1,"access":"owner","webhooks":{"sync":{%s,"ql":%q}},"collections":{"orders":{
			"defaults":{"paid":false},"schema":{"additionalProperties":false,"properties":{%q:{}}}}}}`, url, condition, property)
	}
	wantContains(t, app.Manage("PUT", "/config", config("status", "stauts != 'x'"), 400), "schema does not allow it", true)
	app.Manage("PUT", "/config", config("status", "status != 'x' and paid = true"), 200)
	app.Manage("PUT", "/config?allowDestructive=true", config("state", "state != 'x'"), 200)
	wantContains(t, app.Manage("POST", "/webhooks", `{`+url+`,"ql":"status != 'x'"}`, 400), "schema does not allow it", true)
}

func TestNegationRejectsConstantThatSchemaRulesOut(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "constants", "")
	const schema = `"schema":{"properties":{"paid":{"type":"boolean"},"due":{"type":["integer","null"]},"code":{"type":"string"},
		"state":{"enum":["Draft","live"]},"tags":{"type":"array","items":{"enum":["a"]}},"free":{}}}`
	app.OK("PUT", "/orders/_settings", `{`+schema+`}`)
	app.OK("POST", "/orders", `{"name":"o","paid":true,"state":"live"}`)
	for _, condition := range []string{
		"paid != 'true'", "paid != 1", "not due = '5'", "code != 5", "state != 'darft'", "state not in ('live', 'darft')", "tags != 'b'",
	} {
		wantBadRequest(app.Rest, "DELETE", "/orders?ql="+condition, "", "collection's schema")
		wantBadRequest(app.Rest, "GET", "/orders?strict=true&ql="+condition, "", "collection's schema")
		wantRuleRejects(app.Rest, "PUT", "/orders/_settings", fmt.Sprintf(`{"rules":{"read":%q}}`, condition), "collection's schema")
	}
	for _, condition := range []string{
		"paid != false", "state != 'DRAFT'", "state != 'd*'", "free != 'x'", "tags != 'a'", "state = 'other' or paid = true",
		"not (due = 978307200000 or due = '2001-01-01T00:00:00.000Z')",
	} {
		wantSelected(app.Rest, "GET", "/orders?strict=true&ql="+condition, "", "o")
	}
}

func TestSettingsRejectProtectionsWithoutEffect(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "mistakes", "")
	const closed = `"schema":{"additionalProperties":false,"properties":{"approved":{},"owner":{}}}`
	for settings, want := range map[string]string{
		closed + `,"readOnly":["aproved"]`:                             "aproved",
		closed + `,"immutable":["aproved"]`:                            "aproved",
		closed + `,"unique":[["owner","numbr"]]`:                       "numbr",
		closed + `,"references":{"onwer":{"collection":"users"}}`:      "onwer",
		`"schema":{"additionalproperties":false}`:                      "additionalProperties",
		`"schema":{"allOf":[{"properties":{"a":{"requierd":["b"]}}}]}`: "required",
		`"schema":{"properties":{"at":{"format":"datetime"}}}`:         "date-time",
		`"schema":{"properties":{"fee":{"readOnly":true}}}`:            "setting readOnly",
	} {
		wantRuleRejects(app.Rest, "PUT", "/orders/_settings", `{`+settings+`}`, want)
		wantContains(t, app.Manage("PUT", "/config", accessConfig(`"orders":{`+settings+`}`), 400), want, true)
	}
	app.OK("PUT", "/orders/_settings", `{`+closed+`,"readOnly":["approved","state"],"defaults":{"state":"new"},
		"stamp":{"by":"${user}"},"references":{"by":{"collection":"users"}},"unique":[["by","owner"]]}`)
	app.OK("PUT", "/fees/_settings", `{"readOnly":["fee"],"schema":{"x-note":1,"properties":{
		"fee":{"readOnly":true,"example":1,"nullable":true},"requierd":{"format":"guid","default":{"types":1}}}}}`)

	storeSettings(app.Rest, "notes", `{`+closed+`,"readOnly":["aproved"]}`)
	app.OK("PUT", "/notes/_settings", `{"immutable":["owner"]}`)
}
