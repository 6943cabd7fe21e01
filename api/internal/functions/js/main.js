// The entry point. op is "manifest" or the kind of the function that the payload names.
import { host } from 'trellis:host'
import * as bundle from 'trellis:bundle'
import { definitions, encode } from 'trellis:core'
import { action, endpoint, event } from 'trellis:action'
import before from 'trellis:before'
import { toChange } from 'trellis:entity'
import mutation from 'trellis:mutation'
import query from 'trellis:query'

const after = (trigger) => mutation((ctx, change) => trigger(ctx, toChange(change)))
const kinds = { query, mutation, before, after, action, endpoint }

function manifest() {
  const list = []
  for (const [name, value] of Object.entries(bundle)) {
    const definition = definitions.get(value)
    if (definition) list.push({ name, kind: definition.kind, options: definition.options })
    // Constants and classes may be exported, but a plain function is probably meant to be called.
    else if (typeof value === 'function' && !/^class\b/.test(String(value)))
      throw new TypeError(
        `Export "${name}" is a plain function: wrap it in query(), mutation() or action(), or do not export it`,
      )
  }
  host('manifest', encode(list))
}

export default function (op, name) {
  if (op === 'manifest') return manifest()
  if (op === 'event') return event(name)
  const definition = definitions.get(bundle[name])
  if (definition?.kind !== op)
    throw new TypeError(`Export "${name}" is no longer the ${op} that was deployed`)
  return kinds[op](definition.handler)
}
