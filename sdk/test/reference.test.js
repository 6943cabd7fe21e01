// Tests of the titles and SDK samples that the API reference adds to the OpenAPI documents.
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { annotate } from '../../web/docs/annotate.js'
import { samples } from '../../web/docs/samples.js'
import { titles } from '../../web/docs/titles.js'
import { setUpOrganization } from './server.js'

const here = (path) => fileURLToPath(new URL(path, import.meta.url))
const { url, management, connect } = await setUpOrganization()

/** Returns the operations that the reference displays, keyed by method and path. */
async function operationsOf(app = '') {
  const headers = { Authorization: 'Bearer ' + management.token }
  const spec = await (await fetch(`${url}${app}/openapi.json`, { headers })).json()
  annotate(spec, url, app)
  const entries = Object.entries(spec.paths).flatMap(([path, item]) =>
    Object.entries(item).map(([method, operation]) => [
      `${method.toUpperCase()} ${path}`,
      operation,
    ]),
  )
  return new Map(entries.filter(([, operation]) => operation.tags))
}

test('every operation has a short title', async () => {
  const operations = [...(await operationsOf()).values()]
  const long = operations.filter(({ summary }) => summary.length > 40).map((o) => o.description)
  assert.deepEqual(long, [], 'add titles to web/docs/titles.js')
  const isUnused = (key) => !operations.some(({ description }) => description.startsWith(key))
  assert.deepEqual(Object.keys(titles).filter(isUnused), [], 'update web/docs/titles.js')
})

test('the SDK samples compile, and send the request that they document', async (t) => {
  await management.createApplication('acme', { name: 'demo', access: 'owner' })
  const { config } = await management.getConfig('acme', 'demo')
  const teams = { invitationUrl: 'https://example.com/join' }
  await management.applyConfig('acme', 'demo', { ...config, teams })
  await management.functions('acme', 'demo').deploy({
    code: `import { query } from 'trellis'
      export const greet = query({ allow: 'anyone' }, (ctx, { name }) => 'Hello, ' + name)`,
  })
  const ann = connect('demo')
  await ann.signUp({ username: 'ann', password: 'ann-secret', email: 'ann@example.com' })
  await ann.collection("cook's-notes").create({ name: 'NAME_OR_UUID' })

  // The last general sample changes the password, so those of the application run first.
  const general = await operationsOf()
  const own = await operationsOf('/acme/demo')
  const notes = [...own.keys()].find((route) => route.includes('-notes')).split(/[ /]+/)[1]
  const routes = [
    ...['POST', 'GET'].map((method) => `${method} /${notes}`),
    ...['GET', 'PUT', 'DELETE'].map((method) => `${method} /${notes}/{entity}`),
    'POST /users',
    ...Object.keys(samples),
  ]
  const dir = mkdtempSync(join(tmpdir(), 'trellis-reference-'))
  t.after(() => rmSync(dir, { recursive: true }))
  for (const file of ['client.js', 'client.d.ts']) copyFileSync(here('../' + file), join(dir, file))
  const files = routes.map((route, i) => {
    const [{ lang, source }] = (own.get(route) ?? general.get(route))['x-codeSamples']
    assert.equal(lang, 'javascript', route)
    const exports = source.includes('const unsubscribe') ? '\nexport { unsubscribe }' : ''
    const file = join(dir, `sample${i}.mjs`)
    writeFileSync(file, source.replace('@trellisdb/client', './client.js') + exports)
    return file
  })
  writeFileSync(join(dir, 'package.json'), '{"type":"module"}')
  const flags = '--noEmit --strict --allowJs --checkJs --skipLibCheck --module nodenext'.split(' ')
  execFileSync(here('../node_modules/.bin/tsc'), [...flags, ...files], {
    cwd: dir,
    stdio: 'inherit',
  })

  const send = fetch
  let succeeded, onLog
  t.mock.method(console, 'log', () => onLog())
  t.mock.method(globalThis, 'fetch', async (target, init) => {
    const response = await send(target, init)
    const path = decodeURIComponent(new URL(target).pathname)
    if (response.ok) succeeded.push(`${init?.method ?? 'GET'} ${path}`)
    return response
  })
  for (const [i, route] of routes.entries()) {
    succeeded = []
    const logged = new Promise((resolve) => (onLog = resolve))
    const { unsubscribe } = await import(pathToFileURL(files[i]).href)
    if (unsubscribe) await logged.then(unsubscribe)
    const path = decodeURIComponent(own.has(route) ? route.replace(' ', ' /acme/demo') : route)
    const pattern = new RegExp(`^${path.replace(/\{\w+\}/g, '[^/]+')}$`)
    assert.ok(
      succeeded.some((request) => pattern.test(request)),
      `${route} sent ${succeeded}`,
    )
  }
})
