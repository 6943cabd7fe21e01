import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import * as client from '../client.js'
import { testBytes } from './browser/uploaders.js'
import { setUpOrganizationAt } from './organization.js'
import { start } from './server.js'

const server = await start(() => ({ TRELLIS_MAX_ASSET_MB: '7' }))
const { connect, management } = await setUpOrganizationAt([server])
const app = connect()
const file = new File(['some text'], 'notes.txt', { type: 'text/plain' })

test('createWithFile keeps the types of the properties, and can be retried', async () => {
  const notes = app.collection('notes')
  const create = () =>
    notes.createWithFile({ pages: 3, tags: ['a"', true] }, file, { idempotencyKey: 'k' })
  const note = await create()
  assert.deepEqual([note.pages, note.tags, note.file], [3, ['a"', true], undefined])
  assert.equal(await (await notes.download(note)).text(), 'some text')
  assert.equal((await create()).uuid, note.uuid)
  assert.equal((await notes.createWithFile({}, file))['file-metadata'].filename, file.name)
})

test('a strict upload stores nothing if any part is invalid', async () => {
  const drafts = app.collection('drafts')
  // The key selects a form instead of a resumable upload.
  for (const options of [{}, { idempotencyKey: 'large' }])
    await assert.rejects(drafts.createWithFile({}, new Uint8Array(8 << 20), options), {
      status: 413,
    })
  for (const parts of [
    { file },
    { file, other: '{}' },
    { file, properties: '{}', other: new Blob(['x']) },
    ...['', '[]', '{"a":', '{"a":x}', '{"File":1}'].map((properties) => ({ file, properties })),
  ]) {
    const body = new FormData()
    for (const [name, value] of Object.entries(parts)) body.set(name, value)
    const response = await fetch(app.url + '/drafts?strict=true', { method: 'POST', body })
    assert.equal(response.status, 400, await response.text())
  }
  assert.deepEqual(await drafts.all(), [])
})

test("fileUrl includes the checksum of an entity's file", async () => {
  const notes = app.collection('notes')
  const note = await notes.createWithFile({}, file)
  const url = `${app.url}/notes/${note.uuid}/_file`
  assert.equal(notes.fileUrl(note), `${url}?v=${note['file-metadata'].checksum}`)
  assert.equal(await (await fetch(notes.fileUrl(note, { download: true }))).text(), 'some text')
  assert.equal(notes.fileUrl(note.uuid), url)
  assert.equal(notes.fileUrl(await notes.deleteFile(note)), url)
})

const bytes = testBytes((6 << 20) + 1)
const large = new File([bytes], 'Größe "1".bin')
const checksum = createHash('md5').update(bytes).digest('hex')

/**
 * Returns a client and the methods of its requests to resumable uploads. `intercept` can return a
 * response to such a request instead of the server.
 */
function connectWith(intercept = () => {}, { application, ...options } = {}) {
  const methods = []
  const intercepting = async (url, init) => {
    if (!url.includes('/_uploads')) return fetch(url, init)
    methods.push(init.method)
    return (await intercept(init, () => fetch(url, init))) ?? fetch(url, init)
  }
  return { app: connect(application, { fetch: intercepting, ...options }), methods }
}

const failure = (status, error = 'injected') => Response.json({ error }, { status })
const isLastChunk = ({ headers, body }) =>
  Number(headers['Upload-Offset']) + body?.size === large.size

