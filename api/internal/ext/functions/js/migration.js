import { exchange } from 'trellis:host'
import { encodeResult, send } from 'trellis:core'
import query from 'trellis:query'

// Passes entities to the handler until the host ends the step.
export default (handler) =>
  query(async (ctx) => {
    for (let entity; (entity = send('nextEntity', null));) {
      const replacement = await handler(ctx, entity)
      exchange('replaceEntity', replacement === undefined ? entity : replacement, encodeResult)
    }
  })
