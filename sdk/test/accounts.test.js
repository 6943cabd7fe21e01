import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { inspect } from 'node:util'
import * as client from '../client.js'
import { latest, until } from './latest.js'
import { start } from './server.js'

const { App, Management } = client
const spool = mkdtempSync(join(tmpdir(), 'trellis-mail-'))
const url = await start((url) => ({
  TRELLIS_MAIL_SPOOL: spool,
  TRELLIS_MAIL_FROM: 'noreply@example.org',
  TRELLIS_MAIL_TEMPLATE_ORGS: '*',
  TRELLIS_BASE_URL: url,
  TRELLIS_PUBLIC_REGISTRATION: 'true',
  TRELLIS_SUPERUSER_PASSWORD: 'a-long-superuser-password',
}))
// Exit handlers run in order, so the server is killed before its spool is removed.
process.on('exit', () => rmSync(spool, { recursive: true, force: true, maxRetries: 10 }))
const superuser = new Management(url)
await superuser.signIn('superuser', 'a-long-superuser-password')
const dana = { username: 'dana', name: 'Dana', email: 'dana@example.org', password: 's3same-open' }
await superuser.request('POST', '/orgs', { organization: 'acme', ...dana })
const management = new Management(url)
await management.signIn('dana', dana.password)

/** Creates an application, and returns an administrator's client of it. */
async function createApp(name, settings) {
  const admin = await management.createApplication('acme', { name, access: 'owner' })
  if (settings) await admin.request('PUT', '', settings)
  return admin
}

/** Waits for `count` emails to an address that have a link of the given kind. */
function links(address, kind, count = 1) {
  const pattern = new RegExp(
    `(?:http\\S+/${kind}\\?|shop:\\S+#type=${kind}&user=[\\w-]+&)token=[\\w-]+`,
  )
  return until(() => {
    const found = readdirSync(spool)
      .filter((name) => name.endsWith('.eml'))
      .map((name) => readFileSync(join(spool, name), 'utf8'))
      .filter((text) => text.includes(address))
      .map((text) => text.replace(/=\r?\n/g, '').replaceAll('=3D', '='))
      .flatMap((text) => pattern.exec(text) ?? [])
    return found.length >= count && found
  })
}

test('verification, password reset and password change', async () => {
  const admin = await createApp('club', { registration_requires_email_confirmation: true })
  const app = new App(admin.url)
  const email = 'ana+club@example.org'
  assert.equal((await app.signUp({ email, password: 'first-one' })).activated, false)
  await assert.rejects(app.signIn(email, 'wrong'), { name: 'SignInError', code: 'invalid_grant' })
  await assert.rejects(app.signIn(email, 'first-one'), {
    name: 'NotActivatedError',
    code: 'user_not_activated',
  })
  await app.resendVerificationEmail(email)
  await fetch((await links(email, '_confirm', 2))[1], { method: 'POST' })
  await app.signIn(email, 'first-one')

  await assert.rejects(app.changePassword('wrong', 'second-one'), client.SignInError)
  await assert.rejects(app.changePassword('first-one', ''), client.InvalidError)
  await app.changePassword('first-one', 'second-one')
  assert.equal((await app.users.get('me')).email, email)

  await app.requestPasswordReset(email)
  const [link] = await links(email, 'resetpw')
  await assert.rejects(app.resetPassword(link, 'x'), client.InvalidError)
  await app.resetPassword(link, 'third-one')
  assert.equal(app.user, undefined)
  await assert.rejects(app.resetPassword(link, 'fourth-one'), client.InvalidError)
  const user = await app.signIn(email, 'third-one')
  assert.equal(await app.isEmailVerified(), true)
  const other = await admin.users.create({ username: 'other', email: 'other@example.org' })
  await admin.users.update(other, { confirmed: true })
  assert.equal(await admin.isEmailVerified(other.uuid), false)
  await admin.users.update(user, { disabled: true })
  await assert.rejects(app.signIn(email, 'third-one'), { code: 'user_disabled' })
})

