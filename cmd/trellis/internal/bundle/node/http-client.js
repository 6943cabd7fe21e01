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
  // In Node.js, these options of an agent replace those of its requests.
  for (const name of ['host', 'port'])
    if (options.agent?.options?.[name])
      throw new Error(`an agent cannot use ${name}; set it in the options of the request`)
}

// Returns the origin that the options name. The URL parser would silently cut off or rewrite an
// invalid host or port, and so send the request elsewhere.
function originOf(options) {
  const { protocol, agent } = options
  if (protocol !== 'http:' && protocol !== 'https:')
    throw new TypeError(`protocol must be http: or https: (got ${protocol})`)
  if (agent?.protocol && agent.protocol !== protocol)
    throw new TypeError(`the protocol of the agent must be ${protocol} (got ${agent.protocol})`)

  const port = options.port || options.defaultPort || agent?.defaultPort
  if (port && !(/^\d+$/.test(port) && port >= 1 && port <= 65535))
    throw new RangeError(`port must be an integer from 1 to 65535 (got ${port})`)

  const host = hostOf(options)
  const isIPv6 = /^[\da-f.]*:[\da-f.]*:[\da-f:.]*$/i.test(host)
  const origin = `${protocol}//${isIPv6 ? `[${host}]` : host}:${port || ''}`
  const isValid =
    typeof host === 'string' &&
    URL.canParse(origin) &&
    (isIPv6 || (/^[\w.-]+$/.test(host) && new URL(origin).hostname === host.toLowerCase()))
  if (!isValid)
    throw new TypeError(
      `hostname must be an ASCII host name or an IP address, without a port (got ${JSON.stringify(host)})`,
    )
  return new URL(origin).origin
}

const hostOf = (options) => options.hostname || options.host || 'localhost'

// Node.js sends a path unchanged, so this rejects one that fetch would turn into another.
function checkPath(path) {
  const reject = (rule) => {
    throw new TypeError(`path must ${rule} (got ${JSON.stringify(path)})`)
  }
  if (typeof path !== 'string' || path[0] !== '/') reject('start with "/"')
  const [pathname] = path.split('?')
  if (/[^!-~]|#/.test(path) || pathname.includes('\\'))
    reject('percent-encode spaces, "#", "\\", and control and non-ASCII characters')
  if (/\/(\.|%2e){1,2}(\/|$)/i.test(pathname)) reject('not have "." or ".." segments')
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
  #origin
  #headers = new Map()
  #chunks = []
  #controller = new AbortController()
  #timer
  constructor(options, callback) {
    super({ autoDestroy: false, signal: options.signal })
    checkOptions(options)
    this.#origin = originOf(options)
    this.host = hostOf(options)
    this.protocol = options.protocol
    this.method = (options.method || 'GET').toUpperCase()
    this.path = options.path || '/'
    checkPath(this.path)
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
    const { path } = this // The caller may have changed it.
    checkPath(path)
    const headers = new Headers()
    for (const [name, values] of this.#headers)
      if (!connectionHeaders.includes(name))
        for (const value of [values].flat()) headers.append(name, value)
    const body = Buffer.concat(this.#chunks)
    const response = await fetch(this.#origin + path, {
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

// Node.js treats every object with these properties as a URL, unless it comes from url.parse.
const isUrl = (value) =>
  value?.href && value.protocol && value.auth === undefined && value.path === undefined

function urlOptions(url) {
  const { protocol, port, pathname, search, username, password } = url
  const options = {
    ...url,
    protocol,
    hostname: url.hostname?.replace(/^\[(.*)\]$/, '$1'),
    port,
    path: `${pathname || ''}${search || ''}`,
  }
  if (username || password)
    options.auth = `${decodeURIComponent(username)}:${decodeURIComponent(password)}`
  return options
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
    const input = typeof args[0] === 'string' ? new URL(args[0]) : args[0]
    if (args.slice(isUrl(input) ? 2 : 1).some(Boolean))
      throw new TypeError('a request must have at most a URL, one object of options and a callback')
    const options = isUrl(input) ? { ...urlOptions(input), ...args[1] } : { ...input }
    options.protocol ||= protocol
    if (options.protocol !== protocol)
      throw new TypeError(`protocol must be ${protocol} (got ${options.protocol})`)
    return new ClientRequest(options, callback)
  }

  const get = (...args) => request(...args).end()
  return { Agent, ClientRequest, IncomingMessage, globalAgent: new Agent(), request, get }
}
