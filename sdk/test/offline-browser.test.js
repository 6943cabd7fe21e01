// Tests the offline queue in three tabs of Chromium, against three nodes and with injected faults.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import http from 'node:http'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'
import { chromium } from 'playwright-core'
import { chromiumPath } from './chromium.js'
import { startCluster } from './cluster.js'
import { startNetwork } from './network.js'
import { setUpOrganizationAt } from './organization.js'

// Each note takes five writes (see browser/notes.js), so the full form makes 1,000 writes.
const [rounds, notesPerRound] = process.env.SHORT ? [5, 3] : [10, 20]
const writesPerNote = 5
const password = 'pw4notes-2468'
const timeout = 120_000

// The mutation records the state of a note, which shows the writes that were applied before it.
const code = `
  import { mutation } from 'trellis'
  export const record = mutation({ allow: 'users' }, async (ctx, { uuid, label }) => {
    const note = await ctx.collection('notes').get(uuid)
    await ctx.collection('records').create({ label, value: note.value, owner: ctx.user.uuid })
  })`

/** Repeats `check` until it does not throw, and returns its result. */
async function eventually(check) {
  for (const deadline = Date.now() + timeout; ; await setTimeout(100)) {
    try {
      return await check()
    } catch (error) {
      if (Date.now() > deadline) throw error
    }
  }
}

/** Serves browser/notes.js, and returns its page's URL. The Referer header identifies a tab. */
async function servePage(t) {
  const entryPoints = [fileURLToPath(new URL('browser/notes.js', import.meta.url))]
  const { outputFiles } = await build({ entryPoints, bundle: true, write: false })
  const headers = { 'Content-Type': 'text/html; charset=utf-8', 'Referrer-Policy': 'unsafe-url' }
  const site = http.createServer((_, response) =>
    response.writeHead(200, headers).end(`<!doctype html><script>${outputFiles[0].text}</script>`),
  )
  await once(site.listen(0, '127.0.0.1'), 'listening')
  t.after(() => site.close().closeAllConnections())
  return `http://127.0.0.1:${site.address().port}/`
}

/** Returns the label of the write that a request contains, if any. */
const labelOf = ({ body }) => /"label":"(.*?)"/.exec(body)?.[1]
const summarize = (entities) => entities.map(({ label, value }) => `${label}=${value}`).sort()

