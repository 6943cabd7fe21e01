import { TrellisError, UnavailableError, errorFromResponse } from './errors.js'
import { encodeJson } from './json.js'
import { needsXhr, textStream, xhrFetch } from './stream.js'
import { queryString } from './url.js'

/** The progress of a file upload or download. */
export interface Progress {
  /** The number of bytes transferred so far. */
  loaded: number
  /** The total number of bytes, or `undefined` if it is unknown. */
  total: number | undefined
}

/** Per-request options, passed as a method's last argument. */
export interface RequestOptions {
  /** A signal that cancels the request. */
  signal?: AbortSignal
  /**
   * A key that ensures a write is applied only once, even if it is retried within 24 hours. The
   * client generates one for each write. Set your own, such as `'order-' + order.id`, if the write
   * may be repeated after a page reload.
   */
  idempotencyKey?: string
  /** A one-time code, which users with a second factor need to rename or delete their account. */
  mfaCode?: string
}

/**
 * The contents and options of a request.
 * @internal
 */
export interface Message extends RequestOptions {
  query?: Record<string, string | number | undefined>
  /** The request body. A `Blob` is sent unchanged; any other value is encoded as JSON. */
  body?: unknown
  headers?: Record<string, string | undefined>
  /**
   * Returns the response as a `Blob` or a `TextStream`, or only its `Headers`. By default, it is
   * parsed as JSON.
   */
  as?: 'file' | 'stream' | 'headers'
  onProgress?: (progress: Progress) => void
  /** Disables retries, for requests that are not safe to repeat. */
  noRetry?: boolean
  /** Marks an attempt to use a one-time code. A lockout is reported instead of waited for. */
  isAttempt?: boolean
  /** The timeout for each attempt, in milliseconds, for a request that may be slow. */
  timeout?: number
  /** Receives the access token before the request is sent with it. */
  onToken?: (token: string | undefined) => void
  /** Called before each attempt. It can throw to end the request. */
  onAttempt?: () => void
  /** Receives the error of each failed attempt. */
  onFailure?: (error: TrellisError) => void
  /** Omits the access token. */
  anonymous?: boolean
}

/** The time to wait for a response before failing over to the next node, in milliseconds. */
const failoverTimeout = 8000

/** The number of times that a long file transfer gets a new retry timeout after it fails. */
const maxTransferRestarts = 3

/**
 * Sends HTTP requests. After a network error or a transient server error, it fails over to the next
 * node and retries with exponential backoff.
 * @internal
 */
export class Transport {
  private currentNode = 0
  private workingNode = 0 // the last value of currentNode that returned a successful response
  /** The functions to call when another node has started to serve the requests. */
  readonly failoverListeners = new Set<() => void>()

  /**
   * Whether `customFetch` limits the duration of each request itself. Attempts then need neither a
   * timer nor a signal of their own.
   */
  hasOwnTimeout = false

  /** Receives true when a node serves a request, and false when all nodes have failed to. */
  onReachable: ((isReachable: boolean, status?: number) => void) | undefined = undefined

  constructor(
    readonly nodes: readonly string[],
    readonly retryTimeout: number,
    readonly customFetch: typeof fetch | undefined,
  ) {
    Object.seal(this) // Reactive frameworks do not wrap sealed objects in proxies.
  }

  /** The URL of the node that receives the next request. */
  get baseUrl(): string {
    return this.nodes[this.currentNode]!
  }

  private fetch(url: string, init: RequestInit, { as, onProgress }: Message): Promise<Response> {
    const { customFetch = fetch } = this // Browsers reject a call of fetch as a method.
    if (as === 'stream' && needsXhr()) return xhrFetch(url, init)
    if (!(init.body instanceof Blob && onProgress)) return customFetch(url, init)
    // Browsers report the progress of an upload only through XMLHttpRequest.
    if (globalThis.XMLHttpRequest) return xhrFetch(url, init, onProgress)
    const body = init.body.stream().pipeThrough(progressStream(init.body.size, onProgress) as any)
    return customFetch(url, { ...init, body, duplex: 'half' } as RequestInit)
  }

