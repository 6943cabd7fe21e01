// Tests how tabs share live queries, in a simulated browser. resttest/browser uses Chromium.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FakeBrowser } from './fakebrowser.js'

/** Opens a tab for each element of `settings`. Each tab subscribes to notes, and the first is the owner. */
async function openTabs(...settings) {
  const browser = new FakeBrowser()
  browser.create('notes', 'a')
  const tabs = []
  for (const setting of settings) {
    const tab = browser.open(setting)
    tab.notes = tab.live('notes')
    tabs.push(tab)
    await browser.advance()
  }
  return [browser, ...tabs]
}

const owners = (browser) => [...browser.streams].map(({ tab }) => tab)

function assertOwners(browser, ...tabs) {
  const actual = owners(browser)
  assert.ok(
    actual.length === tabs.length && tabs.every((tab) => actual.includes(tab)),
    'wrong streams',
  )
}

function assertCalls(seen, ...calls) {
  assert.deepEqual([seen.calls, seen.errors], [calls, []])
}

test('twenty tabs share one stream, and see each change once across handovers', async () => {
  const [browser, ...tabs] = await openTabs(...Array(20).fill({}))
  const expected = ['a']
  for (const uuid of 'bcdefghijklmnopqrst') {
    assertOwners(browser, tabs[0])
    tabs.shift().crash()
    browser.create('notes', uuid)
    await browser.advance()
    expected.push(expected.at(-1) + uuid)
    for (const tab of tabs) assertCalls(tab.notes, ...expected)
  }
})

test('a handover without changes calls no listener, and entities keep their identity', async () => {
  const [browser, first, second] = await openTabs({}, {})
  const window = second.live('notes', 5)
  await browser.advance()
  const [entity] = second.notes.all
  first.notes.stop()
  await browser.advance()
  assertOwners(browser, second)
  browser.create('notes', 'b')
  await browser.advance()
  assertCalls(second.notes, 'a', 'ab')
  assertCalls(window, 'a', 'ab')
  assert.ok(second.notes.all.includes(entity))
  second.notes.stop()
  window.stop()
  await browser.advance()
  assert.deepEqual([browser.streams.size, browser.channels.size, browser.tasks.size], [0, 0, 0])
})

test('the first results of a new tab include the writes that preceded them', async () => {
  const [browser, first] = await openTabs({})
  browser.isLagging = true
  browser.create('notes', 'b')
  const notes = browser.open().live('notes')
  await browser.advance()
  assertCalls(notes, 'ab')
  assertCalls(first.notes, 'a', 'ab')
})

test('queries beyond two streams are polled, so that connections remain free', async () => {
  const [browser, ...tabs] = await openTabs(...Array(20).fill({}))
  const all = tabs.flatMap((tab, i) =>
    Array.from({ length: 10 }, (_, j) => tab.live(`c${10 * i + j}`)),
  )
  await browser.advance()
  assert.equal(browser.streams.size, 2)
  all.forEach((_, i) => browser.create(`c${i}`, `e${i}`))
  await browser.advance(2000)
  all.forEach((seen, i) => assertCalls(seen, '', `e${i}`))
})

test('a rejected query fails only in its tab, with the class of its error', async () => {
  const [browser, first, second] = await openTabs({}, {})
  const denied = second.live('secrets')
  await browser.advance()
  const { requests } = browser
  browser.create('notes', 'b')
  await browser.advance(10_000)
  assert.equal(browser.requests, requests)
  assert.equal(denied.errors.length, 1)
  assert.ok(denied.errors[0] instanceof second.trellis.NotAllowedError)
  assert.deepEqual([denied.errors[0].code, denied.errors[0].status], ['unauthorized', 401])
  for (const tab of [first, second]) assertCalls(tab.notes, 'a', 'ab')
  const again = second.live('secrets')
  await browser.advance()
  assert.equal(again.errors.length, 1)
})

test('every tab learns of an outage and of the recovery', async () => {
  const [browser, ...tabs] = await openTabs({}, {})
  browser.isDown = true
  browser.disconnect()
  await browser.advance(60_000)
  browser.isDown = false
  await browser.advance(5000)
  for (const { notes, trellis } of tabs) {
    assert.deepEqual(notes.calls, ['a', 'a'])
    assert.equal(notes.errors.length, 1)
    assert.ok(notes.errors[0] instanceof trellis.UnavailableError)
  }
})

