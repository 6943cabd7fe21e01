import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { inspect } from 'node:util'
import { App, Management, MfaRequiredError } from '../client.js'
import {
  installPasswordManager,
  nativeAuthenticator,
  oneTimeCode,
  startProvider,
} from './authenticators.js'
import { latest, until } from './latest.js'
import { freePort, start } from './server.js'

const spool = mkdtempSync(join(tmpdir(), 'trellis-mail-'))
const provider = await startProvider(spool)
const url = await start((url) => ({
  TRELLIS_MAIL_SPOOL: spool,
  TRELLIS_MAIL_FROM: 'noreply@example.org',
  TRELLIS_BASE_URL: url,
  TRELLIS_PUBLIC_REGISTRATION: 'true',
  TRELLIS_SUPERUSER_PASSWORD: 'a-long-superuser-password',
  SSL_CERT_FILE: provider.certificate,
  TRELLIS_OIDC_ALLOW_PRIVATE: 'true',
}))
// This handler must run after the one that kills the server, which may still be writing an email.
process.on('exit', () => rmSync(spool, { recursive: true, force: true, maxRetries: 10 }))
const password = 'first-one'
const page = 'https://app.example.org/'
const connect = (application, options) => new App(`${url}/acme/${application}`, options)
const superuser = new Management(url)
await superuser.signIn('superuser', 'a-long-superuser-password')

/** Creates an organization, and returns a client of its owner. */
async function createOrganization(organization, username) {
  const owner = { username, name: username, email: username + '@example.org', password }
  await superuser.request('POST', '/orgs', { organization, ...owner })
  const client = new Management(url)
  await client.signIn(username, password)
  return client
}

const management = await createOrganization('acme', 'dana')

/** Creates an application with the provider `idp`, and returns an administrator's client of it. */
async function createApp(name, settings = {}, properties = {}) {
  const admin = await management.createApplication('acme', { name, access: 'owner' })
  await admin.request('PUT', '', {
    sign_in_settings: settings,
    redirect_uris: [page],
    ...properties,
  })
  await admin.request('POST', '/roles/guest/permissions', { permission: 'get,post:/auth/idp' })
  await management.request('POST', `/orgs/acme/apps/${name}/sia-provider?provider_key=idp`, {
    issuer: provider.issuer,
    client_ids: ['web'],
    client_secret: 'secret',
    button: 'Example',
  })
  return admin
}

async function signUp(application, username, options) {
  const app = connect(application, options)
  await app.signUp({ username, email: username + '@example.org', password })
  return app
}

/** Enables a second factor, and returns its secret and the recovery codes. */
async function enroll(client, proof = { password }) {
  const { secret } = await client.mfa.enroll(proof)
  return { secret, codes: await client.mfa.confirm(oneTimeCode(secret), proof) }
}

/** Returns the `mfaToken` of a sign-in that must fail with the given code. */
async function secondStep(signIn, code = 'mfa_required') {
  const error = await signIn.then(assert.fail, (error) => error)
  assert.ok(error instanceof MfaRequiredError, error)
  assert.equal(error.code, code)
  assert.ok(!inspect(error).includes(error.mfaToken))
  return error.mfaToken
}

await createApp('club')

test('second factor', async () => {
  const app = await signUp('club', 'ana')
  await assert.rejects(app.mfa.enroll(), { code: 'reauth_required' })
  await assert.rejects(app.mfa.enroll({ password: 'wrong' }), { name: 'SignInError' })
  const setup = await app.mfa.enroll({ password })
  assert.match(setup.qrCode, /^data:image\/svg/)
  assert.ok(setup.uri.includes(setup.secret))
  await assert.rejects(app.mfa.confirm('wrong'), { name: 'SignInError', code: 'mfa_invalid_code' })
  const codes = await app.mfa.confirm(oneTimeCode(setup.secret))
  assert.deepEqual(await app.mfa.status(), {
    enabled: true,
    required: false,
    recoveryCodesLeft: 10,
  })

  // The second step fails over to another node.
  const nodes = [url]
  const other = new App(`http://127.0.0.1:${await freePort()}/acme/club`, { nodes })
  const token = await secondStep(connect('club').signIn('ana', password))
  await assert.rejects(other.signInWithMfa(token, 'wrong'), { code: 'mfa_invalid_code' })
  assert.equal(other.user, undefined)
  // A client with two nodes would repeat a slow request, but the code is accepted only once.
  const user = await connect('club').signInWithMfa(token, oneTimeCode(setup.secret, 1))
  assert.equal(user.username, 'ana')

  const replaced = await app.mfa.replaceRecoveryCodes(codes[0])
  await assert.rejects(app.mfa.remove(codes[1]), { code: 'mfa_invalid_code' })
  await app.mfa.remove(replaced[0])
  await other.signIn('ana', password)
})

