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

function addTimer(repeats, callback, delay, args) {
  if (typeof callback !== 'function') throw new TypeError('The callback must be a function')
  const id = ++lastTimer
  delay = Math.min(Math.max(Math.ceil(delay) || 0, repeats ? 1 : 0), 2 ** 31)
  timers.set(id, { id, repeats, delay, due: Date.now() + delay, run: () => callback(...args) })
  try {
    arm()
  } catch {
    timers.delete(id)
    throw new Error(
      'Timers are not available here, nor is the network: use them in the handler of an action or an endpoint',
    )
  }
  return id
}

const setTimeout = (callback, delay, ...args) => addTimer(false, callback, delay, args)
const setInterval = (callback, delay, ...args) => addTimer(true, callback, delay, args)

function clearTimeout(id) {
  if (timers.delete(Number(id))) arm()
}

// Handles a response, or runs one timer, so that promise jobs run between timers. A response is
// one line of JSON, followed by the body if it was requested as text.
function dispatch(payload) {
  if (payload) {
    const end = payload.indexOf('\n')
    const event = JSON.parse(payload.slice(0, end))
    event.text = payload.slice(end + 1)
    requests.get(event.id)?.(event)
    if (!event.more) requests.delete(event.id)
    return
  }
  const first = earliest()
  const isDue = first && first.due <= Date.now()
  if (isDue && first.repeats) first.due = Date.now() + first.delay
  else if (isDue) timers.delete(first.id)
  arm()
  if (isDue) first.run()
}

// Buffers the chunks of a response as they arrive. The host limits their total size, or waits for
// a "read" before it sends more.
class Download {
  #id
  #chunks = []
  #finish // returns or throws the outcome, once it is known
  #wake
  constructor(id) {
    this.#id = id
    this.cancel = () => void host('cancel', id)
  }
  push(chunk) {
    if (!this.#finish) this.#chunks.push(chunk)
    this.#wake?.()
  }
  end(finish) {
    this.#finish ??= finish
    this.#wake?.()
  }
  async next() {
    while (!this.#chunks.length && !this.#finish) {
      host('read', this.#id)
      await new Promise((wake) => (this.#wake = wake))
    }
    return this.#chunks.shift() ?? this.#finish()
  }
}

// The host receives a request body in chunks, because encoding it whole needs several copies.
const bodyChunkBytes = 256 << 10

// Sends a request, whose body is a Uint8Array, to the host, and resolves with its first event. If
// more events follow, the source of that event yields their bodies.
function exchange({ body, ...request }, signal) {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) throw signal.reason
    for (let start = 0; start < body?.length; start += bodyChunkBytes)
      host('body', body.subarray(start, start + bodyChunkBytes).toBase64())
    const id = host('fetch', JSON.stringify(request), TypeError)
    let download
    const fail = (error) => (download ? download.end(() => Promise.reject(error)) : reject(error))
    const onAbort = () => {
      host('cancel', id)
      fail(signal.reason)
    }
    signal?.addEventListener('abort', onAbort)
    requests.set(Number(id), (event) => {
      if (!event.more) signal?.removeEventListener('abort', onAbort)
      // Packages retry only if the message is exactly that of a known runtime.
      if (event.network) fail(new TypeError('fetch failed', { cause: new Error(event.error) }))
      else if (event.error) fail(new TypeError(`fetch failed: ${event.error}`))
      else if (!download) {
        if (event.more) event.source = download = new Download(id)
        resolve(event)
      } else if (event.more) download.push(Uint8Array.fromBase64(event.body))
      else download.end(() => {})
    })
  })
}

return { setTimeout, setInterval, clearTimeout, clearInterval: clearTimeout, dispatch, exchange }
