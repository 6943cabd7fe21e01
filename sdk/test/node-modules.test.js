// Deploys code that needs the modules of Node.js, and compares its results with those of Node.js.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import crypto from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import http from 'node:http'
import https from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import ece from 'http_ece'
import jwt from 'jsonwebtoken'
import { setUpOrganizationAt } from './organization.js'
import { cases } from './packages/builtins.js'
import { destinations, send } from './packages/destinations.js'
import { start } from './server.js'

const dir = mkdtempSync(join(tmpdir(), 'trellis-node-modules-'))
after(() => rmSync(dir, { recursive: true }))

// web-push sends only over TLS.
const openssl =
  'req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=test -addext subjectAltName=IP:127.0.0.1'
execFileSync('openssl', openssl.split(' '), { cwd: dir, stdio: 'ignore' })
const [key, cert] = ['key.pem', 'cert.pem'].map((name) => readFileSync(join(dir, name), 'utf8'))

const settings = {
  SSL_CERT_FILE: join(dir, 'cert.pem'),
  TRELLIS_FUNCTIONS_ALLOW_PRIVATE: 'true',
  TRELLIS_SUPERUSER_PASSWORD: 'a password for tests',
}
const { url, connect } = await setUpOrganizationAt([await start(() => settings)])
const app = connect('sandbox', { retryTimeout: 300_000 })

const source = fileURLToPath(new URL('packages/node.js', import.meta.url))
writeFileSync(join(dir, 'index.js'), `export * from ${JSON.stringify(source)}`)
execFileSync(process.env.TRELLIS, ['deploy', dir, '--url', url, '--org=acme', '--app=sandbox'], {
  env: settings,
})

// Responds with the request, except at /hang. Slack requires the property ok.
async function echo(request, response) {
  if (request.url === '/hang') return
  const body = (await buffer(request)).toString('base64')
  response.setHeader('Content-Type', 'application/json')
  response.end(JSON.stringify({ ok: true, url: request.url, headers: request.headers, body }))
}

async function listen(protocol, server) {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  after(() => server.close().closeAllConnections())
  return `${protocol}://127.0.0.1:${server.address().port}`
}

const base = await listen('http', http.createServer(echo))
const secureBase = await listen('https', https.createServer({ key, cert }, echo))
const bodyOf = (request) => Buffer.from(request.body, 'base64')

const pem = (key, type = 'pkcs8') => key.export({ format: 'pem', type })
const ec = crypto.generateKeyPairSync('ec', { namedCurve: 'P-256' }).privateKey

// On a busy machine, the first action can time out while the bundle loads.
for (let attempts = 10; attempts--;)
  if (await app.call('get', { url: base }).catch(() => false)) break

const sign = (key) => crypto.sign('sha256', Buffer.from('signed'), key).toString('hex')
const input = {
  rsa: key,
  certificate: cert,
  ec: pem(ec),
  sec1: pem(ec, 'sec1'),
  ed25519: pem(crypto.generateKeyPairSync('ed25519').privateKey),
  signatures: {
    ec: sign(ec),
    pss: sign({ key, padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: 7 }),
  },
}
for (const [name, run] of Object.entries(cases))
  test(`a query gets the results of Node.js for ${name}`, async () => {
    const expected = JSON.parse(JSON.stringify(await run(input)))
    assert.deepEqual(await app.call('builtin', { name, input }), expected)
  })

test('jsonwebtoken does not use a certificate as a secret', async () => {
  // createPublicKey rejects this block, as it does a certificate with an unsupported key type.
  const verifying = '-----BEGIN X509 CERTIFICATE-----\nAAAA\n-----END X509 CERTIFICATE-----\n'
  const token = jwt.sign({ sub: 'admin' }, crypto.createSecretKey(Buffer.from(verifying)))
  await assert.rejects(app.call('token', { algorithm: 'HS256', signing: 'a', verifying, token }))
})

for (const [algorithm, signing, verifying] of [
  ['HS256', 'secret', 'secret'],
  ['RS256', key, cert],
  ['PS256', key, cert],
  ['ES256', pem(ec), pem(crypto.createPublicKey(ec), 'spki')],
])
  test(`jsonwebtoken exchanges ${algorithm} tokens with Node.js`, async () => {
    const token = jwt.sign({ sub: 'ana' }, signing, { algorithm })
    const args = { algorithm, signing, verifying }
    const signed = await app.call('token', { ...args, token })
    assert.equal(jwt.verify(signed, verifying, { algorithms: [algorithm] }).sub, 'ana')
    const forged = token.replace(/[^.]+$/, signed.split('.')[2])
    await assert.rejects(app.call('token', { ...args, token: forged }))
  })

