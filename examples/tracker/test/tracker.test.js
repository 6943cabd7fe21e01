// Deploys the tracker to three nodes, and uses it in Chromium as two users while a node is killed.
// Set SCREENSHOTS to a directory to save a screenshot of each page.
import { App, Management, NotAllowedError } from '@trellisdb/client'
import assert from 'node:assert/strict'
import { execFile, execSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { chromium } from 'playwright-core'
import { password, startCluster, timeout, waitFor } from './cluster.js'

const host = 'tracker.test'
// The built site must not depend on the name in trellis.yaml, or on the default port.
const appName = 'renamed'
const desktop = { width: 1240, height: 640 }
const title = 'Checkout fails when a coupon expires'
const backlog = [
  ['Add a sitemap for product pages', 'closed', 'low'],
  ['Receipts show the wrong time zone', 'closed', 'medium'],
  ['Translate the returns form into Spanish', 'open', 'low'],
  ['Export orders as CSV', 'open', 'medium'],
  ['Renew the payment gateway certificate', 'started', 'high', '2020-01-15'],
  ['Keep the cart after signing in', 'review', 'high'],
  ['Show delivery estimates on the product page', 'started', 'medium'],
  ['Make the size picker work with a keyboard', 'review', 'medium'],
  ['Load gallery images lazily', 'started', 'low'],
  ['Notify customers when an item is back in stock', 'open', 'medium', '2099-03-12'],
  ['Address form rejects Canadian postal codes', 'open', 'high'],
]

const press = (page, name) => page.getByRole('button', { name, exact: true }).click()
const follow = (page, name) => page.getByRole('link', { name, exact: true }).click()
const see = (scope, text) => scope.getByText(text).first().waitFor()
const region = (page, name) => page.getByRole('region', { name })
const linkIn = (email) => email.text.match(/https?:\S+/)[0]

async function submit(page, button, fields) {
  for (const [label, value] of Object.entries(fields)) await page.getByLabel(label).fill(value)
  await press(page, button)
}

async function screenshot(page, name) {
  if (!process.env.SCREENSHOTS) return
  await page.mouse.move(0, 0)
  for (const size of [{ width: 390, height: 760 }, desktop]) {
    await page.setViewportSize(size)
    for (const colorScheme of ['dark', 'light']) {
      await page.emulateMedia({ colorScheme })
      const path = join(process.env.SCREENSHOTS, `${name}-${size.width}-${colorScheme}.png`)
      await page.screenshot({ path })
    }
  }
}

/** Builds and deploys the tracker. The front end prefers the node that leads its partition. */
async function deploy({ nodes }) {
  const urls = nodes.map(({ url }) => url)
  const management = new Management(urls[0], { nodes: urls.slice(1), retryTimeout: timeout })
  await management.createOrganization({
    organization: 'acme',
    username: 'dana',
    name: 'Dana Roe',
    email: 'dana@example.org',
    password,
  })

  const env = {
    ...process.env,
    TRELLIS_URL: urls[0],
    TRELLIS_SUPERUSER_PASSWORD: password,
    APP_URL: `https://${host}`,
  }
  const run = async (file, ...args) => (await promisify(execFile)(file, args, { env })).stdout
  const trellis = (...args) => run(env.TRELLIS, ...args, '--app', appName)

  const leader = await waitFor('partitions that survive a failure', async () => {
    const { partitions } = JSON.parse(await run(env.TRELLIS, 'cluster', 'status', '--json'))
    if (partitions.some(({ survives }) => survives < 1)) return
    return nodes.find(({ name }) => partitions[1].leader?.startsWith(name))
  })
  const survivors = urls.filter((url) => url !== leader.url)
  const configured = await fetch(`${leader.url}/management/orgs/acme/config`, {
    method: 'PUT',
    headers: { Authorization: `Basic ${btoa(`superuser:${password}`)}` },
    body: JSON.stringify({ 'usergrid.api.url.base': leader.url }),
  })
  assert.equal(configured.status, 200)
  env.VITE_TRELLIS_NODES = survivors.join()
  const deployment = await promisify(execFile)(env.TRELLIS, ['deploy', '--app', appName], { env })
  assert.doesNotMatch(deployment.stderr, /^warning:/m)
  await trellis('hosts', 'approve', host)
  await run('node_modules/.bin/tsc', '-p', 'functions')
  env.TRELLIS_URL = survivors[0]
  return { leader, survivors, management, trellis }
}

test('two users work together while a node is killed', async (t) => {
  const cluster = await startCluster(t)
  const { leader, survivors, management, trellis } = await deploy(cluster)
  const findBrowser =
    'command -v google-chrome || command -v chromium || command -v chromium-browser'
  const browser = await chromium.launch({
    executablePath: execSync(findBrowser).toString().trim(),
    args: [`--host-resolver-rules=MAP ${host} 127.0.0.1`, '--no-proxy-server', '--disable-gpu'],
  })
  t.after(() => browser.close())

  // The test has no certificate, so it opens the site's links over HTTP.
  const site = survivors[0].replace('127.0.0.1', host)
  const open = (page, url) => page.goto(url.replace(`https://${host}`, site))
  const exceptions = []
  async function newPage() {
    const page = await browser.newPage({ viewport: desktop, locale: 'en-US' })
    page.setDefaultTimeout(timeout)
    page.on('pageerror', (error) => exceptions.push(error))
    page.on('dialog', (dialog) => dialog.accept())
    return page
  }
  const maya = await newPage()
  const leo = await newPage()
  // Leo also uses the API directly, to show that the server enforces the roles.
  const api = new App(`${survivors[1]}/acme/${appName}`, { retryTimeout: timeout })
  const issues = api.collection('issues')

  /** Runs a step. Each step depends on the previous ones, so a failure stops the test. */
  async function step(name, body) {
    t.diagnostic(name)
    try {
      await body()
    } catch (error) {
      for (const page of [maya, leo]) console.error(page.url(), await page.innerText('body'))
      throw error
    }
  }

  async function signUp(page, name, email) {
    const credentials = { Email: email, Password: password }
    await press(page, 'Create account')
    await submit(page, 'Create account', { Name: name, ...credentials })
    await see(page, 'Check your inbox')
    await submit(page, 'Sign in', credentials)
    await see(page, 'Verify your email address first')
    await screenshot(page, 'sign-in')
    await page.goto(linkIn(await cluster.waitForEmail(email, /confirmation/i)))
    await page.getByRole('button', { name: 'Confirm' }).click()
    await open(page, await page.getByText('Return to Tracker').getAttribute('href'))
    await submit(page, 'Sign in', credentials)
    await see(page, 'Your teams')
  }

  await step('sign up, and create a team and an issue', async () => {
    await open(maya, site)
    await signUp(maya, 'Maya Chen', 'maya@example.org')
    await submit(maya, 'Create team', { 'Team name': 'Storefront' })
    await follow(maya, 'New issue')
    await submit(maya, 'Save issue', { Title: title, Description: 'The payment page is blank.' })
    await see(maya, '#1 opened by Maya Chen')
  })

  await step('invite a viewer, who can read only after accepting', async () => {
    await follow(maya, 'Members')
    await maya.getByLabel('Role', { exact: true }).selectOption('viewer')
    await submit(maya, 'Invite', { Email: 'leo@example.org' })
    await open(leo, linkIn(await cluster.waitForEmail('leo@example.org', /invit/i)))
    await see(leo, 'Maya Chen invited you to Storefront')
    await screenshot(maya, 'members')
    await signUp(leo, 'Leo Okafor', 'leo@example.org')
    await api.signIn('leo@example.org', password)
    assert.deepEqual(await issues.all(), [])
    await screenshot(leo, 'teams')
    await see(maya, 'leo@example.org')
    await press(leo, 'Accept')
    await see(maya, 'Leo Okafor')
    await maya.getByText('leo@example.org').waitFor({ state: 'detached' })
    await see(region(leo, 'To do'), title)
    assert.equal(await leo.getByText('New issue').count(), 0)
    await assert.rejects(issues.update(await issues.first(), { status: 'closed' }), NotAllowedError)
  })

  const { team, author } = await issues.first()
  async function setRole(role) {
    await maya.goto(`${site}/teams/${team}/members`)
    await maya.getByLabel('Role of Leo Okafor').selectOption(role)
    await waitFor(
      `the role ${role}`,
      async () => (await api.teams.get(team)).metadata.role === role,
    )
  }

  await step('promote, assign, comment and attach', async () => {
    await setRole('member')
    await follow(maya, 'Board')
    for (const page of [maya, leo]) await follow(page, title)
    await press(leo, 'Edit')
    await leo.getByLabel('Assignee').selectOption({ label: 'Leo Okafor' })
    await screenshot(leo, 'edit')
    await press(leo, 'Save issue')
    await see(maya, 'Leo Okafor')
    await submit(leo, 'Comment', { Comment: 'I can reproduce this in Safari.' })
    await see(maya, 'I can reproduce this in Safari.')
    const file = { name: 'checkout.png', mimeType: 'image/png', buffer: await leo.screenshot() }
    await leo.getByLabel('Attach files').setInputFiles(file)
    await maya.waitForFunction(() => document.querySelector('.files img')?.naturalWidth === 320)
    const [download] = await Promise.all([maya.waitForEvent('download'), follow(maya, file.name)])
    assert.ok(readFileSync(await download.path()).equals(file.buffer))
    await screenshot(maya, 'issue')

    const parent = { team, issue: (await issues.first()).uuid }
    const log = new File(['Blank page'], 'log.txt', { type: 'text/plain' })
    await api.collection('attachments').createWithFile(parent, log)
    await see(maya, log.name)
    const invalid = { ...parent, extra: 1 }
    await assert.rejects(api.collection('attachments').createWithFile(invalid, log), /extra/)
    await assert.rejects(api.collection('comments').create({ ...invalid, text: 'a' }), /extra/)
  })

  await step('page and search', async () => {
    for (const [index, [title, status, priority, due]] of backlog.entries()) {
      const assignee = index % 2 ? api.user.uuid : author
      await issues.create({ team, title, status, priority, due, assignee })
    }
    for (const due of ['0000-00-00', '2030-02-30']) {
      await assert.rejects(issues.create({ team, title, due }), /due/)
    }
    await follow(maya, 'Issues')
    await see(maya, 'Page 1 of 2')
    await screenshot(maya, 'list')
    await press(maya, 'Next')
    await see(maya, title)
    await maya.getByLabel('Search').pressSequentially('canadian pos')
    await see(maya, '· 1 in total')
    await see(maya, 'Address form rejects')
    await maya.getByLabel('Search').fill('#1')
    await see(maya, title)
    await see(maya, '· 1 in total')
  })

  await step('move a card optimistically, and roll back a rejected move', async () => {
    await follow(leo, 'Board')
    let release
    const released = new Promise((resolve) => (release = resolve))
    await leo.route('**/issues/*', (route) => released.then(() => route.continue()))
    await leo.getByLabel('Status of #1', { exact: true }).selectOption('review')
    await see(region(leo, 'In review'), title)
    await setRole('viewer')
    release()
    await leo.getByRole('alert').waitFor()
    await see(region(leo, 'To do'), title)
    await leo.unrouteAll({ behavior: 'wait' })
    await setRole('member')
    await see(leo, 'New issue')
    await follow(maya, 'Board')
    await leo.getByText(title).dragTo(region(leo, 'In progress'))
    await see(region(maya, 'In progress'), title)
  })

  await step('kill the node that both browsers use, and close the issue', async () => {
    await follow(maya, 'Dashboard')
    await see(region(maya, 'Closed'), /^2$/)
    await leader.kill()
    await leo.getByLabel('Status of #1', { exact: true }).selectOption('closed')
    await see(region(maya, 'Closed'), /^3$/)
    await screenshot(maya, 'dashboard')
    for (const address of ['maya@example.org', 'leo@example.org']) {
      assert.ok((await cluster.waitForEmail(address, /#1 was closed/)).text.includes(title))
    }
  })

  await step('run the nightly job', async () => {
    assert.match(await trellis('calls'), /flagOverdue +waiting/)
    await management.app('acme', appName).call('flagOverdue')
    await see(region(leo, 'In progress'), 'Overdue')
    await screenshot(leo, 'board')
    await leo.getByLabel('Status of #6').selectOption('closed')
    await leo.getByText('Overdue').waitFor({ state: 'detached' })
  })

  await step('find all earlier data, and continue the numbering', async () => {
    await follow(maya, 'New issue')
    await submit(maya, 'Save issue', { Title: 'Replace the failed server' })
    await see(region(leo, 'To do'), '#13')
    await follow(leo, title)
    await see(leo, 'I can reproduce this in Safari.')
    await leo.waitForFunction(() => document.querySelector('.files img')?.naturalWidth === 320)
    assert.equal(await issues.count(), 13)
    for (const page of [maya, leo])
      assert.deepEqual(await page.getByRole('alert').allInnerTexts(), [])
  })

  await step('limit the emails that one user can cause', async () => {
    const issue = await issues.find`number = 1`.first()
    for (let round = 0; round < 21; round++) {
      for (const status of ['open', 'closed']) await issues.update(issue, { status })
    }
    await waitFor('the email queue', async () => !/email/.test(await trellis('calls')))
    // Maya gets half of the 20 emails per hour, and the test can span two clock hours.
    assert.ok((await cluster.emails('maya@example.org', /#1 was closed/)).length <= 20)
    await assert.rejects(api.users.update(api.user, { emailUsage: null }), NotAllowedError)
  })

  await step('remove a member, who then gets no data or emails', async () => {
    await follow(maya, 'Members')
    await press(maya, 'Remove')
    await see(leo, 'You are not a member of this team')
    await follow(maya, 'Board')
    await maya.getByLabel('Status of #12').selectOption('closed')
    await cluster.waitForEmail('maya@example.org', /#12 was closed/)
    await waitFor('the email queue', async () => !(await trellis('calls')).includes('_email'))
    assert.deepEqual(await cluster.emails('leo@example.org', /#12/), [])
  })
  assert.deepEqual(exceptions, [])
})
