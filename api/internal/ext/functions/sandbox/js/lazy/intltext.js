// Intl.Collator, ListFormat and Segmenter, and the locale methods of strings and arrays.

const intl = require('intl')
const { choice } = intl

// The host accepts 16 KiB, so longer strings are collated in chunks.
const chunkLength = 5000

const compile = intl.memoize((locales, options = {}) => {
  const locale = intl.firstLocale(locales)
  const { collation = locale.co, caseFirst = locale.kf, numeric = locale.kn === 'true' } = options
  const collations = { de: 'default phonebk', zh: 'default pinyin stroke' }[locale.language]
  const resolved = {
    locale: locale.tag,
    usage: choice(options, 'usage', 'sort search', 'sort'),
    sensitivity: choice(options, 'sensitivity', 'base accent variant', 'variant'),
    ignorePunctuation: !!options.ignorePunctuation,
    collation: choice({ collation }, 'collation', collations ?? 'default', 'default'),
    numeric: !!numeric,
    caseFirst: choice({ caseFirst }, 'caseFirst', 'false lower', 'false'),
  }
  const levels = { base: 'level1', accent: 'level2', variant: 'level3' }
  // Package collate finds the Norwegian rules only under nn.
  let rules = `${locale.baseName.replace(/^n[bo]\b/, 'nn')}-u-ks-${levels[resolved.sensitivity]}`
  if (resolved.collation !== 'default') rules += `-co-${collation}`
  // Each number gets its length as a prefix, so that longer numbers sort later.
  const withLength = (_, digits) => `${digits.length}`.padStart(5, '0') + digits
  // Keys are cached, so that sorting calls the host once for each string.
  const keys = new Map()
  let cachedBytes = 0
  function keyOf(value) {
    let text = (value = `${value}`)
    if (numeric) text = text.replace(/0*(\d+)/g, withLength)
    if (resolved.ignorePunctuation) text = text.replace(/[\p{P}\s]/gu, '')
    let key = ''
    for (let i = 0; i === 0 || i < text.length; i += chunkLength)
      key += atob(intl.call('sortKey', `${rules} ${text.slice(i, i + chunkLength)}`))
    if ((cachedBytes += key.length + value.length + 64) > 4 << 20) {
      keys.clear()
      cachedBytes = 0
    }
    keys.set(value, key)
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
  Collator: intl.service(Collator, () => true),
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
