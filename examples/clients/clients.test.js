// Generates clients from an application's complete OpenAPI document, and runs the examples.
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { after, test } from 'node:test'
import openapiTS, { astToString } from 'openapi-typescript'
import ts from 'typescript'
import { oneTimeCode } from '../../sdk/test/authenticators.js'
import { start } from '../../sdk/test/server.js'

const url = await start()
mkdirSync('shop', { recursive: true })
after(() => rmSync('shop', { recursive: true }))

function exec(program, args, env) {
  return new Promise((resolve, reject) =>
    execFile(program, args.split(' '), { env: { ...process.env, ...env } }, (error, out) =>
      error ? reject(new Error(error.message + out)) : resolve(),
    ),
  )
}

async function request(method, path, token, body) {
  const headers = token ? { Authorization: 'Bearer ' + token } : {}
  const response = await fetch(url + path, { method, headers, body: JSON.stringify(body) })
  const text = await response.text()
  assert.equal(response.status, 200, `${method} ${path}: ${text}`)
  return JSON.parse(text)
}

const password = 'sunny-day-1'
const signIn = async (base, username) =>
  (await request('POST', base + '/token', '', { grant_type: 'password', username, password }))
    .access_token
const owner = { username: 'dana', name: 'Dana', email: 'dana@example.org', password }
await request('POST', '/management/orgs', '', { organization: 'acme', ...owner })
const admin = await signIn('/management', 'dana')

/** Creates an application with a schema, a function and a user who has a second factor. */
async function createApplication(name) {
  const app = '/acme/' + name
  await request('POST', '/management/orgs/acme/apps', admin, { name })
  const permission = 'get,post,put:/**'
  await request('POST', app + '/roles/default/permissions', admin, { permission })
  await request('PUT', app + '/items/_settings', admin, {
    uniqueName: true, // The function finds an item by its name, whoever owns it.
    defaults: { stock: 2, note: 'new' },
    schema: {
      type: 'object',
      required: ['name', 'price', 'stock'],
      properties: {
        name: { type: 'string' },
        price: { type: 'number' },
        stock: { type: 'integer' },
        note: { type: 'string' },
      },
    },
  })
  // The types of this collection are inferred.
  await request('POST', app + '/orders', admin, [
    { item: 'a', tags: [] },
    { item: 1, at: [null] },
  ])
  const deploy = `deploy functions --url ${url} --org acme --app ${name}`
  await exec(process.env.TRELLIS, deploy, { TRELLIS_TOKEN: admin })
  await request('POST', app + '/users', admin, { username: 'ana', password })
  const user = await signIn(app, 'ana')
  const { secret } = (await request('POST', app + '/users/me/_mfa', user, { password })).data
  await request('PUT', app + '/users/me/_mfa', user, { mfa_code: oneTimeCode(secret) })
  const document = await request('GET', app + '/openapi.json', admin)
  return { base: url + app, document, nextCode: () => oneTimeCode(secret, 1) }
}

test('the Go examples work with a client from oapi-codegen', async () => {
  const { base, document, nextCode } = await createApplication('golang')
  writeFileSync('shop/openapi.json', JSON.stringify(document))
  await exec('go', 'tool oapi-codegen -config oapi-codegen.yaml shop/openapi.json')
  // Compile first, because a one-time code could expire during the build.
  await exec('go', 'test -c -vet=off -gcflags=./...=-l -o shop/example.test')
  await exec('shop/example.test', '-test.timeout=5m', { APP_URL: base, MFA_CODE: nextCode() })
})

test('the TypeScript example works with types from openapi-typescript', async () => {
  const { base, document, nextCode } = await createApplication('typescript')
  const transform = (schema) =>
    schema.format === 'binary' ? ts.factory.createTypeReferenceNode('Blob') : undefined
  writeFileSync(
    'shop/types.ts',
    astToString(await openapiTS(document, { transform, defaultNonNullable: false })),
  )
  const options = '--strict --skipLibCheck --target es2022 --module nodenext --outDir shop'
  await exec('node_modules/.bin/tsc', options + ' example.ts')
  const { run } = await import('./shop/example.js')
  await run(base, nextCode(), assert.deepEqual)
})

test('the guide shows the tested code', () => {
  const guide = readFileSync('../../docs/guides/other-languages.md', 'utf8')
  const blocks = (language) =>
    [...guide.matchAll(/^```(\w+)\n(.*?)^```/gms)]
      .filter((m) => m[1] === language)
      .map((m) => m[2])
      .join('\n')
  const source = readFileSync('example.go', 'utf8')
  assert.equal(blocks('go'), source.slice(source.indexOf('type client')))
  assert.ok(blocks('yaml').endsWith(readFileSync('oapi-codegen.yaml', 'utf8')))
})
