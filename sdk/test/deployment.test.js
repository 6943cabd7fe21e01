import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { FunctionFailedError, NotAllowedError, NotFoundError, RejectedError } from '../client.js'
import { setUpOrganizationAt } from './organization.js'
import { start } from './server.js'

const url = await start()
const { org, management, connect } = await setUpOrganizationAt([url])
const here = (path) => new URL(path, import.meta.url)

const code = `import { action, after, mutation, query, Rejection } from 'trellis'
export const echo = query({ allow: 'anyone' }, (ctx, args) => { console.log('hi'); return args })
export const deny = mutation({ allow: 'anyone' }, () => { throw new Rejection('no', 'Not today') })
export const crash = mutation({ allow: 'anyone' }, () => { throw new Error('private detail') })
export const secret = action((ctx) => ctx.secrets.KEY)
export const mark = mutation((ctx) => ctx.collection('marks').add('total', { n: 1 }))
export const loop = after('marks', (ctx) => ctx.collection('marks').add('total', { n: 1 }))
export const later = mutation((ctx) => ctx.schedule(mark, {}, { at: Date.now() + 86_400_000 }))`

test('the client deploys, calls and manages functions', async () => {
  const functions = management.functions(org, 'sandbox')
  const guest = connect()
  const admin = management.app(org, 'sandbox')
  await assert.rejects(functions.deployment(), NotFoundError)
  assert.equal((await functions.deploy({ code })).functions.length, 7)
  assert.equal((await functions.deployment()).code, code)

  assert.deepEqual(await guest.call('echo'), {})
  for (const value of [{ a: [1] }, [], 'text', '', 0, false, null])
    assert.deepEqual(await guest.call('echo', value), value)
  const rejected = await guest.call('deny').catch((error) => error)
  assert.ok(rejected instanceof RejectedError)
  assert.deepEqual([rejected.reason, rejected.message], ['no', 'Not today'])
  const failed = await guest.call('crash').catch((error) => error)
  assert.ok(failed instanceof FunctionFailedError)
  assert.doesNotMatch(failed.message, /private detail/)
  const { runs, unreachable } = await functions.logs({ function: 'crash' })
  assert.deepEqual([runs.map((run) => run.id), unreachable], [[failed.run], []])
  assert.match(runs[0].error, /private detail/)

  await functions.setSecret('KEY', 'value')
  assert.deepEqual(await functions.secrets(), ['KEY'])
  await assert.rejects(guest.call('secret'), NotAllowedError)
  assert.equal(await admin.call('secret'), 'value')
  await functions.deleteSecret('KEY')
  assert.equal(await admin.call('secret'), null)

  await admin.call('later')
  await admin.call('later')
  const first = await functions.calls({ state: 'waiting', limit: 1 })
  const second = await functions.calls({ state: 'waiting', limit: 1, cursor: first.cursor })
  await functions.deleteCall(first.calls[0].id)
  await assert.rejects(functions.retryCall(second.calls[0].id), /has not failed/)
  await functions.deleteCall(second.calls[0].id)
  assert.deepEqual((await functions.calls()).calls, [])

  // A trigger that changes its own entity leaves a failed call at the depth limit.
  await admin.call('mark')
  let failedCall
  while (!(failedCall = (await functions.calls({ state: 'failed' })).calls[0]))
    await new Promise((done) => setTimeout(done, 50))
  await functions.retryCall(failedCall.id)

  await admin.collection('gauges').create({ n: 1 })
  const migrations = {
    code: `import { migration } from 'trellis'
      export const double = migration({ collection: 'gauges' }, (ctx, e) => ({ ...e, n: 2 * e.n }))`,
  }
  assert.equal((await functions.dryRunMigrations(migrations)).changed, 1)
  for (const start of [
    () => functions.deploy(migrations),
    () => functions.rerunMigration('double'),
  ]) {
    await start()
    while ((await functions.migrations())[0].state !== 'finished')
      await new Promise((done) => setTimeout(done, 50))
  }
  await functions.retryMigration('double')
  await assert.rejects(functions.cancelMigration('double'), /has finished/)
  assert.equal((await admin.collection('gauges').first()).n, 4)

  await functions.undeploy()
  await assert.rejects(admin.call('echo'), NotFoundError)
})

function temporaryDirectory(t) {
  const dir = mkdtempSync(join(tmpdir(), 'trellis-deployment-'))
  t.after(() => rmSync(dir, { recursive: true }))
  return dir
}

test('the functions in the guides compile in strict mode', (t) => {
  const dir = temporaryDirectory(t)
  const write = (name, text) => (writeFileSync(join(dir, name), text), name)
  const types = readFileSync(here('../../cmd/trellis/internal/bundle/trellis.d.ts'))
  write('trellis-client.d.ts', readFileSync(here('../client.d.ts')))
  const guides = here('../../docs/guides/')
  const files = readdirSync(guides).flatMap((page) => {
    const text = readFileSync(new URL(page, guides), 'utf8')
    const blocks = [...text.matchAll(/^```ts\n(\/\/ functions\/.*?)^```/gms)]
    return blocks.map(([, code], i) => write(`${page}${i}.ts`, code))
  })
  assert.ok(files.length >= 8)
  const options = ['--strict', '--noEmit', '--skipLibCheck', '--target', 'es2022']
  const tsc = fileURLToPath(here('../node_modules/.bin/tsc'))
  execFileSync(tsc, [...options, write('trellis.d.ts', types), ...files], {
    cwd: dir,
    stdio: 'inherit',
  })
})

test('the client deploys and rolls back a site', async (t) => {
  const dir = mkdtempSync(join(tmpdir(), 'site-'))
  t.after(() => rmSync(dir, { recursive: true }))
  writeFileSync(join(dir, 'index.html'), 'home')
  const archive = new Blob([execFileSync('tar', ['-czC', dir, '.'])])
  const site = management.site(org, 'sandbox')
  assert.equal(await site.deploy(archive), 1)
  writeFileSync(join(dir, '.env'), 'secret')
  const withSecret = new Blob([execFileSync('tar', ['-czC', dir, '.'])])
  const warnings = []
  assert.equal(await site.deploy(withSecret, { onWarning: (text) => warnings.push(text) }), 2)
  assert.deepEqual(warnings, ['skipped hidden .env'])
  assert.equal(await site.rollBack(), 1)
  assert.equal(await site.rollBack(2), 2)
  assert.equal((await site.status()).releases.length, 2)
  await site.undeploy()
  await assert.rejects(site.rollBack(), NotFoundError)
})
