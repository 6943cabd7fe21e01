// Runs common tools on the OpenAPI documents, the generated types and the MCP tool schemas.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { Client } from '@modelcontextprotocol/sdk/client/index.js'
import { StdioClientTransport } from '@modelcontextprotocol/sdk/client/stdio.js'
import Ajv from 'ajv'
import Ajv2020 from 'ajv/dist/2020.js'
import { collectionNames, properties, schemas } from './awkward.js'
import { start } from './server.js'

const local = (path) => fileURLToPath(new URL(path, import.meta.url))
const dir = mkdtempSync(join(tmpdir(), 'trellis-generated-'))
const write = (name, text) => writeFileSync(join(dir, name), text)
const env = { ...process.env, REDOCLY_TELEMETRY: 'off', REDOCLY_SUPPRESS_UPDATE_NOTICE: 'true' }
const documents = {}
let url, appFlags

/** Runs a program in the temporary directory, and returns its standard output. */
function run(program, ...args) {
  return new Promise((resolve, reject) =>
    execFile(program, args, { cwd: dir, env, maxBuffer: 64 << 20 }, (error, stdout, stderr) =>
      error
        ? reject(new Error(`${program}: ${(stdout + stderr).slice(0, 6000)}`))
        : resolve(stdout),
    ),
  )
}
const tool = (name, ...args) => run(local('../node_modules/.bin/' + name), ...args)

async function request(method, path, body) {
  const headers = env.TRELLIS_TOKEN ? { Authorization: 'Bearer ' + env.TRELLIS_TOKEN } : {}
  const response = await fetch(url + path, { method, headers, body: JSON.stringify(body) })
  const text = await response.text()
  assert.equal(response.status, 200, `${method} ${path}: ${text}`)
  return JSON.parse(text)
}

const stored = {}
before(async () => {
  url = await start()
  appFlags = ['--url', url, '--org', 'acme', '--app', 'sandbox']
  const owner = { username: 'dana', password: 's3same-s3same' }
  await request('POST', '/management/orgs', {
    ...owner,
    organization: 'acme',
    name: 'Dana',
    email: 'dana@example.org',
  })
  const signIn = await request('POST', '/management/token', { ...owner, grant_type: 'password' })
  env.TRELLIS_TOKEN = signIn.access_token
  for (const name of collectionNames) {
    await request('POST', '/acme/sandbox/' + encodeURIComponent(name), properties)
  }
  for (const [name, { entity, ...settings }] of Object.entries(schemas)) {
    await request('PUT', `/acme/sandbox/${name}/_settings`, settings)
    const body = { to: { city: 'Oslo' }, ...entity }
    stored[name] = (await request('POST', '/acme/sandbox/' + name, body)).entities[0]
  }
  documents.app = await request('GET', '/acme/sandbox/openapi.json')
  documents.server = await request('GET', '/openapi.json')
  for (const name in documents) write(name + '.json', JSON.stringify(documents[name]))
})
after(() => rmSync(dir, { recursive: true, force: true }))

/** Returns the name of the component that describes the entities of a collection. */
const componentOf = (collection) =>
  Object.entries(documents.app.components.schemas).find(
    ([, schema]) => schema['x-collection'] === collection,
  )[0]

test('the linter accepts the OpenAPI documents', () =>
  tool('redocly', 'lint', '--extends=recommended', '--format=stylish', 'app.json', 'server.json'))

test('names remain distinct without case and punctuation', () => {
  for (const { paths, components } of Object.values(documents)) {
    const operations = Object.values(paths).flatMap(Object.values)
    const ids = operations.map((operation) => operation.operationId).filter(Boolean)
    for (const names of [ids, Object.keys(components.schemas)]) {
      const plain = names.map((name) => name.replace(/[^a-z0-9]/gi, '').toLowerCase())
      assert.equal(new Set(plain).size, names.length)
    }
  }
  const described = Object.values(documents.app.components.schemas).filter(
    (schema) => schema.allOf?.[1]?.properties?.['1st'],
  )
  assert.equal(described.length, collectionNames.length)
})

test('stored entities conform to their descriptions', () => {
  const ajv = new Ajv2020({ strict: false, validateFormats: false })
  ajv.addSchema({ components: documents.app.components }, 'app')
  for (const [name, entity] of Object.entries(stored)) {
    const validate = ajv.compile({ $ref: 'app#/components/schemas/' + componentOf(name) })
    assert.ok(validate(entity), `${name}: ${ajv.errorsText(validate.errors)}`)
    assert.ok(!validate({ ...entity, to: { city: 1 } }), name)
  }
})

