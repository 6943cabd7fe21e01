// The files in this directory are concatenated into one function, which ends by calling install.

const rawHost = globalThis.__host
const wellFormed = (value) => `${value}`.toWellFormed()

// host calls Go, which throws its errors as strings.
function host(op, payload = '', ErrorType = Error) {
  try {
    return rawHost(op, typeof payload === 'string' ? payload.toWellFormed() : payload)
  } catch (message) {
    throw new ErrorType(message)
  }
}

const objectPrototype = Object.prototype
const arrayPrototype = Array.prototype

// exchange is like host(op, encode(data)), but Go encodes plain data much faster, so encode must be
// equivalent to JSON.stringify for such data. Go also parses most responses that are JSON objects
// or arrays. If the result is a string, it has not been parsed.
function exchange(op, data, encode) {
  const inheritsToJSON = 'toJSON' in arrayPrototype || 'toJSON' in objectPrototype
  const mayBePlain = typeof data === 'object' && data !== null && !inheritsToJSON
  let payload = mayBePlain ? data : wellFormed(encode(data))
  for (;;) {
    try {
      const response = rawHost(op, payload, objectPrototype, arrayPrototype)
      if (response !== undefined) return response
    } catch (message) {
      throw new Error(message)
    }
    payload = wellFormed(encode(data))
  }
}

// causes lists the chain of an error's causes, which may be circular. It omits a message that the
// previous error already includes.
function causes({ message, cause }, depth = 0) {
  if (cause === undefined || cause === null || depth === 4) return ''
  const text = typeof cause === 'object' ? (cause.message ?? '') : String(cause)
  return (`${message}`.includes(text) ? '' : `: ${text}`) + causes(cause, depth + 1)
}

// hint returns advice for the use of a missing global. The global must stay undefined, because
// packages detect their environment with typeof.
function hint(error) {
  return error instanceof ReferenceError ? require('hints').hint(error.message) : ''
}

// describe returns the message and the unmapped stack of any thrown value.
function describe(thrown) {
  try {
    if (thrown instanceof Error)
      return {
        message: `${thrown.name}: ${thrown.message}${hint(thrown)}${causes(thrown)}`,
        stack: `${thrown.stack ?? ''}`,
      }
    return { message: format([thrown]), stack: '' }
  } catch {
    return { message: 'an exception was thrown that cannot be described', stack: '' }
  }
}

// fail ends the run with an exception.
function fail(thrown) {
  const { message, stack } = describe(thrown)
  host('$throw', `${stack}\0${message}`)
}

// install defines the globals and returns the function through which Go enters the guest.
function install() {
  defineGlobals()
  globalThis.__host = { host, exchange, inspect, describe, require, preload }
  let main
  async function load() {
    await import('trellis:host')
    main = (await import('trellis:main')).default
    host('$loaded')
  }
  return (mode, value, payload) => {
    try {
      if (mode === 'load') return load().catch(fail)
      if (mode === 'throw') throw value
      if (mode === 'unhandledrejection') print('unhandled', ['Unhandled promise rejection:', value])
      if (mode === 'unhandledrejection' || mode === 'rejectionhandled')
        return globalThis[`on${mode}`] && require('scope').notifyRejection(mode, payload, value)
      inSnapshot = false
      if (mode === 'resume') return globalThis.__resume()
      if (mode === 'start') consoleFull = false
      const result = main(value, payload)
      if (result instanceof Promise) result.catch(fail)
    } catch (thrown) {
      if (globalThis.onerror) require('scope').notifyError(thrown)
      fail(thrown)
    }
  }
}
