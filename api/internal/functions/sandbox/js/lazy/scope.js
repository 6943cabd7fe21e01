// Members of the global scope from the HTML and High Resolution Time standards.
const { EventTarget, MessageEvent, defineHandler } = require('events')

class Performance extends EventTarget {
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
  reportError: (error) => console.error(error),
}
