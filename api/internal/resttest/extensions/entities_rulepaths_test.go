package extensions_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

const (
	postsByPath = `{"rules":{"create":"room.members = ${user}"},"references":{"room":{"collection":"rooms"}}}`
)

// wantText sends a request, and checks the status and a part of the response.
func (w restoreEnv) wantText(app, request string, status int, text string) {
	w.Helper()
	if a := w.send(app, request); a.Status != status || !strings.Contains(a.Body, text) {
		w.Errorf("%s: got %d %.600s, want %d and %s", request, a.Status, a.Body, status, text)
	}
}

func TestRuleFollowsReference(t *testing.T) {
	_, admin := apitest.NewPrivateApp(t)
	id := apitest.UUIDOf(t, admin.OK("POST", "/users", `{"username":"ana","password":"correct horse"}`))
	ana := admin.As(admin.Login(admin.App, "ana", "correct horse"))
	post := `{"room":"` + apitest.UUIDOf(t, admin.OK("POST", "/rooms", `{"name":"r","members":["`+id+`"]}`)) + `"}`
	wantDryRun := func(settings, want string) {
		t.Helper()
		if a := admin.Request("POST", "/posts/_rules/try", `{"as":"ana","method":"POST","body":`+post+`,"settings":`+settings+`}`); !strings.Contains(a.Body, want) {
			t.Errorf("dry run returned %s, want %s", a.Body, want)
		}
	}
	wantDryRun(postsByPath, `"allowed":true`)
	if a := admin.OK("PUT", "/posts/_settings", postsByPath); !strings.Contains(a.Body, "rooms, which has no update rule") || !strings.Contains(a.Body, "room.members") {
		t.Errorf("response lacks the warning or the rule as written: %s", a.Body)
	}
	ana.OK("POST", "/posts", post)
	ana.Fails("POST", "/posts", `{"room":{"members":"`+id+`"}}`, 401, "unauthorized")
	admin.Fails("PUT", "/posts/_settings", `{"references":null}`, 400, "illegal_argument")
	wantDryRun(`{"rules":{"create":"room.members = ${user}"}}`, "room is not a reference")
	admin.OK("PUT", "/rooms/r", `{"members":null}`)
	ana.Fails("POST", "/posts", post, 401, "unauthorized")
	wantDryRun("null", `"failed":"room in (select uuid from rooms where members = ${user})"`)
}

func TestRuleSubqueriesAreAppliedAndRestored(t *testing.T) {
	w := newRestoreEnv(t)
	w.NewApp("chat")
	const start = `{"version":1,"access":"open","collections":{"notes":` + postsByPath + `,"posts":` + resttest.PostsBySeat
	const config = start + `,"seats":` + resttest.KeyedSeats + `}}`
	w.wantText("chat", "PUT ~/config "+start+"}}", 400, "does not exist")
	w.wantText("chat", "PUT ~/config "+config, 200, "seats, which has no create rule")
	w.wantText("chat", "PUT ~/config "+config, 200, `"changes":[]`)
	w.wantText("chat", "PUT ~/config?prune=true&allowDestructive=true "+start+"}}", 400, "is being dropped")
	id := apitest.UUIDOf(t, w.send("chat", `POST /users {"username":"ana"}`))
	w.run("chat", `POST /seats {"room":"`+id+`","member":"`+id+`"}`)
	w.checkRestores("chat", func() {
		w.run("chat", `PUT /posts/_settings {"rules":null}`, `PUT /seats/_settings {"unique":null}`)
	})
	// An import into an application with data merges the settings, one collection after another.
	w.NewApp("used")
	w.run("used", `POST /things {}`)
	w.restore("used", w.snapshot("chat"), "")
	try := `POST /posts/_rules/try {"as":"ana","method":"POST","body":{"room":"` + id + `"}}`
	for _, app := range []string{"chat", "chat-copy", "used"} {
		w.wantText(app, try, 200, `"allowed":true`)
	}

	w.NewApp("partial")
	w.run("partial", `POST /users {"username":"ana"}`)
	w.restore("partial", strings.Replace(w.Export("chat", w.SuperToken, "&collection=posts"), "from seats", "from desks", 1), "")
	w.wantText("partial", try, 409, "must save")
	w.wantText("partial", `PUT ~/config?dryRun=true {"version":1,"access":"open"}`, 200, "cannot be evaluated")
}

