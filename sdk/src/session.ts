import { SignInError, SignedOutError, TrellisError } from './errors.js'
import { randomHex, reportCallbackError, type Message, type Transport } from './transport.js'

/**
 * Storage for the session. Its methods can be synchronous, like those of `localStorage`, or return
 * promises, like those of React Native's `AsyncStorage`.
 */
export interface Store {
  getItem(key: string): string | null | undefined | PromiseLike<string | null | undefined>
  setItem(key: string, value: string): unknown
  removeItem(key: string): unknown
}

/** An access token, or a function that returns one. */
export type TokenSource = string | (() => string | undefined | PromiseLike<string | undefined>)

/** The OAuth client ID and secret of an application or an organization. */
export interface ClientCredentials {
  id: string
  secret: string
}

interface State<U> {
  token: string
  user: U
  anonymous?: boolean
  revoked?: boolean // if true, the state has no other fields
  expires: number // expiration time, in milliseconds since the Unix epoch
  renew: number // time after which the token is renewed
}

/** The longest delay that `setTimeout` supports, in milliseconds. */
const maxDelay = 2 ** 31 - 1

/** The sessions that have listeners. A page receives no `storage` event for its own writes. */
const watched = new Set<Session<any>>()

/**
 * Stores and renews an access token, and authenticates requests with it.
 * @internal
 */
export class Session<U> {
  /** Resolves when the stored session has been loaded. */
  readonly ready: Promise<void>
  loaded = true
  hasQueue = false // whether offline support is enabled
  private wasActive = false // whether this client has had an unexpired session
  private state: State<U> | undefined
  private stored: string | null | undefined // the text that `state` was parsed from
  private isAsync = false // whether the store returns promises
  private saving: Promise<unknown> = Promise.resolve()
  private renewing: Promise<U> | undefined
  /** The last request that replaces the token, which the server revokes before it responds. */
  private replacing: Promise<unknown> | undefined
  private reported: string | undefined // the token at the time of the last notification
  private holds = 0
  private signOuts = 0
  private timer: ReturnType<typeof setTimeout> | undefined
  private readonly listeners = new Set<(user: U | undefined) => void>()

  /**
   * `source` supplies a token while there is no session; it is another session if this client acts
   * for an administrator. `credentials` is a function, so that logging a client omits the secret.
   */
  constructor(
    readonly transport: Transport,
    private readonly store: Store,
    readonly key: string,
    readonly source: TokenSource | Session<any> | undefined,
    readonly credentials: (() => ClientCredentials) | undefined,
    private readonly hasApiKey: boolean,
  ) {
    const stored = store.getItem(key)
    if (typeof stored === 'object' && stored) {
      this.isAsync = true
      this.loaded = false
      this.ready = Promise.resolve(stored)
        .then((text) => this.parse(text), reportCallbackError)
        .then(() => {
          this.loaded = true
          this.notify()
        })
    } else {
      this.parse(stored)
      this.ready = Promise.resolve()
    }
    Object.seal(this) // Reactive frameworks do not wrap sealed objects in proxies.
  }

  /** The current session. A synchronous store is read each time, because it may be shared. */
  get current(): State<U> | undefined {
    if (!this.isAsync) this.parse(this.store.getItem(this.key) as string | null)
    return this.state && this.state.expires > Date.now() ? this.state : undefined
  }

  /** The session, if it has expired. It remains stored until the user signs in or out. */
  get expired(): State<U> | undefined {
    return this.current || this.credentials || !this.state?.token ? undefined : this.state
  }

  /** Whether the session has expired, or was revoked while offline support was enabled. */
  get hasEnded(): boolean {
    return !!(this.expired || this.state?.revoked)
  }

  /** The token that is available without waiting. */
  get token(): string | undefined {
    const { source } = this
    const token =
      this.current?.token ??
      (source instanceof Session ? source.token : typeof source === 'function' ? source() : source)
    if (typeof token === 'string') return token
    Promise.resolve(token).catch(() => {}) // The next request reports an error of the function.
    return undefined
  }

  /**
   * Returns the token for a request, and obtains or renews it if necessary. Throws a
   * `SignedOutError` if the request must not run as a guest because the session has ended.
   */
  async accessToken(isRead = false): Promise<string | undefined> {
    if (!this.loaded) await this.ready
    if (this.credentials && !this.current) await this.renew()
    const { current, source } = this
    if (current?.token !== this.reported) this.notify()
    if (current) {
      // The token is still valid, and the next request retries a failed renewal.
      if (current.renew < Date.now()) this.renew().catch(() => {})
      return current.token
    }
    const expired = isRead ? this.expired : this.hasEnded
    if (source instanceof Session) {
      if (!expired) return source.accessToken()
    } else {
      const token = typeof source === 'function' ? await source() : source
      if (token || !expired || (isRead && !this.wasActive && !this.hasQueue)) return token
    }
    throw new SignedOutError('expired_token', 'The session has expired; sign in or sign out')
  }

