// The Intl namespace, locale negotiation, and access to the tables that intl/generate.mjs writes.

const call = (op, payload) => JSON.parse(host(`$intl:${op}`, payload, RangeError))

const entries = new Map()

// lookup returns an entry of a table, or null.
function lookup(table, key) {
  const path = `${table} ${key}`
  if (!entries.has(path)) entries.set(path, call('lookup', path))
  return entries.get(path)
}

function unsupported(what, advice) {
  throw new RangeError(`${what} is not supported in functions; ${advice}`)
}

// choice returns the value of an option, which must be one of the words in allowed.
function choice(options, name, allowed, fallback) {
  if (options[name] === undefined) return fallback
  const [value, words] = [`${options[name]}`, allowed.split(' ')]
  if (words.includes(value)) return value
  throw new RangeError(`${name} must be one of ${words.join(', ')} (got ${value})`)
}

function integer(options, name, min, max, fallback) {
  const value = options[name]
  if (value === undefined) return fallback
  if (+value >= min && +value <= max) return Math.floor(value)
  throw new RangeError(`${name} must be ${min} to ${max} (got ${value})`)
}

const tags = new Map()

// parseTag returns the canonical form, the subtags and the Unicode keywords of a language tag.
function parseTag(text) {
  if (!tags.has(text)) tags.set(text, call('tag', text))
  return tags.get(text)
}

function parseLocales(locales = []) {
  if (typeof locales === 'string' || locales instanceof Locale) locales = [locales]
  return Array.from(locales, (locale) => parseTag(`${locale}`))
}

const firstLocale = (locales) => parseLocales(locales)[0] ?? parseTag('en-US')
const tableOf = ({ baseName }) => lookup('root', `locale ${baseName}`)

// negotiate selects the first supported locale. Unlike the standard, it never substitutes another.
function negotiate(locales) {
  const requested = parseLocales(locales)
  const found = requested.length ? requested.find(tableOf) : firstLocale()
  if (!found) {
    const { tag, language } = requested[0]
    const fallback = tableOf({ baseName: language }) ?? 'en'
    unsupported(`the locale ${tag}`, `add a fallback, as in ['${tag}', '${fallback}']`)
  }
  const table = tableOf(found)
  return { ...found, ...lookup(table, 'defaults'), get: (key) => lookup(table, key) }
}

const localDigits = (text, { digits }) =>
  digits[0] === '0' ? text : text.replace(/\d/g, (digit) => digits[digit])
const join = (parts) => parts.reduce((text, part) => text + part.value, '')
const defined = (object) =>
  Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined))

// service completes a class of Intl. The result can also be called without new.
function service(Class, isSupported = tableOf) {
  Object.defineProperty(Class.prototype, Symbol.toStringTag, { value: `Intl.${Class.name}` })
  Class.supportedLocalesOf = (locales) => [
    ...new Set(parseLocales(locales).flatMap((locale) => (isSupported(locale) ? locale.tag : []))),
  ]
  return (Class.prototype.constructor = new Proxy(Class, {
    apply: (_, __, args) => new Class(...args),
  }))
}

// memoize caches formatters for methods such as toLocaleString, which loops call repeatedly.
function memoize(create) {
  const cache = new Map()
  return (locales, options) => {
    if (options !== undefined && options?.__proto__ !== Object.prototype)
      return create(locales, options)
    let key = `${locales}`
    for (const name in options) key += `\0${name}:${typeof options[name]}:${options[name]}`
    let formatter = cache.get(key)
    if (!formatter) {
      if (cache.size > 100) cache.clear()
      cache.set(key, (formatter = create(locales, options)))
    }
    return formatter
  }
}

const keywords = {
  calendar: 'ca',
  collation: 'co',
  hourCycle: 'hc',
  caseFirst: 'kf',
  numeric: 'kn',
  numberingSystem: 'nu',
}

class Locale {
  #parsed
  constructor(text, options = {}) {
    if (text === undefined) throw new TypeError('a locale must be a string')
    if (Object.keys(defined(options)).length)
      unsupported('an option of Intl.Locale', "put it in the tag, as in 'en-GB-u-hc-h12'")
    const parsed = (this.#parsed = parseTag(`${text}`))
    for (const name of ['baseName', 'language', 'script', 'region', ...Object.keys(keywords)]) {
      const value = parsed[keywords[name] ?? name]
      Object.defineProperty(this, name, { value: name === 'numeric' ? value === 'true' : value })
    }
  }
  maximize() {
    return new Locale(this.#parsed.maximal)
  }
  minimize() {
    unsupported('Intl.Locale.minimize', 'use language or baseName')
  }
  getWeekInfo() {
    if (this.#parsed.fw) unsupported('the keyword fw', 'remove it from the locale')
    const week = negotiate(this).get('week')
    return { ...week, weekend: [...week.weekend] }
  }
  toString() {
    return this.#parsed.tag
  }
}

const Intl = {
  [Symbol.toStringTag]: 'Intl',
  Locale,
  getCanonicalLocales: (locales) => [...new Set(parseLocales(locales).map(({ tag }) => tag))],
  supportedValuesOf: (key) => [
    ...lookup('root', `all ${choice({ key }, 'key', 'currency timeZone unit')}`),
  ],
}
for (const name of ['DisplayNames', 'DurationFormat'])
  Intl[name] = function () {
    unsupported(
      `Intl.${name}`,
      `bundle @formatjs/intl-${name.toLowerCase()}, or use it in the client`,
    )
  }
for (const [module, names] of Object.entries({
  intldate: ['DateTimeFormat'],
  intlnumber: ['NumberFormat', 'PluralRules', 'RelativeTimeFormat'],
  intltext: ['Collator', 'ListFormat', 'Segmenter'],
}))
  for (const name of names)
    Object.defineProperty(Intl, name, {
      get: () => require(module)[name],
      set: (value) => Object.defineProperty(Intl, name, { value, writable: true }),
      configurable: true,
    })

return {
  Intl,
  call,
  choice,
  defined,
  firstLocale,
  integer,
  join,
  localDigits,
  lookup,
  memoize,
  negotiate,
  parseLocales,
  service,
  unsupported,
}
