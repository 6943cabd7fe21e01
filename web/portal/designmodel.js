// Pure functions on collection settings, in the format of the configuration file.
//
// The server stores a property's definition in several settings, such as schema, defaults and
// references. readProperty collects those parts, and writeProperty distributes them again.

import { isBuiltIn, stringify } from './api.js'
import { coordinateNames, fileProperty, keyProperties, vectorProperty } from './datamodel.js'

/**
 * A JSON Schema. Only the keywords that the portal reads by name are listed.
 * @typedef {object} Schema
 * @property {Record<string, Schema>} [properties]
 * @property {string[]} [required]
 */

/**
 * @typedef {object} Reference
 * @property {string} collection
 * @property {boolean} [list]
 * @property {string} [onDelete]
 * @property {string[]} [match]
 */

/**
 * The settings of a collection. Only those that typed code reads by name are listed.
 * @typedef {object} Settings
 * @property {Schema} [schema]
 * @property {Record<string, string>} [rules]
 * @property {Record<string, Reference>} [references]
 * @property {Record<string, string>} [stamp]
 */

/**
 * A property's name, schema and required flag, and its part of every other setting under that
 * setting's key.
 * @typedef {object} Property
 * @property {string} name
 * @property {Schema} [schema]
 * @property {boolean} [required]
 * @property {Reference} [references]
 * @property {object} [sequences]
 * @property {string} [stamp]
 * @property {unknown} [defaults]
 * @property {boolean} [hidden]
 * @property {boolean} [readOnly]
 * @property {boolean} [writable]
 * @property {boolean} [choices]
 * @property {boolean} [immutable]
 * @property {boolean} [public]
 */

export const ruleNames = ['read', 'create', 'update', 'delete']
export const systemProperties = ['uuid', 'type', 'created', 'modified', 'metadata']
export const currentUser = '${user}'

// Settings that list property names, and settings that are keyed by them.
const protections = ['hidden', 'readOnly', 'immutable', 'choices', 'writable']
const lists = [...protections, 'public']
const maps = ['references', 'sequences', 'stamp', 'defaults']

/** Reports whether a collection can have rules and stamps. */
export const supportsRules = (name) =>
  !isBuiltIn(name) || !/^_?(roles|events|notifications|notifiers|receipts)$/.test(name)

/** Reports whether a collection can have a schema, keys, references and sequences. */
export const supportsModel = (name) => !isBuiltIn(name) || /^(users|groups)$/.test(name)

/** Reports whether a collection's schema can describe a property. The server manages account status. */
export const supportsType = (collection, name = '') =>
  collection === 'users'
    ? !/^(activated|confirmed|deactivated|disabled|proven)$/i.test(name.trim())
    : supportsModel(collection)

const profiles = {
  users: ['username', 'email', 'name', 'picture'],
  groups: ['path', 'title', 'name'],
}

/** Reports whether users can write a property only if the settings list it. */
export const needsListing = (config, collection, settings, name = '') =>
  Object.hasOwn(profiles, collection) &&
  !hasName(profiles[collection], name.trim()) &&
  (settings.writable ? !settings.writable.includes('*') : config.access === 'owner')

export const isObject = (value) =>
  !!value && typeof value === 'object' && !Array.isArray(value) && !JSON.isRawJSON?.(value)

/** Returns the keys that occur in any of the objects. */
export const keysOf = (...objects) => [...new Set(objects.flatMap((o) => Object.keys(o ?? {})))]

/** Compares JSON values, ignoring the order of object members. */
export const equal = (a, b) =>
  isObject(a) && isObject(b)
    ? keysOf(a, b).every((key) => equal(a[key], b[key]))
    : stringify(a) === stringify(b)

/** Compares property names as the server does, ignoring case. */
export const sameName = (a, b) => a.toLowerCase() === b?.toLowerCase()
export const hasName = (list, name) => !!list?.some((other) => sameName(other, name))
const keyOf = (map, name) => keysOf(map).find((key) => sameName(key, name))
const lookUp = (map, name) => Object.entries(map ?? {}).find(([key]) => sameName(key, name))?.[1]

/** Returns a copy of object with the changes applied. An undefined value removes its key. */
export const patch = (object, changes) =>
  Object.fromEntries(Object.entries({ ...object, ...changes }).filter(([, v]) => v !== undefined))

/** Returns undefined for an empty list or object, because the configuration omits those. */
export const unlessEmpty = (value) => (keysOf(value).length ? value : undefined)

