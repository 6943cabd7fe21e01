// Tests the offline queue with an asynchronous key-value store and without Web Locks.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { SignedOutError, UnavailableError } from '../client.js'
import { StorageError, offline } from '../offline.js'
import { latest, until } from './latest.js'
import { setUpOrganization } from './server.js'

delete globalThis.navigator
const { management, connect } = await setUpOrganization()
const admin = await management.createApplication('acme', { name: 'todo', access: 'owner' })
const own = 'owner = ${user}'
await management.configure('acme', 'todo', 'todos', {
  rules: { read: own, create: `${own} and not text = 'bad'`, update: own, delete: own },
})
const day = 24 * 3600_000
const lose = () => Promise.reject(new Error('no network'))
const textsOf = (entities) => entities.map(({ text }) => text).join(' ')
const failuresOf = (writes) => writes.map(({ outcome, error }) => `${outcome} ${error.code}`)
const storedText = ({ items }) => [...items.values()].join('')

/**
 * Starts an app on a device. `items` is the device's storage, `onStore` runs before each change of
 * it, `onWrite` replaces `fetch` for writes, and `isDown` disconnects the network.
 */
function launch(t, { items = new Map(), application = 'todo', ...settings } = {}) {
  const device = { items, sent: [], errors: [], rejected: [], ...settings }
  const change = async (key, value) => {
    await setImmediate()
    await device.onStore?.(key, value)
    return value ? items.set(key, value) : items.delete(key)
  }
  const store = { getItem: async (key) => items.get(key), setItem: change, removeItem: change }
  const app = connect(application, {
    store: settings.sessions ?? store,
    retryTimeout: settings.retryTimeout ?? 60_000,
    fetch(url, init) {
      if (device.isDown) return lose()
      if (init.method === 'GET' || /\/(token|users)/.test(url)) return fetch(url, init)
      device.sent.push(init)
      return (device.onWrite ?? fetch)(url, init)
    },
  })
  const queue = offline(app, {
    store,
    onError: (error) => device.errors.push(error),
    onRejected: (write) => device.rejected.push(write),
  })
  t.after(() => queue.close())
  const todos = app.collection('todos')
  const read = async () => textsOf(await todos.find`order by text`.all())
  return Object.assign(device, { app, queue, todos, read })
}

let users = 0
const signUp = (app) => app.signUp({ username: 'user' + ++users, password: 's3same-pw' })

async function launchSignedIn(t, settings) {
  const device = launch(t, settings)
  device.user = await signUp(device.app)
  await until(() => device.queue.state.connection === 'online')
  return device
}

function restart(t, { queue, items }, settings) {
  queue.close()
  return launch(t, { items: new Map(items), ...settings })
}

/** Records the results of a live query. A stale result ends with a question mark. */
function watch(query) {
  const history = []
  const view = { history, shows: (texts) => until(() => history.at(-1) === texts) }
  view.stop = query.live(
    (rows, { stale, partial }) => {
      history.push(textsOf(rows) + (stale ? '?' : ''))
      Object.assign(view, { rows, partial })
    },
    () => {},
  )
  return view
}

/** Stores the current results of queries, one after the other. */
async function visit({ queue }, ...queries) {
  for (const query of queries) {
    const view = watch(query)
    await view.shows(textsOf(await query.all()))
    view.stop()
    await queue.flush() // It waits for the store's lock.
  }
}

async function pageOf(query) {
  const { entities, partial } = await query.page()
  return textsOf(entities) + (partial ? '…' : '')
}

function increment({ app, queue, todos }, name) {
  const batch = app.batch()
  batch.upsert(todos, name, {}, { add: { count: 1 } })
  return queue.send(batch)
}

