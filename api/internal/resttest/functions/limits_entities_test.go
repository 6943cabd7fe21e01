package functions_test

import (
	"bytes"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestEntityBytesLimitsEveryWriteOfAUser(t *testing.T) {
	s := resttest.NewShop(t, `
export const store = mutation({allow: 'anyone'}, async (ctx, body) => { await ctx.collection('notes').create(body) })
export const pad = before('padded', ({entity}) => ({...entity, pad: '-'.repeat(300_000)}))`)
	large, half := resttest.LargeBody(entity.DefaultEntityBytes), resttest.LargeBody(140_000)
	more := strings.Replace(half, "large", "more", 1)
	lee := func(method, path, body string) apitest.Call {
		return resttest.ShopRequest(s.LeeToken, method, path, body)
	}
	tooLarge := func(c apitest.Call) { t.Helper(); s.Fails("413 entity_too_large", "entityBytes", c) }
	configure := func(collections string) {
		s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/config?allowDestructive=true", Token: s.AdminToken,
			Body: `{"version":1,"access":"owner","collections":` + collections + `}`})
	}
	s.OK(lee("POST", "/drafts", large)) // An open application has no default.
	for _, name := range []string{"groups", "devices", "activities", "users", "counts"} {
		s.AsAdmin("PUT", "/"+name+"/_settings", `{"entityBytes":19}`)
	}
	s.OK(lee("PUT", "/counts/a", `{"n":99}`))
	tooLarge(lee("POST", "/_batch", `{"operations":[{"method":"PUT","path":"/counts/a","add":{"n":1}}]}`))
	tooLarge(lee("POST", "/groups", `{"path":"a-long-path"}`))
	tooLarge(lee("POST", "/devices", `{"name":"a-long-name"}`))
	tooLarge(lee("POST", "/users/me/activities", `{"verb":"post"}`))
	tooLarge(resttest.ShopRequest("", "POST", "/users", `{"username":"ann","password":"s3same-pw"}`))
	s.AsAdmin("PUT", "/users/_settings", `{"entityBytes":null}`)

	configure(`{}`)
	note := "/notes/" + s.OK(lee("POST", "/notes", half)).Str("entities", 0, "uuid")
	for _, c := range []apitest.Call{
		lee("POST", "/notes", large),
		lee("PUT", "/notes/new", large),
		lee("PUT", note, more),
		lee("PUT", "/users/me", large),
		lee("POST", "/_batch", `{"operations":[{"method":"PUT","path":"`+note+`","body":`+more+`}]}`),
		lee("POST", "/padded", `{"n":1}`),
		resttest.FunctionCall(s.LeeToken, "store", large),
		resttest.FunctionCall("", "store", large),
	} {
		tooLarge(c)
	}
	client := &apitest.Rest{T: t, Server: s.Server}
	const part = "--b\r\nContent-Disposition: form-data; name="
	form := part + "more\r\n\r\n" + strings.Repeat("-", 140_000) + "\r\n" + part + "file; filename=a\r\n\r\nx\r\n--b--\r\n"
	for _, c := range [][4]string{
		{"POST", "/notes", "[{}," + large + "]", "application/json"},
		{"PUT", "/notes?ql=select+*", more, "application/json"},
		{"PUT", note, form, "multipart/form-data; boundary=b"},
	} {
		if _, _, text := client.Exchange(c[0], resttest.ShopPath+c[1], c[2], "Content-Type", c[3], "Authorization", "Bearer "+s.LeeToken); !strings.Contains(text, "entityBytes") {
			t.Errorf("%s %s: got %.300s", c[0], c[1], text)
		}
	}
	s.OK(resttest.FunctionCall(s.AdminToken, "store", large))
	s.AsAdmin("PUT", note, large)
	s.OK(lee("PUT", note, strings.ReplaceAll(large, "-", "+")))
	tooLarge(lee("PUT", note, `{"n":1}`))

	configure(`{"notes":{"rules":{"create":"true"},"entityBytes":300000}}`)
	s.OK(lee("POST", "/notes", large))
	configure(`{"notes":{"rules":{"create":"true"}}}`)
	tooLarge(lee("POST", "/notes", large))
	for _, value := range []string{"0", "5000001", `"1"`} {
		s.Fails("400 illegal_argument", "entityBytes", resttest.ShopRequest(s.AdminToken, "PUT", "/notes/_settings", `{"entityBytes":`+value+`}`))
	}
}

