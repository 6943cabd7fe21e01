import type { App } from './app.js'
import { InvalidError, NotFoundError, PartialWriteError, errorFromBody } from './errors.js'
import { entityBody, isUuid, strict } from './json.js'
import { comparator, sortKeys } from './order.js'
import { Ql, clausesOf, ql, splitLimit, type Value } from './ql.js'
import { projection, widen } from './select.js'
import type { Message, Progress, RequestOptions } from './transport.js'
import { uploadFile } from './upload.js'
import { queryString } from './url.js'
import { rootOf } from './values.js'

/** The properties of an entity in an untyped collection. */
export type Properties = Record<string, any>

/** A stored entity: your properties plus the system properties that the server sets. */
export type Entity<T = Properties> = T & {
  readonly uuid: string
  readonly type: string
  /** The creation time in milliseconds since the Unix epoch. `modified` uses the same unit. */
  readonly created: number
  readonly modified: number
  /** Describes the entity's file, if it has one. */
  readonly 'file-metadata'?: FileMetadata
  readonly metadata: {
    readonly etag: string
    readonly path: string
    /** The related entities, by step. It is present only if the request used `expand`. */
    readonly expand: Properties
    /** The distance in meters for a `within` query, or the cosine distance (0 to 2) for `near`. */
    readonly distance?: number
    /**
     * True if a write succeeded, but its response lacks the entity's properties and `path`, for
     * example because it is a late retry and the entity has changed since. Also true if a large
     * entity in a window, an expansion or a query function lacks some properties. Use `get` for them.
     */
    readonly truncated?: boolean
    readonly [name: string]: unknown
  }
}

/** Describes a file. If the first upload was too large, only `error` is present. */
export interface FileMetadata {
  /** The name under which the file was uploaded, if it had one. */
  readonly filename?: string
  readonly 'content-type'?: string
  /** The character set of a text file, such as `utf-8`. */
  readonly charset?: string
  readonly 'content-length'?: number
  /** The upload time in milliseconds since the Unix epoch. */
  readonly 'last-modified'?: number
  readonly etag?: string
  /** The MD5 hash in hexadecimal. */
  readonly checksum?: string
  /** The width in pixels of a JPEG, PNG, WebP or GIF image, as it is displayed. */
  readonly width?: number
  /** The height in pixels. It is present if `width` is. */
  readonly height?: number
  /** The reason why the last upload was discarded. */
  readonly error?: string
}

/** The options of `Collection.fileUrl`. */
export interface FileUrlOptions {
  /** A size from the collection's setting `thumbnails`: `'100x100'` crops, `'800x600f'` fits. */
  thumb?: string
  /** Whether browsers save the file instead of displaying it. */
  download?: boolean
}

/** The options of `Collection.signFileUrl`. */
export interface SignOptions extends FileUrlOptions {
  /** The maximum lifetime in seconds, up to 86,400. The default is 1,800. */
  ttl?: number
}

/** A URL that grants access to one version of a file. */
export interface SignedUrl {
  url: string
  /** The expiry time in milliseconds since the Unix epoch, by this device's clock. */
  expires: number
}

/** The input for creating an entity: its properties, excluding the system properties. */
export type New<T> = {
  [
    K in keyof T as K extends
      'uuid' | 'type' | 'created' | 'modified' | 'metadata' | 'file-metadata'
      ? never
      : K
  ]: Input<T[K]>
}

/** The options of a create that is shown before the server has applied it. */
export interface PendingOptions<T> {
  /** Values that the server will add, such as stamps and expansions. They are shown, but not sent. */
  preview?: Partial<New<T>> & { metadata?: { expand: Properties } }
}

/** A value to write. A `Date` can replace a string, because it is stored as one. */
export type Input<V> = V | (string extends V ? Date : never)

/**
 * Identifies an entity within a collection: its name, its UUID or the entity itself.
 * In new collections of an `owner` application, a name refers to the calling user's own entity.
 */
export type Id = string | { readonly uuid: string }

/** A reference to an entity in any collection: an entity, or the result of `Collection.ref`. */
export interface Ref {
  readonly type: string
  readonly uuid: string
}

/** A partial update. Setting a property to `null` removes it. */
export type Changes<T> = { [K in keyof T]?: Input<T[K]> | null }

