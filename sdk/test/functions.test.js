import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { App } from '../client.js'

const here = (path) => fileURLToPath(new URL(path, import.meta.url))

test('functions and their callers type-check without a tsconfig.json', (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'trellis-functions-'))
  t.after(() => rmSync(dir, { recursive: true }))
  // Create the files that "trellis deploy" writes.
  cpSync(here('functions'), dir, { recursive: true })
  cpSync(here('../../cmd/trellis/internal/bundle/trellis.d.ts'), join(dir, 'trellis.d.ts'))
  cpSync(here('../client.d.ts'), join(dir, 'trellis-client.d.ts'))
  for (const name of ['react.d.ts', 'offline.d.ts']) {
    const types = readFileSync(here('../' + name), 'utf8')
    writeFileSync(join(dir, name), types.replaceAll('./client.js', './trellis-client.js'))
  }
  const types = join(dir, 'node_modules/@types/trellis')
  mkdirSync(types, { recursive: true })
  writeFileSync(join(types, 'index.d.ts'), '/// <reference path="../../../trellis.d.ts" />\n')
  const args = ['--strict', '--noEmit', '--skipDefaultLibCheck', join(dir, 'frontend.ts')]
  // Run in an empty directory, so that only the import can lead to the declarations.
  const cwd = mkdtempSync(join(tmpdir(), 'trellis-empty-'))
  t.after(() => rmSync(cwd, { recursive: true }))
  execFileSync(here('../node_modules/.bin/tsc'), args, { cwd, stdio: 'inherit' })
})

test('call retries with one key, but not after a rejection or a failure', async () => {
  const keys = []
  const responses = [
    [503, { error: 'overloaded' }],
    [400, { error: 'rejected', reason: 'sold_out' }],
    [500, { error: 'function_failed', run: 'r1' }],
  ]
  const app = new App('http://example.com/acme/shop', {
    retryTimeout: 600_000,
    async fetch(_, { headers }) {
      keys.push(headers['Idempotency-Key'])
      const [status, body] = responses.shift() ?? [200, {}]
      return new Response(JSON.stringify(body), { status })
    },
  })
  await assert.rejects(app.call('order'), { name: 'RejectedError', reason: 'sold_out' })
  await assert.rejects(app.call('order'), { name: 'FunctionFailedError', run: 'r1' })
  assert.deepEqual(
    keys.map((key) => key === keys[0]),
    [true, true, false],
  )
})
