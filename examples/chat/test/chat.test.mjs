// Deploys the chat to three nodes, and uses it in Chromium while its application moves to another
// partition. Set SCREENSHOTS to a directory to save screenshots.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { isDeepStrictEqual, promisify } from 'node:util'
import { App, Management, NotAllowedError, NotFoundError } from '../../../sdk/client.js'
import { chromium } from '../../../sdk/node_modules/playwright-core/index.mjs'
import { chromiumPath } from '../../../sdk/test/chromium.js'
import { startCluster } from '../../../sdk/test/cluster.js'

const password = 'correct-horse'
const timeout = 90_000
const desktop = { width: 1000, height: 560 }
const windowSize = 100

const cluster = await startCluster()
const env = { ...process.env, TRELLIS_URL: cluster.urls[0], TRELLIS_SUPERUSER_PASSWORD: password }
const run = (file, ...args) =>
  promisify(execFile)(file, args, { env, cwd: new URL('..', import.meta.url) })
const connect = () => new App(`${cluster.urls[1]}/acme/chat`, { retryTimeout: timeout })

/** Polls `read` until it returns the expected value. */
async function eventually(read, expected) {
  for (const deadline = Date.now() + timeout; Date.now() < deadline; await setTimeout(100))
    if (isDeepStrictEqual(await read(), expected)) return
  assert.deepEqual(await read(), expected)
}

await eventually(async () => (await cluster.leader(0, 1)) >= 0, true)
const management = new Management(cluster.urls[0], { retryTimeout: timeout })
const dana = { username: 'dana', name: 'Dana', email: 'dana@example.org', password }
await management.createOrganization({ organization: 'acme', ...dana })
assert.doesNotMatch((await run(env.TRELLIS, 'deploy')).stderr, /^warning:/m)

test('the rules reject hostile requests', async () => {
  async function signUp(username) {
    const app = connect()
    const { uuid } = await app.signUp({ username, email: `${username}@example.org`, password })
    const names = ['rooms', 'memberships', 'messages', 'blocks']
    return { app, uuid, ...Object.fromEntries(names.map((name) => [name, app.collection(name)])) }
  }
  const [owner, member, outsider] = await Promise.all(['owner', 'member', 'outsider'].map(signUp))
  const denied = (request) => assert.rejects(request, NotAllowedError)
  const { uuid: room } = await owner.rooms.create({ title: 'Private' })
  const ownership = await owner.memberships.create({ room, member: owner.uuid })
  const membership = await owner.memberships.create({ room, member: member.uuid })
  const secret = await owner.messages.create({ room, text: 'secret' })

  await denied(connect().collection('messages').all())
  await assert.rejects(connect().call('inbox'), { status: 401 })
  for (const name of ['rooms', 'memberships', 'messages'])
    assert.deepEqual(await outsider[name].all(), [])
  assert.deepEqual(await outsider.app.call('inbox'), [])
  await assert.rejects(outsider.app.call('findUser', 'o*'), { reason: 'unknown_user' })
  await denied(outsider.app.users.all())
  await denied(outsider.messages.create({ room, text: 'spam' }))
  await denied(outsider.memberships.create({ room, member: outsider.uuid }))
  await assert.rejects(outsider.rooms.delete(room), NotFoundError)
  const { uuid: decoy } = await outsider.rooms.create({ title: 'Decoy' })
  const own = await outsider.memberships.create({ room: decoy, member: outsider.uuid })
  await denied(outsider.memberships.update(own, { room }))
  await denied(outsider.messages.create({ room: [decoy, room], text: 'spam' }))
  await denied(outsider.memberships.create({ room: decoy, member: owner.uuid, lastRead: 99 }))

  const { author } = (await member.messages.expand('author').first()).metadata.expand
  assert.deepEqual([author.username, author.email], ['owner', undefined])
  await denied(member.messages.create({ room, text: 'forged', author: owner.uuid }))
  await denied(member.messages.create({ room, text: 'forged', number: 99 }))
  await assert.rejects(member.messages.create({ room, text: 'x'.repeat(2001) }), /maxLength/)
  await denied(member.messages.update(secret, { text: 'edited' }))
  await denied(member.messages.delete(secret))
  await denied(member.rooms.update(room, { owner: member.uuid }))
  await denied(member.rooms.delete(room))
  await denied(member.memberships.create({ room, member: outsider.uuid }))
  await denied(member.memberships.update(membership, { member: outsider.uuid }))
  await denied(member.memberships.update(ownership, { lastRead: 99 }))
  await denied(member.memberships.delete(ownership))
  await denied(member.blocks.create({ blocker: owner.uuid, blocked: outsider.uuid }))
  await member.memberships.update(membership, { lastRead: 1 })
  assert.equal((await member.memberships.update(membership, { lastRead: 0 })).lastRead, 1)

  const block = await member.blocks.create({ blocked: outsider.uuid })
  assert.deepEqual(await outsider.blocks.all(), [])
  await assert.rejects(outsider.blocks.delete(block), NotFoundError)
  await denied(outsider.memberships.create({ room: decoy, member: member.uuid }))
  for (const alias of [member.uuid.toUpperCase(), member.uuid.replaceAll('-', ''), 'member'])
    await assert.rejects(outsider.memberships.create({ room: decoy, member: alias }))

  await owner.memberships.delete(membership)
  assert.deepEqual(await member.messages.all(), [])
  await denied(member.messages.create({ room, text: 'still here' }))
})