test('a resumable upload has the result of a form', async () => {
  const { app, methods } = connectWith()
  const clips = app.collection('clips')
  const properties = { title: 'brød 🍞', tags: [1, true] }
  const resumed = await clips.createWithFile(properties, large)
  assert.ok(methods.includes('PATCH'))
  methods.length = 0
  const create = () => clips.createWithFile(properties, large, { idempotencyKey: 'clip' })
  const sent = await create()
  assert.equal((await create()).uuid, sent.uuid)
  await clips.createWithFile({ text: 'x'.repeat(8 << 10) }, large)
  await clips.createWithFile({}, large.slice(1))
  assert.deepEqual(methods, [])

  const withoutIds = ({ uuid, created, modified, metadata, ...rest }) => ({
    ...rest,
    metadata: Object.keys(metadata),
    'file-metadata': { ...rest['file-metadata'], 'last-modified': 0 },
  })
  assert.deepEqual(withoutIds(resumed), withoutIds(sent))
  const named = await clips.upload('a/b ü', bytes)
  assert.deepEqual([named.name, named['file-metadata'].checksum], ['a/b ü', checksum])
  assert.equal((await clips.upload(named, large)).uuid, named.uuid)
  await assert.rejects(clips.upload(app.newUuid(), large), client.NotFoundError)
})

test('resumes after transient errors, and creates one entity', async () => {
  const faults = { PATCH: [409, 423, 500, 503, 429, 408], HEAD: [423, 503, 401] }
  const { app } = connectWith(async (init, send) => {
    const fault = faults[init.method]?.shift()
    if (fault) return failure(fault)
    if (!isLastChunk(init)) return
    await send()
    throw new TypeError('the response was lost')
  })
  const clips = app.collection('retries')
  const clip = await clips.createWithFile({}, large)
  assert.equal(clip['file-metadata'].checksum, checksum)
  assert.deepEqual(await clips.all(), [clip])
})

test('abandons a stalled request', async (t) => {
  let stalls = 1
  const { app, methods } = connectWith(({ method, signal }) => {
    if (method !== 'PATCH' || stalls-- <= 0) return
    const aborted = new Promise((_, reject) => signal.addEventListener('abort', reject))
    timers.mock.calls.at(-1).arguments[0]() // Let the request's timeout expire.
    return aborted
  })
  const timers = t.mock.method(globalThis, 'setTimeout')
  const clip = await app.collection('clips').createWithFile({}, large)
  assert.equal(clip['file-metadata'].checksum, checksum)
  assert.deepEqual(methods.slice(0, 4), ['POST', 'PATCH', 'HEAD', 'PATCH'])
})

test('retries for as long as it makes progress', async (t) => {
  let now = Date.now()
  t.mock.method(Date, 'now', () => now)
  for (const progresses of [true, false]) {
    let failures = 4
    const { app, methods } = connectWith(async ({ method }, send) => {
      if (method !== 'PATCH' || failures-- <= 0) return
      if (progresses) await send()
      now += 15_000
      return failure(503)
    })
    const uploaded = app.collection('clips').createWithFile({}, large)
    await (progresses ? uploaded : assert.rejects(uploaded, client.UnavailableError))
    assert.equal(methods.filter((method) => method === 'HEAD').length, progresses ? 4 : 3)
  }
})

test('a repeated call resumes after a long outage', async (t) => {
  let now = Date.now()
  t.mock.method(Date, 'now', () => now)
  let startsOutage
  let isDown = false
  let sent = 0
  const { app, methods } = connectWith(async (init, send) => {
    if (isDown) {
      now += 60_000
      return failure(503)
    }
    sent += init.body?.size ?? 0
    if (init.method !== 'PATCH' || !startsOutage?.(init)) return
    await send()
    isDown = true
    return failure(503)
  })
  const interrupt = async (call, when = () => true) => {
    startsOutage = when
    sent = methods.length = 0
    await assert.rejects(call(), client.UnavailableError)
    await assert.rejects(call(), client.UnavailableError)
    startsOutage = undefined
    isDown = false
  }
  const clips = app.collection('outages')
  const create = () => clips.createWithFile({ n: 1 }, large)

  for (const [i, when] of [() => true, isLastChunk].entries()) {
    await interrupt(create, when)
    assert.equal((await create())['file-metadata'].checksum, checksum)
    assert.deepEqual([sent, await clips.count()], [large.size, i + 1])
    assert.ok(!methods.includes('DELETE'))
  }

  await interrupt(create)
  assert.equal((await clips.createWithFile({ n: 2 }, large)).n, 2)
  await app.signUp({ username: 'other', password: 'other-secret' })
  sent = 0
  await create()
  assert.equal(sent, large.size, 'another user starts over')

  await interrupt(() => clips.upload('a', large), isLastChunk)
  await clips.upload('a', file)
  assert.equal((await clips.upload('a', large))['file-metadata'].checksum, checksum)
})