  async send(
    method: string,
    path: string,
    message: Message,
    token: string | undefined,
  ): Promise<any> {
    const { signal, body, as, noRetry } = message
    const headers: Record<string, string> = {}
    for (const [name, value] of Object.entries(message.headers ?? {}))
      if (value) headers[name] = value
    if (token) headers.Authorization = 'Bearer ' + token
    if (method !== 'GET') headers['Idempotency-Key'] = message.idempotencyKey ?? randomHex()
    let content: BodyInit | undefined
    if (body instanceof Blob) {
      content = body
    } else if (body !== undefined) {
      content = encodeJson(body)
      headers['Content-Type'] = 'application/json'
    }
    for (const [name, value] of Object.entries(headers))
      // fetch reports these as network errors.
      if (/[^ -~]/.test(value)) throw new TypeError(`Invalid ${name}: must be printable ASCII`)
    const query = queryString(Object.entries(message.query ?? {}))
    const target = path + (query && (path.includes('?') ? '&' : '?') + query)
    let deadline = Date.now() + this.retryTimeout
    let partial: TrellisError | undefined
    let restarts = content instanceof Blob || as === 'file' ? maxTransferRestarts : 0

    for (let attempt = 1; ; attempt++) {
      throwIfAborted(signal)
      message.onAttempt?.()
      const started = Date.now()
      const node = this.currentNode
      const controller = this.hasOwnTimeout ? undefined : new AbortController()
      const onAbort = () => controller?.abort(signal?.reason)
      signal?.addEventListener('abort', onAbort)
      // Uploads have no timeout by default. If there is no node to fail over to, wait for the full
      // retry timeout.
      const timer =
        !controller || (content instanceof Blob && !message.timeout)
          ? undefined
          : setTimeout(
              () => controller.abort(),
              message.timeout ??
                (noRetry || this.nodes.length < 2 ? this.retryTimeout : failoverTimeout),
            )
      let error: TrellisError
      let streaming = false // whether the caller continues to read the response body
      try {
        const init: RequestInit = {
          method,
          headers,
          body: content,
          signal: controller?.signal ?? signal,
        }
        const response = await this.fetch(this.nodes[node] + target, init, message)
        if (response.ok && node === this.currentNode && node !== this.workingNode) {
          this.workingNode = node
          for (const listener of this.failoverListeners) listener()
        }
        const type = response.headers.get('Content-Type') ?? ''
        const unexpected = (problem: string) =>
          new UnavailableError(
            'invalid_response',
            `${this.nodes[node]} ${problem}; check the URL and the proxy`,
            response.status,
          )
        if (response.ok && as !== 'file' && /html/.test(type)) {
          controller?.abort()
          error = unexpected('returned a web page')
        } else if (response.ok) {
          this.onReachable?.(true)
          if (as === 'headers') {
            await response.text() // Release the connection.
            return response.headers
          }
          if (as) clearTimeout(timer)
          if (as === 'stream') {
            streaming = true
            return textStream(response)
          }
          if (as) return await download(response, message.onProgress)
          const result = JSON.parse((await response.text()) || '{}')
          if (method !== 'GET' && result.truncated === true) denyResult(result)
          // After a redirect, such as one from HTTP to HTTPS, fetch repeats a POST as a GET.
          if (!(response.redirected && method !== 'GET' && result.action === 'get')) return result
          error = unexpected('redirected a write')
        } else {
          error = errorFromResponse(response, await response.text())
        }
      } catch (cause: any) {
        throwIfAborted(signal)
        error = new UnavailableError(
          'no_answer',
          `No response from ${this.nodes[node]}: ${controller?.signal.aborted ? 'the request timed out' : cause?.cause?.message || cause?.message}`,
          0,
          undefined,
          0,
          { cause },
        )
      } finally {
        clearTimeout(timer)
        if (!streaming) signal?.removeEventListener('abort', onAbort)
      }

      // A retry can fail before it replays the items that an earlier attempt has written.
      if (error.entities) partial = error
      else if (partial) Object.assign(error, { entities: partial.entities, errors: partial.errors })
      message.onFailure?.(error)
      if (error instanceof UnavailableError && attempt >= this.nodes.length)
        this.onReachable?.(false, error.status)
      const rateLimited = error.status === 429 && !message.isAttempt
      if (!(rateLimited || [0, 423, 502, 503, 504].includes(error.status))) throw error
      if (!rateLimited && this.currentNode === node)
        this.currentNode = (node + 1) % this.nodes.length
      if (noRetry) throw error
      // Try each node once before backing off, unless the request was rate limited.
      const hasUntriedNodes = !rateLimited && attempt < this.nodes.length
      const delay = hasUntriedNodes ? 0 : backoff(attempt, error)
      // A transfer can take longer than the retry timeout, which would leave no time for a retry.
      const wasLong = Date.now() - started > this.retryTimeout / 2 && !controller?.signal.aborted
      if (wasLong && restarts > 0) {
        restarts--
        deadline = Date.now() + this.retryTimeout
      }
      if (Date.now() + delay > deadline) throw error
      await sleep(delay, signal)
    }
  }
}

