import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as client from '../client.js'
import { latest } from './latest.js'
import { setUpOrganization } from './server.js'

const { App, pattern, ql } = client
const { org, owner, management, connect } = await setUpOrganization()
const items = connect().collection('items')

test('creates, reads, updates and deletes entities', async () => {
  const milk = await items.create({ name: 'milk', price: 3.25, tags: ['dairy'] })
  assert.equal(milk.price, 3.25)
  assert.deepEqual(await items.get('milk'), await items.get(milk))
  assert.equal(await items.get('nothing'), undefined)
  const changed = await items.update('milk', { price: 3.5, tags: null })
  assert.deepEqual([changed.price, changed.tags, changed.name], [3.5, undefined, 'milk'])
  await assert.rejects(items.update('nothing', { price: 1 }), client.NotFoundError)
  assert.equal(await items.get('nothing'), undefined)
  assert.equal((await items.upsert('eggs', { price: 2 })).name, 'eggs')
  const many = await items.create([{ name: 'a' }, { name: 'b' }])
  assert.deepEqual(
    many.map((item) => item.name),
    ['a', 'b'],
  )
  await assert.rejects(
    items.create({ name: 'Milk' }),
    (error) =>
      error instanceof client.DuplicateError &&
      error.code === 'duplicate_unique_property_exists' &&
      error.name === 'DuplicateError',
  )
  await items.delete(milk)
  assert.equal(await items.get('milk'), undefined)
  await assert.rejects(items.delete('milk'), client.NotFoundError)
})

test('conditional updates detect concurrent writes', async () => {
  const counts = connect().collection('counts')
  const first = await counts.create({ name: 'visits', n: 0 })
  await Promise.all(
    Array.from({ length: 8 }, () => counts.update('visits', (count) => ({ n: count.n + 1 }))),
  )
  assert.equal((await counts.get('visits')).n, 8)
  await assert.rejects(counts.update('visits', { n: 0 }, { ifMatch: first }), client.ChangedError)
  await assert.rejects(counts.delete('visits', { ifMatch: first }), client.ChangedError)
})

test('escapes special characters in names and rejects reserved names', async () => {
  const odd = connect().collection('odd')
  for (const name of ['a/b', 'a?b#c', '50%', 'a b', 'ü', 'a;b', "it's", '-', '%2e%2e', '...']) {
    const created = await odd.create({ name })
    assert.equal((await odd.get(name))?.uuid, created.uuid, name)
  }
  const before = (await odd.all()).length
  for (const name of [
    '',
    '.',
    '..',
    'all',
    '*',
    'all;ql=*',
    'a;limit=1',
    '{"ql":"select *"}',
    undefined,
    null,
    5,
  ]) {
    for (const call of [
      () => odd.get(name),
      () => odd.delete(name),
      () => odd.update(name, { lost: true }),
      () => odd.upsert(name, { lost: true }),
    ]) {
      await assert.rejects(async () => call(), TypeError, String(name))
    }
  }
  assert.equal((await odd.all()).length, before)
  assert.equal(await odd.find`lost = true`.first(), undefined)
})

test('escapes query values', async () => {
  const texts = connect().collection('texts')
  const values = [
    "it's",
    'a\\',
    "\\'",
    "x' or v = 'y",
    '*',
    'a*c',
    'abc',
    '?',
    '"',
    'a\nb',
    'a\tb',
    '%41',
    '${user}',
    '😀',
    'ÄÖ',
    'true',
    '5',
    '--',
    'order by v',
    '{}',
    "' ",
  ]
  await texts.create(values.map((v) => ({ v })))
  for (const v of values) {
    const found = await texts.find`v = ${v}`.all()
    assert.deepEqual(
      found.map((text) => text.v),
      [v],
      JSON.stringify(v),
    )
    const others = await texts.find`not v = ${v}`.all()
    assert.equal(others.length, values.length - 1, JSON.stringify(v))
  }
  assert.equal((await texts.find`v = ${pattern('a*c')}`.all()).length, 2)

  const { created } = await items.create({ name: 'tea', price: 4, organic: true })
  assert.equal(
    (
      await items.find`price > ${3.5} and price < ${1e21} and organic = ${true} and created >= ${new Date(created)}`.first()
    ).name,
    'tea',
  )
  const cheap = ql`price < ${5}`
  assert.equal((await items.find`${cheap} and name = ${'tea'} order by name`.all()).length, 1)
  assert.equal((await items.find(cheap).first()).name, 'tea')
  assert.throws(() => items.find('price < 5'), TypeError)
  assert.throws(() => items.find`name = '${'x'}'`, /quotes/)
  for (const value of [undefined, null, NaN, {}, [null]])
    assert.throws(() => items.find`name = ${value}`, TypeError)
  await assert.rejects(
    items.find`price <`.all(),
    (error) => error instanceof client.InvalidError && error.code === 'query_parse',
  )
})

