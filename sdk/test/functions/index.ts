import { action, before, mutation, query } from 'trellis'

export * from './shop'
export * from './background'

export const notify = action(async (ctx, { to }: { to: string }) => {
  await ctx.app.collection('sent').upsert(ctx.id, { to })
  await ctx.collection('sent').count()
})
export const priceOf = query(async (ctx, { item }: { item: string }) =>
  Number((await ctx.collection('items').get(item))?.price),
)
export const remind = mutation(async (ctx) => {
  await ctx.schedule(notify, { to: 'ana' }, { at: 1 })
  await ctx.collection('counts').add('reminders', { sent: 1 })
  // @ts-expect-error: wrong arguments
  await ctx.schedule(notify, { to: 1 })
  // @ts-expect-error: a query cannot be scheduled
  await ctx.schedule(reader, {})
})
// @ts-expect-error: a query cannot write
export const reader = query((ctx) => void ctx.collection('items').delete('lamp'))
// @ts-expect-error: a hook cannot read
export const hook = before('items', (write) => void write.collection('items'))
export const report = query(async (ctx) => {
  const items = ctx.collection<{ price: number }>('items')
  const { entities, total } = await items.find`price > ${1}`.expand('maker').page({ total: true })
  const rows = await items.aggregate`select sum(price)`.rows()
  return [entities[0].price + total, entities[0].metadata.expand.maker, rows, await items.count()]
})
