// Intl.NumberFormat, PluralRules and RelativeTimeFormat, and toLocaleString of numbers.

const intl = require('intl')
const { choice, integer, unsupported } = intl

// toDecimal returns a value as 0.digits * 10^point, so that rounding has no binary error.
function toDecimal(value) {
  if (typeof value === 'object' && value) value = value.valueOf()
  const number = Number(value)
  const negative = number < 0 || Object.is(number, -0)
  if (!Number.isFinite(number) && typeof value !== 'bigint')
    return { negative, digits: '', point: 1, special: Number.isNaN(number) ? 'nan' : 'infinity' }
  const syntax = /^\s*[+-]?(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?\s*$/i
  const [, whole, fraction = '', exponent = 0] =
    (number && syntax.exec(value)) || syntax.exec(number)
  const digits = (whole + fraction).replace(/^0+/, '')
  return { negative, digits, point: digits ? digits.length - fraction.length + +exponent : 1 }
}

function digitOptions(options, minDefault, maxDefault, isCompact) {
  let min = integer(options, 'minimumFractionDigits', 0, 100)
  let max = integer(options, 'maximumFractionDigits', min ?? 0, 100)
  let least = integer(options, 'minimumSignificantDigits', 1, 21)
  let most = integer(options, 'maximumSignificantDigits', least ?? 1, 21)
  let priority = choice(options, 'roundingPriority', 'auto morePrecision lessPrecision', 'auto')
  const increments = '1 2 5 10 20 25 50 100 200 250 500 1000 2000 2500 5000'
  const increment = +choice(options, 'roundingIncrement', increments, 1)
  if (isCompact && priority === 'auto' && (min ?? max ?? least ?? most) === undefined)
    [max, most, priority] = [0, 2, 'morePrecision']
  min ??= Math.min(minDefault, max ?? 100)
  max ??= Math.max(increment > 1 ? minDefault : maxDefault, min)
  if (least || most || priority !== 'auto') [least, most] = [least ?? 1, most ?? 21]
  if (increment > 1 && (most || min !== max))
    throw new RangeError('roundingIncrement requires a fixed number of fraction digits')
  if (most && priority === 'auto') min = max = undefined
  const modes = 'ceil floor expand trunc halfCeil halfFloor halfExpand halfTrunc halfEven'
  return {
    minimumIntegerDigits: integer(options, 'minimumIntegerDigits', 1, 21, 1),
    minimumFractionDigits: min,
    maximumFractionDigits: max,
    minimumSignificantDigits: least,
    maximumSignificantDigits: most,
    roundingIncrement: increment,
    roundingMode: choice(options, 'roundingMode', modes, 'halfExpand'),
    roundingPriority: priority,
    trailingZeroDisplay: choice(options, 'trailingZeroDisplay', 'auto stripIfInteger', 'auto'),
  }
}

// round divides a decimal by 10^shift, and returns the digits around its point after rounding.
function round({ negative, digits, point }, options, shift = 0) {
  point = digits ? point - shift : 1
  const { maximumFractionDigits: max, maximumSignificantDigits: most, roundingPriority } = options
  const bySignificance =
    most && (max === undefined || most - point >= max === (roundingPriority === 'morePrecision'))
  const places = bySignificance ? most - point : max
  const excess = digits.length - point - places
  const increment = BigInt(options.roundingIncrement)
  const step = increment * 10n ** BigInt(Math.max(excess, 0))
  const scaled = BigInt(digits + '0'.repeat(Math.max(-excess, 0)))
  let steps = scaled / step
  const twiceRest = (scaled % step) * 2n
  const mode = options.roundingMode.toLowerCase()
  const expands = { ceil: !negative, floor: negative, expand: true, even: steps % 2n }
  const isNearest = mode.startsWith('half') && twiceRest !== step
  if (twiceRest && (isNearest ? twiceRest > step : expands[mode.replace('half', '')])) steps++
  const rounded = `${steps * increment}`
  point = steps ? rounded.length - places : 1
  const text = places > 0 ? rounded.padStart(places + 1, '0') : rounded.padEnd(point, '0')
  const whole = text.slice(0, Math.max(point, 1))
  let fraction = text.slice(whole.length).replace(/0+$/, '')
  const min = bySignificance
    ? options.minimumSignificantDigits - point
    : options.minimumFractionDigits
  if (fraction || options.trailingZeroDisplay === 'auto') fraction = fraction.padEnd(min, '0')
  return { whole, fraction, isZero: !steps, point: point + shift }
}

// pluralOf maps a number to the recorded sample that the rules of CLDR treat alike.
function pluralOf(table, { whole, fraction }) {
  const [number, last] = [+whole, +whole.slice(-2)]
  const small = Math.min(number, 2)
  let index
  if (!fraction)
    index = table.integers[number < 1000 ? number : whole.endsWith('000000') ? 1100 : 1000 + last]
  else if (!+fraction) index = table.zeros[number < 100 ? number : 100 + last]
  else if (fraction.length === 1) index = table.tenths[10 * small + +fraction]
  else index = table.hundredths[100 * small + (+fraction.slice(-2) || 50)]
  return ['zero', 'one', 'two', 'few', 'many', 'other'][index]
}

function digitParts({ whole, fraction }, options, layout, locale) {
  whole = whole.padStart(options.minimumIntegerDigits, '0')
  const part = (type, digits) => ({ type, value: intl.localDigits(digits, locale) })
  const parts = fraction ? [part('fraction', fraction), part('decimal', layout.decimal)] : []
  let end = whole.length
  if (end >= { auto: layout.groupFrom, always: 4, min2: 5 }[options.useGrouping])
    for (let size = 3; end > size; end -= size, size = layout.groupSize)
      parts.push(part('integer', whole.slice(end - size, end)), part('group', layout.group))
  return [part('integer', whole.slice(0, end)), ...parts.reverse()]
}

// findStyle returns the resolved options of a style, the key of its layout, and a currency's text.
function findStyle(locale, options) {
  const style = choice(options, 'style', 'decimal percent currency unit', 'decimal')
  if (style === 'decimal' || style === 'percent') return [{ style }, locale.get(style)]
  if (options[style] === undefined) throw new TypeError(`this style requires the option ${style}`)
  if (style === 'unit') {
    const unit = `${options.unit}`
    const unitDisplay = choice(options, 'unitDisplay', 'long short narrow', 'short')
    const key = locale.get(`unit ${unit} ${unitDisplay}`)
    if (!key) unsupported(`the unit ${unit}`, "see Intl.supportedValuesOf('unit')")
    return [{ style, unit, unitDisplay }, key]
  }
  const currency = `${options.currency}`.toUpperCase()
  if (!/^[A-Z]{3}$/.test(currency))
    throw new RangeError(`currency must be a code such as EUR (got ${currency})`)
  const displays = 'symbol narrowSymbol code name'
  const currencyDisplay = choice(options, 'currencyDisplay', displays, 'symbol')
  const currencySign = choice(options, 'currencySign', 'standard accounting', 'standard')
  const row = locale.get(currency) ?? locale.get('ZZZ')
  const [standard, accounting, text = currency] = row[displays.split(' ').indexOf(currencyDisplay)]
  const key = currencySign === 'standard' ? standard : accounting
  return [{ style, currency, currencyDisplay, currencySign }, key, text]
}

const compile = intl.memoize((locales, options = {}) => {
  const locale = intl.negotiate(locales)
  const { numberingSystem } = locale
  choice(
    { numberingSystem: options.numberingSystem ?? locale.nu },
    'numberingSystem',
    numberingSystem,
  )
  const [style, key, currencyText] = findStyle(locale, options)
  const layout = locale.get(key)
  const notation = choice(options, 'notation', 'standard compact', 'standard')
  const compactDisplay =
    notation === 'compact' ? choice(options, 'compactDisplay', 'short long', 'short') : undefined
  if (compactDisplay && !layout[compactDisplay])
    unsupported('compact notation with these options', 'use a decimal or a currency symbol')
  const scales = compactDisplay && locale.get(layout[compactDisplay])
  const isPercent = style.style === 'percent'
  const minor = style.currency && (intl.lookup('root', `digits ${style.currency}`) ?? 2)
  let { useGrouping = scales ? 'min2' : 'auto' } = options
  if (useGrouping === true) useGrouping = 'always'
  const resolved = {
    locale: locale.tag,
    numberingSystem,
    ...style,
    ...digitOptions(options, minor ?? 0, minor ?? (isPercent ? 0 : 3), scales),
    useGrouping: !!useGrouping && choice({ useGrouping }, 'useGrouping', 'auto always min2'),
    notation,
    compactDisplay,
    signDisplay: choice(options, 'signDisplay', 'auto never always exceptZero negative', 'auto'),
  }
  const plurals = locale.get('cardinal')
  const scaleOf = ({ point }) => scales?.[Math.min(Math.max(point, 1), scales.length) - 1]

  function toParts(value) {
    const decimal = toDecimal(value)
    const { negative, special } = decimal
    let scale = scaleOf(decimal)
    let rounded = round(decimal, resolved, isPercent ? -2 : scale?.shift)
    // Rounding can reach the next magnitude, as from 999,999 to 1M.
    if (scale !== scaleOf(rounded))
      rounded = round(decimal, resolved, (scale = scaleOf(rounded)).shift)
    const plural = special ? 'other' : pluralOf(plurals, rounded)
    const isZero = rounded.isZero && special !== 'infinity'
    const always = negative ? 1 : 2 // The patterns have no sign, a minus sign and a plus sign.
    const signs = {
      auto: +negative,
      always,
      ...(!isZero && { exceptZero: always, negative: +negative }),
    }
    const { forms } = scale ?? layout
    const exact = !negative && !rounded.fraction && forms[rounded.whole]
    const patterns = locale.get(
      exact || forms[plural] || forms.other || Object.values(forms).at(-1),
    )
    return patterns[signs[resolved.signDisplay] ?? 0].flatMap(([type, value]) => {
      if (type === 'currency') return { type, value: currencyText[plural] ?? currencyText }
      if (type !== 'number') return { type, value }
      if (special) return { type: special, value: special === 'nan' ? locale.nan : '∞' }
      return digitParts(rounded, resolved, layout, locale)
    })
  }
  return { locale, resolved, toParts, format: (value) => intl.join(toParts(value)) }
})

class NumberFormat {
  #compiled
  constructor(locales, options) {
    this.#compiled = compile(locales, options)
  }
  get format() {
    return this.#compiled.format
  }
  formatToParts(value) {
    return this.#compiled.toParts(value)
  }
  formatRange() {
    unsupported('formatRange', 'format the two numbers separately')
  }
  formatRangeToParts() {
    this.formatRange()
  }
  resolvedOptions() {
    return intl.defined(this.#compiled.resolved)
  }
}

class PluralRules {
  #resolved
  #table
  constructor(locales, options = {}) {
    const locale = intl.negotiate(locales)
    const type = choice(options, 'type', 'cardinal ordinal', 'cardinal')
    choice(options, 'notation', 'standard')
    this.#table = locale.get(type)
    this.#resolved = { locale: locale.baseName, type, ...digitOptions(options, 0, 3) }
  }
  select(value) {
    const decimal = toDecimal(+value)
    return decimal.special ? 'other' : pluralOf(this.#table, round(decimal, this.#resolved))
  }
  selectRange() {
    unsupported('selectRange', 'use select')
  }
  resolvedOptions() {
    return { ...intl.defined(this.#resolved), pluralCategories: [...this.#table.categories] }
  }
}

class RelativeTimeFormat {
  #number
  #resolved
  constructor(locales, options = {}) {
    this.#number = compile(locales, { numberingSystem: options.numberingSystem })
    const { locale, numberingSystem } = this.#number.resolved
    const style = choice(options, 'style', 'long short narrow', 'long')
    const numeric = choice(options, 'numeric', 'always auto', 'always')
    this.#resolved = { locale, style, numeric, numberingSystem }
  }
  format(value, unit) {
    return intl.join(this.formatToParts(value, unit))
  }
  formatToParts(value, unit) {
    const decimal = toDecimal((value = +value))
    if (decimal.special) throw new RangeError(`the value must be finite (got ${value})`)
    unit = `${unit}`.replace(/s$/, '')
    choice({ unit }, 'unit', 'year quarter month week day hour minute second')
    const { locale, resolved, toParts } = this.#number
    const { past, future, names } = locale.get(`relative ${unit} ${this.#resolved.style}`)
    if (this.#resolved.numeric === 'auto' && names[value])
      return [{ type: 'literal', value: names[value] }]
    const number = toParts(Math.abs(value)).map((part) => ({ ...part, unit }))
    const plural = pluralOf(locale.get('cardinal'), round(decimal, resolved))
    const pattern = (decimal.negative ? past : future)[plural]
    return pattern.flatMap(([type, value]) => (type === 'number' ? number : { type, value }))
  }
  resolvedOptions() {
    return { ...this.#resolved }
  }
}

return {
  NumberFormat: intl.service(NumberFormat),
  PluralRules: intl.service(PluralRules),
  RelativeTimeFormat: intl.service(RelativeTimeFormat),
  toLocaleString: (value, locales, options) => compile(locales, options).format(value),
}
