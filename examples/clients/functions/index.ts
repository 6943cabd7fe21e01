import { query } from 'trellis'

export const quote = query({ allow: 'users' }, async (ctx, args: { item: string; n: number }) => {
  const item = await ctx.collection('items').get(args.item)
  return { total: Number(item?.price) * args.n }
})