/** Returns a list that contains name if and only if included is true. */
export function toggle(list = [], name, included) {
  if (!included) return unlessEmpty(list.filter((other) => !sameName(other, name)))
  return hasName(list, name) ? list : [...list, name]
}

const assign = (map, name, value) => unlessEmpty(patch(map, { [keyOf(map, name) ?? name]: value }))

/**
 * Merges two edited versions of base. If both changed the same value, the result has the value of
 * ours, and the value's path is appended to conflicts.
 */
export function merge(base, ours, theirs, conflicts, path = []) {
  if (equal(base, ours)) return theirs
  if (equal(base, theirs) || equal(ours, theirs)) return ours
  if (!isObject(ours) || !isObject(theirs)) {
    conflicts.push(path.join('.'))
    return ours
  }
  const members = keysOf(ours, theirs).map((key) => [
    key,
    merge(base?.[key], ours[key], theirs[key], conflicts, [...path, key]),
  ])
  return patch({}, Object.fromEntries(members))
}

/**
 * The types that the property form offers, each with the JSON Schema that it starts from. References
 * and sequences also have one, because only the schema stores the order of the properties.
 */
export const types = {
  string: { title: 'Text', icon: 'type', schema: { type: 'string' } },
  number: { title: 'Number', icon: 'hash', schema: { type: 'number' } },
  integer: { title: 'Integer', icon: 'hash', schema: { type: 'integer' } },
  boolean: { title: 'Boolean', icon: 'toggle-left', schema: { type: 'boolean' } },
  choice: { title: 'Choice', icon: 'list-checks', schema: { enum: [] } },
  date: { title: 'Date', icon: 'calendar', schema: { type: 'string', format: 'date-time' } },
  reference: { title: 'Reference', icon: 'link', schema: { type: 'string' } },
  sequence: { title: 'Sequence', icon: 'arrow-up', schema: { type: 'integer' } },
  file: { title: 'File', icon: 'paperclip', schema: { type: 'object' } },
  location: {
    title: 'Location',
    icon: 'map-pin',
    schema: {
      type: 'object',
      required: ['latitude', 'longitude'],
      properties: {
        latitude: { type: 'number', minimum: -90, maximum: 90 },
        longitude: { type: 'number', minimum: -180, maximum: 180 },
      },
    },
  },
  array: { title: 'Array', icon: 'list', schema: { type: 'array' } },
  object: { title: 'Object', icon: 'braces', schema: { type: 'object' } },
  any: { title: 'Any', icon: 'box' },
}

/** Returns the key in types that best describes a property. */
export function typeOf(property) {
  const { schema } = property
  if (property.name === fileProperty) return 'file'
  if (property.references) return 'reference'
  if (property.sequences) return 'sequence'
  if (Array.isArray(schema?.enum)) return 'choice'
  const [type, other] = [schema?.type].flat().filter((name) => name !== 'null')
  if (type === 'string' && /^date(-time)?$/.test(schema.format)) return 'date'
  if (!other && (type ?? 'object') === 'object' && coordinateNames(schema?.properties))
    return 'location'
  return !other && types[type]?.schema?.type === type ? (type ?? 'any') : 'any'
}

const typeKeywords = `type enum format pattern minLength maxLength minimum maximum
  items minItems maxItems uniqueItems properties required`.split(/\s+/)

/** Converts a schema to another type. It keeps general keywords, such as description. */
export function withType(schema, type) {
  const kept = type === 'number' || type === 'integer' ? ['minimum', 'maximum'] : []
  const others = Object.entries(schema ?? {}).filter(
    ([key]) => kept.includes(key) || !typeKeywords.includes(key),
  )
  return unlessEmpty({ ...types[type].schema, ...Object.fromEntries(others) })
}

/** Returns the names of all properties that the settings define. */
export function propertyNames(settings = {}) {
  const names = [
    ...keysOf(settings.schema?.properties, ...maps.map((key) => settings[key])),
    ...(settings.schema?.required ?? []),
    ...lists.flatMap((key) => settings[key] ?? []),
  ]
  return names.filter((name, i) => name !== '*' && !hasName(names.slice(0, i), name))
}

/**
 * Collects the definition of a property from the settings of its collection.
 * @returns {Property}
 */
