// Events and aborting, from the DOM Standard. There is no tree, so an event has only one target.

let stateOf

class Event {
  #state
  static {
    stateOf = (event) => event.#state
    for (const name of [
      'type',
      'bubbles',
      'cancelable',
      'composed',
      'defaultPrevented',
      'target',
      'currentTarget',
      'timeStamp',
    ])
      Object.defineProperty(this.prototype, name, {
        get() {
          return this.#state[name]
        },
        configurable: true,
      })
    for (const target of [this, this.prototype])
      Object.assign(target, { NONE: 0, CAPTURING_PHASE: 1, AT_TARGET: 2, BUBBLING_PHASE: 3 })
  }
  constructor(type, init) {
    if (!arguments.length) throw new TypeError('An event must have a type')
    this.#state = { currentTarget: null, composed: !!init?.composed, timeStamp: +host('$elapsed') }
    this.initEvent(type, init?.bubbles, init?.cancelable)
  }
  initEvent(type, bubbles, cancelable) {
    if (this.#state.currentTarget) return
    Object.assign(this.#state, {
      type: `${type}`,
      bubbles: !!bubbles,
      cancelable: !!cancelable,
      defaultPrevented: false,
      target: null,
    })
  }
  get isTrusted() {
    return false
  }
  get srcElement() {
    return this.target
  }
  get eventPhase() {
    return this.currentTarget ? Event.AT_TARGET : Event.NONE
  }
  get returnValue() {
    return !this.defaultPrevented
  }
  set returnValue(value) {
    if (!value) this.preventDefault()
  }
  get cancelBubble() {
    return !!this.#state.stopped
  }
  set cancelBubble(value) {
    if (value) this.stopPropagation()
  }
  composedPath() {
    return this.currentTarget ? [this.currentTarget] : []
  }
  preventDefault() {
    if (this.cancelable && !this.#state.passive) this.#state.defaultPrevented = true
  }
  stopPropagation() {
    this.#state.stopped = true
  }
  stopImmediatePropagation() {
    this.#state.stopped = this.#state.stoppedImmediately = true
  }
}

// Returns a subclass of Event whose constructor accepts the given properties.
function eventClass(name, defaults) {
  class Subclass extends Event {
    constructor(...args) {
      super(...args)
      for (const key in defaults) stateOf(this)[key] = args[1]?.[key] ?? defaults[key]
    }
  }
  for (const key in defaults)
    Object.defineProperty(Subclass.prototype, key, {
      get() {
        return stateOf(this)[key]
      },
    })
  return Object.defineProperty(Subclass, 'name', { value: name })
}

const captures = (options) => !!(typeof options === 'object' ? options?.capture : options)

class EventTarget {
  #listeners = new Set()
  #find(type, callback, capture) {
    for (const other of this.#listeners)
      if (other.type === type && other.callback === callback && other.capture === capture)
        return other
  }
  addEventListener(type, callback, options) {
    const { once, passive, signal } = options ?? {}
    const listener = { type: `${type}`, callback, capture: captures(options), once, passive }
    if (!callback || signal?.aborted || this.#find(listener.type, callback, listener.capture))
      return
    signal?.addEventListener('abort', () => this.#listeners.delete(listener))
    this.#listeners.add(listener)
  }
  removeEventListener(type, callback, options) {
    this.#listeners.delete(this.#find(`${type}`, callback, captures(options)))
  }
  dispatchEvent(event) {
    if (!(event instanceof Event)) throw new TypeError('The argument must be an Event')
    const state = stateOf(event)
    if (state.currentTarget)
      throw new DOMException('The event is already being dispatched', 'InvalidStateError')
    state.target = state.currentTarget = this
    for (const capture of [true, false])
      for (const listener of state.stopped ? [] : [...this.#listeners]) {
        if (listener.type !== state.type || listener.capture !== capture) continue
        if (state.stoppedImmediately || !this.#listeners.has(listener)) continue
        if (listener.once) this.#listeners.delete(listener)
        state.passive = listener.passive
        try {
          if (typeof listener.callback === 'function') listener.callback.call(this, event)
          else listener.callback.handleEvent(event)
        } catch (error) {
          Promise.reject(error) // An action logs the error, and a mutation fails.
        }
      }
    state.currentTarget = null
    state.passive = state.stopped = state.stoppedImmediately = false
    return !state.defaultPrevented
  }
}

// Adds a property such as onabort to a subclass of EventTarget.
function defineHandler({ prototype }, type, onSet) {
  const handlers = new WeakMap()
  function listener(event) {
    handlers.get(this)?.call(this, event)
  }
  Object.defineProperty(prototype, `on${type}`, {
    get() {
      return handlers.get(this) ?? null
    },
    set(handler) {
      handlers.set(this, typeof handler === 'function' ? handler : null)
      this.addEventListener(type, listener)
      onSet?.(this)
    },
  })
}

let abort

class AbortSignal extends EventTarget {
  #reason
  #dependents = []
  static {
    defineHandler(this, 'abort')
    abort = (source, reason = new DOMException('The operation was aborted', 'AbortError')) => {
      // All dependent signals are aborted before the first listener runs.
      const signals = new Set(source.aborted ? [] : [source])
      for (const signal of signals) {
        signal.#reason = reason
        for (const dependent of signal.#dependents) if (!dependent.aborted) signals.add(dependent)
      }
      for (const signal of signals) signal.dispatchEvent(new Event('abort'))
      return source
    }
  }
  static abort(reason) {
    return abort(new AbortSignal(), reason)
  }
  static timeout(ms) {
    if (!(ms >= 0)) throw new TypeError('The timeout must be a non-negative number')
    const signal = new AbortSignal()
    const expire = () => abort(signal, new DOMException('The operation timed out', 'TimeoutError'))
    require('loop').setTimeout(expire, ms)
    return signal
  }
  static any(sources) {
    const signal = new AbortSignal()
    for (const source of sources)
      if (source.aborted) abort(signal, source.reason)
      else source.#dependents.push(signal)
    return signal
  }
  get aborted() {
    return this.#reason !== undefined
  }
  get reason() {
    return this.#reason
  }
  throwIfAborted() {
    if (this.aborted) throw this.#reason
  }
}

class AbortController {
  #signal = new AbortSignal()
  get signal() {
    return this.#signal
  }
  abort(reason) {
    abort(this.#signal, reason)
  }
}

const classes = {
  Event,
  EventTarget,
  AbortController,
  AbortSignal,
  CustomEvent: eventClass('CustomEvent', { detail: null }),
  ErrorEvent: eventClass('ErrorEvent', {
    message: '',
    filename: '',
    lineno: 0,
    colno: 0,
    error: undefined,
  }),
  MessageEvent: eventClass('MessageEvent', {
    data: null,
    origin: '',
    lastEventId: '',
    source: null,
    ports: Object.freeze([]),
  }),
  PromiseRejectionEvent: eventClass('PromiseRejectionEvent', {
    promise: undefined,
    reason: undefined,
  }),
}
tag(...Object.values(classes))
return { ...classes, defineHandler }