func TestLargeEntitiesDoNotBreakReaders(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor)
	const count = 70 // more than one page of the query engine
	topic := s.AsAdmin("POST", "/topics", `{"title":"old",`+resttest.LargeBody(4_900_000)[1:]).Str("entities", 0, "uuid")
	for i := range count {
		s.AsAdmin("POST", "/posts", apitest.Object{"large": strings.Repeat("-", 260_000), "n": i, "topic": topic})
	}
	for range 8 {
		s.AsAdmin("POST", "/lists", `{"n":1,"list":[`+strings.Repeat("{},", 85_000)+`0]}`)
	}
	const posts = `const all = await c('posts').all(), last = all.at(-1);`
	for _, c := range [][3]string{
		{"read", `return (await c('posts').take(20)).some(p => p.metadata)`, `false`},
		{"read", posts + `return [all.length, last.n, last.metadata.truncated, last.large.length, 'none' in last, 'LARGE' in last]`, `[70,0,true,260000,false,false]`},
		{"read", posts + `return [Object.freeze(last).large.length, last.n, Object.isFrozen(last)]`, `[260000,0,true]`},
		{"read", posts + `return all.every(p => Object.keys(p).includes('large'))`, `true`},
		{"read", posts + `delete last.n; const seen = {}; for (const k in last) seen[k] = 1; return [seen.large, 'n' in seen]`, `[1,false]`},
		{"read", posts + `return [Object.values(last).join(), JSON.stringify(all.at(-2))].map(s => s.length > 260000)`, `[true,true]`},
		{"read", posts + `return [{...last}.n, last.large.length, {...last}.large.length]`, `[0,260000,260000]`},
		{"read", posts + `delete last.n; delete last.large; return ['n' in last, 'large' in last]`, `[false,false]`},
		{"read", "const last = (await c('posts').find`select {text: large}`.all()).at(-1); return [last.text.length, 'n' in last]", `[260000,false]`},
		{"read", posts + `let n = 0; for (const p of all.slice(0, 5)) n += (await c('topics').get(p.topic)).title.length; return n`, `15`},
		{"read", `let n = 0; for await (const p of c('posts')) n += p.n; return n`, `2415`},
		{"read", `return (await c('lists').all()).reduce((n, e) => n + e.n, 0)`, `8`},
		{"act", `let n = 0; for await (const p of ctx.app.collection('posts')) n += p.n; return n`, `2415`},
		{"write", "await c('posts').create({n: -1}); const all = await c('posts').find`select n order by n`.all(); await c('posts').delete(all[0].uuid); return all.length", `71`},
	} {
		s.Returns(c[2], s.Eval(c[0], c[1]))
	}
	s.Fails(resttest.FunctionFailed, "can read at most", s.Eval("write", posts))
	for _, use := range []string{`{...last}.large.length`, `{text: {...last}.large}`, `JSON.stringify({...last})`} {
		s.Fails(resttest.FunctionFailed, "original entity", s.Eval("read", posts+"return "+use))
	}

	for _, c := range []struct {
		call            apitest.Call
		uuids, complete int
	}{
		{s.Eval("read", `return c('topics').take(20)`), 1, 1},
		{s.Eval("read", posts+`return all.map(p => ({...p, extra: 1}))`), count, 24},
		{s.Eval("read", `return c('posts').expand('topic@topics').take(100)`), 2 * count, 6},
		{resttest.ShopRequest(s.AdminToken, "GET", "/topics?expand="+url.QueryEscape("posts:topic(limit 100)"), nil), 1 + count, 25},
		{resttest.ShopRequest(s.AdminToken, "GET", "/posts/_changes?ql=limit+100&expand=topic@topics", nil), 2 * count, 6},
		{resttest.ShopRequest(s.AdminToken, "GET", "/posts/_changes?ql=order+by+n+limit+50", nil), 50, 24},
	} {
		text := s.OK(c.call).Text
		got := [3]int{strings.Count(text, `"uuid"`), strings.Count(text, `"large"`), strings.Count(text, `"truncated":true`)}
		if want := [3]int{c.uuids, c.complete, c.uuids - c.complete}; got != want {
			t.Errorf("%s %v: got %v entities (all, complete, truncated), want %v", c.call.Path, c.call.Body, got, want)
		}
	}

	server := *s.Server
	server.App = resttest.ShopPath
	sub := &resttest.Subscriber{Client: &apitest.Rest{T: t, Server: &server, Token: s.AdminToken}, Strict: true}
	const window, function = "posts:limit 100|topic@topics", `_functions/read:"return c('posts').take(100)"`
	connectSubscriber(sub, window, function)
	s.AsAdmin("PUT", "/posts?ql=n=0", `{"edited":true}`)
	waittest.Until(t, "the last entity is updated", func() bool {
		sub.Mu.Lock()
		defer sub.Mu.Unlock()
		list := sub.Results[window].Entities
		return len(list) == count && list[count-1]["edited"] == true && strings.Contains(sub.Results[function].Rows, "edited")
	})
}

