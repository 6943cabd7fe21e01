'use client'
// React hooks for the client, published as @trellisdb/client/react. This module imports only types
// from the client, so that an application has one copy of its classes.
import { useCallback, useEffect, useMemo, useState, useSyncExternalStore } from 'react'
import type {
  Aggregate,
  App,
  Changes,
  Client,
  Collection,
  Entity,
  FileMetadata,
  FunctionArgs,
  FunctionName,
  FunctionResult,
  LiveStatus,
  New,
  Page,
  PendingOptions,
  Query,
  SignOptions,
  TeamQuery,
} from './index.js'
import type { Connection, OfflineQueue, OfflineState } from './offline.js'
import type { Effect } from './overlay.js'

/** The result of `useUser`. */
export interface UserState<U> {
  /** The signed-in user, or `undefined`. */
  user: U | undefined
  /** True during server-side rendering and hydration, and while an asynchronous store is read. */
  loading: boolean
}

/** The results of a query. */
export interface QueryState<Row> {
  /** The results, or `undefined` until they first arrive. */
  data: Row[] | undefined
  /** The reason why the results are missing or outdated. It is cleared when results arrive. */
  error: Error | undefined
  /** True while the hook waits for results. */
  loading: boolean
}

/**
 * Writes with optimistic updates. Each function changes `data` immediately and sends the write. If
 * the write fails, it rolls the change back and rejects with the error. Writes to the same entity
 * are sent in order.
 *
 * With offline support, the functions queue the write and resolve with a placeholder when it is
 * stored. `usePendingWrites` then reports rejections.
 */
export interface Mutations<T extends object> {
  /** Creates an entity with a UUID that the client generates, which requires `put` permission. */
  create(properties: New<T>, options?: PendingOptions<T>): Promise<Entity<T>>
  update(entity: { readonly uuid: string }, changes: Changes<T>): Promise<Entity<T>>
  remove(entity: { readonly uuid: string }): Promise<void>
}

/** The options of `usePagedQuery`. */
export interface PagedQueryOptions {
  /** The number of entities on a page. The default is 20. */
  pageSize?: number
  /** Whether to count all matching entities, for `total` and `pageCount`. */
  total?: boolean
}

/** The result of `usePagedQuery`. */
export interface PagedQueryState<T extends object>
  extends QueryState<Entity<T>>, LiveStatus, Mutations<T> {
  /** The one-based number of the current page. It returns to 1 when the query changes. */
  page: number
  setPage(page: number): void
  hasPrevious: boolean
  hasNext: boolean
  /** The number of matching entities, if the option `total` is set. */
  total: number | undefined
  /** The number of pages, which is at least 1, if the option `total` is set. */
  pageCount: number | undefined
  /** Loads the current page again. */
  refresh(): void
}

/** A query, or a falsy value to load nothing. */
export type Optional<Q> = Q | false | null | undefined

/** Returns the signed-in user of an `App` or a `Management` client. */
export function useUser<U extends { uuid: string }>(client: Client<U>): UserState<U> {
  return useSession(client)
}

const loadingQueue: OfflineState = {
  loading: true,
  connection: 'connecting',
  pending: [],
  rejected: [],
  error: undefined,
}

function useQueue<V>(queue: OfflineQueue | undefined, select: (state: OfflineState) => V): V {
  return useSyncExternalStore(
    useCallback((onChange: () => void) => queue?.subscribe(onChange) ?? (() => {}), [queue]),
    () => select(queue?.state ?? loadingQueue),
    () => select(loadingQueue),
  )
}

/** Returns the connection state of the queue that `offline` has returned. */
export function useConnection(queue: OfflineQueue): Connection {
  return useQueue(queue, (state) => state.connection)
}

/** Returns the current user's pending and rejected writes, from all tabs. */
export function usePendingWrites(queue: OfflineQueue): Omit<OfflineState, 'connection'> {
  return useQueue(queue, (state) => state)
}

const loadingSession = Symbol()

function useSession<U extends { uuid: string }>(client: Client<U> | undefined): UserState<U> {
  const subscribe = useCallback(
    (onChange: () => void) => client?.onAuthChange(onChange) ?? (() => {}),
    [client],
  )
  const user = useSyncExternalStore<U | undefined | typeof loadingSession>(
    subscribe,
    () => (client?.session.loaded === false ? loadingSession : client?.user),
    () => loadingSession,
  )
  return useMemo(
    () => ({ user: user === loadingSession ? undefined : user, loading: user === loadingSession }),
    [user],
  )
}

/**
 * Returns an object that changes only if the text of the query or the signed-in user changes, so
 * that components can build their queries while rendering. It is undefined if there is no query or
 * the session is still loading.
 */
