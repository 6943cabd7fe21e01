// Shares live queries among the tabs of a browser, which opens only six HTTP/1.1 connections per
// host. The tabs of an application and user form a group. The tab that holds the group's Web Lock
// is the owner: it runs the queries of all tabs, including its own, and sends them the results.
//
// A tab talks to the owner over a link. It sends its complete list of queries on every heartbeat,
// and starts a new link when the owner changes, so no state is handed over. The first results on a
// link come from a new request to the server, so they are never older than those of another link.

import { errorClasses, type TrellisError } from './errors.js'
import { randomHex } from './transport.js'

/** Part of a group's name. Increase it when a message changes, to keep releases apart. */
const protocol = 2

/** The interval between a tab's requests to the owner, in milliseconds. */
const heartbeatInterval = 2000

/** The number of heartbeats without a response after which a tab takes the lock from the owner. */
const maxMissedHeartbeats = 3

/** How long the owner keeps an idle link, in milliseconds. Hidden tabs run a timer once a minute. */
const linkTimeout = 150_000

/**
 * A query, and the functions that receive its results and errors.
 * @internal
 */
export interface SharedQuery {
  on: string // the encoded query and its expansions
  isList: boolean // whether the query is a window, an aggregate or a function
  onResults(results: object[]): void
  /** `isRejected` is true if the server has rejected the query, which ends the subscription. */
  onError(error: Error, isRejected: boolean): void
}

/**
 * Runs queries for the owner.
 * @internal
 */
export interface QuerySource {
  /** Starts a query, whose first results must include all completed writes. Returns a cancel function. */
  serve(query: SharedQuery): () => void
}

/** A tab's heartbeat. An empty list of queries closes the link. */
interface LinkRequest {
  link: string
  queries: [id: number, on: string, isList: boolean][]
}

/** A message from an owner. Without an `id`, it only acknowledges a request. */
interface LinkResponse {
  owner: string
  id?: number
  /**
   * A number is the index of an unchanged item in the query's previous results on this link. Other
   * items are wrapped, because the result of a function can also be a number.
   */
  results?: ([object] | number)[]
  error?: Partial<TrellisError>
  isRejected?: boolean
}

/**
 * Reports whether this is a browser tab with the required APIs. Recent versions of Node.js also
 * have these APIs, but a server renders pages for many users.
 * @internal
 */
export function canShare(): boolean {
  return !!(
    globalThis.document &&
    globalThis.isSecureContext &&
    globalThis.navigator?.locks &&
    globalThis.BroadcastChannel &&
    !(globalThis as any).process?.versions?.node
  )
}

/**
 * Returns the name of a group. It is a hash, because `identity` can be a token and every script of
 * the origin can list the names of locks.
 * @internal
 */
export async function groupName(application: string, identity: string): Promise<string> {
  const text = new TextEncoder().encode(JSON.stringify([application, identity]))
  return `trellis:${protocol}:${new Uint32Array(await crypto.subtle.digest('SHA-256', text))}`
}

/**
 * A tab's membership in a group.
 * @internal
 */
export class Member {
  private readonly announcements: BroadcastChannel // receives a message when the owner changes
  private readonly requests: BroadcastChannel
  private readonly timer: ReturnType<typeof setInterval>
  private inbox: BroadcastChannel | undefined // its name identifies the link
  private owner: string | undefined // the first owner that responded on the link
  private queries = new Map<SharedQuery, { id: number; results: object[] }>()
  private lastId = 0
  private missedHeartbeats = 0
  private claim: AbortController | undefined // releases the lock, or cancels the request for it

  /** `onDenied` is called if the browser does not allow the page to use locks. */
  constructor(
    readonly name: string,
    private readonly newSource: () => QuerySource,
    private readonly onDenied: () => void,
  ) {
    this.announcements = new BroadcastChannel(name)
    this.announcements.onmessage = () => this.openLink()
    this.requests = new BroadcastChannel(name + ':requests')
    // Count heartbeats instead of time, so that a tab that was suspended does not blame the owner.
    this.timer = setInterval(() => {
      if (this.missedHeartbeats++ < maxMissedHeartbeats) return this.sendRequest()
      this.missedHeartbeats = 0
      this.requestLock(true)
    }, heartbeatInterval)
    this.openLink()
    this.requestLock(false)
  }

  /** Replaces the tab's queries. */
  setQueries(queries: SharedQuery[]): void {
    this.queries = new Map(
      queries.map((query) => [
        query,
        this.queries.get(query) ?? { id: ++this.lastId, results: [] },
      ]),
    )
    this.sendRequest()
  }

  /** Leaves the group. No function of a query is called afterward. */
  close(): void {
    clearInterval(this.timer)
    this.claim!.abort()
    this.closeLink()
    this.announcements.close()
    this.requests.close()
  }

