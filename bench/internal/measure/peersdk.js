// Runs one request for each line of standard input, through the SDK or with a plain fetch, and
// prints its result as one line of JSON.
import { createInterface } from 'node:readline'

const { BENCH_URL: url, BENCH_TOKEN: token } = process.env
const source = await fetch(new URL('/client.js', url)).then((response) => response.text())
const { App } = await import(`data:text/javascript,${encodeURIComponent(source)}`)
const app = new App(url, { token })

async function plain(path, options) {
  const response = await fetch(`${url}/${path}`, {
    headers: { Authorization: `Bearer ${token}` },
    ...options,
  })
  return (await response.json()).entities
}

const requests = {
  'sdk get': (id) => app.collection('tickets').get(id),
  'sdk page': () => app.collection('tickets').find`order by opened desc`.take(20),
  'sdk create': (ticket) => app.collection('new_tickets').create(ticket),
  'fetch get': (id) => plain(`tickets/${id}`),
  'fetch page': () => plain('tickets?limit=20&ql=order+by+opened+desc'),
  'fetch create': (ticket) =>
    plain('new_tickets', { method: 'POST', body: JSON.stringify(ticket) }),
}

for await (const line of createInterface({ input: process.stdin })) {
  const [name, argument] = JSON.parse(line)
  console.log(JSON.stringify(await requests[name](argument).catch(String)))
}
