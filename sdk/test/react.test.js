import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Window } from 'happy-dom'
import { StrictMode, createElement } from 'react'
import { renderToString } from 'react-dom/server'
import { NotAllowedError } from '../client.js'
import { offline } from '../offline.js'
import {
  useConnection,
  usePendingWrites,
  useFileUrl,
  useLiveFunction,
  useLiveQuery,
  usePagedQuery,
  useUser,
} from '../react.js'
import { until } from './latest.js'
import { setUpOrganization } from './server.js'

const { url, management, connect } = await setUpOrganization()
await management.createApplication('acme', { name: 'todo', access: 'owner' })
const own = 'owner = ${user}'
await management.configure('acme', 'todo', 'todos', {
  rules: {
    read: own,
    create: `${own} and not text = 'bad'`,
    update: `${own} and not text = 'bad'`,
    delete: `${own} and not text = 'kept'`,
  },
})
globalThis.window = new Window()
globalThis.document = window.document
globalThis.navigator ??= window.navigator
const { createRoot, hydrateRoot } = await import('react-dom/client')

/** Renders a hook in strict mode. `view` has the latest result, and `history` every result. */
function render(t, hook, props) {
  const root = createRoot(window.document.createElement('div'))
  const rendered = { history: [] }
  function Component({ props }) {
    rendered.history.push((rendered.view = hook(props)))
  }
  rendered.set = (props) =>
    root.render(createElement(StrictMode, null, createElement(Component, { props })))
  rendered.shows = (expected) => until(() => textsOf(rendered.view) === expected)
  rendered.set(props)
  t.after(() => root.unmount())
  return rendered
}

const textsOf = (view) => view?.data?.map(({ text }) => text).join(' ')

/** Returns the distinct successive lists that were rendered, and clears the history. */
const listsOf = ({ history }) =>
  history
    .splice(0)
    .map(textsOf)
    .filter((texts, i, all) => !i || texts !== all[i - 1])

/** Signs up a user. The client's writes wait while `gate` is a pending promise. */
async function signUp(username) {
  const control = {}
  const fetch = async (target, init) => {
    if (init.method !== 'GET') await control.gate
    return globalThis.fetch(target, init)
  }
  const app = connect('todo', { fetch })
  await app.signUp({ username, password: 's3same-pw' })
  const pause = () => {
    let resume
    control.gate = new Promise((done) => (resume = done))
    return resume
  }
  return { app, todos: app.collection('todos'), pause }
}

test('the hooks render on a server, and hydrate without a mismatch', async (t) => {
  const { app, todos } = await signUp('server')
  function Page() {
    const { user, loading } = useUser(app)
    const lists = [useLiveQuery(todos), usePagedQuery(todos)]
    return `${loading ? 'loading' : user?.username} ${lists.map((list) => list.loading)}`
  }
  const container = window.document.createElement('div')
  container.innerHTML = renderToString(createElement(Page))
  assert.equal(container.textContent, 'loading true,true')
  const errors = []
  const root = hydrateRoot(container, createElement(Page), {
    onRecoverableError: (error) => errors.push(error),
  })
  t.after(() => root.unmount())
  await until(() => container.textContent === 'server false,false')
  await app.signOut()
  await until(() => container.textContent.startsWith('undefined'))
  assert.deepEqual(errors, [])
})

test('useLiveQuery follows the query and the user', async (t) => {
  const { app, todos } = await signUp('ana')
  await todos.create([{ text: 'a' }, { text: 'b' }])
  const list = render(t, (text) => useLiveQuery(text && todos.find`text >= ${text} order by text`))
  const count = render(t, () => useLiveQuery(todos.aggregate`select count(*)`))
  await until(() => list.view && count.view?.data?.[0].count === 2)
  assert.deepEqual([list.view.data, list.view.loading], [undefined, false])
  list.set('a')
  await list.shows('a b')
  list.set('b')
  await list.shows('b')
  assert.deepEqual(listsOf(list), [undefined, 'a b', undefined, 'b'])

  await app.signOut()
  await until(() => list.view.error instanceof NotAllowedError)
  assert.equal(list.view.data, undefined)
  await app.signUp({ username: 'bob', password: 's3same-pw' })
  await list.shows('')
  assert.equal(list.view.error, undefined)

  const invalid = render(t, () => useLiveQuery(todos.expand('owner')))
  await until(() => invalid.view?.error instanceof TypeError)
})