const press = (scope, name) => scope.getByRole('button', { name, exact: true }).click()
const see = (page, text) => page.getByText(text).first().waitFor()
const unread = (page) => () => page.locator('#rooms a:has-text("Hiking") b').allTextContents()
const pending = (page) => () => page.locator('.pending p').allTextContents()

/** Returns the sent messages as "AUTHOR: TEXT". It runs in the page. */
const readMessages = () =>
  [...document.querySelectorAll('#messages li:not(.pending)')].map(
    (li) => `${li.querySelector('b').textContent}: ${li.querySelector('p').textContent}`,
  )
const shown = (page) => () => page.evaluate(readMessages)

async function enter(page, label, text) {
  const input = page.getByLabel(label, { exact: true })
  await input.fill(text)
  await input.press('Enter')
}

async function openRoom(page, title) {
  await page.getByRole('link', { name: title }).click()
  await page.getByRole('heading', { name: title }).waitFor()
}

async function manageMember(page, name, action) {
  await press(page, 'Members')
  await press(page.locator('#members li', { hasText: name }), action)
  await page.keyboard.press('Escape')
}

async function screenshot(page, name) {
  if (!process.env.SCREENSHOTS) return
  const layouts = { dark: { width: 390, height: 560 }, light: desktop }
  for (const [colorScheme, size] of Object.entries(layouts)) {
    await page.setViewportSize(size)
    await page.emulateMedia({ colorScheme })
    await page.screenshot({ path: join(process.env.SCREENSHOTS, `${name}-${colorScheme}.png`) })
  }
}

