// Offline support, published as @trellisdb/client/offline. See docs/design/clients.md.
import type { Read } from './collection.js'
import { SignedOutError } from './index.js'
import type {
  App,
  Batch,
  Changes,
  Collection,
  Condition,
  Entity,
  FunctionArgs,
  FunctionName,
  Id,
  New,
  PendingOptions,
  Query,
} from './index.js'
import { encodeJson, isUuid } from './json.js'
import type { Feed } from './live.js'
import { Account, guard } from './offline/account.js'
import { resultKey } from './offline/cache.js'
import { compile } from './offline/condition.js'
import type { QueuedEffect } from './offline/log.js'
import type { LocalResult } from './offline/query.js'
import { sendRead } from './offline/read.js'
import { ownerOf } from './offline/sender.js'
import type { OfflineOptions, OfflineState } from './offline/types.js'
import { View, type Subscriber } from './offline/view.js'
import { clausesOf } from './ql.js'
import { randomHex, type Message } from './transport.js'
import { fold } from './values.js'

export * from './offline/types.js'

/**
 * Enables offline support for a client, and returns its write queue. Live queries that start
 * afterward deliver their stored results immediately, and include the queued writes. While the
 * server is unreachable, reads use the entities that live queries have stored.
 */
export function offline<F = any>(app: App<any, F>, options: OfflineOptions = {}): OfflineQueue<F> {
  if (app.queue) throw new TypeError('offline was already called for this client')
  if (app.session.source || app.session.credentials)
    throw new TypeError('offline does not support the options token, apiKey and clientCredentials')
  return new OfflineQueue(app as App<any>, options)
}

const initialState: OfflineState = {
  loading: true,
  connection: 'connecting',
  pending: [],
  rejected: [],
  error: undefined,
}

const pageEvents = ['online', 'offline', 'pageshow']

/**
 * A persistent queue of the current user's writes, which all tabs share. Create one with `offline`.
 *
 * A method that writes resolves when the write is stored on the device. It throws a `StorageError`
 * if that fails, and a `SignedOutError` if the session has expired or was revoked.
 */
export class OfflineQueue<F = any> {
  private account: Account | undefined = undefined
  private snapshot = initialState
  private isClosed = false
  private readonly feed: Feed
  private readonly views = new Map<Subscriber, View | undefined>()
  private readonly listeners = new Set<() => void>()
  private readonly unwatch: () => void

  /** @internal */
  constructor(
    private readonly app: App,
    private readonly options: OfflineOptions,
  ) {
    const feed = (this.feed = app.feed as Feed)
    app.queue = this
    app.session.hasQueue = true
    app.feed = {
      add: (path, text, isAggregate, callback, onError = console.error, expansions = '') => {
        const written = Object.assign(collectionAt(app, path), { text, expansions })
        const query = written.widen()
        const project = written.projection()
        return this.watch({
          key: resultKey(query),
          query: isAggregate ? undefined : query,
          empty: /^select count\(\*\)( where |$)/.test(text) ? [{ count: 0 }] : [],
          listen: (receive, fail) =>
            feed.add(path, query.text, isAggregate, receive, fail, expansions),
          callback: (rows, status) => callback(project(rows), status),
          onError,
        })
      },
      addList: (path, callback, onError = console.error) =>
        this.watch({
          key: 'result:' + path,
          empty: [],
          listen: (receive, fail) => feed.addList(path, receive, fail),
          callback,
          onError,
        }),
    }
    app.session.transport.onReachable = (...outcome) => this.account?.setReachable(...outcome)
    for (const type of pageEvents) globalThis.addEventListener?.(type, this.onPageEvent)
    this.unwatch = app.onAuthChange(() => {
      this.currentAccount()?.onAuthChange()
      if (!app.session.expired) for (const view of this.views.values()) view?.resume()
      this.publish()
    })
    Object.seal(this) // Reactive frameworks do not wrap sealed objects in proxies.
  }

  /** The connection state, and the current user's pending and rejected writes. */
  get state(): OfflineState {
    return this.account?.isCurrent() ? this.snapshot : initialState
  }

  /** Calls `callback` immediately and when `state` changes. Returns a function that unsubscribes. */
  subscribe(callback: (state: OfflineState) => void): () => void {
    const listener = () => callback(this.state)
    listener()
    this.listeners.add(listener)
    return () => void this.listeners.delete(listener)
  }

  /**
   * Queues the creation of an entity, and returns a placeholder that has its final UUID. It appears
   * in the queries that it matches, and in `query` if only the server can decide that. Requires `put`
   * permission.
   */
  async create<T extends object>(
    query: Query<T>,
    properties: New<T>,
    { preview }: PendingOptions<T> = {},
  ): Promise<Entity<T>> {
    const uuid = this.app.newUuid()
    const collection = this.recordingCollection(query, 'create', preview)
    const body = collection.encode(properties, uuid)
    await collection.upsert(uuid, body)
    return this.app.applyWrites<T>([], [{ kind: 'create', uuid, properties: body, preview }])[0]!
  }