test('a mobile app opens the links of its emails', async () => {
  const settings = { registration_requires_email_confirmation: true, redirect_uris: ['shop:'] }
  const admin = await createApp('shop', settings)
  const uri = 'shop://account?token=unrelated'
  await management.request('PUT', '/orgs/acme/apps/shop/branding', {
    links: { 'user-confirmation': uri, 'user-password-reset': uri, 'user-address': uri },
  })
  const app = new App(admin.url)
  const email = 'mia@example.org'
  await app.signUp({ email, password: 'first-one' })
  const [confirmation] = await links(email, 'confirm')
  await assert.rejects(app.resetPassword(confirmation, 'second-one'), TypeError)
  await app.verifyEmail(confirmation)
  await app.signIn(email, 'first-one')

  await app.requestPasswordReset(email)
  await app.resetPassword((await links(email, 'reset'))[0], 'second-one')
  await app.signIn(email, 'second-one')

  await app.users.update('me', { email: 'new@example.org' })
  const [proof] = await links('new@example.org', 'address')
  await assert.rejects(app.verifyEmail(proof), TypeError)
  await app.verifyEmail(proof, { password: 'second-one' })
  await app.requestPasswordReset('new@example.org')
  await links('new@example.org', 'reset')
})

test('administrators have the same account methods', async () => {
  const eve = { username: 'eve', name: 'Eve', email: 'eve@example.org', password: 'first-password' }
  await superuser.request('POST', '/orgs', { organization: 'other', ...eve })
  const admin = new Management(url)
  await admin.signIn('eve', eve.password)
  await admin.changePassword(eve.password, 'second-password')
  await admin.requestPasswordReset(eve.email)
  await admin.resetPassword((await links(eve.email, 'resetpw'))[0], 'third-password')
  await admin.signIn('eve', 'third-password')
})

test('client credentials obtain and replace tokens', async () => {
  const admin = await createApp('store')
  const read = ({ credentials }) => ({
    id: credentials.client_id,
    secret: credentials.client_secret,
  })
  const clientCredentials = read(await admin.request('GET', '/credentials'))
  const tokens = []
  const fetch = (target, init) => {
    if (target.endsWith('/token')) tokens.push(target)
    // Simulate the revocation of the first token.
    else if (tokens.length === 1) init.headers.Authorization += 'x'
    return globalThis.fetch(target, init)
  }
  const service = new App(admin.url, { clientCredentials, fetch })
  const orders = service.collection('orders')
  await orders.create({ total: 1 })
  await Promise.all([orders.create({ total: 2 }), orders.create({ total: 3 })])
  assert.deepEqual([await orders.count(), tokens.length], [3, 2])
  assert.ok(!inspect(service, { depth: 9 }).includes(clientCredentials.secret))
  assert.ok(!JSON.stringify({ orders }).includes(service.token))
  await assert.rejects(service.signIn('ana', 's3same-pw'), TypeError)

  await management.request('POST', '/orgs/acme/apps/store/credentials')
  await assert.rejects(orders.all(), client.SignInError)

  const credentials = read(await management.request('GET', '/orgs/acme/credentials'))
  const organization = new Management(url, { clientCredentials: credentials })
  assert.equal(await organization.app('acme', 'store').collection('orders').count(), 3)
})

test('a write is applied once if its token is replaced after a lost response', async () => {
  const admin = await createApp('kiosk')
  const { credentials } = await admin.request('GET', '/credentials')
  let attempts = 0
  const fetch = async (target, init) => {
    const attempt = target.endsWith('/token') ? 0 : ++attempts
    // Simulate a revocation before the retry.
    if (attempt === 2) init.headers.Authorization += 'x'
    const response = await globalThis.fetch(target, init)
    if (attempt === 1) throw new TypeError('fetch failed')
    return response
  }
  const clientCredentials = { id: credentials.client_id, secret: credentials.client_secret }
  await new App(admin.url, { clientCredentials, fetch }).collection('orders').create({ total: 1 })
  assert.deepEqual([attempts, await admin.collection('orders').count()], [3, 1])
})

test('a live query renews the token, and an idle session reports its end', async (t) => {
  const admin = await createApp('board')
  const user = { username: 'board', password: 's3same-pw' }
  await new App(admin.url).signUp(user)
  // Report a short lifetime to the client only, so that a busy machine cannot expire the token.
  const shortLived = (seconds) => async (target, init) => {
    const response = await fetch(target, init)
    if (!target.endsWith('/token') || !response.ok) return response
    return Response.json({ ...(await response.json()), expires_in: seconds })
  }
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() })
  const [listening, idle] = [0, 1].map(() => new App(admin.url, { fetch: shortLived(1) }))
  const events = [listening, idle].map((app) => {
    const tokens = []
    app.onAuthChange(() => tokens.push(app.token))
    return tokens
  })
  await Promise.all([listening, idle].map((app) => app.signIn(user.username, user.password)))
  const results = latest(listening.collection('todos'))
  t.after(results.unsubscribe)
  for (const count of [3, 4]) {
    t.mock.timers.tick(600)
    await until(() => events[0].length === count)
  }
  await admin.collection('todos').create({ text: 'still here', owner: listening.user.uuid })
  await results.until(() => results.texts === 'still here')
  assert.deepEqual([results.errors, new Set(events[0]).size], [[], 4])
  await until(() => events[1].length === 3)
  assert.deepEqual([events[1][2], idle.user], [undefined, undefined])

  await admin.request('POST', '/users/board/revoketokens')
  t.mock.timers.tick(600)
  await results.until(() => results.errors.length)
  assert.deepEqual([results.errors[0].code, events[0].at(-1)], ['unauthorized', undefined])
})

