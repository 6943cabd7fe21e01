// console, with the format of Node.js for common values. Objects are printed on one line.

const quote = (text) =>
  `'${JSON.stringify(text).slice(1, -1).replaceAll('\\"', '"').replaceAll("'", "\\'")}'`

function inspect(value, parents = []) {
  if (typeof value === 'string') return quote(value)
  if (typeof value === 'bigint') return `${value}n`
  if (typeof value === 'function')
    return value.name ? `[Function: ${value.name}]` : '[Function (anonymous)]'
  if (typeof value !== 'object' || value === null)
    return Object.is(value, -0) ? '-0' : String(value)
  if (parents.includes(value)) return '[Circular]'
  if (value instanceof Date) return isNaN(value) ? 'Invalid Date' : value.toISOString()
  if (value instanceof RegExp || value[Symbol.toStringTag] === 'URL') return String(value)
  const name = Object.getPrototypeOf(value)?.constructor?.name ?? '[Object: null prototype]'
  if (parents.length > 2) return `[${name}]`
  const child = (item) => inspect(item, [...parents, value])
  const list = (items, count, show) => {
    const shown = Iterator.from(items).take(100).map(show).toArray()
    return count > 100 ? [...shown, `... ${count - 100} more items`] : shown
  }
  const wrap = (prefix, open, parts, close) =>
    prefix + (parts.length ? `${open} ${parts.join(', ')} ${close}` : open + close)
  if (['Headers', 'FormData', 'URLSearchParams'].includes(value[Symbol.toStringTag]))
    return `${name} ${inspect([...value])}`
  if (['Request', 'Response'].includes(value[Symbol.toStringTag]))
    return `${name} ${value.method ?? value.status} ${value.url}`
  if (Array.isArray(value)) return wrap('', '[', list(value, value.length, child), ']')
  if (ArrayBuffer.isView(value) && 'length' in value)
    return wrap(`${name}(${value.length}) `, '[', list(value, value.length, child), ']')
  if (value instanceof Set)
    return wrap(`${name}(${value.size}) `, '{', list(value, value.size, child), '}')
  if (value instanceof Map)
    return wrap(
      `${name}(${value.size}) `,
      '{',
      list(value, value.size, (pair) => pair.map(child).join(' => ')),
      '}',
    )
  const keys = Object.keys(value)
  const properties = list(keys, keys.length, (key) => {
    const property = Object.getOwnPropertyDescriptor(value, key)
    return `${/^[A-Za-z_]\w*$/.test(key) ? key : quote(key)}: ${property.get ? '[Getter]' : child(property.value)}`
  })
  if (!(value instanceof Error))
    return wrap(name === 'Object' ? '' : `${name} `, '{', properties, '}')
  if ('cause' in value && !keys.includes('cause')) properties.push(`[cause]: ${child(value.cause)}`)
  // Go removes whole lines of trusted frames, so other text must not share a line with a frame.
  const { message, stack } = describe(value)
  return `${message}\n${stack}${properties.length ? wrap('', '{', properties, '}') : ''}`
}

function format(args) {
  const plain = (value) => (typeof value === 'string' ? value : inspect(value))
  if (typeof args[0] === 'string' && args.length > 1) {
    const conversions = {
      s: plain,
      d: Number,
      i: parseInt,
      f: parseFloat,
      j: JSON.stringify,
      o: inspect,
      O: inspect,
      c: () => '',
    }
    const first = args
      .shift()
      .replace(/%([sdifjoOc%])/g, (match, verb) =>
        verb === '%' ? '%' : args.length ? conversions[verb](args.shift()) : match,
      )
    args.unshift(first)
  }
  return args.map(plain).join(' ')
}

let consoleFull = false
function print(level, args) {
  if (!consoleFull) consoleFull = host(`$console:${level}`, format(args).slice(0, 20000)) === 'full'
}

const counts = new Map()
const startTimes = new Map()

const console = {
  assert(condition, ...args) {
    if (!condition) print('error', ['Assertion failed', ...args])
  },
  trace: (...args) => print('debug', [`Trace: ${format(args)}\n${new Error().stack}`]),
  dir: (value) => print('log', [inspect(value)]),
  count: (label = 'default') =>
    print('log', [`${label}: ${counts.set(label, (counts.get(label) ?? 0) + 1).get(label)}`]),
  countReset: (label = 'default') => void counts.delete(label),
  time: (label = 'default') => void startTimes.set(label, Date.now()),
  timeLog: (label = 'default', ...args) =>
    print('log', [`${label}: ${Date.now() - startTimes.get(label)}ms`, ...args]),
  timeEnd(label = 'default') {
    console.timeLog(label)
    startTimes.delete(label)
  },
  groupEnd() {},
  clear() {},
  table: (value) => print('log', [value]),
}
for (const level of ['debug', 'log', 'info', 'warn', 'error'])
  console[level] = (...args) => print(level, args)
console.group = console.groupCollapsed = console.dirxml = console.log
