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
