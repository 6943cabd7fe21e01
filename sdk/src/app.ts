import { Batch } from './batch.js'
import { Client, type Options } from './client.js'
import {
  Collection,
  encodeSegment,
  type Entity,
  type LiveStatus,
  type Properties,
} from './collection.js'
import type { CallParameters, FunctionArgs, FunctionName, FunctionResult } from './functions.js'
import { encodeJson, entityBody, strict } from './json.js'
import { Feed, type LiveSource } from './live.js'
import type { OfflineQueue } from './offline.js'
import { applyWrites } from './overlay.js'
import { Providers, type ProviderToken } from './providers.js'
import { recipientPath, type PushMessage, type PushNotification, type Recipients } from './push.js'
import { Sessions, sendToAccount } from './security.js'
import { Invitations, Teams } from './teams.js'
import { randomHex, type RequestOptions } from './transport.js'
import { absoluteUrl } from './url.js'

/** The properties of an application user. */
export interface UserProperties {
  username: string
  email?: string
  /**
   * Whether a confirmation link for `email` was opened. Changing the address resets this flag. To
   * trust the address, use `App.isEmailVerified`.
   */
  confirmed?: boolean
  name?: string
  picture?: string
  [property: string]: any
}
export type User = Entity<UserProperties>

/**
 * The names that `collection` accepts: any string, or only the keys of `C` if it has a symbol index
 * signature. The generated `Collections` has one if `autoCreateCollections` is false.
 */
export type CollectionName<C> = symbol extends keyof C ? keyof C & string : string

/**
 * A client for one application, with access to its users and collections.
 *
 * To type each collection, generate a `Collections` interface with `trellis types` and call
 * `new App<Collections>(url)`. To also type `call`, add the module of your functions:
 * `new App<Collections, typeof import('./functions')>(url)`.
 *
 *     const app = new App('https://api.example.com/acme/todo')
 *     const todos = app.collection('todos')
 */
export class App<C extends { [N in keyof C]: object } = {}, F = any> extends Client<User> {
  /** @internal */
  feed: LiveSource
  /**
   * The write queue, if offline support is enabled.
   * @internal
   */
  declare queue: OfflineQueue | undefined
  /**
   * The optimistic overlay, for the other entry points.
   * @internal
   */
  readonly applyWrites = applyWrites
  /**
   * The requests for signed URLs that have not been sent yet, by path.
   * @internal
   */
  readonly signing = new Map<string, { entities: string[]; response: Promise<any> }>()
  private anonymousSignIn: Promise<User> | undefined

  /**
   * Creates a client. `url` has the form `https://SERVER/ORGANIZATION/APPLICATION`. In a browser it
   * can also be a path, such as `/acme/todo`. Throws a `TypeError` if the URL is invalid.
   */
  constructor(url: string | URL, options: Options = {}) {
    const [, server, path] = /^(.+\/\/.+?)(\/[^/]+\/[^/]+)$/.exec(absoluteUrl(url)) ?? []
    if (!path)
      throw new TypeError(
        `Invalid application URL "${url}": expected https://SERVER/ORGANIZATION/APPLICATION`,
      )
    super(server!, path, options)
    this.feed = new Feed(this.session)
  }

  /**
   * Returns the collection with the given name, without sending a request. The server creates a
   * collection when its first entity is written.
   */
  collection<N extends keyof C & string>(name: N): Collection<C[N]>
  collection<T extends object = Properties>(name: CollectionName<C>): Collection<T>
  collection<T extends object>(name: string): Collection<T> {
    return new Collection<T>(this, name)
  }

  /** The `users` collection. `users.get('me')` returns the signed-in user. */
  get users(): Collection<UserProperties> {
    return new Collection<UserProperties>(this, 'users')
  }

  /** The signed-in user's teams. Requires the application setting `teams`. */
  get teams(): Teams {
    return new Teams(this)
  }

  /** The team invitations that were sent to the signed-in user. */
  get invitations(): Invitations {
    return new Invitations(this)
  }

  override get sessions(): Sessions {
    return new Sessions(this, '/users/me/_sessions')
  }

  /** The identity providers with which the signed-in user can sign in. */
  get providers(): Providers {
    return new Providers(this)
  }

  /** Whether the signed-in user was created by `signInAnonymously` and has not been upgraded. */
  get isAnonymous(): boolean {
    return !!this.session.current?.anonymous
  }

  /**
   * Whether a user's `email` is proven to belong to the holder of the account. `user` is a UUID or
   * a username, and defaults to the signed-in user. Only administrators can check other users.
   */
  async isEmailVerified(user = 'me'): Promise<boolean> {
    return (await this.send('GET', `/users/${encodeSegment(user)}/_email`)).data.proven
  }

  /**
   * Signs in with a token that the app has obtained from an identity provider, for example with a
   * native SDK. Like `signIn`, it throws an `MfaRequiredError` if the account needs a second factor.
   */
  async signInWithProvider(provider: string, token: ProviderToken): Promise<User> {
    return this.session.signIn(token, {}, '/auth/' + encodeSegment(provider))
  }

  /**
   * Creates an anonymous user and signs them in. If a user is already signed in, it returns that
   * user instead, because an anonymous user cannot return to a session that was replaced.
   */
  async signInAnonymously(): Promise<User> {
    await this.ready
    return (
      this.user ??
      (this.anonymousSignIn ??= this.session
        .signIn({ grant_type: 'anonymous' })
        .finally(() => (this.anonymousSignIn = undefined)))
    )
  }