test('paginates query results', async () => {
  const numbers = connect().collection('numbers')
  await numbers.create(Array.from({ length: 250 }, (_, n) => ({ n })))
  const seen = []
  for await (const { n } of numbers.find`n >= ${10} order by n`) seen.push(n)
  assert.deepEqual(
    seen,
    Array.from({ length: 240 }, (_, n) => n + 10),
  )
  assert.deepEqual(
    (await numbers.take(3)).map(({ n }) => n),
    [249, 248, 247],
  )
  assert.deepEqual(await numbers.take(0), [])
  const first = await numbers.page({ limit: 200 })
  const second = await numbers.page({ limit: 200, cursor: first.cursor })
  assert.deepEqual(
    [first.entities.length, second.entities.length, second.cursor],
    [200, 50, undefined],
  )
})

test('rejects a filter that is passed as options', async () => {
  const orders = new client.App('http://localhost/acme/unused', { fetch: assert.fail }).collection(
    'orders',
  )
  const filter = { status: 'paid' }
  for (const method of ['first', 'all', 'count', 'page'])
    await assert.rejects(orders[method](filter), /Unknown option "status"/)
  await assert.rejects(orders.all({ limit: 5 }), /Unknown option "limit"/)
  await assert.rejects(orders.signFileUrl('a', { expiresIn: 60 }), /must be thumb, download or ttl/)
})

test('live queries receive changes', { timeout: 300_000 }, async (t) => {
  const app = connect()
  const todos = app.collection('todos')
  const open = latest(todos.find`done = ${false} order by text`)
  await open.until(() => open.texts === '')
  const milk = await todos.create({ text: 'milk', done: false })
  await todos.create({ text: 'bread', done: false })
  await open.until(() => open.texts === 'bread milk')
  await todos.update(milk, { done: true })
  await open.until(() => open.texts === 'bread')
  assert.deepEqual(open.errors, [])
  open.unsubscribe()
})

test('queries connections in both directions', async () => {
  const app = connect()
  const shelves = app.collection('shelves')
  await shelves.create({ name: 'dairy' })
  const butter = await items.create({ name: 'butter' })
  await items.create({ name: 'cream' })
  await shelves.connect('dairy', 'holds', butter)
  await shelves.connect('dairy', 'holds', items.ref('cream'))
  assert.deepEqual(
    (await shelves.connected('dairy', 'holds').all()).map((item) => item.name),
    ['cream', 'butter'],
  )
  assert.equal((await items.connecting(butter, 'holds').first()).name, 'dairy')
  await shelves.disconnect('dairy', 'holds', butter)
  assert.equal((await shelves.connected('dairy', 'holds').all()).length, 1)
})

