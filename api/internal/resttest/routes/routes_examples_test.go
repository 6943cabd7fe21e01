package routes_test

import (
	"archive/tar"
	"cmp"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/objects/objectstest"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// routeExample adjusts the request that [fixture.requestFor] derives from a route's declaration.
// Most routes need no adjustment. The strings can refer to fixture values as {name}.
type routeExample struct {
	path  string // replaces the route's path
	query string
	// set lists JSON members that replace those of the declared body; null removes a member. A GET
	// request sends them as its query.
	set string

	// Reading routes share one application, unless they have a setup function.
	before func(*fixture)                   // prepares the state, and can define values in f.app
	after  func(*fixture, *exampleRequest)  // is like before, but can use and edit the request
	config func(*testing.T, *server.Config) // gives the route its own standalone server

	repeatable    bool   // saves time if a successful request does not affect the next one
	changesServer bool   // with config: a successful request requires a new server
	alwaysFails   string // status of a route that never succeeds, by design
}

// outcome returns the expected outcome for an authorized caller.
func (x routeExample) outcome() string { return cmp.Or(x.alwaysFails, succeeded) }

// routeExamples holds the adjustments by routeName.
var routeExamples = map[string]routeExample{}

// The setup functions refer to routeExamples, so its declaration cannot list them.
func init() {
	adjustSystemExamples()
	adjustManagementExamples()
	adjustJobExamples()
	adjustDataExamples()
	adjustTeamExamples()
	adjustAccountExamples()
	adjustLinkExamples()
	adjustProviderExamples()
	adjustRealmExamples("/management", route.Admin, "owner", "admin", "{org}@example.com")
	adjustRealmExamples(route.InApp, route.User, "ann", "user", "{app}@example.com")
}

// adjust sets the example for a pattern in the format of [route.Route.Pattern].
func adjust(pattern string, x routeExample) {
	methods, path, _ := strings.Cut(pattern, " ")
	for method := range strings.SplitSeq(methods, ",") {
		routeExamples[method+" "+path] = x
	}
}

// exampleOf returns the adjustments of a route. By default, an alias has those of the main path.
func exampleOf(e *route.Entry) routeExample {
	if x, ok := routeExamples[routeName(e)]; ok {
		return x
	}
	_, path, _ := strings.Cut(e.Pattern, " ")
	return routeExamples[e.Method+" "+path]
}

// running returns a setup function that sends the examples of other routes.
func running(names ...string) func(*fixture) {
	return func(f *fixture) {
		for _, name := range names {
			f.run(name)
		}
	}
}

// needing returns a setup function that creates the fixture values that text refers to.
func needing(text string) func(*fixture) { return func(f *fixture) { f.expand(text) } }

func adjustSystemExamples() {
	adjust("GET /testproperties", routeExample{alwaysFails: "405"})
	adjust("GET /management/tokendetails", routeExample{alwaysFails: "501"})
	adjust("POST /system/cluster/repair/{partition}", routeExample{path: "/system/cluster/repair/1", repeatable: true})
	adjust("POST /system/cluster/restore/{partition}", routeExample{path: "/system/cluster/restore/1", repeatable: true})
	adjust("GET /docs/{path}", routeExample{path: "/docs/api"})
	adjust("GET /portal/{file}", routeExample{path: "/portal/main.js"})
	adjust("GET /portal/access/{file}", routeExample{path: "/portal/access/mode.js"})
	adjust("GET /portal/import/{file}", routeExample{path: "/portal/import/dialog.js"})
	adjust("GET /portal/lib/{file}", routeExample{path: "/portal/lib/preact.js"})
	adjust("GET /system/cluster/verify/{partition}", routeExample{path: "/system/cluster/verify/1"})
	adjust("DELETE /system/applications/{application}", routeExample{query: "confirmApplicationName={app}"})
	adjust("GET /system/applications/{application}/job/{job}", routeExample{before: func(f *fixture) {
		f.app["job"] = f.run("DELETE /system/applications/{application}").Str("data", "jobId")
	}})
	adjust("PUT /system/hosts/{host}", routeExample{set: `"application": "{org}/{app}"`, before: func(f *fixture) {
		f.app["host"] = f.expand("{unique}.example.org")
	}})
	adjust("DELETE /system/hosts/{host}", routeExample{before: running("PUT /system/hosts/{host}")})

	ownServer := func(*testing.T, *server.Config) {}
	adjust("PUT /system/cluster/settings", routeExample{config: ownServer, repeatable: true})
	adjust("POST /system/cluster/moves", routeExample{config: ownServer, changesServer: true, set: `"application": "{org}/{app}", "to": "new"`})
	adjust("DELETE /system/cluster/moves/{id}", routeExample{path: "/system/cluster/moves/1", changesServer: true,
		before: func(f *fixture) {
			f.run("POST /system/cluster/moves")
			waittest.Until(f.t, "the move is suspended", func() bool {
				return strings.Contains(f.run("GET /system/cluster/moves").Text, `"attempts":1`)
			})
		},
		config: func(_ *testing.T, c *server.Config) { resttest.SuspendFirstMove(c) }})
	absentNode := routeExample{config: ownServer, before: func(f *fixture) {
		name := f.value("unique")
		f.app["node"] = name
		f.propose(entity.Management, command.PutMember{Member: entity.Member{
			ID: entity.NodeID(name), State: entity.Active, ClusterAddr: "127.0.0.1:1", GossipAddr: "127.0.0.1:1", Protocol: protocol.Newest,
		}})
	}}
	adjust("PUT /system/cluster/nodes/{node}/drain", absentNode)
	adjust("PUT /system/cluster/nodes/{node}/activate", absentNode)
	adjust("DELETE /system/cluster/nodes/{node}", absentNode)
	adjust("POST /system/files/move", routeExample{repeatable: true, config: func(t *testing.T, c *server.Config) {
		bucket, err := objects.Open(objectstest.Start(t, "files").Config("files"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(bucket.Close)
		c.Objects, c.NewObjects = assets.Bucket{Client: bucket}, true
	}})
	adjust("PUT /system/certificates/{domain}/retry", routeExample{
		path: "/system/certificates/" + resttest.APIName + "/retry", changesServer: true,
		config: func(t *testing.T, c *server.Config) {
			c.TLS, c.Log = nil, slog.New(slog.DiscardHandler)
			c.HTTPS.Domains, c.HTTPS.Directory = []string{resttest.APIName}, "https://127.0.0.1:1"
			c.HTTPS.LocalAddr, c.HTTPS.RedirectAddr, c.HTTPS.PollInterval = nodetest.FreeAddr(t), "127.0.0.1:0", 20*time.Millisecond
		},
		before: func(f *fixture) { f.await("/system/certificates", "127.0.0.1:1") },
	})
	failedTask := routeExample{
		config: func(_ *testing.T, c *server.Config) {
			c.Log = slog.New(slog.DiscardHandler)
		},
		before: func(f *fixture) {
			f.startInvalidTask(time.Now())
			f.await(route.App+"/tasks/{task}", `"dead"`)
			f.app["task"] = resttest.Submatch(f.t, f.do("GET", "/system/tasks", "").Text, `"(\d+-`+f.app["task"]+`)"`)
		},
	}
	adjust("PUT /system/tasks/{task}/retry", failedTask)
	adjust("DELETE /system/tasks/{task}", failedTask)
}

func (f *fixture) propose(app entity.AppID, op command.Op) {
	_, err := cluster.Do(f.t.Context(), f.Node, command.Unrestricted(), app, op)
	f.must(err)
}

// startInvalidTask defines {task} as a task of the application that fails at the given time.
func (f *fixture) startInvalidTask(at time.Time) {
	app, err := f.Directory.Application(f.t.Context(), f.value("org"), f.value("app"))
	f.must(err)
	f.propose(app.Number, command.PutTask{Task: command.NewTask{ID: app.ID, Kind: entity.TaskReindex, NotBefore: at.UnixMilli(), Body: []byte{0xff}}})
	f.app["task"] = app.ID.String()
}

// failDeployment defines {deployment} as a deployment that has failed, because two entities have
// the same key. Unlike an active deployment, it can be canceled.
func (f *fixture) failDeployment() {
	f.do("POST", route.InApp+"/gauges", `[{"n": 1}, {"n": 1}]`)
	a := f.send("super", exampleRequest{method: "PUT", path: f.expand(route.InApp + "/gauges/_settings"), body: `{"unique": [["n"]]}`})
	f.app["deployment"] = resttest.Submatch(f.t, a.Body, `deployment (\d+) failed`)
}

const newAccount = `"username": "{unique}", "email": "{unique}@example.com"`

func adjustManagementExamples() {
	const org, app = route.Org, route.App
	adjust("POST /management/orgs", routeExample{set: `"organization": "{unique}", ` + newAccount})
	adjust("POST "+route.Admin+"/orgs", routeExample{set: `"organization": "{unique}"`})
	adjust("DELETE "+org, routeExample{query: "confirm_organization_identifier={org}"})
	adjust("POST "+org+"/restore", routeExample{before: func(f *fixture) {
		f.signInAll()
		f.run("DELETE " + org)
	}})
	adjust("DELETE "+app, routeExample{query: "confirm_application_identifier={app}"})
	adjust("PUT "+org+"/apps/{deleted}", routeExample{before: func(f *fixture) {
		f.signInAll()
		f.app["deleted"] = f.value("application")
		f.run("DELETE " + app)
	}})
	adjust("PUT "+app+"/quota", routeExample{set: `"bytes": null`}) // Only the superuser can set it.
	adjust("PUT "+app+"/config", routeExample{query: "allowDestructive=true"})
	adjust("POST "+app+"/deployments", routeExample{query: "allowDestructive=true"})
	adjust("GET,DELETE "+app+"/deployments/{deployment}", routeExample{repeatable: true, before: (*fixture).failDeployment})
	adjust("DELETE "+app+"/collections/{collection}", routeExample{query: "confirm={collection}"})
	adjust("GET,DELETE "+app+"/tasks/{task}", routeExample{before: func(f *fixture) { f.startInvalidTask(time.Now().Add(24 * time.Hour)) }})

	// Tests must not contact other hosts.
	adjust("POST "+app+"/webhooks", routeExample{set: `"url": "http://localhost:1/hook"`})
	adjust("PUT "+app+"/webhooks/{webhook}", routeExample{set: `"url": "http://localhost:1/other", "since": null`})

	const deploySite = "PUT " + app + "/site"
	withArchive := routeExample{after: func(f *fixture, r *exampleRequest) {
		var archive strings.Builder
		w := tar.NewWriter(&archive)
		f.must(w.WriteHeader(&tar.Header{Name: "index.html"}))
		f.must(w.Close())
		r.body, r.contentType = archive.String(), "application/x-tar"
	}}
	adjust(deploySite, withArchive)
	adjust("POST "+app+"/site/check", withArchive)
	adjust("POST "+app+"/site/releases", withArchive)
	adjust("DELETE "+app+"/site", routeExample{before: running(deploySite)})
	adjust("POST "+app+"/site/rollback", routeExample{before: running(deploySite, deploySite)})

	const functions = route.InApp + "/_functions/"
	deploy := func(f *fixture) {
		f.do("PUT", app+"/functions", fmt.Sprintf(`{"code": %q}`, resttest.Prelude+`
			export const order = mutation({allow: 'users'}, (ctx, args) => args.count)
			export const hook = endpoint({allow: 'anyone'}, async (ctx, r) => new Response('' + (await r.text()).length))
			export const fail = mutation(() => { throw new Error('no') })
			export const enqueue = mutation(ctx => ctx.schedule(fail, {}))`))
	}
	adjust("PUT "+app+"/functions", routeExample{repeatable: true})
	adjust("POST "+functions+"{name}", routeExample{path: functions + "order", before: deploy, repeatable: true})
	adjust("GET,PUT,DELETE "+functions+"{name}", routeExample{path: functions + "hook", before: deploy, repeatable: true})
	slowRetries := func(_ *testing.T, c *server.Config) {
		c.Node.Tasks.Backoff, c.Node.Tasks.MaxBackoff = time.Hour, time.Hour
	}
	failedCall := routeExample{config: slowRetries, before: func(f *fixture) {
		deploy(f)
		f.do("POST", functions+"enqueue", "{}")
		f.app["call"] = f.await(app+"/functions/calls", `"retrying"`).Str("data", 0, "id")
	}}
	adjust("POST "+app+"/functions/calls/{call}/retry", failedCall)
	adjust("DELETE "+app+"/functions/calls/{call}", failedCall)
}

func adjustJobExamples() {
	const imports, exports = route.App + "/imports", route.App + "/exports"
	for _, path := range []string{route.Org + "/export", route.App + "/export"} {
		adjust("POST "+path, routeExample{alwaysFails: "501"})
	}
	adjust("GET "+route.Org+"/export/{job}", routeExample{path: route.Org + "/export/" + annID, alwaysFails: "501"})
	adjust("POST "+route.App+"/import", routeExample{query: "part=entities"})
	startUpload := func(f *fixture, size int) {
		f.app["job"] = f.do("POST", imports, fmt.Sprintf(`{"collection": "items", "format": "json", "size": %d}`, size)).Str("entities", 0, "uuid")
	}
	adjust("PUT "+imports+"/{job}/data", routeExample{query: "offset=0", before: func(f *fixture) { startUpload(f, 8<<20) }})
	for _, path := range []string{"", "/files", "/files/{file}", "/files/{file}/errors"} {
		adjust("GET "+imports+"/{job}"+path, routeExample{before: func(f *fixture) {
			startUpload(f, len("{}"))
			f.do("PUT", imports+"/{job}/data?offset=0", "{}")
			f.app["file"] = f.await(imports+"/{job}/files", "FINISHED").Str("entities", 0, "uuid")
		}})
	}
	adjust("POST "+exports, routeExample{before: needing("{items}")})
	finished := routeExample{after: func(f *fixture, r *exampleRequest) { f.await(strings.TrimSuffix(r.path, "/data"), "FINISHED") }}
	adjust("DELETE "+exports+"/{job}", finished)
	adjust("GET "+exports+"/{job}/data", finished)
}

func adjustDataExamples() {
	const app, collection, item = route.InApp, route.InApp + "/{collection}", route.InApp + "/{collection}/{entity}"
	adjust("GET,DELETE "+route.Data, routeExample{path: item})
	adjust("PUT "+route.Data, routeExample{path: item, set: `"price": 3`})
	adjust("POST "+route.Data, routeExample{path: collection, set: `"price": 3`})
	adjust("POST "+collection, routeExample{set: `"name": "bread"`})
	adjust("PUT,DELETE "+collection, routeExample{query: "ql=" + url.QueryEscape("select * where price < 3")})
	adjust("POST "+app+"/_batch", routeExample{after: func(f *fixture, r *exampleRequest) {
		r.body = strings.Replace(r.body, "milk", f.value("items"), 1)
	}})
	adjust("GET "+app+"/receipts/{entity}/notifications", routeExample{config: func(_ *testing.T, c *server.Config) {
		c.CheckPush = nil // Only the real push engine writes receipts.
	}})
	adjust("GET "+app+"/_changes", routeExample{query: "on={collection}"})
	adjust("GET "+collection+"/_reindex", routeExample{before: running("POST " + collection + "/_reindex")})
	adjust("GET "+collection+"/_clear/{job}", routeExample{before: needing("{items}")})

	upload := func(path string) func(*fixture) {
		return func(f *fixture) {
			f.mustSend("super", exampleRequest{method: "PUT", path: f.expand(app + path), body: "content", contentType: "application/octet-stream"})
		}
	}
	createUpload := func(f *fixture) { // Only the superuser, who creates the upload, can use it.
		a := f.send("super", f.requestFor(f.routes["POST "+collection+"/_uploads"]))
		_, f.app["upload"], _ = strings.Cut(a.Header.Get("Location"), "/_uploads/")
	}
	adjust("GET,DELETE "+collection+"/_uploads/{upload}", routeExample{before: createUpload})
	adjust("DELETE "+route.App+"/uploads/{upload}", routeExample{before: createUpload})
	adjust("PATCH "+collection+"/_uploads/{upload}", routeExample{before: createUpload, after: func(_ *fixture, r *exampleRequest) {
		r.body, r.contentType = "hello", "application/offset+octet-stream"
	}})
	adjust("GET "+item+"/_file", routeExample{before: upload("/items/{items}")})
	adjust("DELETE "+item+"/data", routeExample{before: upload("/items/{items}")})
	adjust("GET "+collection+"/_fileurls", routeExample{query: "entity={items}", before: upload("/items/{items}")})
	adjust("GET "+app+"/assets/{entity}/data", routeExample{before: upload("/assets/{assets}/data")})
	adjust("POST "+app+"/assets/{entity}/data", routeExample{after: func(_ *fixture, r *exampleRequest) {
		r.body, r.contentType = "content", "application/octet-stream"
	}})
	for _, recipients := range []string{"devices", "users", "groups"} {
		adjust("POST "+app+"/"+recipients+"/{entity}/notifications", routeExample{set: `"data": {"notifier": "{notifiers}"}`})
	}

	connect := func(f *fixture, r *exampleRequest) { f.do("POST", r.path, "") }
	adjust("POST "+item+"/{verb}/{other}/{target}", routeExample{path: item + "/likes/items/{tea}"})
	adjust("DELETE "+item+"/{verb}/{other}/{target}", routeExample{path: item + "/likes/items/{tea}", after: connect})
	for owner, members := range map[string][]string{
		"users": {"groups", "roles", "devices"}, "groups": {"users", "roles"}, "roles": {"users", "groups"}, "devices": {"users"},
	} {
		for _, member := range members {
			adjust("DELETE "+app+"/"+owner+"/{entity}/"+member+"/{target}", routeExample{after: connect})
		}
	}
	for _, owner := range []string{"users", "groups", "roles"} {
		path := app + "/" + owner + "/{entity}/permissions"
		adjust("DELETE "+path, routeExample{query: "permission=get,put:/items/*", before: running("POST " + path)})
	}
}

func adjustTeamExamples() {
	const teams, team = route.InApp + "/_teams", route.InApp + "/_teams/{team}"
	enable := func(f *fixture) {
		f.do("PUT", route.App+"/config", `{"version": 1, "access": "owner", "teams": {"invitationUrl": "https://example.com/join"}}`)
	}
	adjust("GET,POST "+teams, routeExample{before: enable})
	adjust("GET "+route.InApp+"/_invitations", routeExample{before: func(f *fixture) {
		enable(f)
		f.run("POST " + route.User + "/resetpw") // This proves the address.
	}})
	for _, path := range []string{team, team + "/members", team + "/invitations"} {
		adjust("GET "+path, routeExample{before: enable})
	}
	adjust("POST "+team+"/invitations", routeExample{set: `"email": "{unique}@example.com"`})
	adjust("PUT,DELETE "+team+"/members/{member}", routeExample{
		before: func(f *fixture) {
			f.app["member"] = f.do("POST", route.InApp+"/users", `{"username": "kim"}`).Str("entities", 0, "uuid")
		},
		after: func(f *fixture, r *exampleRequest) { f.do("PUT", r.path, `{"role": "member"}`) },
	})
	adjust("POST,DELETE "+route.InApp+"/_invitations/{invitation}", routeExample{set: `"token": "{token}"`, before: func(f *fixture) {
		enable(f)
		f.value("who")
		f.app["team"] = f.do("POST", teams, `{"name": "Acme"}`).Str("entities", 0, "uuid")
		f.app["invitation"] = f.do("POST", team+"/invitations", `{"email": "{app}@example.com"}`).Str("entities", 0, "uuid")
		f.takeToken("user-team-invitation", "{app}@example.com")
	}})
}

// takeToken defines {token} as the token in an emailed link.
func (f *fixture) takeToken(template, to string) {
	f.app["token"] = resttest.Submatch(f.t, f.Emails.Take(f.t, template, f.expand(to)).Link, `token=([^&]+)`)
}

func adjustAccountExamples() {
	const admin, user = route.Admin, route.User
	adjust("GET,POST /management/token", routeExample{set: passwordOf("{user}"), repeatable: true})
	adjust("POST /management/me", routeExample{set: passwordOf("{user}"), repeatable: true})
	adjust("GET,POST "+route.InApp+"/token", routeExample{set: passwordOf("{who}"), repeatable: true})
	adjust("POST /management/users", routeExample{set: newAccount})
	adjust("POST "+route.Org+"/users", routeExample{set: newAccount})
	adjust("PUT "+admin, routeExample{set: `"email": "{org}@example.com"`})
	adjust("DELETE "+route.Member, routeExample{before: needing("{colleague}")})
	adjust("DELETE "+admin+"/orgs/{org}", routeExample{before: needing("{colleague}")})
	adjust("PUT "+route.Org+"/_mfa", routeExample{before: func(f *fixture) { f.enroll(admin, "owner") }})
	for path, self := range map[string]string{admin + "/sessions": "owner", user + "/_sessions": "ann"} {
		adjust("DELETE "+path+"/{session}", routeExample{before: func(f *fixture) {
			f.app["session"] = f.doAs(self, "GET", path, "").Str("data", 0, "id")
		}})
	}
	adjust("POST "+user+"/setpin", routeExample{before: needing("{signInApp}")})
	adjust("POST "+user+"/sendpin", routeExample{before: running("POST " + user + "/setpin")})
	adjust("PUT "+user+"/credentials", routeExample{after: func(f *fixture, r *exampleRequest) {
		r.body = f.json(apitest.Object{"credentials": f.do("GET", r.path, "").Get("credentials")})
	}})
	adjust("POST "+user+"/_upgrade", routeExample{path: route.InApp + "/users/{anonID}/_upgrade", set: newAccount, before: func(f *fixture) {
		f.app["anonID"] = f.doAs("anon", "GET", route.InApp+"/users/me", "").Str("entities", 0, "uuid")
	}})
}

func passwordOf(username string) string {
	return fmt.Sprintf(`"grant_type": "password", "username": %q, "password": %q`, username, examplePassword)
}

func (f *fixture) json(v any) string {
	text, err := json.Marshal(v)
	f.must(err)
	return string(text)
}

// adjustRealmExamples adjusts the routes that exist for both administrators and users. The caller
// self owns the account and the address, and realm is the prefix of the email templates.
func adjustRealmExamples(base, account, self, realm, address string) {
	const withPassword = `"password": "` + examplePassword + `"`
	enable := needing(strings.Replace(account, route.InApp, "{signInApp}", 1))
	adjust("PUT,POST "+account+"/revoketoken", routeExample{query: "token={" + self + "}"})
	adjust("POST "+base+"/_emailcode", routeExample{set: `"email": "` + address + `"`, before: enable})
	adjust("POST "+base+"/_passkeys", routeExample{before: enable, repeatable: true})
	adjust("POST "+base+"/users/resetpw", routeExample{set: `"email": "` + address + `"`, before: needing(account), repeatable: realm == "admin"})
	adjust("GET "+account+"/reactivate", routeExample{repeatable: realm == "admin"})
	adjust("GET,POST "+account+"/resetpw", routeExample{set: `"token": "{token}"`, before: func(f *fixture) {
		f.run("POST " + base + "/users/resetpw")
		f.takeToken(realm+"-password-reset", address)
	}})

	authorize := func(f *fixture, r *exampleRequest) {
		enable(f)
		if r.query = f.authorizeQuery(); r.method == "POST" {
			r.body = f.expand(`{"username": "` + address + `", ` + withPassword + `}`)
		}
	}
	adjust("GET,POST "+base+"/authorize", routeExample{after: authorize, repeatable: true})

	adjust("PUT "+account+"/_mfa", routeExample{set: `"mfa_code": "{code}"`, before: func(f *fixture) { f.startEnrollment(account, self) }})
	enrolled := routeExample{set: `"mfa_code": "{code}"`, before: func(f *fixture) { f.enroll(account, self) }}
	adjust("DELETE "+account+"/_mfa", enrolled)
	adjust("POST "+account+"/_recoverycodes", enrolled)

	passkeys := account + "/_passkeys"
	adjust("POST "+passkeys, routeExample{before: enable})
	adjust("PUT "+passkeys, routeExample{set: `"credential": {credential}`, before: func(f *fixture) {
		challenge := f.run("POST "+passkeys).Str("data", "publicKey", "challenge")
		f.app["credential"] = f.json(resttest.NewAuthenticator("localhost", resttest.LocalOrigin).Create(challenge))
	}})
	register := func(f *fixture) { f.app["passkey"] = f.run("PUT "+passkeys).Str("data", "id") }
	adjust("PUT "+passkeys+"/{passkey}", routeExample{before: register})
	adjust("DELETE "+passkeys+"/{passkey}", routeExample{before: register, set: withPassword})
}

// authorizeQuery returns the parameters of an OAuth authorization request.
func (f *fixture) authorizeQuery() string {
	owner := route.Org
	if f.entry.InApp {
		owner = "{signInApp}"
	}
	return apitest.Form("response_type", "code", "client_id", f.do("GET", owner+"/credentials", "").Str("credentials", "client_id"),
		"redirect_uri", resttest.LandingURL, "code_challenge", auth.CodeChallenge(resttest.BrowserVerifier), "code_challenge_method", "S256")
}

// startEnrollment defines {code} as the code that enables an account's second factor. It uses the
// next time step, which is valid for at least a minute.
func (f *fixture) startEnrollment(account, self string) {
	secret := f.doAs(self, "POST", account+"/_mfa", `{"password": "`+examplePassword+`"}`).Str("data", "secret")
	f.app["code"] = resttest.OneTimeCode(f.t, secret, 1)
}

// enroll enables an account's second factor, and defines {code} as a recovery code.
func (f *fixture) enroll(account, self string) {
	f.startEnrollment(account, self)
	a := f.doAs(self, "PUT", account+"/_mfa", `{"mfa_code": "{code}"}`)
	f.app[self], f.app["code"] = a.Str("access_token"), a.Str("recovery_codes", 0)
}

// adjustLinkExamples adjusts the routes of activation and confirmation links. Such a link remains
// valid after its first use.
func adjustLinkExamples() {
	registration := func(r accounts.Registration) routeExample {
		r.Operator = resttest.OperatorEmail
		return routeExample{
			set: `"token": "{token}"`, repeatable: true,
			config: func(_ *testing.T, c *server.Config) { c.Accounts.Registration = r },
			before: func(f *fixture) {
				f.app["token"] = resttest.Submatch(f.t, f.values[f.expand("link of {org}")], `token=([^&]+)`)
			},
		}
	}
	signUp := func(setting, template, to string) routeExample {
		return routeExample{set: `"token": "{token}"`, repeatable: true, before: func(f *fixture) {
			f.org = fixtureValues{} // The owner must not have other emails.
			f.signInAll()
			f.do("PUT", route.InApp, `{"`+setting+`": true}`)
			f.app["who"] = f.value("unique")
			f.doAs("guest", "POST", route.InApp+"/users", "{"+accountFields("{unique}")+"}")
			f.takeToken(template, to)
		}}
	}
	link := func(owner, word string, x routeExample) {
		adjust("GET "+owner+"/"+word, x)
		adjust("GET,POST "+owner+"/_"+word, x)
	}
	link(route.Admin, "activate", registration(accounts.Registration{ApproveAdmins: true}))
	link(route.Admin, "confirm", registration(accounts.Registration{ConfirmAdmins: true}))
	link(route.Org, "activate", registration(accounts.Registration{ApproveOrganizations: true}))
	adjust("GET "+route.Org+"/confirm", registration(accounts.Registration{ConfirmOrganizations: true}))
	adjust("GET "+route.Org+"/reactivate", routeExample{repeatable: true})
	link(route.User, "activate", signUp("registration_requires_admin_approval", "admin-user-activation", "{org}@example.com"))
	link(route.User, "confirm", signUp("registration_requires_email_confirmation", "user-confirmation", "{unique}@example.com"))
}

func adjustProviderExamples() {
	const links, callback = route.User + "/_providers", route.InApp + "/authorize/{provider}"
	adjust("POST "+route.App+"/sia-provider", routeExample{query: "provider_key=id", set: `"issuer": "{issuer}"`})
	adjust("DELETE "+route.App+"/sia-provider", routeExample{query: "provider_key={provider}"})
	adjust("GET,POST "+route.InApp+"/auth/{service}", routeExample{set: `"id_token": "{idToken}"`})
	adjust("POST "+links, routeExample{set: `"provider": "{provider}", "token": "{idToken}"`})
	adjust("DELETE "+links, routeExample{query: "id={link}", set: `"password": "` + examplePassword + `"`, before: func(f *fixture) {
		f.app["link"] = f.run("POST "+links).Str("data", "id")
	}})
	adjust("POST "+callback, routeExample{set: `"state": "x7", "code": "4"`, repeatable: true})
	adjust("GET "+callback, routeExample{after: func(f *fixture, r *exampleRequest) {
		start := f.doAs("guest", "GET", route.InApp+"/authorize?provider={provider}&"+f.authorizeQuery(), "")
		r.cookie, _, _ = strings.Cut(start.Header.Get("Set-Cookie"), ";")
		consent := httptest.NewRecorder()
		f.provider.Authorize(consent, httptest.NewRequest("GET", cmp.Or(start.Header.Get("Location"), "/"), nil))
		_, r.query, _ = strings.Cut(consent.Header().Get("Location"), "?")
	}})
}