test('a lockout is reported without retries', async () => {
  await enroll(await signUp('club', 'bo'))
  let requests = 0
  const counting = async (...args) => {
    const response = await fetch(...args)
    if (response.status !== 503) requests++ // The client must retry if the server times out.
    return response
  }
  const app = connect('club', { fetch: counting })
  const token = await secondStep(app.signIn('bo', password))
  for (let i = 0; i < 5; i++) await assert.rejects(app.signInWithMfa(token, 'wrong'))
  await assert.rejects(app.signInWithMfa(token, 'wrong'), { name: 'TooManyRequestsError' })
  assert.equal(requests, 7)
})

test('requests, live queries and other clients follow the token that enrollment replaces', async (t) => {
  const items = new Map()
  const store = {
    getItem: (key) => items.get(key),
    setItem: (key, value) => items.set(key, value),
    removeItem: (key) => items.delete(key),
  }
  // Hold the response to the enrollment until a request has failed with the revoked token.
  let during, onRejected
  const rejected = new Promise((done) => (onRejected = done))
  const delaying = async (target, init) => {
    const response = await fetch(target, init)
    if (response.status === 401) setImmediate(onRejected)
    if (init.method === 'PUT' && target.endsWith('/_mfa')) {
      during = app.collection('notes').create({ text: 'during' })
      await rejected
    }
    return response
  }
  const app = await signUp('club', 'cy', { store, fetch: delaying })
  const tab = connect('club', { store })
  const users = []
  t.after(tab.onAuthChange((user) => users.push(user?.username)))
  const notes = latest(app.collection('notes'))
  t.after(notes.unsubscribe)
  await notes.until(() => notes.texts === '')

  const old = app.token
  await enroll(app)
  await during
  await notes.until(() => notes.texts === 'during' || notes.errors.length)
  assert.deepEqual(notes.errors, [])
  assert.deepEqual(users, ['cy', 'cy'])
  assert.notEqual(app.token, old)
  assert.equal(tab.token, app.token)
})

test('forced enrollment', async () => {
  const admin = await createApp('bank')
  const app = await signUp('bank', 'di')
  await admin.request('PUT', '', { sign_in_settings: { requireMfa: true } })
  await assert.rejects(app.users.get('me'), { code: 'mfa_enrollment_required' })
  assert.equal(app.user, undefined)
  const mfaToken = await secondStep(app.signIn('di', password), 'mfa_enrollment_required')
  assert.equal((await enroll(app, { mfaToken })).codes.length, 10)
  assert.equal(app.user.username, 'di')
  assert.equal((await app.mfa.status()).required, true)
})

test('second factor and sessions of an administrator', async () => {
  const admin = await createOrganization('other', 'eve')
  const shop = await admin.createApplication('other', { name: 'shop' })
  const { codes } = await enroll(admin)
  await shop.request('GET', '/credentials')
  await admin.signInWithMfa(await secondStep(admin.signIn('eve', password)), codes[0])
  await admin.sessions.revokeOthers()
  assert.deepEqual(
    (await admin.sessions.all()).map(({ current }) => current),
    [true],
  )
})

test('second factor protects renaming and deletion', async () => {
  const app = await signUp('club', 'uma')
  const { codes } = await enroll(app)
  await assert.rejects(app.users.update('me', { username: 'una' }), { code: 'mfa_required' })
  await app.users.update('me', { username: 'una' }, { mfaCode: codes[0] })
  await assert.rejects(app.users.delete('me'), { code: 'mfa_required' })
  await app.users.delete('me', { mfaCode: codes[1] })
})

test('second factor after a provider sign-in', async () => {
  const app = connect('club')
  const token = { id_token: provider.idToken('fay') }
  const { uuid } = await app.signInWithProvider('idp', token)
  const { codes } = await enroll(app, {})
  await app.signOut()
  const mfaToken = await secondStep(app.signInWithProvider('idp', token))
  assert.equal((await app.signInWithMfa(mfaToken, codes[0])).uuid, uuid)
})

test('sessions', async () => {
  const app = await signUp('club', 'gus')
  const phone = connect('club')
  await phone.signIn('gus', password)
  const sessions = await app.sessions.all()
  assert.equal(sessions.length, 2)
  await app.sessions.revoke(sessions.find(({ current }) => !current).id)
  await assert.rejects(phone.users.get('me'), { name: 'SignedOutError' })
  await phone.signIn('gus', password)
  await app.sessions.revokeOthers()
  await assert.rejects(phone.users.get('me'), { name: 'SignedOutError' })
  await app.sessions.revoke((await app.sessions.all())[0])
  assert.equal(app.user, undefined)
})

