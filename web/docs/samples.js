// SDK samples for the common operations. A test type-checks them, runs them in this order, and
// verifies that each one sends the request that it documents.

const inApp = '/{org}/{app}'
const list = inApp + '/{collection}'
const entity = list + '/{entity}'
const connection = entity + '/{verb}/{other}/{target}'
const team = inApp + '/_teams/{team}'
const account = inApp + '/users/{who}'
const apps = '/management/orgs/{org}/apps'

/** The statements of each sample, by route. sdkSample adds the variables that they use. */
export const samples = {
  'POST /management/token': `const admin = await management.signIn('dana', 's3same')`,
  [`POST ${apps}`]: `await management.createApplication('acme', { name: 'shop', access: 'owner' })`,
  [`GET ${apps}`]: `const names = await management.applications('acme')`,
  [`GET ${apps}/{app}/config`]: `const { config } = await management.getConfig('acme', 'shop')`,
  [`PUT ${apps}/{app}/access`]: `await management.setAccess('acme', 'shop', { access: 'owner' })`,
  [`GET ${apps}/{app}/access-report`]: `const { access } = await management.accessReport('acme', 'shop')`,
  [`GET ${apps}/{app}/quota`]: `const quota = await management.getQuota('acme', 'shop')`,
  [`PUT ${apps}/{app}/functions/secrets/{name}`]: `await management.functions('acme', 'shop').setSecret('API_KEY', 'value')`,
  [`DELETE ${apps}/{app}`]: `await management.deleteApplication('acme', 'shop')`,

  [`POST ${inApp}/token`]: `const user = await app.signIn('ann', 'ann-secret')`,

  [`POST ${list}`]: `const milk = await items.create({ name: 'milk', price: 2.5 })

// Create several entities with one request.
await items.create([{ name: 'tea', price: 4 }, { name: 'jam', price: 3 }])`,
  [`GET ${list}`]: `const cheap = items.find\`price < \${5} order by price\`
const { entities, cursor } = await cheap.page({ limit: 20 })

// Or iterate over all pages.
for await (const item of cheap) console.log(item.name)`,
  [`GET ${entity}`]: `const milk = await items.get('milk') // undefined if it does not exist`,
  [`PUT ${entity}`]: `await items.update('milk', { price: 3 })

// Create the entity if it does not exist.
await items.upsert('bread', { price: 2 })

// Upload its file.
await items.upload('milk', new Blob(['Keep cool'], { type: 'text/plain' }))`,
  [`GET ${entity}/_file`]: `// The URL needs no token, so it also works in a link or an image.
const { url } = await items.signFileUrl('milk')
const text = await (await fetch(url)).text()`,
  [`GET ${list}/_fileurls`]: `const { url } = await items.signFileUrl('milk')`,
  [`DELETE ${entity}/data`]: `await items.deleteFile('milk')`,
  [`POST ${connection}`]: `await items.connect('tea', 'needs', items.ref('milk'))`,
  [`GET ${entity}/{verb}`]: `const targets = await items.connected('tea', 'needs').all()`,
  [`GET ${entity}/connecting/{verb}`]: `const sources = await items.connecting('milk', 'needs').all()`,
  [`DELETE ${connection}`]: `await items.disconnect('tea', 'needs', items.ref('milk'))`,
  [`POST ${inApp}/_batch`]: `const batch = app.batch()
batch.update(items, 'milk', {}, { add: { stock: -1 } })
batch.create(app.collection('orders'), { item: 'milk' })
await batch.send()`,
  [`GET ${inApp}/_changes`]: `// All live queries of a client share one connection.
const unsubscribe = items.find\`price < \${5}\`.live((cheap) => console.log(cheap))`,
  [`DELETE ${entity}`]: `await items.delete('milk')`,
  [`POST ${inApp}/_functions/{name}`]: `const greeting = await app.call('greet', { name: 'Ann' })`,

  [`POST ${inApp}/_teams`]: `const team = await app.teams.create({ name: 'Kitchen' })`,
  [`GET ${inApp}/_teams`]: `const teams = await app.teams.all()`,
  [`GET ${team}/members`]: `const [team] = await app.teams.all()
const members = await app.teams.members(team)`,
  [`POST ${team}/invitations`]: `const [team] = await app.teams.all()
await app.teams.invite(team, 'lee@example.com')`,

  [`GET ${account}/_sessions`]: `const sessions = await app.sessions.all()`,
  [`PUT ${account}/revoketoken`]: `await app.signOut()`,
  [`PUT ${account}/password`]: `await app.changePassword('ann-secret', 'new-secret')`,
}

/** Samples for a collection of an application. They name no properties, which a schema may reject. */
const collectionSamples = {
  [`POST ${list}`]: `const created = await items.create({ /* properties */ })`,
  [`GET ${list}`]: `const { entities, cursor } = await items.page({ limit: 20 })`,
  [`GET ${entity}`]: `const found = await items.get('NAME_OR_UUID') // undefined if it does not exist`,
  [`PUT ${entity}`]: `await items.update('NAME_OR_UUID', { /* changes */ })`,
  [`DELETE ${entity}`]: `await items.delete('NAME_OR_UUID')`,
}
const userSamples = {
  ...collectionSamples,
  [`POST ${list}`]: `const user = await app.signUp({ username: 'lee', password: 'lee-secret' })`,
}

// Tenants choose the names in a sample, which readers paste into their programs.
const literal = (text) => `'${JSON.stringify(text).slice(1, -1).replaceAll("'", "\\'")}'`

/** Returns a complete program for a route such as "GET /{org}/{app}/_teams", if there is one. */
export function sdkSample(route, { server, app, collection }) {
  const own = collection === 'users' ? userSamples : collectionSamples
  const body = (collection ? own : samples)[route]
  if (!body) return undefined
  const [variable, type, url, credentials] = route.includes(' /management')
    ? ['management', 'Management', server, "'dana', 's3same'"]
    : ['app', 'App', server + (app || '/acme/demo'), "'ann', 'ann-secret'"]
  const setup = [
    `const ${variable} = new ${type}(${literal(url)})`,
    !/\.sign(In|Up)\(/.test(body) && `await ${variable}.signIn(${credentials})`,
    body.includes('items') && `const items = app.collection(${literal(collection || 'items')})`,
  ]
  const parts = [
    `import { ${type} } from '@trellisdb/client'`,
    setup.filter(Boolean).join('\n'),
    body,
  ]
  return parts.join('\n\n')
}
