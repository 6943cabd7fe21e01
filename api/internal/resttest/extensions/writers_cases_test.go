package extensions_test

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file has examples of the rules that TestWritersAgree checks with random input.

func TestHookCanRemoveADefaultInAMutation(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+`
export const check = before('items', ({ entity }) => (entity.draft ? { ...entity, status: null } : entity))
export const log = after('items', (ctx, { entity }) => ctx.collection('logs').create({ status: entity.status ?? 'none' }))`)
	s.AsAdmin("PUT", "/items/_settings", `{"defaults":{"status":"published"},"unique":[["status"]]}`)
	s.AsAdmin("POST", "/items", `{"name":"first"}`)
	s.OK(s.Eval("write", `await c('items').create({ draft: true }); await c('items').upsert('a', { draft: true })`))
	s.WaitForQueue(0)
	if got := strings.Join(s.AsAdmin("GET", "/logs?ql=order+by+status", nil).Each("entities", "status"), " "); got != "none none published" {
		t.Errorf("the trigger saw %q", got)
	}
}

func TestDeniedWriteDoesNotRevealAHiddenName(t *testing.T) {
	s := resttest.NewShop(t, `export const check = before('items', ({ entity }) => { if (entity.bad) throw new Rejection('bad') })`)
	s.AsAdmin("PUT", "/items/_settings", `{"rules":{"read":"shown = true","create":"not denied = true"},"readOnly":["rank"],"unique":[["code"]],
		"schema":{"properties":{"n":{"type":"number"}}},"references":{"parent":{"collection":"parents"}}}`)
	s.AsAdmin("POST", "/items", `{"code":1,"shown":true}`)
	s.AsAdmin("POST", "/parents", `{"name":"p"}`)
	hidden := s.AsAdmin("POST", "/items", `{"name":"hidden"}`).Str("entities", 0, "uuid")
	const unused = "00000000-0000-7000-8000-000000000001"
	for _, body := range []string{`{"denied":true}`, `{"bad":true}`, `{"rank":1}`, `{"n":"x"}`, `{"N":1}`, `{"code":1}`, `{"parent":"` + unused + `"}`} {
		for kind, call := range map[string]func(name string) apitest.Call{
			"plain": func(name string) apitest.Call { return resttest.ShopRequest(s.LeeToken, "PUT", "/items/"+name, body) },
			"connection": func(name string) apitest.Call {
				return resttest.ShopRequest(s.LeeToken, "PUT", "/parents/p/has/items/"+name, body)
			},
			"upload": func(name string) apitest.Call {
				return formWithFile(resttest.ShopRequest(s.LeeToken, "PUT", "/items/"+name+"?strict=true", body), "image/png")
			},
			"conditional": func(name string) apitest.Call {
				c := resttest.ShopRequest(s.LeeToken, "PUT", "/items/"+name, body)
				c.Header = map[string]string{"If-None-Match": "*"}
				return c
			},
			"increment": func(name string) apitest.Call {
				return resttest.ShopRequest(s.LeeToken, "POST", "/_batch", `{"operations":[{"method":"PUT","path":"/items/`+name+`","add":{"k":1},"body":`+body+`}]}`)
			},
		} {
			for _, names := range [][2]string{{"hidden", "unused"}, {hidden, unused}} {
				got, want := s.Request(call(names[0])), s.Request(call(names[1]))
				if got.Status == 200 || got.Error() != want.Error() || got.Str("error_description") != want.Str("error_description") {
					t.Errorf("%s write of %s:\n hidden %s\n unused %s", kind, body, got.Text, want.Text)
				}
			}
		}
	}
	s.Rejected("404 service_resource_not_found", resttest.ShopRequest(s.LeeToken, "PUT", "/items/hidden", `{"n":1}`))
}

func TestSettingsMustAgreeOnSpellings(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r = r.As(r.Admin)
	r.OK("POST", "/items", `{"name":"old","IsOpen":true}`)
	r.OK("PUT", "/items/_settings", `{"rules":{"update":"isOpen = true"}}`)
	for _, body := range []string{`{"schema":{"required":["isopen"]}}`, `{"stamp":{"ISOPEN":true}}`, `{"readOnly":["IsOpen"]}`} {
		if a := r.Fails("PUT", "/items/_settings", body, 400, "illegal_argument"); !strings.Contains(a.Body, "the update rule spells it") {
			t.Errorf("%s: %s", body, a.Body)
		}
	}
	if a := r.OK("GET", "/items/_settings?unfit=true", ""); !strings.Contains(a.Body, "IsOpen: must be spelled") {
		t.Errorf("the report omits the old entity: %s", a.Body)
	}
	r.WantProps(r.OK("PUT", "/items/old", `{"n":1}`).Entity(), `{"IsOpen":true,"n":1,"name":"old"}`)
	r.WantProps(r.OK("PUT", "/items/old?strict=true", `{"isOpen":false}`).Entity(), `{"isOpen":false,"n":1,"name":"old"}`)
}

func TestBuiltInNamesAreRespelled(t *testing.T) {
	for _, collection := range []string{"activities", "assets", "devices", "events", "folders", "groups", "notifications", "notifiers", "receipts", "roles", "users", "items"} {
		typ, _ := schema.Of(collection)
		for _, name := range slices.Concat(typ.Declared(), typ.Required, typ.Unique) {
			got, err := model.CompilePaths(collection, &entity.Settings{}).Check(nil, []byte(`{"`+strings.ToUpper(name)+`":1}`))
			if want := `{"` + name + `":1}`; string(got) != want {
				t.Errorf("%s: got %s, %v; want %s", collection, got, err, want)
			}
		}
	}
}

