import { createParser } from 'eventsource-parser'
import type { Entity, LiveStatus } from './collection.js'
import { TrellisError, UnavailableError } from './errors.js'
import { comparator, sortKeys } from './order.js'
import { clausesOf } from './ql.js'
import { projection, widen } from './select.js'
import type { Session } from './session.js'
import { needsXhr, type TextStream } from './stream.js'
import { Member, canShare, groupName, type QuerySource, type SharedQuery } from './tabs.js'
import { reportCallbackError, sleep } from './transport.js'

interface Listener {
  order: ((a: Entity, b: Entity) => number) | undefined // undefined if the server sorts
  callback: (results: any[], status: LiveStatus) => void
  onError: (error: Error) => void
}

/**
 * Ends a subscription. After `refresh`, the next result includes all writes acknowledged so far.
 * @internal
 */
export type Unsubscribe = (() => void) & { refresh(): void }

/**
 * The source of an application's live results. Offline support wraps the `Feed` in another one.
 * @internal
 */
export type LiveSource = { [M in 'add' | 'addList']: (...args: Parameters<Feed[M]>) => () => void }

/** The current results of one query, and its listeners. */
interface Subscription {
  /** The percent-encoded value of the parameter `on`, and that of `expand` after an ampersand. */
  on: string
  entities: Map<string, Entity>
  /** The entities of a window, or the rows of an aggregate. It is undefined for other queries. */
  list: Partial<Entity>[] | undefined
  changed: boolean // whether the results changed since the listeners were last notified
  consistent: boolean // whether the results are a consistent snapshot
  outage?: Error // the reported reason why the results are not being updated
  listeners: Set<Listener>
  shared?: SharedQuery // the query as it was passed to the group of tabs
}

interface Message {
  reset?: boolean
  changes: { on?: number; reset?: boolean; set?: Entity; index?: number; out?: string; rows?: [] }[]
  more: boolean
}

/** The position of a stream, and the subscriptions whose results it describes. */
interface Position {
  since: string
  subscriptions: Subscription[]
}

/** The idle timeout of a stream, in milliseconds. The server sends a keep-alive every 15 s. */
const idleTimeout = 40_000

/** The server's limit on the number of queries in one stream. */
const maxQueriesPerStream = 32

/** The length of a stream's queries, in bytes. Proxies commonly limit a URL to 8 KiB. */
const maxQueryBytes = 6000

/** The number of characters after which a stream is reopened if `XMLHttpRequest` retains them. */
const maxRetained = 4 << 20

/**
 * The number of streams that a group of tabs keeps open without TLS, where browsers use HTTP/1.1
 * and six connections. Further queries are polled over one more connection. An owner that hangs
 * keeps its connections, so two owners together must not hold all six.
 */
const maxPlainStreams = 2

/** The events with which a browser suspends and resumes a page. */
const lifecycleEvents = ['pagehide', 'freeze', 'pageshow', 'resume']

/**
 * Multiplexes an application's live queries over shared Server-Sent Events streams, because
 * browsers limit the number of connections per server.
 *
 * In a browser, the feed of an `App` opens no streams. It joins a group of tabs (see tabs.ts),
 * whose owner runs the queries of all tabs in a second feed.
 * @internal
 */
export class Feed implements QuerySource {
  private readonly subscriptions = new Map<string, Subscription>()
  private streams: AbortController | undefined
  private positions: Position[] = []
  private user: string | undefined // UUID of the results' user, or `expired`
  private token: string | undefined // the token with which the streams were opened
  private unwatch: (() => void) | undefined
  private isShared: boolean // whether the results come from a group of tabs
  private member: Member | undefined
  private polling: Promise<unknown> = Promise.resolve() // the last poll in the queue
  private isSuspended = false // whether the page is frozen or in the back/forward cache

  /** `parent` is set if this feed runs the queries of the group that `parent` has joined. */
  constructor(
    private readonly session: Session<any>,
    private readonly parent?: Feed,
  ) {
    // A custom fetch may add credentials, so the user of its requests is unknown.
    this.isShared = !parent && !session.transport.customFetch && canShare()
    Object.seal(this) // Reactive frameworks do not wrap sealed objects in proxies.
  }