test('results never reach another user', async () => {
  const [browser, ana, ana2, bo, guest] = await openTabs(
    { user: 'ana' },
    { user: 'ana' },
    { user: 'bo' },
    {},
  )
  assertOwners(browser, ana, bo, guest)
  browser.create('notes', 'A', 'ana')
  browser.create('notes', 'B', 'bo')
  await browser.advance()
  browser.create('notes', 'C', 'ana') // still in flight when the owner changes its user
  ana.signIn('bo')
  await browser.advance()
  assertOwners(browser, ana2, bo, guest)
  bo.app.session.save(undefined)
  await browser.advance()
  assertOwners(browser, ana2, ana, guest)
  assertCalls(ana.notes, 'a', 'Aa', 'Ba')
  assertCalls(ana2.notes, 'a', 'Aa', 'ACa')
  assertCalls(bo.notes, 'a', 'Ba', 'a')
  assertCalls(guest.notes, 'a')
})

test("the owner's token is renewed or revoked without disturbing other tabs", async () => {
  const [browser, first, second] = await openTabs({ user: 'ana' }, { user: 'ana' })
  browser.users.set(first.app.token, undefined)
  first.signIn('ana')
  await browser.advance()
  assertOwners(browser, first)
  browser.users.set(first.app.token, undefined)
  browser.disconnect()
  browser.create('notes', 'A', 'ana')
  await browser.advance(2000)
  assert.equal(first.app.user, undefined)
  assertCalls(first.notes, 'a', 'a')
  assertCalls(second.notes, 'a', 'Aa')
})

test("a token function that switches users does not leak the new user's results", async () => {
  // The function can switch at any call, including the last one before a request.
  for (const remainingCalls of [0, 1]) {
    const browser = new FakeBrowser()
    browser.users.set('token-ana', 'ana').set('token-bo', 'bo')
    browser.create('notes', 'A', 'ana')
    browser.create('notes', 'B', 'bo')
    let calls = Infinity
    const token = () => (calls-- > 0 ? 'token-ana' : 'token-bo')
    const first = browser.open({ options: { token } }).live('notes')
    await browser.advance()
    const second = browser.open({ options: { token: 'token-ana' } }).live('notes')
    await browser.advance()
    assert.equal(browser.streams.size, 1)
    assert.doesNotMatch([...browser.locks.keys()].join(), /token/)
    calls = remainingCalls
    browser.disconnect()
    await browser.advance(2000)
    assertCalls(first, 'A', 'B')
    assertCalls(second, 'A')
  }
})

test('a tab reports the recovery after its token function has failed', async () => {
  let isFailing = false
  const token = async () => (isFailing ? Promise.reject(new Error('offline')) : undefined)
  const [browser, , second] = await openTabs({}, { options: { token } })
  isFailing = true
  second.emit('pageshow') // The tab reads its token again, but its queries do not change.
  await browser.advance(3000)
  isFailing = false
  await browser.advance(3000)
  assert.deepEqual([second.notes.calls, second.notes.errors.length], [['a', 'a'], 1])
})

test("a new owner that finds another user in its store stops serving the old user's tabs", async () => {
  let stored = null
  const store = { getItem: () => stored, setItem: (_, text) => (stored = text) }
  const [browser, first, second, third, bo] = await openTabs(
    { user: 'ana' },
    { user: 'ana', options: { store } },
    { user: 'ana' },
    { user: 'bo' },
  )
  browser.create('notes', 'B', 'bo')
  // The lock arrives before the storage event.
  stored = JSON.stringify(bo.app.session.current)
  first.crash()
  await browser.advance()
  assertOwners(browser, third, bo)
  assertCalls(second.notes, 'a', 'Ba')
  assertCalls(third.notes, 'a')
})