test('reports why the server rejected the entity', async () => {
  const schema = { properties: { n: { type: 'integer' } } }
  await management.configure('acme', 'sandbox', 'takes', { schema })
  const takes = app.collection('takes')
  await takes.create({ name: 'first' })
  await assert.rejects(takes.createWithFile({ name: 'first' }, large), client.DuplicateError)
  await assert.rejects(takes.createWithFile({ n: 'x' }, large), {
    name: 'InvalidError',
    property: 'n',
  })
  assert.equal(await takes.count(), 1)

  // A conflict of the entity has the same status as a wrong offset.
  let offset = 0
  const { app: conflicting, methods } = connectWith((init) => {
    if (init.method === 'HEAD') return new Response('', { headers: { 'Upload-Offset': offset } })
    if (!isLastChunk(init)) return
    offset = large.size - 1
    return failure(409, 'conflict')
  })
  await assert.rejects(conflicting.collection('takes').upload('a', large), client.ConflictError)
  assert.equal(methods.filter((method) => method === 'HEAD').length, 2)
})

test('continues with a new token, for a caller who cannot read the entity', async () => {
  const admin = await management.createApplication('acme', { name: 'inbox', access: 'owner' })
  await management.configure('acme', 'inbox', 'reports', { rules: { create: 'n > 0' } })
  let changed = false
  const { app } = connectWith(
    async ({ method, headers }) => {
      if (changed || method !== 'PATCH' || headers['Upload-Offset'] === '0') return
      changed = true
      await app.signOut() // Revoke the token of this request.
      await app.signIn('ann', 'first-secret')
    },
    { application: 'inbox' },
  )
  await app.signUp({ username: 'ann', password: 'first-secret' })
  const { uuid, n, metadata } = await app.collection('reports').createWithFile({ n: 3 }, large)
  assert.deepEqual([n, metadata.truncated, changed], [3, true, true])
  assert.equal((await admin.collection('reports').get(uuid))['file-metadata'].checksum, checksum)
})

test('signFileUrl splits a request whose URL would be too long', async () => {
  const notes = app.collection('notes')
  const names = Array.from({ length: 100 }, (_, i) => 'Фотография'.repeat(6) + i)
  await notes.upload(names[99], file)
  const results = await Promise.allSettled(names.map((name) => notes.signFileUrl(name)))
  assert.equal(await (await fetch(results.pop().value.url)).text(), 'some text')
  for (const { reason } of results) assert.ok(reason instanceof client.NotFoundError, reason)
})

test('a large file with an invalid property is not sent', async () => {
  await app.collection('singles').create({ name: 'a' })
  const urls = []
  const recording = (url, init) => (urls.push(url), fetch(url, init))
  const singles = connect(undefined, { fetch: recording }).collection('singles')
  await assert.rejects(singles.createWithFile({ name: 'a' }, large), client.DuplicateError)
  assert.deepEqual(urls, [app.url + '/singles/_uploads'])
})

test('an administrator lists and deletes unfinished uploads', async () => {
  const headers = { 'Tus-Resumable': '1.0.0', 'Upload-Length': '5' }
  await fetch(app.url + '/stalls/_uploads', { method: 'POST', headers })
  const uploads = management.uploads(...app.url.split('/').slice(-2))
  const stalled = async () => (await uploads.list()).filter((u) => u.collection === 'stalls')
  const [upload] = await stalled()
  assert.deepEqual([upload.length, upload.offset], [5, 0])
  await uploads.delete(upload.id)
  assert.deepEqual(await stalled(), [])
})