function useSource<Q extends Query<any> | Aggregate<any> | TeamQuery<any>>(
  input: Optional<Q>,
): { query: Q } | undefined {
  const query = input || undefined
  const { user, loading } = useSession(query?.app)
  const { app, path, text, expansions } = (query ?? {}) as Partial<Query>
  return useMemo(
    () => (query && !loading ? { query } : undefined),
    [app, path, text, expansions, user?.uuid, app?.isAnonymous, loading],
  )
}

/**
 * Subscribes to a query or an aggregate, like `live`. It subscribes again when the text of the query
 * or the signed-in user changes, and never returns the results of another query or user.
 */
export function useLiveQuery<T extends object>(
  query: Optional<Query<T>>,
): QueryState<Entity<T>> & LiveStatus & Mutations<T>
export function useLiveQuery<Row extends object>(
  query: Optional<Aggregate<Row> | TeamQuery<Row>>,
): QueryState<Row> & LiveStatus
export function useLiveQuery(
  input: Optional<Query | Aggregate | TeamQuery<object>>,
): QueryState<object> & LiveStatus {
  const source = useSource(input)
  const [state, setState] = useState<{
    source?: object
    results?: Entity[]
    stale?: boolean
    partial?: boolean
    error?: Error
  }>({})
  useEffect(() => {
    const onError = (error: Error) =>
      setState((old) => ({
        source,
        error,
        partial: old.partial,
        // Keep the results during an outage, but not after the server has denied access to them.
        results: old.source === source && isOutage(error) ? old.results : undefined,
      }))
    try {
      const query = source && 'widen' in source.query ? source.query.widen() : source?.query
      return query?.live(
        (results: any[], status?: LiveStatus) => setState({ source, results, ...status }),
        onError,
      )
    } catch (error) {
      return onError(error as Error)
    }
  }, [source])
  const { results, error, stale, partial } =
    source && state.source === source ? state : ({} as typeof state)
  const { data, mutations } = useOptimistic(source as { query: Query } | undefined, results)
  return {
    data,
    error,
    loading: !!input && !results && !error,
    stale: !!results && !!(stale || error),
    partial: !!results && !!partial,
    ...mutations,
  }
}

/** The result of `useLiveFunction`. */
export interface FunctionState<Result> extends Omit<QueryState<never>, 'data'>, LiveStatus {
  /** The function's result, or `undefined` until it first arrives. */
  data: Result | undefined
}

/**
 * Subscribes to a query function, like `App.live`. It subscribes again when the name, the JSON text
 * of the arguments or the signed-in user changes. A falsy name loads nothing.
 */
export function useLiveFunction<F, N extends FunctionName<F, 'query'>>(
  app: App<any, F>,
  name: Optional<N>,
  args: FunctionArgs<F, N>,
): FunctionState<FunctionResult<F, N>> {
  const live = (
    callback: (rows: any[], status: LiveStatus) => void,
    onError?: (error: Error) => void,
  ) => app.live(name as N, args, (result, status) => callback([result], status), onError)
  const query = { app: app as App<any>, path: name as string, text: JSON.stringify(args), live }
  const { data, error, loading, stale, partial } = useLiveQuery<any>(!!name && query)
  return { data: data?.[0], error, loading, stale, partial }
}

function isOutage(error: Error): boolean {
  return ['UnavailableError', 'TooManyRequestsError'].includes(error.name)
}

/**
 * Loads one numbered page of a query at a time. While another page loads, `data` keeps the previous
 * page. The page is loaded again after each write through the hook.
 */
