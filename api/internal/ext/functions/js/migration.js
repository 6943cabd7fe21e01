import { host } from 'trellis:host'
import { encode, respond } from 'trellis:core'
import { toBulkEntity } from 'trellis:entity'
import { context } from 'trellis:mutation'

// Runs one step. The host selects each migration and entity, because a dry run chains migrations.
export default (handlerOf) =>
  respond(async (caller) => {
    const ctx = context(caller)
    for (let next; (next = JSON.parse(host('nextEntity', '')));) {
      const entity = toBulkEntity(next.entity)
      const replacement = await handlerOf(next.migration)(ctx, entity)
      host('replaceEntity', encode(replacement === undefined ? entity : replacement))
    }
  })
