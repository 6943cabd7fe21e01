import { App } from './trellis-client.js'
import { useLiveFunction } from './react.js'

export async function main(app: App<{}, typeof import('./index')>) {
  const uuid: string = await app.call('order', { item: 'lamp', count: 1 })
  const nothing: null = await app.call('remind')
  const untyped: App = app
  await untyped.call('anything', [uuid, nothing, await app.call('inStock')])
  app.live('inStock', {}, (names) => names.map((name) => name))
  untyped.live('anything', 1, (result) => result.anything)
  const { data } = useLiveFunction(app, !!uuid && 'priceOf', { item: 'lamp' })
  data?.toFixed(useLiveFunction(untyped, 'anything', {}).data.anything)
  // @ts-expect-error: wrong result
  data?.length
  // @ts-expect-error: wrong arguments
  useLiveFunction(app, 'priceOf', { item: 1 })
  // @ts-expect-error: wrong result
  app.live('priceOf', { item: 'lamp' }, (price) => price.length)
  // @ts-expect-error: a mutation
  app.live('remind', {}, () => {})
  // @ts-expect-error: wrong result
  const wrong: number = await app.call('order', { item: 'lamp', count: 1 })
  // @ts-expect-error: wrong arguments
  await app.call('order', { item: 'lamp' })
  // @ts-expect-error: missing arguments
  await app.call('order')
  // @ts-expect-error: unknown name
  await app.call('unknown')
  // @ts-expect-error: a hook
  await app.call('checkReview')
  // @ts-expect-error: an endpoint
  await app.call('stripe')
}
