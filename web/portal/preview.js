// Displays an entity's image, or plays its audio or video.
//
// The browser loads the file from a signed URL, so it requests only the ranges that it needs. The
// server sandboxes that URL, so an SVG cannot run scripts even if it is opened in a new tab.

import { ApiError, request, segment, serverURL, unreachable } from './api.js'
import { fileProperty } from './datamodel.js'
import { html, size, useEffect, useRef, useState, ErrorMessage } from './ui.js'
/** @import { Ref, State } from './ui.js' */

// Larger images load only on request.
const maxImageBytes = 10 << 20

/** Returns the name, type, dimensions and size in a file's metadata, as one line. */
export function describeFile(metadata) {
  const { filename, 'content-type': type, 'content-length': bytes, width, height } = metadata
  const hasDimensions = Number.isInteger(width) && Number.isInteger(height)
  const parts = [
    filename,
    type,
    hasDimensions && `${width} × ${height}`,
    typeof bytes === 'number' && size(bytes),
  ]
  return parts.filter((part) => part && typeof part === 'string').join(', ')
}

/** Previews an entity's file if it is an image, audio or video. path is the application's path. */
export function Preview({ path, collection, entity }) {
  const metadata = entity[fileProperty]
  const type = metadata?.['content-type']
  const kind = typeof type === 'string' && /^(image|audio|video)\//.exec(type)?.[1]
  if (!kind) return null
  // A signed URL is valid for one upload, even if the next upload has the same content.
  const version = JSON.stringify([entity.uuid, metadata.etag, metadata['last-modified']])
  const file = { path, collection, uuid: entity.uuid, metadata, kind }
  return html`<div class="media">
    <${kind === 'image' ? Picture : Player} key=${version} file=${file} />
  </div>`
}

/** Returns a signed URL, and the time after which to replace it, by the browser's clock. */
async function sign({ path, collection, uuid }) {
  const options = { query: { entity: uuid }, quiet: true }
  const response = await request('GET', `${path}/${segment(collection)}/_fileurls`, options)
  const [signed] = response.files
  if (signed.error) throw new ApiError(signed.status, signed.error, signed.error_description)
  const lifetime = signed.expires - response.timestamp
  // The member "url" may have another origin, which the content security policy would block.
  return { url: serverURL + path + signed.path, renewAt: Date.now() + 0.9 * lifetime }
}

/**
 * Returns the reason why an element failed to load a URL. Browsers report an HTTP error in the same
 * way as an unsupported format, so it requests the first byte again.
 */
async function diagnose(url, { kind, metadata }, mediaError) {
  let response
  try {
    const headers = { Range: 'bytes=0-0' }
    response = await fetch(url, { headers, cache: 'no-store', redirect: 'manual' })
  } catch {
    return unreachable()
  }
  // An empty file has no first byte.
  if (response.status >= 400 && response.status !== 416) {
    const body = await response.json().catch(() => ({}))
    const message = body.error_description ?? `The server returned status ${response.status}.`
    return new ApiError(response.status, body.error, message)
  }
  if (mediaError?.code === MediaError.MEDIA_ERR_NETWORK)
    return new ApiError(0, '', 'The connection was interrupted.')
  const verb = kind === 'image' ? 'display' : 'play'
  const causes =
    response.type === 'opaqueredirect'
      ? 'The format is unsupported, the file is corrupt, or the S3 bucket is unreachable.'
      : 'The format is unsupported, or the file is corrupt.'
  const problem = `This browser cannot ${verb} this ${metadata['content-type']} file.`
  return new ApiError(0, '', `${problem} ${causes} You can download it on the File tab.`)
}

/**
 * Signs the URL of a file. Returns {url, error, isExpiring, renew, fail}. The element that loads
 * the URL calls fail after an error, which renews an expired URL and otherwise sets error.
 */
function useSignedURL(file) {
  /** @type {State<{url?: string, renewAt?: number, error?: Error}>} */
  const [state, setState] = useState({})
  const isSigning = useRef(false)
  const renew = async () => {
    if (isSigning.current) return
    isSigning.current = true
    setState(await sign(file).catch((error) => ({ error })))
    isSigning.current = false
  }
  const isExpiring = () => Date.now() > state.renewAt
  const fail = async (mediaError) => {
    if (isExpiring()) return renew()
    const error = await diagnose(state.url, file, mediaError)
    // The URL has expired sooner than expected, unless the server issues the same one again.
    const signed = error.status === 403 && (await sign(file).catch(() => undefined))
    const next = signed && signed.url !== state.url ? signed : { error }
    setState((current) => (current === state ? next : current))
  }
  useEffect(() => void renew(), [])
  return { url: state.url, error: state.error, isExpiring, renew, fail }
}

function Picture({ file }) {
  const [isWanted, setWanted] = useState(!(file.metadata['content-length'] > maxImageBytes))
  if (isWanted) return html`<${SignedImage} file=${file} />`
  return html`<button type="button" onClick=${() => setWanted(true)}>Show large image</button>`
}

function SignedImage({ file }) {
  const { url, error, renew, fail } = useSignedURL(file)
  if (error) return html`<${ErrorMessage} error=${error} retry=${renew} />`
  if (!url) return html`<p class="quiet">Loading …</p>`
  return html`<img class="preview" src=${url} alt="Attached image" onError=${() => fail()} />`
}

/**
 * Plays audio or video. A new URL discards the buffered data, so the player renews the URL only
 * when it must wait for data anyway, and then restores the position.
 */
function Player({ file }) {
  const { url, error, isExpiring, renew, fail } = useSignedURL(file)
  const [lacksPicture, setLacksPicture] = useState(false)
  /** @type {Ref<HTMLMediaElement>} */
  const element = useRef()
  const playback = useRef({ position: 0, rate: 1, isPlaying: false }).current
  // A removed element would keep its connection until it is garbage collected.
  useEffect(() => {
    const media = element.current
    return () => {
      media?.removeAttribute('src')
      media?.load()
    }
  }, [!url])

  const remember = ({ target: media }) => {
    // Loading a URL resets these properties, and an error may pause the element.
    if (media.readyState === media.HAVE_NOTHING || media.error) return
    playback.position = media.currentTime
    playback.rate = media.playbackRate
    playback.isPlaying = !media.paused
  }
  const restore = ({ target: media }) => {
    setLacksPicture(media.videoWidth === 0)
    if (playback.position) media.currentTime = playback.position
    media.playbackRate = playback.rate
    // If the browser requires a gesture, it stays paused at the position.
    if (playback.isPlaying) media.play().catch(() => {})
  }
  // Browsers may retry a rejected request for a long time before they report an error.
  const renewIfExpiring = (event) => {
    remember(event)
    if (isExpiring()) renew()
  }

  if (error) return html`<${ErrorMessage} error=${error} retry=${renew} />`
  if (!url) return html`<p class="quiet">Loading …</p>`
  return html`<${file.kind} class="preview" ref=${element} src=${url} controls playsinline
      preload="metadata" aria-label="Attached ${file.kind}" onloadedmetadata=${restore}
      ontimeupdate=${remember} onplay=${remember} onpause=${remember} onratechange=${remember}
      onseeking=${renewIfExpiring} onwaiting=${renewIfExpiring}
      onerror=${(e) => fail(e.target.error)} />
    ${
      lacksPicture &&
      html`<p class="notice">This file has no picture that this browser can decode, so only its sound plays.</p>`
    }`
}
