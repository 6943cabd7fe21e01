// Definitions and encoding that all kinds of functions share.
import { exchange } from 'trellis:host'

// The bundle runs after this module and can replace JSON.parse, which must not affect entities.
const parseJSON = JSON.parse

export class Rejection extends Error {
  constructor(reason, message = reason, options) {
    if (typeof reason !== 'string' || !reason)
      throw new TypeError('The reason of a Rejection must be a non-empty string')
    super(message)
    this.name = 'Rejection'
    this.reason = reason
    if (options?.property) this.property = String(options.property)
  }
}

// Maps each value that define returned to its kind, options and handler.
export const definitions = new Map()

// The handler of a migration that declares its changes. The server applies them without JavaScript.
export function declarative() {}

export function define(kind, options, handler) {
  if (!options || typeof options !== 'object' || Array.isArray(options))
    throw new TypeError(`The options of ${kind}() must be an object`)
  if (typeof handler !== 'function')
    throw new TypeError(`The last argument of ${kind}() must be a function`)
  const definition = Object.freeze({ kind })
  definitions.set(definition, { kind, options, handler })
  return definition
}

// Returns a prototype for contexts, on which reading a member of another kind of function throws.
export function unavailable(hints) {
  const prototype = {}
  for (const [name, hint] of Object.entries(hints))
    Object.defineProperty(prototype, name, {
      get() {
        throw new TypeError(`ctx.${name} ${hint}`)
      },
    })
  return prototype
}

export const transactionContext = unavailable({
  app: 'exists only in actions and endpoints: use ctx.collection() in a query or mutation',
  secrets:
    'exists only in actions and endpoints: a mutation can start an action with ctx.schedule()',
})

// Maps the proxy of each truncated entity to the properties that it has loaded.
export const loadedProperties = new WeakMap()

// Replaces a large value in a copy of a truncated entity. Every operation on it throws.
export const omitted = new Proxy({}, new Proxy({}, { get: () => rejectOmitted }))

function rejectOmitted(_, name) {
  if (name !== 'toJSON')
    throw new TypeError(
      'A copy of a truncated entity lacks this large value: read it from the original entity',
    )
}

// Like JSON.stringify, but throws for a value that it would silently drop or replace.
export function encode(body) {
  return JSON.stringify(body, function (key, value) {
    const type = typeof value
    if (type === 'string' || type === 'boolean') return value
    if (type === 'number' && Number.isFinite(value)) return value
    const properties = loadedProperties.get(value)
    if (properties) return properties
    if (value === omitted && this.metadata?.truncated) return undefined
    let problem
    if (value === null) problem = this[key] instanceof Date && 'an invalid Date'
    else if (type === 'number') problem = String(value)
    else if (value === undefined) problem = Array.isArray(this) && 'undefined'
    else if (Object.getPrototypeOf(value) !== Object.prototype) {
      const kind = Object.prototype.toString.call(value).slice(8, -1)
      problem = !['Object', 'Array', 'String', 'Number', 'Boolean', 'Module'].includes(kind) && kind
    }
    if (problem)
      throw new TypeError(`Invalid value${key && ` of "${key}"`}: JSON cannot hold ${problem}`)
    return value
  })
}

export const encodeResult = (result) => encode(result) ?? 'null'

// Calls a host operation whose request and response are JSON. A response that starts with "!" is a
// hook's Rejection of a write, or an error that names a property.
export function send(op, request) {
  const response = exchange(op, request, JSON.stringify)
  if (typeof response !== 'string') return response
  if (response[0] !== '!') return parseJSON(response)
  const [reason, message, property] = JSON.parse(response.slice(1))
  if (reason) throw new Rejection(reason, message, { property })
  throw Object.assign(new Error(message), { property })
}

// Calls run with the caller and the arguments, and reports its result or Rejection to the host.
export async function respond(run) {
  const { user, admin, args } = send('start', null)
  let result
  try {
    result = await run({ user, admin }, args)
  } catch (error) {
    if (!(error instanceof Rejection)) throw error
    send('reject', { reason: error.reason, message: error.message, property: error.property })
    return
  }
  exchange('return', result, encodeResult)
}
