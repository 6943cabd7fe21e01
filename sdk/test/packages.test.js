// Deploys real npm packages with "trellis deploy", and runs them against a local service.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createHmac } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { AwsClient } from 'aws4fetch'
import * as jose from 'jose'
import { setUpOrganizationAt } from './organization.js'
import { start } from './server.js'

const settings = {
  TRELLIS_FUNCTIONS_ALLOW_PRIVATE: 'true',
  TRELLIS_SUPERUSER_PASSWORD: 'a password for tests',
}
const { url, connect } = await setUpOrganizationAt([await start(() => settings)])
const app = connect('sandbox', { retryTimeout: 300_000 })

const dir = mkdtempSync(join(tmpdir(), 'trellis-packages-'))
const source = fileURLToPath(new URL('packages/index.js', import.meta.url))
writeFileSync(join(dir, 'index.js'), `export * from ${JSON.stringify(source)}`)
execFileSync(process.env.TRELLIS, ['deploy', dir, '--url', url, '--org=acme', '--app=sandbox'], {
  env: settings,
})
rmSync(dir, { recursive: true })

let events // the open event stream, which ends only after the function has read its first event
const service = createServer(async (request, response) => {
  const message = new Response(request, { headers: request.headers })
  const respond = (value) =>
    response.setHeader('Content-Type', 'application/json').end(JSON.stringify(value))
  if (request.url === '/files') {
    const file = (await message.formData()).get('file')
    return respond({ name: file.name, text: await file.text() })
  }
  const body = await message.text()
  if (request.url.startsWith('/ai/')) {
    response.setHeader('Content-Type', 'text/event-stream').flushHeaders()
    return service.emit('model', response)
  }
  if (body.includes('"stream":true')) {
    events = response.setHeader('Content-Type', 'text/event-stream')
    return events.write('data: {"id":"first"}\n\n')
  }
  if (request.url === '/continue') events.end('data: {"id":"second"}\n\ndata: [DONE]\n\n')
  respond({ id: request.url, body, authorization: request.headers.authorization })
}).listen(0, '127.0.0.1')
await once(service, 'listening')
after(() => service.close().closeAllConnections())
const { port } = service.address()
const base = `http://127.0.0.1:${port}`

// On a busy machine, the first action can time out while the bundle loads.
for (let attempts = 10; attempts--;) if (await app.call('guarded').catch(() => false)) break

test('stripe creates a payment and verifies a webhook', async () => {
  assert.deepEqual(await app.call('pay', { port }), {
    id: '/v1/payment_intents',
    body: 'amount=500&currency=eur',
    authorization: 'Bearer sk_test_x',
  })
  const [time, payload] = [Math.floor(Date.now() / 1000), '{"id":"evt_1"}']
  const header = `t=${time},v1=${createHmac('sha256', 'whsec_x').update(`${time}.${payload}`).digest('hex')}`
  assert.equal((await app.call('webhook', { payload, header })).id, 'evt_1')
  await assert.rejects(app.call('webhook', { payload: '{}', header }))
})

test('openai completes, streams and uploads', async () => {
  assert.deepEqual(await app.call('chat', { base }), [
    '/chat/completions',
    'first',
    'second',
    { name: 'a.txt', text: 'é' },
  ])
})

// Calls the endpoint that uses ai. Returns the model's response, and a reader of the client's.
async function openAnswer() {
  const called = once(service, 'model')
  const body = JSON.stringify({ baseURL: `${base}/ai` })
  const response = await fetch(`${url}/acme/sandbox/_functions/answer`, { method: 'POST', body })
  assert.equal(response.headers.get('content-type'), 'text/event-stream')
  const [model] = await called
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
  const send = (choice) => model.write(`data: ${JSON.stringify({ choices: [choice] })}\n\n`)
  async function readUntil(text) {
    for (let received = ''; !received.includes(text);) {
      const { done, value } = await reader.read()
      assert.ok(!done, `the response ended before ${text}: ${received}`)
      received += value
    }
  }
  return { model, reader, send, readUntil }
}

test('ai relays each token before the model sends the next', async () => {
  const { model, send, readUntil } = await openAnswer()
  for (let i = 0; i < Number(process.env.TOKENS ?? 50); i++) {
    send({ delta: { content: `token ${i};` } })
    await readUntil(`token ${i};`)
  }
  send({ delta: {}, finish_reason: 'stop' })
  model.end('data: [DONE]\n\n')
  await readUntil('[DONE]')
})

test('ai closes the request to the model when the client disconnects', async () => {
  const { model, reader, send, readUntil } = await openAnswer()
  send({ delta: { content: 'first token' } })
  await readUntil('first token')
  await Promise.all([once(model, 'close'), reader.cancel()])
})

test('a failed stream does not look complete to fetch', async () => {
  const response = await fetch(`${url}/acme/sandbox/_functions/failing`)
  assert.equal(response.status, 200)
  await assert.rejects(response.text())
})

for (const alg of ['HS256', 'RS256', 'ES256', 'EdDSA'])
  test(`jose exchanges ${alg} tokens with Node.js`, async () => {
    const secret = new Uint8Array(32).fill(1)
    const { privateKey = secret, publicKey = secret } =
      alg === 'HS256' ? {} : await jose.generateKeyPair(alg, { extractable: true })
    const signed = await app.call('sign', {
      alg,
      signing: await jose.exportJWK(privateKey),
      verifying: await jose.exportJWK(publicKey),
      token: await new jose.SignJWT({ sub: 'ana' }).setProtectedHeader({ alg }).sign(privateKey),
    })
    assert.equal((await jose.jwtVerify(signed, publicKey)).payload.sub, 'ana')
  })

test('zod validates a time, and luxon moves it into daylight saving time', async () => {
  const args = { time: '2026-03-28T08:00:00Z', zone: 'Europe/Berlin' }
  assert.equal(await app.call('localTime', args), '2026-03-29T09:00:00.000+02:00')
  await assert.rejects(app.call('localTime', { ...args, time: 'noon' }))
})

test('aws4fetch signs an S3 request as it does in Node.js', async () => {
  const credentials = { accessKeyId: 'a', secretAccessKey: 'b', service: 's3', region: 'eu-west-1' }
  const init = { method: 'PUT', body: 'é', aws: { datetime: '20260101T000000Z' } }
  const url = `${base}/bucket/a é.txt`
  const expected = await (await new AwsClient(credentials).fetch(url, init)).json()
  assert.deepEqual(await app.call('store', { credentials, url, init }), expected)
})

test('hono routes a multipart request and responds with a stream', async () => {
  const body = new FormData()
  body.set('file', new Blob(['text']), 'é.txt')
  const response = await fetch(`${url}/acme/sandbox/_functions/api/7`, { method: 'POST', body })
  assert.equal(await response.text(), '7 é.txt text')
})

test('call rejects an endpoint', () => assert.rejects(app.call('api'), /is an endpoint/))

test('a dynamic import of an unavailable Node.js module fails only when it runs', async () => {
  assert.match(await app.call('guarded'), /use a web API/)
})