test('API keys', async () => {
  const body = { name: 'reports', permissions: ['get:/users/**'], bypassRules: false }
  const { data } = await management.request('POST', '/orgs/acme/apps/club/keys', body)
  const store = { getItem: assert.fail, setItem: assert.fail, removeItem: assert.fail }
  const app = connect('club', { apiKey: data.key, store })
  await app.users.all()
  await assert.rejects(app.collection('notes').create({}), { name: 'NotAllowedError' })
  await assert.rejects(app.signIn('ana', password), TypeError)
  await assert.rejects(app.signOut(), TypeError)
  assert.ok(!inspect(app, { depth: 9 }).includes(data.key))
  assert.throws(() => connect('club', { apiKey: undefined }), TypeError)
  assert.throws(() => connect('club', { apiKey: data.key, token: 'other' }), TypeError)
  await management.request('DELETE', '/orgs/acme/apps/club/keys/' + data.id)
  await assert.rejects(app.users.all(), { name: 'SignedOutError' })
})

test('passkeys', async () => {
  await createApp('keys', { passkeys: { rpId: 'example.org', origins: [new URL(page).origin] } })
  const app = await signUp('keys', 'hal')
  assert.equal(app.passkeys.supported, false)
  await assert.rejects(app.signInWithPasskey(), /passkeyAuthenticator/)
  const key = nativeAuthenticator(new URL(page).origin)
  installPasswordManager(key, (bytes) => [...bytes])
  const passkey = await app.passkeys.register({ password, name: 'Phone' })
  assert.equal(passkey.name, 'Phone')
  assert.deepEqual([await app.passkeys.rename(passkey, 'Laptop')], await app.passkeys.all())
  await app.signOut()
  for (const convert of [
    (bytes) => Uint8Array.from(bytes).buffer,
    (bytes) => new DataView(Uint8Array.of(0, ...bytes).buffer, 1),
    (bytes) => ({ ...bytes }),
    (bytes) => bytes.toString('base64'),
  ]) {
    installPasswordManager(key, convert)
    assert.equal((await app.signInWithPasskey()).username, 'hal')
  }
  await app.passkeys.remove(passkey, { password })
  await assert.rejects(app.signInWithPasskey(), { name: 'SignInError', code: 'invalid_grant' })
})

test('passkeys in an Android app', async () => {
  const origin = 'android:apk-key-hash:' + 'A'.repeat(43)
  await createApp('android', { passkeys: { rpId: 'example.org', origins: [origin] } })
  await signUp('android', 'ann')
  delete globalThis.PublicKeyCredential
  const passkeyAuthenticator = nativeAuthenticator(origin)
  const app = connect('android', { passkeyAuthenticator })
  assert.ok(app.passkeys.supported)
  await app.signIn('ann', password)
  await app.passkeys.register({ password })
  await app.signOut()
  assert.equal((await app.signInWithPasskey()).username, 'ann')
  await assert.rejects(app.signInWithPasskey({ autofill: true }), { name: 'NotSupportedError' })
  passkeyAuthenticator.get = async () => null
  await assert.rejects(app.signInWithPasskey(), { name: 'NotAllowedError' })
})

test('autofill of passkeys renews its challenge until it is canceled', async () => {
  const prompts = []
  const fetch = async () =>
    Response.json({
      data: { publicKey: { challenge: btoa(prompts.length), timeout: prompts.length ? 1e6 : 1 } },
    })
  const app = connect('autofill', { fetch })
  installPasswordManager()
  PublicKeyCredential.isConditionalMediationAvailable = async () => true
  navigator.credentials.get = (request) => new Promise(() => prompts.push(request))
  const canceled = (options) =>
    assert.rejects(app.signInWithPasskey(options), { name: 'AbortError' })
  const autofill = canceled({ autofill: true })
  await until(() => prompts.length === 2)
  const controller = new AbortController()
  const dialog = canceled(controller)
  await until(() => prompts.length === 3)
  assert.deepEqual(
    prompts.map((p) => `${Buffer.from(p.publicKey.challenge)} ${p.mediation} ${p.signal.aborted}`),
    ['0 conditional true', '1 conditional true', '2 undefined false'],
  )
  controller.abort()
  await Promise.all([autofill, dialog, canceled(controller)])
  assert.ok(prompts.length === 3 && prompts[2].signal.aborted)
})