test('useLiveFunction follows its arguments, and useLiveQuery its expansions', async (t) => {
  await management.functions('acme', 'todo').deploy({
    code: `import { query } from 'trellis'
      export const greet = query({ allow: 'users' }, async (ctx, { word }) =>
        word + ' ' + (await ctx.collection('users').get(ctx.user.uuid)).picture)`,
  })
  const { app, todos } = await signUp('functions')
  await todos.create({ text: 'a' })
  const list = render(t, () => useLiveQuery(todos.expand('owner').limit(5)))
  const hook = render(t, (word) => useLiveFunction(app, word && 'greet', { word }))
  await until(() => hook.view?.loading === false && list.view?.data)
  hook.set('very')
  await until(() => hook.view.data === 'very undefined')
  await app.users.update('me', { picture: 'glad' })
  await until(() => hook.view.data === 'very glad')
  await until(() => list.view.data[0].metadata.expand.owner.picture === 'glad')
  hook.set('so')
  await until(() => hook.view.data === 'so glad')
  await app.signOut()
  await until(() => hook.view.error instanceof NotAllowedError && !hook.view.data)
})

for (const [name, hook] of Object.entries({ useLiveQuery, usePagedQuery })) {
  test(`${name} updates optimistically, and rolls back on failure`, async (t) => {
    const { todos, pause } = await signUp(name)
    const [kept] = await todos.create([{ text: 'kept' }, { text: 'z' }])
    const list = render(t, () => hook(todos.find`text != ${'hidden'} order by text`))
    await list.shows('kept z')

    for (const [write, optimistic] of [
      [() => list.view.create({ text: 'bad' }), 'bad kept z'],
      [() => list.view.update(list.view.data[1], { text: 'bad' }), 'bad kept'],
      [() => list.view.remove(kept), 'z'],
    ]) {
      const resume = pause()
      const rejected = assert.rejects(write(), NotAllowedError)
      await list.shows(optimistic)
      resume()
      await rejected
      await list.shows('kept z')
    }
    await assert.rejects(list.view.create({ text: NaN }), TypeError)

    // Writes to a new entity wait for its creation, and no intermediate state is rendered again.
    listsOf(list)
    const resume = pause()
    const writes = [list.view.create({ text: 'm' })]
    await list.shows('kept m z')
    writes.push(list.view.update(list.view.data[1], { text: 'a' }))
    await list.shows('a kept z')
    writes.push(list.view.remove(list.view.data[2]))
    await list.shows('a kept')
    resume()
    const [created, updated] = await Promise.all(writes)
    await until(() => list.view.data[0].metadata.etag === updated.metadata.etag)
    assert.equal(list.view.data[0].uuid, created.uuid)
    assert.deepEqual(
      listsOf(list).filter((texts, i) => i || texts !== 'kept z'),
      ['kept m z', 'a kept z', 'a kept'],
    )

    // A later change by another client wins, and an entity that does not match disappears.
    await todos.update(created, { text: 'b' })
    await list.view.create({ text: 'hidden' })
    await list.shows('b kept')

    // A removed entity can be restored.
    await list.view.remove(created)
    await todos.upsert(created.uuid, { text: 'restored' })
    list.view.refresh?.()
    await list.shows('kept restored')
  })
}

test('usePagedQuery pages through the results', async (t) => {
  const { todos } = await signUp('pages')
  await todos.create([...'abcde'].map((text) => ({ text })))
  const list = render(
    t,
    (from) =>
      usePagedQuery(todos.find`text >= ${from} order by text`, { pageSize: 2, total: true }),
    'a',
  )
  const state = () =>
    ['page', 'pageCount', 'total', 'hasPrevious', 'hasNext'].map((name) => list.view[name])
  await list.shows('a b')
  assert.deepEqual(state(), [1, 3, 5, false, true])
  list.view.setPage(3)
  await list.shows('e')
  assert.deepEqual(state(), [3, 3, 5, true, false])
  await list.view.remove(list.view.data[0])
  await list.shows('c d')
  assert.deepEqual(state(), [2, 2, 4, true, false])
  list.set('b')
  await list.shows('b c')
  assert.equal(list.view.page, 1)
})