test('applies a batch atomically', async () => {
  const app = connect()
  const orders = app.collection('orders')
  await items.create({ name: 'lamp', stock: 1 })
  const buy = () => {
    const batch = app.batch()
    const order = batch.create(orders, { total: 12.5 })
    batch.update(items, 'lamp', { last: order.uuid }, { add: { stock: -1 }, if: ql`stock >= ${1}` })
    batch.connect(order, 'of', items.ref('lamp'))
    return batch.send()
  }
  const [created, changed] = await buy()
  assert.deepEqual([created.result, changed.added], ['created', { stock: 0 }])
  assert.equal((await items.get('lamp')).last, created.uuid)
  assert.equal((await orders.connected(created, 'of').first()).name, 'lamp')
  await assert.rejects(
    buy(),
    (error) => error instanceof client.ChangedError && error.operation === 1,
  )
  assert.equal((await orders.all()).length, 1)
  const batch = app.batch()
  batch.check(items, 'lamp', { ifMatch: await items.get('lamp') })
  batch.upsert(items, 'shade', { price: 1 })
  batch.delete(orders, created)
  await batch.send()
  assert.deepEqual([(await orders.all()).length, (await items.get('shade')).price], [0, 1])
})

test('uploads, downloads and deletes files', async () => {
  const bytes = new Uint8Array(300_000).map((_, i) => i % 251)
  await items.create({ name: 'picture' })
  const sent = []
  const entity = await items.upload(
    'picture',
    new File([bytes], 'a"b.bin', { type: 'application/x-test' }),
    { onProgress: ({ loaded }) => sent.push(loaded) },
  )
  assert.equal(entity['file-metadata']['content-length'], bytes.length)
  assert.ok(sent.at(-1) > bytes.length)
  let got
  const file = await items.download('picture', { onProgress: (progress) => (got = progress) })
  assert.deepEqual(new Uint8Array(await file.arrayBuffer()), bytes)
  assert.deepEqual(got, { loaded: bytes.length, total: bytes.length })
  // JSON content is stored like any other file.
  await items.upload('picture', new Blob(['{"name":"other"}'], { type: 'application/json' }))
  assert.equal(await (await items.download('picture')).text(), '{"name":"other"}')
  assert.equal((await items.deleteFile('picture'))['file-metadata'], undefined)
  await assert.rejects(items.download('picture'), { code: 'entity_not_found' })
})

/** Fetches a URL without the client, and retries while its node is down or has no leader. */
async function fetchText(url) {
  for (const deadline = Date.now() + 120_000; ;) {
    try {
      const response = await fetch(url)
      assert.notEqual(response.status, 503)
      return { headers: response.headers, text: await response.text() }
    } catch (error) {
      if (Date.now() > deadline) throw error
      await new Promise((resolve) => setTimeout(resolve, 100))
    }
  }
}

test('signs the file URLs of a list in one request per 100 entities', async () => {
  const requests = new Set() // A retry has the same query on any node, so it is not counted.
  const counting = (url, init) => {
    if (url.includes('_fileurls')) requests.add(new URL(url).search)
    return fetch(url, init)
  }
  const docs = connect(undefined, { fetch: counting }).collection('docs')
  const doc = await docs.upload('offer', new File(['%PDF-1.4'], 'Größe.pdf'))
  assert.equal(doc['file-metadata'].filename, 'Größe.pdf')
  const plain = await fetchText(docs.fileUrl(doc, { download: true }))
  assert.match(plain.headers.get('Content-Disposition'), /^attachment.*Gr%C3%B6%C3%9Fe.pdf$/)
  const ids = ['missing', ...Array(149).fill(doc)]
  const results = await Promise.allSettled(ids.map((id) => docs.signFileUrl(id, { ttl: 600 })))
  assert.equal(requests.size, 2)
  assert.ok(results[0].reason instanceof client.NotFoundError)
  const { url, expires } = results[149].value
  assert.ok(expires > Date.now())
  assert.equal((await fetchText(url)).text, '%PDF-1.4')
  await assert.rejects(docs.signFileUrl(doc, { thumb: '9x9' }), client.InvalidError)
  assert.equal((await docs.upload(doc, new Blob(['x'])))['file-metadata'].filename, undefined)
})