/** A precondition for a write (optimistic locking). */
export interface Condition {
  /**
   * The expected version: a previously read entity or its `metadata.etag`. If the entity has
   * changed since then, the write fails with a `ChangedError`.
   */
  ifMatch?: string | { readonly metadata: { readonly etag: string } }
}

/** Describes a result of a live query. */
export interface LiveStatus {
  /** True if offline support delivers a result that the server is not keeping up to date. */
  stale: boolean
  /**
   * True if offline support has computed a result that may differ from the server's, because the
   * device lacks entities or cannot evaluate a part of the query.
   */
  partial: boolean
}

/** One page of query results. It has `stale` and `partial` only if it was read offline. */
export interface Page<T> extends Partial<LiveStatus> {
  entities: Entity<T>[]
  /** The cursor for the next page, which may be empty, or `undefined` if no results are left. */
  cursor: string | undefined
  /** The number of matching entities on all pages. It is set only if the request has `total`. */
  total: number | undefined
}

/** The options of `Query.page`. */
export interface PageOptions extends RequestOptions {
  /** The number of entities. The default is the query's limit, or 20. */
  limit?: number
  /** The cursor of the previous page. */
  cursor?: string
  /** The number of entities to skip, up to 100,000. It is ignored with a cursor. */
  offset?: number
  /** Whether to count all matching entities. */
  total?: boolean
  /** Further related entities to include; see `Query.expand`. */
  expand?: readonly (string | Ql)[]
  /** @internal */
  hidesStatus?: boolean
  /** @internal Whether to send only one request, even if large entities end its page early. */
  once?: boolean
}

/**
 * Describes a request that offline support can respond to.
 * @internal
 */
export interface Read {
  query: Query<any> | Aggregate<any>
  /** The name or UUID, if the request is for one entity. */
  id?: string
  /** Whether the application cannot see that the result is partial. */
  hidesStatus?: boolean
}

/** Throws a `TypeError` for an option that a read would ignore, such as a filter. */
function checkOptions(options: object | undefined, known: readonly string[] = []): void {
  if (typeof options !== 'object') return // A method such as map passes an index.
  for (const name in options)
    if (!['signal', 'idempotencyKey', 'mfaCode', ...known].includes(name))
      throw new TypeError(`Unknown option "${name}": use find\`…\` to filter or sort`)
}

function sendRead(read: Read, message: Message, path = read.query.path): Promise<any> {
  const { app } = read.query
  return app.queue?.read(path, message, read) ?? app.send('GET', path, message)
}

/** A lazily executed aggregate query. Create one with `Collection.aggregate`. */
export class Aggregate<Row extends object = Properties> {
  /** @internal */
  constructor(
    /** @internal */
    readonly app: App,
    /** @internal */
    readonly path: string,
    /** @internal */
    readonly text: string,
  ) {}

  /**
   * Returns the rows. Throws an `InvalidError` if there are more than 1,000, unless the query ends
   * with a `limit`.
   */
  async rows(options: RequestOptions = {}): Promise<Row[]> {
    checkOptions(options)
    const { signal } = options
    const query = { ql: this.text, strict: 'true' }
    const { rows, more } = await sendRead({ query: this }, { signal, query })
    if (!rows) throw new TypeError('The query must select count(*), sum, avg, min or max')
    if (more && !splitLimit(this.text).limit)
      throw new InvalidError('query_too_costly', 'More than 1,000 rows: add a limit', 400)
    return rows
  }

  /** Like `Query.live`, but calls `callback` with the rows initially and whenever they change. */
  live(
    callback: (rows: Row[], status: LiveStatus) => void,
    onError?: (error: Error) => void,
  ): () => void {
    return this.app.feed.add(this.path, this.text, true, callback, onError)
  }
}

/**
 * A lazily executed query. No request is sent until you iterate with `for await` or call `take`,
 * `first`, `all`, `page` or `live`.
 */
export class Query<T extends object = Properties> implements AsyncIterable<Entity<T>> {
  /** @internal */
  constructor(
    /** @internal */
    readonly app: App,
    /** @internal */
    readonly path: string,
    /** @internal */
    readonly text = '',
    /** @internal */
    readonly expansions = '',
  ) {}

  /**
   * Sorts entities in the query's order, if the client can compute it, and applies the limit.
   * @internal
   */
  arrange(entities: Entity<T>[]): Entity<T>[] {
    const order = comparator(this.text, entities) ?? (() => 0)
    return entities.sort(order).slice(0, splitLimit(this.text).limit)
  }

