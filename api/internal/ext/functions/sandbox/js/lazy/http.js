// The Fetch API.
const { Blob, byteStream, concat, partBytes, sourceOf } = require('blob')
const { decode } = require('encoding')

const token = /^[\w!#$%&'*+.^`|~-]+$/

function headerName(name) {
  if (!token.test(name)) throw new TypeError(`Invalid header name "${name}"`)
  return String(name).toLowerCase()
}

function headerValue(name, value) {
  const text = String(value).replace(/^[ \t\r\n]+|[ \t\r\n]+$/g, '')
  if (/[\0\r\n]/.test(text))
    throw new TypeError(`Invalid header "${name}": must not contain line breaks`)
  return text
}

let received // returns Headers for pairs from the host, which need no validation

class Headers {
  #values = new Map()

  static {
    received = (pairs) => {
      const headers = new Headers()
      for (const [name, value] of pairs ?? []) headers.#add(name.toLowerCase(), value)
      return headers
    }
  }
  constructor(init = []) {
    if (Object(init) !== init) throw new TypeError('Headers must be an object or a list of pairs')
    for (const [...pair] of init[Symbol.iterator] ? init : Object.entries(init)) {
      if (pair.length !== 2) throw new TypeError('Each header must have a name and a value')
      this.append(...pair)
    }
  }
  #add(name, value) {
    if (this.#values.has(name)) this.#values.get(name).push(value)
    else this.#values.set(name, [value])
  }
  append(name, value) {
    this.#add(headerName(name), headerValue(name, value))
  }
  set(name, value) {
    this.#values.set(headerName(name), [headerValue(name, value)])
  }
  get(name) {
    return this.#combine(headerName(name))
  }
  #combine(name) {
    return this.#values.get(name)?.join(name === 'cookie' ? '; ' : ', ') ?? null
  }
  getSetCookie() {
    return [...(this.#values.get('set-cookie') ?? [])]
  }
  has(name) {
    return this.#values.has(headerName(name))
  }
  delete(name) {
    this.#values.delete(headerName(name))
  }
  *entries() {
    for (const name of [...this.#values.keys()].sort())
      if (name === 'set-cookie') for (const value of this.getSetCookie()) yield [name, value]
      else if (this.#values.has(name)) yield [name, this.#combine(name)]
  }
}

// Maps a Request or a Response to its attributes and its body. A body is a source for byteStream
// until code needs its stream, because streams are slow to load and to read.
const states = new WeakMap()

function defineAttributes({ prototype }, names) {
  for (const name of names)
    Object.defineProperty(prototype, name, {
      get() {
        return states.get(this)[name]
      },
      enumerable: true,
      configurable: true,
    })
}

// The standard has no public way to tell whether a stream has been read.
const isUsed = ({ used, stream }) => !!(used || stream?._disturbed)

function checkUnused(state) {
  if (isUsed(state) || state.stream?.locked)
    throw new TypeError(
      'The body has already been read or is locked: call clone() before reading it',
    )
}

function setBody(state, body) {
  if (body === null || body === undefined) return
  if (body.getReader || body[Symbol.asyncIterator]) {
    const { ReadableStream } = require('streams')
    state.stream = body instanceof ReadableStream ? body : ReadableStream.from(body)
    return checkUnused(state)
  }
  if (body[Symbol.toStringTag] === 'FormData') body = require('form').encodeForm(body)
  const isBuffer = body instanceof ArrayBuffer || ArrayBuffer.isView(body)
  state.source = sourceOf(isBuffer ? partBytes(body).slice() : partBytes(body))
  let type = body instanceof Blob ? body.type : !isBuffer && 'text/plain;charset=UTF-8'
  if (body[Symbol.toStringTag] === 'URLSearchParams')
    type = 'application/x-www-form-urlencoded;charset=UTF-8'
  if (type && !state.headers.has('content-type')) state.headers.set('content-type', type)
}

// Holds the streams of bodies whose bytes are all known. Frameworks copy a response through them.
const completeStreams = new WeakSet()

function streamOf(state) {
  if (state.source && !state.stream) {
    state.stream = byteStream(state.source)
    if (state.source.bytes) completeStreams.add(state.stream)
    if (state.used) state.stream.getReader()
  }
  return state.stream ?? null
}

// Marks a body as used, and returns a source of its nonempty chunks.
function openBody(state) {
  checkUnused(state)
  state.used = !!(state.source || state.stream)
  if (!state.stream) return state.source
  const reader = state.stream.getReader()
  async function next() {
    for (;;) {
      const { done, value } = await reader.read()
      if (done) return
      if (!(value instanceof Uint8Array))
        throw new TypeError(
          'Each chunk of a body must be a Uint8Array: use a TextEncoderStream for strings',
        )
      if (value.length) return new Uint8Array(value)
    }
  }
  return { next, cancel: (reason) => reader.cancel(reason) }
}

// Reads all chunks of a body. The limit stops an endless stream.
async function readChunks(message, limit = Infinity, signal = undefined) {
  const state = states.get(message)
  const source = openBody(state)
  if (state.stream)
    signal?.addEventListener('abort', () => source.cancel(signal.reason).catch(() => {}))
  const chunks = []
  for (let chunk, size = 0; (chunk = await source?.next());) {
    size += chunk.length
    if (size > limit)
      throw new TypeError(
        `A request body is sent when its stream ends, and must be at most ${limit} bytes long`,
      )
    chunks.push(chunk)
  }
  return chunks
}

async function consume(message, limit = undefined, signal = undefined) {
  const chunks = await readChunks(message, limit, signal)
  return chunks.length === 1 ? chunks[0] : concat(chunks)
}

function create({ prototype }, state) {
  const message = Object.create(prototype)
  states.set(message, state)
  return message
}

function copy(type, message) {
  const state = states.get(message)
  checkUnused(state)
  const other = { ...state, headers: received(state.headers) }
  if (state.source?.bytes && !state.stream) other.source = sourceOf(state.source.bytes)
  else if (streamOf(state)) {
    const isComplete = completeStreams.has(state.stream)
    ;[state.stream, other.stream] = state.stream.tee()
    if (isComplete) completeStreams.add(state.stream).add(other.stream)
  }
  return create(type, other)
}

const contentType = (message) => message.headers.get('content-type') ?? ''

class Body {
  get body() {
    return streamOf(states.get(this))
  }
  get bodyUsed() {
    return isUsed(states.get(this))
  }
  bytes() {
    return consume(this)
  }
  async arrayBuffer() {
    return (await consume(this)).buffer
  }
  async blob() {
    return new Blob(await readChunks(this), { type: contentType(this) })
  }
  async formData() {
    return require('form').decodeForm(await consume(this), contentType(this))
  }
  async text() {
    return decode(await consume(this))
  }
  async json() {
    return JSON.parse(decode(await consume(this)))
  }
}

const requestDefaults = {
  method: 'GET',
  redirect: 'follow',
  cache: 'default',
  credentials: 'same-origin',
  mode: 'cors',
  duplex: 'half',
  keepalive: false,
  integrity: '',
  referrer: 'about:client',
  referrerPolicy: '',
  destination: '',
}

const allowedValues = Object.entries({
  redirect: ['follow', 'manual', 'error'],
  cache: ['default', 'no-store', 'reload', 'no-cache', 'force-cache'],
  credentials: ['same-origin', 'include', 'omit'],
  mode: ['cors', 'no-cors', 'same-origin'],
  duplex: ['half'],
})

function signalOf(state) {
  const { AbortController, AbortSignal } = require('events')
  if (state.incoming) return (state.incoming.controller ??= new AbortController()).signal
  return (state.signal ??= new AbortSignal())
}

class Request extends Body {
  constructor(input, init = undefined) {
    super()
    init ??= {}
    const from =
      input instanceof Request ? states.get(input) : { url: new (require('url').URL)(input).href }
    const {
      headers = from.headers,
      signal = from.incoming ? input.signal : from.signal,
      body = null,
    } = init
    const state = { url: from.url, headers: new Headers(headers ?? []), signal }
    states.set(this, state)
    for (const name in requestDefaults)
      state[name] = init[name] ?? from[name] ?? requestDefaults[name]
    for (const [name, values] of allowedValues)
      if (!values.includes(state[name]))
        throw new TypeError(`Invalid ${name}: must be one of ${values.join(', ')}`)
    if (!token.test(state.method)) throw new TypeError(`Invalid method "${state.method}"`)
    state.method = `${state.method}`.toUpperCase()
    const inheritsBody = body === null && (from.source || from.stream)
    if ((body !== null || inheritsBody) && ['GET', 'HEAD'].includes(state.method))
      throw new TypeError(`A ${state.method} request must not have a body`)
    setBody(state, body)
    if (inheritsBody) {
      checkUnused(from)
      from.used = true
      state.source = from.source
      state.stream = from.stream?.pipeThrough(new (require('streams').TransformStream)())
    }
  }
  get signal() {
    return signalOf(states.get(this))
  }
  clone() {
    return copy(Request, this)
  }
}

const responseDefaults = { type: 'default', url: '', redirected: false, status: 0, statusText: '' }
const emptyStatuses = [204, 205, 304]

class Response extends Body {
  constructor(body = null, init = undefined) {
    super()
    const { status = 200, statusText = '', headers } = init ?? {}
    if (!(status >= 200 && status <= 599))
      throw new RangeError(`Invalid status ${status}: must be from 200 to 599`)
    if (body !== null && emptyStatuses.includes(+status))
      throw new TypeError(`A response with status ${status} must not have a body`)
    const state = {
      ...responseDefaults,
      status: Math.trunc(status),
      statusText: `${statusText}`,
      headers: new Headers(headers ?? []),
    }
    states.set(this, state)
    setBody(state, body)
  }
  static error() {
    return create(Response, { ...responseDefaults, type: 'error', headers: new Headers() })
  }
  static json(value, init) {
    const text = JSON.stringify(value)
    if (text === undefined) throw new TypeError('Invalid value: JSON cannot hold it')
    return new Response(new Blob([text], { type: 'application/json' }), init)
  }
  static redirect(url, status = 302) {
    if (![301, 302, 303, 307, 308].includes(status))
      throw new RangeError(`Invalid status ${status}: must be 301, 302, 303, 307 or 308`)
    return new Response(null, { status, headers: { location: String(url) } })
  }
  get ok() {
    return this.status >= 200 && this.status < 300
  }
  clone() {
    return copy(Response, this)
  }
}

defineAttributes(Request, ['url', 'headers', ...Object.keys(requestDefaults)])
defineAttributes(Response, ['headers', ...Object.keys(responseDefaults)])
tag(Headers, Request, Response)
require('pairs').makeIterable(Headers)

// Returns the state of a Request or a Response that the host has sent.
function decodeMessage({ headers, body, ...fields }) {
  if (body) fields.source = sourceOf(Uint8Array.fromBase64(body))
  return { ...fields, headers: received(headers) }
}

// The limit on a streamed request body. It is the host's highest limit, which applies to uploads.
const maxBodyBytes = 10 << 20

// Passes the headers and the body to deliver. It waits only for a stream, so that a request without
// await still starts and counts against the limits.
async function encodeMessage(message, signal, deliver) {
  const state = states.get(message)
  let bytes = state.source ? state.source.bytes : new Uint8Array()
  checkUnused(state)
  if (state.stream || !bytes) bytes = await consume(message, maxBodyBytes, signal)
  else state.used = !!state.source
  return deliver({ headers: [...message.headers], body: bytes })
}

async function send(request, url, app) {
  const { method, redirect, signal } = states.get(request)
  if (signal?.aborted) throw signal.reason
  const start = (fields) =>
    require('loop').exchange({ app, method, url, redirect, ...fields }, signal)
  const state = decodeMessage(await encodeMessage(request, signal, start))
  if (method === 'HEAD' || emptyStatuses.includes(state.status)) state.source = null
  return create(Response, { ...state, type: 'basic' })
}

async function fetch(input, init) {
  const request = new Request(input, init)
  if (request.integrity)
    throw new TypeError('integrity is not supported: check the body with crypto.subtle.digest')
  if (/^https?:/i.test(request.referrer))
    throw new TypeError('referrer is not supported: set the Referer header')
  if (init?.dispatcher)
    throw new TypeError('dispatcher is not supported: remove it to connect directly')
  // Packages set these headers and rely on fetch to replace them. The host rejects other values.
  const { headers } = request
  if (headers.has('host') && headers.get('host') === new (require('url').URL)(request.url).host)
    headers.delete('host')
  if (/^(keep-alive|close)$/i.test(headers.get('connection'))) headers.delete('connection')
  if (headers.get('expect') === '100-continue') headers.delete('expect')
  return send(request, request.url, false)
}

// The copies of an endpoint's request share incoming, whose controller is created on demand.
const decodeRequest = (fields) =>
  create(Request, { ...requestDefaults, ...decodeMessage(fields), incoming: {} })

function abortRequest(request, reason) {
  const state = states.get(request)
  signalOf(state)
  state.incoming.controller.abort(reason)
}

// Returns the fields of a response for the host. If the body is not complete yet, rest is a source
// of the remaining chunks.
async function encodeResponse(response) {
  if (!(response instanceof Response)) throw new TypeError('An endpoint must return a Response')
  const { status, headers } = response
  const state = states.get(response)
  if (state.stream ? completeStreams.has(state.stream) : !state.source || state.source.bytes)
    return encodeMessage(response, null, (fields) => ({
      status,
      ...fields,
      body: fields.body.toBase64(),
    }))
  const rest = openBody(state)
  // The host needs the first bytes to detect a body that fetch has decompressed.
  const first = headers.has('content-encoding') ? await rest.next() : undefined
  return { status, headers: [...headers], body: first?.toBase64() ?? '', rest }
}

return { fetch, Request, Response, Headers, send, decodeRequest, abortRequest, encodeResponse }