export function usePagedQuery<T extends object>(
  input: Optional<Query<T>>,
  { pageSize = 20, total = false }: PagedQueryOptions = {},
): PagedQueryState<T> {
  const source = useSource(input)
  const list = useMemo(() => ({}), [source, pageSize]) // identifies the numbering of the pages
  const [selected, setSelected] = useState({ list, page: 1 })
  const [version, setVersion] = useState(0)
  const page = selected.list === list ? selected.page : 1
  const queue = source?.query.app.queue
  const queueState = useQueue(queue, (state) => state)
  const request = useMemo(() => ({}), [list, page, total, version, queue?.finished])
  const [state, setState] = useState<{
    source?: object
    request?: object
    result?: Page<T>
    hasNext?: boolean
    requestedAt?: number
    error?: Error
  }>({})
  const setPage = useCallback(
    (page: number) => setSelected({ list, page: Math.max(1, Math.floor(page) || 1) }),
    [list],
  )
  const refresh = useCallback(() => setVersion((version) => version + 1), [])

  useEffect(() => {
    const controller = new AbortController()
    const { signal } = controller
    const requestedAt = queue?.finished ?? ++clock
    const offset = (page - 1) * pageSize
    // The additional entity shows whether there is a next page.
    source?.query
      .widen()
      .page({ limit: pageSize + 1, offset, total, signal })
      .then(
        (result) => {
          if (signal.aborted) return
          // The page may no longer exist, for example after its last entity was deleted.
          if (page > 1 && !result.entities.length && result.total !== undefined)
            return setPage(Math.min(page - 1, Math.ceil(result.total / pageSize)))
          const hasNext = result.entities.splice(pageSize).length > 0
          setState({ source, request, result, hasNext, requestedAt })
        },
        (error) => signal.aborted || setState({ source, request, error }),
      )
    return () => controller.abort()
  }, [request])

  const current = source && state.source === source ? state : ({} as typeof state)
  const { result, requestedAt = 0 } = current
  const isCurrent = current.request === request
  const stale = !!result?.stale
  // A page that was read offline already includes the queued writes.
  const overlay = useMemo(
    () =>
      result && !stale ? queue?.overlay(source!.query, result.entities, requestedAt) : undefined,
    [result, queueState],
  )
  useEffect(() => {
    if (stale) refresh()
  }, [stale, queueState.pending.length, queueState.connection])
  const entities = overlay?.rows ?? result?.entities
  const { data, mutations } = useOptimistic(source, entities, { requestedAt, refresh })
  return {
    data,
    error: isCurrent ? current.error : undefined,
    loading: !!input && !isCurrent,
    stale,
    partial: !!(overlay ?? result)?.partial,
    page,
    setPage,
    hasPrevious: page > 1,
    hasNext: !!current.hasNext,
    total: result?.total,
    pageCount:
      result?.total === undefined ? undefined : Math.max(1, Math.ceil(result.total / pageSize)),
    refresh,
    ...mutations,
  }
}

/** The result of `useFileUrl`. */
export interface FileUrlState {
  /** The signed URL, or `undefined` while it loads, if access is denied, or if there is no file. */
  url: string | undefined
  error: Error | undefined
  loading: boolean
}

/** The time before `useFileUrl` retries after an outage, in milliseconds. */
const signRetryDelay = 5000

/** The default lifetime of the URL of audio or video, in seconds. */
const playbackTtl = 86_400

/**
 * Returns a signed URL of an entity's file. It renews the URL before it expires, when the file or
 * the signed-in user changes, and after the client fails over to another node. Components that
 * render together share one request.
 *
 * A new URL restarts audio and video, so their default `ttl` is 24 hours. Prefer `playFile`, which
 * keeps the position.
 */
export function useFileUrl(
  collection: Collection<any>,
  entity: Optional<{ readonly uuid: string; readonly 'file-metadata'?: FileMetadata }>,
  { thumb, download, ttl }: SignOptions = {},
): FileUrlState {
  const source = useSource(collection)
  const { uuid, 'file-metadata': file } = entity || {}
  const version = file?.['last-modified']
  const isPlayable = !download && /^(audio|video)\//.test(file?.['content-type'] ?? '')
  if (isPlayable) ttl ??= playbackTtl
  const request = useMemo(() => ({}), [source, uuid, version, file?.etag, thumb, download, ttl])
  const [state, setState] = useState<{ request?: object; url?: string; error?: Error }>({})
  useEffect(() => {
    if (!source || !uuid || !version) return
    let active = true
    let timer: ReturnType<typeof setTimeout>
    const signAfter = (delay: number) => {
      clearTimeout(timer)
      timer = setTimeout(sign, delay)
    }
    const sign = () =>
      source.query.signFileUrl(uuid, { thumb, download, ttl }).then(
        ({ url, expires }) => {
          if (!active) return
          setState({ request, url })
          signAfter((expires - Date.now()) * 0.75)
        },
        (error) => {
          if (!active) return
          // Keep the URL during an outage, so that a displayed image does not disappear.
          const keep = isOutage(error)
          setState((old) => ({
            request,
            error,
            url: keep && old.request === request ? old.url : undefined,
          }))
          if (keep) signAfter(signRetryDelay)
        },
      )
    sign()
    const { failoverListeners } = source.query.app.session.transport
    failoverListeners.add(sign)
    return () => {
      failoverListeners.delete(sign)
      active = false
      clearTimeout(timer)
    }
  }, [request])
  const { url, error } = state.request === request ? state : ({} as typeof state)
  return { url, error, loading: !!version && !url && !error }
}

/** A logical clock that orders the responses to writes and the requests for pages. */
let clock = 0

/** The time to wait for a live query to deliver a new entity, in milliseconds. */
const deliveryDelay = 1000

/** The last write in progress for each entity, by UUID. */
const queues = new Map<string, Promise<unknown>>()

