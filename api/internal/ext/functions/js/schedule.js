// The methods of a context that queue background work.
import { host } from 'trellis:host'
import { any, options, rejectSurplus } from 'trellis:arguments'
import * as bundle from 'trellis:bundle'
import { encode } from 'trellis:core'

const atOption = options({ at: any })

// Times before 1973 are probably delays, or seconds instead of milliseconds.
const earliestTime = 1e11

const isTime = (value) =>
  value instanceof Date || (typeof value === 'number' && value >= earliestTime)

// Reports whether a call's arguments are probably the time at which it should run.
const resemblesTime = (args) => isTime(args) || (isTime(args?.at) && Object.keys(args).length === 1)

async function schedule(fn, args = {}, settings, ...surplus) {
  if (settings === undefined && resemblesTime(args))
    throw new TypeError(
      'The second argument of schedule() is the arguments of the function: write schedule(fn, {}, { at }) to run it later, or schedule(fn, args, {}) to pass it a time',
    )
  atOption(settings)
  rejectSurplus('schedule', surplus)
  const at = settings?.at
  if (at !== undefined && !Number.isFinite(at))
    throw new TypeError('Invalid option "at": must be a number of milliseconds since the epoch')
  if (at > 1 && at < earliestTime)
    throw new RangeError(
      `Invalid option "at": ${at} is not a recent time in milliseconds; for a delay, add Date.now()`,
    )
  const name = Object.keys(bundle).find((name) => bundle[name] === fn)
  if (name === undefined)
    throw new TypeError('The first argument of schedule() must be an exported mutation or action')
  host('schedule', encode({ name, args, at }))
}

async function sendEmail(email, ...surplus) {
  rejectSurplus('sendEmail', surplus)
  host('sendEmail', encode(email) ?? 'null')
}

export const scheduling = () => ({ schedule, sendEmail })
