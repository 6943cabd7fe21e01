import { encodeSegment } from './collection.js'
import { readRedirect, startRedirect } from './redirect.js'
import { Mfa, Passkeys, type Sessions } from './security.js'
import {
  Session,
  browserStore,
  memoryStore,
  type ClientCredentials,
  type Store,
  type TokenSource,
} from './session.js'
import { Transport, type Message, type RequestOptions } from './transport.js'
import { absoluteUrl, readEmailLink } from './url.js'
import { promptForPasskey, type PasskeyAuthenticator, type PasskeyPrompt } from './webauthn.js'

export interface Options {
  /**
   * The URLs of other nodes in the same cluster, such as `https://n2.example.com`. The client fails
   * over to them when the current node does not respond.
   */
  nodes?: string[]
  /** The session store. Defaults to `localStorage` in browsers and to memory elsewhere. */
  store?: Store
  /** An existing access token, or a function that returns one. Used if no user is signed in. */
  token?: TokenSource
  /**
   * Authenticates as the application or organization, with administrator access. The client obtains
   * tokens as needed and keeps them in memory. Never use this option in a browser or a mobile app.
   */
  clientCredentials?: ClientCredentials
  /**
   * Authenticates with an API key of the application or organization. The client ignores stored
   * sessions and cannot sign in. Never use this option in a browser or a mobile app.
   */
  apiKey?: string
  /** @internal The session of the administrator for whom this client acts. */
  parent?: Session<any>
  /**
   * The time limit for retrying a request, in milliseconds. With a single node, it is also the
   * timeout for each attempt, except for file transfers. Defaults to 20,000.
   */
  retryTimeout?: number
  /** A replacement for the global `fetch`. */
  fetch?: typeof fetch
  /** A replacement for the browser's passkey prompts, for React Native and other native apps. */
  passkeyAuthenticator?: PasskeyAuthenticator
}

/** Options for `signInWithRedirect`. */
export interface Redirect {
  /**
   * The application's `client_id`. Administrators can read it at `GET /{org}/{app}/credentials`.
   */
  client: string
  /** An identity provider of the application, such as `google`, to redirect to directly. */
  provider?: string
  /**
   * The URL to return to after sign-in. It must be listed in the application's `redirect_uris`.
   * Defaults to the current page.
   */
  returnTo?: string
}

/**
 * The base class of `App` and `Management`. It manages the session and authenticates requests.
 *
 * No class of this library has `#private` members, because they are inaccessible through the proxies
 * of reactive frameworks.
 */
export abstract class Client<U extends { uuid: string }> {
  /** @internal */
  readonly session: Session<U>
  /** @internal */
  readonly authenticator?: PasskeyAuthenticator

  /** @internal */
  constructor(server: string, path: string, options: Options) {
    const nodes = [server, ...(options.nodes ?? [])].map((node) => absoluteUrl(node) + path)
    const credentials = options.clientCredentials
    if (credentials && !(credentials.id && credentials.secret))
      throw new TypeError('clientCredentials requires an id and a secret')
    const { apiKey } = options
    // Without this check, an unset environment variable would create an unauthenticated client.
    if ('apiKey' in options && (!apiKey || credentials || options.token))
      throw new TypeError('apiKey must not be empty, or combined with token or clientCredentials')
    this.authenticator = options.passkeyAuthenticator
    this.session = new Session(
      new Transport(nodes, options.retryTimeout ?? 20_000, options.fetch),
      (!credentials && !apiKey && (options.store ?? browserStore())) || memoryStore(),
      'trellis:' + nodes[0],
      apiKey ? () => apiKey : (options.parent ?? options.token),
      credentials && (() => credentials),
      !!apiKey,
    )
  }

  /**
   * Resolves when the session has been loaded from an asynchronous store. Until then, `user` is
   * undefined. Requests wait for it automatically.
   */
  get ready(): Promise<void> {
    return this.session.ready
  }

  /** The signed-in user, or `undefined` if no user is signed in. */
  get user(): U | undefined {
    return this.session.current?.user
  }