test('useFileUrl renews the URL, and follows the file and the user', async (t) => {
  const { app, todos } = await signUp('files')
  const todo = await todos.create({ text: 'a' })
  const hook = render(t, ({ entity, ttl }) => useFileUrl(todos, entity, { ttl }), { entity: todo })
  await until(() => hook.view)
  assert.deepEqual(hook.view, { url: undefined, error: undefined, loading: false })
  hook.set({ entity: await todos.upload(todo, new Blob(['one'])), ttl: 1 })
  await until(() => hook.view.url)
  const first = hook.view.url
  await until(() => hook.view.url !== first)
  hook.set({ entity: await todos.upload(todo, new Blob(['two'])) })
  while ((await (await fetch(hook.view.url ?? first)).text()) !== 'two')
    await new Promise((done) => setTimeout(done, 10))
  await app.signOut()
  await until(() => hook.view.error instanceof NotAllowedError && !hook.view.url)
})

test('useFileUrl signs audio and video for 24 hours by default', async (t) => {
  let ttl
  const fetch = (target, init) => {
    ttl = new URL(target).searchParams.get('ttl')
    return globalThis.fetch(target, init)
  }
  const songs = connect('sandbox', { fetch }).collection('songs')
  const song = await songs.upload('a', new Blob([new Uint8Array(9)], { type: 'audio/mpeg' }))
  for (const [options, expected] of [
    [{}, '86400'],
    [{ ttl: 60 }, '60'],
    [{ download: true }, null],
  ]) {
    const hook = render(t, () => useFileUrl(songs, song, options))
    await until(() => hook.view?.url)
    assert.equal(ttl, expected)
  }
})

test('useFileUrl follows the client to another node', async (t) => {
  const other = 'http://other.test'
  let isDown = false
  const fetch = async (target, init) => {
    if (isDown && target.startsWith(url)) throw new Error('connection refused')
    return globalThis.fetch(target.replace(other, url), init)
  }
  const photos = connect('sandbox', { fetch, nodes: [other] }).collection('photos')
  const photo = await photos.upload('cat', new Blob(['one']))
  const hook = render(t, () => useFileUrl(photos, photo))
  await until(() => hook.view?.url?.startsWith(url))
  isDown = true
  await photos.get(photo)
  await until(() => hook.view.url.startsWith(other))
})

test('with offline support, the hooks share the queue and report its state', async (t) => {
  const { app, pause } = await signUp('traveler')
  const queue = offline(app, { store: window.sessionStorage })
  t.after(() => queue.close())
  const query = app.collection('todos').find`order by text`
  const live = render(t, () => useLiveQuery(query))
  const paged = render(t, () => usePagedQuery(query))
  const status = render(t, () => ({ ...usePendingWrites(queue), connection: useConnection(queue) }))
  const bothShow = (texts) => Promise.all([live.shows(texts), paged.shows(texts)])
  await bothShow('')
  const resume = pause()
  await paged.view.update(await live.view.create({ text: 'draft' }), { text: 'a' })
  await paged.view.create({ text: 'bad' })
  await bothShow('a bad')
  await until(() => status.view.pending.length === 3 && status.view.connection === 'online')
  for (const rendered of [live, paged]) listsOf(rendered)
  resume()
  await bothShow('a')
  await until(() => status.view.rejected.length && paged.view.data[0].metadata.etag)
  for (const rendered of [live, paged])
    assert.deepEqual(
      listsOf(rendered).filter((texts) => texts !== 'a bad'),
      ['a'],
    )
  assert.equal(live.view.stale, false)
})

test('offline, the hooks report partial results until the server responds', async (t) => {
  let isDown = false
  const app = connect('sandbox', {
    fetch: (...request) => (isDown ? Promise.reject(new Error('no network')) : fetch(...request)),
  })
  const drafts = app.collection('drafts')
  await drafts.create({ text: 'remote', n: 3 })
  isDown = true
  const queue = offline(app, { store: window.sessionStorage })
  t.after(() => queue.close())
  const hooks = [
    render(t, () => useLiveQuery(drafts.find`n > 0 order by n`)),
    render(t, () => usePagedQuery(drafts.find`select text where n > 0 order by n`)),
  ]
  const expect = async (texts, isOffline) => {
    await Promise.all(hooks.map((hook) => hook.shows(texts)))
    for (const { view } of hooks)
      assert.deepEqual([view.stale, view.partial], [isOffline, isOffline])
  }
  await expect('', true)
  for (const n of [1, 0, 2]) await queue.create(drafts, { text: 't' + n, n })
  await expect('t1 t2', true)
  isDown = false
  await expect('t1 t2 remote', false)
  assert.equal(hooks[1].view.data[0].n, undefined)
})
