import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { App, InvalidError, Management, UnavailableError, ql } from '../client.js'
import { start } from './server.js'

test('ErrorCode lists every server error code', () => {
  const read = (path) => readFileSync(new URL(path, import.meta.url), 'utf8')
  const codes = [...read('../../internal/fault/fault.go').matchAll(/^\t\w+ +Code = "(\w+)"/gm)].map(
    ([, code]) => code,
  )
  assert.ok(codes.length > 50)
  const known = read('../src/errors.ts')
  assert.deepEqual(
    codes.filter((code) => !known.includes(`'${code}'`)),
    [],
  )
})

test('the server serves client.js and client.d.ts', async () => {
  const url = await start()
  const response = await fetch(url + '/client.js', { headers: { Origin: 'https://pages.example' } })
  assert.equal(response.headers.get('Content-Type'), 'text/javascript; charset=utf-8')
  assert.equal(response.headers.get('Access-Control-Allow-Origin'), 'https://pages.example')
  assert.equal(
    await response.text(),
    readFileSync(new URL('../client.js', import.meta.url), 'utf8'),
  )
  assert.equal(
    (
      await fetch(url + '/client.js', {
        headers: { 'If-None-Match': response.headers.get('ETag') },
      })
    ).status,
    304,
  )
  assert.match(await (await fetch(url + '/client.d.ts')).text(), /class App/)
  await assert.rejects(
    new Management(url).createOrganization({
      organization: 'client.js',
      username: 'x',
      name: 'x',
      email: 'x@example.org',
      password: 'secret',
    }),
    InvalidError,
  )
})

test('App rejects a URL without an organization and an application', () => {
  for (const address of ['http://127.0.0.1:8080', 'http://127.0.0.1:8080/acme', '/acme/todo'])
    assert.throws(() => new App(address), TypeError)
})

test('retryTimeout limits the retries', async () => {
  for (const options of [{ retryTimeout: 0 }]) {
    let attempts = 0
    // Only the first attempt fails, so a client that ignored the option would retry and succeed.
    const fetch = async () => new Response('{"entities":[]}', { status: attempts++ ? 200 : 503 })
    const app = new App('http://127.0.0.1:1/acme/todo', { ...options, fetch })
    await assert.rejects(app.collection('todos').all(), UnavailableError)
    assert.equal(attempts, 1)
  }
})

test('ql nests subqueries, and accepts entities as values', () => {
  const inner = ql`select a from b where c = ${{ uuid: "x'" }}`
  const text = String.raw`a not in (select a from b where c = 'x\'')`
  assert.equal(ql`a not in ${inner}`.text, text)
  assert.equal(ql`a not in (${inner})`.text, text)
  assert.equal(ql`${inner}`.text, inner.text)
  assert.equal(ql`a in ${[{ uuid: 'x' }, 'y']}`.text, "a in ('x', 'y')")
  assert.equal(ql`a = ${{ uuid: '*' }}`.text, "a in ('*')")
  assert.throws(() => ql`a = ${{ text: '1 or true' }}`, TypeError)
})

test('a long transfer is retried a limited number of times', async (t) => {
  let now = Date.now()
  t.mock.method(Date, 'now', () => now)
  for (const [request, expected] of [
    [(pets) => pets.upload('cat', new Blob(['meow'])), 4],
    [(pets) => pets.download('cat'), 4],
    [(pets) => pets.create({ name: 'cat' }), 1],
  ]) {
    const keys = []
    const fetch = async (_, { headers }) => {
      keys.push(headers['Idempotency-Key'])
      now += 22_000
      throw new TypeError('connection lost')
    }
    const pets = new App('http://localhost/acme/sandbox', { fetch }).collection('pets')
    await assert.rejects(request(pets), { code: 'no_answer' })
    assert.deepEqual(keys, Array(expected).fill(keys[0]))
  }
})

test('a failed retry keeps the result of an earlier attempt', async (t) => {
  let now = Date.now()
  t.mock.method(Date, 'now', () => now)
  const results = [{ entities: [{ uuid: 'a' }] }, {}]
  const fetch = async () => {
    now += 15_000
    return Response.json({ error: 'disk_full', ...results.shift() }, { status: 503 })
  }
  const pets = new App('http://localhost/acme/sandbox', { fetch }).collection('pets')
  await assert.rejects(pets.create([{ n: 1 }, { n: 2 }]), { entities: [{ uuid: 'a' }] })
  assert.equal(results.length, 0)
})
