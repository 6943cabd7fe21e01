// The client of the modules http and https. It sends each request with fetch when the request ends.
const { Buffer } = require('node:buffer')
const EventEmitter = require('node:events')
const { Readable, Writable } = require('node:stream')

// Ignoring one of these options of a request or its agent would change the peer or the trust in it.
const socketOptions = 'socketPath createConnection connect addRequest lookup ca cert key pfx'

// The server manages connections and frames the body.
const connectionHeaders = ['connection', 'keep-alive', 'transfer-encoding', 'content-length']

function checkOptions(options) {
  for (const source of [options, options.agent, options.agent?.options]) {
    if (!source) continue
    const name =
      source.rejectUnauthorized === false
        ? 'rejectUnauthorized'
        : socketOptions.split(' ').find((name) => source[name])
    if (name)
      throw new Error(`a request or an agent cannot use ${name}, because functions have no sockets`)
  }
}

class IncomingMessage extends Readable {
  httpVersion = '1.1'
  complete = false
  trailers = {}
  #reader
  #request
  constructor(response, request) {
    super()
    this.#reader = response.body?.getReader()
    this.#request = this.req = request
    this.statusCode = response.status
    this.statusMessage = response.statusText
    this.headers = Object.fromEntries(response.headers)
    if (this.headers['set-cookie']) this.headers['set-cookie'] = response.headers.getSetCookie()
    if (this.headers['content-encoding'] === 'gzip') {
      // fetch has decoded the body.
      delete this.headers['content-encoding']
      delete this.headers['content-length']
    }
    this.rawHeaders = Object.entries(this.headers).flatMap(([name, values]) =>
      [values].flat().flatMap((value) => [name, value]),
    )
  }
  setTimeout(delay, callback) {
    this.#request.setTimeout(delay, callback)
    return this
  }
  _read() {
    Promise.resolve(this.#reader?.read()).then(
      (result) => {
        this.#request.setTimeout(this.#request.timeout)
        this.complete = !result?.value
        this.push(result?.value ?? null)
      },
      (error) => this.destroy(error),
    )
  }
  _destroy(error, callback) {
    this.#request.destroy()
    callback(error)
  }
}

class ClientRequest extends Writable {
  #url
  #headers = new Map()
  #chunks = []
  #controller = new AbortController()
  #timer
  constructor(options, callback) {
    super({ autoDestroy: false, signal: options.signal })
    checkOptions(options)
    const host = options.hostname || options.host?.replace(/^([^:]*):\d+$/, '$1') || 'localhost'
    this.host = host.includes(':') && host[0] !== '[' ? `[${host}]` : host
    this.protocol = options.protocol
    this.method = (options.method || 'GET').toUpperCase()
    this.path = options.path || '/'
    // Any other path would become a part of the host.
    if (this.path[0] !== '/') throw new TypeError(`path must start with "/" (got ${this.path})`)
    this.#url = new URL(`${this.protocol}//${this.host}`)
    this.#url.port = options.port || ''
    if (options.auth)
      this.setHeader('authorization', `Basic ${Buffer.from(options.auth).toBase64()}`)
    for (const [name, value] of Object.entries(options.headers ?? {})) this.setHeader(name, value)
    if (callback) this.once('response', callback)
    this.setTimeout(options.timeout ?? options.agent?.options?.timeout)
  }
  setHeader(name, value) {
    this.#headers.set(name.toLowerCase(), value)
    return this
  }
  getHeader(name) {
    return this.#headers.get(name.toLowerCase())
  }
  getHeaders() {
    return Object.fromEntries(this.#headers)
  }
  hasHeader(name) {
    return this.#headers.has(name.toLowerCase())
  }
  removeHeader(name) {
    this.#headers.delete(name.toLowerCase())
  }
  setTimeout(delay, callback) {
    if (callback) this.once('timeout', callback)
    clearTimeout(this.#timer)
    this.timeout = delay
    if (delay && !this.destroyed) this.#timer = setTimeout(() => this.emit('timeout'), delay)
    return this
  }
  abort() {
    this.aborted = true
    this.emit('abort')
    this.destroy()
  }
  _write(chunk, encoding, callback) {
    this.#chunks.push(chunk)
    callback()
  }
  _final(callback) {
    this.#send().catch((error) => this.destroy(error))
    callback()
  }
  _destroy(error, callback) {
    clearTimeout(this.#timer)
    if (!this.res?.complete) this.#controller.abort(error ?? undefined)
    if (!this.res) error ??= Object.assign(new Error('socket hang up'), { code: 'ECONNRESET' })
    callback(error)
  }
  async #send() {
    const headers = new Headers()
    for (const [name, values] of this.#headers)
      if (!connectionHeaders.includes(name))
        for (const value of [values].flat()) headers.append(name, value)
    const body = Buffer.concat(this.#chunks)
    const response = await fetch(this.#url.origin + this.path, {
      method: this.method,
      headers,
      body: body.length ? body : undefined,
      redirect: 'manual',
      signal: this.#controller.signal,
    })
    this.res = new IncomingMessage(response, this)
    if (!this.emit('response', this.res)) this.res.resume()
  }
}

function urlOptions(url) {
  const { protocol, hostname, port, pathname, search, username, password } = new URL(url)
  const auth = (username || password) && decodeURIComponent(`${username}:${password}`)
  return { protocol, hostname, port, path: pathname + search, auth }
}

module.exports = (protocol, defaultPort) => {
  // The server pools connections, so an agent only holds options. Packages call the constructor
  // without new, which a class would reject.
  function Agent(options) {
    return Object.assign(this ?? new Agent(), { options: { ...options }, protocol, defaultPort })
  }
  Object.setPrototypeOf(Agent.prototype, EventEmitter.prototype)
  Agent.prototype.destroy = function () {
    this.removeAllListeners()
  }

  function request(...args) {
    const callback = typeof args.at(-1) === 'function' ? args.pop() : undefined
    if (typeof args[0] === 'string' || args[0] instanceof URL) args[0] = urlOptions(args[0])
    const options = Object.assign({}, ...args)
    options.protocol ||= protocol
    if (options.protocol !== protocol)
      throw new TypeError(`protocol must be ${protocol} (got ${options.protocol})`)
    return new ClientRequest(options, callback)
  }

  const get = (...args) => request(...args).end()
  return { Agent, ClientRequest, IncomingMessage, globalAgent: new Agent(), request, get }
}
