// Compares the offline evaluator with the server's. Set SEED to repeat a random run.
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { build } from 'esbuild'
import { ql } from '../client.js'
import { offline } from '../offline.js'
import { setUpOrganization } from './server.js'

const pathOf = (path) => fileURLToPath(new URL(path, import.meta.url))
const entryPoints = [pathOf('../src/offline/condition.ts')]
const { outputFiles } = await build({ entryPoints, bundle: true, format: 'esm', write: false })
const { compile } = await import('data:text/javascript,' + encodeURIComponent(outputFiles[0].text))
const { connect } = await setUpOrganization()
const uuid = '0193a5c4-7b1e-7abc-8def-0123456789ab'

test('the evaluator passes the vectors of query/cond', () => {
  const vectors = JSON.parse(readFileSync(pathOf('../../query/cond/testdata/vectors.json')))
  const system = { uuid, type: 'item', created: 1000, modified: 2000 }
  const fails = ({ condition, entity, result }) =>
    compile(condition).test({ ...system, ...entity }) !== result
  assert.deepEqual(vectors.filter(fails), [])
})

test('a test that needs the server is unknown, unless the rest decides the condition', () => {
  const entity = { a: 'x', to: uuid, list: [uuid], big: 2 ** 53, lines: [{ sku: 'x' }] }
  const evaluate = (text) => compile(text).test(entity)
  for (const text of [
    "a contains 'x'",
    "search(')', a, b)",
    "a near 'AQI'",
    'a within 5 of -1.5, 2',
    'to not in (select b from c where d in (1) and (e = 2))',
    'to.name is null',
    "list.name != 'x'",
    'to.members any (a = 1)',
    "lines any (sku contains 'x')",
    'big = 9007199254740993',
  ]) {
    const forms = [text, `not ${text}`, `${text} or a = 'x'`, `${text} and a = 'y'`]
    assert.deepEqual(forms.map(evaluate), [undefined, undefined, true, false], text)
  }
  for (const text of ['a =', "a = 'x", "a = 'x' b", "(a = 'x'", 'search(', 'direct a, b'])
    assert.equal(evaluate(text), undefined, text)
})

test('a comparison with a time that the server may convert is unknown', () => {
  const stored = '2027-02-01T08:00:00.000Z'
  assert.equal(compile(`at = '${stored}'`).test({ at: stored }), true)
  assert.equal(compile("at < '2027-02-01'").test({ at: stored }), false)
  for (const other of [
    '2027-02-01T10:00:00+02:00',
    '2027-02-01T08:00:00Z',
    '2027-02-01t08:00:00.000z',
    '2016-12-31T23:59:60.000Z',
  ]) {
    for (const condition of [`at = '${other}'`, `at != '${other}'`, `at in ('${other}')`])
      assert.equal(compile(condition).test({ at: stored }), undefined, condition)
    assert.equal(compile(`at > '${stored}'`).test({ at: other }), undefined, other)
    assert.equal(compile(`at > '${other}'`).test({}), false, other)
  }
})

test('1,000 random queries have the same results offline as on the server', async (t) => {
  let state = Number(process.env.SEED ?? 1 + Math.floor(Math.random() * 1e9))
  t.diagnostic('SEED=' + state)
  const below = (n) => (state = (state * 48271) % 2147483647) % n
  const pick = (list) => list[below(list.length)]
  const some = (max, make) => Array.from({ length: below(max + 1) }, make)
  const long = 'é'.repeat(64)
  const strings = "a|A|ab|aB|a |a*|1|it's|İ|i|ΟΣ|οσ|ος|😀|ｚ|𐐀|𐐨|".split('|')
  const scalar = () =>
    pick(pick([strings, strings, [-1, 0, 1, 1.5, 10], [true, false, long, long + 'a', long + 'b']]))
  const object = (names, depth) =>
    Object.fromEntries(names.filter(() => below(4)).map((name) => [name, value(depth)]))
  function value(depth) {
    const kind = depth ? below(8) : 7
    if (kind < 2) return some(3, () => (below(8) ? value(depth - 1) : null))
    if (kind < 4) return below(8) ? object([pick('xX'), 'y', 'x.y'], depth - 1) : { lat: 1, lng: 0 }
    return scalar()
  }
  const paths = ['a', 'B', 'il', '"c d"', 'a.x', 'b.Y', 'a.x.y', 'a.lat']
  const literal = () => ql`${scalar()}`.text
  function condition(depth, names = paths) {
    const operand = () => condition(depth - 1, names)
    if (depth && below(3)) {
      const text = operand() + pick([' and ', ' or ', ' && ', ' OR ']) + operand()
      return pick([text, `(${text})`, `not (${text})`])
    }
    if (depth && below(2)) {
      const inner = condition(depth - 1, ['x', 'Y', 'x.y', 'lat'])
      return `${pick(['', 'not '])}${pick(names)} any (${inner})`
    }
    if (!below(20)) return pick(['true', 'false'])
    const predicate = pick([
      `${pick(['=', '==', '!='])} ${literal()}`,
      `${pick(['<', '<=', '>', '>=', 'lt', 'gte'])} ${literal()}`,
      `${pick(['=', '!='])} '${some(3, () => pick([...'**?aΣİ'])).join('')}'`,
      `${pick(['in', 'not in'])} (${some(4, literal)})`,
      pick(['is null', 'is not null']),
    ])
    return `${pick(['', '', 'not '])}${pick(names)} ${predicate}`
  }
  function query() {
    const [a, b] = [pick(paths), pick(paths)]
    const select = pick(['*', '*', `${a}, ${b}`, `{p: ${a}, "q r": ${b}}`])
    const keys = new Set(some(3, () => pick([...paths, 'created', 'modified', 'uuid'])))
    const order = [...keys].map((key) => key + pick(['', ' asc', ' desc'])).join()
    const limit = below(3) ? '' : `limit ${1 + below(20)}`
    return `select ${select} where ${condition(2)} ${order && 'order by ' + order} ${limit}`
  }

  const remote = connect().collection('things')
  await remote.create(Array.from({ length: 50 }, () => object([pick('aA'), 'b', 'İl', 'c d'], 2)))
  let isDown = false
  const app = connect('sandbox', {
    fetch: (...request) => (isDown ? Promise.reject(new Error('no network')) : fetch(...request)),
  })
  const items = new Map()
  const setItem = (key, text) => items.set(key, text)
  const queue = offline(app, {
    store: { getItem: (key) => items.get(key), setItem, removeItem: setItem },
  })
  t.after(() => queue.close())
  const local = app.collection('things')
  await new Promise((resolve, reject) => local.live(resolve, reject))
  isDown = true
  const rowsOf = ({ entities }) => entities.map(({ metadata, ...row }) => row)
  for (let i = 0; i < 1000; i++) {
    const text = query()
    const [got, want] = await Promise.all(
      [local, remote].map((list) => list.find({ raw: [text] }).page({ limit: 50 })),
    )
    assert.deepEqual([got.stale, rowsOf(got)], [true, rowsOf(want)], text)
  }
})
