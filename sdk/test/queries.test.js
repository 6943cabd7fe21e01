import assert from 'node:assert/strict'
import { test } from 'node:test'
import { InvalidError, property, vector } from '../client.js'
import { setUpOrganization } from './server.js'

const { org, management, connect } = await setUpOrganization()
await management.createApplication(org, { name: 'board', access: 'owner' })
const app = connect('board')
await app.signUp({ username: 'ann', name: 'Ann', password: 'pw4test-2468' })

const titles = (entities) => entities.map((e) => e.title).join(' ')

/** Subscribes, and returns a function that waits until the formatted result is as expected. */
function watch(t, subscribe, format = JSON.stringify) {
  let latest, failed
  t.after(
    subscribe(
      (result) => (latest = format(result)),
      (error) => (failed = error),
    ),
  )
  return async (expected) => {
    for (let i = 0; i < 3000 && latest !== expected && !failed; i++)
      await new Promise((done) => setTimeout(done, 10))
    if (failed) throw failed
    assert.equal(latest, expected)
  }
}

test('pages, counts, aggregates, expands and searches', async () => {
  const issues = app.collection('issues')
  const [first] = await issues.create([
    { title: 'Café', status: 'open', hours: 1 },
    { title: 'Öl', status: 'review', hours: 2, 'Due Date': 5 },
    { title: 'Zebra', status: 'open', hours: 4 },
    { title: 'Star', status: 'o*' },
  ])
  await app.collection('comments').create({ issue: first.uuid, text: 'Hello' })
  const open = issues.find`status in ${['open', 'review']} and assignee is null order by title collate 'sv'`
  const page = await open.expand('owner').page({ limit: 2, offset: 1, total: true })
  assert.deepEqual([titles(page.entities), page.total], ['Zebra Öl', 3])
  assert.equal(page.entities[0].metadata.expand.owner.name, 'Ann')
  const { metadata } = await issues.get(first, { expand: ['comments:issue(limit 5)'] })
  assert.equal(metadata.expand['comments:issue'].entities[0].text, 'Hello')

  assert.equal(
    (await issues.page({ expand: ['owner'] })).entities[0].metadata.expand.owner.name,
    'Ann',
  )
  await assert.rejects(issues.page({ offset: NaN }), InvalidError)
  await assert.rejects(issues.expand('labels').all(), /write property@collection/)
  await assert.rejects(issues.expand('owner(name)').all(), /step "owner"/)

  assert.equal(await open.count(), 3)
  assert.equal(titles(await issues.find`order by ${property('Due Date')}`.take(1)), 'Öl')
  assert.equal(await issues.find`${property('a" is null or "\\')} = 1`.count(), 0)
  assert.equal(await issues.find`select title where "Due Date" = ${5}`.count(), 1)
  assert.equal(await issues.find`status != ${'o*'}`.count(), 3)
  assert.equal(await issues.find`title = ${'x order by y limit 1'}`.count(), 0)
  assert.equal(titles(await open.limit(2).all()), 'Café Zebra')
  assert.equal(titles(await issues.find`order by hours desc limit 1`.all()), 'Zebra')
  assert.equal(titles(await issues.find`search(${'caf'}, title)`.take(10)), 'Café')
  assert.deepEqual(
    await issues.aggregate`select status, sum(hours) where hours > ${0} group by status`.rows(),
    [
      { status: 'open', sum: 5 },
      { status: 'review', sum: 2 },
    ],
  )
  await assert.rejects(issues.find`status = 'open' oder by title`.all(), InvalidError)
})

test('keeps windows, counts and aggregates up to date', async (t) => {
  const chat = app.collection('messages')
  const [, , c] = await chat.create(['a', 'b', 'c'].map((title) => ({ title, room: 1 })))
  const room = chat.find`room = ${1} order by created desc`
  const all = watch(t, (...args) => room.live(...args), titles)
  await all('c b a')
  const newest = watch(t, (...args) => room.limit(2).live(...args), titles)
  const count = watch(t, (...args) => room.liveCount(...args))
  const rows = watch(t, (...args) => chat.aggregate`select max(title)`.live(...args))
  await newest('c b')
  const d = await chat.create({ title: 'd', room: 1 })
  await Promise.all([newest('d c'), count('4'), rows('[{"max":"d"}]'), all('d c b a')])
  const batch = app.batch()
  for (const message of [c, d]) batch.delete(chat, message)
  await batch.send()
  await Promise.all([newest('b a'), count('2'), rows('[{"max":"b"}]'), all('b a')])

  // A rejected query does not cancel the others.
  await assert.rejects(watch(t, (...args) => chat.limit(999).live(...args))(''), InvalidError)
  await chat.create({ title: 'e', room: 1 })
  await newest('e b')
  assert.throws(() => chat.find`search('a', title)`.live(() => {}), TypeError)
})