  add(
    path: string,
    query: string,
    isAggregate: boolean,
    callback: Listener['callback'],
    onError: Listener['onError'] = reportCallbackError,
    expand = '',
  ): Unsubscribe {
    if (path.lastIndexOf('/') > 0) throw new TypeError('Live queries do not support connections')
    const { filter, limit, ...clauses } = clausesOf(query)
    if (isAggregate !== clauses.isAggregate)
      throw new TypeError(
        'Use aggregate to select count(*), sum, avg, min or max, and find otherwise',
      )
    const isList = isAggregate || limit !== undefined
    const order = isList ? undefined : comparator(query)
    if (!isList && (!order || expand))
      throw new TypeError(
        'A live query that has expand, or is sorted by relevance, by near or with collate, requires limit(n)',
      )
    const paths = sortKeys(query)?.map(({ path }) => path) ?? []
    // Listeners with different orders share a subscription, unless the server must check that the
    // order follows no reference.
    const text = isList ? query : widen(paths.join().includes('.') ? query : filter, paths)
    const project = projection(isList ? '' : query)
    const on = decodeURIComponent(path.slice(1)) + (text && ':' + text)
    const key = encodeURIComponent(on) + (expand && '&' + encodeURIComponent(expand))
    return this.listen(key, isList, {
      order,
      callback: (rows, status) => callback(project(rows), status),
      onError,
    })
  }

  /** Subscribes to a list that the server sends in full after every change. */
  addList(
    path: string,
    callback: Listener['callback'],
    onError: Listener['onError'] = reportCallbackError,
  ): Unsubscribe {
    return this.listen(encodeURIComponent(path.slice(1)), true, {
      order: undefined,
      callback,
      onError,
    })
  }

  serve({ on, isList, onResults, onError }: SharedQuery): () => void {
    const existing = this.subscriptions.get(on)
    // The results may lack a write that the tab has just made.
    if (existing) this.refresh(existing)
    return this.listen(on, isList, {
      order: () => 0,
      callback: onResults,
      onError: (error) => onError(error, !this.subscriptions.has(on)),
    })
  }

  /** Withholds a subscription's results until the server has updated them. */
  private refresh(sub: Subscription): void {
    sub.consistent = false
    sub.changed = true
    sub.shared = undefined
    this.reconnect()
  }

  private listen(on: string, isList: boolean, listener: Listener): Unsubscribe {
    this.unwatch ??= this.watchSession()
    const existing = this.subscriptions.get(on)
    const subscription: Subscription = existing ?? {
      on,
      entities: new Map(),
      list: isList ? [] : undefined,
      changed: true,
      consistent: false,
      listeners: new Set(),
    }
    subscription.listeners.add(listener)
    if (existing) {
      this.session.accessToken(true).then(
        (token) => {
          if (this.adoptToken(token)) this.reconnect()
          if (existing.consistent) notify(existing, listener)
          if (existing.outage) reportError(existing, listener, existing.outage)
        },
        (error) => reportError(existing, listener, error),
      )
    } else {
      this.subscriptions.set(on, subscription)
      this.reconnect()
    }
    const unsubscribe = () => {
      subscription.listeners.delete(listener)
      // Keep the stream open while any query has listeners. Unused queries are dropped on the next
      // reconnect. For a member of a group, that only updates its list of queries.
      if (this.member || [...this.subscriptions.values()].every((sub) => !sub.listeners.size))
        this.reconnect()
    }
    unsubscribe.refresh = () => this.refresh(subscription)
    return unsubscribe
  }

  /**
   * Records the current token. If the `token` option has supplied a new one, which may belong to
   * another user, it withholds the results until the server has updated them, and returns true.
   */
  private adoptToken(token: string | undefined): boolean {
    const changed = token !== this.token && !this.session.current
    this.token = token
    if (changed) this.invalidateResults()
    return changed
  }

  /** Withholds the results, and leaves the group of tabs, because the user may have changed. */
  private invalidateResults(): void {
    this.leaveGroup()
    for (const sub of this.subscriptions.values()) {
      sub.consistent = false
      sub.changed = true
    }
  }

