// Builds and edits the queries of the data browser.

import { flatten, isText, isUUID, own, titleNames } from './datamodel.js'

// The size of the largest collection that is searched without an index.
const maxScanned = 20_000

/** Returns a property name as it must appear in a query or a rule. */
export const quoteName = (name) => (/^[a-z_][\w.-]*$/i.test(name) ? name : JSON.stringify(name))
const quote = (text) => `'${text.replace(/['\\]/g, '\\$&')}'`

const querySyntax = [
  /^\*?$|[=<>]|^select\s+([*{]|[\w.]+\s*($|[,(]|where\s))|^direct\s+[^\s,]+\s*,/i,
  /\b(order\s+by\s|(contains|near)\s*'|within\s+[\d.]+\s+of\s|is\s+(not\s+)?null|limit\s+\d+$)/i,
  /\b(search|in)\s*\(|\s(eq|[lg]te?)\s+(['\d-]|true|false)/i,
]

/** Reports whether the text uses the query language, rather than being words to search for. */
export const isQuery = (text) => querySyntax.some((pattern) => pattern.test(text))

/** Splits a query into its filter, sort order and limit clause, and classifies it. */
export function analyze(ql) {
  // Mask quoted text, because it can contain keywords.
  const masked = ql.replace(/'(\\.|[^'\\])*'|"(\\.|[^"\\])*"/g, (text) => '_'.repeat(text.length))
  const limitAt = /\blimit\s+\d+$/i.exec(masked)?.index ?? ql.length
  const order = /\border\s+by\s+/i.exec(masked)
  return {
    filter: ql.slice(0, order?.index ?? limitAt).trim(),
    order: order ? ql.slice(order.index + order[0].length, limitAt).trim() : '',
    limit: ql.slice(limitAt),
    isAggregate: /^select\b.*\b(count|sum|avg|min|max)\s*\(/i.test(masked),
    isProjection: /^select\s+[^*\s]/i.test(masked),
    isNewestFirst: !order && !/\bsearch\s*\(|\bwithin\s|\snear\s*_|^direct\s/i.test(masked),
  }
}

/** Returns a query without a select list, changed to select the given columns, if any. */
export function withColumns(ql, columns) {
  if (!columns.trim()) return ql
  const clauses = ql.trim().replace(/^select\s*\*\s*/i, '')
  const isBareCondition = !/^(where\b|order\s+by\s|limit\s+\d+$|$)/i.test(clauses)
  return `select ${columns.trim()} ${isBareCondition ? 'where ' : ''}${clauses}`.trim()
}

/** Returns 'ascending' or 'descending' if the query is sorted by the property. */
export function sortDirection(ql, name) {
  const [, sorted, direction] = /^(.*?)(?:\s+(asc|desc))?(?:,|$)/is.exec(analyze(ql).order)
  if (sorted !== quoteName(name)) return undefined
  return direction?.toLowerCase() === 'desc' ? 'descending' : 'ascending'
}

/** Returns the query with the property's next sort order: ascending, descending, then none. */
export function toggleSort(ql, name) {
  const { filter, limit } = analyze(ql)
  const next = { none: 'asc', ascending: 'desc' }[sortDirection(ql, name) ?? 'none']
  return [filter, next && `order by ${quoteName(name)} ${next}`, limit].filter(Boolean).join(' ')
}

/** Returns the properties in which a search looks for words. */
export function searchedNames({ settings, fields, example, indexed }) {
  if (settings.search?.length) return settings.search.slice(0, 8)
  const holdsText = (name) => {
    const field = fields.get(name)
    const value = own(example, name)
    if (field?.target) return false
    if (value !== undefined) return [value].flat().some(isText)
    return (field?.type ?? 'string') === 'string'
  }
  const known = [...titleNames, ...fields.keys(), ...Object.keys(example)]
  const knownInLowerCase = known.map((name) => name.toLowerCase())
  // The sample can lack rare properties.
  const others = indexed.filter(
    (name) =>
      !knownInLowerCase.includes(name) &&
      !/^(uuid|type|created|modified|file-metadata|location)(\.|$)/.test(name),
  )
  // Old entities can have properties that the schema now forbids, and that a query must not name.
  const isClosed = flatten(settings.schema, settings.schema).additionalProperties === false
  const candidates = isClosed ? known.filter((name) => fields.has(name)) : [...known, ...others]
  const texts = [...new Set(candidates)].filter(holdsText)
  const names = texts.filter((name) => indexed.includes(name.toLowerCase()))
  if (names.length) return names.slice(0, 8)
  return [isClosed ? (texts[0] ?? 'type') : 'name']
}

/** Returns a condition that finds the words, or the entity with that UUID. */
export function searchCondition(words, model) {
  if (isUUID(words)) return `uuid = ${words}`
  const names = searchedNames(model).map(quoteName)
  if (model.settings.search?.length || model.size <= maxScanned)
    return `search(${quote(words)}, ${names.join(', ')})`
  // "search" would examine every entity, whereas "contains" uses the automatic word index.
  const inAny = (word) => names.map((name) => `${name} contains ${quote(word)}`).join(' or ')
  return (words + '*')
    .split(/[\s-]+/)
    .filter(Boolean)
    .map((word) => `(${inAny(word)})`)
    .join(' and ')
}