test('emailed code with a second factor', async () => {
  await createApp('mail', { emailCode: true })
  const { codes } = await enroll(await signUp('mail', 'ida'))
  const app = connect('mail')
  assert.ok(await app.requestEmailCode('unknown@example.org'))
  const emailToken = await app.requestEmailCode('ida@example.org')
  const code = await until(() =>
    readdirSync(spool)
      .filter((name) => name.endsWith('.eml'))
      .map((name) => readFileSync(join(spool, name), 'utf8'))
      .filter((text) => text.includes('ida@example.org'))
      .map((text) => /code is (\d{8})/.exec(text)?.[1])
      .find(Boolean),
  )
  await assert.rejects(app.signInWithEmailCode(emailToken, 'wrong'), { name: 'SignInError' })
  const mfaToken = await secondStep(app.signInWithEmailCode(emailToken, code))
  assert.equal((await app.signInWithMfa(mfaToken, codes[0])).username, 'ida')
})

test('anonymous users', async () => {
  await createApp('game', { anonymous: true })
  const app = connect('game')
  const [user, same] = await Promise.all([app.signInAnonymously(), app.signInAnonymously()])
  assert.equal(same.uuid, user.uuid)
  await app.renew()
  assert.equal((await app.signInAnonymously()).uuid, user.uuid)
  assert.equal(app.isAnonymous, true)
  const account = { email: 'jo@example.org', password, profile: { name: 'Jo' } }
  assert.deepEqual(await app.upgrade(account), { activated: true })
  assert.equal((await app.request('GET', '/users/me')).entities[0].name, 'Jo')
  assert.deepEqual([app.isAnonymous, app.user.email], [false, 'jo@example.org'])
  await app.collection('notes').create({ text: 'mine' })
  assert.equal((await connect('game').signIn('jo@example.org', password)).uuid, user.uuid)

  const linking = connect('game')
  await linking.signInAnonymously()
  await linking.providers.link('idp', provider.idToken('kim'))
  assert.equal(linking.isAnonymous, false)

  await createApp('strict', { anonymous: true }, { registration_requires_email_confirmation: true })
  const unverified = connect('strict')
  await unverified.signInAnonymously()
  const result = await unverified.upgrade({ email: 'lou@example.org', password })
  assert.deepEqual([result, unverified.user], [{ activated: false }, undefined])
})

test('an anonymous user keeps the account after a long absence', async (t) => {
  await createApp('diary', { anonymous: true })
  const app = connect('diary')
  const { uuid } = await app.signInAnonymously()
  const { now } = Date
  t.mock.method(Date, 'now', () => now() + 100 * 24 * 3600 * 1000)
  assert.equal((await app.signInAnonymously()).uuid, uuid)
  assert.equal((await app.renew()).uuid, uuid)
})

test('linking and unlinking providers', async () => {
  const app = await signUp('club', 'max')
  const token = provider.idToken('max')
  await assert.rejects(app.providers.link('idp', token), { code: 'reauth_required' })
  const linked = await app.providers.link('idp', token, { password })
  assert.deepEqual(await app.providers.all(), [linked])
  const other = await signUp('club', 'ned')
  await assert.rejects(other.providers.link('idp', token, { password }), { name: 'DuplicateError' })
  assert.equal((await other.signInWithProvider('idp', { id_token: token })).username, 'max')
  await app.providers.unlink(linked, { password })
  assert.deepEqual(await app.providers.all(), [])
})

test('linking a provider with a redirect', async (t) => {
  const app = await signUp('club', 'oda')
  const { credentials } = await management.app('acme', 'club').request('GET', '/credentials')
  const items = new Map()
  const browser = {
    location: { href: page, assign: (target) => (location.href = target) },
    history: { replaceState: (_, __, target) => (location.href = String(target)) },
    sessionStorage: {
      getItem: (key) => items.get(key),
      setItem: (key, value) => items.set(key, value),
      removeItem: (key) => items.delete(key),
    },
  }
  Object.assign(globalThis, browser)
  t.after(() => Object.keys(browser).forEach((name) => delete globalThis[name]))
  assert.equal(await app.providers.finishLink(), undefined)

  await app.providers.linkWithRedirect({
    client: credentials.client_id,
    provider: 'idp',
    returnTo: page,
  })
  for (let cookie = ''; !location.href.startsWith(page);) {
    if (location.href.startsWith(provider.issuer)) location.href = provider.authorize(location.href)
    const response = await fetch(location.href, { redirect: 'manual', headers: { cookie } })
    cookie = response.headers.get('Set-Cookie')?.split(';')[0] ?? cookie
    location.href = response.headers.get('Location') ?? assert.fail(await response.text())
  }
  assert.equal((await app.finishSignIn()).username, 'oda')
  await assert.rejects(app.providers.finishLink(), { code: 'reauth_required' })
  assert.equal((await app.providers.finishLink({ password })).subject, 'browser')
  assert.deepEqual([location.href, items.size], [page, 0])
})