  /** Keeps the session alive and follows its changes, until the returned function is called. */
  private watchSession(): () => void {
    const release = this.session.hold()
    let token = this.session.current?.token
    const unsubscribe = this.session.subscribe((user) => {
      const previous = token
      token = this.session.current?.token
      const identity = user?.uuid ?? (this.session.expired && 'expired')
      if (identity !== this.user) {
        // The results depend on the user's permissions.
        this.user = identity
        for (const sub of this.subscriptions.values()) sub.outage = undefined
        this.positions = []
        this.invalidateResults()
      } else if (token === previous) {
        return
      }
      this.reconnect() // The server closes a stream when its token expires.
    })
    // A suspended page cannot serve other tabs, and holding a lock would exclude it from the cache.
    const onLifecycle = ({ type }: Event) => {
      this.isSuspended = type === 'pagehide' || type === 'freeze'
      if (this.isSuspended) this.leaveGroup()
      this.reconnect()
    }
    const events = this.isShared ? lifecycleEvents : []
    for (const type of events) addEventListener(type, onLifecycle, true)
    this.isSuspended = false
    return () => {
      for (const type of events) removeEventListener(type, onLifecycle, true)
      unsubscribe()
      release()
    }
  }

  /** Reopens the streams. Calls made before the next microtask are coalesced. */
  private reconnect(): void {
    this.streams?.abort()
    const { signal } = (this.streams = new AbortController())
    queueMicrotask(() => {
      if (signal.aborted) return
      for (const sub of this.subscriptions.values())
        if (!sub.listeners.size) this.subscriptions.delete(sub.on)
      if (this.isShared && this.subscriptions.size) return void this.joinGroup(signal)
      this.leaveGroup()
      const parts: Subscription[][] = []
      for (const sub of this.subscriptions.values()) {
        const last = parts[parts.length - 1]
        if (last && fitsInStream([...last, sub])) last.push(sub)
        else parts.push([sub])
      }
      const isPlain = !!this.parent && this.session.transport.nodes[0]!.startsWith('http:')
      const previous = this.positions
      this.positions = parts.map((part, i) => {
        // Resume, so that the server sends only the new queries' results. That is impossible if the
        // position covers a query whose results were discarded.
        const resumes = previous[i]?.subscriptions.every(
          (old) => (this.subscriptions.get(old.on) ?? old) === old,
        )
        const position = resumes ? { ...previous[i]! } : { since: '', subscriptions: [] }
        void this.keepConnected(part, position, isPlain && i >= maxPlainStreams, signal)
        return position
      })
      if (parts.length) return
      this.unwatch?.()
      this.unwatch = undefined
    })
  }

  /** Joins the group of the current user's tabs if necessary, and passes the queries to it. */
  private async joinGroup(signal: AbortSignal): Promise<void> {
    const { session } = this
    const stopSharing = () => {
      this.isShared = false
      this.reconnect()
    }
    while (!signal.aborted && !this.isSuspended) {
      try {
        const token = await session.accessToken(true)
        if (signal.aborted) return
        this.adoptToken(token)
        const user = session.current?.user?.uuid
        // Without a session, only the token identifies the user, so it must be stable.
        if (!user && token !== (await session.accessToken(true))) return stopSharing()
        const name = await groupName(session.key, user ?? token ?? '')
        if (signal.aborted) return
        if (this.member?.name !== name) this.leaveGroup()
        this.member ??= new Member(name, () => new Feed(session, this), stopSharing)
        return this.member.setQueries(
          [...this.subscriptions.values()].map((sub) => this.share(sub)),
        )
      } catch (error) {
        if (signal.aborted) return
        this.leaveGroup() // A new link delivers all results again, which ends the outage.
        const subscriptions = [...this.subscriptions.values()]
        if (isRejection(error as TrellisError))
          return this.cancel(subscriptions.map((sub) => [sub, error as Error]))
        reportOutage(subscriptions, error as Error)
        await sleep(1000, signal)
      }
    }
  }

  private leaveGroup(): void {
    this.member?.close()
    this.member = undefined
  }

  private share(sub: Subscription): SharedQuery {
    const shared: SharedQuery = (sub.shared ??= {
      on: sub.on,
      isList: !!sub.list,
      onResults: (results) => sub.shared === shared && replaceResults(sub, results as Entity[]),
      onError: (error, isRejected) =>
        isRejected ? this.cancel([[sub, error]]) : reportOutage([sub], error),
    })
    return shared
  }

  /**
   * Makes the parent leave its group, which aborts this feed's requests, if the `token` option has
   * supplied a new token. The results for that token must not reach the other tabs.
   */
  private readonly checkToken = (token: string | undefined): void => {
    if (this.parent?.adoptToken(token)) this.parent.reconnect()
  }

