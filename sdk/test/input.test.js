// Tests that the client neither loses input nor hides errors.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import http from 'node:http'
import { test } from 'node:test'
import * as client from '../client.js'
import { latest, until } from './latest.js'
import { setUpOrganization } from './server.js'

const { App, property, ql } = client
const { url, connect } = await setUpOrganization()
const app = connect()

/** Starts an HTTP server, and returns a client of it. */
async function fake(t, handle, options) {
  const server = http.createServer(handle).listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close().closeAllConnections())
  return new App(`http://127.0.0.1:${server.address().port}/acme/todo`, options)
}

test('live queries deliver Unicode line separators, which the stream escapes', async (t) => {
  const chat = app.collection('chat')
  const results = latest(chat.find`order by created`)
  t.after(results.unsubscribe)
  // The long text spans the chunks in which the server writes.
  const texts = [
    'a\u2028b\u2029c\u0085d\r\n\ndata: e',
    '\u2028'.repeat(50_000) + '\\\u2029',
    'later',
  ]
  for (const text of texts) await chat.create({ text })
  await results.until(() => results.texts === texts.join(' '))
  assert.deepEqual(results.errors, [])

  const headers = { Accept: 'text/event-stream' }
  const { body } = await fetch(url + '/acme/sandbox/chat/_changes', { headers })
  let stream = ''
  for await (const text of body.pipeThrough(new TextDecoderStream()))
    if ((stream += text).endsWith('\n\n')) break
  assert.doesNotMatch(stream, /[\u0085\u2028\u2029]/)
  const { changes } = JSON.parse(/^data: (.*)$/m.exec(stream)[1])
  assert.deepEqual(changes.map(({ set }) => set.text).sort(), [...texts].sort())
})

test('a Date matches stored Dates and stored milliseconds', async (t) => {
  const todos = app.collection('dates')
  const [january, march, may] = ['01', '03', '05'].map(
    (month) => new Date(`2026-${month}-01T12:00Z`),
  )
  const entity = (text, due) => ({ text, due, 'Due Date': due, plan: { due } })
  await todos.create([
    entity('a', march),
    entity('b', +march),
    entity('c', may),
    entity('d', +january),
  ])
  for (const [condition, expected] of [
    [ql`due = ${march}`, 'a b'],
    [ql`due ${ql`= ${march}`}`, 'a b'],
    [ql`due == ${march}`, 'a b'],
    [ql`due EQ ${march}`, 'a b'],
    [ql`due != ${march}`, 'c d'],
    [ql`plan.due != ${march}`, 'c d'],
    [ql`due>${january}`, 'a b c'],
    [ql`due gte ${march} and due lt ${may}`, 'a b'],
    [ql`not due > ${january}`, 'd'],
    [ql`text = 'c' or due <= ${january}`, 'c d'],
    [ql`due in ${[january, may]}`, 'c d'],
    [ql`due not in ${[march]}`, 'c d'],
    [ql`text != ${'x" ='} and ${property('Due Date')} >= ${may}`, 'c'],
    [ql`plan.due ${ql`<`} ${march}`, 'd'],
    [ql`due < ${new Date(8.64e15)} and due > ${new Date(-8.64e15)}`, 'a b c d'],
    [ql`created > ${new Date(0)} and modified < ${new Date(8.64e15)}`, 'a b c d'],
  ]) {
    const found = await todos.find`${condition} order by text`.all()
    assert.equal(found.map(({ text }) => text).join(' '), expected, condition.text)
  }
  const results = latest(todos.find`due > ${march} order by text`)
  t.after(results.unsubscribe)
  const added = await todos.create(entity('e', may))
  await results.until(() => results.texts === 'c e')
  const batch = app.batch()
  batch.check(todos, added, { if: ql`due = ${may} and ${ql`plan.due != ${march}`}` })
  await batch.send()
  assert.throws(() => ql`due > ${new Date(NaN)}`, TypeError)
  await todos.create({ due: 'someday' })
  assert.equal(await todos.find`due > ${march}`.count(), 2)
})

