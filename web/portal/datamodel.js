// Describes the properties of a collection for its table, forms and snippets. The description
// comes from the collection's settings, supplemented by a sample of its entities.

import { segment } from './api.js'
import { useMemo, useRequest } from './ui.js'

/** The property that describes an entity's file. */
export const fileProperty = 'file-metadata'

const systemNames = new Set(['uuid', 'type', 'created', 'modified', 'metadata', fileProperty])

/** The properties that name an entity, in order of preference. */
export const titleNames = ['name', 'username', 'title', 'path', 'subject', 'label']

export const isUUID = (value) =>
  typeof value === 'string' && /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(value)

/** Reports whether a value is an RFC 3339 date or timestamp. */
export const isDate = (value) =>
  typeof value === 'string' &&
  /^\d{4}-\d\d-\d\d(T[\d:.]+(Z|[+-]\d\d:\d\d))?$/.test(value) &&
  !isNaN(Date.parse(value))

/** Reports whether a value is a string other than a UUID or a date. */
export const isText = (value) => typeof value === 'string' && !isUUID(value) && !isDate(value)

/** Returns a property of an object, ignoring inherited ones such as "constructor". */
export const own = (object, name) => (Object.hasOwn(object ?? {}, name) ? object[name] : undefined)

/** Returns the names that an object uses for latitude and longitude, if it has both. */
export function coordinateNames(object) {
  const find = (...names) => names.find((name) => own(object, name) !== undefined)
  const names = [find('latitude', 'lat'), find('longitude', 'lon', 'lng')]
  return names.every(Boolean) ? names : undefined
}

/** Returns the schema of a content type from a list such as ['image/*', 'application/pdf']. */
export function contentTypeSchema(list) {
  if (!list.some((type) => type.includes('*'))) return { enum: list }
  const escape = (type) => type.replace(/[.+?^$|()[\]{}\\]/g, '\\$&').replaceAll('*', '.*')
  return { pattern: `^(${list.map(escape).join('|')})$` }
}

/** Returns the content types and the size that the schema of a file allows, if it limits them. */
export function fileLimits(schema) {
  const { enum: listed, pattern } = schema?.properties?.['content-type'] ?? {}
  const parsed = String(pattern).slice(2, -2).replaceAll('.*', '*').replaceAll('\\', '').split('|')
  const matched = pattern && contentTypeSchema(parsed).pattern === pattern ? parsed : undefined
  return {
    contentTypes: Array.isArray(listed) ? listed : matched,
    maxBytes: schema?.properties?.['content-length']?.maximum,
  }
}

/** Returns the limits of an entity's file and whether it is required, if the schema mentions it. */
export function fileFieldOf({ schema }) {
  const { properties = {}, required = [] } = flatten(schema, schema)
  const isRequired = required.includes(fileProperty)
  if (!isRequired && !properties[fileProperty]) return undefined
  return { required: isRequired, ...fileLimits(flatten(properties[fileProperty], schema)) }
}

/** Returns the entity without its system properties. */
export const editableProperties = (entity) =>
  Object.fromEntries(Object.entries(entity).filter(([name]) => !systemNames.has(name)))

/** Reports whether a request body appears to contain credentials, such as those of a notifier. */
export const hasCredentials = (body) =>
  Object.keys(body ?? {}).some((name) =>
    /password|secret|certificate|(api|auth|private)_?key|service_?account|^pin$/i.test(name),
  )

/** Returns an entity's display name. */
export function titleOf(entity) {
  const title =
    titleNames.map((name) => entity[name]).find((value) => value && typeof value !== 'object') ??
    Object.values(editableProperties(entity)).find(isText)?.slice(0, 80)
  return String(title ?? entity.uuid)
}

/** Returns the link to a collection's page, or to one of its entities. */
export function dataLink(path, collection, id, query = {}) {
  const search = Object.entries(query)
    .filter(([, value]) => value)
    .map(([name, value]) => `${name}=${segment(value)}`)
    .join('&')
  return `#${path}/data/${segment(collection)}${id ? '/' + segment(id) : ''}${search && '?' + search}`
}

/** Returns the JSON Schema type of a value, or undefined for null and undefined. */
export function typeOf(value) {
  if (value === undefined || value === null) return undefined
  if (JSON.isRawJSON?.(value)) return 'number'
  return Array.isArray(value) ? 'array' : typeof value
}