  /** Reads a stream, and reopens it after errors, until `signal` is aborted. */
  private async keepConnected(
    subscriptions: Subscription[],
    position: Position,
    isPolled: boolean,
    signal: AbortSignal,
  ): Promise<void> {
    const { retryTimeout } = this.session.transport
    let retryDelay = 1000
    let failingSince: number | undefined
    while (!signal.aborted) {
      const started = Date.now()
      try {
        this.adoptToken(await this.session.accessToken(true))
        if (signal.aborted) return
        const read = async () => {
          if (!signal.aborted)
            await this.readStream(
              subscriptions,
              position,
              isPolled,
              signal,
              (delay) => (retryDelay = delay),
            )
        }
        await (isPolled ? (this.polling = this.polling.then(read, read)) : read())
        failingSince = undefined
      } catch (cause) {
        if (signal.aborted) return
        const error = cause as TrellisError
        if (isRejection(error)) return this.cancelRejected(subscriptions, error, signal)
        failingSince ??= started
        // The transport has retried a failed request already, but not a stream that was empty.
        if (error !== emptyStream || Date.now() - failingSince >= retryTimeout)
          reportOutage(subscriptions, error)
        await sleep(error.retryAfter * 1000 || 0, signal)
      }
      await sleep(retryDelay * (0.5 + Math.random()), signal)
    }
  }

  /**
   * Opens a stream and applies its messages until it ends or, if `isPolled` is true, until the
   * results are up to date. Throws if it delivers no event.
   */
  private async readStream(
    subscriptions: Subscription[],
    position: Position,
    isPolled: boolean,
    signal: AbortSignal,
    onRetry: (delay: number) => void,
  ): Promise<void> {
    const connection = new AbortController()
    const abort = () => connection.abort()
    signal.addEventListener('abort', abort)
    let timer: ReturnType<typeof setTimeout> | undefined
    // A connection can fail silently, for example when a device sleeps.
    const resetTimer = () => {
      clearTimeout(timer)
      timer = setTimeout(abort, idleTimeout)
    }
    let received = 0 // characters since the first complete result
    let healthy = false
    const parser = createParser({
      onRetry,
      // The parser reports an event's ID before its data. That order matters, because a callback can
      // reopen the streams, which must then resume after this event.
      onId: (since) => {
        if (!connection.signal.aborted) Object.assign(position, { since, subscriptions })
        healthy = true
      },
      onEvent: ({ id, data }) => {
        if (connection.signal.aborted) return
        try {
          const message: Message = JSON.parse(data)
          applyChanges(subscriptions, message)
          if (!id || message.more) return
        } catch (error) {
          position.since = '' // The results are incomplete, so load them again.
          throw error
        }
        if (isPolled) abort()
        received ||= 1
        if (received > maxRetained && needsXhr()) this.reconnect()
      },
    })
    try {
      const read: TextStream = await this.session.send(
        'GET',
        `/_changes?strict=true&${encodeQueries(subscriptions)}`,
        {
          query: { since: position.since },
          as: 'stream',
          onToken: this.checkToken,
          signal: connection.signal,
          headers: { Accept: 'text/event-stream' },
        },
      )
      resetTimer()
      await read((text) => {
        resetTimer()
        received &&= received + text.length
        parser.feed(text)
      })
      if (!healthy) throw emptyStream
    } finally {
      clearTimeout(timer)
      signal.removeEventListener('abort', abort)
      abort()
    }
  }

  /** Finds and cancels the queries that the server rejects, then resumes the others. */
  private async cancelRejected(
    subscriptions: Subscription[],
    error: TrellisError,
    signal: AbortSignal,
  ): Promise<void> {
    let rejected = new Map<Subscription, Error>()
    const named = subscriptions[subscriptions.length > 1 ? error.operation! : 0]
    if (named) rejected.set(named, error)
    // If the error names no query, test each one. Windows and aggregates cannot be tested.
    for (const sub of named ? [] : subscriptions.filter((sub) => !sub.list)) {
      await this.session
        .send('GET', `/_changes?on=${sub.on}&since=now`, { signal })
        .catch((cause) => {
          if (!(cause instanceof UnavailableError) && cause.status !== 429) rejected.set(sub, cause)
        })
    }
    if (signal.aborted) return
    if (!rejected.size) rejected = new Map(subscriptions.map((sub) => [sub, error]))
    this.cancel([...rejected])
  }

