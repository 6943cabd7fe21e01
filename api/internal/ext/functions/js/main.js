// The entry point. op is "manifest" or the kind of the function that the payload names.
import { host } from 'trellis:host'
import { declarative, definitions, encode } from 'trellis:core'
import * as bundle from 'trellis:bundle'
import { action, disconnect, endpoint, event, pull } from 'trellis:action'
import before from 'trellis:before'
import { toChange } from 'trellis:entity'
import migration from 'trellis:migration'
import mutation from 'trellis:mutation'
import query from 'trellis:query'

const after = (trigger) => mutation((ctx, change) => trigger(ctx, toChange(change)))
const kinds = { query, mutation, action, before, after, endpoint, migration }

function manifest() {
  const list = []
  for (const [name, value] of Object.entries(bundle)) {
    const definition = definitions.get(value)
    if (definition?.kind === 'migration') continue
    if (definition) list.push({ name, kind: definition.kind, options: definition.options })
    // Constants and classes may be exported, but a plain function is probably meant to be called.
    else if (typeof value === 'function' && !/^class\b/.test(String(value)))
      throw new TypeError(
        `Export "${name}" is a plain function: wrap it in query(), mutation() or action(), or do not export it`,
      )
  }
  // The order of the declarations is the order in which migrations run.
  for (const [value, { kind, options, handler }] of definitions) {
    if (kind !== 'migration') continue
    const names = Object.keys(bundle).filter((name) => bundle[name] === value)
    if (names.length !== 1)
      throw new TypeError(`A migration of ${options.collection} must be exported exactly once`)
    list.push({ name: names[0], kind, options, declarative: handler === declarative })
  }
  host('manifest', encode(list))
}

export default function (op, name) {
  if (op === 'manifest') return manifest()
  if (op === 'event') return event(name)
  if (op === 'pull') return pull()
  if (op === 'disconnect') return disconnect()
  const definition = definitions.get(bundle[name])
  if (definition?.kind !== op)
    throw new TypeError(`Export "${name}" is no longer the ${op} that was deployed`)
  return kinds[op](definition.handler)
}
