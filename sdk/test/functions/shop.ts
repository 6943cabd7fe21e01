// functions/index.ts
import { mutation, query, Rejection } from 'trellis'

const args = { type: 'object', required: ['item', 'count'], properties: { item: { type: 'string' }, count: { type: 'integer', minimum: 1 } } }

export const order = mutation({ allow: 'users', args }, async (ctx, { item, count }: { item: string; count: number }) => {
  const owner = ctx.user!.uuid, items = ctx.collection('items'), orders = ctx.collection('orders'), sequences = ctx.collection('sequences')
  const found = await items.get(item)
  if (!found || found.stock < count) throw new Rejection('sold_out', 'Not enough in stock')
  const unpaid = await orders.find`owner = ${owner} and paid = false`.take(3)
  if (unpaid.length === 3) throw new Rejection('unpaid', 'Pay for your other orders first')
  const number = ((await sequences.get('orders'))?.last ?? 0) + 1 // no gaps, no duplicates
  await sequences.upsert('orders', { last: number })
  await items.update(found, { stock: found.stock - count })
  return (await orders.create({ owner, number, total: found.price * count, paid: false })).uuid
})

export const inStock = query({ allow: 'anyone' }, async ctx => (await ctx.collection('items').find`stock > 0`.take(100)).map(item => item.name))