test('jsonwebtoken does not use an unsupported public key as a secret', async () => {
  const { publicKey } = crypto.generateKeyPairSync('ec', { namedCurve: 'secp256k1' })
  const verifying = pem(publicKey, 'spki')
  const token = jwt.sign({ sub: 'ana' }, crypto.createSecretKey(verifying))
  await assert.rejects(app.call('token', { algorithm: 'HS256', signing: 'x', verifying, token }))
})

test('@sendgrid/mail sends an email', async () => {
  const message = { to: 'ana@example.com', from: 'bo@example.com', subject: 'é', text: 'Hello' }
  const request = await app.call('email', { base, message })
  assert.equal(request.url, '/v3/mail/send')
  assert.equal(request.headers.authorization, 'Bearer SG.x')
  assert.equal(JSON.parse(bodyOf(request)).subject, 'é')
})

test('@slack/web-api posts a message', async () => {
  const request = await app.call('slack', { base })
  assert.equal(request.url, '/chat.postMessage')
  assert.equal(request.headers.authorization, 'Bearer xoxb-x')
  assert.equal(new URLSearchParams(`${bodyOf(request)}`).get('text'), 'é')
})

test('web-push signs and encrypts a notification', async () => {
  const browser = crypto.createECDH('prime256v1')
  const auth = crypto.randomBytes(16).toString('base64url')
  const keys = { p256dh: browser.generateKeys('base64url'), auth }
  const subscription = { endpoint: `${secureBase}/push`, keys }
  const { publicKey, request } = await app.call('push', { subscription, payload: 'é' })

  const [, token, k] = /^vapid t=(.*), k=(.*)$/.exec(request.headers.authorization)
  assert.equal(k, publicKey)
  const point = Buffer.from(k, 'base64url')
  const [x, y] = [1, 33].map((at) => point.toString('base64url', at, at + 32))
  const sender = crypto.createPublicKey({ format: 'jwk', key: { kty: 'EC', crv: 'P-256', x, y } })
  assert.equal(jwt.verify(token, sender, { audience: secureBase }).sub, 'mailto:ana@example.com')

  const parameters = { version: 'aes128gcm', privateKey: browser, authSecret: auth }
  assert.equal(`${ece.decrypt(bodyOf(request), parameters)}`, 'é')
})

test('http reports timeouts, and rejects options that it cannot honor', async () => {
  const get = (path, options) => app.call('get', { url: base + path, options })
  assert.equal(JSON.parse(await get('/a?b', { auth: 'a:b' })).headers.authorization, 'Basic YTpi')
  assert.match(await get('/hang', { timeout: 1 }), /timed out/)
  assert.match(await get('/', { ca: cert }), /cannot use ca/)
  assert.match(await get('/', { path: '@example.com' }), /path must start/)
})

test('http sends a request to the same destination as Node.js, or fails', async () => {
  // fetch may percent-encode these characters, which does not change their meaning.
  const normalize = (target) => target.replace(/%(22|27|3C|3E|5E|60|7B|7C|7D)/g, decodeURIComponent)
  const describe = ({ socket, url, headers }, response) =>
    response.end(`${socket.localPort} ${normalize(url)} ${headers.authorization}`)
  const newPort = async () =>
    Number(new URL(await listen('http', http.createServer(describe))).port)
  const ports = { port: await newPort(), otherPort: await newPort() }
  for (const [group, requests] of Object.entries(destinations(ports))) {
    const results = await app.call('sendAll', { ports, group })
    for (const [i, result] of results.entries()) {
      if (group === 'valid') assert.notEqual(result, null, `valid request ${i} failed`)
      if (result !== null) assert.equal(result, await send(requests[i]), `${group} request ${i}`)
    }
  }
})

test('runs do not share random values', async () => {
  assert.notEqual(await app.call('random'), await app.call('random'))
})

test('a module that needs an operating system throws when it is used', async () => {
  assert.match(await app.call('readFile'), /fs.readFileSync is not available in functions/)
})
