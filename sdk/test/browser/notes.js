// The page of offline-browser.test.js. It reports every problem as an uncaught error.
import { App } from '../../client.js'
import { offline } from '../../offline.js'

const parameters = new URLSearchParams(location.search)
const [url, ...nodes] = parameters.get('nodes').split(',')
const app = new App(`${url}/${parameters.get('org')}/notes`, { nodes })
const report = (problem) => reportError(new Error(problem))
const queue = offline(app, {
  onRejected: (write) => report('rejected: ' + JSON.stringify(write)),
  onError: report,
})
const notes = app.collection('notes')
const query = notes.find`order by label`

/** A note's highest value after each write that changes it, by the last digit of its label. */
const values = { 0: 0, 1: 1, 2: 11, 4: 111 }

/** Queues five writes. Repeating an increment or the mutation changes the outcome. */
async function writeNote(name) {
  const { uuid } = await queue.create(query, { label: name + '/0', value: 0 })
  const add = (label, value) => {
    const batch = app.batch()
    batch.update(notes, uuid, { label }, { add: { value } })
    return queue.send(batch)
  }
  await queue.update(query, uuid, { label: name + '/1', value: 1 })
  await add(name + '/2', 10)
  await queue.call('record', { uuid, label: name + '/3' })
  await add(name + '/4', 100)
}

function checkUser(data) {
  for (const user of ['alice', 'bruno'])
    if (user !== app.user?.username && JSON.stringify(data).includes(user))
      report(`${app.user?.username} received data of ${user}`)
}

function show(entities, { stale }) {
  checkUser(entities)
  for (const { label, value } of entities)
    if (value > values[label.at(-1)]) report(`${label} has the value ${value}`)
  const versions = entities.map(({ uuid, label, value, metadata }) => [
    uuid,
    label,
    value,
    metadata.etag,
  ])
  window.view = JSON.stringify({ stale, versions })
}

// The server rejects a guest's query, so each user subscribes again. Earlier subscriptions stay
// open, so that the SDK has to remove the previous user's results.
app.onAuthChange((user) => user && query.live(show, () => {}))
queue.subscribe(checkUser)
const pending = () => (queue.state.loading ? undefined : queue.state.pending.length)
Object.assign(window, { app, pending, writeNote })