test('the generated TypeScript compiles and has the declared types', async () => {
  for (const name in documents) await tool('openapi-typescript', name + '.json', '-o', name + '.ts')
  write('types.ts', await run(process.env.TRELLIS, 'types', ...appFlags))
  const cities = Object.keys(schemas).map(
    (name) => `
      same<NonNullable<Collections['${name}']['to']>['city'], string>(true)
      same<NonNullable<Schemas['${componentOf(name)}']['to']>['city'], string>(true)
      same<Schemas['${componentOf(name)}']['created'], number | undefined>(true)`,
  )
  write(
    'use.ts',
    `import { App } from ${JSON.stringify(local('../client.js'))}
    import type { components, paths } from './app.js'
    import type { Collections } from './types.js'
    type Schemas = components['schemas']
    type Same<A, B> = 0 extends 1 & A ? false : [A, B] extends [B, A] ? true : false
    declare function same<A, B>(result: Same<A, B>): void
    ${cities.join('')}
    same<Collections['invoices']['note'], string | null | undefined>(true)
    same<Collections['invoices']['tags'], Record<string, number> | undefined>(true)
    same<Collections['pets']['point'], [string, string] | undefined>(true)
    same<Collections['pets']['size'], 's' | 'l' | undefined>(true)
    same<NonNullable<Collections['pets']['animal']>['kind'], 'cat' | 'dog'>(true)
    same<Collections['shipments']['by'], 'air' | 'sea'>(true)
    same<Collections['shipments']['flight'], string | undefined>(true)
    same<Collections['records']['1st'], boolean | undefined>(true)
    same<Collections['pets']['metadata']['distance'], number | undefined>(true)
    const extra: Schemas['type.pet']['extra'] = { a: 1 }
    type Body = NonNullable<paths['/orders']['post']['requestBody']>['content']['application/json']
    same<NonNullable<Body['to']>['city'], string>(true)
    new App<Collections>('/acme/sandbox').collection('orders').create({ to: { city: 'Oslo' } })`,
  )
  const options = '--strict --noEmit --skipDefaultLibCheck --target es2022 --module preserve'
  await tool('tsc', ...options.split(' '), 'use.ts', 'server.ts')
})

/** Checks the restrictions that OpenAI, Gemini and VS Code place on the schema of a tool. */
function assertPortable(schema, path) {
  const keywords =
    /^(type|description|enum|properties|required|additionalProperties|items|minItems|minimum|maximum)$/
  for (const keyword in schema) assert.match(keyword, keywords, path)
  assert.match(schema.type, /^(object|array|string|integer|number|boolean)$/, path)
  if (schema.enum) assert.equal(schema.type, 'string', path)
  if (schema.type === 'array') assertPortable(schema.items, path + '[]')
  if (schema.type !== 'object') return
  assert.equal(schema.additionalProperties, false, path)
  assert.notDeepEqual(schema.properties ?? {}, {}, path)
  for (const [name, property] of Object.entries(schema.properties)) {
    assert.match(name, /^[a-zA-Z_]\w{0,63}$/, path)
    assertPortable(property, `${path}.${name}`)
  }
}

test('strict MCP clients accept the tools', async (t) => {
  const client = new Client({ name: 'test', version: '1' })
  const args = ['mcp', '--write', ...appFlags]
  await client.connect(new StdioClientTransport({ command: process.env.TRELLIS, args, env }))
  t.after(() => client.close())
  const add = [{ property: 'count', amount: 2 }]
  const calls = {
    change: [
      { operations: [{ method: 'PUT', path: '/boxes/a', body: '{"size":{"w":1}}', add }] },
      /"count":2/,
    ],
    collections: [{ collection: 'boxes' }, /size\?: \{ w\?: number \}/],
    query: [{ path: 'boxes', limit: 1 }, /"size":\{"w":1\}/],
  }
  const { tools } = await client.listTools()
  assert.deepEqual(
    tools.map(({ name }) => name),
    Object.keys(calls),
  )
  for (const { name, description, inputSchema } of tools) {
    assert.match(name, /^[a-z][a-z0-9_-]{0,63}$/)
    assert.ok(description.length <= 1024, name)
    assert.equal(inputSchema.type, 'object')
    assertPortable(inputSchema, name)
    const [input, want] = calls[name]
    for (const Validator of [Ajv, Ajv2020]) {
      assert.ok(new Validator({ strict: true }).validate(inputSchema, input), name)
    }
    const result = await client.callTool({ name, arguments: input })
    assert.match(result.content[0].text, want)
  }
})