func TestWritesByQueryFollowReferences(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r = r.As(r.Admin)
	r.OK("PUT", "/posts/_settings", `{"stamp":{"owner":"${user}"}}`)
	r.OK("POST", "/rooms", `{"name":"r"}`)
	owner := apitest.UUIDOf(t, r.OK("POST", "/users", `{"username":"ana","age":1}`))
	r.OK("POST", "/rooms/r/has/posts", `{"name":"kept","owner":"`+owner+`"}`)
	for _, condition := range []string{"not owner.age = 1", "owner not in (select uuid from users where age = 1)"} {
		for _, request := range []string{"PUT /posts?ql=", "PUT /rooms/r/has/posts?ql=", "DELETE /rooms/r/has?ql=", "DELETE /posts?ql=", "DELETE /posts?filter="} {
			r.OK("PUT", "/posts/p", `{}`)
			r.OK("POST", "/rooms/r/has/posts/p", "")
			method, path, _ := strings.Cut(request, " ")
			if got := apitest.Names(r.OK(method, path+url.QueryEscape(condition), `{"a":1}`)); got != "p" {
				t.Errorf("%s%s selects %q, want p", request, condition, got)
			}
		}
	}
}

func TestUnresolvedReadRuleReturnsNoEntities(t *testing.T) {
	w := newRestoreEnv(t)
	w.run("sandbox", `POST ~/import?part=entities {"kind":"collection","name":"posts","settings":{"rules":{"read":"a = 1 and by not in (select b from bans where c = 1)"}}}`,
		`POST /posts {"name":"p","a":1}`)
	guest := &apitest.Rest{T: t, Server: w.Server}
	for _, path := range []string{"/posts", "/posts/p", "/posts?ql=select+count(*)"} {
		guest.Fails("GET", path, "", 409, "conflict")
	}
}

func TestImportWarnsOfUnresolvedRule(t *testing.T) {
	w := newRestoreEnv(t)
	const warning = "create rule of collection posts has a subquery or path that cannot be evaluated"
	w.NewApp("chat")
	w.run("chat", "PUT /posts/_settings "+postsByPath)
	file := strings.Replace(w.Export("chat", w.SuperToken, ""), "room.members = ${user}", "room not in (select b from bans where c = 1)", 1)
	w.run("chat", "POST ~/import?replace=true&part=entities "+file)
	w.wantText("chat", "POST ~/import?replace=true&part=edges "+file, 200, warning)
	w.wantText("sandbox", `POST ~/import?part=entities {"kind":"collection","name":"posts","settings":`+resttest.PostsBySeat+"}", 200, warning)
}

func TestWebhookPathIgnoresLaterReference(t *testing.T) {
	to := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, to)
	h := to.Create(r, `"collection":"todos","ql":"not author.country = 'NO'"`)
	author := apitest.UUIDOf(t, r.OK("POST", "/authors", `{"country":"NO"}`))
	r.As(r.Admin).OK("PUT", "/todos/_settings", `{"references":{"author":{"collection":"authors"}}}`)
	r.OK("POST", "/todos", `{"name":"milk","author":"`+author+`"}`)
	to.WaitForNames("milk")
	resttest.AdminRequest(r, "PUT", h.Path, `{"since":"all"}`)
}

func TestBlindIncrementOfInnerEntityIsRejected(t *testing.T) {
	guest, admin := apitest.NewPrivateApp(t)
	admin.OK("POST", "/roles/guest/permissions", `{"permission":"put:/rooms/*"}`)
	admin.OK("POST", "/rooms", `{"name":"r","n":1}`)
	batch := `{"operations":[` + increment("/rooms/r", `{"n":1}`) + `]}`
	guest.OK("POST", "/_batch", batch)
	admin.OK("PUT", "/posts/_settings", strings.Replace(postsByPath, "members = ${user}", "n > 5", 1))
	guest.Fails("POST", "/_batch", batch, 401, "unauthorized")
}