test('results and writes survive a cold start without a network', async (t) => {
  let device = await launchSignedIn(t)
  const [milk, tea] = await device.todos.create([{ text: 'milk' }, { text: 'tea' }])
  await watch(device.todos.find`order by text`).shows('milk tea')
  await until(() => storedText(device).includes('milk'))
  device.isDown = true
  const draft = await device.queue.create(device.todos, { text: 'draft' })
  await device.queue.update(device.todos, draft, { text: 'bread' })
  await device.queue.update(device.todos, milk, { text: 'oats' }, { ifMatch: milk })
  await device.queue.delete(device.todos, tea)

  device = restart(t, device, { isDown: true })
  const view = watch(device.todos.find`order by text`)
  await view.shows('bread oats?')
  await until(() => device.queue.state.connection === 'offline')
  assert.equal(device.queue.state.pending.length, 4)
  device.isDown = false
  await device.queue.flush()
  await view.shows('bread oats')
  assert.deepEqual([...new Set(view.history)], ['bread oats?', 'bread oats'])
  assert.equal(await device.read(), 'bread oats')
})

test('a preview is stored and shown, but not sent', async (t) => {
  let device = await launchSignedIn(t)
  device.isDown = true
  const preview = { text: 'preview', metadata: { expand: { owner: { username: 'me' } } } }
  const draft = await device.queue.create(device.todos, { done: false }, { preview })
  assert.equal(draft.metadata.expand.owner.username, 'me')

  device = restart(t, device, { isDown: true })
  const view = watch(device.todos)
  await view.shows('preview?')
  device.isDown = false
  await device.queue.flush()
  await view.shows('')
  assert.equal((await device.todos.get(draft)).text, undefined)
})

test('queued entities follow the stored ones in the order of a sequence', async (t) => {
  await management.configure('acme', 'todo', 'posts', { sequences: { number: {} } })
  const device = await launchSignedIn(t)
  const { app, queue } = device
  const posts = app.collection('posts')
  for (const text of 'abc') await posts.create({ text })
  const newest = watch(posts.find`order by number desc`.limit(3))
  const all = watch(posts.find`order by number`)
  await newest.shows('c b a')
  await all.shows('a b c')
  device.onWrite = lose
  for (const text of 'de') await queue.create(posts, { text })
  await newest.shows('e d c')
  await all.shows('a b c d e')
})