export const readProperty = (settings, name) => ({
  name,
  schema: lookUp(settings.schema?.properties, name),
  required: hasName(settings.schema?.required, name),
  ...Object.fromEntries(maps.map((key) => [key, lookUp(settings[key], name)])),
  ...Object.fromEntries(lists.map((key) => [key, hasName(settings[key], name)])),
})

/** Returns settings with the given property. A property that has only a name is removed. */
export function writeProperty(settings, property) {
  const { name, schema, required } = property
  const changes = {}
  for (const key of maps) changes[key] = assign(settings[key], name, property[key])
  const before = readProperty(settings, name)
  for (const key of lists)
    if (before[key] !== !!property[key]) changes[key] = toggle(settings[key], name, property[key])
  if (!equal(before.schema, schema) || before.required !== !!required) {
    const next = patch(settings.schema ?? { type: 'object' }, {
      properties: assign(settings.schema?.properties, name, schema),
      required: toggle(settings.schema?.required, name, required),
    })
    changes.schema = equal(next, { type: 'object' }) ? undefined : next
  }
  return patch(settings, changes)
}

/** Returns settings whose schema lists its properties in the order of names. */
export function withOrder(settings, names) {
  const { properties } = settings.schema ?? {}
  if (!properties) return settings
  const sorted = Object.entries(properties).sort(([a], [b]) => names.indexOf(a) - names.indexOf(b))
  return { ...settings, schema: { ...settings.schema, properties: Object.fromEntries(sorted) } }
}

/** Returns the strictest protection setting that lists a property, or an empty string. */
export const protectionOf = (property) => protections.find((key) => property[key]) ?? ''

/** Returns the changes that give a property exactly one protection, or none. */
export const onlyProtection = (setting) =>
  Object.fromEntries(protections.map((key) => [key, key === setting]))

/** Returns the names of the properties that refer to a collection. */
export const referencesTo = (settings, collection) =>
  keysOf(settings.references).filter((name) => settings.references[name].collection === collection)

/** Returns the collection of the innermost subquery that is open at the end of a rule's text. */
export function innerCollection(text) {
  const open = []
  const tokens = /'(?:\\.|[^'\\])*'|\((?:\s*select\s+\S+\s+from\s+"?([^\s")]+))?|\)/gi
  for (const [token, collection] of text.matchAll(tokens))
    if (token === ')') open.pop()
    else if (token[0] === '(') open.push(collection?.toLowerCase() ?? open.at(-1))
  return open.at(-1)
}

