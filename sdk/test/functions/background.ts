import { after, before, endpoint, mutation, Rejection } from 'trellis'

export const checkReview = before('reviews', ({ entity }) => {
  if (entity && typeof entity.text !== 'string') throw new Rejection('empty', 'A review must have text')
  return entity && { ...entity, text: entity.text.trim() }
})

export const sendReceipt = after('orders', async (ctx, { former, entity }) => {
  if (!entity?.paid || former?.paid) return
  const user = await ctx.collection('users').get(entity.owner)
  if (user) await ctx.sendEmail({ to: user.email, subject: `Order ${entity.number}`, text: 'We have received your payment.' })
})

export const dropCarts = mutation({ cron: '0 3 * * *' }, async ctx => {
  const carts = ctx.collection('carts'), old = await carts.find`modified < ${Date.now() - 86_400_000}`.take(200)
  for (const cart of old) await carts.delete(cart)
  if (old.length === 200) await ctx.schedule(dropCarts, {}) // continue in another transaction
})

export const stripe = endpoint({ allow: 'anyone' }, async (ctx, request) => { // trellis secrets set STRIPE < file
  const body = await request.text(), bytes = (s: string) => new TextEncoder().encode(s)
  const { t, v1 } = Object.fromEntries((request.headers.get('Stripe-Signature') ?? '').split(',').map(part => part.split('=')))
  const key = await crypto.subtle.importKey('raw', bytes(ctx.secrets.STRIPE), { name: 'HMAC', hash: 'SHA-256' }, false, ['verify'])
  const valid = Date.now() / 1000 - t < 300 && await crypto.subtle.verify('HMAC', key, Uint8Array.fromHex(v1), bytes(`${t}.${body}`))
  if (valid) await ctx.app.collection('orders').update(JSON.parse(body).data.object.metadata.order, { paid: true })
  return new Response(null, { status: valid ? 204 : 400 })
})
