// Intl.DateTimeFormat and the locale methods of Date.

const intl = require('intl')
const { choice, lookup, unsupported } = intl

const numeric = 'numeric 2-digit'
const textual = 'long short narrow'
const components = Object.entries({
  weekday: textual,
  era: textual,
  year: numeric,
  month: `${numeric} ${textual}`,
  day: numeric,
  hour: numeric,
  minute: numeric,
  second: numeric,
  timeZoneName: 'short long shortOffset longOffset',
})
const widths = [undefined, 'numeric', '2-digit']
const cell = (row, first, second) => row[3 * widths.indexOf(first) + widths.indexOf(second)]
const pad = (number, width) => `${number}`.padStart(width, '0')

// findZone returns a zone's name, its name in CLDR, and its offset in seconds if that is fixed.
function findZone(text) {
  const [, sign, hours, minutes = '00'] = /^([+-])([01]\d|2[0-3])(?::?([0-5]\d))?$/.exec(text) ?? []
  if (sign)
    return { name: `${sign}${hours}:${minutes}`, offset: `${sign}60` * (hours * 60 + +minutes) }
  const [name, canonical] = lookup('root', `name ${text.toLowerCase()}`) ?? []
  if (!name)
    throw new RangeError(`Invalid time zone specified: ${text}; use a name such as Europe/Paris`)
  return canonical === 'UTC' ? { name: canonical, canonical, offset: 0 } : { name, canonical }
}

function zoneName(locale, zone, style, offset, year) {
  if (!style.endsWith('Offset') && (year >= 1970 || zone.name === 'UTC')) {
    const periods = lookup('root', `zone ${zone.canonical}`)?.filter((p) => p[1] * 60 === offset)
    const period = periods?.find(([lastYear]) => lastYear >= year) ?? periods?.at(-1)
    const name = period && locale.get(`${style} ${period[2]}`)
    if (name) return name
  }
  // The samples have the offsets 0, +9, +9:30, -9 and -9:30.
  const samples = locale.get(`offsets ${style.replace('Offset', '')}`)
  const size = Math.abs(offset)
  const sample = samples[offset && (offset > 0 ? 1 : 3) + (size % 3600 > 0)]
  return sample.replace(/(0?9)(?:(\D?)\d0)?/, (_, hours, separator) => {
    const fields = [pad(Math.floor(size / 3600), hours.length)]
    if (separator !== undefined) fields.push(pad(Math.floor(size / 60) % 60, 2))
    if (size % 60) fields.push(pad(size % 60, 2))
    return fields.join(separator)
  })
}

function findPattern(locale, cycle, fields, fraction) {
  const { weekday, era, year, month, day, hour, minute, second, timeZoneName } = fields
  const date = () => cell(locale.get(`date ${[weekday, era, month]}`), year, day)
  const time = (weekday) =>
    cell(locale.get(`time ${[cycle, weekday, timeZoneName, hour]}`), minute, second)
  const hasTime = hour || minute || second
  if (!hasTime && !timeZoneName) return date()
  const joinsWeekday = weekday && (timeZoneName || fraction)
  if (!era && !year && !month && !day && !joinsWeekday) return time(weekday)
  if (!weekday && !year && !month && !day) unsupported('an era without a date', 'add year')
  const halves = { date: date(), time: hasTime ? time() : [['timeZoneName']] }
  return locale.get(`join ${[!!weekday, month]}`).flatMap((text) => halves[text] ?? text)
}

