import type { App } from './app.js'
import { name, pathOf, segment, version, type Changes, type Collection, type Condition, type Id, type New, type Ref } from './collection.js'
import type { Ql } from './ql.js'
import type { RequestOptions } from './transport.js'

/** What an operation of a batch has done. */
export interface Result {
  result: string
  uuid: string
  etag?: string
  /** The sums of `add`, if the caller may read the entity. */
  added?: Record<string, number>
}

export interface BatchCondition extends Condition {
  /** Only if this holds: ``ql`stock >= 1` ``. */
  if?: Ql
}

/**
 * Changes that happen together, or not at all. It has the methods of a collection, which comes first. Nothing is sent before `send`.
 *
 *     const batch = app.batch()
 *     const order = batch.create(orders, { total: 12.5 })
 *     batch.update(items, 'lamp', {}, { add: { stock: -1 }, if: ql`stock >= 1` })
 *     batch.connect(order, 'of', items.ref('lamp'))
 *     await batch.send()
 */
export class Batch {
  readonly #operations: object[] = []

  /** @internal */
  constructor(private readonly app: App) {}

  /** Returns what stands for the new entity in the same batch: its `uuid` also as the value of a property. */
  create<T extends object>(collection: Collection<T>, entity: New<T>): Ref {
    const id = 'new' + this.#operations.length
    this.#add('POST', collection.path, { id, body: entity })
    return { type: collection.name, uuid: `{${id}}` }
  }

  /** Changes an entity. `add` adds numbers to properties. */
  update<T extends object>(collection: Collection<T>, id: Id, changes: Changes<T>, options: BatchCondition & { add?: { [K in keyof T]?: number } } = {}): void {
    this.#add('PUT', at(collection, id), { body: changes, add: options.add, ...conditions(options) })
  }

  /** Changes an entity, or creates it if there is none. */
  upsert<T extends object>(collection: Collection<T>, id: Id, properties: Changes<T>, options: { add?: { [K in keyof T]?: number } } = {}): void {
    this.#add('PUT', at(collection, id), { body: properties, add: options.add })
  }

  delete<T extends object>(collection: Collection<T>, id: Id, options: BatchCondition = {}): void {
    this.#add('DELETE', at(collection, id), conditions(options))
  }

  /** Changes nothing: the batch happens only if the entity is there, and the conditions hold. */
  check<T extends object>(collection: Collection<T>, id: Id, options: BatchCondition = {}): void {
    this.#add('GET', at(collection, id), conditions(options))
  }

  connect(from: Ref, verb: string, to: Ref): void {
    this.#add('POST', `${place(from)}/${segment(verb)}${place(to)}`)
  }

  disconnect(from: Ref, verb: string, to: Ref): void {
    this.#add('DELETE', `${place(from)}/${segment(verb)}${place(to)}`)
  }

  /** Sends the batch. An error says by `operation` which one was refused, from 0; then nothing has happened. */
  async send(options?: RequestOptions): Promise<Result[]> {
    return (await this.app.send('POST', '/_batch', { ...options, body: { operations: this.#operations } })).data
  }

  #add(method: string, path: string, more: object = {}): void {
    this.#operations.push({ method, path, ...more })
  }
}

function at<T extends object>(collection: Collection<T>, id: Id): string {
  return place({ type: collection.name, uuid: name(id) })
}

/** A path in which {name} stands for an entity that the batch creates. */
function place(of: Ref): string {
  return /^\{new\d+\}$/.test(of.uuid) ? `/${segment(of.type)}/${of.uuid}` : pathOf(of)
}

function conditions({ ifMatch, if: condition }: BatchCondition): object {
  return { ifMatch: version(ifMatch).replace(/"/g, ''), if: condition?.text }
}
