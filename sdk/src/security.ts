import type { Client } from './client.js'
import { encodeSegment } from './collection.js'
import { promptForPasskey, supportsPasskeys } from './webauthn.js'

/**
 * Confirms a sensitive change. Pass `mfaCode` if the account has a second factor, and otherwise
 * `password`. An account that has neither must have signed in within the last 10 minutes.
 */
export interface Reauthentication {
  password?: string
  /** A code from the authenticator app, or a recovery code. */
  mfaCode?: string
}

/** The state of an account's second factor. */
export interface MfaStatus {
  enabled: boolean
  /** Whether the application, or an organization of the administrator, requires a second factor. */
  required: boolean
  recoveryCodesLeft: number
}

/** The key for an authenticator app, in three forms. */
export interface MfaSetup {
  /** The key as text, for manual entry. */
  secret: string
  /** An `otpauth:` link that opens the authenticator app. */
  uri: string
  /** The `data:` URL of a QR code, for use as the `src` of an image. */
  qrCode: string
}

/** A registered passkey. Times are in milliseconds since the Unix epoch. */
export interface Passkey {
  readonly id: string
  readonly name: string
  readonly created: number
  readonly lastUsed?: number
  /** Whether the passkey is synchronized to other devices. */
  readonly backedUp: boolean
}

/** A session of the signed-in user. Times are in milliseconds since the Unix epoch. */
export interface SessionInfo {
  readonly id: string
  readonly created: number
  /** The server updates this time at most every five minutes. */
  readonly lastUsed: number
  readonly expires?: number
  /** The `User-Agent` header of the sign-in request. Escape it before you display it. */
  readonly userAgent: string
  /** Whether this is the client's own session. */
  readonly current: boolean
}

/** @internal */
export function encodeProof({ password, mfaCode }: Reauthentication): object {
  return { password, mfa_code: mfaCode }
}

/** @internal */
export function encodeId(item: string | { readonly id: string }): string {
  if (!item) throw new TypeError(`Expected an ID or an object with an id, but got ${item}`)
  return encodeSegment(typeof item === 'string' ? item : item.id)
}

/**
 * Sends a request for the signed-in user's account. `path` is relative to the account.
 * @internal
 */
export function sendToAccount(
  client: Client<any>,
  method: string,
  path: string,
  body?: object,
  anonymous?: boolean,
): Promise<any> {
  return client.send(method, '/users/me/' + path, { body, anonymous, isAttempt: true })
}

/** Manages the signed-in user's second factor, which is an authenticator app (TOTP). */
export class Mfa {
  /** @internal */
  constructor(private readonly client: Client<any>) {}

  async status(): Promise<MfaStatus> {
    const { data } = await sendToAccount(this.client, 'GET', '_mfa')
    const { enabled, required } = data
    return { enabled, required, recoveryCodesLeft: data.recovery_codes_left }
  }

  /**
   * Starts to set up an authenticator app, which takes effect after `confirm`. If a sign-in failed
   * with the code `mfa_enrollment_required`, pass the error's `mfaToken` to both methods.
   */
  async enroll(proof: Reauthentication & { mfaToken?: string } = {}): Promise<MfaSetup> {
    const body = { ...encodeProof(proof), mfa_token: proof.mfaToken }
    const { data } = await sendToAccount(this.client, 'POST', '_mfa', body, !!proof.mfaToken)
    return { secret: data.secret, uri: data.uri, qrCode: data.qr_code }
  }

  /**
   * Enables the second factor with a first code from the app, and returns the recovery codes, which
   * cannot be read again. The server revokes all sessions, and this client continues in a new one.
   */
  async confirm(code: string, { mfaToken }: { mfaToken?: string } = {}): Promise<string[]> {
    const body = { mfa_code: code, mfa_token: mfaToken }
    const message = { body, anonymous: !!mfaToken, isAttempt: true }
    return (await this.client.session.start('PUT', '/users/me/_mfa', message)).recovery_codes
  }

  /** Replaces the recovery codes, and returns the new ones. `code` can be a recovery code. */
  async replaceRecoveryCodes(code: string): Promise<string[]> {
    const body = { mfa_code: code }
    return (await sendToAccount(this.client, 'POST', '_recoverycodes', body)).recovery_codes
  }

  /** Removes the second factor, unless it is required. `code` can be a recovery code. */
  async remove(code: string): Promise<void> {
    await sendToAccount(this.client, 'DELETE', '_mfa', { mfa_code: code })
  }
}

/** Manages the signed-in user's passkeys. */
export class Passkeys {
  /** @internal */
  constructor(private readonly client: Client<any>) {}

  /** Whether this page or app can register passkeys and sign in with them. */
  get supported(): boolean {
    return !!this.client.authenticator || supportsPasskeys()
  }

  async all(): Promise<Passkey[]> {
    return (await sendToAccount(this.client, 'GET', '_passkeys')).data
  }

  /**
   * Prompts the user to create a passkey, and adds it to their account. If the user cancels, it
   * throws the browser's `DOMException`.
   */
  async register(
    options: Reauthentication & { name?: string; signal?: AbortSignal } = {},
  ): Promise<Passkey> {
    const load = async () =>
      (await sendToAccount(this.client, 'POST', '_passkeys', encodeProof(options))).data.publicKey
    const credential = await promptForPasskey(load, options, this.client.authenticator)
    const body = { credential, name: options.name }
    return (await sendToAccount(this.client, 'PUT', '_passkeys', body)).data
  }

  async rename(passkey: string | Passkey, name: string): Promise<Passkey> {
    const path = '_passkeys/' + encodeId(passkey)
    return (await sendToAccount(this.client, 'PUT', path, { name })).data
  }

  async remove(passkey: string | Passkey, proof: Reauthentication = {}): Promise<void> {
    await sendToAccount(this.client, 'DELETE', '_passkeys/' + encodeId(passkey), encodeProof(proof))
  }
}

/** Lists and revokes the signed-in user's sessions. */
export class Sessions {
  /** @internal */
  constructor(
    private readonly client: Client<any>,
    private readonly path: string,
  ) {}

  /** Returns all sessions, the most recently used first. */
  async all(): Promise<SessionInfo[]> {
    const sessions: SessionInfo[] = []
    let cursor: string | undefined
    do {
      const page = await this.client.send('GET', this.path, { query: { cursor } })
      sessions.push(...page.data)
      cursor = page.cursor
    } while (cursor)
    return sessions.sort((a, b) => b.lastUsed - a.lastUsed)
  }

  /** Revokes a session. Passing the object of the current session signs the user out. */
  async revoke(session: string | SessionInfo): Promise<void> {
    const { token } = this.client
    await this.client.send('DELETE', `${this.path}/${encodeId(session)}`)
    if ((session as SessionInfo).current) await this.client.session.discard(token)
  }

  /** Revokes all sessions except the current one. */
  revokeOthers(): Promise<void> {
    return this.revoke('others')
  }
}