test('queued entities keep their order while they are sent', async (t) => {
  const device = await launchSignedIn(t)
  const view = watch(device.todos.find`order by created`)
  await view.shows('')
  let resume
  const paused = new Promise((resolve) => (resume = resolve))
  device.onWrite = async (url, init) => {
    if (device.sent.length > 1) await paused
    return fetch(url, init)
  }
  await Promise.all([...'abcde'].map((text) => device.queue.create(device.todos, { text })))
  await until(() => [...device.items.values()].some((item) => /"rows":\[\{/.test(item)))
  await view.shows('a b c d e')
  resume()
  await device.queue.flush()
  for (const texts of view.history) assert.ok('a b c d e'.startsWith(texts.replace('?', '')), texts)
})

test('a query without a stored result does not show old writes', async (t) => {
  let device = await launchSignedIn(t)
  const { uuid } = await device.queue.create(device.todos, { text: 'deleted' })
  await device.queue.flush()
  await device.todos.delete(uuid)
  device = restart(t, device, { isDown: true })
  await device.queue.create(device.todos, { text: 'new' })
  const { history } = watch(device.todos)
  await until(() => history.length)
  assert.deepEqual(history, ['new?'])
})

test('two clients send one queue in order, despite lost and foreign responses', async (t) => {
  const faults = [
    (...request) => fetch(...request).then(lose),
    ...[200, 403, 429, 503].map((status) => async () => new Response('', { status })),
  ]
  const order = []
  const onWrite = (url, init) => {
    const { n } = JSON.parse(init.body)
    if (n !== undefined) order.push(n)
    return (faults.shift() ?? fetch)(url, init)
  }
  const first = await launchSignedIn(t, { onWrite })
  const tabs = [first, launch(t, { items: first.items, onWrite })]
  await increment(tabs[1], 'counter')
  const numbers = [...Array(20).keys()]
  await Promise.all(numbers.map((n) => tabs[n % 2].queue.update(first.todos, 'counter', { n })))
  await Promise.all(tabs.map(({ queue }) => queue.flush()))
  assert.deepEqual([order, faults, first.rejected], [numbers, [], []])
  assert.equal((await first.todos.get('counter')).count, 1)
})

test('a crash between any two storage operations neither loses nor repeats a write', async (t) => {
  let device = await launchSignedIn(t)
  for (let step = 0, hasCrashed = true; hasCrashed; step++) {
    let [left, accepted] = [step, 0]
    hasCrashed = false
    const { queue } = device
    device.onStore = () => {
      if (left-- > 0) return
      hasCrashed = true
      queue.close()
      throw new Error('crashed')
    }
    try {
      for (; accepted < 2; accepted++) await increment(device, 'step' + step)
      await queue.flush()
    } catch (error) {
      if (!hasCrashed) throw error
    }
    device = restart(t, device)
    await device.queue.flush()
    assert.equal((await device.todos.get('step' + step))?.count ?? 0, accepted, 'step ' + step)
    assert.ok(hasCrashed || step >= 8)
  }
})

test('a rejection is rolled back and stored, and stops only writes to its entity', async (t) => {
  let device = await launchSignedIn(t)
  const { queue, todos } = device
  const view = watch(todos.find`order by text`)
  await view.shows('')
  const bad = await queue.create(todos, { text: 'bad' })
  await queue.upsert(todos, bad, { text: 'dependent' })
  await queue.create(todos, { text: 'good' })
  await queue.flush()
  await view.shows('good')
  assert.ok(view.history.includes('bad'))
  assert.deepEqual(failuresOf(device.rejected), [
    'rejected unauthorized',
    'rejected create_rejected',
  ])
  await queue.dismiss(device.rejected[1].id)
  device = restart(t, device)
  await device.queue.flush()
  assert.deepEqual(
    device.queue.state.rejected.map(({ body }) => body),
    [{ text: 'bad' }],
  )
})

test('a create appears only in the queries that it matches', async (t) => {
  const { queue, todos } = await launchSignedIn(t, { onWrite: lose })
  const [open, done] = [watch(todos.find`done = false`), watch(todos.find`done = true`)]
  await Promise.all([open.shows(''), done.shows('')])
  await queue.create(todos.find`done = false`, { text: 'done', done: true })
  assert.deepEqual([open.history, done.history], [[''], ['', 'done']])
})

test('a create that only the server can evaluate disappears if it does not match', async (t) => {
  const { queue, todos } = await launchSignedIn(t)
  const [own, other] = [watch(todos.find`text contains 'x'`), watch(todos.find`text contains 'y'`)]
  await Promise.all([own.shows(''), other.shows('')])
  await queue.create(todos.find`text contains 'x'`, { text: 'z' })
  assert.ok(own.partial && other.partial)
  await own.shows('')
  assert.deepEqual([own.history, own.partial, other.history.join('')], [['', 'z', ''], false, ''])
})

test('an update moves an entity between the lists of all tabs', async (t) => {
  const device = await launchSignedIn(t)
  const { queue, todos, items } = device
  const tab = launch(t, {
    items,
    onWrite: (...request) => (device.isDown ? lose() : fetch(...request)),
  })
  const closed = [todos, tab.todos].map((list) => watch(list.find`state = 'closed'`))
  await Promise.all(closed.map((view) => view.shows('')))
  const ticket = await todos.create({ text: 'ticket', state: 'open' })
  const open = watch(todos.find`state = 'open'`)
  await open.shows('ticket')
  device.isDown = true
  await queue.update(todos, ticket, { state: 'closed' })
  assert.deepEqual([open.rows.length, closed[0].rows.length], [0, 1])
  await closed[1].shows('ticket')
  device.isDown = false
  for (const view of closed) {
    await until(() => view.rows[0]?.metadata.etag !== ticket.metadata.etag)
    assert.ok(!view.history.slice(view.history.indexOf('ticket')).includes(''))
  }
})

test('offline, all reads use the stored entities and the queued writes', async (t) => {
  let device = await launchSignedIn(t)
  const [a, b] = await device.todos.create(
    [...'abc'].map((text, n) => ({ text, n, name: 'named-' + text })),
  )
  device.todos.liveCount(() => {})
  await until(() => storedText(device).includes('"count":3'))
  await visit(device, device.todos, device.todos.find`order by n limit 2`.expand('owner'))
  assert.equal(storedText(device).split('"name":"named-a"').length, 2)

  device = restart(t, device, { isDown: true, retryTimeout: 200 })
  const { app, queue, todos } = device
  assert.equal(await pageOf(todos.find`order by n limit 2`.expand('owner')), 'a b')
  assert.equal((await todos.get(a, { expand: ['owner'] })).metadata.expand.owner.uuid, a.owner)
  const d = await queue.create(todos, { text: 'd', n: 3 })
  await queue.update(todos, 'NAMED-A', { n: 9 })
  await queue.delete(todos, b)
  assert.equal(await pageOf(todos), 'd c a')
  assert.equal(await pageOf(todos.find`order by n limit 2`.expand('owner')), 'c d…')
  assert.equal(await pageOf(todos.find`n < 3 or n = 9 order by modified desc`), 'a c…')
  assert.equal(textsOf([await todos.get('named-a'), await todos.get(d)]), 'a d')
  assert.deepEqual([await todos.get(b), await todos.count()], [undefined, 3])
  const { cursor, total, stale } = await todos.page({ limit: 2, total: true })
  assert.deepEqual([total, stale, textsOf((await todos.page({ cursor })).entities)], [3, true, 'a'])
  const [some, none] = [watch(todos.find`n > 2 order by n`), watch(todos.find`n < 0`)]
  await Promise.all([some.shows('d a?'), none.shows('?')])
  assert.deepEqual([some.partial, await pageOf(todos.find`n < 0`)], [true, '…'])
  // The device must not claim that something does not exist.
  for (const read of [
    () => todos.get(app.newUuid()),
    () => todos.find`n < 0`.first(),
    () => todos.find`n > 2`.count(),
  ])
    await assert.rejects(read, UnavailableError)
})

test('offline, an unknown condition keeps the last membership', async (t) => {
  let device = await launchSignedIn(t)
  const [, b] = await device.todos.create(['a x', 'b x', 'c'].map((text) => ({ text, n: 1 })))
  const query = () => device.todos.find`n = 1 and text contains 'x'`
  await visit(device, device.todos, query())
  device = restart(t, device, { isDown: true })
  await device.queue.update(device.todos, b, { n: 2 })
  await device.queue.create(query(), { text: 'here', n: 1 })
  await device.queue.create(device.todos, { text: 'elsewhere', n: 1 })
  assert.equal(await pageOf(query()), 'here a x…')
})

test('an entity that a newer result omits is removed everywhere', async (t) => {
  const device = await launchSignedIn(t)
  const { queue, todos } = device
  const [, , deleted] = await todos.create(['a', 'b', 'deleted'].map((text) => ({ text, n: 1 })))
  await visit(device, todos)
  const queued = await queue.create(todos, { text: 'queued', n: 2 })
  await queue.flush()
  for (const entity of [deleted, queued]) await todos.delete(entity)
  await visit(device, todos.find`n = 1 limit 1`, todos.find`n = 2`)
  assert.ok(!storedText(device).includes('deleted'))
  assert.equal(await pageOf(restart(t, device, { isDown: true }).todos), 'b a')
})

test('an entity is evicted with its last result', async (t) => {
  const device = await launchSignedIn(t)
  const { todos, items } = device
  await todos.create([{ text: 'evicted' }, { text: 'shared' }])
  await visit(device, todos, todos.find`text = 'shared'`)
  const key = [...items.keys()].find((key) => key.endsWith(':results'))
  const others = Array.from({ length: 198 }, (_, i) => ['result:/' + i, 1])
  items.set(key, JSON.stringify([...JSON.parse(items.get(key)), ...others]))
  await visit(device, todos.find`text = 'none'`)
  assert.equal(await pageOf(restart(t, device, { isDown: true }).todos), 'shared…')
})

test('the rows of a select list show queued writes, and are not stored as entities', async (t) => {
  let device = await launchSignedIn(t)
  const [a, b] = await device.todos.create([...'abc'].map((text, n) => ({ text, n, done: false })))
  const query = () => device.todos.find`select text where done = false order by n`
  await visit(device, query())
  device = restart(t, device, { isDown: true })
  await device.queue.update(device.todos, a, { n: 9 })
  await device.queue.update(device.todos, b, { done: true })
  const view = watch(query())
  await view.shows('c a?')
  assert.deepEqual(Object.keys(view.rows[1]).sort(), ['metadata', 'text', 'type', 'uuid'])
  assert.deepEqual([await pageOf(query()), await pageOf(device.todos)], ['c a', '…'])
})

test('the writes that version 0.3 stored are kept', async (t) => {
  let device = await launchSignedIn(t)
  const entity = await device.todos.create({ text: 'old', done: false })
  const [uuid, body] = [entity.uuid, { done: true }]
  const key = 'result:["/todos","done = false",""]'
  const effects = [{ kind: 'update', path: '/todos', uuid, properties: body, condition: '' }]
  device.queue.close()
  for (const [name, value] of Object.entries({
    [key]: { rows: [entity], through: 0 },
    results: [[key, 400]],
    'write:1': {
      id: 1,
      method: 'PUT',
      path: '/todos/' + uuid,
      body,
      effects,
      idempotencyKey: uuid,
    },
    queue: {
      epoch: 'e',
      finished: 0,
      last: 1,
      saved: [],
      rejected: [],
      uncreated: [],
      garbage: [],
    },
  }))
    device.items.set(`trellis:${device.app.url}:${device.user.uuid}:${name}`, JSON.stringify(value))
  device = restart(t, device, { isDown: true })
  assert.equal(await pageOf(device.todos.find`done = false`), '…')
  device.isDown = false
  await device.queue.flush()
  assert.equal((await admin.collection('todos').get(uuid)).done, true)
})

test('guests queue batches with references, and mutations', async (t) => {
  const code = `import { mutation } from 'trellis'
    export const add = mutation({ allow: 'anyone' },
      (ctx) => ctx.collection('todos').create({ text: 'called' }))`
  await management.functions('acme', 'sandbox').deploy({ code })
  const { app, queue, todos, read, rejected } = launch(t, { application: 'sandbox' })
  const batch = app.batch()
  const parent = batch.create(todos, { text: 'parent' })
  batch.connect(parent, 'has', batch.create(todos, { text: 'child', parent: parent.uuid }))
  await Promise.all([queue.send(batch), queue.call('add', {})])
  await assert.rejects(queue.create(todos, { n: NaN }), TypeError)
  await queue.flush()
  assert.deepEqual([rejected, await read()], [[], 'called child parent'])
  const child = await todos.find`text = 'child'`.first()
  assert.equal(textsOf(await todos.connected(child.parent, 'has').all()), 'child')
})

test('after a change of user, nothing of the previous user is shown or sent', async (t) => {
  let session
  const sessions = { getItem: () => session, setItem: (_, text) => (session = text) }
  await signUp(connect('todo', { store: sessions }))
  const otherSession = session
  const device = await launchSignedIn(t, { sessions })
  const { app, queue, todos, user } = device
  await todos.create({ text: 'private' })
  const view = watch(todos.find`order by text`)
  await until(() => storedText(device).includes('private'))
  // Another tab changes the user just before the request, and this tab receives no event.
  device.sent = []
  device.onStore = (_, value) => value?.includes('startedAt') && (session = otherSession)
  await queue.create(todos, { text: 'unsent' })
  await view.shows('')
  await until(() => !storedText(device).includes('private'))
  assert.deepEqual([device.sent, queue.state.pending, view.history.at(-2)], [[], [], '?'])
  device.onStore = undefined
  await app.signIn(user.username, 's3same-pw')
  await queue.flush()
  assert.equal(await device.read(), 'private unsent')
})

test('the next start deletes the results after an interrupted sign-out', async (t) => {
  let device = await launchSignedIn(t)
  await device.todos.create({ text: 'private' })
  watch(device.todos)
  await until(() => storedText(device).includes('private'))
  device.items.delete('trellis:' + device.app.url)
  device = restart(t, device, { isDown: true })
  await until(() => !storedText(device).includes('private'))
})

test('discard deletes the unsent writes', async (t) => {
  const device = await launchSignedIn(t)
  device.isDown = true
  await device.queue.create(device.todos, { text: 'discarded' })
  await device.queue.discard()
  assert.ok(!storedText(device).includes('discarded'))
  device.isDown = false
  await device.queue.create(device.todos, { text: 'kept' })
  await device.queue.flush()
  assert.equal(await device.read(), 'kept')
})

test('an expired session sends nothing, and pauses the queue', async (t) => {
  let device = await launchSignedIn(t)
  const { username } = device.user
  device = restart(t, device, { isDown: true })
  await increment(device, 'counter')
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() + 400 * day })
  const { app, queue, todos, sent } = restart(t, device)
  const view = watch(todos)
  for (const attempt of [
    () => todos.create({ text: 'direct' }),
    () => todos.all(),
    () => queue.create(todos, { text: 'queued' }),
    () => queue.flush(),
  ])
    await assert.rejects(attempt, SignedOutError)
  assert.deepEqual([sent, queue.state.connection, view.history], [[], 'expired', []])
  await app.signIn(username, 's3same-pw')
  await queue.flush()
  await view.shows('')
  assert.equal((await todos.get('counter')).count, 1)
  t.mock.timers.tick(400 * day)
  await app.signOut()
  await assert.rejects(todos.all(), { code: 'unauthorized' })
})