  /** Queues `Collection.update` for the collection of `query`. */
  async update<T extends object>(
    query: Query<T>,
    id: Id,
    changes: Changes<T>,
    { ifMatch }: Condition = {},
  ): Promise<void> {
    if (typeof changes === 'function')
      throw new TypeError('An update with a function cannot be queued; use a batch or a mutation')
    await this.recordingCollection(query, 'update').update(id, changes, { ifMatch })
  }

  /** Queues `Collection.upsert` for the collection of `query`. */
  async upsert<T extends object>(query: Query<T>, id: Id, properties: Changes<T>): Promise<void> {
    await this.recordingCollection(query, 'upsert').upsert(id, properties)
  }

  /** Queues `Collection.delete` for the collection of `query`. */
  async delete(query: Query<any>, id: Id, { ifMatch }: Condition = {}): Promise<void> {
    await this.recordingCollection(query, 'remove').delete(id, { ifMatch })
  }

  /** Queues a batch. Its creates get their UUIDs from the client, like those of `create`. */
  async send(batch: Batch): Promise<void> {
    const uuids = new Map<unknown, string>()
    for (const { id } of batch.operations as { id?: string }[])
      if (id) uuids.set(`{${id}}`, this.app.newUuid())
    const resolve = (value: unknown) => uuids.get(value) ?? value
    const operations = JSON.parse(encodeJson(batch.operations), (_, value) => resolve(value))
    const effects: QueuedEffect[] = []
    for (const operation of operations) {
      const { id, method, ifMatch, body } = operation
      if (id)
        Object.assign(operation, {
          id: undefined,
          method: 'PUT',
          path: `${operation.path}/{${id}}`,
        })
      const segments = operation.path.split('/').map(resolve)
      operation.path = segments.join('/')
      const kind = id ? 'create' : method === 'DELETE' ? 'remove' : ifMatch ? 'update' : 'upsert'
      if (segments.length === 3 && method !== 'GET')
        effects.push(effectOf(kind, operation.path, body))
    }
    await this.append(
      'POST',
      '/_batch',
      { query: { strict: 'true' }, body: { operations } },
      effects,
    )
  }

  /** Queues a call of a mutation. Its result is discarded. Do not pass the name of an action. */
  async call<N extends FunctionName<F, 'mutation'>>(
    name: N,
    args: FunctionArgs<F, N>,
  ): Promise<void> {
    await this.recordingApp(() => []).call(name as string, args)
  }

  /**
   * Resolves when the server has acknowledged or rejected all writes that were queued before the
   * call. Throws a `SignedOutError` if the session ends or the queue is closed first.
   */
  async flush(): Promise<void> {
    if (!this.app.session.loaded) await this.app.ready
    this.requireSession()
    const { log, isCurrent } = this.requireAccount()
    await log.load()
    const { last } = log.header
    while (log.header.finished < Math.min(last, log.header.last)) {
      if (!isCurrent() || this.app.session.expired)
        throw new SignedOutError('expired_token', 'The session ended before the writes were sent')
      await new Promise<void>((resolve) => {
        const listener = () => (this.listeners.delete(listener), resolve())
        this.listeners.add(listener)
      })
    }
  }

  /** Removes a write from `state.rejected`. */
  async dismiss(id: number): Promise<void> {
    if (!this.app.session.loaded) await this.app.ready
    await this.requireAccount().log.dismiss(id)
  }

  /** Deletes the user's pending and rejected writes. A write in flight may still be applied. */
  async discard(): Promise<void> {
    if (!this.app.session.loaded) await this.app.ready
    await this.requireAccount().log.discard()
  }

  /** Stops sending, and ends the client's live queries. The stored data remains. */
  close(): void {
    if (this.isClosed) return
    this.isClosed = true
    this.unwatch()
    for (const type of pageEvents) globalThis.removeEventListener?.(type, this.onPageEvent)
    for (const view of this.views.values()) view?.close()
    this.account?.close()
    this.app.feed = this.feed
    this.app.session.hasQueue = false
    this.app.queue = this.app.session.transport.onReachable = undefined
    for (const listener of [...this.listeners]) guard(listener)
  }

  /**
   * The ID of the last write that has left the queue.
   * @internal
   */
  get finished(): number {
    return this.account?.log.header.finished ?? 0
  }

  /**
   * Applies the overlay to a page that was requested when `finished` was `through`.
   * @internal
   */
  overlay(query: Query<any>, rows: Entity<any>[], through: number): LocalResult | undefined {
    if (!this.account?.isCurrent()) return undefined
    return this.account.localQuery(query).overlay({ rows, through }, true)
  }

  /**
   * Sends a read, or responds to it on the device.
   * @internal
   */
  async read(path: string, message: Message, read: Read): Promise<any> {
    if (!this.app.session.loaded) await this.app.ready
    const account = this.currentAccount()
    return account ? sendRead(account, path, message, read) : this.app.send('GET', path, message)
  }

