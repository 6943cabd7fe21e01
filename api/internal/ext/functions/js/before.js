import { respond } from 'trellis:core'
import { toChange } from 'trellis:entity'

// The result is a list of at most one replacement, so that the host can tell null from nothing.
export default (hook) =>
  respond(async (caller, change) => {
    const replacement = await hook({ ...toChange(change), ...caller })
    return replacement === undefined ? [] : [replacement]
  })
