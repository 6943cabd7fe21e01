// Actions and endpoints.
import { host } from 'trellis:host'
import { app } from 'trellis:app'
import * as client from 'trellis:client'
import { Rejection, respond, send } from 'trellis:core'
import * as http from 'trellis:http'
import * as loop from 'trellis:loop'
import { scheduling } from 'trellis:schedule'

for (const [module, names] of [
  [loop, ['setTimeout', 'clearTimeout', 'AbortController', 'AbortSignal']],
  [http, ['fetch', 'Request', 'Response', 'Headers', 'Blob']],
])
  for (const name of names)
    Object.defineProperty(globalThis, name, {
      value: module[name],
      writable: true,
      configurable: true,
    })

function context(caller) {
  const { id, secrets } = JSON.parse(host('context', ''))
  return {
    ...caller,
    ...scheduling(),
    id,
    secrets: Object.freeze(secrets),
    app,
    collection: (name) => app.collection(name),
  }
}

// Runs a handler. A rejection from ctx.app that it does not catch becomes its own Rejection.
async function run(handler, caller, input) {
  try {
    return await handler(context(caller), input)
  } catch (error) {
    if (error?.code === 'rejected' && error instanceof client.RejectedError)
      throw new Rejection(error.reason, error.message)
    throw error
  }
}

export const event = loop.dispatch

export const action = (handler) => respond((caller, args) => run(handler, caller, args))

export const endpoint = (handler) =>
  respond(async (caller, request) => {
    send('respond', http.encodeResponse(await run(handler, caller, http.decodeRequest(request))))
  })
