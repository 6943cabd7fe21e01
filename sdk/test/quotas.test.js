import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NotAllowedError, QuotaExceededError } from '../client.js'
import { setUpOrganizationAt } from './organization.js'
import { start } from './server.js'

const { org, management, connect } = await setUpOrganizationAt([await start()])

test('the client sets quotas and reports when they are exceeded', async () => {
  await assert.rejects(management.setQuota(org, 'sandbox', { bytes: 1 }), NotAllowedError)
  const ann = connect()
  await ann.request('POST', '/users', { username: 'ann', password: 's3same-open' })
  const before = await management.setQuota(org, 'sandbox', { userBytes: 300 })
  assert.equal(before.userBytes, 300)

  await ann.signIn('ann', 's3same-open')
  await ann.collection('notes').create({ n: 1 })
  await assert.rejects(ann.collection('notes').create({ n: 2 }), QuotaExceededError)
  assert.equal(await management.getUserUsage(org, 'sandbox', 'ann'), 263)
  assert.ok((await management.getQuota(org, 'sandbox')).used >= before.used + 263)
})

test('the client lists index advice', async () => {
  assert.deepEqual(await management.getAdvice(org, 'sandbox'), { queries: [], unreachable: [] })
})
