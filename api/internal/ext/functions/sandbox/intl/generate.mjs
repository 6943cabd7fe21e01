// Records the CLDR data in the ICU library of Node.js as lookup tables in data/. Run `make intl`.
// With locales as arguments, it updates only those.

import { writeFileSync } from 'node:fs'
import { gzipSync } from 'node:zlib'

const locales =
  `ar ar-AE ar-EG ar-SA bg bn ca cs da de de-AT de-CH el en en-AE en-AU en-CA en-GB en-HK
  en-IE en-IN en-KE en-NG en-NZ en-PH en-SG en-ZA es es-419 es-AR es-CL es-CO es-MX es-PE es-US et fa
  fi fil fr fr-BE fr-CA fr-CH he hi hr hu id is it it-CH ja ko lt lv ms nb nl nl-BE no pl pt pt-PT ro
  ru sk sl sr sv sw ta th tr uk ur vi zh zh-HK zh-TW`.split(/\s+/)

const range = (length, f) => Array.from({ length }, (_, i) => f(i))
const mapTo = (keys, f) => Object.fromEntries(keys.map((key) => [key, f(key)]))
const valueOf = (parts, type) => parts.find((part) => part.type === type)?.value
const product = (...lists) =>
  lists.reduce((rows, list) => rows.flatMap((row) => list.map((item) => [...row, item])), [[]])
const write = (name, table) =>
  writeFileSync(
    new URL(`data/${name}.tsv.gz`, import.meta.url),
    gzipSync(
      Object.keys(table)
        .sort()
        .map((key) => `${key}\t${JSON.stringify(table[key])}`)
        .join('\n'),
      { level: 9 },
    ),
  )
const widths = ['long', 'short', 'narrow']
const numeric = [undefined, 'numeric', '2-digit']
const textual = [undefined, ...widths]
const styles = [undefined, 'full', 'long', 'medium', 'short']

// zoneSamples maps each English zone name to the last zone and time that have it.
const zoneSamples = new Map()
const root = { cldr: process.versions.cldr }
for (const timeZone of ['UTC', ...Intl.supportedValuesOf('timeZone')]) {
  const options = { timeZone, timeZoneName: 'long', hour: 'numeric', minute: 'numeric' }
  const format = new Intl.DateTimeFormat('en', { ...options, day: 'numeric', hourCycle: 'h23' })
  // Each period is [last year, offset in minutes, index of the name or -1].
  const periods = (root[`zone ${timeZone}`] = [])
  for (const time of range(116, (i) => Date.UTC(1970, 6 * i, 15))) {
    const [, day, hour, minute, name] = /(\d+)\D+(\d+):(\d+) (.*)/.exec(format.format(time))
    const offset = (day - 15) * 1440 + hour * 60 + +minute
    const year = new Date(time).getUTCFullYear()
    if (!name.startsWith('GMT') && !zoneSamples.has(name))
      zoneSamples.set(name, { index: zoneSamples.size, time: -1 })
    const sample = zoneSamples.get(name)
    if (sample?.time < time) Object.assign(sample, { timeZone, time })
    const last = periods.findLast((period) => period[1] === offset)
    if (last?.[2] === (sample?.index ?? -1)) last[0] = year
    else periods.push([year, offset, sample?.index ?? -1])
  }
}
// ICU lists only its canonical identifiers. The caller supplies all names of the IANA database.
for (const timeZone of process.env.ZONES.split(/\s+/).filter((name) => name !== 'Factory')) {
  const canonical = new Intl.DateTimeFormat('en', { timeZone }).resolvedOptions().timeZone
  root[`name ${timeZone.toLowerCase()}`] = [timeZone, canonical]
}
for (const key of ['timeZone', 'currency', 'unit']) root[`all ${key}`] = Intl.supportedValuesOf(key)
for (const currency of root['all currency']) {
  const format = new Intl.NumberFormat('en', { style: 'currency', currency })
  root[`digits ${currency}`] = format.resolvedOptions().maximumFractionDigits
}
for (const locale of locales) {
  const { language, script, region } = new Intl.Locale(locale).maximize()
  root[`locale ${locale}`] = locale
  for (const suffix of [script, region, `${script}-${region}`])
    root[`locale ${language}-${suffix}`] ??= locale
}
root['locale zh-Hant'] = 'zh-TW'
write('root', root)