  private sendRequest(queries = [...this.queries]): void {
    this.requests.postMessage({
      link: this.inbox!.name,
      queries: queries.map(([{ on, isList }, { id }]) => [id, on, isList]),
    } satisfies LinkRequest)
  }

  private closeLink(): void {
    if (this.inbox) this.sendRequest([])
    this.inbox?.close()
  }

  private openLink(): void {
    this.closeLink()
    this.owner = undefined
    this.missedHeartbeats = 0
    this.inbox = new BroadcastChannel(`${this.name}:${randomHex()}`)
    this.inbox.onmessage = ({ data }) => this.receive(data)
    this.sendRequest()
  }

  private receive({ owner, id, results, error, isRejected }: LinkResponse): void {
    // An owner that has lost the lock keeps responding until the browser notifies it.
    if (owner !== (this.owner ??= owner)) return
    this.missedHeartbeats = 0
    const [query, state] = [...this.queries].find(([, state]) => state.id === id) ?? []
    if (!query || !state) return
    if (error) return query.onError(decodeError(error), !!isRejected)
    state.results = results!.map((item) =>
      typeof item === 'number' ? state.results[item]! : item[0],
    )
    query.onResults(state.results)
  }

  /** Waits for the lock, or takes it if `steal` is true, and acts as the owner while holding it. */
  private requestLock(steal: boolean): void {
    this.claim?.abort()
    const { signal } = (this.claim = new AbortController())
    navigator.locks
      .request(this.name, steal ? { steal } : { signal }, () => {
        if (signal.aborted) return
        const stop = serveGroup(this.name, this.newSource())
        return new Promise((release) => (signal.onabort = () => release(stop())))
      })
      .catch((error) => {
        if (signal.aborted) return
        if (error.name === 'AbortError')
          this.requestLock(false) // Another tab took the lock.
        else this.onDenied()
      })
  }
}

/** The owner's side of a link. */
interface Link {
  channel: BroadcastChannel
  cancels: Map<number, () => void> // by query ID
  timer?: ReturnType<typeof setTimeout>
}

/** Runs the queries of a group's tabs, until the returned function is called. */
function serveGroup(name: string, source: QuerySource): () => void {
  const owner = randomHex()
  const links = new Map<string, Link>()
  const requests = new BroadcastChannel(name + ':requests')
  let isStopped = false
  const announce = () => {
    const channel = new BroadcastChannel(name)
    channel.postMessage(0)
    channel.close()
  }

  const update = ({ link: address, queries }: LinkRequest) => {
    const link: Link = links.get(address) ?? {
      channel: new BroadcastChannel(address),
      cancels: new Map(),
    }
    const send = (response?: Omit<LinkResponse, 'owner'>) =>
      link.channel.postMessage({ owner, ...response })
    const previous = link.cancels
    link.cancels = new Map()
    for (const [id, on, isList] of queries) {
      let sent = new Map<object, number>()
      link.cancels.set(
        id,
        previous.get(id) ??
          source.serve({
            on,
            isList,
            onResults(results) {
              send({ id, results: results.map((item) => sent.get(item) ?? [item]) })
              sent = new Map(results.map((item, index) => [item, index]))
            },
            onError: (error, isRejected) => send({ id, error: encodeError(error), isRejected }),
          }),
      )
    }
    for (const [id, cancel] of previous) if (!link.cancels.has(id)) cancel()
    clearTimeout(link.timer)
    // Starting a query reads the session, which stops this owner if the user has changed.
    if (isStopped) for (const cancel of link.cancels.values()) cancel()
    if (queries.length && !isStopped) {
      links.set(address, link)
      link.timer = setTimeout(update, linkTimeout, { link: address, queries: [] })
      send()
    } else {
      links.delete(address)
      link.channel.close()
    }
  }

  requests.onmessage = ({ data }) => update(data)
  announce()
  return () => {
    isStopped = true
    requests.close()
    for (const link of links.keys()) update({ link, queries: [] })
    announce() // Tabs may have linked to this owner after it lost the lock.
  }
}

/** Returns the fields of an error, because a message does not preserve its class. */
function encodeError(error: Error): Partial<TrellisError> {
  const { name, message, code, status, operation, retryAfter, reason, run, property } = error as any
  return {
    name,
    message,
    code,
    status,
    operation,
    retryAfter,
    ...(reason && { reason }),
    ...(property && { property }),
    ...(run && { run }),
  }
}

function decodeError({ name, message, ...fields }: Partial<TrellisError>): Error {
  const errorClass = errorClasses[name as 'TrellisError']
  return errorClass
    ? Object.assign(new errorClass(fields.code!, message!), fields)
    : Object.assign(new Error(message), { name })
}