func TestFunctionsReadAndRepairUndeclaredNames(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+`
export const check = before('items', ({ entity }) => ({ seenByHook: entity.approved, ...entity }))
export const log = after('items', (ctx, { entity }) => ctx.collection('logs').create({ name: 'log', seen: entity.approved }))`)
	s.AsAdmin("POST", "/items", `{"name":"a","Approved":true}`)
	s.WaitForQueue(0)
	s.Returns(`[true,true,true,true]`, s.Eval("read",
		`const a = await c('items').get('a'); return [a.seenByHook, (await c('logs').get('log')).seen, a.Approved, !('approved' in (await c('items').first()))]`))
	s.Returns(`1`, s.Eval("write", `const a = await c('items').get('a'); return a.Approved && (await c('items').update(a, { ...a, n: 1 })).n`))
	s.Fails("500 function_failed", "another spelling", s.Eval("write", `await c('items').update('a', { approved: false })`))
	s.AsAdmin("PUT", "/items/_settings", `{"readOnly":["approved"]}`)
	s.Fails("500 function_failed", "must be spelled", s.Eval("write", `await c('items').update('a', { APPROVED: true })`))
	s.OK(s.Eval("write", `await c('items').update('a', { approved: true })`))
	if a := s.AsAdmin("GET", "/items/a", nil); a.Get("entities", 0, "approved") != true {
		t.Errorf("the spelling was not repaired: %s", a.Text)
	}
}

func TestStrictWriteHonorsOrRejectsEachParameter(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r = r.As(r.Admin)
	r.OK("POST", "/items", `[{"name":"a"},{"name":"b"},{"name":"c"}]`)
	r.OK("POST", "/items/a/likes/items/b", "")
	if a := r.OK("PUT", "/items?strict=true&limit=2&ql=select+*", `{"n":1}`); apitest.Names(a) != "c b" || a.Cursor() == "" {
		t.Errorf("strict request: %s", a.Body)
	}
	if a := r.OK("PUT", "/items?limit=2&ql=select+*", `{"n":2}`); apitest.Names(a) != "c b a" {
		t.Errorf("plain request: %s", a.Body)
	}
	for _, request := range []string{
		"PUT /items/a?force=true", "PUT /items/a;limit=1?", "POST /items;limit=1?", "PUT /items?ql=n=2&connections=none", "PUT /items?ql=n=2&force=name",
		"PUT /items;limit=1?ql=n=2&limit=2", "DELETE /items?ql=n=2&reversed=true&reversed=false", `PUT /items/{"ql":"n=2","page":2}?`,
		"POST /items/a/likes/items/c?ql=n=0", "PUT /items/a/likes/items/b?ql=n=0", "DELETE /items/a/likes/items/b?ql=n=0", "POST /_batch?ql=n=0",
		"PUT /items/a;ql=n=0/likes/items/b?", "PUT /items/_settings?ql=n=0", "POST /roles/guest/permissions?ql=n=0",
	} {
		method, path, _ := strings.Cut(request, " ")
		body := map[string]string{"/_batch?ql=n=0": `{"operations":[{"method":"DELETE","path":"/items/a"}]}`, "/roles/guest/permissions?ql=n=0": `{"permission":"get:/a"}`}[path]
		if method != "DELETE" {
			body = cmp.Or(body, `{"fields":"all"}`)
		}
		if a := r.Fails(method, path+"&strict=true", body, 400, "illegal_argument"); !strings.Contains(a.Body, "parameter") {
			t.Errorf("%s: %s", request, a.Body)
		}
	}
}

func TestFailedWriteByQueryKeepsEarlierChanges(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r = r.As(r.Admin)
	r.OK("POST", "/items", `[{"name":"a","n":0},{"name":"b","n":0},{"name":"c","n":0,"locked":true},{"name":"d","n":0}]`)
	r.OK("PUT", "/items/_settings", `{"schema":{"not":{"required":["locked"]}}}`)
	for i, query := range []string{"order+by+name", "n>=0+order+by+name"} {
		n := strconv.Itoa(i + 1)
		r.Fails("PUT", "/items?ql="+query, `{"n":`+n+`}`, 400, "illegal_argument")
		if got := apitest.Names(r.Query("/items", "n = "+n+" order by name")); got != "a b" {
			t.Errorf("%s changed %q", query, got)
		}
	}
}

func TestWriteByQueryKeepsChangesBeforeAProtectedProperty(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("PUT", "/items/_settings", `{"immutable":["kind"]}`)
	s.AsAdmin("POST", "/items", `[{"name":"a","kind":1},{"name":"b","kind":2},{"name":"c","kind":1}]`)
	s.Rejected("401 unauthorized", resttest.ShopRequest(s.LeeToken, "PUT", "/items?ql=kind+gt+0+order+by+name", `{"kind":1,"done":true}`))
	if got := s.AsAdmin("GET", "/items?ql=done=true", nil).Each("entities", "name"); !slices.Equal(got, []string{"a"}) {
		t.Errorf("changed %q, want only a", got)
	}
}

func TestStrictWriteCreatesAnEntityWithoutProperties(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/items", `{}`)
	s.AsAdmin("POST", "/items?strict=true", `{}`)
	s.AsAdmin("POST", "/_batch?strict=true", `{"operations":[{"method":"POST","path":"/items","body":{}}]}`)
	if got := s.AsAdmin("GET", "/items", nil).Each("entities", "uuid"); len(got) != 2 {
		t.Errorf("got %d entities, want 2", len(got))
	}
}
