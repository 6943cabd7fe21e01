// The functions that "bench attack" calls.
import { after, before, mutation, query } from 'trellis'

export const spin = query(() => {
  for (;;);
})

export const allocate = query(() => {
  const buffers = []
  for (;;) buffers.push(new Uint8Array(1 << 20).fill(1))
})

export const read = query(async (ctx, { slab }) => {
  const { b } = await ctx.collection('slabs').get(slab)
  return { length: b.length }
})

export const write = mutation(async (ctx) => {
  for (let i = 0; i < 100; i++) await ctx.collection('echoes').create({ i })
  return 'written'
})

export const echo = after('echoes', (ctx) => ctx.collection('echoes').create({}))

export const inflate = before('balloons', ({ entity }) => ({ ...entity, b: 'x'.repeat(100_000) }))
