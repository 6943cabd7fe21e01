const EventEmitter = require('./generated/events.js')

EventEmitter.addAbortListener = (signal, listener) => {
  if (signal.aborted) queueMicrotask(listener)
  else signal.addEventListener('abort', listener, { once: true })
  return { [Symbol.dispose]: () => signal.removeEventListener('abort', listener) }
}

// An EventTarget has no limit to raise.
EventEmitter.setMaxListeners = (limit, ...targets) => {
  if (!targets.length) EventEmitter.defaultMaxListeners = limit
  for (const target of targets) target.setMaxListeners?.(limit)
}

module.exports = EventEmitter
