// REST API client and session state. The portal uses only the public REST API.

// The portal is served one path segment below the API root.
const root = new URL('..', location.href)
const storageKey = 'trellis-portal'

/**
 * An error response from the API. The status is 0 if no response was received. data is the
 * deployment whose failure the response reports, if any.
 */
export class ApiError extends Error {
  constructor(status, code, message, mfaToken, data, entities) {
    super(message)
    this.status = status
    this.code = code
    this.mfaToken = mfaToken
    this.data = data
    this.entities = entities
  }
}

/** Returns the error for a request that got no response. */
export const unreachable = () =>
  new ApiError(
    0,
    'unreachable',
    'Cannot reach the server. It may be restarting, or the network may be down.',
  )

/**
 * The decoded body of a response. Its members depend on the route, and are not checked.
 * @typedef {Record<string, any>} ResponseBody
 */

/**
 * An entity. Its other properties are defined by the application.
 * @typedef {{uuid: string, [property: string]: unknown}} StoredEntity
 */

/**
 * The signed-in administrator.
 * @typedef {object} Administrator
 * @property {string} uuid
 * @property {string} username
 * @property {string} [name]
 * @property {string} [email]
 * @property {Record<string, {name: string, applications: Record<string, string>}>} [organizations]
 */

/**
 * The current session, or null. All tabs share it. The access token is stored in an HttpOnly cookie
 * that the server can decrypt only with the session key.
 * @type {{key: string, expires: number, user: Administrator} | null}
 */
let session = loadSession()
const watchers = { session: new Set(), requestLog: new Set(), write: new Set() }
const notify = (event) => watchers[event].forEach((f) => f())

function loadSession() {
  try {
    const s = JSON.parse(localStorage.getItem(storageKey))
    if (s?.key && s.expires > Date.now()) return s
    localStorage.removeItem(storageKey)
  } catch {}
  return null
}

function setSession(s) {
  session = s
  if (s) localStorage.setItem(storageKey, JSON.stringify(s))
  else localStorage.removeItem(storageKey)
  notify('session')
}

addEventListener('storage', (e) => {
  if (e.key === storageKey) {
    session = loadSession()
    if (session) mfaToken = undefined
    notify('session')
  }
})

/** Notifies the 'write' watchers, for example after a background task has changed data. */
export const notifyWrite = () => notify('write')

export const currentSession = () => session

/**
 * Calls f on every event of the given type: 'session', 'requestLog' or 'write' (a successful write
 * request). Returns a function that unsubscribes.
 */
export function watch(event, f) {
  watchers[event].add(f)
  return () => watchers[event].delete(f)
}

// The mfa_token of a sign-in that is waiting for a second factor. It is never stored.
/** @type {string | undefined} */
let mfaToken

/** Reports whether a sign-in is waiting for signInWithCode. */
export const needsCode = () => !!mfaToken

/** Abandons a sign-in that is waiting for a second factor. */
export function cancelSignIn() {
  mfaToken = undefined
  notify('session')
}

/**
 * Starts a session. The credentials are the request body for POST /management/token. If the account
 * has a second factor, there is no session yet, and needsCode returns true.
 */
export async function signIn(credentials) {
  const key = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) =>
    byte.toString(16).padStart(2, '0'),
  ).join('')
  let grant
  try {
    grant = await request('POST', '/management/token', { body: credentials, secret: true, key })
  } catch (e) {
    if (!e.mfaToken) throw e
    mfaToken = e.mfaToken
    return setSession(null)
  }
  await request('GET', '/management/me', { key, quiet: true }).catch((e) => {
    if (e.status === 401)
      throw new ApiError(
        0,
        '',
        'The browser did not store the session cookie. Allow cookies for this site.',
      )
  })
  startSession(key, grant)
}

function startSession(key, grant) {
  const { expires_in, user } = grant
  mfaToken = undefined
  setSession({ key, expires: Date.now() + expires_in * 1000, user })
}

/** Completes a sign-in with a code from the authenticator app or a recovery code. */
export const signInWithCode = (code) =>
  signIn({ grant_type: 'mfa', mfa_token: mfaToken, mfa_code: code })

/**
 * Enables the second factor that is being set up, and returns the recovery codes. The server revokes
 * all tokens and stores a new one in the cookie.
 */
export async function confirmSecondFactor(code) {
  const { key } = session
  const grant = await request('PUT', '/management/users/me/_mfa', {
    body: { mfa_code: code },
    secret: true,
  })
  startSession(key, grant)
  return grant.recovery_codes
}

/**
 * Revokes the token and deletes the cookie. If the server is unreachable, the cookie remains but is
 * unusable, because its key is discarded.
 */
export async function signOut() {
  await request('PUT', `/management/users/${session.user.uuid}/revoketoken`, {
    signal: AbortSignal.timeout(3000),
    quiet: true,
  }).catch(() => {})
  setSession(null)
  clearRequestLog()
}

