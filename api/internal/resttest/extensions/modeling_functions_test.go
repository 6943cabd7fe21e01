package extensions_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const missingUUID = "11111111-2222-4333-8444-555555555555"

// wantLogged waits until the log of a function contains text. A queued call is logged only after
// its commit has removed it from the queue.
func wantLogged(s *resttest.Shop, function, text string) {
	s.T.Helper()
	waittest.Until(s.T, fmt.Sprintf("the log of %s contains %q", function, text), func() bool {
		return strings.Contains(s.OK(s.Manage("GET", "/logs?function="+function)).Text, text)
	})
}

func TestAddDoesNotRestoreADeletedEntity(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+`
export const check = before('checked', () => {})
export const count = after('likes', (ctx, {entity, former}) =>
	ctx.collection('posts').add((entity ?? former).post, {likes: entity ? 1 : -1}))`)
	post := s.AsAdmin("POST", "/posts", `{"likes":0}`).Str("entities", 0, "uuid")
	s.AsAdmin("PUT", "/likes/_settings", `{"references":{"post":`+cascadeFrom("posts")+`}}`)
	like := s.AsAdmin("POST", "/likes", `{"post":"`+post+`"}`).Str("entities", 0, "uuid")
	s.WaitForQueue(0)
	s.Returns("1", s.Eval("read", "return (await c('posts').first()).likes"))

	s.AsAdmin("DELETE", "/posts/"+post, nil)
	waittest.Until(t, "the like is deleted", func() bool {
		return s.Request(resttest.ShopRequest(s.AdminToken, "GET", "/likes/"+like, nil)).Status == 404
	})
	s.WaitForQueue(0)
	s.Returns("0", s.Eval("read", "return c('posts').count()"))
	wantLogged(s, "count", "skipped add: entity "+post)

	for _, collection := range []string{"posts", "checked", "users"} {
		code := fmt.Sprintf("await c(%[1]q).add(%[2]q, {n: 1}); return await c(%[1]q).get(%[2]q) ?? null", collection, missingUUID)
		s.Returns("null", s.Eval("write", code))
	}
	s.Returns("null", s.Eval("write", `const e = await c('posts').create({n: 1})
		await c('posts').delete(e); await c('posts').add(e, {n: 1}); return await c('posts').get(e) ?? null`))
	s.Returns("2", s.Eval("write", "await c('posts').add('named', {n: 2}); return (await c('posts').get('named')).n"))
}

func TestBatchAddCreatesAUUIDOnlyInAnUpsert(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "blog", "")
	batch := func(id, fields string) string {
		return fmt.Sprintf(`{"operations":[{"method":"PUT","path":"/posts/%s","add":{"n":1}%s}]}`, id, fields)
	}
	app.Fails("POST", "/_batch", batch(missingUUID, ""), 404, "service_resource_not_found")
	app.OK("POST", "/_batch", batch("named", ""))
	for _, upsert := range []string{`,"body":{}`, `,"ifNoneMatch":"*"`} {
		app.OK("POST", "/_batch", batch(missingUUID, upsert))
		app.OK("POST", "/_batch", batch(missingUUID, ""))
		if got := apitest.Field(app.OK("DELETE", "/posts/"+missingUUID, ""), "n"); got != "2" {
			t.Errorf("%s: got n = %s, want 2", upsert, got)
		}
	}
}

// commitInterceptor calls a function once, before it proposes the commit of a mutation.
type commitInterceptor struct {
	cluster.Proposer
	before *atomic.Pointer[func()]
}

