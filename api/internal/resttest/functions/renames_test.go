package functions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

var builtInNames = []string{"activities", "assets", "events", "folders", "notifications", "receipts"}

func TestBuiltInNameBecomesDataCollection(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "calendar", "")
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	asset := resttest.UUIDOf(app.Rest, "POST", "/assets", `{"path":"p","owner":%q}`, ana.ID)
	app.Fails("PUT", "/assets/_settings", `{"builtIn":false}`, 409, "conflict")
	app.OK("DELETE", "/assets/"+asset, "")
	for _, setting := range []string{`"thumbnails":["8x8"]`, `"fields":["a"]`, `"fields":"none"`} {
		app.OK("PUT", "/assets/_settings", "{"+setting+"}")
		app.Fails("PUT", "/assets/_settings", `{"builtIn":false}`, 409, "conflict")
		app.OK("PUT", "/assets/_settings", `{"thumbnails":null,"fields":"all"}`)
	}
	app.Fails("PUT", "/devices/_settings", `{"builtIn":false}`, 400, "illegal_argument")
	for _, name := range builtInNames {
		path := "/" + name
		if got := ana.Fails("POST", path, `{"name":"a"}`, 401, "unauthorized"); !strings.Contains(got.Body, "builtIn") {
			t.Errorf("error has no remedy: %s", got.Body)
		}
		app.OK("PUT", path+"/_settings", `{"builtIn":false}`)
		app.Fails("PUT", path+"/_settings", `{"builtIn":true}`, 400, "illegal_argument")
		for range 2 { // The declaration outlasts the collection.
			live := resttest.Follow(ana.Rest, name, "")
			ana.OK("POST", path, `{"name":"a","path":"p","timestamp":"noon","state":1}`)
			bo.OK("POST", path, `{"name":"b","path":"p"}`)
			ana.WantProps(ana.OK("GET", path+"/a", "").Entity(), `{"name":"a","owner":"`+ana.ID+`","path":"p","state":1,"timestamp":"noon"}`)
			live.CatchUp()
			if got := apitest.Names(bo.OK("GET", path, "")); got != "b" || len(live.Rows) != 1 {
				t.Errorf("%s: Bo sees %q and Ana sees %v, want only their own entities", name, got, live.Rows)
			}
			ana.Fails("GET", "/_"+name, "", 401, "unauthorized")
			app.Manage("DELETE", "/collections/_"+name+"?confirm=_"+name, "", 400)
			app.Manage("DELETE", "/collections/"+name+"?confirm="+name, "", 200)
			waittest.Until(t, "the collection is dropped", func() bool { return app.OK("GET", path+"/_settings", "").Fields["data"] == nil })
		}
	}
}

