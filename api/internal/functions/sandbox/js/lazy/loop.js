// The guest's half of the event loop.

const timers = new Map()
const requests = new Map() // maps the number of a request to the function that takes its event
let lastTimer = 0

function earliest() {
  let first
  for (const timer of timers.values()) if (!first || timer.due < first.due) first = timer
  return first
}

function arm() {
  const first = earliest()
  host('wake', first ? String(Math.max(0, first.due - Date.now())) : '')
}

function setTimeout(callback, delay, ...args) {
  if (typeof callback !== 'function') throw new TypeError('The callback must be a function')
  const id = ++lastTimer
  const due = Date.now() + Math.min(Math.max(Math.ceil(delay) || 0, 0), 2 ** 31)
  timers.set(id, { id, due, run: () => callback(...args) })
  arm()
  return id
}

function clearTimeout(id) {
  if (timers.delete(id)) arm()
}

// Handles a response, or runs one timer, so that promise jobs run between timers. A response is
// one line of JSON, followed by the body if it was requested as text.
function dispatch(payload) {
  if (payload) {
    const end = payload.indexOf('\n')
    const event = JSON.parse(payload.slice(0, end))
    event.text = payload.slice(end + 1)
    requests.get(event.id)?.(event)
    requests.delete(event.id)
    return
  }
  const first = earliest()
  const isDue = first && first.due <= Date.now()
  if (isDue) timers.delete(first.id)
  arm()
  if (isDue) first.run()
}

const namedError = (name, message) => Object.assign(new Error(message), { name })
let abort

class AbortSignal {
  #listeners = new Set()
  aborted = false
  reason
  onabort = null

  static {
    abort = (signal, reason = namedError('AbortError', 'The operation was aborted')) => {
      if (signal.aborted) return signal
      Object.assign(signal, { aborted: true, reason })
      const event = { type: 'abort', target: signal }
      for (const listener of [signal.onabort, ...signal.#listeners])
        if (listener?.handleEvent) listener.handleEvent(event)
        else listener?.call(signal, event)
      return signal
    }
  }
  static abort(reason) {
    return abort(new AbortSignal(), reason)
  }
  static timeout(ms) {
    const signal = new AbortSignal()
    setTimeout(() => abort(signal, namedError('TimeoutError', 'The operation timed out')), ms)
    return signal
  }
  static any(sources) {
    const signal = new AbortSignal()
    for (const source of sources)
      if (source.aborted) abort(signal, source.reason)
      else source.addEventListener('abort', () => abort(signal, source.reason))
    return signal
  }
  addEventListener(type, listener) {
    if (type === 'abort') this.#listeners.add(listener)
  }
  removeEventListener(type, listener) {
    if (type === 'abort') this.#listeners.delete(listener)
  }
  throwIfAborted() {
    if (this.aborted) throw this.reason
  }
}

class AbortController {
  signal = new AbortSignal()
  abort(reason) {
    abort(this.signal, reason)
  }
}

// Sends a request to the host, and resolves with its event.
function exchange(request, signal) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted()
    const id = host('fetch', JSON.stringify(request), TypeError)
    const onAbort = () => {
      host('cancel', id)
      reject(signal.reason)
    }
    signal?.addEventListener('abort', onAbort)
    requests.set(Number(id), (event) => {
      signal?.removeEventListener('abort', onAbort)
      if (event.error) reject(new TypeError(`fetch failed: ${event.error}`))
      else resolve(event)
    })
  })
}

return { setTimeout, clearTimeout, AbortController, AbortSignal, dispatch, exchange }
