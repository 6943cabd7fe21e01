import assert from 'node:assert/strict'
import { once } from 'node:events'
import http from 'node:http'
import { test } from 'node:test'
import { App, InvalidError } from '../client.js'
import { latest } from './latest.js'

/** Starts a fake server that implements only the change feed of one collection. */
async function startFeedServer(t) {
  const log = [] // [uuid, entity or undefined]
  const streams = new Set()
  const conditions = { todos: () => true, 'todos:done = false': (todo) => !todo.done }
  const requests = []
  const server = http
    .createServer((request, response) => {
      const params = new URL(request.url, 'http://x').searchParams
      const on = params.getAll('on')
      const since = params.get('since')
      if (on.some((query) => !conditions[query])) {
        response.writeHead(400, { 'Content-Type': 'application/json' })
        return response.end('{"error":"query_parse","error_description":"no"}')
      }
      if (request.headers.accept !== 'text/event-stream')
        return response.end('{"changes":[],"more":false,"position":"0"}')
      requests.push({ on, since })
      response.writeHead(200, { 'Content-Type': 'text/event-stream' })
      response.write('retry: 10\n')
      const stream = {
        response,
        on,
        at: since ? Number(since) : 0,
        reset: !since,
        sent: Promise.resolve(),
      }
      streams.add(stream)
      request.on('close', () => streams.delete(stream))
      sendChanges(stream)
    })
    .listen(0, '127.0.0.1')

  function sendChanges(stream) {
    const entities = new Map(log)
    const touched = new Set(log.slice(stream.at).map(([uuid]) => uuid))
    const changes = [...touched].flatMap((uuid) =>
      stream.on.map((query, on) => {
        const entity = entities.get(uuid)
        return entity && conditions[query](entity) ? { on, set: entity } : { on, out: uuid }
      }),
    )
    stream.at = log.length
    const text = `id: ${stream.at}\ndata: ${JSON.stringify({ reset: stream.reset || undefined, changes, more: false })}\n\n`
    stream.reset = false
    // Split each event into two chunks, possibly in the middle of a UTF-8 character.
    const bytes = Buffer.from(text)
    stream.sent = stream.sent.then(async () => {
      for (const part of [bytes.subarray(0, bytes.length / 2), bytes.subarray(bytes.length / 2)])
        await new Promise((done) => stream.response.write(part, done))
    })
  }

  await once(server, 'listening')
  t.after(() => server.close().closeAllConnections())
  return {
    app: new App(`http://127.0.0.1:${server.address().port}/acme/todo`),
    requests,
    set(uuid, entity) {
      log.push([uuid, entity && { uuid, type: 'todo', created: log.length, ...entity }])
      for (const stream of streams) sendChanges(stream)
    },
    disconnect: () => server.closeAllConnections(),
  }
}

test(
  'live queries receive all changes and resume after a disconnect',
  { timeout: 60_000 },
  async (t) => {
    const { app, requests, set, disconnect } = await startFeedServer(t)
    set('1', { text: 'milk', done: false })
    const todos = app.collection('todos')
    const all = latest(todos)
    const open = latest(todos.find`done = ${false} order by text`)
    await open.until(() => open.texts === 'milk')
    set('2', { text: 'brød 🍞', done: false })
    set('3', { text: 'tea', done: true })
    await all.until(() => all.texts === 'tea brød 🍞 milk')
    await open.until(() => open.texts === 'brød 🍞 milk')
    assert.equal(requests.length, 1, 'both queries share one stream: ' + JSON.stringify(requests))

    disconnect()
    set('1', { text: 'milk', done: true })
    set('3', undefined)
    await open.until(() => open.texts === 'brød 🍞')
    await all.until(() => all.texts === 'milk brød 🍞')
    assert.ok(requests[1].since, 'the stream resumes from its last position')

    const again = latest(todos)
    await again.until(() => again.texts === all.texts)
    assert.equal(requests.length, 2, 'identical queries share a subscription')

    const invalid = latest(todos.find`done <`)
    await invalid.until(() => invalid.errors.length)
    assert.ok(invalid.errors[0] instanceof InvalidError)
    set('4', { text: 'rice', done: false })
    await open.until(() => open.texts === 'brød 🍞 rice')
    assert.deepEqual([all.errors, open.errors], [[], []])

    open.unsubscribe()
    all.unsubscribe()
    again.unsubscribe()
    open.unsubscribe()
  },
)
