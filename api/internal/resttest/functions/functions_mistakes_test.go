package functions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestInvalidHookResultIsAFailure(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+scriptedHook)
	for _, code := range []string{`true`, `false`, `[]`, `({...entity, name: 'other'})`, `({...entity, created: 1})`} {
		s.Rejected(resttest.FunctionFailed, resttest.ShopRequest(s.LeeToken, "POST", "/things", `{"code":"`+code+`"}`))
	}
	s.Fails(resttest.FunctionFailed, "must return nothing", s.Eval("write", `await c('things').create({code: 'true'}).catch(() => {})`))
	if log := functionLogs(s, "scripted").Text; strings.Count(log, `"failed"`) != 6 || strings.Count(log, "must return nothing") != 6 {
		t.Error(log)
	}
}

func TestUncaughtRejectionReachesTheCaller(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor+checkReview+`export const post = endpoint({allow: 'anyone'}, ctx => ctx.app.collection('reviews').create({}))`)
	if a := s.Fails(resttest.Rejected, "None left", s.Eval("act", `await ctx.app.call('write', "throw new Rejection('sold_out', 'None left')")`)); a.Str("reason") != "sold_out" {
		t.Error(a.Text)
	}
	if a := requestEndpoint(s, "POST", "post", ""); a.Status != 400 || !strings.Contains(a.Text, `"reason":"empty"`) {
		t.Error(a.Status, a.Text)
	}
	s.Rejected(resttest.FunctionFailed, s.Eval("act", `throw Object.assign(new Error(), {code: 'rejected', reason: 'other'})`))
}

func TestCommonMistakesAreExplained(t *testing.T) {
	s := resttest.NewShop(t, resttest.Actor)
	s.AsAdmin("PUT", "/orders/_settings", `{"sequences":{"number":{}}}`)
	for _, c := range [][3]string{
		{"read", "return {list: await c('things').find`n > 0`}", "was not run"},
		{"act", "return ctx.app.collection('things').find`n > 0`", "was not run"},
		{"act", "return c('things').aggregate`select count(*)`", "was not run"},
		{"read", `ctx.secrets.KEY`, "only in actions"},
		{"write", `ctx.app.call('read')`, "only in actions"},
		{"act", `await fetch('http://127.0.0.1:1')`, "--functions-allow-private"},
		{"act", `await fetch('http://127.0.0.1:1').catch(cause => { throw new Error('Connection error.', {cause}) })`, "--functions-allow-private"},
		{"read", `throw new Error('first', {cause: new Error('second', {cause: 'third'})})`, "first: second: third"},
		{"read", `const e = new Error('circular'); e.cause = e; throw e`, "circular"},
	} {
		s.Fails(resttest.FunctionFailed, c[2], s.Eval(c[0], c[1]))
	}
	s.Returns(`[false,2]`, s.Eval("write", `const o = await c('orders').create({name: 'a'}); return ['metadata' in o, (await c('orders').update(o, {...o, n: 2})).n]`))
	s.Returns(`1`, s.Eval("write", `await c('orders').create({}); return (await c('orders').get('a')).number`))
	s.Fails(resttest.IllegalArgument, "one parameter", s.Deployment(`export const a = before('notes', (ctx, change) => {})`))
	s.Fails(resttest.IllegalArgument, "hour field", s.Deployment(`export const a = mutation({cron: '0 25 * * *'}, () => {})`))

	s.Rejected(resttest.FunctionFailed, s.Eval("write", `Promise.reject(new Error('forgotten'))`))
	if log := functionLogs(s, "write").Text; strings.Count(log, "forgotten") != 1 {
		t.Error(log)
	}
	s.OK(s.Eval("act", `const a = new AbortController(), p = fetch('http://127.0.0.1:1', {signal: a.signal}); a.abort(); await p.catch(() => {})`))
	s.OK(s.Eval("act", `ctx.app.collection('things').create({})`))
	if log := functionLogs(s, "act").Text; strings.Count(log, "which were canceled") != 1 {
		t.Error(log)
	}
}

func TestLogHasTheLineOfAFailedRequest(t *testing.T) {
	calls := []string{
		`ctx.collection('cubes').update('00000000-0000-1000-8000-000000000001', {n: 1})`,
		`ctx.collection('cubes').create({name: 'taken'})`,
		"ctx.collection('cubes').find`n = = 1`.all()",
		"ctx.collection('cubes').find`n = = 1`.first()",
		"ctx.collection('cubes').aggregate`sum(`.rows()",
		`ctx.app.request('GET', '/cubes/absent')`,
	}
	code := ""
	for i, call := range calls {
		code += fmt.Sprintf("\nexport const f%d = action(async ctx => { await null; await %s })", i, call)
	}
	s := resttest.NewShop(t, code)
	s.AsAdmin("POST", "/cubes", `{"name": "taken"}`)
	for i, call := range calls {
		name := fmt.Sprint("f", i)
		s.Request(resttest.FunctionCall(s.AdminToken, name, ""))
		log := s.OK(s.Manage("GET", "/logs?function="+name))
		line := strings.Count(resttest.Prelude, "\n") + 2 + i
		if !strings.Contains(log.Str("data", 0, "stack"), fmt.Sprintf(":%d:", line)) {
			t.Errorf("%s: got %s, want line %d", call, log.Text, line)
		}
	}
}
