package functions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// blogFunctions complements the evaluators with an action and the query builders.
const blogFunctions = `
import { ql, pattern, property, vector } from 'trellis'
export const act = action(run), builders = [ql, pattern, property, vector];`

// newBlog returns a shop in which the writer ann has the posts p1 and p3, and bob has p2. Only ann
// has a fan.
func newBlog(t *testing.T) *resttest.Shop {
	s := resttest.NewShop(t, resttest.Evaluators+blogFunctions)
	s.AsAdmin("POST", "/writers", `[{"name":"ann","Country":"NO"},{"name":"bob","Country":"SE"}]`)
	s.AsAdmin("PUT", "/posts/_settings", `{"references":{"writer":{"collection":"writers"}}}`)
	s.AsAdmin("PUT", "/fans/_settings", `{"unique":[["fan","writer"]]}`)
	s.OK(s.Eval("write", `const ann = await c('writers').get('ann'), bob = await c('writers').get('bob')
		for (const n of [1, 2, 3]) await c('posts').create({name: 'p' + n, n, writer: (n % 2 ? ann : bob).uuid, location: {latitude: n / 100, longitude: 0}})
		await c('fans').create({fan: 'lee', writer: ann.uuid})
		await c('writers').connect(bob, 'likes', c('posts').ref('p1'))`))
	return s
}

func TestAllKindsOfFunctionsReadAlike(t *testing.T) {
	s := newBlog(t)
	const start = `const posts = c('posts'), writers = c('writers'), names = list => list.map(e => e.name).join(), steps = e => e.metadata.expand; `
	for _, c := range [][2]string{
		{`return names((await posts.expand('writer').take(2)).map(e => steps(e).writer))`, `"ann,bob"`},
		{`return steps(await posts.get('p2', {expand: ['writer']})).writer.Country`, `"SE"`},
		{`const list = steps(await writers.get('ann', {expand: ['posts:writer(limit 1).writer']}))['posts:writer']
		return [names(list.entities), list.more, steps(list.entities[0]).writer.name]`, `["p3",true,"ann"]`},
		{`return (await writers.expand('posts:writer(select count(*))').all()).map(e => steps(e)['posts:writer'].rows[0].count)`, `[1,2]`},
		{`return [await posts.count(), await posts.find~n > 1~.count(), await posts.limit(1).count(), await c('missing').count()]`, `[3,2,1,0]`},
		{`return posts.aggregate~select sum(n) as n~.rows()`, `[{"n":6}]`},
		{`const a = await posts.page({limit: 2, total: true}), b = await posts.page({cursor: a.cursor})
		return [names(a.entities), a.total, names(b.entities), b.cursor ?? 0, names((await posts.page({offset: 1})).entities)]`, `["p3,p2",3,"p1",0,"p2,p1"]`},
		{`const list = []; for await (const e of posts.limit(2)) list.push(e); return [names(list), names(await posts.limit(2).take(3))]`, `["p3,p2","p3,p2"]`},
		{`return Math.round((await posts.find~location within 5000 of 0,0~.first()).metadata.distance)`, `1112`},
		{`const e = await posts.find~select n~.expand('writer(select name)').first()
		return [e.n, 'name' in e, steps(e).writer.name, 'Country' in steps(e).writer]`, `[3,false,"ann",false]`},
		{`return names(await posts.find(ql~name = ${pattern('p*')} and writer = ${await writers.get('ann')} order by ${property('n')}~).all())`, `"p1,p3"`},
		{`return names(await posts.find~writer.country = 'NO'~.all())`, `"p3,p1"`},
		{`return posts.find~writer not in (select writer from fans where fan = 'lee')~.count()`, `1`},
		{`return steps(await writers.connected('bob', 'likes').expand('writer').first()).writer.name`, `"ann"`},
		{`return writers.connected('ann', 'hates').all()`, `[]`},
	} {
		for _, kind := range []string{"read", "write", "act"} {
			// The write makes a mutation validate its reads.
			code := `const result = await (async () => {` + start + js(c[0]) + `})(); if (ctx.teams) await c('logs').create({}); return result`
			s.Returns(c[1], s.Eval(kind, code))
		}
	}
	s.Returns(`[false,["expand"],false,"NO",1,"p1","p2"]`, s.Eval("read", start+js(`const e = await posts.expand('writer').first()
		return ['metadata' in await posts.first(), Object.keys(e.metadata), 'metadata' in steps(e).writer, steps(e).writer.Country,
			await writers.connected('bob', 'likes').count(), names(steps(await writers.get('bob', {expand: ['connections:likes']}))['connections:likes'].entities),
			names(await posts.find~direct p2, p1~.take(1))]`)))
}

