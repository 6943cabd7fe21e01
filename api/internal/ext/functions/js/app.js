// The client for ctx.app. The host supplies the application and the credentials.
import { optionalToken, rejectSurplus } from 'trellis:arguments'
import * as client from 'trellis:client'
import { checkClientCalls } from 'trellis:clientarguments'
import { host, preload, require } from 'trellis:host'

// A placeholder, which the function fetch below removes from each request.
const base = 'http://localhost/this/application'

// Only files use the Fetch API, whose conversions cost more than a typical request.
async function fetch(target, init) {
  const url = target.slice(base.length).replace(/[^!-~]+/g, encodeURIComponent)
  const { method, headers, body, signal } = init
  if (typeof body === 'object' || headers.Accept) {
    const { Request, send } = require('http')
    return send(new Request(base, init), url, true)
  }
  const request = {
    app: true,
    text: true,
    method: method.toUpperCase(),
    url,
    headers: Object.entries(headers),
    body: body && new TextEncoder().encode(body),
  }
  const { status, headers: pairs, text } = await require('loop').exchange(request, signal)
  const values = new Map(pairs)
  return {
    ok: status < 300,
    status,
    headers: { get: (name) => values.get(name.toLowerCase()) ?? null },
    text: () => text,
  }
}

// Makes all clients build their links from the application's public URL instead of the placeholder.
function usePublicUrl(transport) {
  const get = () => host('publicUrl', '')
  Object.defineProperty(Object.getPrototypeOf(transport), 'baseUrl', { get })
  Object.defineProperty(client.App.prototype, 'url', { get })
  client.App.prototype.toJSON = () => null // Serializing ctx must not throw if the URL is unknown.
}

// Gives the errors of all clients the stack of the call that has sent the request. An error is
// created after an await, when its own stack no longer has a frame of the function.
function keepCallStacks(session) {
  const prototype = Object.getPrototypeOf(session)
  const { send } = prototype
  prototype.send = function (...args) {
    const limit = Error.stackTraceLimit
    Error.stackTraceLimit = 20 // The client and its checks can use all of the default 10 frames.
    const call = new Error()
    Error.stackTraceLimit = limit
    return send.apply(this, args).catch((error) => {
      if (error instanceof client.TrellisError) error.stack = call.stack
      throw error
    })
  }
}

function connect() {
  for (const name of ['blob', 'encoding', 'loop', 'url']) require(name) // The client uses them.
  preload()
  const app = new client.App(base, { fetch })
  app.session.transport.hasOwnTimeout = true // The server ends each request at its deadline.
  usePublicUrl(app.session.transport)
  keepCallStacks(app.session)
  Object.getPrototypeOf(app.users.find``).toJSON = () => {
    throw new TypeError('The query was not run: call all(), first() or take(), and await it')
  }
  Object.getPrototypeOf(app.users.aggregate``).toJSON = () => {
    throw new TypeError('The query was not run: call rows(), and await it')
  }
  checkClientCalls(app)
  const request = app.request.bind(app)
  // The client would treat the host's error as a network failure, and retry.
  app.request = async (method, path, ...rest) => {
    if (!/^(\/[^#]*)?$/.test(path))
      throw new TypeError('Invalid path: must start with a slash and have no fragment')
    return request(method, path, ...rest)
  }
  return app
}

// The instance is part of the snapshot, so every run starts with an unused copy.
export const app = client.App && connect()

// Implements ctx.client. It does not retry, so that the caller learns of a rate limit immediately.
export function connectAs(token, ...surplus) {
  optionalToken(token)
  rejectSurplus('client', surplus)
  const app = new client.App(base, {
    token: token ? encodeURIComponent(token) : undefined,
    retryTimeout: 0,
    fetch: (target, init) =>
      fetch(target, { ...init, headers: { ...init.headers, 'X-Trellis-Nested': 'true' } }),
  })
  app.session.transport.hasOwnTimeout = true
  return app
}
