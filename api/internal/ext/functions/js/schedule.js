// The methods of a context that queue background work.
import { host } from 'trellis:host'
import * as bundle from 'trellis:bundle'
import { encode } from 'trellis:core'

async function schedule(fn, args = {}, { at, ...unknown } = {}) {
  for (const name in unknown) throw new TypeError(`Unknown option "${name}": must be at`)
  if (at !== undefined && !Number.isFinite(at))
    throw new TypeError('Invalid option "at": must be a number of milliseconds since the epoch')
  const name = Object.keys(bundle).find((name) => bundle[name] === fn)
  if (name === undefined)
    throw new TypeError('The first argument of schedule() must be an exported mutation or action')
  host('schedule', encode({ name, args, at }))
}

async function sendEmail(email) {
  host('sendEmail', encode(email) ?? 'null')
}

export const scheduling = () => ({ schedule, sendEmail })
