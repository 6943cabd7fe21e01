// Actions and endpoints.
import { host, require } from 'trellis:host'
import { app, connectAs } from 'trellis:app'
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
    collection: (name) => app.collection(name),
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

const authenticate = async (token) => JSON.parse(host('authenticate', String(token)))

export const endpoint = (handler) =>
  respond(async (caller, request) => {
    Object.assign(caller, { client: connectAs, authenticate })
    const http = require('http')
    send(
      'respond',
      await http.encodeResponse(await run(handler, caller, http.decodeRequest(request))),
    )
  })
