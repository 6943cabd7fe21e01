import { host } from 'trellis:host'
import { encode } from 'trellis:core'
import query from 'trellis:query'

// Passes entities to the handler until the host ends the step.
export default (handler) =>
  query(async (ctx) => {
    for (let entity; (entity = JSON.parse(host('nextEntity', '')));) {
      const replacement = await handler(ctx, entity)
      host('replaceEntity', encode(replacement === undefined ? entity : replacement))
    }
  })
