// The collections of queries and mutations. The host enforces which operations a kind may use.
import {
  any,
  checkCalls,
  expansion,
  options,
  pageOptions,
  rejectSurplus,
  string,
  takes,
  takesQuery,
} from 'trellis:arguments'
import { encode, send } from 'trellis:core'
import { numbered, toTruncatedEntity } from 'trellis:entity'
import { Aggregate, Ql, Query, entityBody as checkedBody, ql } from 'trellis:sdk'

const systemProperties = ['uuid', 'type', 'created', 'modified', 'metadata', 'file-metadata']

export function idOf(id) {
  const text = typeof id === 'object' && id ? id.uuid : id
  if (typeof text !== 'string')
    throw new TypeError(`Invalid ID ${String(text)}: must be a name, a UUID or an entity`)
  return text
}

const isComputed = (name) => name === 'expand' || name === 'distance'

// Like the SDK's entityBody, but removes the system properties of a copied entity, as in
// { ...todo, done: true }.
export function entityBody(input, target) {
  const computed = input?.metadata ? Object.keys(input.metadata) : []
  if (computed.length && computed.every(isComputed)) input = { ...input, metadata: null }
  const body = checkedBody(input, target)
  if (body.metadata !== undefined && body.metadata !== null)
    throw new TypeError('Property "metadata" is set by the server and cannot be written')
  for (const name of systemProperties) delete body[name]
  return body
}

// Returns the system properties of a copied entity, which the host compares with the stored ones.
function systemOf(input) {
  if (typeof input.uuid !== 'string') return undefined
  const { uuid, created, modified, 'file-metadata': file } = input
  return {
    uuid,
    created,
    modified,
    'file-metadata': file,
    metadata: { etag: input.metadata?.etag },
  }
}

// Throws for arguments that only the client supports, such as { ifMatch }.
function noOptions(options) {
  if (options !== undefined) throw new TypeError('Collections in functions do not take options')
}

// Converts the result of one step of an expansion.
function expanded(value) {
  if (Array.isArray(value)) return value.map(received)
  if (value?.uuid) return received(value)
  return value?.entities ? { ...value, entities: value.entities.map(received) } : value
}

// Returns an entity from the host, which may be null.
export function received(entity) {
  entity = numbered(entity)
  const steps = entity?.metadata?.expand
  if (steps) for (const name of Object.keys(steps)) steps[name] = expanded(steps[name])
  const truncated = entity?.metadata?.truncated
  if (typeof truncated !== 'number') return entity
  entity.metadata.truncated = true
  return toTruncatedEntity(entity, truncated)
}

// Replaces the SDK's HTTP client. The path of a query is an object that identifies its source.
const transport = {
  send(method, source, { query }) {
    delete query.strict // The host is always strict.
    const page = send('read', { ...source, ...query })
    page.entities = page.entities?.map(received)
    return page
  },
  get feed() {
    throw new TypeError('A function cannot subscribe: call app.live() in the client')
  },
}

// The host has no page size, so one read suffices. Following cursors, as the SDK does, would make
// mutations conflict more often.
Query.prototype.take = async function (count, options) {
  noOptions(options)
  if (count !== Infinity && (!Number.isSafeInteger(count) || count < 0))
    throw new TypeError(`Invalid count ${count}: must be a non-negative integer`)
  if (count === 0) return []
  const query = { ql: this.text, expand: this.expansions, limit: count === Infinity ? 0 : count }
  const { entities } = transport.send('GET', this.path, { query })
  if (!entities) throw new TypeError('Use aggregate instead of find for this query')
  return entities.slice(0, count) // A "direct" query ignores the limit.
}

Query.prototype.toJSON = () => {
  throw new TypeError('The query was not run: call all(), first() or take(), and await it')
}

Aggregate.prototype.toJSON = () => {
  throw new TypeError('The query was not run: call rows(), and await it')
}

const textOf = (query, values) => (query instanceof Ql ? query : ql(query, ...values)).text

class Collection extends Query {
  constructor(name) {
    if (typeof name !== 'string') throw new TypeError('Invalid collection name: must be a string')
    super(transport, { collection: name })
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

  find(query, ...values) {
    return new Query(transport, this.path, textOf(query, values))
  }

  aggregate(query, ...values) {
    return new Aggregate(transport, this.path, textOf(query, values))
  }

  connected(id, verb) {
    return new Query(transport, { ...this.path, source: 'connections', id: idOf(id), verb })
  }

  ref(id) {
    return { type: this.name, uuid: idOf(id) }
  }

  async get(id, options) {
    return (
      this.#send('read', id, { source: 'entity', expand: options?.expand?.toString() }) ?? undefined
    )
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
    // The host checks whether an email address is verified only if it receives the address.
    const address = this.name === 'users' && typeof id === 'string' && id.includes('@') && id
    if (typeof changes === 'function') {
      const entity = this.#send('read', id, { source: 'entity' })
      if (!entity) throw new Error(`Entity "${idOf(id)}" not found in collection ${this.name}`)
      id = { ...entity } // The function may modify its argument.
      changes = await changes(entity)
    }
    return this.#send('update', address || id, {
      body: entityBody(changes, id),
      system: systemOf(changes),
    })
  }

  async upsert(id, properties, options) {
    noOptions(options)
    // The host checks "created", because it depends on whether the entity exists.
    const created = properties?.created
    const target = typeof id === 'string' ? { uuid: id } : id
    const known = Object.fromEntries(systemProperties.map((name) => [name, target?.[name]]))
    const body = entityBody(properties, { ...known, created })
    const isCopy = typeof properties.uuid === 'string' && typeof properties.modified === 'number'
    const isTime = Number.isSafeInteger(created) && (created >= 0 || isCopy)
    if (created !== undefined && created !== null && !isTime)
      throw new TypeError('Property "created" must be a Unix time in milliseconds')
    return this.#send('upsert', id, { body, created, isCopy, system: systemOf(properties) })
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

const takesLink = takes(any, string, any)

checkCalls(Query.prototype, {
  page: takes(options(pageOptions, ['hidesStatus', 'once'])),
  limit: takes(any),
  count: takes(noOptions),
})
checkCalls(Aggregate.prototype, { rows: takes(noOptions) })
checkCalls(Collection.prototype, {
  find: takesQuery,
  aggregate: takesQuery,
  get: takes(any, options({ expand: expansion })),
  connected: takes(any, string),
  connect: takesLink,
  disconnect: takesLink,
})

export function collection(name, ...surplus) {
  rejectSurplus('collection', surplus)
  return new Collection(name)
}