test('a session that the server reports as expired does not become a guest', async (t) => {
  const onWrite = async () => Response.json({ error: 'expired_token' }, { status: 401 })
  const { queue, todos, sent } = await launchSignedIn(t, { onWrite })
  await queue.create(todos, { text: 'waits' })
  await assert.rejects(queue.flush(), SignedOutError)
  await assert.rejects(todos.create({ text: 'direct' }), SignedOutError)
  assert.deepEqual([sent.length, queue.state.pending.length], [1, 1])
})

for (const [name, method, isApplied, resent, failures] of [
  ['an applied create is not sent again', 'create', true, 0, []],
  ['a lost create is sent again', 'create', false, 1, []],
  ['another write is reported as unknown', 'upsert', true, 0, ['unknown key_expired']],
])
  test('after 23 hours without a response, ' + name, async (t) => {
    const onWrite = isApplied ? (...request) => fetch(...request).then(lose) : lose
    const device = await launchSignedIn(t, { onWrite })
    await device.queue[method](device.todos, ...(method === 'upsert' ? ['a'] : []), { text: 'a' })
    await device.queue.create(device.todos, { text: 'b' })
    await until(() => device.sent.length > 1)
    t.mock.timers.enable({ apis: ['Date'], now: Date.now() + day - 1_800_000 })
    Object.assign(device, { onWrite: undefined, sent: [] })
    await device.queue.flush()
    assert.deepEqual(
      [device.sent.length - 1, failuresOf(device.rejected), await device.read()],
      [resent, failures, 'a b'],
    )
  })

