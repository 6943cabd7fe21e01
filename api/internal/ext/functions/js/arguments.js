// Checks the arguments of the methods of ctx. JavaScript would silently ignore a surplus argument,
// an unknown option, or options that are not an object.
//
// A check is a function that takes a value and its description, and throws if the value is invalid.

// Returns a check that accepts the values for which test is true.
export const type = (expected, test) => (value, label) => {
  if (!test(value)) throw new TypeError(`Invalid ${label}: must be ${expected}`)
}

const isAbsent = (value) => value === undefined || value === null
const isFragment = (value) => typeof value?.appendTo === 'function' // a ql`…` template
const isPath = (value) => typeof value === 'string' || isFragment(value)

// It is false for arrays, dates, maps and promises.
export const isObject = (value) => Object.prototype.toString.call(value) === '[object Object]'

export function any() {}
export const string = type('a string', (value) => typeof value === 'string')
export const number = type('a number', (value) => typeof value === 'number')
export const boolean = type('a boolean', (value) => typeof value === 'boolean')
export const expansion = type('an array of paths', (value) =>
  Array.isArray(value) ? value.every(isPath) : isPath(value),
)

// Returns a check that also accepts null and undefined.
export const optional = (check) => (value, label) => {
  if (!isAbsent(value)) check(value, label)
}

export const optionalToken = (token) => optional(string)(token, 'token')

// Returns a check for an optional object of options. The checks are indexed by option name. The
// internal options are those that the SDK passes between its own methods.
export function options(checks, internal = []) {
  const names = Object.keys(checks).join(', ')
  return (value) => {
    if (isAbsent(value)) return
    if (!isObject(value))
      throw new TypeError(`Invalid options: must be an object such as { ${names} }`)
    for (const name in value) {
      if (internal.includes(name)) continue
      if (!Object.hasOwn(checks, name))
        throw new TypeError(`Unknown option "${name}": must be ${names}`)
      if (!isAbsent(value[name])) checks[name](value[name], `option "${name}"`)
    }
  }
}

export const pageOptions = {
  limit: number,
  cursor: string,
  offset: number,
  total: boolean,
  expand: expansion,
}

// Throws if a method has more arguments than it uses, unless they are the index and the array that
// a method such as map passes to its callback.
export function rejectSurplus(method, surplus) {
  const isCallback = typeof surplus[0] === 'number' && Array.isArray(surplus[1])
  if (!isCallback && !surplus.every(isAbsent))
    throw new TypeError(`Too many arguments: ${method}() would ignore the last one`)
}

// Returns the signature of a method with one check for each parameter.
export const takes =
  (...checks) =>
  (method, args) => {
    for (let i = 0; i < checks.length; i++) checks[i](args[i], `argument ${i + 1} of ${method}()`)
    if (args.length > checks.length) rejectSurplus(method, args.slice(checks.length))
  }

// The signature of a method that takes a tagged template, or a single ql`…` fragment.
export function takesQuery(method, args) {
  if (isFragment(args[0])) rejectSurplus(method, args.slice(1))
}

// Makes the methods of a prototype check their arguments against the signatures, by method name.
export function checkCalls(prototype, signatures) {
  for (const [name, signature] of Object.entries(signatures)) {
    const method = prototype[name]
    const value = function (...args) {
      signature(name, args)
      return method.apply(this, args)
    }
    Object.defineProperty(prototype, name, { value, writable: true, configurable: true })
  }
}