func TestMutationsCombineReadsAndWrites(t *testing.T) {
	s := newBlog(t)
	s.Returns(`[9,false,8,"bob"]`, s.Eval("write", js(`const posts = c('posts'), e = await posts.expand('writer').first()
		const part = await posts.find~select n where location within 5000 of 0,0~.first()
		const copy = await posts.update(e, {...e, n: 9}), own = await posts.create({writer: (await c('writers').get('bob')).uuid})
		return [copy.n, 'metadata' in copy, (await posts.update(part, {...part, n: 8})).n, (await posts.get(own, {expand: ['writer']})).metadata.expand.writer.name]`)))
	for _, c := range [][2]string{
		{`c('writers').create({}); await c('writers').find~uuid in (select uuid from writers where name = 'ann')~.count()`, "collection writers after writing"},
		{`c('writers').create({}); await c('posts').find~n = 0~.expand('writer').all()`, "collection writers after writing"},
		{`c('writers').create({}); await c('posts').get('p1', {expand: ['writer']})`, "collection writers after writing"},
		{`c('writers').create({}); await c('posts').find~writer.country = 'NO'~.all()`, "collection writers after writing"},
		{`c('posts').create({}); await c('posts').get('p1', {expand: ['writer.posts:writer']})`, "collection posts after writing"},
		{`c('fans').create({}); await c('writers').expand("posts:writer(writer in (select writer from fans where fan = 'lee'))").all()`, "collection fans after writing"},
		// The error for a missing key also depends on the inner collections.
		{`c('writers').create({}); await c('posts').find~writer.x in (select x from fans)~.all()`, "collection writers after writing"},
		{`c('fans').create({}); await c('writers').expand('posts:writer(x in (select x from fans))').all()`, "collection fans after writing"},
		{`c('writers').expand('connections:likes').all()`, "must not follow connections"},
		{`c('writers').connected('bob', 'likes').count()`, "cannot count"},
		{`c('posts').update('p1', e => ({...e, metadata: {own: 1}}))`, "set by the server"},
		{`c('posts').page({offset: -1})`, "offset must be"},
		{`c('posts').live(() => {})`, "cannot subscribe"},
		{`0; for (let i = 0; i < 60; i++) await c('writers').expand('posts:writer').first()`, "100 queries"},
		{`c('lists').create({name: 'a', ids: Array(100).fill((await c('writers').first()).uuid)})
		for (let i = 0; i < 20; i++) await c('lists').get('a', {expand: ['ids@writers']})`, "2000 entities"},
	} {
		s.Fails(resttest.FunctionFailed, c[1], s.Eval("write", "await "+js(c[0])))
	}
}

// TestQueriesSeeTheMutationsWrites compares queries with a JavaScript array after each random
// write. The first run creates the collection.
func TestQueriesSeeTheMutationsWrites(t *testing.T) {
	s := newBlog(t)
	for seed := range 6 {
		s.Returns(`"same"`, s.Eval("write", fmt.Sprintf("let seed = %d\n", seed+1)+js(`
		const random = n => (seed = seed * 48271 % 2147483647) % n, votes = c('votes'), ids = list => list.map(e => e.uuid)
		const model = (await votes.all()).map(({uuid, n}) => ({uuid, n}))
		for (let i = 0; i < 10; i++) {
			const n = random(9), at = random(model.length), e = model[at], op = e ? random(7) : 6
			if (op == 0) await votes.update(e.uuid, {n: e.n = n})
			if (op == 1) { await votes.add(e.uuid, {n: 1}); e.n++ }
			if (op == 2 || op == 3) { await votes.delete(e.uuid); model.splice(at, 1) }
			if (op == 3) model.unshift({uuid: (await votes.upsert(e.uuid, {n})).uuid, n})
			if (op > 3) model.unshift({uuid: (await votes.create({n})).uuid, n})
			const sorted = model.filter(e => e.n > 2).sort((a, b) => a.n - b.n), q = votes.find~n > 2 order by n~
			const page = await q.page({limit: 2, offset: 1, total: true}), rest = page.cursor ? (await q.page({cursor: page.cursor, limit: 99})).entities : []
			const got = [ids(await votes.all()), await votes.count(), ids([...page.entities, ...rest]), page.total, (await votes.aggregate~select sum(n) as n~.rows())[0].n ?? 0]
			const want = [ids(model), model.length, ids(sorted.slice(1)), sorted.length, model.reduce((sum, e) => sum + e.n, 0)]
			if (JSON.stringify(got) != JSON.stringify(want)) return {i, op, got, want}
		}
		return 'same'`)))
	}
}

