import assert from 'node:assert/strict'
import { once } from 'node:events'
import http from 'node:http'
import { test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import { chromium } from 'playwright-core'
import { NotAllowedError } from '../client.js'
import { chromiumPath } from './chromium.js'
import { setUpOrganization } from './server.js'

const { url, org, management, connect } = await setUpOrganization()

/** Repeats `read` until it returns a truthy value. */
async function eventually(read) {
  for (; ; await setTimeout(20)) {
    const value = await read()
    if (value) return value
  }
}

test('registerDevice and notify', { timeout: 120_000 }, async () => {
  const admin = await management.createApplication(org, { name: 'shop', access: 'owner' })
  const app = connect('shop')
  await admin.collection('notifiers').create({ name: 'fake', provider: 'noop' })
  const [phone, tablet] = [crypto.randomUUID(), crypto.randomUUID()]
  await app.registerDevice(tablet, 'fake', 'guest-token')
  await app.signUp({ username: 'ana', password: 'sunny-day-1' })
  await app.registerDevice(phone, 'fake', 'ana-token')

  const sent = async (to) => {
    const { uuid } = await admin.notify(to, { title: 'Hello' })
    const read = () => admin.collection('notifications').get(uuid)
    await eventually(async () => (await read()).state === 'FINISHED')
    return (await read()).statistics.sent
  }
  assert.equal(await sent({ user: 'ana' }), 1)
  assert.equal(await sent({ device: tablet }), 1)
  assert.equal(await sent('everyone'), 2)
  await assert.rejects(app.notify('everyone', { title: 'Spam' }), NotAllowedError)
  for (const to of [
    undefined,
    'ana',
    {},
    { user: '*' },
    { user: undefined },
    { user: 'a', group: 'b' },
  ])
    await assert.rejects(admin.notify(to, { title: 'Hello' }), TypeError)
  await app.signOut()
  assert.equal(await sent({ user: 'ana' }), 0)
})

test('the service worker shows messages in Chromium', { timeout: 120_000 }, async (t) => {
  const worker = await (await fetch(url + '/push-worker.js')).text()
  const site = http.createServer((request, response) => {
    const isWorker = request.url === '/push-worker.js'
    response.setHeader('Content-Type', isWorker ? 'text/javascript' : 'text/html')
    response.end(isWorker ? worker : '<title>Shop</title>')
  })
  await once(site.listen(0, '127.0.0.1'), 'listening')
  t.after(() => site.close())
  const origin = `http://127.0.0.1:${site.address().port}`
  // A private window has no notifications.
  const context = await chromium.launchPersistentContext('', { executablePath: chromiumPath() })
  t.after(() => context.close())
  await context.grantPermissions(['notifications'], { origin })
  const page = await context.newPage()
  await page.goto(origin)
  const devtools = await context.newCDPSession(page)
  const registered = Promise.withResolvers()
  devtools.on('ServiceWorker.workerRegistrationUpdated', ({ registrations }) => {
    const found = registrations.find(({ scopeURL }) => scopeURL.startsWith(origin))
    if (found) registered.resolve(found.registrationId)
  })
  await devtools.send('ServiceWorker.enable')
  await page.evaluate(async () => {
    await navigator.serviceWorker.register('/push-worker.js')
    await navigator.serviceWorker.ready
  })
  const registrationId = await registered.promise
  const running = await eventually(() => context.serviceWorkers()[0])
  // Listing notifications while one is being shown can remove it, so observe the worker instead.
  await running.evaluate(() => {
    const show = self.registration.showNotification.bind(self.registration)
    self.shown = []
    self.registration.showNotification = async (title, options) => {
      await show(title, options)
      self.shown.push({ title, body: options.body, data: options.data })
    }
  })

  for (const [data, want] of [
    [
      '{"title":"Order","body":"<b>Shipped</b>","url":"/orders/17","data":{"id":17}}',
      { title: 'Order', body: '<b>Shipped</b>', data: { id: 17, url: '/orders/17' } },
    ],
    ['{"body":"Only a body"}', { title: 'Only a body', body: undefined, data: {} }],
    ['{plain text', { title: '{plain text', body: undefined, data: {} }],
  ]) {
    await devtools.send('ServiceWorker.deliverPushMessage', { origin, registrationId, data })
    assert.deepEqual(await eventually(() => running.evaluate(() => self.shown.pop())), want)
  }
})