  /** Ends subscriptions, and reports the reasons to their listeners. */
  private cancel(rejected: [Subscription, Error][]): void {
    for (const [sub] of rejected)
      if (this.subscriptions.get(sub.on) === sub) this.subscriptions.delete(sub.on)
    this.reconnect()
    for (const [sub, cause] of rejected)
      for (const listener of [...sub.listeners]) reportError(sub, listener, cause)
  }
}

/** The server ends a stream without an event if it is overloaded or has no quorum. */
const emptyStream = new UnavailableError('no_answer', 'The server closed the stream without data')

/**
 * Reports whether repeating the request that caused an error would fail again. The error of an
 * expired session has the status 0, and lasts only until the user signs in or out.
 */
function isRejection(error: TrellisError): boolean {
  return (
    error instanceof TrellisError &&
    !(error instanceof UnavailableError || [0, 408, 429].includes(error.status))
  )
}

function encodeQueries(subscriptions: Subscription[]): string {
  return subscriptions.map(({ on }, i) => 'on=' + on.replace('&', `&expand.${i}=`)).join('&')
}

function fitsInStream(subscriptions: Subscription[]): boolean {
  return (
    subscriptions.length <= maxQueriesPerStream &&
    encodeQueries(subscriptions).length <= maxQueryBytes
  )
}

/** Reports that a stream is down, once until it delivers results again. */
function reportOutage(subscriptions: Subscription[], error: Error): void {
  for (const sub of subscriptions) {
    if (sub.outage) continue
    sub.outage = error
    sub.changed = true // Notify the listeners of the recovery.
    for (const listener of [...sub.listeners]) reportError(sub, listener, error)
  }
}

function applyChanges(subscriptions: Subscription[], { reset, changes, more }: Message): void {
  const clear = (sub: Subscription) => {
    sub.entities.clear()
    sub.list &&= []
    sub.changed = true
  }
  if (reset) subscriptions.forEach(clear)
  // Remove the changed entities of each window first, because the indexes refer to the new window.
  for (const { on = 0, reset, set, out, rows } of changes) {
    const sub = subscriptions[on]!
    if (reset) clear(sub)
    else if (sub.list) sub.list = rows ?? sub.list.filter((e) => e.uuid !== (out ?? set!.uuid))
    else if (set) sub.entities.set(set.uuid, set)
    else sub.entities.delete(out!)
    sub.changed = true
  }
  for (const { on = 0, set, index } of changes)
    if (index !== undefined) subscriptions[on]!.list!.splice(index, 0, set!)
  for (const sub of subscriptions) {
    if (more)
      sub.consistent = false // Do not expose a partially received change.
    else publish(sub)
  }
}

/**
 * Applies results from the owner of a group. A new owner sends all results again, so items that are
 * equal to the previous ones keep their identity and do not count as a change.
 */
function replaceResults(sub: Subscription, received: Entity[]): void {
  const { list, entities } = sub
  let changed = received.length !== (list?.length ?? entities.size)
  const results = received.map((item, index) => {
    const old = (list ? list[index] : entities.get(item.uuid)) as Entity | undefined
    // Update `received` too, because the owner's next message refers to its items.
    if (old === item || JSON.stringify(old) === JSON.stringify(item))
      return (received[index] = old!)
    changed = true
    return item
  })
  if (list) sub.list = results
  else sub.entities = new Map(results.map((entity) => [entity.uuid, entity]))
  sub.changed ||= changed
  publish(sub)
}

/** Marks the results as consistent, and notifies the listeners if they have changed. */
function publish(sub: Subscription): void {
  sub.consistent = true
  if (!sub.changed) return
  sub.changed = false
  sub.outage = undefined
  for (const listener of [...sub.listeners]) notify(sub, listener)
}

function notify(subscription: Subscription, listener: Listener): void {
  if (!subscription.listeners.has(listener)) return
  try {
    listener.callback(
      subscription.list?.slice() ?? [...subscription.entities.values()].sort(listener.order),
      { stale: false, partial: false },
    )
  } catch (error) {
    reportError(subscription, listener, error as Error)
  }
}

function reportError(subscription: Subscription, listener: Listener, error: Error): void {
  try {
    if (subscription.listeners.has(listener)) listener.onError(error)
  } catch (cause) {
    reportCallbackError(cause)
  }
}