func (p commitInterceptor) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if cmd.Kind() == command.KindCommit {
		if before := p.before.Swap(nil); before != nil {
			(*before)()
		}
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

// startWithFunctions returns an application that has the functions of [resttest.Actor].
func startWithFunctions(r *apitest.Rest, config string) *resttest.ModeledApp {
	if err := resttest.CompileEngine(); err != nil {
		r.T.Fatal(err)
	}
	app := resttest.NewModeledApp(r, "chat", config)
	code := resttest.Prelude + strings.ReplaceAll(resttest.Actor, "(run)", "({allow: 'users'}, run)")
	app.Manage("PUT", "/functions", fmt.Sprintf(`{"code":%q}`, code), 200)
	return app
}

func TestAddSkipsAnEntityThatIsDeletedBeforeTheCommit(t *testing.T) {
	before := new(atomic.Pointer[func()])
	app := startWithFunctions(resttest.StartWith(t, apitest.Options{Config: func(c *server.Config) {
		c.Proposer = func(p cluster.Proposer) cluster.Proposer { return commitInterceptor{p, before} }
	}}), "")
	post := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"likes":1}`)
	before.Store(new(func() { app.Request("DELETE", "/posts/"+post, "") }))
	app.OK("POST", "/_functions/write", strconv.Quote("await c('posts').add('"+post+"', {likes: 1}); await c('sums').add('total', {n: 1})"))
	if got := app.Request("GET", "/posts/"+post, ""); got.Status != 404 {
		t.Errorf("got %s, want no post", got.Body)
	}
	app.OK("GET", "/sums/total", "")
	log := app.Manage("GET", "/functions/logs", "", 200).Body
	if !strings.Contains(log, "skipped add: entity "+post) || !strings.Contains(log, `"attempts":1`) {
		t.Errorf("got the log %s, want a skipped add and no conflict", log)
	}
}

func TestMutationKeepsTheCreationTimeOfAMovedEntity(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+`export const check = before('checked', () => {})`)
	s.AsAdmin("PUT", "/todos/"+missingUUID+"?strict=true", `{"created":1000,"title":"a"}`)
	eval := func(code string) apitest.Call { return s.Eval("write", "const id = '"+missingUUID+"';"+code) }
	for _, move := range []struct{ from, to, properties string }{
		{"todos", "archives", "{...e}"},
		{"archives", "checked", "e"},
		{"checked", "todos", "{title: e.title, created: e.created}"},
	} {
		s.Returns("1000", eval(fmt.Sprintf(`const e = await c(%[1]q).get(id); await c(%[1]q).delete(e)
			return (await c(%[2]q).upsert(id, %[3]s)).created`, move.from, move.to, move.properties)))
		s.Returns(`[1000,"a"]`, eval(fmt.Sprintf("const e = await c(%q).get(id); return [e.created, e.title]", move.to)))
	}
	s.Returns("1000", eval("return (await c('todos').upsert(id, {created: 1000, n: 1})).created"))
	for _, created := range []string{"'x'", "-5", "1.5"} {
		s.Fails(resttest.FunctionFailed, "must be a Unix time", eval("await c('todos').upsert(crypto.randomUUID(), {created: "+created+"})"))
	}
	for _, code := range []string{"upsert(id, {created: 5})", "upsert('named', {created: 5})", "create({created: 5})"} {
		s.Fails(resttest.FunctionFailed, "reated", eval("await c('todos')."+code))
	}
	// As in the REST API, a copy that gets its UUID from the server is a new entity.
	s.Returns("[true,true]", eval(`const e = await c('todos').get(id)
		return [await c('todos').create({...e}), await c('todos').upsert('named', {...e})].map(copy => copy.created > 1000)`))
}

func TestActionCannotWriteAnOrphan(t *testing.T) {
	r, withoutTasks := startPausable(t)
	app := startWithFunctions(r, fmt.Sprintf(`{"version":1,"access":"owner","collections":{"rooms":{},
		"posts":{"references":{"room":%[1]s}},"users":{"references":{"room":%[1]s}}}}`, cascadeFrom("rooms")))
	create := func(path, format string, args ...any) string {
		return resttest.UUIDOf(app.Rest, "POST", path, format, args...)
	}
	room, other := create("/rooms", `{"n":1}`), create("/rooms", `{"n":2}`)
	orphan := create("/posts", `{"text":"secret","room":%q}`, room)
	kept := create("/posts", `{"text":"visible","room":%q}`, other)
	user := create("/users", `{"username":"cy","text":"secret","room":%q}`, room)
	app.OK("POST", "/posts/"+kept+"/likes/"+orphan, "")
	act := func(code string) apitest.Response {
		code = fmt.Sprintf(`const posts = c('posts'), orphan = %q, kept = %q, other = %q, user = %q, batch = ctx.app.batch()
			try { return await (async () => { %s })() } catch (e) { return e.status ?? e.message }`, orphan, kept, other, user, code)
		return app.OK("POST", "/_functions/act", strconv.Quote(code))
	}
	withoutTasks(func() {
		app.OK("DELETE", "/rooms/"+room, "")
		for code, want := range map[string]string{
			"return posts.update(orphan, {n: 1})":                                                             "404",
			"return posts.upsert(orphan, {n: 1})":                                                             "409",
			"return posts.delete(orphan)":                                                                     "404",
			"return c('users').update(user, {n: 1})":                                                          "404",
			"return ctx.app.request('PUT', `/users/${user}/password`, {newpassword: 's3same-pw'})":            "404",
			"return posts.connect(orphan, 'cites', posts.ref(kept))":                                          "404",
			"return posts.connect(kept, 'cites', posts.ref(orphan))":                                          "404",
			"return ctx.app.request('PUT', `/posts/${kept}/likes/${orphan}`, {n: 1})":                         "404",
			"batch.update(posts, orphan, {}, {add: {n: 1}}); return batch.send()":                             "404",
			"batch.upsert(posts, orphan, {}, {add: {n: 1}}); return batch.send()":                             "409",
			"batch.check(posts, orphan); return batch.send()":                                                 "404",
			"batch.delete(posts, orphan); return batch.send()":                                                "404",
			"batch.connect(posts.ref(kept), 'cites', posts.ref(orphan)); return batch.send()":                 "404",
			"return (await ctx.app.request('PUT', '/posts?ql=select%20*', {m: 1})).entities.map(e => e.text)": "[visible]",
		} {
			if got := act(code); fmt.Sprint(got.Fields["data"]) != want {
				t.Errorf("%s returns %s, want %s", code, got.Body, want)
			}
		}
		eve := app.SignUp("eve")
		for _, ends := range [][2]string{{orphan, kept}, {kept, orphan}} {
			connect := fmt.Sprintf("await c('posts').connect(%q, 'cites', c('posts').ref(%q))", ends[0], ends[1])
			eve.Fails("POST", "/_functions/write", strconv.Quote(connect), 404, "service_resource_not_found")
		}
		// Other administrators still find the orphan.
		if got := app.Request("PUT", "/users/"+user+"/password", `{"newpassword":"s3same-pw"}`); got.Status != 200 {
			t.Errorf("administrator cannot set the password: %s", got.Body)
		}
		stored := app.OK("PUT", "/posts/"+orphan, `{"k":1}`)
		if strings.Contains(stored.Body, `"n":`) || strings.Contains(stored.Body, `"m":`) {
			t.Errorf("action has changed the orphan: %s", stored.Body)
		}
		// A batch can delete the orphans that it has caused.
		got := act("batch.delete(c('rooms'), other); batch.delete(posts, kept); return (await batch.send()).length")
		if fmt.Sprint(got.Fields["data"]) != "2" {
			t.Errorf("batch returns %s", got.Body)
		}
	})
	awaitCount(app, "posts", 0)
	app.CheckConsistency()
}

func TestFunctionsCountALargeCollectionDuringACascade(t *testing.T) {
	// An aggregate can then read 2,000 keys or entities.
	r, withoutTasks := startPausable(t, func(c *server.Config) { c.Query.MaxKeys = 200 })
	app := startWithFunctions(r, fmt.Sprintf(`{"version":1,"access":"owner","collections":{"sites":{},
		"rooms":{"references":{"site":%s}},"posts":{"references":{"room":%s,"parent":%s}}}}`,
		cascadeFrom("sites"), cascadeFrom("rooms"), cascadeFrom("posts")))
	create := func(path, format string, args ...any) string {
		return resttest.UUIDOf(app.Rest, "POST", path, format, args...)
	}
	eve, site := app.SignUp("eve"), create("/sites", `{"n":1}`)
	small, large, kept := create("/rooms", `{"site":%q}`, site), create("/rooms", `{"n":1}`), create("/rooms", `{"n":1}`)
	post := fmt.Sprintf(`{"room":%q}`, large)
	for range 3 {
		app.OK("POST", "/posts", "["+strings.Repeat(post+",", 799)+post+"]")
	}
	orphan := create("/posts", `{"room":%q,"tag":"a","n":100}`, small)
	reply := create("/posts", `{"parent":%q,"tag":"a","n":200}`, orphan)
	app.OK("PUT", "/posts/"+orphan, `{"parent":"`+reply+`"}`)
	create("/posts", `{"room":%q,"tag":"a","n":1}`, kept)
	create("/posts", `{"room":%q,"tag":"a","n":2}`, large)
	want := func(code, want string) {
		t.Helper()
		for _, function := range []string{"read", "write", "act"} {
			got := eve.Request("POST", "/_functions/"+function, strconv.Quote("const posts = c('posts'); return "+code))
			if fmt.Sprint(got.Fields["data"]) != want {
				t.Errorf("%s: %s returns %s, want %s", function, code, got.Body, want)
			}
		}
	}
	const totals = "posts.aggregate`select count(*) as c, sum(n) as s, max(n) as m where tag = 'a'`.rows()"
	withoutTasks(func() {
		app.OK("DELETE", "/sites/"+site, "")
		want("posts.count()", "2402")
		want("(await posts.page({limit: 1, total: true})).total", "2402")
		want("posts.aggregate`select max(n) as m`.rows()", "[map[m:2]]")
		want("posts.aggregate`select tag, count(*) as c where n > 0 group by tag`.rows()", "[map[c:2 tag:a]]")
		want(totals, "[map[c:2 m:2 s:3]]")

		// A narrow condition does not pay for all orphans of a large cascade.
		app.OK("DELETE", "/rooms/"+large, "")
		want(totals, "[map[c:1 m:1 s:1]]")
	})
}

// runAction runs code in an action, and returns its result, or the status of its error.
func runAction(app *resttest.ModeledApp, format string, args ...any) string {
	code := fmt.Sprintf("try { return await (async () => { %s })() } catch (e) { return e.status ?? e.message }", fmt.Sprintf(format, args...))
	return fmt.Sprint(app.OK("POST", "/_functions/act", strconv.Quote(code)).Fields["data"])
}

func TestActionCannotUseAnOrphanedTeam(t *testing.T) {
	r, withoutTasks := startPausable(t)
	app := startWithFunctions(r, fmt.Sprintf(`{"version":1,"access":"owner","teams":{"roles":["admin","member"]},
		"collections":{"rooms":{},"groups":{"references":{"room":%s}}}}`, cascadeFrom("rooms")))
	room := resttest.UUIDOf(app.Rest, "POST", "/rooms", `{"n":1}`)
	create := fmt.Sprintf("return (await ctx.teams.create({name: 't', room: %q})).uuid", room)
	team := fmt.Sprint(app.OK("POST", "/_functions/write", strconv.Quote(create)).Fields["data"])
	user := app.SignUp("bo")
	withoutTasks(func() {
		app.OK("DELETE", "/rooms/"+room, "")
		for _, request := range []string{
			"'GET', team",
			"'PUT', team, {title: 'n'}",
			fmt.Sprintf("'PUT', team + '/members/%s', {role: 'member'}", user.ID),
			"'POST', team + '/invitations', {email: 'z@example.org', role: 'member'}",
			"'DELETE', team",
		} {
			if got := runAction(app, "const team = '/_teams/%s'; return ctx.app.request(%s)", team, request); got != "404" {
				t.Errorf("request(%s) returns %s, want 404", request, got)
			}
		}
		app.OK("GET", "/_teams/"+team, "") // Other administrators still find the orphan.
	})
}

func TestActionListsDeepThreadsDuringACascade(t *testing.T) {
	const depth = 150
	r, withoutTasks := startPausable(t, func(c *server.Config) { c.Query.MaxKeys = 20 * depth })
	app := startWithFunctions(r, fmt.Sprintf(`{"version":1,"access":"owner","collections":{"rooms":{},
		"posts":{"references":{"room":%s,"parent":%s}}}}`, cascadeFrom("rooms"), cascadeFrom("posts")))
	var room string
	for range 2 {
		room = resttest.UUIDOf(app.Rest, "POST", "/rooms", `{"n":1}`)
		post := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"room":%q}`, room)
		for range depth - 1 {
			post = resttest.UUIDOf(app.Rest, "POST", "/posts", `{"parent":%q}`, post)
		}
	}
	withoutTasks(func() {
		app.OK("DELETE", "/rooms/"+room, "")
		for _, code := range []string{"return c('posts').count()", "return (await c('posts').take(1000)).length"} {
			if got := runAction(app, "%s", code); got != strconv.Itoa(depth) {
				t.Errorf("%s returns %s, want %d", code, got, depth)
			}
		}
	})
}