test('a full store evicts results, then rejects writes, and still sends the queue', async (t) => {
  let device = await launchSignedIn(t)
  await device.todos.create({ text: 'cached' })
  watch(device.todos)
  await until(() => storedText(device).includes('cached'))
  const capacity = storedText(device).length + 4000
  const onStore = (key, value = '') => {
    if (storedText({ items: new Map(device.items).set(key, value) }).length > capacity)
      throw new Error('full')
  }
  device = restart(t, device, { isDown: true, onStore })
  let accepted = 0
  await assert.rejects(async () => {
    for (; ; accepted++) await increment(device, 'counter')
  }, StorageError)
  assert.ok(!storedText(device).includes('cached'))
  device.isDown = false
  await device.queue.flush()
  await increment(device, 'counter')
  await device.queue.flush()
  assert.equal((await device.todos.get('counter')).count, accepted + 1)
})

test('without storage, writes fail and live queries still work', async (t) => {
  const app = connect()
  const errors = []
  const queue = offline(app, { onError: (error) => errors.push(error) })
  t.after(() => queue.close())
  const notes = app.collection('notes')
  await assert.rejects(queue.create(notes, { text: 'queued' }), StorageError)
  await notes.create({ text: 'direct' })
  await watch(notes).shows('direct')
  assert.ok(errors[0] instanceof StorageError && queue.state.error instanceof StorageError)
})

