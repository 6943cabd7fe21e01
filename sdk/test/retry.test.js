import assert from 'node:assert/strict'
import { once } from 'node:events'
import http from 'node:http'
import { test } from 'node:test'
import { App, TooManyRequestsError, UnavailableError } from '../client.js'
import { setUpOrganization } from './server.js'

const { url } = await setUpOrganization()

/**
 * Starts a proxy that injects one of `faults` into each request, in order. Later requests are
 * forwarded unchanged.
 */
async function proxy(t, ...faults) {
  const seen = []
  const server = http
    .createServer(async (request, response) => {
      const fault = faults.shift()
      seen.push(`${request.method} ${request.headers['idempotency-key'] ?? ''}`)
      if (fault === 'reset') return request.socket.destroy()
      if (typeof fault === 'object') {
        request.resume()
        response.writeHead(fault.status, fault.headers)
        return response.end(fault.body)
      }
      const chunks = await request.toArray()
      const {
        authorization = '',
        'content-type': type = '',
        'idempotency-key': key = '',
      } = request.headers
      const real = await fetch(url + request.url, {
        method: request.method,
        headers: { authorization, 'content-type': type, 'idempotency-key': key },
        body: chunks.length ? Buffer.concat(chunks) : undefined,
      })
      const body = Buffer.from(await real.arrayBuffer())
      // The write was applied, but the response is lost.
      if (fault === 'drop-response') return request.socket.destroy()
      response.writeHead(real.status, { 'Content-Type': 'application/json' })
      if (fault === 'truncate')
        return response.write(body.subarray(0, 20), () => request.socket.destroy())
      response.end(body)
    })
    .listen(0, '127.0.0.1')
  await once(server, 'listening')
  t.after(() => server.close().closeAllConnections())
  return { address: `http://127.0.0.1:${server.address().port}`, seen }
}

const unavailable = {
  status: 503,
  headers: { 'Retry-After': '1' },
  body: '{"error":"no_quorum","error_description":"no majority"}',
}

test('applies a write once despite lost responses', async (t) => {
  const { address, seen } = await proxy(t, 'drop-response', 'reset', unavailable, 'truncate', {
    status: 502,
    body: '<h1>Bad gateway</h1>',
  })
  const entity = await new App(address + '/acme/sandbox')
    .collection('once')
    .create({ text: 'only one' })
  assert.equal(entity.text, 'only one')
  assert.equal(seen.length, 6)
  assert.equal(new Set(seen).size, 1)
  assert.equal((await new App(url + '/acme/sandbox').collection('once').all()).length, 1)
})

test('retries an upload with the same body', async (t) => {
  const { address, seen } = await proxy(t, 'pass', 'drop-response')
  const items = new App(address + '/acme/sandbox').collection('files')
  await items.create({ name: 'a' })
  const entity = await items.upload('a', new Blob(['text']), { onProgress() {} })
  assert.equal(entity['file-metadata']['content-length'], 4)
  assert.equal(seen.length, 3)
})

test('reports the missing parts of a replayed response', async (t) => {
  const items = new App(url + '/acme/sandbox').collection('replays')
  const create = () => items.create({ text: 'x'.repeat(5000) }, { idempotencyKey: 'large' })
  const first = await create()
  await items.delete(first)
  const again = await create()
  assert.deepEqual(
    [again.uuid, again.metadata.truncated, again.text],
    [first.uuid, true, undefined],
  )

  const truncated = { status: 200, body: '{"action":"post","entities":[],"truncated":true}' }
  const app = new App((await proxy(t, truncated, truncated)).address + '/acme/sandbox')
  await assert.rejects(app.call('checkout'), { code: 'result_unavailable' })
  await app.request('POST', '/items')
})

test('fails over to the next node immediately', async (t) => {
  const down = await proxy(t, 'reset', 'reset', 'reset', 'reset')
  const healthy = await proxy(t)
  const app = new App(down.address + '/acme/sandbox', { nodes: [healthy.address + '/'] })
  await app.collection('things').create([{ a: 1 }])
  await app.collection('things').all()
  assert.deepEqual([down.seen.length, healthy.seen.length], [1, 2])
})

test('stops retrying after the timeout or on abort', async (t) => {
  const { address, seen } = await proxy(t, {
    status: 429,
    headers: { 'Retry-After': '60' },
    body: '{"error":"too_many_requests"}',
  })
  const items = new App(address + '/acme/sandbox').collection('items')
  await assert.rejects(
    items.all(),
    (error) => error instanceof TooManyRequestsError && error.retryAfter === 60,
  )
  assert.equal(seen.length, 1)
  const unreachable = new App('http://127.0.0.1:1/acme/sandbox', { retryTimeout: 300 })
  await assert.rejects(
    unreachable.collection('items').all(),
    (error) => error instanceof UnavailableError && error.code === 'no_answer',
  )
  const stop = AbortSignal.timeout(50)
  await assert.rejects(
    new App('http://127.0.0.1:1/acme/sandbox').collection('items').page({ signal: stop }),
    { name: 'TimeoutError' },
  )
})