  /**
   * Whether the stored session has expired or, with offline support, was revoked. It stays true until
   * a user signs in or `signOut` is called.
   */
  get sessionExpired(): boolean {
    return this.session.hasEnded
  }

  /** The access token sent with requests, or `undefined` if there is none yet. */
  get token(): string | undefined {
    return this.session.token
  }

  /**
   * Calls `callback` as soon as the session is loaded, which is immediately with a synchronous
   * store. Calls it again whenever a user signs in or out, including in other tabs, and when the
   * token is renewed or expires. Returns a function that unsubscribes.
   */
  onAuthChange(callback: (user: U | undefined) => void): () => void {
    return this.session.subscribe(callback)
  }

  /**
   * Signs in with a username or email address and a password. Throws a `NotActivatedError` if the
   * account is not verified yet, an `MfaRequiredError` if it needs a second factor, and a
   * `SignInError` for other rejections.
   */
  signIn(username: string, password: string): Promise<U> {
    return this.session.signIn({ grant_type: 'password', username, password })
  }

  /**
   * Completes a sign-in that threw an `MfaRequiredError`, with a code from the authenticator app or
   * a recovery code. After the error code `mfa_invalid_code`, the user can try another code.
   */
  signInWithMfa(mfaToken: string, code: string): Promise<U> {
    const grant = { grant_type: 'mfa', mfa_token: mfaToken, mfa_code: code }
    return this.session.signIn(grant, { isAttempt: true })
  }

  /**
   * Prompts the user to choose a passkey, and signs in with it. If the user cancels, it throws the
   * browser's `DOMException`.
   */
  async signInWithPasskey(options: PasskeyPrompt = {}): Promise<U> {
    const { signal } = options
    const load = async () =>
      (await this.send('POST', '/_passkeys', { anonymous: true, signal })).data.publicKey
    const credential = await promptForPasskey(load, options, this.authenticator)
    return this.session.signIn({ grant_type: 'passkey', credential }, { signal })
  }

  /**
   * Emails a sign-in code, and returns the token that `signInWithEmailCode` requires. To protect
   * accounts, the server returns a token even if the address is unknown.
   */
  async requestEmailCode(email: string): Promise<string> {
    const message = { body: { email }, anonymous: true }
    return (await this.send('POST', '/_emailcode', message)).data.email_token
  }

  /**
   * Signs in with the result of `requestEmailCode` and the code from the email. Like `signIn`, it
   * throws an `MfaRequiredError` if the account needs a second factor.
   */
  signInWithEmailCode(emailToken: string, code: string): Promise<U> {
    const grant = { grant_type: 'email_code', email_token: emailToken, code }
    return this.session.signIn(grant, { isAttempt: true })
  }

  /** The signed-in user's second factor. */
  get mfa(): Mfa {
    return new Mfa(this)
  }

  /** The signed-in user's passkeys. */
  get passkeys(): Passkeys {
    return new Passkeys(this)
  }

  /** The signed-in user's sessions on all devices. */
  abstract get sessions(): Sessions

  /**
   * Changes the signed-in user's password, and signs out their other sessions. Throws a
   * `SignInError` if `oldPassword` is wrong.
   */
  async changePassword(oldPassword: string, newPassword: string): Promise<void> {
    const body = { oldpassword: oldPassword, newpassword: newPassword }
    await this.send('PUT', '/users/me/password', { body })
  }

  /**
   * Emails a link to a page on which the user chooses a new password. To protect accounts, the
   * server reports success even if the address is unknown or has received too many emails.
   * `captcha` is the reCAPTCHA response, if the server requires one.
   */
  async requestPasswordReset(email: string, captcha?: string): Promise<void> {
    if (!email) throw new TypeError('requestPasswordReset requires an email address')
    const body = { email, recaptcha_response: captcha }
    await this.send('POST', '/users/resetpw', { body, anonymous: true })
  }