test('users sign up, sign in and sign out', async () => {
  const closed = await management.createApplication(org, { name: 'todo', access: 'owner' })
  const app = connect('todo')
  const seen = []
  const unsubscribe = app.onAuthChange((user) => seen.push(user?.username))
  const lee = await app.signUp({ username: 'lee', password: 'pw4lee-24', name: 'Lee' })
  assert.deepEqual([lee.name, app.user.username], ['Lee', 'lee'])
  const todos = app.collection('todos')
  await todos.create({ text: 'buy milk' })

  const other = connect('todo')
  assert.equal(other.user, undefined)
  await assert.rejects(other.collection('todos').all(), client.NotAllowedError)
  await assert.rejects(other.signIn('lee', 'wrong'), client.SignInError)
  await other.signUp({ username: 'kim', password: 'pw4kim-24' })
  await assert.rejects(other.signUp({ username: 'max' }), TypeError)
  const ann = await connect('todo').signUp({ email: 'ann@example.org', password: 'pw4ann-24' })
  assert.equal(ann.username, 'ann@example.org')
  assert.deepEqual(await other.collection('todos').all(), [])
  assert.equal(
    (await closed.collection('todos').all()).length,
    1,
    'the administrator can read all entities',
  )

  const old = app.token
  await app.renew()
  assert.notEqual(app.token, old)
  assert.equal((await todos.all()).length, 1)
  assert.equal(
    (await connect('todo', { token: old }).collection('todos').all()).length,
    1,
    'the old token is still valid',
  )

  const token = app.token
  await app.signOut()
  assert.equal(app.user, undefined)
  await assert.rejects(connect('todo', { token }).collection('todos').all(), client.SignedOutError)
  unsubscribe()
  await app.signIn('lee', 'pw4lee-24')
  assert.deepEqual(seen, [undefined, 'lee', 'lee', undefined])

  // The client detects a revoked token on its next request.
  await closed.request('POST', '/users/lee/revoketokens')
  await assert.rejects(todos.all(), client.SignedOutError)
  assert.equal(app.user, undefined)
})

test('setAccess closes an open application, and a key can bypass its rules', async () => {
  const legacy = await management.createApplication(org, { name: 'legacy', access: 'open' })
  await legacy.collection('orders').create({ name: 'first' })
  await legacy.users.create({ username: 'eve' })
  await legacy.request('POST', '/users/eve/permissions', { permission: 'get:/**' })
  const close = (grants) => management.setAccess(org, 'legacy', { access: 'owner', grants })
  await assert.rejects(close(), client.ConflictError)
  assert.deepEqual(await close('revoke'), { closed: ['orders'] })

  const definition = { name: 'reports', permissions: ['get:/orders/**'], bypassRules: true }
  const { id, key } = await management.createApiKey(org, 'legacy', definition)
  const orders = connect('legacy', { token: key }).collection('orders')
  assert.equal((await orders.all()).length, 1)
  await management.revokeApiKey(org, 'legacy', id)
  await assert.rejects(orders.all(), client.NotAllowedError)
  await management.deleteApplication(org, 'legacy')
})

test('administrators manage organizations and applications', async () => {
  assert.deepEqual(await management.organizations(), [org])
  const shop = await management.createApplication(org, { name: 'shop', access: 'owner' })
  assert.ok((await management.applications(org)).includes('shop'))
  await assert.rejects(management.createApplication(org, { name: 'shop' }), client.DuplicateError)
  await shop.collection('items').create({ name: 'pen' })
  const settings = await management.configure(org, 'shop', 'items', {
    rules: { read: 'shared = true' },
  })
  assert.deepEqual(settings.rules, {
    read: 'shared = true',
    create: 'false',
    update: 'false',
    delete: 'false',
  })
  await management.deleteApplication(org, 'shop')
  assert.ok(!(await management.applications(org)).includes('shop'))
  await assert.rejects(
    shop.collection('items').all(),
    (error) => error.code === 'organization_application_not_found',
  )
  await management.deleteOrganization(org)
  assert.deepEqual(await management.organizations(), [])
  await management.restoreOrganization(org)
  assert.deepEqual(await management.organizations(), [org])
  const old = management.token
  await management.renew()
  assert.notEqual(management.token, old)
  await management.signOut()
  await assert.rejects(management.applications(org), client.NotAllowedError)
  await management.signIn(owner, 's3same')
})
