/**
 * Encodes a request body. Throws a `TypeError` for a value that `JSON.stringify` would silently
 * drop or replace. For example, it turns `NaN` into `null`, which would delete a property.
 * @internal
 */
export function encodeJson(body: unknown): string {
  return JSON.stringify(body, function (this: Properties, key: string, value: unknown) {
    if (typeof value === 'string' || typeof value === 'boolean' || Number.isFinite(value))
      return value
    const kind = Object.prototype.toString.call(value).slice(8, -1)
    let problem: string | undefined
    if (value === null && this[key] instanceof Date) problem = 'an invalid Date'
    else if (typeof value === 'number') problem = String(value)
    else if (value === undefined) problem = Array.isArray(this) ? 'undefined' : undefined
    else if (kind !== 'Object' && !/^(Array|String|Number|Boolean|Null|Module)$/.test(kind))
      problem = kind
    if (problem)
      throw new TypeError(
        `Invalid ${key ? `value of "${key}"` : 'body'}: JSON cannot hold ${problem}`,
      )
    return value
  })
}

type Properties = Record<string, any>

/** @internal */
export function isUuid(text: string): boolean {
  return /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(text)
}

/**
 * The query of every write that has properties. The server then stores them as they are, or
 * rejects them.
 * @internal
 */
export const strict = { strict: 'true' }

const systemProperties = ['uuid', 'type', 'created', 'modified', 'metadata', 'file-metadata']

/**
 * Returns a copy of the properties of a write, as JSON values. Throws a `TypeError` if the server
 * would ignore one of them. `target` is the entity or UUID that the write addresses, if any.
 *
 * The system properties of an entity that was read from the server are allowed, so that callers can
 * write `{ ...todo, done: true }`.
 * @internal
 */
export function entityBody(input: unknown, target?: string | Properties): Properties {
  const body: Properties = JSON.parse(encodeJson(input) ?? 'null')
  if (!body || typeof body !== 'object' || Array.isArray(body))
    throw new TypeError('Invalid properties: must be an object')
  const known: Properties = typeof target === 'string' ? { uuid: target } : (target ?? {})
  const isCopy =
    (typeof body.metadata?.etag === 'string' && typeof body.metadata.path === 'string') ||
    (isUuid(body.uuid) && typeof body.created === 'number' && typeof body.modified === 'number')
  for (const [name, value] of Object.entries(body)) {
    // The server rejects other spellings, because the write is strict.
    if (!systemProperties.includes(name) || value === null || value === known[name]) continue
    const changesType = name === 'type' && value && known.type && known.uuid === body.uuid
    if (!isCopy || changesType)
      throw new TypeError(
        `Property "${name}" is set by the server and cannot be written; ` +
          (name === 'uuid' ? 'use upsert(uuid, …) to choose a UUID' : 'use another name'),
      )
  }
  return body
}