// TestValidInputDoesNotExhaustCPULimits does not run in parallel, for the same reason as
// [TestFunctionEndsAtItsCPULimit].
func TestValidInputDoesNotExhaustCPULimits(t *testing.T) {
	if testing.Short() {
		t.Skip("moves large entities through JavaScript")
	}
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.Deploy(resttest.Evaluators + `
export const mark = before('notes', ({entity}) => ({...entity, marked: true}))
export const copy = after('lists', async (ctx, {entity}) => { await ctx.collection('copies').create({list: entity.list}) })`)
	list := func(value string, n int) string { return `{"list":[` + strings.Repeat(value+",", n) + `0]}` }
	for i, body := range []string{list("{}", 20_000), resttest.LargeBody(2_000_000)} {
		s.AsAdmin("PUT", fmt.Sprint("/notes/n", i), body)
		s.AsAdmin("PUT", fmt.Sprint("/notes/n", i), `{"n":1}`)
	}
	s.AsAdmin("POST", "/lists", list("1e-300", 20_000)) // These numbers are the slowest to convert.
	s.WaitForQueue(0)
	s.Returns("20001", s.Eval("write", `return (await c('copies').first()).list.length`))
}

// loadCounter is a [storage.ReadBudget] that counts the loads of large values.
type loadCounter struct {
	storage.ReadBudget
	loads int
}

func (c *loadCounter) TryCharge([]byte, int) bool           { c.loads++; return true }
func (*loadCounter) Charge([]byte, int) error               { return nil }
func (*loadCounter) Collect(int) error                      { return nil }
func (*loadCounter) Compute(_ int, load func() error) error { return load() }
func (*loadCounter) Share(_, value []byte) []byte           { return bytes.Clone(value) }
func (*loadCounter) Err() error                             { return nil }
func (*loadCounter) Close() error                           { return nil }

func TestExpansionLoadsATargetOnce(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	id, app := entity.NewID().String(), &s.Application().Application
	links := fmt.Sprintf(`{"one":%q,"many":[%[1]q,%[1]q,%[1]q]`, id)
	s.AsAdmin("PUT", "/nodes/"+id, links+","+resttest.LargeBody(1 << 20)[1:])
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	v, err := s.Node.View(t.Context(), app.Number)
	must(err)
	counter := &loadCounter{}
	v.SetBudget(counter)
	must(cluster.WithView(v, func(v *storage.View) error {
		data, done, err := s.Data.Direct(t.Context(), app, v)
		must(err)
		defer done()
		typ, err := data.Type("nodes")
		must(err)
		read := entities.ReadOf(typ, &query.Row{Entity: entity.Entity{JSON: []byte(links + "}")}})
		read.First.Rows = append(read.First.Rows, read.First.Rows...)
		read.Expand, read.Reserve = []string{"one@nodes", "many@nodes(select one).many@nodes(select many)"}, func(int) error { return nil }
		_, err = data.Call(typ, "GET").Fetch(v, &read)
		return err
	}))
	if counter.loads != 1 {
		t.Errorf("got %d loads for 26 references to one target, want 1", counter.loads)
	}
}
