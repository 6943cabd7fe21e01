// A browser implementation of the parts of node:assert/strict that the suite uses.
function fail(message, ...values) {
  throw new Error(
    [
      message ?? 'assertion failed',
      ...values.map((value) => JSON.stringify(value) ?? String(value)),
    ].join(': '),
  )
}

function isDeepEqual(a, b) {
  if (Object.is(a, b)) return true
  if (
    typeof a !== 'object' ||
    typeof b !== 'object' ||
    !a ||
    !b ||
    Object.getPrototypeOf(a) !== Object.getPrototypeOf(b)
  )
    return false
  const names = Object.keys(a)
  return (
    names.length === Object.keys(b).length &&
    names.every((name) => Object.hasOwn(b, name) && isDeepEqual(a[name], b[name]))
  )
}

/** Matches an error against a class, a regular expression, a set of properties or a predicate. */
function matchesError(error, expected) {
  if (expected === undefined) return true
  if (expected instanceof RegExp) return expected.test(String(error))
  if (typeof expected === 'object')
    return Object.entries(expected).every(([name, value]) => isDeepEqual(error[name], value))
  return expected.prototype instanceof Error || expected === Error
    ? error instanceof expected
    : expected(error) === true
}

const checkError = (error, expected, message) =>
  matchesError(error, expected) || fail(message, `unexpected error: ${error}`)

export default {
  ok: (value, message) => value || fail(message, value),
  equal: (a, b, message) => Object.is(a, b) || fail(message, a, b),
  notEqual: (a, b, message) => Object.is(a, b) && fail(message, a),
  deepEqual: (a, b, message) => isDeepEqual(a, b) || fail(message, a, b),
  match: (text, pattern, message) => pattern.test(text) || fail(message, text),
  throws(action, expected, message) {
    let error
    try {
      action()
    } catch (thrown) {
      error = thrown
    }
    error ? checkError(error, expected, message) : fail(message, 'expected an error')
  },
  async rejects(promise, expected, message) {
    let error
    try {
      await (typeof promise === 'function' ? promise() : promise)
    } catch (thrown) {
      error = thrown
    }
    error ? checkError(error, expected, message) : fail(message, 'expected an error')
  },
}