/** Returns a store with a session that has expired. */
function expiredStore() {
  let text = JSON.stringify({ token: 'old', user: { uuid: 'old' }, expires: 1 })
  const change = (_, value) => (text = value)
  return { getItem: () => text, setItem: change, removeItem: change }
}

test('without a queue, a session that expired before the visit reads as a guest', async (t) => {
  await connect().collection('posts').create({ text: 'public' })
  const app = connect('sandbox', { store: expiredStore() })
  const posts = app.collection('posts')
  await assert.rejects(posts.create({ text: 'unsent' }), SignedOutError)
  await assert.rejects(app.call('list'), SignedOutError)
  assert.deepEqual([textsOf(await posts.all()), app.sessionExpired], ['public', true])
  const view = latest(posts)
  t.after(view.unsubscribe)
  await until(() => view.texts === 'public')
  await app.signOut()
  await posts.create({ text: 'guest' })
  assert.deepEqual([view.errors, app.sessionExpired], [[], false])
})

for (const [name, application, resume, texts] of [
  ['sign-in', 'todo', signUp, ''],
  ['sign-out', 'sandbox', (app) => app.signOut(), 'mine'],
])
  test('without a queue, a live query reports expiration and resumes on ' + name, async (t) => {
    const app = connect(application)
    await signUp(app)
    const todos = app.collection('todos')
    await todos.create({ text: 'mine' })
    const view = latest(todos.find`text = 'mine'`)
    t.after(view.unsubscribe)
    await until(() => view.texts === 'mine')
    t.mock.timers.enable({ apis: ['Date'], now: Date.now() + 400 * day })
    await assert.rejects(todos.all(), SignedOutError)
    assert.ok((await until(() => view.errors[0])) instanceof SignedOutError)
    view.texts = undefined
    await resume(app)
    t.mock.timers.reset()
    await until(() => view.texts === texts)
  })

