// The Fetch API without streams.
const { AbortSignal, exchange } = require('loop')

const contents = new WeakMap() // maps a Blob, a Request or a Response to its bytes
const empty = new Uint8Array()
const decode = (bytes) => new TextDecoder().decode(bytes)

function bytesOf(value) {
  if (value instanceof Blob) return contents.get(value)
  if (value instanceof ArrayBuffer) return new Uint8Array(value).slice()
  if (ArrayBuffer.isView(value))
    return new Uint8Array(value.buffer, value.byteOffset, value.byteLength).slice()
  const text = String(value)
  if (typeof value === 'object' && /^\[object \w+\]$/.test(text))
    throw new TypeError('Invalid body: must be a string, bytes, a Blob or URLSearchParams')
  return new TextEncoder().encode(text)
}

class Blob {
  constructor(parts = [], { type = '' } = {}) {
    const chunks = Array.from(parts, bytesOf)
    const bytes = new Uint8Array(chunks.reduce((size, chunk) => size + chunk.length, 0))
    this.size = 0
    this.type = String(type).toLowerCase()
    for (const chunk of chunks) {
      bytes.set(chunk, this.size)
      this.size += chunk.length
    }
    contents.set(this, bytes)
  }
  slice(start, end, type) {
    return new Blob([contents.get(this).subarray(start, end)], { type })
  }
  async bytes() {
    return contents.get(this).slice()
  }
  async arrayBuffer() {
    return contents.get(this).slice().buffer
  }
  async text() {
    return decode(contents.get(this))
  }
}

function headerName(name) {
  if (!/^[\w!#$%&'*+.^`|~-]+$/.test(name)) throw new TypeError(`Invalid header name "${name}"`)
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
    for (const [name, value] of init[Symbol.iterator] ? init : Object.entries(init))
      this.append(name, value)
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
    return this.#values.get(headerName(name))?.join(', ') ?? null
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
  forEach(callback, self) {
    for (const [name, value] of this) callback.call(self, value, name, this)
  }
  keys() {
    return [...this.#values.keys()].sort().values()
  }
  *values() {
    for (const [, value] of this) yield value
  }
  *entries() {
    for (const name of this.keys()) yield [name, this.#values.get(name).join(', ')]
  }
  [Symbol.iterator]() {
    return this.entries()
  }
}

function take(message) {
  if (message.bodyUsed) throw new TypeError('The body has already been read')
  message.bodyUsed = contents.has(message)
  return contents.get(message) ?? empty
}

function copy(message, to) {
  if (message.bodyUsed) throw new TypeError('The body has already been read')
  if (contents.has(message)) contents.set(to, contents.get(message).slice())
  return Object.assign(to, message, { headers: received(message.headers) })
}

class Body {
  bodyUsed = false

  constructor(body, headers) {
    this.headers = new Headers(headers ?? [])
    if (body === null || body === undefined) return
    contents.set(this, body instanceof Blob ? contents.get(body).slice() : bytesOf(body))
    let type = body instanceof Blob && body.type
    if (typeof body === 'string') type = 'text/plain;charset=UTF-8'
    if (body instanceof URLSearchParams) type = 'application/x-www-form-urlencoded;charset=UTF-8'
    if (type && !this.headers.has('content-type')) this.headers.set('content-type', type)
  }
  async bytes() {
    return take(this)
  }
  async arrayBuffer() {
    return take(this).buffer
  }
  async blob() {
    return new Blob([take(this)], { type: this.headers.get('content-type') ?? '' })
  }
  async text() {
    return decode(take(this))
  }
  async json() {
    return JSON.parse(decode(take(this)))
  }
}

class Request extends Body {
  constructor(input, init = {}) {
    const from = input instanceof Request ? input : { url: new URL(input).href }
    const body = init.body ?? (contents.has(from) ? take(from) : null)
    super(body, init.headers ?? from.headers)
    this.url = from.url
    this.method = String(init.method ?? from.method ?? 'GET').toUpperCase()
    this.redirect = init.redirect ?? from.redirect ?? 'follow'
    this.signal = init.signal ?? from.signal ?? new AbortSignal()
    if (!['follow', 'manual', 'error'].includes(this.redirect))
      throw new TypeError('Invalid redirect: must be "follow", "manual" or "error"')
    if (body !== null && ['GET', 'HEAD'].includes(this.method))
      throw new TypeError(`A ${this.method} request must not have a body`)
  }
  clone() {
    return copy(this, new Request('http://localhost'))
  }
}

class Response extends Body {
  url = ''
  redirected = false

  constructor(body = null, { status = 200, statusText = '', headers } = {}) {
    super(body, headers)
    if (!Number.isInteger(status) || status < 200 || status > 599)
      throw new RangeError(`Invalid status ${status}: must be from 200 to 599`)
    if (body !== null && [204, 205, 304].includes(status))
      throw new TypeError(`A response with status ${status} must not have a body`)
    Object.assign(this, { status, statusText })
  }
  static json(value, init = {}) {
    const text = JSON.stringify(value)
    if (text === undefined) throw new TypeError('Invalid value: JSON cannot hold it')
    const headers = new Headers(init.headers ?? [])
    if (!headers.has('content-type')) headers.set('content-type', 'application/json')
    return new Response(text, { ...init, headers })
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
    return copy(this, new Response())
  }
}

// Fills a Request or a Response with the fields that the host has sent.
function fill(message, { headers, body, id, text, ...fields }) {
  if (body) contents.set(message, Uint8Array.fromBase64(body))
  return Object.assign(message, fields, { headers: received(headers) })
}

const encodeBody = (message) => ({ headers: [...message.headers], body: take(message).toBase64() })

async function send(request, url, app) {
  const { method, redirect, signal } = request
  const event = await exchange({ app, method, url, redirect, ...encodeBody(request) }, signal)
  return fill(new Response(), event)
}

async function fetch(input, init) {
  const request = new Request(input, init)
  return send(request, request.url, false)
}

const decodeRequest = (fields) => fill(new Request('http://localhost'), fields)

function encodeResponse(response) {
  if (!(response instanceof Response)) throw new TypeError('An endpoint must return a Response')
  return { status: response.status, ...encodeBody(response) }
}

return { fetch, Request, Response, Headers, Blob, send, decodeRequest, encodeResponse }