test("the server extends a token that has the application's short lifetime", async () => {
  const app = new App((await createApp('short', { accesstokenttl: 60_000 })).url)
  await app.signUp({ username: 'lee', password: 's3same-pw' })
  assert.equal((await app.request('POST', '/token', {})).expires_in, 60)
  const { access_token } = await app.request('POST', '/token', { ttl: 50_000 })
  const link = new App(app.url, { token: access_token })
  assert.ok((await link.request('POST', '/token', {})).expires_in <= 50)
})

test('signOut revokes a supplied token and cancels a sign-in', async () => {
  const app = new App((await createApp('logout')).url)
  await app.signUp({ username: 'lee', password: 's3same-pw' })
  await new App(app.url, { token: app.token }).signOut()
  await assert.rejects(app.users.get('me'), client.SignedOutError)
  const rejected = assert.rejects(app.signIn('lee', 's3same-pw'), client.SignInError)
  await app.signOut()
  await rejected
  assert.equal(app.user, undefined)
})

test('an asynchronous store keeps the session', async () => {
  const admin = await createApp('mobile')
  const items = new Map()
  let delay = 50 // Later calls finish sooner.
  const later = (action) => new Promise((done) => setTimeout(() => done(action()), (delay /= 2)))
  const store = {
    getItem: (key) => later(() => items.get(key) ?? null),
    setItem: (key, value) => later(() => items.set(key, value)),
    removeItem: (key) => later(() => items.delete(key)),
  }
  await new App(admin.url, { store }).signUp({ username: 'lee', password: 's3same-pw' })

  const app = new App(admin.url, { store })
  const users = []
  app.onAuthChange((user) => users.push(user?.username))
  assert.deepEqual([app.user, users], [undefined, []])
  assert.equal((await app.users.get('me')).username, 'lee')
  assert.deepEqual(users, ['lee'])

  const { token } = app
  const delegate = new App(admin.url, { token: async () => token })
  assert.equal((await delegate.users.get('me')).username, 'lee')

  await new App(admin.url, { store }).signOut()
  assert.equal(items.size, 0)
  items.set('trellis:' + admin.url, '{corrupt')
  const corrupt = new App(admin.url, { store })
  await corrupt.ready
  assert.equal(corrupt.user, undefined)
})

test('a live query never delivers the results of the previous user', async (t) => {
  const { url } = await createApp('shared')
  const items = new Map()
  const store = { getItem: (key) => items.get(key), setItem: (key, value) => items.set(key, value) }
  const app = new App(url, { store })
  const clients = [app, new App(url, { store }), new App(url, { token: () => app.token })]
  const subscribe = async (expected) => {
    for (const results of clients.map((client) => latest(client.collection('todos')))) {
      t.after(results.unsubscribe)
      await results.until(() => results.texts !== undefined)
      assert.equal(results.texts, expected)
    }
  }
  await app.signUp({ username: 'ana', password: 's3same-pw' })
  await app.collection('todos').create({ text: 'private' })
  await subscribe('private')
  await app.signUp({ username: 'bob', password: 's3same-pw' })
  await subscribe('')
})

test('signUp does not try to sign in if a profile hides that verification is required', async () => {
  const admin = await createApp('profiles', { registration_requires_email_confirmation: true })
  await management.configure('acme', 'profiles', 'users', { public: ['name'] })
  const requests = []
  const app = new App(admin.url, { fetch: (url, init) => (requests.push(url), fetch(url, init)) })
  const user = await app.signUp({ email: 'ana+profiles@example.org', password: 'first-one' })
  assert.equal(user.activated, false)
  assert.deepEqual(requests, [admin.url + '/users?strict=true'])
})
