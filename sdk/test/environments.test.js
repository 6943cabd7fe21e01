// Runs the client in the state of front-end frameworks and in limited JavaScript runtimes.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import http from 'node:http'
import { test } from 'node:test'
import vm from 'node:vm'
import { buildSync, transformSync } from 'esbuild'
import { compileModule } from 'svelte/compiler'
import { reactive, readonly, ref } from 'vue'
import { Management } from '../client.js'
import { latest, until } from './latest.js'
import { setUpOrganization } from './server.js'

const { url, connect } = await setUpOrganization()
const read = (path) => readFileSync(new URL(path, import.meta.url), 'utf8')

/** Uses the main features of a client. `wrap` is applied to each object before it is used. */
async function exercise(client, name, wrap = (value) => value) {
  const app = wrap(client)
  await app.signUp({ username: name, password: 's3same-pw' })
  const todos = wrap(app.collection(name))
  const results = latest(wrap(todos.find`due > ${new Date(0)} order by text`))
  const top = latest(wrap(todos.find`order by text`.limit(1)))
  try {
    const todo = await todos.create(wrap({ text: 'brød 🍞', due: new Date(), tags: ['a'] }))
    const batch = wrap(app.batch())
    batch.create(todos, { text: 'tea', due: new Date() })
    batch.update(todos, wrap(todo), { done: true })
    await batch.send()
    await results.until(() => results.texts === 'brød 🍞 tea' || results.errors.length)
    await top.until(() => top.texts === 'brød 🍞' || top.errors.length)
    assert.deepEqual([...results.errors, ...top.errors], [])
    assert.equal(await todos.count(), 2)
    await assert.rejects(wrap(app.teams).all(), ({ status }) => status >= 400)
    const controller = new AbortController()
    controller.abort()
    await assert.rejects(todos.all({ signal: controller.signal }), { name: 'AbortError' })
    const invalid = latest(todos.find`text <`)
    await invalid.until(() => invalid.errors.length)
    assert.equal(invalid.errors[0].code, 'query_parse')
  } finally {
    results.unsubscribe()
    top.unsubscribe()
  }
  await app.signOut()
}

test('the client works in Vue state and behind proxies', async () => {
  await exercise(connect(), 'reactives', (value) => reactive({ value }).value)
  await exercise(connect(), 'proxies', (value) => new Proxy(value, {}))
  assert.equal((await readonly(connect()).collection('proxies').all()).length, 2)
  const management = ref(new Management(url))
  await management.value.signIn('dana', 's3same')
  assert.equal(await management.value.app('acme', 'sandbox').collection('proxies').count(), 2)
})

test('the client works in Svelte state', async () => {
  const source =
    'export function wrap(value) { const state = $state({ value }); return state.value }'
  const { code } = compileModule(source, { generate: 'client' }).js
  const stdin = { contents: code, resolveDir: new URL('.', import.meta.url).pathname }
  const [{ text }] = buildSync({ stdin, bundle: true, format: 'esm', write: false }).outputFiles
  const { wrap } = await import('data:text/javascript,' + encodeURIComponent(text))
  await exercise(connect(), 'runes', wrap)
})

/** Evaluates the client in a new realm with the given globals, and returns a client. */
function loadWith(globals, polyfills = '') {
  const { code } = transformSync(read('../client.js'), { format: 'iife', globalName: 'trellis' })
  const common = { Date, Blob, console, setTimeout, clearTimeout, queueMicrotask }
  const context = vm.createContext({ ...common, ...globals })
  vm.runInContext(`${polyfills};\n${code}`, context)
  return new context.trellis.App(url + '/acme/sandbox')
}

test('the client needs only the globals of an edge worker', async () => {
  await exercise(loadWith({ fetch, AbortController, TextDecoder, crypto }), 'workers')
})

/** The subset of XMLHttpRequest that React Native's fetch polyfill and the client use. */
class XMLHttpRequest {
  readyState = 0
  status = 0
  responseText = ''
  headers = {}
  open(method, target) {
    this.request = http.request(target, { method })
  }
  setRequestHeader(name, value) {
    this.request.setHeader(name, value)
  }
  getResponseHeader(name) {
    return this.headers[name.toLowerCase()] ?? null
  }
  getAllResponseHeaders() {
    return Object.entries(this.headers)
      .map((header) => header.join(': '))
      .join('\r\n')
  }
  advance(readyState, event) {
    if (this.readyState === 4) return
    this.readyState = readyState
    this.onreadystatechange?.()
    this[event]?.()
  }
  send(body) {
    this.request.on('error', () => this.advance(4, 'onerror'))
    this.request.on('response', (response) => {
      Object.assign(this, { status: response.statusCode, headers: response.headers })
      this.advance(2)
      response.setEncoding('utf8').on('data', (text) => {
        this.responseText += text
        this.advance(3, 'onprogress')
      })
      response.on('close', () => this.advance(4, response.complete ? 'onload' : 'onerror'))
    })
    this.request.end(body ?? undefined)
  }
  abort() {
    this.advance(4, 'onabort')
    this.request.destroy()
  }
}

test("the client works with React Native's polyfills", async () => {
  // This realm has no streams, TextDecoder, crypto, URL or URLSearchParams.
  let streams = 0
  class CountingRequest extends XMLHttpRequest {
    open(method, target) {
      if (target.includes('/_changes')) streams++
      super.open(method, target)
    }
  }
  const polyfill = read('../node_modules/whatwg-fetch/dist/fetch.umd.js')
  const app = loadWith({ XMLHttpRequest: CountingRequest, AbortController }, polyfill)
  await exercise(app, 'natives')

  // XMLHttpRequest retains the whole response, so a long-lived stream is replaced.
  const large = app.collection('larges')
  const results = latest(large)
  await results.until(() => results.texts === '')
  const before = streams
  for (const letter of 'abcdef') {
    await large.upsert('one', { text: letter, padding: letter.repeat(1 << 20) })
    await results.until(() => results.texts === letter)
  }
  await until(() => streams > before)
  results.unsubscribe()
})
