// Intl.Collator, ListFormat and Segmenter, and the locale methods of strings and arrays.

const intl = require('intl')
const { choice } = intl

// The host accepts 16 KiB, so longer strings are collated in chunks.
const chunkLength = 5000

const levels = { base: 'level1', accent: 'level2', case: 'level1-kc-true', variant: 'level3' }

function hasCollation({ baseName }) {
  try {
    return !!intl.call('collation', baseName)
  } catch {
    return false
  }
}

const compile = intl.memoize((locales, options = {}) => {
  const locale = intl.parseLocales(locales).find(hasCollation) ?? intl.firstLocale(locales)
  const { collation = locale.co ?? 'default', numeric = locale.kn === 'true' } = options
  const sensitivity = choice(options, 'sensitivity', 'base accent case variant', 'variant')
  const caseFirst = choice(options, 'caseFirst', 'upper lower false', locale.kf)
  if (!/^[a-z\d]{3,8}$/.test(collation))
    throw new RangeError(`collation must be a type such as phonebk (got ${collation})`)
  let rules = `${locale.baseName}-u-ks-${levels[sensitivity]}`
  if (collation !== 'default') rules += `-co-${collation}`
  if (caseFirst) rules += `-kf-${caseFirst}`
  if (numeric) rules += '-kn-true'
  if (options.ignorePunctuation !== undefined)
    rules += options.ignorePunctuation ? '-ka-shifted' : '-ka-noignore'
  const { upperFirst, ignorePunctuation } = intl.call('collation', rules)
  const resolved = {
    locale: locale.tag,
    usage: choice(options, 'usage', 'sort search', 'sort'),
    sensitivity,
    ignorePunctuation,
    collation: `${collation}`,
    numeric: !!numeric,
    caseFirst: caseFirst ?? (upperFirst ? 'upper' : 'false'),
  }
  // Keys are cached, so that sorting calls the host once for each string.
  const keys = new Map()
  let cachedBytes = 0
  function keyOf(value) {
    const text = `${value}`
    let key = ''
    for (let i = 0; i === 0 || i < text.length; i += chunkLength)
      key += atob(intl.call('sortKey', `${rules} ${text.slice(i, i + chunkLength)}`))
    if ((cachedBytes += key.length + text.length + 64) > 4 << 20) {
      keys.clear()
      cachedBytes = 0
    }
    keys.set(text, key)
    return key
  }
  function compare(a, b) {
    a = keys.get(a) ?? keyOf(a)
    b = keys.get(b) ?? keyOf(b)
    return a < b ? -1 : +(a > b)
  }
  return { resolved, compare }
})

class Collator {
  #compiled
  constructor(locales, options) {
    this.#compiled = compile(locales, options)
  }
  get compare() {
    return this.#compiled.compare
  }
  resolvedOptions() {
    return { ...this.#compiled.resolved }
  }
}

// conjunction adapts a separator to the next word, as Spanish and Hebrew require.
function conjunction(language, text, next) {
  if (language === 'he' && /^\P{Script=Hebrew}/u.test(next)) return text.replace(/ו$/, '$&-')
  if (language !== 'es') return text
  if (text === ' y ' && /^(i|hi(?![ae]))/i.test(next)) return ' e '
  return text === ' o ' && /^(h?o|8|11( |$))/i.test(next) ? ' u ' : text
}

class ListFormat {
  #locale
  #resolved
  constructor(locales, options = {}) {
    this.#locale = intl.negotiate(locales)
    this.#resolved = {
      locale: this.#locale.baseName,
      type: choice(options, 'type', 'conjunction disjunction unit', 'conjunction'),
      style: choice(options, 'style', 'long short narrow', 'long'),
    }
  }
  format(list) {
    return intl.join(this.formatToParts(list))
  }
  formatToParts(list = []) {
    const { type, style } = this.#resolved
    const [[, pair], [, start, middle, end]] = this.#locale.get(`list ${type} ${style}`)
    return [...list].flatMap((value, i, { length }) => {
      if (typeof value !== 'string') throw new TypeError('the list must contain only strings')
      const element = { type: 'element', value }
      const text = length === 2 ? pair : i === 1 ? start : i < length - 1 ? middle : end
      if (!i || !text) return element
      return [{ type: 'literal', value: conjunction(this.#locale.language, text, value) }, element]
    })
  }
  resolvedOptions() {
    return { ...this.#resolved }
  }
}

class Segmenter {
  #resolved
  constructor(locales, options = {}) {
    const granularity = choice(options, 'granularity', 'grapheme', 'grapheme')
    this.#resolved = { locale: intl.firstLocale(locales).baseName, granularity }
  }
  segment(text) {
    const input = `${text}`
    const segments = intl.call('graphemes', ` ${input}`).map((index, i, starts) => {
      return { segment: input.slice(index, starts[i + 1]), index, input }
    })
    return {
      [Symbol.iterator]: () => segments.values(),
      containing: (at = 0) =>
        at < input.length ? segments.findLast(({ index }) => index <= at) : undefined,
    }
  }
  resolvedOptions() {
    return { ...this.#resolved }
  }
}

const changeCase = (method) => (text, locales) => {
  const { language } = intl.firstLocale(locales)
  if (!['az', 'el', 'lt', 'tr'].includes(language)) return String.prototype[method].call(text)
  return intl.call(method, `${language} ${text}`)
}

let defaultCollator

return {
  Collator: intl.service(Collator, hasCollation),
  ListFormat: intl.service(ListFormat),
  Segmenter: intl.service(Segmenter, () => true),
  localeCompare(a, b, locales, options) {
    const isDefault = locales === undefined && options === undefined
    return (isDefault ? (defaultCollator ??= compile()) : compile(locales, options)).compare(a, b)
  },
  toLocaleLowerCase: changeCase('toLowerCase'),
  toLocaleUpperCase: changeCase('toUpperCase'),
  toLocaleString: (array, locales, options) =>
    Array.from(array, (item) => item?.toLocaleString(locales, options)).join(),
}
