// The module that a bundle imports. The server validates the definitions at deployment.
import { Rejection, declarative, define } from 'trellis:core'

const callable = (kind) => (options, handler) =>
  typeof options === 'function' && handler === undefined
    ? define(kind, {}, options)
    : define(kind, options, handler)

export { Rejection }
export { pattern, property, ql, vector } from 'trellis:client'
export const query = callable('query')
export const mutation = callable('mutation')
export const action = callable('action')
export const endpoint = callable('endpoint')
export function before(collection, hook) {
  if (typeof hook === 'function' && hook.length > 1)
    throw new TypeError(
      'A hook has one parameter and no ctx: before(collection, ({ entity, former, user, admin }) => …)',
    )
  return define('before', { collection }, hook)
}
export const after = (collection, handler) => define('after', { collection }, handler)
export const migration = (options, handler = declarative) => define('migration', options, handler)
