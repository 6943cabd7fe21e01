// Members of the global scope from the HTML, High Resolution Time and User Timing standards.
const { EventTarget, MessageEvent, PromiseRejectionEvent, defineHandler } = require('events')

function notifyError(error) {
  try {
    globalThis.onerror?.(`Uncaught ${String(error)}`, '', 0, 0, error)
  } catch (thrown) {
    console.error(thrown)
  }
}

const notifyRejection = (type, promise, reason) =>
  globalThis[`on${type}`](new PromiseRejectionEvent(type, { promise, reason }))

class Performance extends EventTarget {
  #entries = new Set()
  #add(entryType, name, startTime, duration, detail = null) {
    const entry = { name: `${name}`, entryType, startTime, duration, detail }
    this.#entries.add(entry)
    return entry
  }
  #clear(type, name) {
    for (const entry of this.getEntriesByType(type))
      if (name === undefined || entry.name === `${name}`) this.#entries.delete(entry)
  }
  #timeOf(mark) {
    if (typeof mark !== 'string') return mark
    const entry = this.getEntriesByName(mark, 'mark').pop()
    if (!entry) throw new DOMException(`The mark "${mark}" does not exist`, 'SyntaxError')
    return entry.startTime
  }
  mark(name, options) {
    return this.#add('mark', name, options?.startTime ?? this.now(), 0, options?.detail)
  }
  measure(name, options, endMark) {
    if (typeof options === 'string') options = { start: options }
    let { start, end = endMark, duration, detail } = options ?? {}
    start = this.#timeOf(start)
    end = this.#timeOf(end) ?? (isNaN(start + duration) ? this.now() : start + duration)
    start ??= end - (duration ?? end)
    return this.#add('measure', name, start, end - start, detail)
  }
  clearMarks(name) {
    this.#clear('mark', name)
  }
  clearMeasures(name) {
    this.#clear('measure', name)
  }
  getEntries() {
    return [...this.#entries].sort((a, b) => a.startTime - b.startTime)
  }
  getEntriesByType(type) {
    return this.getEntries().filter((entry) => entry.entryType === type)
  }
  getEntriesByName(name, type) {
    const entries = type ? this.getEntriesByType(type) : this.getEntries()
    return entries.filter((entry) => entry.name === `${name}`)
  }
  get timeOrigin() {
    return +host('$origin')
  }
  now() {
    return +host('$elapsed')
  }
  toJSON() {
    return { timeOrigin: this.timeOrigin }
  }
}

let entangle

class MessagePort extends EventTarget {
  #peer
  #closed = false
  #queue = [] // events that wait for start, which sets it to null
  static {
    defineHandler(this, 'message', (port) => port.start())
    defineHandler(this, 'messageerror')
    entangle = (a, b) => {
      a.#peer = b
      b.#peer = a
    }
  }
  #receive(event) {
    if (this.#queue) this.#queue.push(event)
    else require('loop').setTimeout(() => this.#closed || this.dispatchEvent(event))
  }
  postMessage(message, options) {
    const transfer = [...(options?.[Symbol.iterator] ? options : (options?.transfer ?? []))]
    const data = require('clone').structuredClone(message, { transfer })
    const ports = transfer.filter((item) => item instanceof MessagePort)
    if (!this.#closed) this.#peer.#receive(new MessageEvent('message', { data, ports }))
  }
  start() {
    const waiting = this.#queue ?? []
    this.#queue = null
    for (const event of waiting) this.#receive(event)
  }
  close() {
    this.#closed = true
  }
}

class MessageChannel {
  port1 = new MessagePort()
  port2 = new MessagePort()
  constructor() {
    entangle(this.port1, this.port2)
  }
}

tag(Performance, MessagePort, MessageChannel)
return {
  Performance,
  MessagePort,
  MessageChannel,
  performance: new Performance(),
  navigator: { userAgent: 'Trellis' },
  reportError(error) {
    notifyError(error)
    console.error(error)
  },
  notifyError,
  notifyRejection,
}
