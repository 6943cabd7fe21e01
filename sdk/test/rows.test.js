import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ConflictError } from '../client.js'
import { setUpOrganizationAt } from './organization.js'
import { start } from './server.js'

const { org, management } = await setUpOrganizationAt([await start()])

test('the client exports columns and imports the edited file', async () => {
  const prices = management.app(org, 'sandbox').collection('prices')
  await prices.create({ name: 'tea', cents: 300, origin: 'Assam' })
  const ql = 'select name, cents'
  const file = await management.exportRows(org, 'sandbox', 'prices', { format: 'csv', ql })
  assert.equal(await file.text(), 'name,cents\ntea,300\n')

  const load = (text) =>
    management.importRows(org, 'sandbox', 'prices', text, { format: 'csv', key: 'name' })
  const { created, updated, errors } = await load('name,cents\ntea,350\ncocoa,420\njam,free\n')
  assert.deepEqual([created, updated, errors.map((e) => e.line)], [1, 1, [4]])
  const { cents, origin } = await prices.get('tea')
  assert.deepEqual([cents, origin], [350, 'Assam'])
  await assert.rejects(load('title\ntea\n'), ConflictError)
})

test('an import undoes later changes only if the options allow it', async () => {
  const stocks = management.app(org, 'sandbox').collection('stocks')
  await stocks.create({ name: 'tea', count: 1 })
  await stocks.create({ name: 'jam', count: 1 })
  const file = await management.exportRows(org, 'sandbox', 'stocks', { format: 'csv' })
  await stocks.update('tea', { count: 2 })
  await stocks.delete('jam')

  const load = async (options) => {
    const all = { format: 'csv', key: 'uuid', ...options }
    const result = await management.importRows(org, 'sandbox', 'stocks', file, all)
    return [result.created, result.updated, result.failed]
  }
  assert.deepEqual(await load(), [0, 0, 2])
  assert.deepEqual(await load({ allowRecreate: true, allowStale: true }), [1, 1, 0])
})

test('a dry run asks its questions, and a workbook keeps its types', async () => {
  const load = (collection, file, options) =>
    management.importRows(org, 'sandbox', collection, file, { format: 'csv', ...options })
  const file = 'zip,Tag\n01067,1/2/2026\n'
  const { preview } = await load('visits', file, { dryRun: true })
  assert.deepEqual(preview.questions[0].choices, ['dmy', 'mdy'])

  const phases = new Set()
  const onProgress = ({ phase, fraction }) => fraction === 1 && phases.add(phase)
  await load('visits', file, { dateOrder: 'dmy', columns: { Tag: 'day' }, onProgress })
  assert.deepEqual([...phases], ['upload', 'import'])
  const workbook = await management.exportRows(org, 'sandbox', 'visits', { format: 'xlsx' })
  await load('trips', workbook, { format: 'xlsx' })
  const [{ zip, day }] = await management.app(org, 'sandbox').collection('trips').all()
  assert.deepEqual([zip, day], ['01067', '2026-02-01'])
})