test('an expired session falls back to the token option, but not to a parent', async () => {
  for (const wrap of [(token) => token, (token) => async () => token]) {
    const other = connect('todo')
    await signUp(other)
    const app = connect('todo', { store: expiredStore(), token: wrap(other.token) })
    await app.collection('todos').create({ text: 'sent' })
    await app.signOut()
    await assert.rejects(other.users.get('me'), SignedOutError)
  }
  const child = connect('sandbox', { store: expiredStore(), parent: management.session })
  await assert.rejects(child.users.all(), SignedOutError)
  const guest = connect('sandbox', { store: expiredStore(), token: () => undefined })
  await assert.rejects(guest.collection('posts').create({}), SignedOutError)
})

test('after a revocation, writes are not queued for a guest until signOut', async (t) => {
  let device = await launchSignedIn(t)
  await connect('todo', { token: device.app.token }).signOut()
  device = restart(t, device)
  await until(() => storedText(device).includes('revoked'))
  await assert.rejects(increment(device, 'counter'), SignedOutError)
  device = restart(t, device)
  await assert.rejects(increment(device, 'counter'), SignedOutError)
  await assert.rejects(device.queue.flush(), SignedOutError)
  await assert.rejects(device.todos.create({ text: 'direct' }), SignedOutError)
  assert.deepEqual([device.queue.state.connection, device.sent], ['expired', []])
  await device.app.signOut()
  await increment(device, 'counter')
})