/** Reloads the current user, including their organizations and applications. */
export async function refreshUser() {
  const { user } = await request('GET', '/management/me')
  if (session?.user.uuid === user.uuid) setSession({ ...session, user })
}

/** Reports whether the current user is the superuser. */
export const isSuperuser = () => session?.user.uuid === '00000000-0000-0000-0000-000000000002'

export const segment = encodeURIComponent

/** Converts an application's path, /org/app, to its path in the management API. */
export const managementPath = (path) => path.replace(/^\/(.*)\//, '/management/orgs/$1/apps/')

/** The URL of the API, without a trailing slash. */
export const serverURL = root.href.replace(/\/$/, '')

const builtInCollections =
  /^(activities|assets|counters|devices|events|folders|groups|notifications|notifiers|queues|receipts|roles|users)$/

// The current application's collections by name, as last passed to collectionsOf.
/** @type {Record<string, {name: string, builtIn?: boolean, count?: number}>} */
let listed = {}

/** Reports whether the server defines the collection with the given name. */
export const isBuiltIn = (name) => listed[name]?.builtIn ?? builtInCollections.test(name)

/** Returns the collections in a response to GET /{org}/{app}, sorted by name. */
export function collectionsOf(response) {
  if (!response) return []
  listed = response.entities[0]?.metadata.collections ?? {}
  return Object.values(listed).sort((a, b) => (a.name < b.name ? -1 : 1))
}

/**
 * @typedef {object} LoggedRequest
 * @property {string} method
 * @property {string} url
 * @property {string | Blob | FormData} [body]
 * @property {Record<string, string>} [headers]
 * @property {boolean} [file] whether the browser saves the response as a file
 * @property {number} [startedAt]
 * @property {number} [status] undefined while the request is in flight, and 0 if it got no response
 * @property {number} [duration] in milliseconds
 */

/**
 * The current page's requests, oldest first. The portal displays them as curl commands.
 * @type {LoggedRequest[]}
 */
export let requestLog = []
export function clearRequestLog() {
  requestLog = []
  notify('requestLog')
}
// Appends an entry to the request log. A repeated GET request replaces the earlier entry.
function logRequest(entry) {
  requestLog = [
    ...requestLog
      .filter((old) => old.method !== 'GET' || entry.method !== 'GET' || old.url !== entry.url)
      .slice(-39),
    entry,
  ]
  notify('requestLog')
}

// Path prefix under which the API accepts the session cookie.
const sessionPrefix = '/portal/api'

function buildURL(path, query = {}) {
  // Users can choose these as names and connection verbs. A browser resolves them even if they are
  // percent-encoded, so the request would affect another resource.
  if (/\/\.\.?(\/|$)/.test(path))
    throw new ApiError(0, '', 'A browser cannot send the name “.” or “..”. Use curl --path-as-is.')
  const url = new URL(root.pathname.replace(/\/$/, '') + path, root)
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined && value !== '' && value !== false) url.searchParams.set(name, value)
  }
  return url
}

/**
 * Sends a request and returns the decoded response body. Throws an ApiError if the request fails.
 * Options:
 * - query: an object of query parameters
 * - body: a Blob, or a value to encode as JSON
 * - headers, signal: passed to fetch
 * - key: overrides the session key
 * - anonymous: sends the request without the session, for the public routes that precede a sign-in
 * - as: 'blob' returns the response as a Blob; use it only for small files
 * - secret: omits the body from the request log, because it contains credentials
 * - quiet: omits the request from the request log
 */
export async function request(method, path, options = {}) {
  const url = buildURL(path, options.query)
  const headers = { Accept: options.as === 'blob' ? '*/*' : 'application/json', ...options.headers }
  const key = options.key ?? session?.key
  if (!options.anonymous) headers['X-Portal-Key'] = key
  let body = options.body
  if (body !== undefined && !(body instanceof Blob)) {
    body = stringify(body)
    headers['Content-Type'] = 'application/json'
  }
  const entry = {
    method,
    url: url.href,
    body: options.secret ? '{…}' : body,
    headers: options.headers,
    startedAt: performance.now(),
  }
  if (!options.quiet) logRequest(entry)
  let response, text
  try {
    response = await fetch(
      options.anonymous ? url : buildURL(sessionPrefix + path, options.query),
      {
        method,
        headers,
        body,
        signal: options.signal,
      },
    )
    if (response.ok && options.as === 'blob') return await response.blob()
    text = await response.text()
  } catch (e) {
    if (e.name === 'AbortError') throw e
    throw unreachable()
  } finally {
    entry.status = response?.status ?? 0
    entry.duration = performance.now() - entry.startedAt
    if (!options.quiet) notify('requestLog')
  }
  let result = {}
  try {
    result = text ? parse(text) : {}
  } catch {
    if (response.ok) return { text }
  }
  if (response.ok && method !== 'GET') notify('write')
  if (response.ok) return result
  endRejectedSession(key, response.status, result.error)
  throw new ApiError(
    response.status,
    result.error ?? 'http_' + response.status,
    result.error_description ?? response.statusText,
    result.mfa_token,
    result.data,
    result.entities,
  )
}