  /** The UUID of the user for whom requests are sent, if it is known. */
  private get uuid(): string | undefined {
    const { current, source } = this
    if (current) return (current.user as { uuid?: string } | undefined)?.uuid
    return source instanceof Session ? source.uuid : undefined
  }

  /** Sends an authenticated request. */
  async send(method: string, path: string, message: Message, isRetry = false): Promise<any> {
    // An attempt may have taken effect before the token was rejected, so all attempts share a key.
    message = { ...message, idempotencyKey: message.idempotencyKey ?? randomHex() }
    const token = message.anonymous ? undefined : await this.accessToken(method === 'GET')
    const { uuid } = this
    message.onToken?.(token)
    try {
      return await this.transport.send(method, path, message, token)
    } catch (error) {
      // An application user must sign in again to set up a required second factor. An administrator
      // loses access only to the organization that requires it, and an anonymous user could not
      // sign in again.
      const mustEnroll =
        (error as TrellisError)?.code === 'mfa_enrollment_required' &&
        !this.current?.anonymous &&
        (this.current?.user as { type?: string } | undefined)?.type === 'user'
      if (!(error instanceof SignedOutError || mustEnroll)) throw error
      await this.discard(token, error)
      // If the same user is still signed in, the token was replaced during the request.
      if (isRetry || !(this.credentials || (token && uuid && uuid === this.uuid))) throw error
      return this.send(method, path, message, true)
    }
  }

  /** Exchanges a grant for a token, and starts a session. */
  async signIn(grant: object, message?: Message, path = '/token'): Promise<U> {
    return (await this.start('POST', path, { body: grant, anonymous: true, ...message })).user
  }

  /** Sends a request that returns a token, starts a session with it, and returns the response. */
  async start(method: string, path: string, message: Message): Promise<any> {
    this.requireUserClient('sign in')
    const { signOuts } = this
    await this.ready
    const token = message.anonymous ? undefined : await this.accessToken()
    let issued: string | undefined
    const started = this.transport.send(method, path, message, token).then(async (grant) => {
      if (signOuts !== this.signOuts)
        throw new SignInError('access_denied', 'Sign-in was canceled by signOut')
      issued = grant.access_token
      await this.save(stateOf<U>(grant))
      return grant
    })
    if (token) this.replacing = started.catch(() => {})
    try {
      return await started
    } catch (error) {
      // Report the first error if the store fails again.
      await this.discard(error instanceof SignedOutError ? token : issued, error).catch(() => {})
      throw error
    }
  }

  /** Records that an anonymous user has become a full account. The next request reloads the user. */
  async upgrade(properties: { uuid: string | undefined }): Promise<void> {
    const { current } = this
    if (!current?.anonymous || this.uuid !== properties.uuid) return
    const user = { ...current.user, ...properties }
    await this.save({ ...current, user, anonymous: false, renew: 0 })
  }

  /** Throws a `TypeError` if the client has client credentials or an API key. */
  requireUserClient(action: string): void {
    if (this.credentials || this.hasApiKey)
      throw new TypeError(
        `A client with ${this.hasApiKey ? 'apiKey' : 'clientCredentials'} cannot ${action}; create another client`,
      )
  }

  /** Ends the session, and revokes its token or else the one from the `token` option. */
  async signOut(): Promise<void> {
    this.requireUserClient('sign out')
    this.signOuts++
    if (!this.loaded) await this.ready
    const { current } = this
    await Promise.all([this.state && this.save(undefined), this.revoke(current)])
  }

  private async revoke(current: State<U> | undefined): Promise<void> {
    const { source } = this
    const token =
      current?.token ?? (source instanceof Session ? undefined : await this.accessToken())
    if (!token) return
    const path = `/users/${(current?.user as { uuid?: string })?.uuid ?? 'me'}/revoketoken`
    await this.transport.send('PUT', path, { body: { token } }, token).catch((error) => {
      if (!(error instanceof SignedOutError)) throw error
    })
  }

  /** Obtains a new token. Concurrent calls share one request. */
  renew(): Promise<U> {
    return (this.renewing ??= this.replaceToken().finally(() => (this.renewing = undefined)))
  }

  private async replaceToken(): Promise<U> {
    await this.ready
    const previous = this.current?.token
    const client = this.credentials?.()
    const body = client
      ? { grant_type: 'client_credentials', client_id: client.id, client_secret: client.secret }
      : {}
    try {
      const token = client ? undefined : (previous ?? (await this.accessToken()))
      const state = stateOf<U>(await this.transport.send('POST', '/token', { body }, token))
      // The user may have signed out, or another user may have signed in.
      const latest = this.current ?? (previous ? this.state : undefined)
      if (latest?.token === previous) await this.save(state)
      return state.user
    } catch (error) {
      if (error instanceof SignedOutError) await this.discard(previous, error)
      throw error
    }
  }