  /**
   * Returns a query that also selects the properties that the client needs to apply writes.
   * @internal
   */
  widen(): Query<T> {
    const { app, path, text, expansions } = this
    const paths = [
      ...(sortKeys(text) ?? []).map((key) => key.path),
      ...(app.queue?.pathsOf(text) ?? []),
    ]
    // A path through a reference cannot be selected.
    return new Query<T>(app, path, widen(text, paths.map(rootOf)), expansions)
  }

  /**
   * Returns a function that removes the properties that `widen` adds.
   * @internal
   */
  projection(): (entities: Entity<any>[]) => Entity<T>[] {
    return projection(this.text)
  }

  /**
   * Reports whether an entity is among the results.
   * @internal
   */
  async includes(uuid: string, signal: AbortSignal): Promise<boolean> {
    const { condition, limit } = clausesOf(this.text)
    const text = limit ? this.text : `${condition && `(${condition}) and `}${ql`uuid = ${uuid}`}`
    const results = await new Query(this.app, this.path, text).all({ signal })
    return results.some((entity) => entity.uuid === uuid)
  }

  /**
   * Returns a query for at most `count` results. For `page`, it only bounds the page's
   * size. The limit makes `live` keep only the first `count` results, which must then be at most 256.
   */
  limit(count: number): Query<T> {
    if (!Number.isSafeInteger(count) || count < 1)
      throw new TypeError(`Invalid limit ${count}: must be a positive integer`)
    const text = `${splitLimit(this.text).body} limit ${count}`.trim()
    return new Query<T>(this.app, this.path, text, this.expansions)
  }

  /**
   * Returns a query whose results include related entities under `metadata.expand`:
   * `expand('author', 'labels@tags', 'comments:issue(limit 5).author')`.
   */
  expand(...paths: (string | Ql)[]): Query<T> {
    const expansions = [this.expansions, ...paths].filter(String).join()
    return new Query<T>(this.app, this.path, this.text, expansions)
  }

  /** Iterates over all results, fetching one page at a time. */
  async *[Symbol.asyncIterator](): AsyncIterator<Entity<T>> {
    let left = splitLimit(this.text).limit ?? Infinity
    let cursor: string | undefined
    do {
      const page: Page<T> = await this.page({
        limit: Math.min(left, 100),
        cursor,
        hidesStatus: true,
        once: true,
      })
      yield* page.entities
      left -= page.entities.length
      cursor = page.cursor
    } while (cursor && left > 0)
  }

  /** Returns the first result, or `undefined` if there are no results. */
  async first(options?: RequestOptions): Promise<Entity<T> | undefined> {
    return (await this.take(1, options))[0]
  }

  /** Returns up to `count` results. */
  async take(count: number, options?: RequestOptions): Promise<Entity<T>[]> {
    checkOptions(options)
    if (count === 0) return []
    return (await this.page({ ...options, limit: count ?? NaN, hidesStatus: true })).entities
  }

  /** Fetches every page and returns all results. */
  all(options?: RequestOptions): Promise<Entity<T>[]> {
    return this.take(Infinity, options)
  }

  /**
   * Returns one page of results. Pass its `cursor`, or an `offset`, to get another page. A page has
   * fewer than `limit` entities only if it is the last one.
   */
  page(options: PageOptions & { total: true }): Promise<Page<T> & { total: number }>
  page(options?: PageOptions): Promise<Page<T>>
  async page({ signal, expand, hidesStatus, ...options }: PageOptions = {}): Promise<Page<T>> {
    checkOptions(options, ['limit', 'cursor', 'offset', 'total', 'once'])
    const read = { query: expand ? this.expand(...[expand].flat()) : this, hidesStatus }
    const { expansions } = read.query
    const { body, limit: most } = splitLimit(this.text)
    const limit = Math.min(options.limit ?? most ?? 20, most ?? Infinity)
    if (!(limit > 0)) throw new TypeError(`Invalid limit ${limit}: must be a positive number`)
    const page: Page<T> = { entities: [], cursor: options.cursor, total: undefined }
    do {
      const total = options.total && page.total === undefined ? 'true' : undefined
      const offset = page.cursor || options.offset === 0 ? undefined : options.offset
      const query = { ql: body, strict: 'true', expand: expansions, total, offset }
      const response = await sendRead(read, {
        signal,
        query: {
          ...query,
          limit: Math.min(Math.ceil(limit) - page.entities.length, 1000),
          cursor: page.cursor,
        },
      })
      if (response.rows) throw new TypeError('Use aggregate instead of find for this query')
      page.entities.push(...response.entities)
      page.cursor = response.cursor
      page.total ??= response.total
      Object.assign(page, response.local)
    } while (!options.once && page.cursor && page.entities.length < limit)
    return page
  }