for (const [suspend, resume] of [
  ['pagehide', 'pageshow'],
  ['freeze', 'resume'],
]) {
  test(`the owner hands over on ${suspend}, and catches up on ${resume}`, async () => {
    const [browser, first, second] = await openTabs({}, {})
    first.emit(suspend)
    await browser.advance()
    first.isPaused = true
    browser.create('notes', 'b')
    await browser.advance()
    assertOwners(browser, second)
    assert.ok([...browser.channels].every(({ tab }) => tab === second))
    first.isPaused = false
    first.emit(resume)
    await browser.advance()
    assertOwners(browser, second)
    for (const tab of [first, second]) assertCalls(tab.notes, 'a', 'ab')
  })
}

test('an unresponsive owner is replaced, and its outdated results are ignored', async () => {
  const [browser, first, ...others] = await openTabs({}, {}, {})
  first.isPaused = true
  browser.create('notes', 'b')
  browser.create('notes', 'c')
  await browser.advance(8000)
  for (const tab of others) assertCalls(tab.notes, 'a', 'abc')
  first.isPaused = false
  await browser.advance(10_000)
  assert.equal(browser.streams.size, 1)
  for (const tab of others) assertCalls(tab.notes, 'a', 'abc')
  assert.equal(first.notes.calls.at(-1), 'abc')
})

test('tabs whose timers run once a minute keep their roles', async () => {
  const [browser, first, second, third] = await openTabs({}, {}, {})
  first.minDelay = second.minDelay = 60_000
  const { requests } = browser
  for (let i = 0; i < 40; i++) {
    browser.create('others', 'keep-alive')
    await browser.advance(15_000)
  }
  browser.create('notes', 'b')
  await browser.advance()
  assert.equal(browser.requests, requests)
  for (const tab of [first, second, third]) assertCalls(tab.notes, 'a', 'ab')
})

test('the owner drops the queries of a silent tab, which catches up if it returns', async () => {
  const [browser, first, second] = await openTabs({}, {})
  const tasks = second.live('tasks')
  await browser.advance()
  second.isPaused = true
  await browser.advance(200_000)
  first.live('others') // Unused queries are dropped when the stream is reopened.
  await browser.advance()
  assert.deepEqual(
    [...browser.streams].map(({ on }) => on),
    [['notes', 'others']],
  )
  browser.create('tasks', 't')
  second.isPaused = false
  await browser.advance(2000)
  assertOwners(browser, first)
  assertCalls(tasks, '', 't')
})

let tokens = 0
for (const [name, settings] of Object.entries({
  'Web Locks are missing': { globals: { navigator: {} } },
  'Web Locks are denied': {
    globals: {
      navigator: {
        locks: { request: () => Promise.reject(new DOMException('', 'SecurityError')) },
      },
    },
  },
  'BroadcastChannel is missing': { globals: { BroadcastChannel: undefined } },
  'there is no document': { globals: { document: undefined } },
  'Node.js emulates a document': { globals: { process } },
  'the token differs on every call': { options: { token: () => 'new-' + tokens++ } },
  'the protocol differs': {
    rewrite: (code) => code.replace(/var protocol = \d+/, 'var protocol = 0'),
  },
})) {
  test(`a tab opens its own stream if ${name}`, async () => {
    const [browser, first] = await openTabs({})
    for (let i = 0; i < 20; i++) browser.users.set('new-' + i, 'ana')
    const second = browser.open(settings)
    const notes = second.live('notes')
    await browser.advance()
    assertOwners(browser, first, second)
    assertCalls(notes, 'a')
  })
}

test('a client with a custom fetch opens its own stream', async () => {
  const [browser, first] = await openTabs({})
  const second = browser.open({
    options: { fetch: (url, init) => browser.fetch(second, url, init) },
  })
  second.live('notes')
  await browser.advance()
  assertOwners(browser, first, second)
})

test('tabs share the numeric results and the rejections of functions', async () => {
  const [browser, , tab] = await openTabs({}, {})
  const seen = []
  tab.app.live('fail', {}, assert.fail, (error) => seen.push(error.reason))
  tab.app.live('count', {}, (count) => seen.push(count))
  await browser.advance()
  browser.create('notes', 'b')
  await browser.advance()
  assert.deepEqual(seen, ['closed', 1, 2])
})