func TestFunctionsDoNotFindAnOrphanWithManyAncestors(t *testing.T) {
	r, withoutTasks := startPausable(t)
	app := startWithFunctions(r, fmt.Sprintf(`{"version":1,"access":"owner","collections":{"rooms":{},"labels":{},
		"posts":{"references":{"labels":{"collection":"labels","list":true,"onDelete":"cascade"},"room":%s}}}}`, cascadeFrom("rooms")))
	var labels []string
	for range 5 {
		for _, label := range app.OK("POST", "/labels", "["+strings.Repeat(`{"n":1},`, 829)+`{"n":1}]`).Entities() {
			labels = append(labels, strconv.Quote(label["uuid"].(string)))
		}
	}
	list := strings.Join(labels, ",")
	room := resttest.UUIDOf(app.Rest, "POST", "/rooms", `{"n":1}`)
	orphan := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"text":"secret","labels":[%s],"room":%q}`, list, room)
	kept := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"text":"visible","labels":[%s]}`, list)
	withoutTasks(func() {
		app.OK("DELETE", "/rooms/"+room, "")
		for code, want := range map[string]string{
			"return (await posts.get(orphan))?.text ?? 404": "404",
			"return (await posts.get(kept)).text":           "visible",
			"return (await posts.all()).map(e => e.text)":   "[visible]",
			"return posts.count()":                          "1",
			"return posts.update(orphan, {n: 1})":           "409",
		} {
			if got := runAction(app, "const posts = c('posts'), orphan = %q, kept = %q; %s", orphan, kept, code); got != want {
				t.Errorf("%s returns %s, want %s", code, got, want)
			}
		}
	})
}

func TestActionNeitherRestoresAnEntityNorLosesItsCreationTime(t *testing.T) {
	app := startWithFunctions(resttest.StartWith(t, apitest.Options{}), `{"version":1,"access":"owner","collections":{"posts":{}}}`)
	for _, step := range []struct{ code, want string }{
		{"return posts.upload(id, new Uint8Array(1))", "404"},
		{"return (await posts.upsert(id, {created: 1000})).created", "1000"},
		{"return posts.upsert(id, {created: 5})", "400"},
		{"return (await posts.upload(id, new Uint8Array(1))).created", "1000"},
	} {
		if got := runAction(app, "const posts = c('posts'), id = %q; %s", missingUUID, step.code); got != step.want {
			t.Errorf("%s returns %s, want %s", step.code, got, step.want)
		}
	}
}