  /**
   * Returns the paths that the device needs to evaluate a query's condition.
   * @internal
   */
  pathsOf(query: string): string[] {
    return compile(clausesOf(query).condition).paths
  }

  /** Returns a client that validates and encodes requests as usual, but queues them. */
  private recordingApp(effectsOf: (path: string, body: any) => QueuedEffect[]): App {
    const send: App['send'] = async (method, path, message = {}) => {
      await this.append(method, path, message, effectsOf(path, message.body))
      return { entities: [] }
    }
    return Object.create(this.app, { send: { value: send } })
  }

  private recordingCollection(
    query: Query<any>,
    kind: QueuedEffect['kind'],
    preview?: object,
  ): Collection {
    if (query.path.lastIndexOf('/') > 0 || query.app.url !== this.app.url)
      throw new TypeError(`${kind} requires a query of one of this application's collections`)
    const { condition } = clausesOf(query.text)
    const app = this.recordingApp((path, body) => [
      { ...effectOf(kind, path, body, condition), preview },
    ])
    return collectionAt(app, query.path)
  }

  /** Callers must not await before this call, which determines the write's user and position. */
  private async append(
    method: string,
    path: string,
    { query, headers, body }: Message,
    effects: QueuedEffect[],
  ): Promise<void> {
    if (/[^ -~]/.test(headers?.['If-Match'] ?? ''))
      throw new TypeError('Invalid ifMatch: must be printable ASCII')
    const idempotencyKey = randomHex()
    const write = JSON.parse(
      encodeJson({ method, path, query, headers, body, effects, idempotencyKey }),
    )
    if (!this.app.session.loaded) await this.app.ready
    this.requireSession()
    await this.requireAccount().log.append(write)
  }

  private requireSession(): void {
    if (this.app.sessionExpired)
      throw new SignedOutError('expired_token', 'The session has ended; sign in or sign out')
  }

  private requireAccount(): Account {
    const account = this.currentAccount()
    if (!account) throw new TypeError('The offline queue is closed')
    return account
  }

  /** Returns the account of the current user, after replacing that of the previous user. */
  private currentAccount(): Account | undefined {
    if (this.isClosed || !this.app.session.loaded) return undefined
    const previous = this.account
    if (previous?.owner === ownerOf(this.app)) return previous
    previous?.close()
    previous?.log.purge().catch(previous.onStorageError)
    const account = new Account(this.app, this.options, () => this.publish(), this.renderViews)
    this.account = account
    this.snapshot = initialState
    for (const [subscriber, view] of [...this.views]) {
      if (!this.views.has(subscriber)) continue
      view?.close()
      try {
        this.views.set(subscriber, new View(subscriber, account))
      } catch (error) {
        guard(() => subscriber.onError(error as Error))
      }
      if (view?.delivered)
        subscriber.callback([...subscriber.empty], { stale: true, partial: true })
    }
    this.publish()
    return account
  }

  private watch(subscriber: Subscriber): () => void {
    const { callback, onError } = subscriber
    subscriber.callback = (rows, status) => {
      try {
        callback(rows, status)
      } catch (error) {
        guard(() => onError(error as Error))
      }
    }
    const account = this.currentAccount()
    this.views.set(subscriber, account && new View(subscriber, account))
    return () => {
      this.views.get(subscriber)?.close()
      this.views.delete(subscriber)
    }
  }

  private readonly onPageEvent = ({ type }: Event): void => {
    const account = this.currentAccount()
    if (type === 'offline') return account?.setReachable(false)
    account?.reload()
    account?.probe()
  }

  private readonly renderViews = (): void => {
    for (const view of [...this.views.values()]) view?.render()
  }

  private publish(): void {
    const { account, snapshot: previous } = this
    if (!account?.isCurrent()) return
    const { pending, rejected, loaded } = account.log
    const connection = this.app.sessionExpired ? 'expired' : account.connection
    this.snapshot = { loading: !loaded, connection, pending, rejected, error: account.error }
    this.renderViews()
    for (const listener of [...this.listeners]) guard(listener)
    const known = new Set(previous.rejected.map(({ id }) => id))
    for (const write of previous.loading ? [] : rejected)
      if (!known.has(write.id) && account.isCurrent()) guard(() => this.options.onRejected?.(write))
  }
}

function collectionAt(app: App, path: string): Collection {
  return app.collection(decodeURIComponent(path.slice(1)))
}

function effectOf(
  kind: QueuedEffect['kind'],
  entityPath: string,
  properties: object = {},
  condition = '',
): QueuedEffect {
  const [, collection, id] = entityPath.split('/')
  const target = decodeURIComponent(id!)
  const name = kind === 'upsert' && !isUuid(target) ? target : undefined
  const uuid = fold(target)
  return { kind, path: '/' + collection, uuid, name, properties, condition, time: Date.now() }
}