test('an interpolated asterisk is literal, also for arrays and in fragments', async () => {
  const tagged = app.collection('taggeds')
  await tagged.create([{ tags: ['a', 'z'] }, { tags: ['mx'] }, { tags: ['m*'] }])
  assert.equal(await tagged.find`tags = ${'m*'}`.count(), 1)
  assert.equal(await tagged.find`tags ${ql`= ${ql`${'m*'}`}`}`.count(), 1)
  assert.equal(await tagged.find`tags != ${'m*'}`.count(), 2)
  assert.equal(await tagged.find`tags == ${'M*'}`.count(), 0)
  const check = async (tag) => {
    const batch = app.batch()
    batch.check(tagged, await tagged.find`tags == ${tag}`.first(), { if: ql`tags = ${'m*'}` })
    return batch.send()
  }
  await check('m*')
  await assert.rejects(check('mx'), { code: 'precondition_failed' })
})

test('create reports the rejected elements of an array', async () => {
  const names = app.collection('names')
  await assert.rejects(names.create([{ name: 'a' }, { name: 'A' }, { name: 'b' }]), (error) => {
    assert.ok(error instanceof client.PartialWriteError)
    assert.deepEqual(
      error.created.map(({ name }) => name),
      ['a', 'b'],
    )
    assert.deepEqual(
      error.errors.map((e) => [e.name, e.operation]),
      [['DuplicateError', 1]],
    )
    return true
  })
  assert.ok((await names.create({})).uuid)
  assert.deepEqual(await names.create([]), [])
})

test('the error of a bulk write names its entities', async () => {
  const seats = app.collection('numberedseats')
  const [first, second] = await seats.create([{ n: 1 }, { n: 2, X: 1 }])
  const message = { query: { ql: 'order by n', strict: 'true' }, body: { x: 2 } }
  await assert.rejects(app.send('PUT', seats.path, message), (error) => {
    assert.deepEqual(error.entities, [{ uuid: first.uuid }])
    assert.equal(error.errors[0].uuid, second.uuid)
    return true
  })
})

test('writes reject input that would be dropped', async () => {
  const notes = app.collection('notes')
  const note = await notes.create({ name: 'note', n: 1, empty: '', nested: { empty: '' } })
  assert.deepEqual([note.empty, note.nested], [undefined, { empty: '' }])
  for (const properties of [
    { type: 'urgent' },
    { created: new Date() },
    { uuid: app.newUuid() },
    { metadata: { author: 'ana' } },
    { type: 'image/png', metadata: { etag: 'abc' } },
    { uuid: 'INV-1', created: 1700000000 },
    { n: NaN },
    { n: Infinity },
    { n: 1n },
    { n: new Date('soon') },
    { n: new Set([1]) },
    { n: { deep: new Map() } },
    { n: new Blob(['file']) },
    { n: Promise.resolve(1) },
    { n: [undefined] },
    { n: () => 1 },
    'text',
    undefined,
  ]) {
    for (const write of [
      () => notes.create(properties),
      () => notes.create([properties]),
      () => notes.update(note, properties),
      () => notes.update(note, () => properties),
      () => notes.upsert('note', properties),
      () => app.batch().create(notes, properties),
      () => app.batch().update(notes, note, properties),
    ])
      await assert.rejects(
        async () => write(),
        TypeError,
        `${write} ${Object.keys(properties ?? {})}`,
      )
  }
  // The server compares property names.
  for (const properties of [{ Type: 'a' }, { title: 'a', Title: 'b' }, { n: { ok: 1, OK: 2 } }])
    for (const write of [
      () => notes.create(properties),
      () => notes.update(note, properties),
      () => notes.upsert('note', properties),
      () => {
        const batch = app.batch()
        batch.create(notes, properties)
        return batch.send()
      },
    ])
      await assert.rejects(write, { code: 'illegal_argument' }, String(write))
  await assert.rejects(notes.update(note, { N: 2 }), /another spelling/)
  const location = { lat: 59.9, lon: 10.7 }
  assert.deepEqual((await app.collection('spots').create({ location })).location, location)
  for (const call of [
    () => notes.update(note, { ...note, type: 'urgent' }),
    () => notes.upsert('one', { name: 'another' }),
    () => notes.update(note, () => ({}), { ifMatch: note }),
    () => notes.upload(note, { uri: 'file:///photo.jpg' }),
    () => notes.create({}, { idempotencyKey: 'заказ' }),
    () => notes.take(undefined),
    () => notes.get('indexes'),
    () => notes.upsert('_settings', {}),
    () => notes.find`select count(*)`.live(() => {}),
    () => notes.aggregate`n = 1`.live(() => {}),
    () => notes.find`tags == ${client.pattern('m*')}`,
    () => notes.page({ limit: 0 }),
    () => notes.connected(note, 'has').live(() => {}),
    () => app.batch().check(notes, note, { if: 'n = 2' }),
    () => app.collection('').all(),
    () => app.collection('../other').all(),
  ])
    await assert.rejects(async () => call(), TypeError, String(call))
  assert.deepEqual(await notes.all(), [note])

  // An entity that was read can be written back or copied.
  assert.equal((await notes.update(note, { ...note, n: 2, ignored: undefined })).n, 2)
  assert.equal((await notes.update('note', async (old) => ({ ...old, n: old.n + 1 }))).n, 3)
  assert.notEqual((await notes.create({ ...note, name: 'copy' })).uuid, note.uuid)
  const uuid = app.newUuid()
  assert.equal((await notes.upsert(uuid, { uuid, name: 'chosen' })).uuid, uuid)
})