test('three tabs apply each write once and in order, and keep users apart', async (t) => {
  const cluster = await startCluster()
  const { org, management, connect } = await setUpOrganizationAt(cluster.urls)
  await management.createApplication(org, { name: 'notes', access: 'owner' })
  await management.functions(org, 'notes').deploy({ code })
  const [alice, bruno] = [connect('notes'), connect('notes')]
  await alice.signUp({ username: 'alice', password })
  await bruno.signUp({ username: 'bruno', password })

  const network = await startNetwork(t, cluster.urls)
  const site = await servePage(t)
  const browser = await chromium.launch({
    executablePath: chromiumPath(),
    args: ['--no-proxy-server', '--disable-gpu'],
  })
  t.after(() => browser.close())
  const context = await browser.newContext()
  context.setDefaultTimeout(timeout)
  const problems = []
  context.on('weberror', (event) => problems.push(event.error()))
  const openTab = async (tab) => {
    const page = await context.newPage()
    await page.goto(`${site}?${new URLSearchParams({ tab, org, nodes: network.urls })}`)
    return page
  }
  const tabs = await Promise.all([0, 1, 2].map(openTab))
  const inTabs = (script) => Promise.all(tabs.map((tab) => tab.evaluate(script)))

  async function signIn(username) {
    await tabs[0].evaluate((args) => app.signIn(...args), [username, password])
    for (const tab of tabs) await tab.waitForFunction((u) => app.user?.username === u, username)
  }

  /** The names of the written notes. Notes of one round and different tabs are concurrent. */
  const written = []
  const notesOf = (user) => written.filter((name) => name.startsWith(user))
  function write(user, round, count) {
    return Promise.all(
      tabs.map(async (page, tab) => {
        for (let note = tab; note < count; note += tabs.length) {
          const name = `${user}/${round}/${tab}/${note}`
          written.push(name)
          await page.evaluate((name) => writeNote(name), name)
        }
      }),
    )
  }

  /** Waits for an empty queue, then checks the server's state and that every tab shows it. */
  async function converge(client) {
    await eventually(async () => assert.deepEqual(await inTabs(() => pending()), [0, 0, 0]))
    assert.deepEqual(problems, [])
    const expected = (suffix) =>
      notesOf(client.user.username)
        .map((name) => name + suffix)
        .sort()
    const notes = await client.collection('notes').find`order by label`.all()
    assert.deepEqual(summarize(await client.collection('records').all()), expected('/3=11'))
    assert.deepEqual(summarize(notes), expected('/4=111'))
    const versions = notes.map(({ uuid, label, value, metadata }) => [
      uuid,
      label,
      value,
      metadata.etag,
    ])
    await eventually(async () => {
      for (const view of await inTabs(() => view))
        assert.deepEqual(JSON.parse(view), { stale: false, versions })
    })
  }

  const findLeader = (node, failures) =>
    eventually(async () => {
      const leader = await cluster.leader(node, failures)
      assert.notEqual(leader, -1)
      return leader
    })

  // Each fault occurs after the server has applied a write, and before the sending tab knows that.
  const faults = {
    async lostResponse() {},
    reload: (sender) => tabs[sender].reload(),
    async closedTab(sender) {
      await tabs[sender].close()
      tabs[sender] = await openTab(sender)
    },
    async outage() {
      const { blocked } = network
      network.disconnect()
      await Promise.all(tabs.map((tab) => tab.reload()))
      // The stored results and the queue must supply every note.
      await eventually(async () => {
        for (const view of await inTabs(() => JSON.parse(view)))
          assert.deepEqual([view.stale, view.versions.length], [true, written.length])
        assert.ok(network.blocked > blocked)
      })
      network.isDown = false
    },
    async killedLeader() {
      const leader = await findLeader(0, 1)
      await cluster.kill(leader)
      await eventually(async () => assert.notEqual(await findLeader((leader + 1) % 3, 0), leader))
    },
  }

  /** Withholds the response to the next write with the given step until `lose` is called. */
  function intercept(step) {
    let held
    network.losesResponse = (request) =>
      !held &&
      labelOf(request)?.endsWith('/' + step) &&
      new Promise((resolve) => (held = { request, lose: () => resolve(true) }))
    return () => eventually(() => held ?? assert.fail(`no write was applied: ${problems}`))
  }

  await signIn('alice')
  await converge(alice)
  const injected = {}
  for (let round = 0; round < rounds; round++) {
    const fault =
      round === Math.floor(rounds * 0.8) ? 'killedLeader' : Object.keys(faults)[round % 4]
    const intercepted = intercept((round + 2) % writesPerNote)
    if (fault === 'outage') network.disconnect()
    await write('alice', round, notesPerRound)
    network.isDown = false
    const { request, lose } = await intercepted()
    await faults[fault](Number(new URL(request.headers.referer).searchParams.get('tab')))
    lose()
    await converge(alice)
    const later = network.requests.slice(network.requests.indexOf(request) + 1)
    assert.ok(later.map(labelOf).includes(labelOf(request)), `${fault} caused no retry`)
    injected[fault] = (injected[fault] ?? 0) + 1
  }
  assert.deepEqual(Object.keys(injected), Object.keys(faults))

  // Only a retry may repeat a write, and only before the next write is sent.
  const attempts = network.requests.map(labelOf).filter(Boolean)
  const sent = attempts.filter((label, i) => label !== attempts[i - 1])
  assert.equal(sent.length, rounds * notesPerRound * writesPerNote)
  const queued = written.flatMap((name) =>
    Array.from({ length: writesPerNote }, (_, step) => `${name}/${step}`),
  )
  for (const tab of tabs.keys()) {
    const isFromTab = (label) => label.split('/')[2] === String(tab)
    assert.deepEqual(sent.filter(isFromTab), queued.filter(isFromTab))
  }
  t.diagnostic(`${sent.length} writes, ${attempts.length} attempts, ${JSON.stringify(injected)}`)

  // Alice signs out while one write is in doubt and others are unsent.
  const intercepted = intercept(2)
  await write('alice', rounds, tabs.length)
  const { request, lose } = await intercepted()
  await tabs[1].evaluate(() => app.signOut())
  await signIn('bruno')
  network.requests.length = 0
  await eventually(async () => assert.doesNotMatch(String(await inTabs(() => view)), /alice/))
  lose()
  await write('bruno', 0, tabs.length)
  await converge(bruno)
  await tabs[2].reload()
  await converge(bruno) // The page throws if a callback receives another user's data.
  const traffic = JSON.stringify(network.requests)
  for (const text of ['alice', alice.user.uuid, request.headers.authorization])
    assert.ok(!traffic.includes(text), `a request of Bruno contains ${text}`)

  // Her writes have waited for her.
  await signIn('alice')
  await converge(alice)
})
