import { App, Management } from '../client.js'

/**
 * Creates an organization and signs in as its owner. The returned `connect` function creates
 * application clients, each with its own session.
 */
export async function setUpOrganizationAt([url, ...nodes]) {
  const options = () => {
    const items = new Map()
    const store = {
      getItem: (key) => items.get(key) ?? null,
      setItem: (key, value) => items.set(key, value),
      removeItem: (key) => items.delete(key),
    }
    // Leader elections can be slow on a loaded machine.
    return nodes.length ? { nodes, store, retryTimeout: 300_000 } : { store }
  }
  const org = nodes.length ? 'org' + crypto.randomUUID().slice(0, 8) : 'acme'
  const owner = nodes.length ? 'dana-' + org : 'dana'
  const management = new Management(url, options())
  await management.createOrganization({
    organization: org,
    username: owner,
    name: 'Dana Roe',
    email: owner + '@example.org',
    password: 's3same',
  })
  return {
    url,
    org,
    owner,
    management,
    connect: (application = 'sandbox', overrides = {}) =>
      new App(`${url}/${org}/${application}`, { ...options(), ...overrides }),
  }
}
