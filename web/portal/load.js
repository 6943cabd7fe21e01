// The applications page (superuser only): size and load by application.

import { segment } from './api.js'
import { Choice } from './manage.js'
import { ApplicationLink, MissingNodes } from './operate.js'
import {
  html,
  usePolling,
  useRequest,
  useState,
  Badge,
  Empty,
  Loaded,
  PageHeader,
  Stat,
  Table,
  count,
  size,
} from './ui.js'
/** @import { State } from './ui.js' */

const orders = Object.entries({
  used: 'Largest first',
  requests: 'Most requests',
  reads: 'Most reads',
  writes: 'Most writes',
})
const periods = Object.entries({ 1: 'Last minute', 5: 'Last 5 minutes', 10: 'Last 10 minutes' })

/** Formats a number of requests per second. */
const rate = (n) => (n > 0 && n < 0.01 ? `< ${count(0.01)}` : count(n.toFixed(n < 10 ? 2 : 0)))

export function ApplicationLoad() {
  const [sort, setSort] = useState('used')
  const [minutes, setMinutes] = useState('10')
  // The cursors of all pages up to the current one, except the first page.
  /** @type {State<string[]>} */
  const [cursors, setCursors] = useState([])
  const loaded = useRequest('/system/applications', { sort, minutes, cursor: cursors.at(-1) })
  usePolling(5000, loaded.reload)
  const restart = (set) => (value) => {
    set(value)
    setCursors([])
  }
  const next = loaded.data?.data.cursor
  const paged = Boolean(next || cursors.length)
  return html`<${PageHeader} title="Applications"
      description="Storage and average request rates of every application, across all nodes.">
      <${Choice} label="Order" options=${orders} value=${sort} select=${restart(setSort)} />
      <${Choice} label="Period" options=${periods} value=${minutes} select=${restart(setMinutes)} />
    <//>
    <${Loaded} of=${loaded}>${({ data }) => html`
      <${MissingNodes} nodes=${data.missing.map((node) => ({ node, reason: 'unreachable' }))} />
      <${Totals} applications=${data.applications} paged=${paged} />
      <${Applications} applications=${data.applications} />`}
    <//>
    ${
      paged &&
      html`<p class="pager">
      <button disabled=${!cursors.length} onClick=${() => setCursors(cursors.slice(0, -1))}>Previous</button>
      Page ${cursors.length + 1}
      <button disabled=${!next || next === cursors.at(-1)} onClick=${() => setCursors([...cursors, next])}>Next</button>
    </p>`
    }`
}

function Totals({ applications, paged }) {
  const sum = (field) => applications.reduce((total, a) => total + (a[field] ?? 0), 0)
  const scope = paged ? ' (this page)' : ''
  return html`<div class="stats">
    <${Stat} label="Applications${scope}">${count(applications.length)}<//>
    <${Stat} label="Storage${scope}">${size(sum('used'))}<//>
    <${Stat} label="Reads per second${scope}">${rate(sum('readsPerSecond'))}<//>
    <${Stat} label="Writes per second${scope}">${rate(sum('writesPerSecond'))}<//>
  </div>`
}

function Applications({ applications }) {
  if (!applications.length)
    return html`<${Empty} title="No applications">Create one on the <a href="#/">start page</a>.<//>`
  const largest = Math.max(1, ...applications.map((a) => a.used ?? 0))
  const name = (a) =>
    a.deleted ? html`${a.name} <${Badge}>deleted<//>` : html`<${ApplicationLink} name=${a.name} />`
  const limited = ({ rateLimitedPerSecond: n }) =>
    n ? html`<${Badge} tone="warn">${rate(n)}<//>` : 0
  return html`<${Table} rows=${applications} columns=${[
    ['Application', name],
    ['Storage', (a) => html`<${Storage} ...${a} largest=${largest} />`],
    ['Quota', (a) => html`<${Quota} ...${a} />`],
    ['Reads/s', (a) => rate(a.readsPerSecond), 'end'],
    ['Writes/s', (a) => rate(a.writesPerSecond), 'end'],
    ['Rate limited/s', limited, 'end'],
    ['Partition', (a) => a.partition, 'end'],
    [
      '',
      (a) => !a.deleted && html`<a href="#requests?application=${segment(a.name)}">Requests</a>`,
      'end',
    ],
  ]} />`
}

/** Displays an application's size, with a bar that compares it to the largest application. */
function Storage({ used, counting, largest }) {
  if (used === undefined) return html`<${Badge} tone="bad">unavailable<//>`
  return html`<svg class="ops-bar" aria-hidden="true">
      <rect width="${(100 * used) / largest}%" height="100%" />
    </svg>
    ${size(used)} ${counting && html`<${Badge}>counting<//>`}`
}

function Quota({ used, quota }) {
  if (!quota) return html`<span class="quiet">${quota === 0 ? 'none' : '–'}</span>`
  const percent = Math.floor((100 * used) / quota)
  const tone = percent >= 100 ? 'bad' : percent >= 80 ? 'warn' : 'good'
  return html`<${Badge} tone=${tone}>${percent}% of ${size(quota)}<//>`
}