  /** Returns the number of matching entities that the caller can read, up to the query's limit. */
  async count(options?: RequestOptions): Promise<number> {
    const [row] = await this.counting().rows(options)
    return Math.min(row!.count, splitLimit(this.text).limit ?? Infinity)
  }

  /** Like `live`, but calls `callback` with the result of `count`. */
  liveCount(callback: (count: number) => void, onError?: (error: Error) => void): () => void {
    const most = splitLimit(this.text).limit ?? Infinity
    return this.counting().live(([row]) => callback(Math.min(row!.count, most)), onError)
  }

  private counting(): Aggregate<{ count: number }> {
    const { condition } = clausesOf(this.text)
    return new Aggregate(
      this.app,
      this.path,
      'select count(*)' + (condition && ' where ' + condition),
    )
  }

  /**
   * Subscribes to realtime updates. Calls `callback` with the complete, sorted results initially
   * and after every change by any client. The subscription resumes after a disconnect.
   *
   * With a limit, only the first results are loaded and kept up to date. A query that is sorted by
   * relevance, `near` or `collate` requires a limit, and so does `expand`. The order cannot follow a
   * reference.
   *
   * `onError` is called if the server rejects the query, which cancels the subscription, and if
   * `callback` throws. It receives an `UnavailableError` once if the client has been unable to
   * connect for `retryTimeout`; the client keeps trying, and calls `callback` when it succeeds. By
   * default, errors are logged to the console. Returns a function that unsubscribes.
   */
  live(
    callback: (entities: Entity<T>[], status: LiveStatus) => void,
    onError?: (error: Error) => void,
  ): () => void {
    return this.app.feed.add(this.path, this.text, false, callback, onError, this.expansions)
  }
}

/**
 * A collection of entities, such as `items`. Used as a query, it returns all its entities, newest
 * first.
 */
export class Collection<T extends object = Properties> extends Query<T> {
  /** @internal */
  constructor(
    app: App,
    readonly name: string,
  ) {
    super(
      app,
      '/' +
        String(name ?? '')
          .split('/')
          .map(encodeSegment)
          .join('/'),
    )
  }

  /**
   * Builds a query from a tagged template and escapes the interpolated values:
   * ``items.find`price < ${5} and name = ${name} order by price` ``. To use a query built with
   * `ql`, pass it as an argument: `items.find(query)`.
   */
  find(query: Ql): Query<T>
  find(strings: TemplateStringsArray, ...values: Value[]): Query<T>
  find(query: Ql | TemplateStringsArray, ...values: Value[]): Query<T> {
    return new Query<T>(
      this.app,
      this.path,
      (query instanceof Ql ? query : ql(query, ...values)).text,
    )
  }

  /**
   * Builds an aggregate query from a tagged template, like `find`:
   * ``issues.aggregate`select status, count(*) where team = ${team} group by status` ``.
   */
  aggregate<Row extends object = Properties>(
    query: Ql | TemplateStringsArray,
    ...values: Value[]
  ): Aggregate<Row> {
    const { text } = query instanceof Ql ? query : ql(query, ...values)
    return new Aggregate<Row>(this.app, this.path, text)
  }

  /**
   * Returns an entity, or `undefined` if it does not exist or the caller cannot read it.
   *
   * In new collections of an `owner` application, a name refers to the calling user's own entity.
   * Use the UUID to read another user's entity. For `expand`, see `Query.expand`.
   */
  async get(
    id: Id,
    { signal, expand = [] }: RequestOptions & { expand?: readonly (string | Ql)[] } = {},
  ): Promise<Entity<T> | undefined> {
    const query = expand.length > 0 ? { expand: String(expand), strict: 'true' } : {}
    const read = { query: this.expand(...[expand].flat()), id: idToString(id) }
    return entityOf(sendRead(read, { signal, query }, this.entityPath(id)))
  }