test('four users chat while the application moves', async (t) => {
  const args = ['--no-proxy-server', '--disable-gpu']
  const browser = await chromium.launch({ executablePath: chromiumPath(), args })
  t.after(() => browser.close())
  const exceptions = []
  async function signUp(username, index) {
    const page = await browser.newPage({ viewport: desktop, locale: 'en-US' })
    page.setDefaultTimeout(timeout)
    page.on('pageerror', (error) => exceptions.push(error))
    page.on('dialog', (dialog) => dialog.accept())
    await page.goto(cluster.urls[index % 3].replace('127.0.0.1', 'chat.acme.localhost'))
    await page.getByLabel('Username').fill(username)
    await page.getByLabel('Password').fill(password)
    if (index === 0) await screenshot(page, 'account')
    await press(page, 'Create account')
    await see(page, 'Sign out')
    return page
  }
  const pages = await Promise.all(['maya', 'leo', 'ivy', 'sam'].map(signUp))
  const [maya, leo, ivy, sam] = pages

  /** The messages that each user has written, in order. */
  const written = new Map(pages.map((page) => [page, []]))
  async function send(page, text) {
    written.get(page).push(text)
    await enter(page, 'Message', text)
  }
  async function deliver(page, text) {
    await send(page, text)
    await page.locator('li.own:not(.pending)').getByText(text, { exact: true }).waitFor()
  }

  t.diagnostic('create a room, and count unread messages')
  await enter(maya, 'New room', 'Hiking')
  await press(maya, 'Members')
  for (const name of ['leo', 'ivy', 'sam']) {
    await enter(maya, 'New member', name)
    await see(maya, name)
  }
  await screenshot(maya, 'members')
  await maya.keyboard.press('Escape')
  for (const page of [leo, sam]) await openRoom(page, 'Hiking')
  await enter(ivy, 'New room', 'Book club')
  await press(ivy, 'Members')
  await enter(ivy, 'New member', 'sam')
  await ivy.keyboard.press('Escape')
  await enter(ivy, 'Message', '<i>Dune</i> is next')
  await eventually(shown(ivy), ['ivy: <i>Dune</i> is next'])
  await deliver(maya, 'The forecast for Saturday is perfect. Ridge trail?')
  await deliver(sam, 'Count me in. I can drive.')
  await deliver(leo, 'Meet at the station at 8. I will bring coffee.')
  await eventually(unread(ivy), ['3'])
  await see(sam, 'bring coffee')

  t.diagnostic('write offline')
  await sam.context().setOffline(true)
  await see(sam, 'You are offline')
  const drafts = ['No signal in this tunnel', 'See you at 8!']
  for (const text of drafts) await send(sam, text)
  await eventually(pending(sam), drafts)
  assert.equal(await sam.locator('#messages p').last().textContent(), drafts[1])
  await screenshot(sam, 'chat')

  t.diagnostic('send messages before, during and after the move')
  for (const page of [maya, leo, sam]) {
    await page.evaluate(`window.renders = []
      new MutationObserver(() => renders.push((${readMessages})()))
        .observe(document.getElementById('messages'), { childList: true })`)
  }
  let hasMoved = false
  async function keepSending(page) {
    for (let i = 0, remaining = 3; remaining > 0; i++) {
      if (hasMoved) remaining--
      await send(page, `Question ${i}`)
      await deliver(page, `Answer ${i}`)
    }
  }
  async function move() {
    await see(maya, 'Answer 0')
    await run(env.TRELLIS, 'cluster', 'move', 'acme/chat', '--to', 'new')
  }
  await Promise.all([keepSending(maya), keepSending(leo), move().finally(() => (hasMoved = true))])
  const headers = { Authorization: 'Basic ' + btoa(`superuser:${password}`) }
  const response = await fetch(`${cluster.urls[2]}/system/cluster/moves`, { headers })
  const [{ state, from, to }] = (await response.json()).data
  assert.match(state, /^(moved|done)$/)
  assert.notEqual(from, to)
  assert.deepEqual(await pending(sam)(), drafts)
  await sam.context().setOffline(false)
  await eventually(pending(sam), [])

  const api = connect()
  await api.signIn('maya', password)
  const stored = await api.collection('messages').find`order by number`.expand('author').all()
  const lines = stored.map(({ text, metadata }) => `${metadata.expand.author.username}: ${text}`)
  t.diagnostic(`check ${lines.length} messages after the move from partition ${from} to ${to}`)
  assert.equal(stored.at(-1).number, stored.length)
  for (const [name, page] of Object.entries({ maya, leo, sam })) {
    const expected = written.get(page).map((text) => `${name}: ${text}`)
    assert.deepEqual(
      lines.filter((line) => line.startsWith(name)),
      expected,
    )
    await eventually(shown(page), lines.slice(-windowSize))
    // No page has ever displayed a gap, a duplicate, another order or an earlier state.
    let end = 0
    for (const render of await page.evaluate('renders')) {
      end = Math.max(end, lines.indexOf(render.at(-1)) + 1)
      assert.deepEqual(render, lines.slice(end - render.length, end))
    }
    assert.equal(end, lines.length)
    await eventually(unread(page), [])
  }
  await eventually(unread(ivy), [String(lines.length)])
  await openRoom(ivy, 'Hiking')
  await eventually(unread(ivy), [])

  t.diagnostic('block and unblock a member')
  await manageMember(ivy, 'leo', 'Block')
  await eventually(shown(ivy), lines.filter((line) => !line.startsWith('leo')).slice(-windowSize))
  await openRoom(ivy, 'Book club')
  for (const text of ['Hello?', 'Anyone?']) await deliver(leo, text)
  await deliver(maya, 'Good night')
  await see(sam, 'Good night')
  await ivy.reload()
  await eventually(unread(ivy), ['1'])
  await press(ivy, 'Unblock')
  await eventually(unread(ivy), ['3'])

  t.diagnostic('reject the queued message of a removed member, and delete the room')
  await sam.context().setOffline(true)
  await send(sam, 'Too late')
  await manageMember(maya, 'sam', 'Remove')
  await eventually(() => api.collection('memberships').count(), 3)
  await sam.context().setOffline(false)
  await see(sam, 'Not sent: Too late')
  await see(sam, 'Open a room')
  await press(maya, 'Members')
  await press(maya, 'Delete room')
  await see(leo, 'Open a room')
  await press(ivy, 'Sign out')
  await see(ivy, 'Create account')
  for (const page of pages) assert.equal(await page.textContent('#errors'), '')
  assert.deepEqual(exceptions, [])
})