/** Ends the session with the given key if an error response shows that its token is invalid. */
function endRejectedSession(key, status, code) {
  if (status === 401 && key === session?.key && /token/.test(code ?? '')) setSession(null)
}

/**
 * Calls write with a JavaScript client for the application at appPath, and returns its result.
 * Converts the client's errors to ApiErrors. The second argument is the equivalent request for the
 * request log, with a path that is relative to the application.
 */
export async function withClient(appPath, { method, path, query, body }, write) {
  const key = session?.key
  const url = buildURL(appPath + path, query).href
  /** @type {LoggedRequest} */
  const entry = { method, url, body, startedAt: performance.now() }
  const { App, TrellisError } = await import('client').catch(() => {
    throw unreachable()
  })
  // The client's option "fetch" cannot add the key, because uploads use XMLHttpRequest.
  class SessionApp extends App {
    send(method, path, message = {}) {
      const headers = { ...message.headers, 'X-Portal-Key': key }
      // @ts-expect-error The declarations omit this internal method.
      return super.send(method, path, { ...message, headers })
    }
  }
  const store = { getItem: () => null, setItem() {}, removeItem() {} }
  const app = new SessionApp(buildURL(sessionPrefix + appPath), { store })
  logRequest(entry)
  try {
    const result = await write(app)
    entry.status = 200
    notify('write')
    return result
  } catch (e) {
    entry.status = e.status ?? 0
    // The client rejects invalid properties with a TypeError.
    if (e instanceof TypeError) throw new ApiError(0, '', e.message)
    if (!(e instanceof TrellisError)) throw e
    endRejectedSession(key, e.status, e.code)
    throw e.status ? new ApiError(e.status, e.code, e.message) : unreachable()
  } finally {
    entry.duration = performance.now() - entry.startedAt
    notify('requestLog')
  }
}

/**
 * Starts a browser download, which streams to disk and continues after the user leaves the page.
 * Downloads cannot carry custom headers, so the session key is sent as the first query parameter.
 * The key is useless without the cookie. If the server rejects the request, onError is called with
 * an ApiError.
 */
export function download(path, query, onError) {
  logRequest({ method: 'GET', url: buildURL(path, query).href, file: true })
  const frame = document.createElement('iframe')
  frame.hidden = true
  // The load event fires only if the response is displayed instead of saved, which means an
  // error.
  frame.onload = () => {
    let result = {}
    try {
      result = JSON.parse(frame.contentDocument.body.textContent)
    } catch {}
    onError(
      new ApiError(0, result.error, result.error_description ?? 'The download failed. Try again.'),
    )
    frame.remove()
  }
  frame.src = buildURL(sessionPrefix + path, { portal_key: session.key, ...query }).href
  document.documentElement.append(frame)
}

/**
 * Returns the curl command for a request log entry.
 * @param {LoggedRequest} entry
 */
export function curl({ method, url, body, headers = {}, file }) {
  const shellQuote = (text) => "'" + text.replaceAll("'", `'\\''`) + "'"
  const parts = ['curl', shellQuote(url), '-H "Authorization: Bearer $TOKEN"']
  for (const [name, value] of Object.entries(headers))
    parts.push('-H ' + shellQuote(`${name}: ${value}`))
  if (method !== (body === undefined ? 'GET' : 'POST')) parts.push('-X ' + method)
  if (typeof body === 'string') parts.push('-d ' + shellQuote(body))
  else if (body instanceof FormData)
    parts.push('-F file=@FILE --form-string ' + shellQuote('properties=' + body.get('properties')))
  else if (body) parts.push('--data-binary @FILE')
  if (file) parts.push('-OJ')
  return parts.join(' ')
}

/**
 * Parses JSON. If the browser supports JSON.rawJSON, numbers that JavaScript would round, such as
 * 9007199254740993, are preserved exactly, and stringify writes them back unchanged.
 */
export function parse(text) {
  // If no number can lose precision, skip the reviver, which is ten times slower.
  if (!/[:,[\s]-?[\d.]+[eE]|[\d.]{16}/.test(text)) return JSON.parse(text)
  return JSON.parse(text, (_, value, context) => {
    const exact =
      typeof value !== 'number' ||
      !context?.source ||
      !JSON.rawJSON ||
      value === 0 ||
      Number.isSafeInteger(value) ||
      significantDigits(context.source) === significantDigits(value.toString())
    return exact ? value : JSON.rawJSON(context.source)
  })
}

export const stringify = (value, indent) => JSON.stringify(value, null, indent)

// Returns the significant digits of a number literal: '15' for both 1.50e3 and 1500.
const significantDigits = (number) =>
  number
    .replace(/[eE].*$/, '')
    .replace(/[-.]/g, '')
    .replace(/^0+|0+$/g, '')