/** Returns the subschema that a JSON pointer, an ID or an anchor refers to. */
function findTarget(ref, schema) {
  if (ref === '#' || ref.startsWith('#/')) return ref.split('/').slice(1).reduce(own, schema)
  if (!schema || typeof schema !== 'object') return undefined
  if (schema.$id === ref || (ref[0] === '#' && schema.$anchor === ref.slice(1))) return schema
  return Object.values(schema).reduce((found, child) => found ?? findTarget(ref, child), undefined)
}

/**
 * Merges the $ref and allOf of a schema into it, and removes null from its types. The type of the
 * result is undefined if several types remain.
 */
export function flatten(schema, root, visited = new Set()) {
  if (typeOf(schema) !== 'object' || visited.has(schema)) return {}
  visited.add(schema)
  const target = schema.$ref && findTarget(schema.$ref, root)
  const choices = (schema.anyOf ?? schema.oneOf)?.filter((choice) => choice.type !== 'null')
  const included = [target, choices?.length === 1 && choices[0], ...(schema.allOf ?? [])]
  const parts = [...included.map((part) => flatten(part, root, visited)), schema]
  const types = [parts.findLast((part) => part.type)?.type].flat()
  const [type, other] = types.filter((type) => type !== 'null')
  return Object.assign({}, ...parts, {
    type: other ? undefined : type,
    nullable: types.includes('null') || choices?.length < (schema.anyOf ?? schema.oneOf)?.length,
    properties: Object.assign({}, ...parts.map((part) => part.properties)),
    required: parts.flatMap((part) => part.required ?? []),
  })
}

/** Returns the properties of an index or a unique key, which is a list or {properties, exact}. */
export const keyProperties = (key) => key?.properties ?? key

/** Returns the property of an element of the setting vectors, which may declare dimensions. */
export const vectorProperty = (vector) => vector?.property ?? vector

/** Returns a map from the name of each property in the settings to its description, or "field". */
function fieldsOf(settings) {
  const { properties = {}, required = [] } = flatten(settings.schema, settings.schema)
  const { references, defaults, sequences, stamp, hidden = [] } = settings
  const names = Object.keys({ ...properties, ...references, ...defaults, ...sequences, ...stamp })
  const fields = new Map()
  for (const name of [...names, ...required, ...hidden]) {
    if (systemNames.has(name)) continue
    const schema = flatten(own(properties, name), settings.schema)
    const stamped = own(stamp, name)
    const sequence = !!own(sequences, name)
    const list = !!own(references, name)?.list
    const initial = own(defaults, name)
    const scopesSequence = Object.values(sequences ?? {}).some(({ per }) => per === name)
    fields.set(name, {
      name,
      schema,
      initial,
      sequence,
      list,
      inSchema: Object.hasOwn(properties, name),
      type: sequence ? 'integer' : list ? 'array' : (schema.type ?? typeOf(initial ?? stamped)),
      required: (required.includes(name) && !schema.nullable) || scopesSequence,
      stamped: stamped !== undefined,
      target: own(references, name)?.collection ?? (stamped === '${user}' ? 'users' : undefined),
    })
  }
  return fields
}

/**
 * Loads the model of the collection at url: its settings, fields, indexed property names, size and
 * an example value for each property. hasSettings and ready report how much has been loaded.
 */
export function useModel(url) {
  const quiet = { quiet: true }
  const settings = useRequest(url && url + '/_settings', undefined, quiet)
  const indexes = useRequest(url && url + '/indexes', undefined, quiet)
  const sample = useRequest(url, { limit: 20, total: true }, quiet)
  const requests = [settings, indexes, sample]
  const results = requests.map(({ data, error }) => data ?? error)
  return useMemo(
    () => ({
      settings: settings.data?.data ?? {},
      fields: fieldsOf(settings.data?.data ?? {}),
      indexed: indexes.data?.data ?? [],
      example: editableProperties(Object.assign({}, ...(sample.data?.entities ?? []))),
      size: sample.data?.total ?? 0,
      hasSettings: !!results[0],
      ready: results.every(Boolean),
      error: settings.error,
      reload: () => requests.forEach(({ reload }) => reload()),
    }),
    results,
  )
}
