import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RejectedError } from '../client.js'
import { until } from './latest.js'
import { setUpOrganization } from './server.js'

const { management, connect } = await setUpOrganization()

test('live queries that differ only in their expansions stay separate', async (t) => {
  const app = connect()
  const city = await app.collection('cities').create({ text: 'Oslo' })
  const shops = app.collection('shops')
  await shops.create({
    text: 'a&b',
    city: city.uuid,
    location: { latitude: 59.91, longitude: 10.75 },
  })
  const near = shops.find`text = ${'a&b'} and location within ${5000} of ${59.9},${10.75}`
  assert.throws(() => near.expand('city@cities').live(() => {}), /requires limit/)
  const seen = []
  for (const [i, query] of [near, near.limit(5), near.limit(5).expand('city@cities')].entries()) {
    t.after(query.live(([shop]) => (seen[i] = shop.metadata)))
    assert.equal(Math.round((await until(() => seen[i])).distance), 1112)
  }
  await app.collection('cities').update(city, { text: 'Christiania' })
  await until(() => seen[2].expand['city@cities'].text === 'Christiania')
  assert.equal(seen[1].expand, undefined)
})

test('a live function follows its reads, and its rejection ends only its subscription', async (t) => {
  await management.functions('acme', 'sandbox').deploy({
    code: `import { query, Rejection } from 'trellis'
      export const stock = query({ allow: 'anyone' }, async (ctx, { name }) => {
        const item = await ctx.collection('items').get(name)
        if (item?.stock < 0) throw new Rejection('oversold')
        return item?.stock
      })`,
  })
  const app = connect()
  const items = app.collection('items')
  const [tea, milk] = ['tea', 'milk&co'].map((name) => {
    const seen = []
    const record = (value) => seen.push(value)
    t.after(app.live('stock', { name }, record, record))
    return seen
  })
  await until(() => tea.length && milk.length)
  await items.upsert('tea', { stock: 0 })
  await until(() => tea.length > 1)
  await items.upsert('tea', { stock: -1 })
  await until(() => tea[2] instanceof RejectedError)
  await items.upsert('milk&co', { stock: 3 })
  await until(() => milk.at(-1) === 3)
  assert.deepEqual([tea[0], tea[1], tea[2].reason, milk[0]], [null, 0, 'oversold', null])
})