// A date pattern is a list of literals, [type, width] for numbers, and [type, key] for names.
function recordDates(locale, table, intern) {
  const create = (options, tag = locale) =>
    new Intl.DateTimeFormat(`${tag}-u-ca-gregory-nu-latn`, { timeZone: 'UTC', ...options })
  const sample = Date.UTC(2005, 2, 4, 5, 6, 7)
  const samples = {
    era: [-1e14, sample],
    month: range(12, (i) => Date.UTC(2005, i, 4)),
    weekday: range(7, (i) => Date.UTC(2005, 2, 6 + i)),
    dayPeriod: range(24, (i) => Date.UTC(2005, 2, 4, i, 6)),
  }
  const cache = new Map()
  const plain = (text) => text.replaceAll('\u202f', ' ') // as browsers do
  function pattern(options) {
    let format = create(options)
    // A few regional patterns have the week-based year by mistake, which crashes formatToParts.
    if (format.format(Date.UTC(2003, 11, 31)).includes('04'))
      format = create(options, locale.split('-')[0])
    return format.formatToParts(sample).map(({ type, value }) => {
      if (type === 'literal') return plain(value)
      if (!samples[type]) return [type, type === 'year' && value.length > 2 ? 1 : value.length]
      const key = `${[type, value, options[type], options.dateStyle, !options.day, !options.year]}`
      const name = (time) => plain(valueOf(format.formatToParts(time), type))
      if (!cache.has(key)) cache.set(key, intern(samples[type].map(name)))
      return [type, cache.get(key)]
    })
  }
  const months = [...numeric, ...widths]
  for (const [weekday, era, month] of product(textual, textual, months))
    table[`date ${[weekday, era, month]}`] = product(numeric, numeric).map(([year, day]) =>
      pattern({ weekday, era, year, month, day }),
    )
  for (const hourCycle of ['h12', 'h23']) {
    for (const [weekday, timeZoneName, hour] of [
      ...product(textual, [undefined], numeric),
      ...product([undefined], ['short', 'long', 'shortOffset', 'longOffset'], numeric),
    ])
      table[`time ${[hourCycle, weekday, timeZoneName, hour]}`] = product(numeric, numeric).map(
        ([minute, second]) => pattern({ hourCycle, weekday, timeZoneName, hour, minute, second }),
      )
    for (const [dateStyle, timeStyle] of product(styles, styles))
      table[`style ${[hourCycle, dateStyle, timeStyle]}`] = pattern({
        hourCycle,
        dateStyle,
        timeStyle,
      })
  }
  for (const [weekday, month] of product([undefined, 'long'], months)) {
    const date = { weekday, month, year: 'numeric', day: 'numeric' }
    const time = { hour: 'numeric', minute: 'numeric' }
    const text = (options) => plain(create(options).format(sample))
    const both = text({ ...date, ...time })
    const joint = both.replace(text(date), '|date|').replace(text(time), '|time|')
    if (/\d/.test(joint)) throw new Error(`cannot separate date and time in ${locale}: ${joint}`)
    table[`join ${[!!weekday, month]}`] = joint.split('|')
  }
  const zoneName = (timeZoneName, timeZone, time = sample) =>
    valueOf(create({ timeZoneName, timeZone }).formatToParts(time), 'timeZoneName')
  for (const style of ['short', 'long']) {
    for (const { index, timeZone, time } of zoneSamples.values()) {
      const name = zoneName(style, timeZone, time)
      if (!/\d/.test(name)) table[`${style} ${index}`] = name
    }
    const zones = ['UTC', 'Etc/GMT-9', 'Australia/Darwin', 'Etc/GMT+9', 'Pacific/Marquesas']
    table[`offsets ${style}`] = zones.map((zone) => zoneName(`${style}Offset`, zone))
  }
}

// A number pattern is a list of [type, value], in which ['number'] represents the digits.
function numberPattern(parts) {
  const isDigits = (part) => /integer|group|decimal|fraction/.test(part?.type)
  return parts.flatMap((part, i) => {
    if (isDigits(part)) return isDigits(parts[i - 1]) ? [] : [['number']]
    return [part.type === 'currency' ? [part.type] : [part.type, part.value]]
  })
}

