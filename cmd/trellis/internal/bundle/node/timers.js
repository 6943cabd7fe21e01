// A timer never keeps a run alive, so ref and unref only record their state.
class Timer {
  #hasRef = true
  #start
  #id
  constructor(start) {
    this.#start = start
    this.#id = start()
  }
  ref() {
    this.#hasRef = true
    return this
  }
  unref() {
    this.#hasRef = false
    return this
  }
  hasRef() {
    return this.#hasRef
  }
  refresh() {
    clearTimeout(this.#id)
    this.#id = this.#start()
    return this
  }
  [Symbol.toPrimitive]() {
    return this.#id
  }
}

const immediates = new WeakSet() // neither run nor cleared

function setImmediate(callback, ...args) {
  const run = () => immediates.delete(immediate) && callback(...args)
  const immediate = new Timer(() => {
    try {
      return setTimeout(run)
    } catch {
      // Only actions and endpoints have timers. Other code has no events to yield to.
      queueMicrotask(run)
    }
  })
  immediates.add(immediate)
  return immediate
}

module.exports = {
  setTimeout: (...args) => new Timer(() => setTimeout(...args)),
  setInterval: (...args) => new Timer(() => setInterval(...args)),
  setImmediate,
  clearTimeout: (timer) => clearTimeout(timer),
  clearInterval: (timer) => clearInterval(timer),
  clearImmediate: (immediate) => void immediates.delete(immediate),
  get promises() {
    return require('node:timers/promises')
  },
}
