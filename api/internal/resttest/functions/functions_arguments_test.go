package functions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestContextRejectsWrongArguments(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor+`
		export const later = mutation(() => {})
		export const route = endpoint(async (ctx, request) => new Response(await run(ctx, await request.json())))`)
	s.AsAdmin("PUT", "/items/_settings", `{"schema":{"additionalProperties":false,"properties":{"name":{},"n":{}}}}`)
	s.AsAdmin("POST", "/items", `{"name":"a","n":1}`)
	const email = "{to: 'a@example.org', subject: 's', text: 't'}"
	const fragment = "{text: 'n = 1', appendTo() {}}"
	for _, function := range []string{"write", "act"} {
		for code, want := range map[string]string{
			"ctx.schedule(later, {}, Date.now() + 86400000)":          "Invalid options",
			"ctx.schedule(later, Date.now() + 86400000)":              "to run it later",
			"ctx.schedule(later, new Date())":                         "to run it later",
			"ctx.schedule(later, {at: Date.now() + 86400000})":        "to run it later",
			"ctx.schedule(later, {}, new Date())":                     "Invalid options",
			"ctx.schedule(later, {}, {at: new Date()})":               `option "at"`,
			"ctx.schedule(later, {}, {at: 86400000})":                 "add Date.now()",
			"ctx.schedule(later, {}, {at: Date.now() / 1000})":        "add Date.now()",
			"ctx.schedule(later, {}, {delay: 5})":                     `Unknown option "delay"`,
			"ctx.schedule(later, {}, undefined, {at: Date.now()})":    "Too many arguments",
			"ctx.sendEmail(" + email + ", {at: Date.now()})":          "Too many arguments",
			"ctx.collection(5).all()":                                 "must be a string",
			"ctx.collection('items', {where: 1}).all()":               "Too many arguments",
			"c('items').page(5)":                                      "Invalid options",
			"c('items').page({perPage: 5})":                           `Unknown option "perPage"`,
			"c('items').page({total: 'false'})":                       `option "total"`,
			"c('items').page({limit: '5'})":                           `option "limit"`,
			"c('items').limit(5, 10).all()":                           "Too many arguments",
			"c('items').all({limit: 5})":                              "option",
			"c('items').count({n: 2})":                                "option",
			"c('items').aggregate`select count(*)`.rows({limit: 5})":  "option",
			"c('items').find(" + fragment + ", {limit: 5}).all()":     "Too many arguments",
			"c('items').get('a', true)":                               "Invalid options",
			"c('items').get('a', {expand: 5})":                        `option "expand"`,
			"c('items').update('a', {n: 2}, 'etag')":                  "option",
			"c('items').delete('a', {if: 'n = 2'})":                   "option",
			"c('items').connected('a').all()":                         "must be a string",
			"c('items').connect('a', 'v', c('items').ref('a'), 1, 2)": "TypeError",
			"c('items').find`m != 1`.all()":                           "schema does not allow it",
		} {
			s.Fails("500 function_failed", want, s.Eval(function, "await "+code))
		}
		s.Returns("1", s.Eval(function, "let n = 0; for await (const _ of c('items')) n++; return n"))
		s.Returns("1", s.Eval(function, "return (await c('items').page({limit: 5, total: true})).total"))
		s.Returns("1", s.Eval(function, "return ['items'].map((...args) => ctx.collection(...args))[0].count()"))
	}
	for code, want := range map[string]string{
		"ctx.teams.create({name: 't'}, true)":           "Invalid options",
		"ctx.teams.create({name: 't'}, {admin: false})": "Invalid ID",
		"ctx.teams.removeMember('t', 'lee', 'admin')":   "Too many arguments",
	} {
		s.Fails("500 function_failed", want, s.Eval("write", "await "+code))
	}
	for code, want := range map[string]string{
		"ctx.app.batch().delete(c('items'), 'a', {where: 1})": `Unknown option "where"`,
		"ctx.app.batch().update(c('items'), 'a', {}, 'etag')": "Invalid options",
		"ctx.app.call('later', {}, {at: Date.now()})":         `Unknown option "at"`,
		"ctx.app.request('GET', '/items', null, {ql: 'n=2'})": `Unknown option "ql"`,
		"c('items').signFileUrl('a', 60000)":                  "Invalid options",
		"ctx.app.teams.all({name: 't'})":                      `Unknown option "name"`,
	} {
		s.Fails("500 function_failed", want, s.Eval("act", "await "+code))
	}
	for code, want := range map[string]string{
		"signIn({username: 'lee', password: 'x'})":       "argument 1 of signIn()",
		"signUp({username: 'a', password: 'x'}, true)":   "Invalid options",
		"signUp({username: 'a', password: 12345678})":    "password of type string",
		"changePassword('only the new one')":             "argument 2 of changePassword()",
		"resetPassword('link', 'x', {keep: true})":       `Unknown option "keep"`,
		"upgrade({email: 'a', password: 'x', name: ''})": `Unknown option "name"`,
		"isEmailVerified({uuid: 'u'})":                   "must be a string",
		"signOut({everywhere: true})":                    "Too many arguments",
		"mfa.confirm(123456)":                            "must be a string",
		"passkeys.remove('id', 'password')":              "Invalid options",
		"sessions.revoke(true)":                          "must be an ID",
		"providers.link('github', {token: 't'})":         "must be a string",
		"invitations.accept(5)":                          "an invitation or its link",
		"teams.members('t', {role: 'admin'})":            `Unknown option "role"`,
	} {
		s.Fails("500 function_failed", want, s.Eval("route", "await ctx.client()."+code))
	}
	s.Fails("500 function_failed", "Invalid token", s.Eval("route", "ctx.client(false)"))
	s.Fails("500 function_failed", "Invalid token", s.Eval("route", "await ctx.authenticate({token: 'x'})"))
	s.Returns("1", s.Eval("read", "return (await c('items').get('a')).n"))
	if calls := s.Queued(""); len(calls) > 0 {
		t.Errorf("got the queued calls %+v, want none", calls)
	}
}

func TestMutationGrantsNothingToAnUnprovenAddress(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor)
	s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/config?allowDestructive=true&allowWidening=true", Token: s.Acme.Owner,
		Body: `{"version":1,"access":"owner","collections":{"users":{"readOnly":["credit"]}}}`})
	s.OK(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/users", Body: apitest.Object{"username": "mal", "email": "boss@example.org", "password": apitest.Password}})
	for _, method := range []string{"update", "upsert", "add"} {
		code := "try { await c('users')." + method + "('boss@example.org', {credit: 5}) } catch (e) { return /not verified/.test(e.message) }"
		s.Returns("true", s.Eval("write", code))
	}
	for _, function := range []string{"write", "act"} {
		code := "try { await c('users').update('boss@example.org', () => ({credit: 5})) } catch (e) { return /not verified/.test(e.message) }"
		s.Returns("true", s.Eval(function, code))
	}
	s.Returns("1", s.Eval("write", "return (await c('users').update('boss@example.org', {level: 1})).level"))
	s.Returns("5", s.Eval("write", "return (await c('users').update('mal', {credit: 5})).credit"))
}
