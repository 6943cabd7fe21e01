import { host } from 'trellis:host'
import { encode } from 'trellis:core'
import { toBulkEntity } from 'trellis:entity'
import query from 'trellis:query'

// Passes entities to the handler until the host ends the step.
export default (handler) =>
  query(async (ctx) => {
    for (let next; (next = JSON.parse(host('nextEntity', '')));) {
      const entity = toBulkEntity(next)
      const replacement = await handler(ctx, entity)
      host('replaceEntity', encode(replacement === undefined ? entity : replacement))
    }
  })
