import { NotFoundError, SignedOutError, TrellisError, UnavailableError } from '../index.js'
import type { App } from '../index.js'
import type { Message } from '../transport.js'
import type { Failure, Version, Write, WriteLog } from './log.js'
import { withLock } from './storage.js'

/** The time for which a write is retried, in milliseconds. The server keeps keys for 24 hours. */
const keyLifetime = 23 * 3600_000

/** Reports whether a request may succeed later, possibly after a sign-in. */
export function isTransient(error: unknown): boolean {
  return (
    !(error instanceof TrellisError) ||
    error instanceof SignedOutError ||
    (error instanceof UnavailableError && error.status !== 500) ||
    [408, 429].includes(error.status) ||
    error.code === 'mfa_enrollment_required' ||
    // The response came from a proxy or a captive portal. Only a request's size cannot change.
    /^http_(?!41[34])/.test(error.code)
  )
}

/** Returns the UUID of the user whose session is stored, even if it has expired, or `guest`. */
export function ownerOf({ session }: App): string {
  return (session.current ?? session.expired)?.user.uuid ?? 'guest'
}

export function failure(outcome: Failure['outcome'], code: string, message: string): Failure {
  return { outcome, error: { code, message, status: 0 } }
}

/** Sends the writes of one user. Its methods throw if they must be retried. */
export class Sender {
  /** The key and error code of the last attempt, if a proxy denied it but then passed a probe. */
  private lastDenial: string | undefined

  constructor(
    private readonly app: App,
    private readonly owner: string,
    private readonly log: WriteLog,
    private readonly signal: AbortSignal,
    private readonly isResponding: () => boolean,
  ) {}

  /** Sends a request with the owner's token, and never with another one. */
  private async request(method: string, path: string, message: Message = {}): Promise<any> {
    const check = (isValid: boolean) => {
      if (!isValid) throw new Error('The session has changed')
    }
    const response = await this.app.send(method, path, {
      ...message,
      signal: this.signal,
      onToken: (token) => check(token === this.app.session.current?.token),
      onAttempt: () => {
        check(ownerOf(this.app) === this.owner && !this.app.session.expired)
        message.onAttempt?.()
      },
    })
    if (!response.timestamp) throw new Error('The response did not come from the server')
    return response
  }

  /** Resolves if the server responds, even if it denies the request. */
  async probe(): Promise<void> {
    await this.request('GET', '/users/me').catch((error) => {
      if (isTransient(error)) throw error
    })
  }

  /** Sends the first pending write, if there is one, and stores its outcome. */
  sendFirst(): Promise<void> {
    const { log } = this
    return withLock(log.db.name + ':send', async () => {
      if (this.signal.aborted) return
      await log.load()
      const [write] = log.pending
      if (write) await log.finish(write, await this.deliver(write))
    })
  }

  private async deliver(write: Write): Promise<Failure | { version?: Version }> {
    const { log } = this
    const { method, path, effects } = write
    if (write.failure) return write.failure
    if (!method) return failure('unknown', 'write_lost', 'The write is missing from the store')
    if (effects.some(({ uuid }) => log.header.uncreated.includes(uuid)))
      return failure('rejected', 'create_rejected', 'The creation of the entity was rejected')

    const isKeyExpired = () => Math.abs(Date.now() - log.header.startedAt!) > keyLifetime
    let isNew = log.header.startedAt === undefined
    if (!isNew && isKeyExpired()) {
      const unknown = failure('unknown', 'key_expired', 'The write got no response for 23 hours')
      if (method !== 'PUT' || effects[0]?.kind !== 'create') return unknown
      try {
        await this.request('GET', path)
        return {}
      } catch (error) {
        if (isTransient(error)) throw error
        if (!(error instanceof NotFoundError)) return unknown
        isNew = true
      }
    }
    if (isNew) {
      if (!this.isResponding()) await this.probe()
      await log.setStartedAt(write, Date.now())
    }

    const { lastDenial } = this
    this.lastDenial = undefined
    let attempts = 0 // the attempts that may have been applied
    const onFailure = ({ status }: TrellisError) => {
      if (status >= 400 && status < 500 && status !== 408) attempts--
    }
    const onAttempt = () => {
      // The device can sleep between two attempts.
      if (!log.isFirst(write) || isKeyExpired()) throw new Error('The write must not be retried')
      attempts++
    }
    try {
      const response = await this.request(method, path, { ...write, onAttempt, onFailure })
      const entity = method === 'PUT' && !response.truncated && response.entities?.[0]
      return entity ? { version: { uuid: entity.uuid, etag: entity.metadata?.etag } } : {}
    } catch (cause) {
      const error = cause as TrellisError
      const mayBeApplied = !isNew || attempts > 0
      const denial = /^http_4(?!08|29)/.test(error?.code) && write.idempotencyKey + error.code
      if (isTransient(error) && denial !== lastDenial) {
        // A write that cannot have been applied may wait indefinitely.
        if (!mayBeApplied) await log.setStartedAt(write, undefined)
        if (denial) {
          await this.probe() // A captive portal also denies this request.
          this.lastDenial = denial
        }
        throw error
      }
      // Unlike the server, a proxy does not replay the outcome of an earlier attempt.
      const isUnknown = cause instanceof UnavailableError || (denial && mayBeApplied)
      const outcome = isUnknown ? 'unknown' : 'rejected'
      return { outcome, error: { ...error, message: error.message } }
    }
  }
}
