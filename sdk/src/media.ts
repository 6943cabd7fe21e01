import type { Collection, Id } from './collection.js'
import { TooManyRequestsError, UnavailableError } from './errors.js'
import { reportCallbackError } from './transport.js'

/** The options of `playFile`. */
export interface PlayOptions {
  /** The maximum lifetime of each signed URL in seconds, up to 86,400. The default is 1,800. */
  ttl?: number
  /** Receives an error if the file cannot be signed or played. By default, the error is logged. */
  onError?: (error: Error) => void
}

/**
 * The members of an `<audio>` or `<video>` element that `playFile` uses. They are declared here so
 * that the package's types do not require the DOM library.
 */
export interface MediaElement extends EventTarget {
  src: string
  currentTime: number
  playbackRate: number
  readonly paused: boolean
  readonly error: { readonly code: number; readonly message: string } | null
  play(): Promise<void>
  pause(): void
  load(): void
  removeAttribute(name: string): void
}

/** The time before signing is retried after an outage, in milliseconds. */
const outageRetryDelay = 5000

/** The value of `MediaError.MEDIA_ERR_DECODE`. */
const decodeErrorCode = 3

/**
 * Loads an entity's file into an `<audio>` or `<video>` element, and keeps it playable for any
 * length of time. It returns a function that stops the playback and unloads the file.
 *
 * A new URL discards the buffered data, so an expired URL is replaced only when the element seeks,
 * waits for data or fails. The position, the rate and the paused state are preserved.
 */
export function playFile(
  media: MediaElement,
  collection: Collection<any>,
  id: Id,
  { ttl, onError = reportCallbackError }: PlayOptions = {},
): () => void {
  let renewAt = 0 // 0 until the element has a URL
  let failedAt: number | undefined // the position of the last error, in seconds
  let isPlaying = false
  let isSigning = false
  let isStopped = false
  let timer: ReturnType<typeof setTimeout> | undefined

  const rememberPlaying = () => {
    // An error may pause the element.
    if (!media.error) isPlaying = !media.paused
  }
  const load = (url: string) => {
    const { currentTime, playbackRate } = media
    rememberPlaying()
    media.src = url
    media.playbackRate = playbackRate
    // If the browser requires a gesture, the element stays paused.
    if (isPlaying) media.play().catch(() => {})
    if (!renewAt) return
    media.currentTime = currentTime
    if (!isPlaying) media.pause() // Override the attribute "autoplay".
  }
  const renew = async () => {
    if (isSigning) return
    isSigning = true
    clearTimeout(timer)
    try {
      const { url, expires } = await collection.signFileUrl(id, { ttl })
      if (isStopped) return
      load(url)
      renewAt = Date.now() + 0.9 * (expires - Date.now())
    } catch (error) {
      if (isStopped) return
      const isOutage = error instanceof UnavailableError || error instanceof TooManyRequestsError
      if (isOutage) timer = setTimeout(renew, outageRetryDelay)
      onError(error as Error)
    } finally {
      isSigning = false
    }
  }
  // Chromium retries a rejected request for 30 seconds before it reports an error.
  const renewIfExpiring = () => {
    if (Date.now() > renewAt) renew()
  }
  // The node may have failed, and browsers report that like an unsupported format.
  const recover = () => {
    const mayRecover = media.currentTime !== failedAt || Date.now() > renewAt
    failedAt = media.currentTime
    if (mayRecover && media.error?.code !== decodeErrorCode) renew()
    else onError(new Error('The browser cannot play the file: ' + media.error?.message))
  }

  const listeners = Object.entries({
    play: rememberPlaying,
    pause: rememberPlaying,
    seeking: renewIfExpiring,
    waiting: renewIfExpiring,
    error: recover,
  })
  for (const [type, listener] of listeners) media.addEventListener(type, listener)
  renew()
  return () => {
    isStopped = true
    clearTimeout(timer)
    for (const [type, listener] of listeners) media.removeEventListener(type, listener)
    // The element would keep its connection until it is garbage collected.
    media.removeAttribute('src')
    media.load()
  }
}