test('sorts a live query as the server does', async (t) => {
  const mixed = app.collection('mixed')
  const values = [2, 'b', true, undefined, [9, 1, 'z'], 'A', false, 2, { x: 1 }]
  await mixed.create(
    values.map((Value, i) => {
      const lat = (i * 7) % 9
      const at = i % 2 ? { lat, lng: 0 } : { type: 'Point', coordinates: [0, lat] }
      return { title: `t${i}`, Value, at }
    }),
  )
  for (const query of [
    mixed.find`order by value`,
    mixed.find`order by "VALUE" desc, title`,
    mixed.find`order by created`,
    mixed.find`order by value.x`,
    mixed.find`at within 900000 of 3.2, 0`,
  ])
    await watch(t, (...args) => query.live(...args), titles)(titles(await query.all()))
})

test('a live query with a select list equals the list', async (t) => {
  const books = app.collection('books')
  await books.create(
    [2, 3, 1].map((rank) => ({ title: 't' + rank, rank, size: { w: rank, h: 0 } })),
  )
  const format = (rows) =>
    JSON.stringify(rows.map(({ metadata, ...row }) => Object.entries(row).sort()))
  for (const query of [
    books.find`select title`,
    books.find`select size.w where rank > 1 order by rank desc`,
    books.find`select {rank: title} order by rank`,
    books.find`select title order by rank limit 2`,
  ])
    await watch(t, (...args) => query.live(...args), format)(format(await query.all()))
})

test('sorts and groups through a reference, except in a live query', async (t) => {
  await management.configure(org, 'sandbox', 'authors', {
    unique: [{ properties: ['code'], exact: true }],
  })
  await management.configure(org, 'sandbox', 'essays', {
    references: {
      author: { collection: 'authors' },
      readers: { collection: 'authors', list: true },
    },
  })
  const [authors, essays] = ['authors', 'essays'].map((name) => connect().collection(name))
  for (const [code, age] of [
    ['a', 2],
    ['A', 3],
    ['b', 1],
  ]) {
    const { uuid } = await authors.create({ code, age })
    await essays.create({ title: code, author: uuid, readers: [uuid] })
  }
  const sorted = essays.find`order by author.age`
  assert.equal(titles(await sorted.all()), 'b a A')
  assert.equal(
    (await essays.aggregate`select author.age, count(*) group by author.age`.rows()).length,
    3,
  )
  await assert.rejects(watch(t, (...args) => sorted.live(...args))(''), InvalidError)
})

test('vector encodes the direction of an embedding', async (t) => {
  assert.equal(vector([0.5, -0.25, 0, 0.002]), Buffer.from([127, -63, 0, 1]).toString('base64url'))
  assert.equal(vector(new Float32Array([-1e-9, 1e-9])), vector([-3, 3]))
  const longest = Array.from({ length: 4096 }, (_, i) => Math.sin(i))
  for (const numbers of [[1], [0, 0], [1, NaN], [1, '2'], [[1, 2]], 'AQI', null, [...longest, 1]])
    assert.throws(() => vector(numbers), TypeError)

  const chunks = app.collection('chunks')
  const nearest = chunks.find`select title where v near ${vector(longest)}`
  assert.throws(() => nearest.live(() => {}), TypeError)
  const shows = watch(t, (...listeners) => nearest.limit(2).live(...listeners), titles)
  await chunks.create({ title: 'same', v: vector(longest) })
  await chunks.create({ title: 'opposite', v: vector(longest.map((n) => -n)) })
  await shows('same opposite')
  await chunks.create({ title: 'similar', v: vector(longest.map((n) => n + 0.1)) })
  await shows('same similar')
  assert.equal((await chunks.find`v near ${longest}`.first()).metadata.distance, 0)
})
