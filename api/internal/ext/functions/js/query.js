import { collection } from 'trellis:collection'
import { respond, transactionContext } from 'trellis:core'

export default (handler) =>
  respond((caller, args) => handler({ __proto__: transactionContext, ...caller, collection }, args))
