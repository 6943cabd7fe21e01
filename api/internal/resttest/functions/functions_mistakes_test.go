package resttest_test

import (
	"strings"
	"testing"
)

func TestInvalidHookResultIsAFailure(t *testing.T) {
	s := newShop(t, evaluators+scriptedHook)
	for _, code := range []string{`true`, `false`, `[]`, `({...entity, name: 'other'})`, `({...entity, created: 1})`} {
		s.Rejected(functionFailed, shopRequest(s.user, "POST", "/things", `{"code":"`+code+`"}`))
	}
	s.fails(functionFailed, "must return nothing", s.eval("write", `await c('things').create({code: 'true'}).catch(() => {})`))
	if log := s.logs("scripted").Text; strings.Count(log, `"failed"`) != 6 || strings.Count(log, "must return nothing") != 6 {
		t.Error(log)
	}
}

func TestUncaughtRejectionReachesTheCaller(t *testing.T) {
	s := newShop(t, actor+checkReview+`export const post = endpoint({allow: 'anyone'}, ctx => ctx.app.collection('reviews').create({}))`)
	if a := s.fails(rejected, "None left", s.eval("act", `await ctx.app.call('write', "throw new Rejection('sold_out', 'None left')")`)); a.Str("reason") != "sold_out" {
		t.Error(a.Text)
	}
	if a := s.endpoint("POST", "post", ""); a.Status != 400 || !strings.Contains(a.Text, `"reason":"empty"`) {
		t.Error(a.Status, a.Text)
	}
	s.Rejected(functionFailed, s.eval("act", `throw Object.assign(new Error(), {code: 'rejected', reason: 'other'})`))
}

func TestCommonMistakesAreExplained(t *testing.T) {
	s := newShop(t, actor)
	s.rest("PUT", "/orders/_settings", `{"sequences":{"number":{}}}`)
	for _, c := range [][3]string{
		{"write", `return (await c('orders').create({})).number`, "when the mutation commits"},
		{"write", `await c('orders').upsert('a', {}); return (await c('orders').get('a')).number`, "when the mutation commits"},
		{"read", "return {list: await c('things').find`n > 0`}", "was not run"},
		{"act", "return ctx.app.collection('things').find`n > 0`", "was not run"},
		{"act", "return c('things').aggregate`select count(*)`", "was not run"},
		{"read", `ctx.secrets.KEY`, "only in actions"},
		{"write", `ctx.app.call('read')`, "only in actions"},
		{"act", `await fetch('http://127.0.0.1:1')`, "--functions-allow-private"},
	} {
		s.fails(functionFailed, c[2], s.eval(c[0], c[1]))
	}
	s.returns(`[false,2]`, s.eval("write", `const o = await c('orders').create({name: 'a'}); return ['metadata' in o, (await c('orders').update(o, {...o, n: 2})).n]`))
	s.returns(`1`, s.eval("write", `await c('orders').create({}); return (await c('orders').get('a')).number`))
	s.fails(illegal, "one parameter", s.deployment(`export const a = before('notes', (ctx, change) => {})`))
	s.fails(illegal, "hour field", s.deployment(`export const a = mutation({cron: '0 25 * * *'}, () => {})`))

	s.Rejected(functionFailed, s.eval("write", `Promise.reject(new Error('forgotten'))`))
	if log := s.logs("write").Text; strings.Count(log, "forgotten") != 1 {
		t.Error(log)
	}
	s.OK(s.eval("act", `const a = new AbortController(), p = fetch('http://127.0.0.1:1', {signal: a.signal}); a.abort(); await p.catch(() => {})`))
	s.OK(s.eval("act", `ctx.app.collection('things').create({})`))
	if log := s.logs("act").Text; strings.Count(log, "which were canceled") != 1 {
		t.Error(log)
	}
}