  /**
   * Creates an entity, or one entity for each element of an array of up to 1,000. An array is not
   * atomic: if the server rejects any element, a `PartialWriteError` lists the entities that were
   * created and the errors. Use a batch to create all or none.
   *
   * Top-level properties that are `null` or the empty string are not stored. A `Date` is stored as
   * an ISO 8601 string. A system property, such as `type`, or a value that JSON cannot hold, such as
   * `NaN` or a `Map`, causes a `TypeError`.
   */
  create(entity: New<T>, options?: RequestOptions): Promise<Entity<T>>
  create(entities: readonly New<T>[], options?: RequestOptions): Promise<Entity<T>[]>
  async create(
    body: New<T> | readonly New<T>[],
    options?: RequestOptions,
  ): Promise<Entity<T> | Entity<T>[]> {
    const isList = Array.isArray(body)
    let content: object = isList
      ? Array.from(body, (entity) => entityBody(entity))
      : entityBody(body)
    if (!isList && !Object.keys(content).length) content = { name: null } // The server ignores {}.
    const { entities, errors } = await this.app.send('POST', this.path, {
      ...options,
      query: strict,
      body: content,
    })
    if (errors?.length)
      throw new PartialWriteError(
        entities,
        errors.map((error: object) => errorFromBody(error, 400)),
      )
    return isList ? entities : entities[0]
  }

  /**
   * Updates the given properties and leaves the others unchanged. Throws a `NotFoundError` if the
   * entity does not exist. Setting a property to `null` or the empty string removes it.
   *
   * If `changes` is a function, the client reads the entity, passes it to the function and writes
   * the result conditionally. After a concurrent update it retries, so the function may run more
   * than once.
   *
   *     await items.update('milk', { price: 3.5 })
   *     await items.update('milk', item => ({ sold: item.sold + 1 }))
   */
  async update(
    id: Id,
    changes: Changes<T> | ((entity: Entity<T>) => Changes<T> | Promise<Changes<T>>),
    options: RequestOptions & Condition = {},
  ): Promise<Entity<T>> {
    if (typeof changes !== 'function')
      return this.put(
        id,
        entityBody(changes, id),
        { 'If-Match': ifMatchHeader(options.ifMatch) },
        options,
      )
    if (options.ifMatch !== undefined || options.idempotencyKey !== undefined)
      throw new TypeError('An update with a function does not support ifMatch or idempotencyKey')
    for (;;) {
      // A version from the device could include queued writes.
      const { signal } = options
      const entity = await entityOf<T>(this.app.send('GET', this.entityPath(id), { signal }))
      if (!entity)
        throw new NotFoundError(
          'entity_not_found',
          `Entity "${idToString(id)}" not found in collection "${this.name}"`,
          404,
        )
      const headers = { 'If-Match': ifMatchHeader(entity) }
      const original = { ...entity } // The function may modify its argument.
      const body = entityBody(await changes(entity), original)
      try {
        // The server checks whether an email address is verified only if the path has it.
        const isAddress = this.name === 'users' && typeof id === 'string' && id.includes('@')
        return await this.put(isAddress ? id : original, body, headers, options)
      } catch (error) {
        if ((error as NotFoundError).code !== 'precondition_failed') throw error
      }
    }
  }

  /**
   * Updates an entity, or creates it if it does not exist.
   *
   * In new collections of an `owner` application, a name refers to the calling user's own entity,
   * so `upsert('rent', …)` writes a separate entity for each user.
   */
  async upsert(id: Id, properties: Changes<T>, options: RequestOptions = {}): Promise<Entity<T>> {
    return this.put(id, upsertBody(this, id, properties), {}, options)
  }

  private async put(
    id: Id,
    body: object,
    headers: Record<string, string>,
    options: RequestOptions,
  ): Promise<Entity<T>> {
    const message = { ...options, query: { ...strict, mfa_code: options.mfaCode }, body, headers }
    return (await this.app.send('PUT', this.entityPath(id), message)).entities[0]
  }

  /** Deletes an entity, including its file and its connections. */
  async delete(id: Id, options: RequestOptions & Condition = {}): Promise<void> {
    await this.remove(id, options)
  }

