// Simulates the tabs of a browser and a server's change feed. Time passes only in `advance`, and
// events are delivered in a fixed order, so tests are deterministic.
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import vm from 'node:vm'
import { transformSync } from 'esbuild'

const source = readFileSync(new URL('../client.js', import.meta.url), 'utf8')
const { code } = transformSync(source, { format: 'iife', globalName: 'trellis' })

export class FakeBrowser {
  now = 0
  tasks = new Set() // { tab, at, run }, in the order of their creation
  channels = new Set()
  locks = new Map() // queues by name; the first request holds the lock
  streams = new Set()
  requests = 0
  entities = new Map()
  users = new Map() // by token
  isDown = false
  isLagging = false // whether the server withholds changes from open streams

  /** Runs all tasks that are due within `ms` milliseconds, except those of paused tabs. */
  async advance(ms = 0) {
    const end = this.now + ms
    for (;;) {
      await new Promise(setImmediate)
      let next
      for (const task of this.tasks)
        if (!task.tab.isPaused && task.at <= end && !(next?.at <= task.at)) next = task
      if (!next) break
      this.tasks.delete(next)
      this.now = Math.max(this.now, next.at)
      next.run()
    }
    this.now = end
  }

  schedule(tab, run, delay = 0) {
    const task = { tab, at: this.now + delay, run }
    this.tasks.add(task)
    return task
  }

  /** Opens a tab. `globals` replaces its global variables, and `rewrite` changes the client. */
  open({ user, options, globals, rewrite = (text) => text } = {}) {
    const tab = { events: new EventTarget(), minDelay: 0 }
    const context = vm.createContext({ ...this.globalsOf(tab), ...globals })
    tab.trellis = vm.runInContext(rewrite(code) + ';trellis', context)
    tab.app = new tab.trellis.App('http://server/acme/todo', options)
    tab.emit = (type) => tab.events.dispatchEvent(new Event(type))
    tab.signIn = (uuid) => {
      const token = 'token-' + this.users.size
      this.users.set(token, uuid)
      return tab.app.session.save({ token, user: { uuid }, expires: 1e15, renew: 1e15 })
    }
    // A crashed tab runs no code, but the browser releases its locks and connections.
    tab.crash = () => {
      tab.isPaused = true
      for (const [name, queue] of this.locks)
        for (const request of [...queue]) if (request.tab === tab) this.release(name, request)
      for (const stream of this.streams) if (stream.tab === tab) this.streams.delete(stream)
    }
    tab.live = (collection, limit) => {
      const query = tab.app.collection(collection)
      const seen = { calls: [], errors: [] }
      seen.stop = (limit ? query.limit(limit) : query).live(
        (all) =>
          seen.calls.push(
            (seen.all = all)
              .map(({ uuid }) => uuid)
              .sort()
              .join(''),
          ),
        (error) => seen.errors.push(error),
      )
      return seen
    }
    if (user) tab.signIn(user)
    return tab
  }

  globalsOf(tab) {
    const browser = this
    const start = (repeats) => (run, delay, argument) => {
      const timer = {}
      const arm = () => (timer.task = this.schedule(tab, fire, Math.max(delay, tab.minDelay)))
      const fire = () => {
        if (repeats) arm()
        run(argument)
      }
      arm()
      return timer
    }
    const cancel = (timer) => this.tasks.delete(timer?.task)
    return {
      ...{
        AbortController,
        Blob,
        Response,
        TextDecoder,
        TextEncoder,
        URL,
        queueMicrotask,
        console,
      },
      document: {},
      isSecureContext: true,
      Date: { now: () => this.now },
      setTimeout: start(false),
      setInterval: start(true),
      clearTimeout: cancel,
      clearInterval: cancel,
      addEventListener: (type, listener) => tab.events.addEventListener(type, listener),
      removeEventListener: (type, listener) => tab.events.removeEventListener(type, listener),
      crypto: {
        subtle: {
          digest: async (_, data) =>
            new Uint8Array(createHash('sha256').update(data).digest()).buffer,
        },
      },
      navigator: { locks: { request: (...args) => this.requestLock(tab, ...args) } },
      fetch: (url, init) => this.fetch(tab, url, init),
      BroadcastChannel: class {
        constructor(name) {
          browser.channels.add(Object.assign(this, { name, tab }))
        }
        close() {
          browser.channels.delete(this)
        }
        postMessage(message) {
          if (!browser.channels.has(this)) throw new Error('the channel is closed')
          for (const other of browser.channels) {
            if (other === this || other.name !== this.name) continue
            const data = structuredClone(message)
            browser.schedule(
              other.tab,
              () => browser.channels.has(other) && other.onmessage?.({ data }),
            )
          }
        }
      },
    }
  }

