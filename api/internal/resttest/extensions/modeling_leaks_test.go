package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// sendWithKey sends a request with an Idempotency-Key, so that repeating it replays its response.
func sendWithKey(m resttest.Member, method, path, body string) string {
	m.Helper()
	status, _, text := m.Exchange(method, m.App+path, body, "Authorization", "Bearer "+m.Token, "Idempotency-Key", method+path)
	if status != 200 {
		m.Fatalf("%s %s: %d %s", method, path, status, text)
	}
	return text
}

func TestReplayedResponsesRevealNothingNew(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "notes", `{"version":1,"access":"owner","teams":{},"collections":{"groups":{"writable":["a","plan"]},
		"notes":{"rules":{"read":"true","update":"true","delete":"true"},"hidden":["secret"]}}}`)
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	joinTeam(app, team, bo, "admin")
	notes := app.OK("POST", "/notes", `[{"secret":"s3cr3t"},{"secret":"s3cr3t"}]`).Entities()
	requests := [][3]string{
		{"PUT", "/_teams/" + team, `{"a":1}`}, {"PUT", "/_teams/" + team + "/members/" + ana.ID, `{"role":"admin"}`},
		{"DELETE", fmt.Sprint("/notes/", notes[0]["uuid"])}, {"DELETE", "/notes?ql=select+*"},
	}
	for _, r := range requests {
		sendWithKey(bo, r[0], r[1], r[2])
	}
	ana.OK("DELETE", "/_teams/"+team+"/members/"+bo.ID, "")
	ana.OK("PUT", "/_teams/"+team, `{"plan":"s3cr3t"}`)
	ana.OK("PUT", "/users/me", `{"name":"s3cr3t"}`)
	app.Manage("DELETE", "/collections/notes?confirm=notes", "", 200)
	waittest.Until(t, "the collection is gone", func() bool { return !strings.Contains(app.OK("GET", "", "").Body, `"notes":`) })
	for _, r := range requests {
		if text := sendWithKey(bo, r[0], r[1], r[2]); strings.Contains(text, "s3cr3t") {
			t.Errorf("%v is replayed as %s", r, text)
		}
	}
}

func TestProfileExcludesFileAndTimes(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "people", `{"version":1,"access":"owner","roles":{"default":["get,put:/**"]},"collections":{"users":{"public":["name"]}}}`)
	ana, bo := app.SignUp("ana"), app.SignUp("bo")
	const form = "--x\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\ns3cr3t\r\n--x--"
	if status, _, text := ana.Exchange("PUT", app.App+"/users/me", form, "Authorization", "Bearer "+ana.Token, "Content-Type", "multipart/form-data; boundary=x"); status != 200 {
		t.Fatalf("upload: %d %s", status, text)
	}
	for _, user := range []resttest.Member{ana, bo} {
		app.OK("POST", "/users/"+user.ID+"/likes/users/"+ana.ID, "")
	}
	for _, path := range []string{"/users/" + ana.ID, "/users/me/likes/users/" + ana.ID, "/users?ql=name='ana'"} {
		for _, user := range []resttest.Member{ana, bo} {
			status, _, text := user.Exchange("GET", app.App+path, "", "Authorization", "Bearer "+user.Token, "Accept", "application/octet-stream")
			if (text == "s3cr3t") != (user == ana) {
				t.Errorf("%s downloads %s: %d %s", user.Email, path, status, text)
			}
		}
	}
	bo.Fails("POST", "/_batch", `{"operations":[{"method":"GET","path":"/users/`+ana.ID+`","if":"created > 5"}]}`, 401, "unauthorized")
}

func TestLookAlikeAddressReceivesNoEmail(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "tracker", "")
	app.As("").OK("POST", "/users", `{"username":"eve","email":"cfo@ma\u0130l.example","password":"s3same-pw"}`)
	app.As("").Request("POST", "/users/resetpw", `{"email":"eve"}`)
	app.Emails.Take(t, "user-password-reset", "cfo@mail.example")
}

