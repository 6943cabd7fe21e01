// The collections of queries and mutations. The host enforces which operations a kind may use.
import { encode, send } from 'trellis:core'
import { toEntity } from 'trellis:entity'
import { ql } from 'trellis:ql'

// In a query, an entity represents its UUID.
function queryValue(value) {
  if (Array.isArray(value)) return value.map(queryValue)
  return typeof value?.uuid === 'string' ? value.uuid : value
}

const isUuid = (text) => /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/i.test(text)
const systemProperties = ['uuid', 'type', 'created', 'modified', 'metadata', 'file-metadata']

export function idOf(id) {
  const text = typeof id === 'object' && id ? id.uuid : id
  if (typeof text !== 'string')
    throw new TypeError(`Invalid ID ${String(text)}: must be a name, a UUID or an entity`)
  return text
}

// Returns the properties of a write as JSON values, and throws if the server would ignore one. The
// system properties of a copied entity, as in { ...todo, done: true }, are removed.
export function entityBody(input, target) {
  const body = JSON.parse(encode(input) ?? 'null')
  if (!body || typeof body !== 'object' || Array.isArray(body))
    throw new TypeError('Invalid properties: must be an object')
  const known = typeof target === 'string' ? { uuid: target } : (target ?? {})
  const { uuid, created, modified } = body
  const isCopy = typeof created === 'number' && typeof modified === 'number' && isUuid(uuid)
  for (const [name, value] of Object.entries(body)) {
    if (!systemProperties.includes(name)) continue // The host rejects other spellings.
    delete body[name]
    if (value === null || value === known[name]) continue
    const changesType = name === 'type' && known.type && known.uuid === uuid
    if (!isCopy || name === 'metadata' || changesType)
      throw new TypeError(`Property "${name}" is set by the server and cannot be written`)
  }
  return body
}

// Throws for arguments that only the client supports, such as { ifMatch }.
function noOptions(options) {
  if (options !== undefined) throw new TypeError('Collections in functions do not take options')
}

// Returns an entity from the host. If the run created it, reading its sequence numbers throws.
function received(entity) {
  const names = entity?.metadata?.unassigned
  if (!names) return toEntity(entity)
  delete entity.metadata
  for (const name of names)
    Object.defineProperty(entity, name, {
      get() {
        throw new TypeError(
          `Sequence number "${name}" is assigned when the mutation commits: read it in a trigger or a scheduled function`,
        )
      },
    })
  return toEntity(entity)
}

class Query {
  #op
  #request

  constructor(op, request) {
    this.#op = op
    this.#request = request
  }

  async first() {
    return (await this.take(1))[0]
  }

  async take(count, options) {
    noOptions(options)
    if (count === Infinity) return this.all()
    if (!Number.isSafeInteger(count) || count < 0)
      throw new TypeError(`Invalid count ${count}: must be a non-negative integer`)
    return count === 0 ? [] : send(this.#op, { ...this.#request, limit: count }).map(received)
  }

  async all() {
    return send(this.#op, this.#request).map(received)
  }

  toJSON() {
    throw new TypeError('The query was not run: call all(), first() or take(), and await it')
  }
}

export class Collection extends Query {
  constructor(name) {
    if (typeof name !== 'string') throw new TypeError('Invalid collection name: must be a string')
    super('find', { collection: name })
    this.name = name
  }

  #send(op, id, request) {
    return received(send(op, { collection: this.name, id: idOf(id), ...request }))
  }

  #link(op, id, verb, to) {
    if (typeof to?.type !== 'string')
      throw new TypeError('Invalid target: must be an entity or the result of ref()')
    this.#send(op, id, { verb, toCollection: to.type, to: idOf(to) })
  }

  find(strings, ...values) {
    const { text } = ql(strings, ...values.map(queryValue))
    return new Query('find', { collection: this.name, ql: text })
  }

  connected(id, verb) {
    return new Query('connected', { collection: this.name, id: idOf(id), verb })
  }

  ref(id) {
    return { type: this.name, uuid: idOf(id) }
  }

  async get(id, options) {
    noOptions(options)
    return this.#send('get', id) ?? undefined
  }

  async create(body, options) {
    noOptions(options)
    const isList = Array.isArray(body)
    const bodies = Array.from(isList ? body : [body], (entity) => entityBody(entity))
    const created = send('create', { collection: this.name, bodies })
    return isList ? created.map(received) : received(created[0])
  }

  async update(id, changes, options) {
    noOptions(options)
    if (typeof changes === 'function') {
      const entity = this.#send('get', id)
      if (!entity) throw new Error(`Entity "${idOf(id)}" not found in collection ${this.name}`)
      id = { ...entity } // The function may modify its argument.
      changes = await changes(entity)
    }
    return this.#send('update', id, { body: entityBody(changes, id) })
  }

  async upsert(id, properties, options) {
    noOptions(options)
    return this.#send('upsert', id, { body: entityBody(properties, id) })
  }

  async delete(id, options) {
    noOptions(options)
    this.#send('delete', id)
  }

  async add(id, numbers, options) {
    noOptions(options)
    this.#send('add', id, { body: JSON.parse(encode(numbers) ?? 'null') })
  }

  async connect(id, verb, to) {
    this.#link('connect', id, verb, to)
  }

  async disconnect(id, verb, to) {
    this.#link('disconnect', id, verb, to)
  }
}