  requestLock(tab, name, { steal, signal }, callback) {
    return new Promise((resolve, reject) => {
      const queue = this.locks.get(name) ?? this.locks.set(name, []).get(name)
      const request = { tab }
      request.abort = () => this.schedule(tab, () => reject(new DOMException('', 'AbortError')))
      request.grant = () => {
        request.isGranted = true
        this.schedule(tab, async () => {
          resolve(await callback())
          this.release(name, request)
        })
      }
      signal?.addEventListener('abort', () => {
        if (request.isGranted) return
        this.release(name, request)
        request.abort()
      })
      if (steal) queue.splice(0, 1, request)[0]?.abort()
      else queue.push(request)
      if (queue[0] === request) request.grant()
    })
  }

  release(name, request) {
    const queue = this.locks.get(name)
    const index = queue.indexOf(request)
    if (index >= 0) queue.splice(index, 1)
    if (index === 0) queue[0]?.grant()
  }

  /** Creates an entity. If `owner` is set, only that user can read it. */
  create(collection, uuid, owner) {
    const entity = { uuid, collection, owner, created: this.entities.size }
    this.entities.set(uuid, entity)
    if (!this.isLagging) for (const stream of this.streams) stream.send([entity])
  }

  /** Ends all streams, as a restart of the server does. */
  disconnect() {
    for (const stream of this.streams) stream.close()
  }

  async fetch(tab, url, { headers, signal }) {
    this.requests++
    signal.throwIfAborted()
    if (this.isDown) throw new TypeError('connection refused')
    const on = new URL(url).searchParams.getAll('on')
    const reject = (status, body) => new Response(JSON.stringify(body), { status })
    const token = headers.Authorization?.slice('Bearer '.length)
    const user = this.users.get(token)
    if (token && !user) return reject(401, { error: 'auth_bad_access_token' })
    if (on.length > 32) return reject(400, { error: 'illegal_argument' })
    if (on.includes('secrets'))
      return reject(401, { error: 'unauthorized', on: on.indexOf('secrets') })
    const failing = on.findIndex((query) => query.startsWith('_functions/fail:'))
    if (failing >= 0) return reject(400, { error: 'rejected', reason: 'closed', on: failing })

    let body
    const stream = { tab, on }
    const write = (action) => this.schedule(tab, () => signal.aborted || action())
    stream.send = (entities, reset) => {
      const changes = on.flatMap((query, i) =>
        entities
          .filter((e) => e.collection === query.split(':')[0] && (e.owner ?? user) === user)
          .map((set) => ({ on: i, set, index: query.includes('limit') ? 0 : undefined })),
      )
      for (const [i, query] of on.entries())
        if (query.startsWith('_functions/count:'))
          changes.push({ on: i, rows: [this.entities.size] })
      const text = `id: 1\ndata: ${JSON.stringify({ reset, changes, more: false })}\n\n`
      write(() => body.enqueue(new TextEncoder().encode(text)))
    }
    stream.close = () => this.streams.delete(stream) && write(() => body.close())
    signal.addEventListener('abort', () => {
      this.streams.delete(stream)
      body.error(signal.reason)
    })
    this.streams.add(stream)
    stream.send([...this.entities.values()], true)
    const readable = new ReadableStream({ start: (controller) => (body = controller) })
    return new Response(readable)
  }
}