test('a web page or a redirected write is an error', async (t) => {
  let requests = 0
  const site = await fake(t, (request, response) => {
    requests++
    if (request.method === 'POST')
      response.writeHead(301, { Location: url + '/acme/sandbox/notes' })
    else response.writeHead(200, { 'Content-Type': 'text/html' })
    response.end('<!doctype html>')
  })
  const todos = site.collection('todos')
  await assert.rejects(todos.all(), { code: 'invalid_response' })
  await assert.rejects(todos.create({ text: 'lost' }), { code: 'invalid_response' })
  assert.equal(requests, 2)
})

test('live queries report failures once, and recover', async (t) => {
  const stream = { 'Content-Type': 'text/event-stream' }
  const failures = [
    (response) => response.writeHead(500).end('{"error":"uncaught"}'),
    (response) => response.writeHead(200, { 'Content-Type': 'text/html' }).end('<html>'),
    (response) => response.writeHead(200, stream).end('retry: 5\nid: 1\ndata: {broken\n\n'),
    (response) => response.writeHead(200, stream).end('retry: 5\n: no_quorum\n\n'),
    (response) => response.destroy(),
  ]
  const check = async (fail) => {
    let requests = 0 // since the first error was reported
    const handle = (request, response) => {
      if (!results.errors.length || ++requests < 2) return fail(response)
      assert.doesNotMatch(request.url, /since=/)
      response.writeHead(200, stream)
      response.write(
        'id: 2\r\ndata: {"changes":[{"set":{"uuid":"1",\r\ndata: "text":"ok"}}]}\r\n\r\n',
      )
    }
    const results = latest((await fake(t, handle, { retryTimeout: 500 })).collection('todos'))
    t.after(results.unsubscribe)
    await results.until(() => results.texts === 'ok')
    results.unsubscribe()
    assert.equal(results.errors.length, 1, String(fail))
  }
  await Promise.all(failures.map(check))
})

test('a rejected stream cancels its queries even if each is valid', async (t) => {
  const site = await fake(t, (request, response) =>
    response.writeHead(request.url.includes('since=now') ? 200 : 414).end(),
  )
  for (const results of ['a', 'b'].map((name) => latest(site.collection(name)))) {
    await results.until(() => results.errors.length)
    assert.equal(results.errors[0].status, 414)
  }
})

test('long live queries are spread over several streams', async (t) => {
  const longs = app.collection('longs')
  await longs.create({ text: 'found' })
  const all = Array.from({ length: 20 }, (_, i) =>
    latest(longs.find`text != ${i + 'x'.repeat(1000)}`),
  )
  t.after(() => all.forEach((results) => results.unsubscribe()))
  await until(() => all.every((results) => results.texts === 'found' || results.errors.length))
  assert.deepEqual(
    all.flatMap((results) => results.errors),
    [],
  )
})

test('a Date inside any matches both forms of a nested created or modified', () => {
  const at = new Date(0)
  const both = "(created = 0 or created = '1970-01-01T00:00:00.000Z')"
  assert.equal(
    ql`a any ((b = ')') and ${ql`created = ${at}`}) and (created = ${at})`.text,
    `a any ((b = ')') and ${both}) and (created = 0)`,
  )
})
