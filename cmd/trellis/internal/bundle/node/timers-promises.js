const timers = require('node:timers')

function wait(start, clear, value, { signal } = {}) {
  return new Promise((resolve, reject) => {
    function abort() {
      clear(timer)
      const error = new Error('The operation was aborted', { cause: signal.reason })
      reject(Object.assign(error, { name: 'AbortError', code: 'ABORT_ERR' }))
    }
    const timer = start(() => {
      signal?.removeEventListener('abort', abort)
      resolve(value)
    })
    if (signal?.aborted) abort()
    else signal?.addEventListener('abort', abort)
  })
}

exports.setTimeout = (delay, value, options) =>
  wait((done) => timers.setTimeout(done, delay), timers.clearTimeout, value, options)

exports.setImmediate = (value, options) =>
  wait(timers.setImmediate, timers.clearImmediate, value, options)

exports.setInterval = async function* (delay, value, options) {
  for (;;) yield await exports.setTimeout(delay, value, options)
}