func TestRenamedBuiltInsWorkAndAreExported(t *testing.T) {
	withPushEngine := func(c *server.Config) { c.CheckPush = nil }
	w := &resttest.TransferEnv{T: t, Server: apitest.StartWith(t, apitest.Options{Config: withPushEngine})}
	w.NewApp("shop")
	in := func(app string) *apitest.Rest {
		s := *w.Server
		s.App = "/acme/" + app
		return &apitest.Rest{T: t, Server: &s, Token: w.Admin}
	}
	r := in("shop")
	r.OK("POST", "/_events", `{"name":"old"}`)
	for i := range 70 { // An import locks these collections in several commands.
		r.OK("POST", fmt.Sprintf("/%dcats", i), `{}`)
	}
	earlier := w.Export("shop", w.Admin, "")
	r.Fails("PUT", "/events/_settings", `{"builtIn":false}`, 409, "conflict")
	w.Must("DELETE", resttest.ShopManagement+"/collections/_events?confirm=_events", w.Admin, "")
	waittest.Until(t, "_events is dropped", func() bool { return r.OK("GET", "/_events/_settings", "").Fields["data"] == nil })
	for _, name := range builtInNames {
		r.OK("PUT", "/"+name+"/_settings", `{"builtIn":false}`)
		r.OK("POST", "/"+name, `{"name":"own"}`)
	}
	if got, err := w.Do("POST", resttest.ShopManagement+"/import?part=entities&replace=true", w.Admin, earlier); err != nil || got.Status != 412 {
		t.Errorf("import of an earlier export: got %s and error %v, want 412", got.Body, err)
	}
	if got := r.OK("GET", "/0cats/_settings", ""); got.Fields["data"] != nil {
		t.Errorf("rejected import changed settings: %s", got.Body)
	}
	r.OK("PUT", "/2seats/_settings", `{"references":{"event":{"collection":"events"}}}`)
	ana := resttest.UUIDOf(r, "POST", "/users", `{"username":"ana"}`)
	r.OK("POST", "/_events", `{"timestamp":0,"counters":{"visits":7}}`)
	r.OK("POST", "/file", `{"path":"a/b","owner":"`+ana+`"}`)
	r.Fails("POST", "/_folders", `{"name":"a"}`, 400, "required_property_not_found")
	r.OK("POST", "/users/ana/activities", `{"verb":"post","content":"kept"}`)
	r.OK("DELETE", "/_activities/"+resttest.UUIDOf(r, "POST", "/users/ana/activities", `{"verb":"post"}`), "")
	r.OK("POST", "/notifiers", `{"name":"test","provider":"noop"}`)
	r.OK("POST", "/devices", `{"name":"phone","test.notifier.id":"token"}`)
	sent := "/_notifications/" + resttest.UUIDOf(r, "POST", "/devices/phone/notifications", `{"payloads":{"test":"hi"},"debug":true}`)
	waittest.Until(t, "the notification is sent", func() bool { return apitest.Field(r.OK("GET", sent, ""), "state") == "FINISHED" })

	if !strings.Contains(w.Must("GET", r.App+"/openapi.json", w.Admin, "").Body, `"/_notifications/{entity}/receipts"`) {
		t.Error("the API description lacks the moved routes")
	}
	w.NewApp("copy")
	if totals := w.Load("copy", w.Admin, w.Export("shop", w.Admin, ""), ""); totals.Failed > 0 {
		t.Errorf("import: %v", totals)
	}
	for _, r := range []*apitest.Rest{r, in("copy")} {
		for path, want := range map[string]string{
			"/counters?counter=visits": `"value":7`, "/_assets/a/b": `"type":"_asset"`, "/users/ana/feed": `"content":"kept"`,
			sent: `"sent":1`, sent + "/receipts": `"type":"_receipt"`, "/devices/phone/receipts": `"type":"_receipt"`,
		} {
			if got := r.OK("GET", path, "").Body; strings.Count(got, want) != 1 {
				t.Errorf("GET %s%s: got %s, want one %s", r.App, path, got, want)
			}
		}
		for _, name := range builtInNames {
			r.Fails("POST", "/"+name, `{"name":"own"}`, 400, "duplicate_unique_property_exists")
			if got := apitest.Names(r.OK("GET", "/"+name, "")); got != "own" {
				t.Errorf("%s/%s has %q, want own", r.App, name, got)
			}
		}
	}
}

func TestOneDeploymentDeclaresAndUsesBuiltInName(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	const collections = `{
		"attendees": {"references": {"event": {"collection": "events", "onDelete": "cascade"}}, "rules": {"read": "event.timestamp = 'noon'"}},
		"events": {%s "schema": {"required": ["title"]}, "sequences": {"no": {}}}}`
	const code = resttest.Evaluators + `export const fill = before('events', ({entity}) => entity && {...entity, timestamp: 'noon'});
		export const note = after('events', () => {})`
	declared, omitted := fmt.Sprintf(collections, `"builtIn": false,`), fmt.Sprintf(collections, "")
	_ = s.OK(s.Deploys("dryRun=true", declared, code))
	_ = s.Fails("400 illegal_argument", "set builtIn to false", s.Deploys("", omitted, code))
	_ = s.OK(s.Deploys("", declared, code))
	_ = s.Fails("400 illegal_argument", "must stay false", s.Deploys("", omitted, code))
	if again := s.OK(s.Deploys("prune=true", declared, code)); !strings.Contains(again.Text, `"changes":[]`) {
		t.Errorf("second deployment has changes: %s", again.Text)
	}
	s.Returns(`"event"`, s.Eval("write", `const e = await c('events').create({title: 'a'}); await c('attendees').create({event: e.uuid}); return e.type`))
	got := s.OK(resttest.ShopRequest(s.LeeToken, "GET", "/attendees?expand=event&ql="+url.QueryEscape("event in (select uuid from events where timestamp = 'noon')"), nil))
	if !strings.Contains(got.Text, `"no":1`) {
		t.Errorf("got %s, want the attendee with its event", got.Text)
	}
}