/** Describes the settings that depend on a property. */
export function usesOf(settings, name) {
  const words = (rule) =>
    [...rule.matchAll(/'[^']*'|\$\{.*?\}|\(\s*select\s+\S+\s+from\s+[^\s)]+|([^\s()!=<>.",]+)/gi)]
      .filter(({ 1: word, index }) => word && !innerCollection(rule.slice(0, index)))
      .map(([word]) => word)
  const matching = (key, names) =>
    keysOf(settings[key]).filter((other) => hasName(names(settings[key][other]), name))
  const indexed = settings.indexes?.flat().map((key) => key.replace(/ (asc|desc)$/, ''))
  return [
    ...matching('rules', words).map((rule) => `the ${rule} rule`),
    ...matching('references', (r) => [r.memberOf ?? '', ...(r.match ?? [])]).map(
      (r) => `the reference ${r}`,
    ),
    ...matching('sequences', (s) => [s.per ?? '']).map((s) => `the sequence ${s}`),
    hasName(settings.unique?.flatMap(keyProperties), name) && 'a unique key',
    hasName(indexed, name) && 'an index',
    hasName(settings.search, name) && 'the search index',
    hasName(settings.vectors?.map(vectorProperty), name) && 'the vector index',
  ].filter(Boolean)
}

/** Throws a SyntaxError if the forms cannot display settings. The server validates the rest. */
export function checkShape(settings) {
  if (!isObject(settings)) throw new SyntaxError('the settings must be an object')
  const isString = (value) => typeof value === 'string'
  const listOf = (test) => (value) => Array.isArray(value) && value.every(test)
  const mapOf = (test) => (value) => isObject(value) && Object.values(value).every(test)
  const isNames = listOf(isString)
  const check = (object, keys, test, shape) => {
    const key = keys.find((key) => object?.[key] !== undefined && !test(object[key]))
    if (key) throw new SyntaxError(`${key} must be ${shape}`)
  }
  check(settings, [...lists, 'search', 'thumbnails'], isNames, 'an array of strings')
  const isVector = (vector) => isString(vectorProperty(vector))
  check(
    settings,
    ['vectors'],
    listOf(isVector),
    'an array of strings, or of {property, dimensions}',
  )
  check(
    settings,
    ['fields', 'words'],
    (v) => isString(v) || isNames(v),
    'a string or an array of strings',
  )
  const isKey = (key) => isNames(keyProperties(key))
  check(
    settings,
    ['unique'],
    listOf(isKey),
    'an array of arrays of strings, or of {properties, exact}',
  )
  check(settings, ['indexes'], listOf(isNames), 'an array of arrays of strings')
  check(settings, ['stamp', 'defaults'], isObject, 'an object')
  check(settings, ['rules'], mapOf(isString), 'an object of strings')
  check(settings, ['references', 'sequences'], mapOf(isObject), 'an object of objects')
  check(settings.schema, ['required'], isNames, 'an array of strings')
  check(settings.schema, ['properties'], isObject, 'an object')
  for (const part of [settings.references, settings.sequences].flatMap((m) =>
    Object.values(m ?? {}),
  )) {
    check(part, ['match'], isNames, 'an array of strings')
    check(part, ['collection', 'onDelete', 'memberOf', 'per'], isString, 'a string')
  }
}

/**
 * Returns {tab, at, message} for an error about settings, where at names the rule, property or card
 * that caused it. Returns undefined if the message does not identify one.
 */
export function locateProblem(error, collection, settings) {
  const [, named = collection, message] = /^(?:collections\.([^.:]+)\S*: )?(.*)/s.exec(
    error.message,
  )
  if (named !== collection) return undefined
  const patterns = {
    rules: /^(?:\w+ )?(read|create|update|delete) rule\b/,
    indexes: /^(?:duplicate )?(?:composite )?(unique key|index|search|vectors)\b/,
    files: /^(thumbnails)\b/,
    properties: /(?:'\/properties\/|(?:property|reference|sequence) ")([^/'"]+)/,
  }
  const tab = keysOf(patterns).find((tab) => patterns[tab].test(message))
  let at = patterns[tab]?.exec(message)[1]
  if (tab === 'properties') at = propertyNames(settings).find((name) => sameName(name, at))
  return at && { tab, at, message }
}

const rulesOf = (read, write, remove = write) => ({
  read,
  create: write,
  update: write,
  delete: remove,
})

function ownerPreset(design, guestRead) {
  const { stamp } = design.settings
  const owner = keysOf(stamp).find((name) => stamp[name] === currentUser) ?? 'owner'
  const rule = `${owner} = ${currentUser}`
  const settings = patch(design.settings, {
    stamp: assign(stamp, owner, currentUser),
    rules: rulesOf(guestRead ? 'true' : rule, rule),
  })
  return { ...design, settings, guestRead }
}

function teamPreset(design) {
  const [team = 'team'] = referencesTo(design.settings, 'groups')
  const property = readProperty(design.settings, team)
  const settings = writeProperty(design.settings, {
    ...property,
    schema: property.schema ?? types[property.references?.list ? 'array' : 'reference'].schema,
    // The server rejects a required reference that a deletion would clear.
    required: property.references?.onDelete !== 'clear',
    references: { onDelete: 'cascade', ...property.references, collection: 'groups' },
    immutable: property.immutable || !property.readOnly,
  })
  const member = (roles) => `${team} = \${groups${roles}}`
  settings.rules = rulesOf(member(''), member(':admin,member'), member(':admin'))
  return { settings, guestRead: false, teams: design.teams ?? { roles: ['admin', 'member'] } }
}

/** Access presets. apply returns a design with the rules and everything that they depend on. */
export const presets = {
  owner: {
    title: 'Owner only',
    icon: 'user',
    description: 'Users read and write only the entities that they created.',
    apply: (design) => ownerPreset(design, false),
  },
  team: {
    title: 'Team',
    icon: 'users',
    description: 'Each entity belongs to a team. Members read and write; team admins delete.',
    apply: teamPreset,
  },
  public: {
    title: 'Public read',
    icon: 'globe',
    description: 'Anyone can read without signing in. Users write their own entities.',
    apply: (design) => ownerPreset(design, true),
  },
  locked: {
    title: 'Administrators only',
    icon: 'lock',
    description: 'All requests of users and guests are denied.',
    apply: (design) => ({
      ...design,
      guestRead: false,
      settings: { ...design.settings, rules: rulesOf('false', 'false') },
    }),
  },
}
