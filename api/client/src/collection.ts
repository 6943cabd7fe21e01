import type { App } from './app.js'
import { InvalidError, NotFoundError } from './errors.js'
import { Ql, ql, type Value } from './ql.js'
import { random, type Progress, type RequestOptions } from './transport.js'

/** Properties of any kind, where you do not say which there are. */
export type Properties = Record<string, any>

/** An entity as the server has it: your properties, and its own. */
export type Entity<T = Properties> = T & {
  readonly uuid: string
  readonly type: string
  /** In ms since the epoch, like `modified`. */
  readonly created: number
  readonly modified: number
  readonly metadata: { readonly etag: string; readonly path: string; readonly [name: string]: unknown }
}

/** What an entity is created of: its properties without those that the server sets. */
export type New<T> = { [K in keyof T as K extends 'uuid' | 'type' | 'created' | 'modified' | 'metadata' ? never : K]: T[K] }

/** What names an entity: its name, its UUID, or the entity itself. */
export type Id = string | { readonly uuid: string }

/** An entity somewhere: itself, or what `collection.ref` makes of its name. */
export interface Ref {
  readonly type: string
  readonly uuid: string
}

/** New values of some properties. `null` removes one. */
export type Changes<T> = { [K in keyof T]?: T[K] | null }

/** On which condition something happens. */
export interface Condition {
  /** Only if the entity is still as it was read: the entity, or its `metadata.etag`. Else it is a `ChangedError`. */
  ifMatch?: string | { readonly metadata: { readonly etag: string } }
}

export interface Page<T> {
  entities: Entity<T>[]
  /** Leads to the next page; undefined: this is the last. */
  cursor: string | undefined
}

/** Entities that a query selects. Nothing is asked until you do: with `for await`, `take`, `first`, `all`, `page` or `live`. */
export class Query<T extends object = Properties> implements AsyncIterable<Entity<T>> {
  /** @internal */
  constructor(
    protected readonly app: App,
    /** @internal */
    readonly path: string,
    /** @internal */
    readonly text = '',
  ) {}

  /** Walks over all entities, a page at a time. */
  async *[Symbol.asyncIterator](): AsyncIterator<Entity<T>> {
    yield* this.#walk(100)
  }

  async *#walk(limit: number, options?: RequestOptions): AsyncGenerator<Entity<T>> {
    let cursor: string | undefined
    do {
      const page: Page<T> = await this.page({ ...options, limit, cursor })
      yield* page.entities
      cursor = page.cursor
    } while (cursor)
  }

  /** The first entity; undefined if there is none. */
  async first(options?: RequestOptions): Promise<Entity<T> | undefined> {
    return (await this.take(1, options))[0]
  }

  /** The first `count` entities. */
  async take(count: number, options?: RequestOptions): Promise<Entity<T>[]> {
    const taken: Entity<T>[] = []
    if (count > 0) {
      for await (const entity of this.#walk(Math.min(count, 1000), options)) if (taken.push(entity) >= count) break
    }
    return taken
  }

  /** All entities, however many there are. */
  all(options?: RequestOptions): Promise<Entity<T>[]> {
    return this.take(Infinity, options)
  }

  /** One page, for buttons such as *More*. */
  async page(options: RequestOptions & { limit?: number; cursor?: string } = {}): Promise<Page<T>> {
    const { limit = 20, cursor, signal } = options
    const { entities, cursor: next } = await this.app.send('GET', this.path, { signal, query: { ql: this.text, limit, cursor } })
    return { entities, cursor: next }
  }

  /**
   * Calls back with all entities now, and again after each change, whoever makes it. It goes on after a lost connection. Returns what
   * ends it.
   */
  live(callback: (entities: Entity<T>[]) => void, onError?: (error: Error) => void): () => void {
    return this.app.listen(this.path, this.text, callback as (entities: Entity[]) => void, onError)
  }
}

/** The entities of one kind, such as all `items`. As a query it selects them all, the newest first. */
export class Collection<T extends object = Properties> extends Query<T> {
  /** @internal */
  constructor(app: App, readonly name: string) {
    super(app, name.split('/').map(segment => '/' + encodeURIComponent(segment)).join(''))
  }

  /**
   * Selects entities, and quotes the values: ``items.find`price < ${5} and name = ${name} order by price` ``. A query that was made with
   * `ql` goes in parentheses.
   */
  find(query: Ql): Query<T>
  find(strings: TemplateStringsArray, ...values: Value[]): Query<T>
  find(query: Ql | TemplateStringsArray, ...values: Value[]): Query<T> {
    return new Query<T>(this.app, this.path, (query instanceof Ql ? query : ql(query, ...values)).text)
  }

  /** One entity; undefined if there is none, or none that the user may see. */
  async get(id: Id, options: RequestOptions = {}): Promise<Entity<T> | undefined> {
    try {
      return (await this.app.send('GET', this.at(id), { signal: options.signal })).entities[0]
    } catch (error) {
      if (error instanceof NotFoundError && ['entity_not_found', 'service_resource_not_found'].includes(error.code)) return undefined
      throw error
    }
  }

  /** Creates one entity, or several. */
  create(entity: New<T>, options?: RequestOptions): Promise<Entity<T>>
  create(entities: readonly New<T>[], options?: RequestOptions): Promise<Entity<T>[]>
  async create(body: New<T> | readonly New<T>[], options?: RequestOptions): Promise<Entity<T> | Entity<T>[]> {
    const { entities } = await this.app.send('POST', this.path, { ...options, body })
    return Array.isArray(body) ? entities : entities[0]
  }