function recordNumbers(locale, table, intern) {
  const create = (options) => new Intl.NumberFormat(locale, options)
  const rules = (options) => new Intl.PluralRules(locale, options)
  const cardinal = rules()
  // Each category is one character: its index in the following list.
  const categories = ['zero', 'one', 'two', 'few', 'many', 'other']
  const select = (rule, values) => values.map((n) => categories.indexOf(rule.select(n))).join('')
  for (const type of ['cardinal', 'ordinal']) {
    const [one, two] = [1, 2].map((minimumFractionDigits) => rules({ type, minimumFractionDigits }))
    table[type] = {
      categories: one.resolvedOptions().pluralCategories,
      integers: select(rules({ type }), [...range(1100, Number), 1e6]),
      zeros: select(one, range(200, Number)),
      tenths: select(
        one,
        range(30, (i) => i / 10),
      ),
      hundredths: select(
        two,
        range(300, (i) => i / 100),
      ),
    }
  }
  const byCategory = (values, f) => {
    const samples = Object.fromEntries(values.map((n) => [cardinal.select(n), n]))
    return mapTo(Object.keys(samples), (category) => f(samples[category]))
  }
  const counts = [1e6, 0, 1.5, 1, 2, 3, 5, 11, 21, 100]
  for (const n of range(200, (i) => i / 10))
    if (!counts.some((count) => cardinal.select(count) === cardinal.select(n))) counts.push(n)
  const signed = (options) => {
    const [auto, always] = [create(options), create({ ...options, signDisplay: 'always' })]
    return (n) =>
      [auto.formatToParts(n), auto.formatToParts(-n), always.formatToParts(n)].map(numberPattern)
  }
  function layout(options, hasCompact) {
    const format = create({ ...options, minimumFractionDigits: 1 })
    const parts = format.formatToParts(1e9)
    const thousand = format.formatToParts(options.style === 'percent' ? 10 : 1000)
    const patterns = signed({ ...options, minimumFractionDigits: 0, maximumFractionDigits: 1 })
    const compact = (compactDisplay) => {
      const all = { ...options, notation: 'compact', compactDisplay, useGrouping: false }
      const [latin, patterns] = [
        create({ ...all, numberingSystem: 'latn' }),
        signed({ ...all, minimumFractionDigits: 0, maximumFractionDigits: 1 }),
      ]
      return range(15, (magnitude) => {
        const { length } = valueOf(latin.formatToParts(3 * 10 ** magnitude), 'integer')
        const shift = magnitude + 1 - length
        const first = 10 ** (length - 1)
        const values = length > 1 ? [0.5, 0, 1, 2, 3, 5, 11, 12, 15] : [0, 0.1, 0.5, 1, 2, 4]
        const pattern = (n) => intern(patterns(n * 10 ** shift))
        const forms = byCategory(
          values.map((n) => first + n),
          pattern,
        )
        return { shift, forms: length > 1 ? forms : { ...forms, 1: pattern(1) } }
      })
    }
    return intern({
      group: valueOf(parts, 'group'),
      decimal: valueOf(parts, 'decimal'),
      groupSize: parts.filter((part) => part.type === 'integer').at(-2).value.length,
      groupFrom: valueOf(thousand, 'group') ? 4 : 5,
      forms: byCategory(counts, (n) => intern(patterns(n))),
      ...(hasCompact && mapTo(['short', 'long'], (display) => intern(compact(display)))),
    })
  }
  table.decimal = layout({}, true)
  table.percent = layout({ style: 'percent' })
  const rates = ['kilometer-per-hour', 'mile-per-hour', 'meter-per-second', 'megabit-per-second']
  for (const [unit, unitDisplay] of product([...root['all unit'], ...rates], widths))
    table[`unit ${unit} ${unitDisplay}`] = layout({ style: 'unit', unit, unitDisplay })
  const layouts = new Map()
  // ZZZ represents the codes that CLDR does not define.
  for (const currency of [...root['all currency'], 'ZZZ'])
    table[currency] = ['symbol', 'narrowSymbol', 'code', 'name'].map((currencyDisplay) => {
      const options = { style: 'currency', currency, currencyDisplay }
      const format = create({ ...options, minimumFractionDigits: 0, maximumFractionDigits: 1 })
      const name = (n) => valueOf(format.formatToParts(n), 'currency')
      const [text, isName] = [name(-12345.5), currencyDisplay === 'name']
      const shape = [isName, /^\p{S}/u.test(text), /\p{S}$/u.test(text)]
      const key = format.format(-12345.5).replace(text, shape)
      if (!layouts.has(key))
        layouts.set(key, [
          layout(options, !isName),
          layout({ ...options, currencySign: 'accounting' }),
        ])
      if (text === currency) return layouts.get(key)
      return [...layouts.get(key), isName ? byCategory(counts, name) : text]
    })
  for (const style of widths) {
    const always = new Intl.RelativeTimeFormat(locale, { style })
    const auto = new Intl.RelativeTimeFormat(locale, { style, numeric: 'auto' })
    for (const unit of ['year', 'quarter', 'month', 'week', 'day', 'hour', 'minute', 'second']) {
      const forms = (sign) =>
        byCategory(counts, (n) => numberPattern(always.formatToParts(sign * n, unit)))
      const named = [-2, -1, 0, 1, 2].filter((n) => auto.format(n, unit) !== always.format(n, unit))
      const names = mapTo(named, (n) => auto.format(n, unit))
      table[`relative ${unit} ${style}`] = { past: forms(-1), future: forms(1), names }
    }
    for (const type of ['conjunction', 'disjunction', 'unit']) {
      const format = new Intl.ListFormat(locale, { style, type })
      table[`list ${type} ${style}`] = ['##', '####'].map((list) => format.format(list).split('#'))
    }
  }
}

for (const locale of process.argv.length > 2 ? process.argv.slice(2) : locales) {
  const defaults = new Intl.DateTimeFormat(locale, { hour: 'numeric' }).resolvedOptions()
  const [number, details] = [new Intl.NumberFormat(locale), new Intl.Locale(locale)]
  const table = {
    defaults: {
      ...mapTo(['calendar', 'numberingSystem', 'hourCycle'], (key) => defaults[key]),
      digits: range(10, number.format).join(''),
      decimal: valueOf(number.formatToParts(0.5), 'decimal'),
      nan: number.format(NaN),
    },
    week: details.weekInfo ?? details.getWeekInfo(),
  }
  // intern stores a value that entries share, and returns its key.
  const keys = new Map()
  function intern(value) {
    const json = JSON.stringify(value)
    if (!keys.has(json)) keys.set(json, `#${keys.size}`)
    table[keys.get(json)] = value
    return keys.get(json)
  }
  recordDates(locale, table, intern)
  recordNumbers(locale, table, intern)
  write(locale, table)
}
