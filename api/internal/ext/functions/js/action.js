// Actions and endpoints.
import { host, require } from 'trellis:host'
import { app, connectAs } from 'trellis:app'
import { optionalToken, rejectSurplus } from 'trellis:arguments'
import * as client from 'trellis:client'
import { Rejection, respond, send } from 'trellis:core'
import { scheduling } from 'trellis:schedule'

function context(caller) {
  const { id, secrets } = JSON.parse(host('context', ''))
  return {
    ...caller,
    ...scheduling(),
    id,
    secrets: Object.freeze(secrets),
    app,
    collection: (...args) => app.collection(...args),
  }
}

// Runs a handler. A rejection from ctx.app that it does not catch becomes its own Rejection.
async function run(handler, caller, input) {
  try {
    return await handler(context(caller), input)
  } catch (error) {
    if (error?.code === 'rejected' && error instanceof client.RejectedError)
      throw new Rejection(error.reason, error.message, error)
    throw error
  }
}

export const event = (payload) => require('loop').dispatch(payload)

export const action = (handler) => respond((caller, args) => run(handler, caller, args))

async function authenticate(token, ...surplus) {
  optionalToken(token)
  rejectSurplus('authenticate', surplus)
  return JSON.parse(host('authenticate', String(token)))
}

let request // the request of an endpoint
let source // yields the chunks of a streamed response

export const endpoint = (handler) =>
  respond(async (caller, fields) => {
    Object.assign(caller, { client: connectAs, authenticate })
    const http = require('http')
    request = http.decodeRequest(fields)
    const { rest, ...response } = await http.encodeResponse(await run(handler, caller, request))
    source = rest
    send('respond', { ...response, more: !!rest })
  })

// Passes the next chunk of a streamed response to the host.
export async function pull() {
  try {
    const chunk = await source.next()
    if (source) host('write', chunk?.toBase64() ?? '')
  } catch (error) {
    if (source) throw error // After a disconnect, the stream is expected to fail.
  }
}

export function disconnect() {
  const reason = new DOMException('The client disconnected', 'AbortError')
  const canceled = source
  source = null
  require('http').abortRequest(request, reason)
  Promise.resolve(canceled.cancel(reason)).catch((error) => {
    if (error?.name !== 'AbortError') throw error
  })
}