func TestQueriesAfterWritesUseOtherFeatures(t *testing.T) {
	s := newBlog(t)
	s.Returns(`["p2,p1","ann","p2,p1","p2,p1"]`, s.Eval("write", js(`const posts = c('posts'), names = async q => (await q.all()).map(e => e.name).join()
		await posts.update('p1', {text: 'a large red lamp'})
		await posts.update('p2', {text: 'lamp', writer: (await c('writers').get('ann')).uuid, location: {latitude: 0, longitude: 0}})
		await posts.delete('p3')
		return [await names(posts.find~writer.country = 'NO'~), (await posts.expand('writer').first()).metadata.expand.writer.name,
			await names(posts.find~search('lamp', text)~), await names(posts.find~location within 5000 of 0,0~)]`)))

	s.AsAdmin("PUT", "/bills/_settings", `{"sequences":{"Number":{}}}`)
	const create = `await c('bills').create({n: 1}); return `
	s.Returns(`1`, s.Eval("write", create+`(await c('bills').first()).n`))
	s.Returns(`2`, s.Eval("write", create+`(await c('bills').first()).Number`))
	s.Fails(resttest.FunctionFailed, "assigned at commit", s.Eval("write", create+js(`c('bills').find~number > 0~.count()`)))
}

func TestFunctionsIterateOverAllDirectResults(t *testing.T) {
	s := newBlog(t)
	s.OK(s.Eval("write", `await c('tags').create(Array.from({length: 150}, (_, i) => ({name: 't' + i})))`))
	list := "t0"
	for i := 1; i < 150; i++ {
		list = fmt.Sprintf("%s, t%d", list, i)
	}
	s.Returns(`[150,150,2,3]`, s.Eval("read", js(`const q = c('tags').find~direct `+list+`~
		let n = 0; for await (const e of q) n++
		return [n, (await q.all()).length, (await q.take(2)).length, (await q.limit(3).all()).length]`)))
}

func TestCopyWithoutUUIDIgnoresDistance(t *testing.T) {
	s := newBlog(t)
	s.Returns(`["p1",false]`, s.Eval("write", js(`const {uuid, type, created, modified, ...rest} = await c('posts').find~location within 5000 of 0,0~.first()
		const copy = await c('drafts').create(rest)
		return [copy.name, 'metadata' in copy]`)))
}

func TestGetWithExpandCountsItsEntityOnce(t *testing.T) {
	s := newBlog(t)
	s.AsAdmin("PUT", "/posts/p1", apitest.Object{"text": strings.Repeat("-", 1_000_000)})
	// Sixteen reads of the post fit into the limit.
	const reads = `for (let i = 0; i < %d; i++) await c('posts').get('p1', {expand: ['writer']})
		return (await c('posts').get('p1')).n`
	s.Returns(`1`, s.Eval("write", fmt.Sprintf(reads, 15)))
	s.Fails(resttest.FunctionFailed, "can read at most", s.Eval("write", fmt.Sprintf(reads, 16)))
}

func TestDatesCompareThroughReferences(t *testing.T) {
	s := newBlog(t)
	s.AsAdmin("PUT", "/writers/ann", `{"born":1000}`)
	s.AsAdmin("PUT", "/writers/bob", `{"born":"1970-01-01T00:00:02.000Z"}`)
	s.AsAdmin("POST", "/posts", `{"name":"anonymous"}`)
	s.Returns(`[2,3,3]`, s.Eval("read", js(`const posts = c('posts'), at = n => new Date(1000 * n)
		return Promise.all([posts.find~writer.born != ${at(1)}~, posts.find~writer.born != ${at(2)}~,
			posts.find~writer.born > ${at(0)} and writer.born < ${at(3)}~].map(q => q.count()))`)))
}

// TestNewReadsOfMutationsAreSerializable deletes entities concurrently, while a read shows that
// more than two remain. Only the validation of that read prevents write skew.
func TestNewReadsOfMutationsAreSerializable(t *testing.T) {
	s := newBlog(t)
	const n = 8
	s.AsAdmin("PUT", "/shifts/_settings", `{"unique":[["slot"]]}`)
	s.OK(s.Eval("write", fmt.Sprintf(`for (let i = 0; i < %d; i++) await c('slots').create({name: 's' + i})`, n)))
	for _, remaining := range []string{
		`await c('shifts').count()`,
		`(await c('shifts').page({limit: 1, total: true})).total`,
		`(await c('writers').get('ann', {expand: ['shifts:writer']})).metadata.expand['shifts:writer'].entities.length`,
		`(await c('slots').expand('shift@shifts').all()).filter(e => e.metadata.expand['shift@shifts']).length`,
		`(await c('slots').find~uuid in (select slot from shifts)~.all()).length`,
	} {
		s.OK(s.Eval("write", `for (const slot of await c('slots').all()) {
			const shift = await c('shifts').upsert(slot.name, {slot: slot.uuid, writer: (await c('writers').get('ann')).uuid})
			await c('slots').update(slot, {shift: shift.uuid}) }`))
		callConcurrently(s, n, func(i int) apitest.Call {
			return s.Eval("write", fmt.Sprintf(`if (%s > 2) await c('shifts').delete('s%d')`, js(remaining), i))
		})
		s.Returns(`2`, s.Eval("read", `return c('shifts').count() /*`+remaining+`*/`))
	}
}