/** A write that the query's results may not include yet. */
interface PendingWrite extends Effect {
  source: object
  /** Set after the server has applied the write. `modified` is from the entity's last version. */
  saved?: { at: number; modified: number }
}

/** Applies pending writes to the results of a query, and returns functions that start writes. */
function useOptimistic<T extends object>(
  source: { query: Query<T> } | undefined,
  results: Entity<T>[] | undefined,
  paging?: { requestedAt: number; refresh(): void },
): { data: Entity<T>[] | undefined; mutations: Mutations<T> } {
  const [writes, setWrites] = useState<PendingWrite[]>([])
  const { requestedAt, refresh } = paging ?? {}

  const pending = useMemo(() => {
    const unconfirmed = new Set<string>() // entities that the results do not include yet
    return writes.filter(({ source: origin, kind, uuid, saved }) => {
      if (origin !== source) return false
      if (requestedAt !== undefined) return !saved || saved.at > requestedAt
      const entity = results?.find((entity) => entity.uuid === uuid)
      if (kind === 'create' && !entity) unconfirmed.add(uuid)
      if (kind === 'create' && entity) return false
      if (!saved || unconfirmed.has(uuid)) return true
      return !!entity && entity.modified < saved.modified + (kind === 'remove' ? 1 : 0)
    })
  }, [writes, source, results, requestedAt])
  useEffect(() => {
    const finished = writes.filter((write) => !pending.includes(write))
    if (finished.length) setWrites((list) => list.filter((write) => !finished.includes(write)))
  }, [pending])

  // A live query never delivers a new entity that does not match it. The server knows whether that
  // is the reason for a delay.
  const awaited = pending.filter(({ kind, saved }) => kind === 'create' && saved && !refresh)
  useEffect(() => {
    const controller = new AbortController()
    const { signal } = controller
    for (const write of awaited) {
      const check = async () => {
        if (signal.aborted) return
        const matches = await source!.query.includes(write.uuid, signal).catch(isOutage)
        if (matches) setTimeout(check, 5 * deliveryDelay)
        else if (!signal.aborted) setWrites((list) => list.filter((other) => other !== write))
      }
      setTimeout(check, deliveryDelay)
    }
    return () => controller.abort()
  }, [awaited.map(({ uuid }) => uuid).join()])

  // Aggregates and other lists have no projection.
  const project = useMemo(() => source?.query.projection?.(), [source])
  const data = useMemo(() => {
    if (!results || !source || !project) return results
    const { query } = source
    return project(
      pending.length ? query.arrange(query.app.applyWrites(results, pending)) : results,
    )
  }, [results, pending])

  const mutations = useMemo((): Mutations<T> => {
    async function start(
      kind: PendingWrite['kind'],
      target: { uuid: string },
      input: object,
      preview?: object,
    ): Promise<any> {
      const { uuid } = target
      if (!source || source.query.path.lastIndexOf('/') > 0)
        throw new TypeError(`${kind} requires a query of a collection`)
      const { app, path } = source.query
      const collection = app.collection(decodeURIComponent(path.slice(1)))
      // Reject invalid input before showing it. The copy has the form that the server stores.
      const properties = collection.encode(input, target)
      if (app.queue) {
        const query = source.query as Query<any>
        if (kind === 'create') return app.queue.create(query, properties, { preview })
        if (kind === 'remove') return app.queue.delete(query, uuid)
        await app.queue.update(query, target, properties)
        return app.applyWrites([target as Entity], [{ kind, uuid, properties }])[0]
      }
      const write: PendingWrite = { source, kind, uuid, properties, preview }
      const replace = (...next: PendingWrite[]) =>
        setWrites((list) => list.flatMap((old) => (old.properties === properties ? next : old)))
      const send = (): Promise<Entity | undefined> =>
        kind === 'remove'
          ? collection.remove(uuid)
          : collection[kind === 'create' ? 'upsert' : 'update'](uuid, properties)
      const sent = queues.get(uuid)?.then(send, send) ?? send()
      queues.set(uuid, sent)
      setWrites((list) => [...list, write])
      try {
        const entity = await sent
        replace({ ...write, saved: { at: ++clock, modified: entity?.modified ?? 0 } })
        return kind === 'remove' ? undefined : entity
      } catch (error) {
        replace()
        throw error
      } finally {
        if (queues.get(uuid) === sent) queues.delete(uuid)
        refresh?.()
      }
    }
    return {
      create: async (properties, options) =>
        start('create', { uuid: source?.query.app.newUuid() ?? '' }, properties, options?.preview),
      update: async (entity, changes) => start('update', entity, changes),
      remove: async (entity) => start('remove', entity, {}),
    }
  }, [source, refresh])
  return { data, mutations }
}