  /**
   * Like `delete`, but returns the entity's last version.
   * @internal
   */
  async remove(id: Id, options: RequestOptions & Condition = {}): Promise<Entity<T> | undefined> {
    // Always send If-Match, so that the server never treats this as a delete of the whole
    // collection.
    const headers = { 'If-Match': ifMatchHeader(options.ifMatch) }
    const message = { ...options, query: { mfa_code: options.mfaCode }, headers }
    return (await this.app.send('DELETE', this.entityPath(id), message)).entities[0]
  }

  /**
   * Returns a reference to an entity without fetching it:
   * `shelves.connect('dairy', 'holds', items.ref('milk'))`.
   */
  ref(id: Id): Ref {
    return { type: this.name, uuid: idToString(id) }
  }

  /** Creates a connection (relation) named `verb` from the entity `id` to the entity `to`. */
  async connect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void> {
    await this.app.send(
      'POST',
      `${this.entityPath(id)}/${encodeSegment(verb)}${pathOf(to)}`,
      options,
    )
  }

  /** Deletes a connection. */
  async disconnect(id: Id, verb: string, to: Ref, options?: RequestOptions): Promise<void> {
    await this.app.send(
      'DELETE',
      `${this.entityPath(id)}/${encodeSegment(verb)}${pathOf(to)}`,
      options,
    )
  }

  /** Returns a query for the targets of an entity's outgoing `verb` connections. */
  connected<To extends object = Properties>(id: Id, verb: string): Query<To> {
    return new Query<To>(this.app, `${this.entityPath(id)}/${encodeSegment(verb)}`)
  }

  /** Returns a query for the sources of an entity's incoming `verb` connections. */
  connecting<From extends object = Properties>(id: Id, verb: string): Query<From> {
    return new Query<From>(this.app, `${this.entityPath(id)}/connecting/${encodeSegment(verb)}`)
  }

  /**
   * Creates an entity together with its file. If the server rejects the properties or the file, it
   * stores neither. Like `upload`, it resumes the transfer of a large file.
   */
  async createWithFile(
    properties: New<T>,
    file: Blob | Uint8Array,
    options: RequestOptions & { onProgress?: (progress: Progress) => void } = {},
  ): Promise<Entity<T>> {
    return uploadFile(this, undefined, entityBody(properties), file, options)
  }

  /**
   * Uploads an entity's file, replacing any previous file. It creates a missing name, but throws a
   * `NotFoundError` for a missing UUID.
   *
   * A file above 6 MiB resumes after a lost connection, unless `idempotencyKey` is set. After an
   * `UnavailableError`, repeating the call with the same `Blob` also resumes it. Its entity is read
   * afterward, and has `metadata.truncated` if that fails.
   */
  async upload(
    id: Id,
    file: Blob | Uint8Array,
    options: RequestOptions & { onProgress?: (progress: Progress) => void } = {},
  ): Promise<Entity<T>> {
    return uploadFile(this, idToString(id) ?? '', {}, file, options)
  }

  /**
   * Downloads an entity's file. Display untrusted files with `signFileUrl`, because an SVG at a
   * `blob:` URL can run scripts in the page's origin.
   */
  download(
    id: Id,
    options: RequestOptions & { onProgress?: (progress: Progress) => void } = {},
  ): Promise<Blob> {
    return this.app.send('GET', this.entityPath(id), {
      ...options,
      as: 'file',
      headers: { Accept: 'application/octet-stream' },
    })
  }

  /**
   * Returns the permanent URL of an entity's file. It has no credentials, so it works in `<img>`
   * and `<a>` only if guests can read the entity. Otherwise use `signFileUrl`.
   *
   * If `id` is an entity, the URL includes the file's checksum, and caches can keep it for an hour.
   */
  fileUrl(id: Id, { thumb, download }: FileUrlOptions = {}): string {
    const query = fileQuery({ thumb, download }, (id as Entity)?.['file-metadata']?.checksum)
    return (
      this.app.session.transport.baseUrl + this.entityPath(id) + '/_file' + (query && '?' + query)
    )
  }