func TestQueryAfterIncrementIsSerializable(t *testing.T) {
	s := newBlog(t)
	for range 4 { // Until the collection has a journal, every concurrent write is a conflict.
		s.OK(s.Eval("write", `await c('sums').upsert('a', {n: 0})`))
		callConcurrently(s, 3, func(int) apitest.Call {
			return s.Eval("write", js(`await c('sums').add('a', {n: 1})
				for (const end = Date.now() + 20; Date.now() < end;); // Make the calls overlap.
				if (await c('sums').find~n = 2~.first()) await c('prizes').create({})`))
		})
	}
	s.Returns(`4`, s.Eval("read", `return c('prizes').count()`))
}

func TestSubqueriesNeedThePermissionToList(t *testing.T) {
	s := newBlog(t)
	s.AsAdmin("POST", "/roles/guest/permissions", `{"permission":"get:/posts/**"}`)
	s.AsAdmin("POST", "/roles/guest/permissions", `{"permission":"get:/writers/**"}`)
	condition := url.PathEscape("writer in (select writer from fans where fan eq 'lee')")
	paths := []string{
		"/posts?ql=" + condition,
		"/posts?filter=" + condition,
		"/posts?ql=select%20count(*)%20where%20" + condition,
		"/posts;ql=" + condition + "/connecting/likes",
		"/writers/bob/likes/posts?ql=" + condition,
		"/writers/bob?expand=posts:writer(" + condition + ")",
		"/writers/bob?expand=connections:likes(" + condition + ")",
		"/writers?ql=n=0&expand=posts:writer(" + condition + ")",
	}
	for _, path := range paths {
		s.Rejected(resttest.Unauthorized, apitest.Call{Method: "GET", Path: resttest.ShopPath + path})
	}
	s.AsAdmin("POST", "/roles/guest/permissions", `{"permission":"delete:/posts/**"}`)
	deletion := apitest.Call{Method: "DELETE", Path: resttest.ShopPath + paths[0]}
	s.Rejected(resttest.Unauthorized, deletion)
	s.AsAdmin("POST", "/roles/guest/permissions", `{"permission":"get:/fans"}`)
	for _, path := range paths {
		s.OK(apitest.Call{Method: "GET", Path: resttest.ShopPath + path})
	}
	s.OK(deletion)
	s.Rejected(resttest.IllegalArgument, apitest.Call{Method: "GET", Path: resttest.ShopPath + "/fans?expand=post@posts(select%20writer.name)"})
}

func TestMistakenNamesInQueriesAreRejected(t *testing.T) {
	s := newBlog(t)
	get := func(text string) apitest.Call {
		return apitest.Call{Method: "GET", Path: resttest.ShopPath + "/trails?ql=" + url.QueryEscape(text), Token: s.AdminToken}
	}
	s.AsAdmin("POST", "/trails", `{"a":1}`)
	s.OK(get("a in (select uuid from writers) or a in (select uuid from groups)"))
	s.Rejected(resttest.IllegalArgument, get("a not in (select uuid from writters)"))
}

func TestNearInFunctions(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators+blogFunctions)
	_ = s.AsAdmin("PUT", "/chunks/_settings", `{"vectors":["v"]}`)
	_ = s.AsAdmin("POST", "/chunks", `[{"name":"a","v":"fwA"},{"name":"b","v":"AH8"},{"name":"c","v":"gQA"}]`)
	const nearest = "return (await c('chunks').find`v near ${vector([1, 0])}`.take(2)).map(e => e.name + ' ' + e.metadata.distance)"
	for _, function := range []string{"read", "write", "act"} {
		s.Returns(`["a 0","b 1"]`, s.Eval(function, nearest))
	}
	approximate := "try { " + strings.Replace(nearest, "`.take", " approximately`.take", 1) + " } catch (e) { return /exact result/.test(e.message) }"
	for function, want := range map[string]string{"read": `["a 0","b 1"]`, "write": "true", "act": `["a 0","b 1"]`} {
		s.Returns(want, s.Eval(function, approximate))
	}
	s.Returns(`["c 0","b 1"]`, s.Eval("write", "await c('chunks').delete('a'); await c('chunks').update('c', {v: vector([0.1, 0])});"+nearest))
}