  /** Ends the session, unless its token has changed, for example in another tab. */
  async discard(token: string | undefined, cause?: unknown): Promise<void> {
    if (token && this.replacing) await this.replacing
    // The server's clock can be ahead of the device's.
    const hasExpired = (cause as TrellisError)?.code === 'expired_token'
    // A queue sends in the background, so the application may not have received the error.
    const marker =
      this.hasQueue && cause instanceof TrellisError ? ({ revoked: true } as State<U>) : undefined
    if (token && this.current?.token === token)
      await this.save(hasExpired ? { ...this.state!, expires: 0 } : marker)
    else if (this.source instanceof Session) await this.source.discard(token, cause)
  }

  /** Replaces the session immediately, and resolves when the store has saved it. */
  async save(state: State<U> | undefined): Promise<void> {
    const text = state && JSON.stringify(state)
    const write = () =>
      text ? this.store.setItem(this.key, text) : this.store.removeItem(this.key)
    // Asynchronous writes could otherwise finish in any order.
    const written = this.isAsync ? this.saving.then(write, write) : write()
    // A store that reads synchronously but writes asynchronously would return an outdated session.
    this.isAsync ||= typeof (written as PromiseLike<void>)?.then === 'function'
    this.saving = Promise.resolve(written)
    this.parse(text)
    this.notify()
    for (const other of watched)
      if (other.store === this.store && other.current?.token !== other.reported) other.notify()
    await written
  }

  private parse(text: string | null | undefined): void {
    if ((text ?? null) === (this.stored ?? null)) return // Keep the identity of the user object.
    this.stored = text
    try {
      this.state = JSON.parse(text ?? 'null') ?? undefined
      this.wasActive ||= !!this.state && this.state.expires > Date.now()
    } catch {
      this.state = undefined // Treat a corrupt session as signed out.
    }
  }

  subscribe(callback: (user: U | undefined) => void): () => void {
    const listener: typeof callback = (user) => callback(user)
    if (this.loaded) {
      if (this.current?.token !== this.reported) this.notify()
      listener(this.current?.user)
    }
    this.listeners.add(listener)
    watched.add(this)
    if (globalThis.document) globalThis.addEventListener?.('storage', this.onStorage)
    this.schedule()
    return () => {
      this.listeners.delete(listener)
      if (!this.listeners.size) {
        watched.delete(this)
        if (globalThis.document) globalThis.removeEventListener?.('storage', this.onStorage)
      }
      this.schedule()
    }
  }

  /** Handles a change of the session in another tab. The key is null after `clear`. */
  private readonly onStorage = ({ key }: StorageEvent): void => {
    if (key === this.key || key === null) this.notify()
  }

  private notify(): void {
    this.reported = this.current?.token
    this.schedule()
    for (const listener of [...this.listeners]) {
      try {
        if (this.listeners.has(listener)) listener(this.current?.user)
      } catch (error) {
        reportCallbackError(error)
      }
    }
  }

  /** Keeps renewing the token, even without requests, until the returned function is called. */
  hold(): () => void {
    const releaseSource = this.source instanceof Session ? this.source.hold() : undefined
    this.holds++
    this.schedule()
    return () => {
      releaseSource?.()
      this.holds--
      this.schedule()
    }
  }

  /** Starts the timer that renews a held session and reports its expiration. */
  private schedule(): void {
    clearTimeout(this.timer)
    const { current } = this
    if (!current || !(this.holds || this.listeners.size)) return
    const now = Date.now()
    let delay = current.expires - now
    if (this.holds)
      delay = current.renew > now ? current.renew - now : Math.min(delay / 2 + 250, 30_000)
    const onTimer = () => {
      const { current } = this
      if (current?.token !== this.reported) this.notify()
      // If the renewal fails, the timer retries it until the token expires.
      if (this.holds && current && current.renew <= Date.now()) this.renew().catch(() => {})
      this.schedule()
    }
    this.timer = setTimeout(onTimer, Math.min(delay, maxDelay))
    ;(this.timer as { unref?(): void }).unref?.() // Let a Node.js process exit.
  }
}

/** Returns the session that a token response starts. */
function stateOf<U>(grant: {
  access_token: string
  expires_in: number
  user: U
  anonymous?: boolean
}): State<U> {
  const now = Date.now()
  const lifetime = grant.expires_in * 1000
  return {
    token: grant.access_token,
    user: grant.user,
    anonymous: grant.anonymous,
    expires: now + lifetime,
    renew: now + lifetime / 2,
  }
}

/** @internal */
export function browserStore(): Store | undefined {
  try {
    return globalThis.document && globalThis.localStorage
  } catch {
    return undefined // The browser denies access to storage.
  }
}

/** @internal */
export function memoryStore(): Store {
  const items = new Map<string, string>()
  return {
    getItem: (key) => items.get(key),
    setItem: (key, value) => items.set(key, value),
    removeItem: (key) => items.delete(key),
  }
}