  /**
   * Changes some properties of an entity, and leaves the others. With a function, the changes depend on the entity: it is read, and read
   * again if somebody else was faster.
   *
   *     await items.update('milk', { price: 3.5 })
   *     await items.update('milk', item => ({ sold: item.sold + 1 }))
   */
  async update(id: Id, changes: Changes<T> | ((entity: Entity<T>) => Changes<T>), options: RequestOptions & Condition = {}): Promise<Entity<T>> {
    if (typeof changes !== 'function') return this.#put(id, changes, { 'If-Match': version(options.ifMatch) }, options)
    for (;;) {
      const entity = await this.get(id, options)
      if (!entity) throw new NotFoundError('entity_not_found', `There is no ${this.name} ${name(id)}`, 404)
      try {
        return await this.#put(entity, changes(entity), { 'If-Match': version(entity) }, { signal: options.signal })
      } catch (error) {
        if ((error as NotFoundError).code !== 'precondition_failed') throw error
      }
    }
  }

  /** Changes an entity, or creates it if there is none. */
  upsert(id: Id, properties: Changes<T>, options: RequestOptions = {}): Promise<Entity<T>> {
    return this.#put(id, properties, {}, options)
  }

  async #put(id: Id, body: object, headers: Record<string, string>, options: RequestOptions): Promise<Entity<T>> {
    return (await this.app.send('PUT', this.at(id), { ...options, body, headers })).entities[0]
  }

  /** Deletes an entity, with its file and its connections. */
  async delete(id: Id, options: RequestOptions & Condition = {}): Promise<void> {
    // With a condition the server never takes it for a request about the whole collection.
    await this.app.send('DELETE', this.at(id), { ...options, headers: { 'If-Match': version(options.ifMatch) } })
  }

  /** Stands for an entity by its name, where one is wanted: `shelves.connect('dairy', 'holds', items.ref('milk'))`. */
  ref(id: Id): Ref {
    return { type: this.name, uuid: name(id) }
  }

  /** Connects an entity to another one: *dairy holds milk*. */
  async connect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void> {
    await this.app.send('POST', `${this.at(id)}/${segment(verb)}${pathOf(to)}`, options)
  }

  /** Ends a connection. */
  async disconnect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void> {
    await this.app.send('DELETE', `${this.at(id)}/${segment(verb)}${pathOf(to)}`, options)
  }

  /** What an entity is connected to: what *dairy holds*. */
  connected<To extends object = Properties>(id: Id, verb: string): Query<To> {
    return new Query<To>(this.app, `${this.at(id)}/${segment(verb)}`)
  }

  /** What is connected to an entity: what *holds milk*. */
  connecting<From extends object = Properties>(id: Id, verb: string): Query<From> {
    return new Query<From>(this.app, `${this.at(id)}/connecting/${segment(verb)}`)
  }

  /** Gives an entity its file, instead of the one that it had. If there is no such entity, it is created. */
  async upload(id: Id, file: Blob, options: RequestOptions & { onProgress?: (progress: Progress) => void } = {}): Promise<Entity<T>> {
    // A form is a file whatever is in it, JSON too. It is made here, so that it is the same whenever it is sent.
    const boundary = random()
    const called = ((file as File).name || 'file').replace(/["\r\n\\]/g, '_')
    const type = file.type || 'application/octet-stream'
    const body = new Blob([`--${boundary}\r\nContent-Disposition: form-data; name="file"; filename="${called}"\r\nContent-Type: ${type}\r\n\r\n`, file, `\r\n--${boundary}--\r\n`])
    const headers = { 'Content-Type': 'multipart/form-data; boundary=' + boundary }
    const entity = (await this.app.send('PUT', this.at(id), { ...options, body, headers })).entities[0]
    const refused = entity['file-metadata']?.error
    if (refused) throw new InvalidError('request_too_large', String(refused), 413)
    return entity
  }

  /** Downloads the file of an entity. Display untrusted files with a `data:` URL, because an SVG at a `blob:` URL can run scripts in the page's origin. */
  download(id: Id, options: RequestOptions & { onProgress?: (progress: Progress) => void } = {}): Promise<Blob> {
    return this.app.send('GET', this.at(id), { ...options, as: 'file', headers: { Accept: 'application/octet-stream' } })
  }

  /** Removes the file of an entity. The entity stays. */
  async deleteFile(id: Id, options?: RequestOptions): Promise<Entity<T>> {
    return (await this.app.send('DELETE', this.at(id) + '/data', options)).entities[0]
  }

  /** @internal */
  at(id: Id): string {
    return this.path + '/' + segment(name(id))
  }
}

/** The version of an entity, as a header has it; any, if none is given. @internal */
export function version(of: Condition['ifMatch']): string {
  return of === undefined ? '*' : `"${typeof of === 'string' ? of : of.metadata.etag}"`
}

/** @internal */
export function name(id: Id): string {
  return typeof id === 'object' && id ? id.uuid : id
}

/** The path of an entity. @internal */
export function pathOf({ type, uuid }: Ref): string {
  return `/${segment(type)}/${segment(uuid)}`
}

/** A name as a segment of a path. What would lead elsewhere, or select all entities, is refused. @internal */
export function segment(text: string): string {
  if (typeof text !== 'string' || /^(\.{0,2}|all|\*|\{.*)$|;(ql?|query|limit|cursor|reversed|filter|start)=/s.test(text)) throw new TypeError(`${JSON.stringify(text)} names no entity`)
  return encodeURIComponent(text)
}
