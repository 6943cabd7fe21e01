package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// objectSchema returns a setting that gives a property the type "object", but accepts any value.
func objectSchema(property string) string {
	return fmt.Sprintf(`"schema":{"properties":{%q:{"anyOf":[{"type":"object"},{}]}}}`, property)
}

// storeSettings changes the rules, the schema or the model of a collection without the checks of
// the API, as an import or an earlier release does.
func storeSettings(r *apitest.Rest, collection, settings string) {
	r.Helper()
	must := func(err error) {
		r.Helper()
		if err != nil {
			r.Fatal(err)
		}
	}
	organization, name, _ := strings.Cut(r.App[1:], "/")
	app, err := r.Directory.Application(r.T.Context(), organization, name)
	must(err)
	typ, err := schema.Of(collection)
	must(err)
	change := command.CollectionChange{Settings: command.PutSettings{Collection: collection, Task: entity.NewID()}}
	rules, _ := jsontext.Find([]byte(settings), "rules")
	change.Settings.Rules, err = typ.ParseRules(rules.Value, nil)
	must(err)
	if declared, ok := jsontext.Find([]byte(settings), "schema"); ok {
		change.Settings.Schema = new(strings.TrimPrefix(string(declared.Value), "null"))
	}
	change.Model, change.Changed, err = typ.ParseModel([]byte(settings))
	must(err)
	_, err = cluster.Do(r.T.Context(), r.Node, command.Unrestricted(), app.Number, command.Configure{Collections: []command.CollectionChange{change}})
	must(err)
}

func TestRuleThatCannotWorkIsRejected(t *testing.T) {
	admin, _ := newSignedIn(t)
	const declared = `"schema":{"properties":{"ids":{"type":"array","items":{"type":"string"}},"tags":{"type":"array"},"at":{"format":"date-time"},
		"bans":{"type":"array","items":{"type":"object","properties":{"user":{}},"additionalProperties":false}},
		"nodes":{"type":"array","items":{"properties":{"nodes":{},"length":{}}}}}}`
	admin.OK("PUT", "/users/_settings?allowDestructive=true", `{"readOnly":["until"],"schema":{"properties":{"until":{"format":"date-time"}}}}`)
	for rule, want := range map[string]string{
		"user.role = 'admin'":                              "user is not a reference",
		"not ids any (ids = ${user})":                      "holds no objects",
		"not ids any (uuid = ${user})":                     "holds no objects",
		"not ids any (true)":                               "holds no objects",
		"not bans any (bans.user = ${user})":               "does not allow bans",
		"bans.usr != ${user}":                              "does not allow usr",
		"not other any (other.user = ${user})":             "must not repeat other",
		"not tags.length > 2":                              "does not count",
		"not file-metadata.size > 1":                       "has only the members",
		"not at > 1700000000000":                           "date-time",
		"at not in ('now')":                                "date-time",
		"${user.until} < 'now'":                            "date-time",
		"not bans any (user = ${user}) and ids != ${user}": "",
		"nodes any (nodes = 1) or nodes.length > 2 or tags any (length > 2)": "",
		"not file-metadata.content-length > 1 and at > '2027-02'":            "",
		"quota.left > 0": "",
	} {
		for _, which := range []string{"create", "update"} {
			a := admin.Request("PUT", "/posts/_settings", fmt.Sprintf(`{%s,"readOnly":["quota"],"rules":{%q:%q}}`, declared, which, rule))
			if (a.Status == 200) != (want == "") || !strings.Contains(a.Body, want) {
				t.Errorf("%s rule %s: got %d %s, want %q", which, rule, a.Status, a.Body, want)
			}
		}
	}
}

func TestChangeCannotMakeRuleMisleading(t *testing.T) {
	const rejection = "rule of collection posts invalid"
	const declared = `"schema":{"properties":{"m":{"type":%q}}}`
	config := func(kind string) string {
		return accessConfig(`"rooms":{` + fmt.Sprintf(declared, kind) + `},
			"posts":{"references":{"room":{"collection":"rooms"}},"rules":{"update":"room.m.user = ${user} and room.m.role = 'admin'"}}`)
	}
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "misled", config("object"))
	array := "{" + fmt.Sprintf(declared, "array") + "}"
	wantContains(t, app.Manage("PUT", "/config", config("array"), 400), rejection, true)
	wantContains(t, app.Fails("PUT", "/rooms/_settings", array, 400, "illegal_argument"), rejection, true)
	wantContains(t, app.Fails("PUT", "/posts/_settings", `{"references":{"room":{"collection":"rooms","list":true}}}`, 400, "illegal_argument"), rejection, true)

	// A defect of a stored rule does not hide a new one.
	storeSettings(app.Rest, "notes", `{"rules":{"create":"user.role = 'a' and m.a = 1 and m.b = 1"}}`)
	wantContains(t, app.OK("PUT", "/notes/_settings", "{"+fmt.Sprintf(declared, "object")+"}"), "still applies", true)
	app.Fails("PUT", "/notes/_settings", array, 400, "illegal_argument")
}