  /**
   * Turns the anonymous user into a full account with the same UUID and data. If the account
   * requires activation, such as email verification, `activated` is false and the user is signed out.
   */
  async upgrade(account: {
    email: string
    password: string
    username?: string
    /** Properties to add to the user, such as those that the schema of `users` requires. */
    profile?: Record<string, unknown>
  }): Promise<{ activated: boolean }> {
    const token = await this.session.accessToken()
    const { data } = await sendToAccount(this, 'POST', '_upgrade', account)
    await (data.activated ? this.session.upgrade(data) : this.session.discard(token))
    return { activated: data.activated }
  }

  /**
   * Creates a user and signs them in. `username` defaults to `email`.
   *
   * If the account requires activation, such as email verification, the user is returned with
   * `activated: false` and is not signed in.
   */
  async signUp(
    user: Partial<UserProperties> & { password: string },
    options?: RequestOptions,
  ): Promise<User> {
    const { username = user.email, password } = user
    // The server would accept a user without a password.
    if (!username || !password)
      throw new TypeError('signUp requires a password and either a username or an email')
    this.session.requireUserClient('sign up')
    // Signed-in users may not create other users.
    const message = {
      ...options,
      body: entityBody({ ...user, username }),
      query: strict,
      anonymous: true,
    }
    const { entities, activationRequired } = await this.send('POST', '/users', message)
    // With public profiles, the entity omits `activated`.
    if (activationRequired || entities[0].activated === false)
      return { username, ...entities[0], activated: false }
    return this.signIn(username, password)
  }

  /**
   * Calls a query, a mutation or an action, and returns its result. `args` defaults to `{}`. Throws
   * a `RejectedError` if the function throws a `Rejection`, and a `FunctionFailedError` if it fails.
   *
   * Retries use the same idempotency key, so a mutation takes effect at most once. Because an action
   * can run for 5 minutes, the client waits that long for a response; pass a `signal` to wait less.
   */
  call(
    name: 0 extends 1 & F ? string : never,
    args?: unknown,
    options?: RequestOptions,
  ): Promise<any>
  /** Calls a function, with the argument and result types from the module `F`. */
  call<N extends FunctionName<F>>(
    name: N,
    ...rest: CallParameters<F, N>
  ): Promise<FunctionResult<F, N>>
  async call(name: string, args: unknown = {}, options?: RequestOptions): Promise<unknown> {
    checkFunctionName(name)
    if (args instanceof Blob) throw new TypeError('Invalid arguments: JSON cannot hold Blob')
    const headers = { Accept: 'application/json; trellis=call' } // An endpoint rejects this type.
    const message = { ...options, headers, body: args, timeout: 330_000 }
    return (await this.send('POST', '/_functions/' + encodeURIComponent(name), message)).data
  }

  /**
   * Subscribes to a query function. Calls `callback` with its result initially and whenever the
   * result changes. A `Rejection` or a failure of the function ends the subscription. See
   * `Query.live` for `onError` and the returned function.
   */
  live(
    name: 0 extends 1 & F ? string : never,
    args: unknown,
    callback: (result: any, status: LiveStatus) => void,
    onError?: (error: Error) => void,
  ): () => void
  /** Subscribes to a query function, with the argument and result types from the module `F`. */
  live<N extends FunctionName<F, 'query'>>(
    name: N,
    args: FunctionArgs<F, N>,
    callback: (result: FunctionResult<F, N>, status: LiveStatus) => void,
    onError?: (error: Error) => void,
  ): () => void
  live(
    name: string,
    args: unknown = {},
    callback: (result: any, status: LiveStatus) => void,
    onError?: (error: Error) => void,
  ): () => void {
    checkFunctionName(name)
    const path = `/_functions/${name}:${encodeJson(args)}`
    return this.feed.addList(path, ([result], status) => callback(result, status), onError)
  }

  /**
   * Stores a device's push token for a notifier, and links the device to the signed-in user until
   * their session is revoked. Call it after each sign-in. `device` is a random UUID that the app
   * stores and keeps secret. For Web Push, `token` is the browser's subscription.
   */
  async registerDevice(device: string, notifier: string, token: string | object): Promise<void> {
    if (token === undefined) throw new TypeError('Missing token')
    const path = '/devices/' + encodeSegment(device)
    await this.request('PUT', path, { [notifier + '.notifier.id']: token })
    if (this.user) await this.request('POST', '/users/me' + path)
  }

  /** Sends a push notification. It returns once the notification is stored, before its delivery. */
  async notify(
    to: Recipients,
    message: PushMessage,
    options?: RequestOptions,
  ): Promise<PushNotification> {
    if (message?.payloads && (message.title ?? message.body ?? message.url ?? message.data))
      throw new TypeError('Invalid message: must have payloads or a title and body, not both')
    const path = recipientPath(to) + '/notifications'
    return (await this.request('POST', path, message, options)).entities[0]
  }

  /** Starts a batch: a set of operations that are applied atomically. */
  batch(): Batch {
    return new Batch(this)
  }

  /** Returns a new time-ordered UUID (version 7). Pass it to `upsert` to create an entity. */
  newUuid(): string {
    const hex = Date.now().toString(16).padStart(12, '0') + randomHex()
    return hex.replace(/^(.{8})(.{4})(.{3})(.{3})(.{12}).*/, '$1-$2-7$3-8$4-$5')
  }
}

function checkFunctionName(name: string): void {
  if (typeof name !== 'string' || /^\.{0,2}$|:/.test(name))
    throw new TypeError(`Invalid function name "${name}": must be the name of an export`)
}