  /**
   * Sets a new password with the link from a password reset email, for apps that open such links
   * themselves. It signs out all of the account's sessions. Throws an `InvalidError` if the link has
   * expired or was used.
   *
   * Pass `mfaCode` if the server responds with `mfa_required`. The reset removes passkeys and linked
   * providers, unless the address was already proven and `keepCredentials` is set.
   */
  async resetPassword(
    link: string,
    password: string,
    options: { mfaCode?: string; keepCredentials?: boolean } = {},
  ): Promise<void> {
    const { uuid, page, token } = readEmailLink(link)
    if (page !== 'resetpw' || !token || !password)
      throw new TypeError('resetPassword requires a password and the link from a reset email')
    const body = {
      token,
      password1: password,
      password2: password,
      mfa_code: options.mfaCode,
      keep_credentials: options.keepCredentials,
    }
    await this.send('POST', `/users/${uuid}/resetpw`, { body, anonymous: true })
    await this.ready
    if (this.user?.uuid === uuid) await this.session.save(undefined)
  }

  /**
   * Verifies an address with the link from an email, for apps that open such links themselves. The
   * account's `password` is required for a new address. After a sign-up it is optional, and also
   * proves the address. Throws an `InvalidError` if the link has expired.
   */
  async verifyEmail(
    link: string,
    options: { password?: string; mfaCode?: string } = {},
  ): Promise<void> {
    const { uuid, page, token } = readEmailLink(link)
    if (!page || !token) throw new TypeError('verifyEmail requires the link from an email')
    if (page === 'resetpw' && !options.password)
      throw new TypeError("verifyEmail requires the account's password for this link")
    const body = { token, password: options.password, mfa_code: options.mfaCode }
    await this.send('POST', `/users/${uuid}/${page}`, { body, anonymous: true })
  }

  /**
   * Sends the verification email again, to a username or email address, or to the signed-in user.
   * Like `requestPasswordReset`, it does not reveal whether the account exists.
   */
  async resendVerificationEmail(user?: string): Promise<void> {
    await this.ready
    const name = user ?? this.user?.uuid
    if (!name) throw new TypeError('resendVerificationEmail requires a username or email address')
    await this.send('GET', `/users/${encodeSegment(name)}/reactivate`, { anonymous: true })
  }

  /**
   * Redirects the browser to the server's sign-in page, which also offers the application's
   * identity providers. Uses the OAuth authorization code flow with PKCE. Call `finishSignIn` on
   * the page that the browser returns to.
   */
  signInWithRedirect(redirect: Redirect): Promise<void> {
    return startRedirect(this.url, this.session.key, redirect)
  }

  /**
   * Completes `signInWithRedirect` if the browser has just returned from the sign-in page. Call it
   * on page load. Returns the signed-in user, if any. Throws a `SignInError` if sign-in failed.
   */
  async finishSignIn(): Promise<U | undefined> {
    await this.ready
    const pending = readRedirect(this.session.key, 'code')
    if (!pending) return this.user
    pending.clear()
    return this.session.signIn(
      {
        grant_type: 'authorization_code',
        code: pending.code,
        redirect_uri: pending.returnTo,
        client_id: pending.client,
        code_verifier: pending.verifier,
      },
      { noRetry: true },
    )
  }

  /**
   * Obtains a new access token and reloads the user. The client does this automatically after half
   * of the token's lifetime, if it sends a request or has a live query.
   */
  renew(): Promise<U | undefined> {
    return this.session.renew()
  }

  /**
   * Clears the local session immediately, then revokes the token on the server. If no user is signed
   * in, it revokes the token from the `token` option. It cancels a sign-in that is in progress.
   */
  signOut(): Promise<void> {
    return this.session.signOut()
  }

  /**
   * Sends an arbitrary REST API request with authentication and retries, and returns the parsed
   * response body. `path` starts with a slash and is relative to the application's URL or to
   * `/management`.
   */
  request(
    method: string,
    path: string,
    body?: unknown,
    options: RequestOptions & { query?: Record<string, string | number | undefined> } = {},
  ): Promise<any> {
    return this.send(method, path, { ...options, body })
  }

  /** The URL of the application or of the management API. */
  get url(): string {
    return this.session.transport.nodes[0]!
  }

  /** Returns `url`, so that serializing an application's state does not include the token. */
  toJSON(): string {
    return this.url
  }

  /** @internal */
  send(method: string, path: string, message: Message = {}): Promise<any> {
    return this.session.send(method, path, message)
  }
}