/**
 * Returns the time to wait after a failed attempt, in milliseconds.
 * @internal
 */
export function backoff(attempt: number, error: TrellisError): number {
  const delay = Math.min(2000, 50 * 2 ** attempt) * (0.5 + Math.random() / 2)
  return Math.max(error.retryAfter * 1000, delay)
}

/**
 * Makes the use of a truncated response's result throw. A method that returns nothing still
 * succeeds, because the write has been applied.
 */
function denyResult(response: object): void {
  const get = () => {
    throw new TrellisError('result_unavailable', 'The write succeeded, but its result is lost', 200)
  }
  for (const name of ['entities', 'data'])
    Object.defineProperty(response, name, { get, enumerable: false })
}

/** Implements `AbortSignal.throwIfAborted`, which React Native lacks, as it does `reason`. */
function throwIfAborted(signal: AbortSignal | undefined): void {
  if (signal?.aborted)
    throw (
      signal.reason ?? Object.assign(new Error('The request was aborted'), { name: 'AbortError' })
    )
}

/**
 * Logs an error of the application's code that has no caller to receive it.
 * @internal
 */
export function reportCallbackError(error: unknown): void {
  console.error(error)
}

/**
 * Returns 128 random bits in hexadecimal. Also works on pages that are not served over HTTPS.
 * @internal
 */
export function randomHex(): string {
  const bytes = new Uint8Array(16)
  // React Native has no global crypto. There, the values are used only as
  // idempotency keys, UUIDs and multipart boundaries, which must be unique but not secret.
  const filled = globalThis.crypto?.getRandomValues?.(bytes) ?? bytes.map(() => Math.random() * 256)
  return Array.from(filled, (byte) => byte.toString(16).padStart(2, '0')).join('')
}

/**
 * Resolves after `ms` milliseconds, or as soon as `signal` is aborted.
 * @internal
 */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    const onAbort = () => {
      clearTimeout(timer)
      signal?.removeEventListener('abort', onAbort)
      resolve()
    }
    const timer = setTimeout(onAbort, signal?.aborted ? 0 : ms)
    signal?.addEventListener('abort', onAbort)
  })
}

/** Returns a pass-through stream that reports the number of bytes transferred. */
function progressStream(
  total: number | undefined,
  onProgress: (progress: Progress) => void,
): TransformStream<Uint8Array, Uint8Array> {
  let loaded = 0
  return new TransformStream({
    transform(chunk, controller) {
      controller.enqueue(chunk)
      onProgress({ loaded: (loaded += chunk.length), total })
    },
  })
}

async function download(
  response: Response,
  onProgress?: (progress: Progress) => void,
): Promise<Blob> {
  const type = response.headers.get('Content-Type') ?? ''
  if (!onProgress || !response.body?.pipeThrough) {
    const blob = await response.blob()
    onProgress?.({ loaded: blob.size, total: blob.size })
    return blob
  }
  const size = response.headers.get('Content-Length')
  const blob = await new Response(
    response.body.pipeThrough(progressStream(size ? Number(size) : undefined, onProgress) as any),
  ).blob()
  return new Blob([blob], { type })
}
