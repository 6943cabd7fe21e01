import type { Entity } from './collection.js'
import { clausesOf } from './ql.js'
import { fold, foldedBytes, mayFollowReference, unquote, valuesAt } from './values.js'

type Scalar = number | string | boolean

/** The order of the types of values. It is the same in both directions. */
const types = ['number', 'string', 'boolean', 'undefined']

function compare(a: Scalar | undefined, b: Scalar | undefined, sign: number): number {
  return types.indexOf(typeof a) - types.indexOf(typeof b) || (a === b ? 0 : a! < b! ? -sign : sign)
}

/** The number of leading bytes of a string that are significant for sorting. */
const maxSortBytes = 128

function sortValue(value: any): any {
  if (typeof value !== 'string') return value
  const bytes = foldedBytes(value)
  return bytes.length > maxSortBytes ? bytes.slice(0, maxSortBytes) + '\0' : bytes
}

/** Returns a number that increases with the distance between a location and a point. */
function distance(location: object, lat: number, lng: number): number | undefined {
  const [type] = valuesAt(location, 'type')
  const position =
    typeof type === 'string' && fold(type) === 'point' ? valuesAt(location, 'coordinates') : []
  const [y, x] = [
    ['latitude', 'lat'],
    ['longitude', 'lon', 'lng'],
  ].map((names, i) =>
    Number(names.flatMap((name) => valuesAt(location, name))[0] ?? position[1 - i]),
  )
  const radians = Math.PI / 180
  const haversine = (degrees: number) => Math.sin((degrees * radians) / 2) ** 2
  const result =
    haversine(y! - lat) + Math.cos(y! * radians) * Math.cos(lat * radians) * haversine(x! - lng)
  return Number.isNaN(result) ? undefined : result
}

const property = String.raw`("(?:\\.|[^"\\])*"|[^\s,()]+)`
const pathOf = (name: string) => fold(unquote(name))

/**
 * Returns the sort keys of a query, or `undefined` if it is sorted by relevance, by `near` or
 * with a collation.
 * @internal
 */
export function sortKeys(query: string) {
  const { body, syntax, order } = clausesOf(query)
  const within = new RegExp(
    String.raw`(?<!\bnot[\s(]+|[^\s(])${property}\s+within\s+\S+\s+of\s+([^\s,]+)\s*,\s*([^\s)]+)`,
    'gi',
  )
  const circles = [...syntax.matchAll(within)].map(({ index, 1: name, 2: lat, 3: lng }) => ({
    path: pathOf(body.slice(index, index! + name!.length)),
    center: [Number(lat), Number(lng)] as const,
    sign: 1,
  }))
  const byRelevance = !order && !circles.length && /(?<![\w.-])search\s*\(/i.test(syntax)
  if (byRelevance || /\s(collate|near)\s*_/i.test(syntax)) return undefined
  return order
    ? [...order.matchAll(new RegExp(property + String.raw`(?:\s+(asc|desc)\b)?`, 'gi'))].map(
        ([, name, direction]) => ({
          path: pathOf(name!),
          center: circles.find(({ path }) => path === pathOf(name!))?.center,
          sign: /desc/i.test(direction!) ? -1 : 1,
        }),
      )
    : circles
}

/**
 * Returns a function that sorts the results of a query as the server does, or `undefined` for
 * an order that only the server can compute. Pass the `results` if they can contain placeholders,
 * or if the order can follow a reference.
 * @internal
 */
export function comparator(
  query: string,
  results: Entity[] = [],
): ((a: Entity, b: Entity) => number) | undefined {
  const keys = sortKeys(query)
  if (!keys || keys.some(({ path }) => results.some((e) => mayFollowReference(e, path))))
    return undefined
  // The server's times are unique, because it also records the order within a millisecond.
  const time = keys.find(({ path }) => path === 'created' || path === 'modified')
  if (time) keys.length = keys.indexOf(time) + 1
  // A placeholder has no sequence number yet. If all stored entities have an integer in the only
  // sort key, assume that the server will assign the next one.
  const isPlaceholder = (entity: Entity) => entity.metadata?.etag === ''
  const isSequence =
    keys.length === 1 &&
    results.every((e) => isPlaceholder(e) || Number.isInteger(valuesAt(e, keys[0]!.path)[0]))
  const cache = new WeakMap<Entity, (Scalar | undefined)[]>()
  const valuesOf = (entity: Entity) => {
    const values =
      cache.get(entity) ??
      keys.map(({ path, center, sign }) =>
        valuesAt(entity, path)
          .map((value) => (center ? distance(value, ...center) : sortValue(value)))
          .filter((value) => typeof value !== 'object')
          .reduce((best, value) => (compare(value, best, sign) < 0 ? value : best), undefined),
      )
    if (isSequence && isPlaceholder(entity)) values[0] ??= 2 ** 52 + entity.created
    cache.set(entity, values)
    return values
  }
  // Ties are newest first, except when sorting by distance or by ascending time.
  const ties = time?.sign ?? (keys.length && !clausesOf(query).order ? 1 : -1)
  return (a, b) => {
    const [x, y] = [valuesOf(a), valuesOf(b)]
    return (
      keys.reduce((result, { sign }, i) => result || compare(x[i], y[i], sign), 0) ||
      compare(a.created, b.created, ties) ||
      compare(a.uuid, b.uuid, ties)
    )
  }
}
