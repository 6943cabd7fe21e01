import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import {
  ConflictError,
  FunctionFailedError,
  NotAllowedError,
  NotFoundError,
  RejectedError,
} from '../client.js'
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

const confirmed = { allowDestructive: true }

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
  await assert.rejects(functions.deploy(migrations), { code: 'confirmation_required' })
  await functions.deploy(migrations, confirmed)
  assert.equal((await functions.migrations())[0].state, 'finished')
  assert.equal((await admin.collection('gauges').first()).n, 2)

  await functions.undeploy()
  await assert.rejects(admin.call('echo'), NotFoundError)
})

/** Creates an application with so many seats that a request does not wait for their build. */
async function createLargeApplication(name) {
  const seats = (await management.createApplication(org, { name })).collection('seats')
  for (const first of [0, 600])
    await seats.create(Array.from({ length: 600 }, (_, i) => ({ row: first + i })))
  return seats
}

test('a deployment changes settings, functions and the site together', async (t) => {
  const seats = await createLargeApplication('hall')
  const deployments = management.deployments(org, 'hall')
  const site = management.site(org, 'hall')
  const dir = temporaryDirectory(t)
  writeFileSync(join(dir, 'index.html'), 'home')
  const { release, added } = await site.upload(new Blob([execFileSync('tar', ['-czC', dir, '.'])]))
  assert.equal(added, 1)
  const { config } = await management.getConfig(org, 'hall')
  const parts = {
    config: { ...config, collections: { seats: { unique: [['position']] } } },
    functions: {
      code: `import { migration } from 'trellis'
        export const rename = migration({ collection: 'seats', rename: { row: 'position' } })`,
    },
    site: release,
  }

  const duplicate = await seats.create({ row: 7 })
  const error = await deployments.wait(await deployments.create(parts, confirmed)).catch((e) => e)
  assert.ok(error instanceof ConflictError)
  assert.deepEqual([error.code, error.data.state], ['conflict', 'failed'])
  assert.equal(error.data.violations.first[0].collection, 'seats')
  assert.equal((await seats.get(duplicate.uuid)).row, 7)
  assert.equal((await site.status()).active, 0)

  await seats.delete(duplicate)
  const submitted = await deployments.create(parts, confirmed)
  const totals = []
  const onBuild = ({ progress }) => totals.push(progress.total)
  const result = await deployments.wait(submitted, { onBuild })
  if (submitted.state === 'building') assert.equal(totals[0], 1200)
  assert.deepEqual([result.state, result.changes], ['active', submitted.changes])
  assert.equal(await seats.find`position = 7`.count(), 1)
  assert.equal((await site.status()).active, release)
  const states = (await deployments.list()).map(({ state }) => state)
  assert.deepEqual(states, ['active', 'failed'])
  await assert.rejects(deployments.cancel(result.id), ConflictError)
})

test('widening access needs confirmation, and appears in the access report', async () => {
  const configure = (read, options) =>
    management.configure(org, 'sandbox', 'diaries', { rules: { read } }, options)
  await configure('n = 1')
  await management.app(org, 'sandbox').collection('diaries').create({ n: 2 })
  await assert.rejects(configure('n = 2', { allowDestructive: false }), {
    code: 'confirmation_required',
  })
  await configure('n = 2', { allowWidening: true })
  const row = ({ access }) => access.find(({ collection }) => collection === 'diaries')
  assert.equal(row(await management.accessReport(org, 'sandbox')).guest.read, 1)

  await configure('n = 1')
  const { config } = await management.getConfig(org, 'sandbox')
  config.collections.diaries.rules.read = 'n = 2'
  await assert.rejects(management.applyConfig(org, 'sandbox', config), ConflictError)
  const result = await management.applyConfig(org, 'sandbox', config, { allowWidening: true })
  assert.equal(row(result).widened, 1)
})

test('methods that deploy one part wait for the build, which can be canceled', async () => {
  const seats = await createLargeApplication('arena')
  const configure = (...args) => management.configure(org, 'arena', 'seats', ...args)
  const schema = { required: ['price'] }
  const error = await configure({ schema }, { allowDestructive: false }).catch((e) => e)
  assert.deepEqual([error.code, error.data.violations.tolerable], ['confirmation_required', 1200])
  assert.equal((await configure({ unique: [['row']] })).status.state, 'ready')

  const functions = management.functions(org, 'arena')
  const deployments = management.deployments(org, 'arena')
  const migrate = (rest) => ({
    code: `import { migration } from 'trellis'
      export const change = migration({ collection: 'seats', ${rest})`,
  })
  const slow = migrate('}, () => { for (let i = 0; i < 1e6; i++); }')
  let canceled
  const onBuild = ({ id }) => (canceled ??= deployments.cancel(id))
  await assert.rejects(functions.deploy(slow, { ...confirmed, onBuild }), /canceled by/)
  assert.equal((await canceled).state, 'failed')
  assert.equal((await functions.deploy(migrate('set: { price: 5 } }'), confirmed)).number, 1)
  assert.equal((await seats.first()).price, 5)
})

test('the error of a small build lists the violations', async () => {
  await management
    .app(org, 'sandbox')
    .collection('twins')
    .create([{ n: 1 }, { n: 1 }])
  await assert.rejects(
    management.configure(org, 'sandbox', 'twins', { unique: [['n']] }),
    (error) => error instanceof ConflictError && error.data.violations.count === 1,
  )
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
  const agents = '../../cmd/trellis/internal/app/starter-agents.md'
  const files = [...readdirSync(guides), agents].flatMap((page) => {
    const text = readFileSync(new URL(page, guides), 'utf8')
    const blocks = [...text.matchAll(/^```ts\n(\/\/ functions\/.*?)^```/gms)]
    return blocks.map(([, code], i) => write(`${page.split('/').pop()}${i}.ts`, code))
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