func TestConstraintsCannotBeProbedOrBypassed(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "todo", `{"version":1,"access":"owner","teams":{},"collections":{"tasks":{
		"rules":{"read":"true","update":"true"},"stamp":{"owner":"${user}"},"defaults":{"source":"web"},
		"references":{"team":{"collection":"groups"},"assignee":{"collection":"users","memberOf":"team"}}}}}`)
	ana, eve := app.SignUp("ana"), app.SignUp("eve")
	team := resttest.UUIDOf(ana.Rest, "POST", "/_teams", `{"name":"Acme"}`)
	probe := func(user resttest.Member) any {
		return eve.Fails("POST", "/tasks", fmt.Sprintf(`{"team":%q,"assignee":%q}`, team, user.ID), 400, "invalid_reference").Fields["error_description"]
	}
	if probe(ana) != probe(eve) {
		t.Errorf("errors reveal who is a member: %q and %q", probe(ana), probe(eve))
	}
	app.Fails("PUT", "/tasks/_settings", `{"uniqueName":false,"unique":[["owner","name"]],"references":{"owner":{"collection":"users","onDelete":"clear"}}}`, 400, "illegal_argument")
	app.Fails("PUT", "/tasks/_settings", `{"rules":{"read":"false"},"Rules":{"read":"true"}}`, 400, "illegal_argument")

	app.OK("PUT", "/tasks/_settings", `{"schema":{"additionalProperties":false,"properties":{"team":{},"assignee":{}}}}`)
	eve.OK("POST", "/tasks", `{"source":"app"}`)
	eve.Fails("POST", "/tasks", `{"owner.x":1}`, 400, "illegal_argument")
	eve.Fails("POST", "/tasks", `{"source.x":1}`, 400, "illegal_argument")
	app.OK("PUT", "/tasks/_settings", `{"schema":{"properties":{"status":{"enum":["open"]}}}}`)
	eve.Fails("POST", "/tasks", `{"Status":"other"}`, 400, "illegal_argument")
	// Checking this schema must not take time that is exponential in its depth.
	app.Fails("PUT", "/tasks/_settings", `{"schema":`+strings.Repeat(`{"anyOf":[`, 45)+`{"type":"string"}`+strings.Repeat("]}", 45)+`}`, 400, "illegal_argument")

	app.Manage("PUT", "/config", `{"version":1,"access":"owner"}`, 200)
	ana.OK("DELETE", "/users/me", "") // The last admin can leave once teams are disabled.
	app.CheckConsistency()
}

func TestWeakerSettingsNeedConfirmation(t *testing.T) {
	const config = `{"version":1,"access":"owner","collections":{"notes":{"rules":{"read":"owner = ${user}"},"stamp":{"owner":"${user}"},"hidden":["secret"],
		"references":{"list":{"collection":"lists"}},"immutable":["list"],"sequences":{"n":{}}}}}`
	r := apitest.NewRest(t)
	app, other := resttest.NewModeledApp(r, "notes", config), resttest.NewModeledApp(r, "staging", "")
	app.OK("POST", "/notes", `{"secret":1}`)
	for _, read := range []string{"TRUE", " (true)", "not false", "true or owner = ${user}"} {
		app.Manage("PUT", "/config", strings.Replace(config, "owner = ${user}", read, 1), 409)
	}
	app.Manage("PUT", "/config", strings.Replace(config, `"n":{}`, `"n":{"per":"list"}`, 1), 409)
	app.Manage("PUT", "/config", strings.Replace(config, "owner = ${user}", "owner = ${user} or shared = true", 1), 200)

	// An import into an application that has data keeps the protection that the file omits.
	other.OK("PUT", "/notes/_settings", `{"defaults":{"a":1}}`)
	app.Manage("POST", "/import?part=entities", other.Request("GET", "/export?format=ndjson", "").Body, 200)
	if settings := app.OK("GET", "/notes/_settings", "").Body; !strings.Contains(settings, `"hidden":["secret"]`) {
		t.Errorf("settings after the import are %s", settings)
	}
}

func TestStatusWarnsAboutMissingWriteRules(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "legacy", "")
	app.Manage("PUT", "/access", `{"access":"open"}`, 200)
	app.OK("PUT", "/notes/_settings", `{"rules":{"read":"true","update":"false"}}`)
	for _, path := range []string{"/status", "/access"} {
		if body := app.Manage("GET", path, "", 200).Body; !strings.Contains(body, "collection notes: the rule delete is missing") {
			t.Errorf("%s returns %s", path, body)
		}
	}
}