// compile resolves the options. Unless they select a field of the required kind, which is 'date',
// 'time' or 'both', it adds the fields of the default kind.
function compile(locales, options = {}, required, defaults) {
  const locale = intl.negotiate(locales)
  const calendar = `${options.calendar ?? locale.ca ?? locale.calendar}`
  if (calendar !== 'gregory' && calendar !== 'iso8601')
    unsupported(`the calendar ${calendar}`, "set calendar to 'gregory'")
  const numberingSystem = `${options.numberingSystem ?? locale.nu ?? locale.numberingSystem}`
  if (numberingSystem !== locale.numberingSystem) {
    choice({ numberingSystem }, 'numberingSystem', 'latn')
    Object.assign(locale, { digits: '0', decimal: '.' })
  }
  if (options.dayPeriod !== undefined) unsupported('dayPeriod', 'use hour12 for AM and PM')
  const zone = findZone(options.timeZone === undefined ? 'UTC' : `${options.timeZone}`)
  const requested = { hourCycle: options.hourCycle ?? locale.hc }
  let hourCycle = choice(requested, 'hourCycle', 'h11 h12 h23 h24', locale.hourCycle)
  if (options.hour12 !== undefined)
    hourCycle = !options.hour12 ? 'h23' : locale.language === 'ja' ? 'h11' : 'h12'
  const hour12 = hourCycle < 'h2'
  const cycle = hour12 ? 'h12' : 'h23'
  const fields = {}
  for (const [name, allowed] of components) fields[name] = choice(options, name, allowed)
  const fraction = intl.integer(options, 'fractionalSecondDigits', 1, 3)
  const dateStyle = choice(options, 'dateStyle', 'full long medium short')
  const timeStyle = choice(options, 'timeStyle', 'full long medium short')
  let pattern
  if (dateStyle || timeStyle) {
    if (fraction || Object.values(fields).some(Boolean))
      throw new TypeError('dateStyle and timeStyle cannot be combined with options for fields')
    if ((required === 'date' && timeStyle) || (required === 'time' && dateStyle))
      throw new TypeError(`this method accepts only ${required}Style; use toLocaleString`)
    pattern = locale.get(`style ${[cycle, dateStyle, timeStyle]}`)
  } else {
    const date = fields.weekday || fields.year || fields.month || fields.day
    const time = fields.hour || fields.minute || fields.second || fraction
    if (!{ date, time, both: date || time }[required]) {
      if (defaults !== 'time') fields.year = fields.month = fields.day = 'numeric'
      if (defaults !== 'date') fields.hour = fields.minute = fields.second = 'numeric'
    }
    if (fraction && !fields.second) unsupported('a fraction without seconds', 'add second')
    pattern = findPattern(locale, cycle, fields, fraction).flatMap((item) =>
      fraction && item[0] === 'second'
        ? [item, locale.decimal, ['fractionalSecond', fraction]]
        : [item],
    )
  }
  const items = []
  for (const item of pattern) {
    if (typeof item !== 'string') {
      const [type, width] = item
      const names = typeof width === 'string' ? locale.get(width) : undefined
      items.push({ type, width, names })
      if (fields[type] && type !== 'timeZoneName' && (!names || +names[0]))
        fields[type] = widths[names ? names[0].length : width]
    } else if (items.at(-1)?.type === 'literal') items.at(-1).value += item
    else if (item) items.push({ type: 'literal', value: item })
  }
  const zoneStyle = fields.timeZoneName ?? (timeStyle === 'full' ? 'long' : 'short')

  function toParts(value = Date.now()) {
    const time = new Date(+value).getTime()
    if (Number.isNaN(time)) throw new RangeError('Invalid time value')
    const offset = zone.offset ?? intl.call('offset', `${zone.name} ${time}`)
    // The calendar repeats every 400 years. Shifting keeps local times within the range of Date.
    const cycles = Math.trunc(time / 8e15)
    const local = new Date(time + offset * 1000 - cycles * 146097 * 864e5)
    const [year, hours] = [local.getUTCFullYear() + 400 * cycles, local.getUTCHours()]
    const numbers = {
      era: +(year > 0),
      year: year > 0 ? year : 1 - year,
      month: local.getUTCMonth(),
      weekday: local.getUTCDay(),
      day: local.getUTCDate(),
      dayPeriod: hours,
      hour: (hour12 ? hours % 12 : hours) || ({ h12: 12, h24: 24 }[hourCycle] ?? 0),
      minute: local.getUTCMinutes(),
      second: local.getUTCSeconds(),
      fractionalSecond: fraction && Math.floor(local.getUTCMilliseconds() / 10 ** (3 - fraction)),
    }
    return items.map(({ type, value, width, names }) => {
      if (value) return { type, value }
      if (type === 'timeZoneName') value = zoneName(locale, zone, zoneStyle, offset, year)
      else if (names) value = names[numbers[type]]
      else value = pad(width === 2 ? numbers[type] % 100 : numbers[type], width)
      return { type, value: intl.localDigits(value, locale) }
    })
  }
  const resolved = {
    locale: locale.tag,
    calendar,
    numberingSystem,
    timeZone: zone.canonical ?? zone.name,
    ...((fields.hour || timeStyle) && { hourCycle, hour12 }),
    ...fields,
    fractionalSecondDigits: fraction,
    dateStyle,
    timeStyle,
  }
  return { resolved, toParts, format: (value) => intl.join(toParts(value)) }
}

const compiler = (required, defaults) =>
  intl.memoize((locales, options) => compile(locales, options, required, defaults))
const compileFormat = compiler('both', 'date')

class DateTimeFormat {
  #compiled
  constructor(locales, options) {
    this.#compiled = compileFormat(locales, options)
  }
  get format() {
    return this.#compiled.format
  }
  formatToParts(date) {
    return this.#compiled.toParts(date)
  }
  formatRange() {
    unsupported('formatRange', 'format the two dates separately')
  }
  formatRangeToParts() {
    this.formatRange()
  }
  resolvedOptions() {
    return intl.defined(this.#compiled.resolved)
  }
}

function method(kind) {
  const compile = compiler(kind, kind)
  return (date, locales, options) => {
    const time = Date.prototype.getTime.call(date)
    // @js-temporal/polyfill tests for a bug of ICU with this call, and cannot load if it throws.
    if (locales === 'en-US-u-ca-indian' && date.getUTCFullYear() === 0) return 'Invalid Date'
    return Number.isNaN(time) ? 'Invalid Date' : compile(locales, options).format(time)
  }
}

return {
  DateTimeFormat: intl.service(DateTimeFormat),
  toLocaleString: method('both'),
  toLocaleDateString: method('date'),
  toLocaleTimeString: method('time'),
}
