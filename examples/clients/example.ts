// Uses the types that openapi-typescript generates. clients.test.js compiles and runs this file.
import createClient from 'openapi-fetch'
import type { components, paths } from './shop/types.js'

type Equal = <T>(got: T, want: NoInfer<T>) => void

export async function run(baseUrl: string, code: string, equal: Equal) {
  const guest = createClient<paths>({ baseUrl })
  const { error } = await guest.POST('/token', {
    body: { grant_type: 'password', username: 'ana', password: 'sunny-day-1' },
  })
  equal(error?.error, 'mfa_required')
  const session = await guest.POST('/token', {
    body: { grant_type: 'mfa', mfa_token: error?.mfa_token, mfa_code: code },
  })
  const headers = { Authorization: `Bearer ${session.data?.access_token}` }
  const api = createClient<paths>({ baseUrl, headers })

  for (const [name, price] of Object.entries({ lamp: 30, tea: 2, desk: 90 })) {
    equal((await api.POST('/items', { body: { name, price } })).error, undefined)
  }
  // @ts-expect-error The schema requires a price.
  const invalid = await api.POST('/items', { body: { name: 'gift' } })
  equal(invalid.response.status, 400)

  const items: components['schemas']['type.item'][] = []
  let cursor: string | undefined
  do {
    const { data } = await api.GET('/items', {
      params: { query: { ql: 'order by price', limit: 2, cursor } },
    })
    items.push(...data!.entities)
    cursor = data!.cursor
  } while (cursor)
  equal<number[]>(
    items.map((item) => item.price),
    [2, 30, 90],
  )

  const path = { entity: items[0].uuid }
  const setPrice = (price: number) =>
    api.PUT('/items/{entity}', {
      params: { path, header: { 'If-Match': items[0].metadata?.etag } },
      body: { price, note: null },
    })
  equal((await setPrice(2.5)).data?.entities[0].price, 2.5)
  equal((await setPrice(9)).error?.error, 'precondition_failed')

  const batch = await api.POST('/_batch', {
    body: {
      operations: [
        { method: 'POST', path: '/orders', body: { item: 'tea' } },
        { method: 'PUT', path: '/items/tea', if: 'stock >= 1', add: { stock: -1 } },
      ],
    },
  })
  equal(batch.data?.data[1].added, { stock: 1 })

  const quote = await api.POST('/_functions/{name}', {
    params: { path: { name: 'quote' } },
    body: { item: 'tea', n: 3 },
  })
  equal(quote.data?.data, { total: 7.5 })

  const bytes = new Uint8Array([0, 255, 128])
  const upload = await api.PUT('/items/{entity}', {
    params: { path },
    headers: { 'Content-Type': 'application/octet-stream' },
    body: new Blob([bytes]),
    bodySerializer: (file) => file,
  })
  equal(upload.response.status, 200)
  const download = await api.GET('/{collection}/{entity}/_file', {
    params: { path: { collection: 'items', ...path } },
    parseAs: 'arrayBuffer',
  })
  equal(new Uint8Array(download.data!), bytes)
}