  /**
   * Returns a short-lived URL of an entity's file that works without an access token. Calls that
   * are made together, such as for the rows of a list, share a request for up to 100 entities.
   */
  async signFileUrl(id: Id, options: SignOptions = {}): Promise<SignedUrl> {
    const { app } = this
    const path = `${this.path}/_fileurls?${fileQuery(options)}`
    const parameter = '&entity=' + encodeSegment(idToString(id))
    let batch = app.signing.get(path)
    const length = (path + batch?.entities.join('') + parameter).length
    if (!batch || batch.entities.length > 99 || length > maxSigningPathLength) {
      const entities: string[] = []
      const response = Promise.resolve().then(() => {
        app.signing.delete(path)
        return app.send('GET', path + entities.join(''))
      })
      app.signing.set(path, (batch = { entities, response }))
    }
    const index = batch.entities.push(parameter) - 1
    const { files, timestamp } = await batch.response
    const file = files[index]
    if (file.error) throw errorFromBody(file, file.status)
    return {
      url: app.session.transport.baseUrl + file.path,
      expires: file.expires - timestamp + Date.now(),
    }
  }

  /** Deletes an entity's file and keeps the entity. */
  async deleteFile(id: Id, options?: RequestOptions): Promise<Entity<T>> {
    return (await this.app.send('DELETE', this.entityPath(id) + '/data', options)).entities[0]
  }

  /**
   * Validates the properties of a write, and returns them as JSON values.
   * @internal
   */
  encode(properties: object, id: Id): Properties {
    return entityBody(properties, id)
  }

  /** @internal */
  entityPath(id: Id): string {
    const name = idToString(id)
    if (
      /^(_changes|_clear|_fileurls|_reindex|_rules|_settings|_size|_uploads|export|indexes)$/i.test(
        name,
      )
    )
      throw new TypeError(`Invalid name "${name}": it is a path of the collection; use the UUID`)
    return this.path + '/' + encodeSegment(name)
  }
}

/** Returns the entity of a response, or `undefined` if it was not found. */
async function entityOf<T>(response: Promise<any>): Promise<Entity<T> | undefined> {
  try {
    return (await response).entities[0]
  } catch (error) {
    if (
      error instanceof NotFoundError &&
      ['entity_not_found', 'service_resource_not_found'].includes(error.code)
    )
      return undefined
    throw error
  }
}

/** The maximum length of a request for signed URLs. Proxies such as nginx limit a URL to 8 KiB. */
const maxSigningPathLength = 6000

function fileQuery({ thumb, download, ttl, ...others }: SignOptions, v?: string): string {
  for (const name in others)
    throw new TypeError(`Unknown option "${name}": must be thumb, download or ttl`)
  return queryString(Object.entries({ thumb, download: download ? 'true' : '', ttl, v }))
}

/**
 * Returns the body of an upsert. Throws a `TypeError` if it has another name than `id`, which the
 * server would ignore when it creates the entity.
 * @internal
 */
export function upsertBody(collection: { name: string }, id: Id, properties: object): Properties {
  const isName = typeof id === 'string' && !isUuid(id)
  // The server checks "created", because it depends on the caller and on whether the UUID exists.
  const known = typeof id === 'string' ? { uuid: id } : id
  const { created } = (properties ?? {}) as Properties
  const body = entityBody(properties, isName ? id : { ...known, created })
  // Users and groups are identified by their username and path.
  const hasOtherName = body.name && isName && String(body.name).toLowerCase() !== id.toLowerCase()
  if (hasOtherName && !/^(user|group)s?$/i.test(collection.name))
    throw new TypeError(`Invalid name "${body.name}": must be "${id}"; use update to rename`)
  return body
}

/**
 * Returns the If-Match header value: the quoted ETag, or `*` if no version is expected.
 * @internal
 */
export function ifMatchHeader(expected: Condition['ifMatch']): string {
  return expected === undefined
    ? '*'
    : `"${typeof expected === 'string' ? expected : expected.metadata.etag}"`
}

/** @internal */
export function idToString(id: Id): string {
  return typeof id === 'object' && id ? id.uuid : id
}

/**
 * Returns the path of an entity.
 * @internal
 */
export function pathOf({ type, uuid }: Ref): string {
  return `/${encodeSegment(type)}/${encodeSegment(uuid)}`
}

/**
 * Encodes a name as a path segment. Throws a `TypeError` if the server would interpret the name as
 * a different path or as a query.
 * @internal
 */
export function encodeSegment(text: string): string {
  if (
    typeof text !== 'string' ||
    /^(\.{0,2}|all|\*|\{.*)$|;(ql?|query|limit|cursor|reversed|filter|start)=/s.test(text)
  )
    throw new TypeError(
      `Invalid name ${JSON.stringify(text)}: must be a non-empty string that is not a reserved word or a query`,
    )
  return encodeURIComponent(text)
}