for (const [ending, end] of Object.entries({
  expiration: (app) => app.session.save({ ...app.session.current, expires: 0 }),
  revocation: (app) => app.session.save({ revoked: true }),
  'sign-out': (app) => app.session.save(undefined),
}))
  test("an anonymous user's writes are reported without contents after " + ending, async (t) => {
    await admin.request('PUT', '', { sign_in_settings: { anonymous: true } })
    let device = launch(t)
    await device.app.signInAnonymously()
    device = restart(t, device, { isDown: true })
    await device.queue.create(device.todos, { text: 'orphan' })
    await device.queue.account.ready
    await end(device.app)
    device = restart(t, device)
    await device.app.signInAnonymously()
    await until(() => device.rejected.length)
    assert.deepEqual([failuresOf(device.rejected), device.sent], [['rejected session_expired'], []])
    assert.doesNotMatch(JSON.stringify(device.rejected), /orphan|todos/)

    const { app, queue } = restart(t, device)
    await app.ready
    await queue.flush()
    await queue.account.ready
    await queue.flush()
    assert.equal(queue.state.rejected.length, 1)
  })

test("an upgraded user's writes are not reported to the next user", async (t) => {
  await admin.request('PUT', '', { sign_in_settings: { anonymous: true } })
  let device = launch(t)
  await device.app.signInAnonymously()
  device = restart(t, device, { isDown: true })
  await device.queue.create(device.todos, { text: 'kept' })
  await device.queue.account.ready
  await device.app.session.upgrade({ uuid: device.app.user.uuid })
  await device.app.session.save(undefined)
  const { app, queue } = restart(t, device)
  await app.signInAnonymously()
  await queue.account.ready
  await queue.flush()
  assert.deepEqual(queue.state.rejected, [])
})

for (const [outcome, faults] of [
  ['rejected', []],
  ['unknown', [lose]],
])
  test('a write that a proxy keeps denying ends as ' + outcome, async (t) => {
    const deny = async () => new Response('', { status: 403 })
    const onWrite = (url, init) =>
      (init.body.includes('denied') ? (faults.shift() ?? deny) : fetch)(url, init)
    const { queue, todos, rejected, read } = await launchSignedIn(t, { onWrite })
    for (const text of ['denied', 'later']) await queue.create(todos, { text })
    await queue.flush()
    assert.deepEqual([failuresOf(rejected), await read()], [[outcome + ' http_403'], 'later'])
  })

test('a write whose attempts were all denied can wait for more than 23 hours', async (t) => {
  const responses = [
    Response.json({ error: 'too_many_requests' }, { status: 429 }),
    Response.json({ error: 'mfa_enrollment_required' }, { status: 403 }),
  ]
  const onWrite = async (...request) => responses.shift() ?? fetch(...request)
  const device = await launchSignedIn(t, { onWrite })
  await increment(device, 'counter')
  await until(() => !device.app.user)
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() + day })
  await device.app.signIn(device.user.username, 's3same-pw')
  await device.queue.flush()
  assert.deepEqual([device.rejected, (await device.todos.get('counter'))?.count], [[], 1])
})

test('a write that commits after close is announced to other tabs', async (t) => {
  globalThis.document = {}
  t.after(() => delete globalThis.document)
  const { app, queue, todos, user } = await launchSignedIn(t)
  const channel = new BroadcastChannel(`trellis:${app.url}:${user.uuid}`)
  t.after(() => channel.close())
  const messages = []
  channel.onmessage = ({ data }) => messages.push(data)
  const stored = queue.create(todos, { text: 'late' })
  queue.close()
  await stored
  await until(() => messages.includes('load'))
})

test('a queued upsert of a new name appears once, and accepts further writes', async (t) => {
  const device = await launchSignedIn(t)
  const { queue, todos } = device
  await todos.create({ text: 'milk' })
  const view = watch(todos.find`order by text`)
  await view.shows('milk')
  device.onWrite = lose
  await queue.upsert(todos, 'Jam', { text: 'jam' })
  await view.shows('jam milk')
  assert.equal(view.rows[0].name, 'Jam')
  await queue.upsert(todos, 'Jam', { text: 'plum' })
  await view.shows('milk plum')
  await queue.update(todos, view.rows[1], { ...view.rows[1], text: 'fig' })
  await view.shows('fig milk')
  device.onWrite = undefined
  await queue.flush()
  await until(() => view.rows[0].metadata.etag)
  await view.shows('fig milk')
  assert.equal(await device.read(), 'fig milk')
  assert.deepEqual(device.rejected, [])
  assert.ok(view.history.every((texts) => texts.split(' ').length <= 2))
})
