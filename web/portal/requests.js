// The requests page (superuser only): a search of the recent requests and errors of all nodes.

import { ApplicationLink, MissingNodes, duration } from './operate.js'
import {
  html,
  useLayoutEffect,
  usePolling,
  useRequest,
  useState,
  Badge,
  Dialog,
  Empty,
  Icon,
  Loaded,
  PageHeader,
  Snippet,
  Table,
  Time,
  count,
} from './ui.js'
import { useDebounced, Choice, Details } from './manage.js'
/** @import { State } from './ui.js' */

/**
 * An entry of a node's request log.
 * @typedef {object} RequestRecord
 * @property {string} id
 * @property {number} at
 * @property {string} [node] Only the superuser gets it.
 * @property {string} method
 * @property {string} path
 * @property {number} status
 * @property {number} took
 * @property {string} [route]
 * @property {string} [application]
 * @property {string} [callerType]
 * @property {string} [caller]
 * @property {string} [address]
 * @property {string} [error]
 * @property {string} [errorId]
 */

const defaultLimit = 100
const maxLimit = 1000
const statuses = [
  ['', 'Any status'],
  ['errors', 'All errors'],
  ['5xx', 'Server errors (5xx)'],
  ['4xx', 'Client errors (4xx)'],
  ['2xx', 'Successful (2xx)'],
]
const durations = [
  ['', 'Any duration'],
  ['10', 'At least 10 ms'],
  ['100', 'At least 100 ms'],
  ['1000', 'At least 1 s'],
]

/**
 * Returns [filter, change]. The filter is kept in the URL, so that a search can be shared.
 * @returns {[filter: Record<string, string>, change: (fields: Record<string, string>) => void]}
 */
function useFilter(query) {
  /** @type {State<Record<string, string>>} */
  const [filter, setFilter] = useState(query)
  useLayoutEffect(() => setFilter(query), [query])
  const change = (fields) => {
    const entries = Object.entries({ ...filter, ...fields }).filter(([, value]) => value)
    const search = entries.length ? '?' + new URLSearchParams(entries) : ''
    setFilter(Object.fromEntries(entries))
    history.replaceState(null, '', '#requests' + search)
  }
  return [filter, change]
}

export function Requests({ query }) {
  const [filter, change] = useFilter(query)
  const [limit, setLimit] = useState(defaultLimit)
  const [live, setLive] = useState(true)
  /** @type {State<RequestRecord>} */
  const [selected, select] = useState()
  const { q, status, application, min_ms } = filter
  const loaded = useRequest('/system/requests', {
    q: useDebounced(q),
    status,
    application,
    min_ms,
    limit,
  })
  usePolling(3000, () => live && !selected && loaded.reload())
  return html`<${PageHeader} title="Requests"
      description="Each node keeps its last 1,000 successes, 1,000 client errors and 1,000 server errors until it restarts.">
      <button aria-pressed=${live} onClick=${() => setLive(!live)}><${Icon} name="activity" />Live</button>
      <button onClick=${loaded.reload}><${Icon} name="refresh-cw" />Refresh</button>
    <//>
    <${Filters} ...${filter} change=${change} />
    <${Loaded} of=${loaded}>${({ data, more, missing }) => html`
      <${MissingNodes} nodes=${missing} />
      <${RequestTable} requests=${data} select=${select} />
      ${
        more &&
        html`<p class="actions quiet">These are the newest ${count(data.length)} matches.
        ${limit < maxLimit && html`<button onClick=${() => setLimit(maxLimit)}>Show more</button>`}
      </p>`
      }`}
    <//>
    ${selected && html`<${RequestDetails} request=${selected} change=${change} close=${() => select()} />`}`
}

/** Adds an option for a value from the URL, so that every active filter is visible. */
const including = (options, value, title) =>
  options.some(([key]) => key === value) ? options : [...options, [value, title]]

function Filters({ q = '', status = '', min_ms = '', application, change }) {
  return html`<div class="actions ops-filters" role="search">
    <input type="search" aria-label="Search requests" value=${q}
      placeholder="Path, status, error, address or ID" onInput=${(e) => change({ q: e.target.value })} />
    <${Choice} label="Status" options=${including(statuses, status, `Status ${status}`)} value=${status} select=${(status) => change({ status })} />
    <${Choice} label="Duration" options=${including(durations, min_ms, `At least ${min_ms} ms`)} value=${min_ms} select=${(min_ms) => change({ min_ms })} />
    ${
      application &&
      html`<button aria-label="Remove the filter ${application}"
        onClick=${() => change({ application: '' })}>${application}<${Icon} name="x" /></button>`
    }
  </div>`
}

const Status = ({ status }) =>
  html`<${Badge} tone=${status >= 500 ? 'bad' : status >= 400 ? 'warn' : 'good'}>${status}<//>`

export function RequestTable({ requests, select }) {
  if (!requests.length)
    return html`<${Empty} icon="search" title="No matching requests">
      Successful health checks and reads of the server's own state are not listed.
    <//>`
  return html`<${Table} rows=${requests} open=${select} columns=${[
    ['Status', (r) => html`<${Status} status=${r.status} />`],
    [
      'Request',
      (r) => html`<button class="plain ops-open"><code>${r.method} ${r.path}</code></button>`,
    ],
    ['Error', (r) => r.error],
    ['Duration', (r) => duration(r.took / 1000), 'end'],
    ...(requests[0].node ? [['Node', (r) => r.node]] : []),
    ['Time', (r) => html`<${Time} at=${r.at} />`],
  ]} />`
}

/** Displays a request. If change is set, the dialog offers to filter by the caller. */
export function RequestDetails({ request: r, change, close }) {
  const search = (q) => () => {
    change({ q, status: '', application: '', min_ms: '' })
    close()
  }
  return html`<${Dialog} drawer title="Request" close=${close}>
    <${Snippet} code="${r.method} ${r.path}" />
    <${Details} of=${{
      Status: html`<${Status} status=${r.status} /> ${r.error}`,
      Time: html`<${Time} at=${r.at} />`,
      Duration: duration(r.took / 1000),
      Application: r.application && html`<${ApplicationLink} name=${r.application} />`,
      Caller: html`${r.callerType} <code>${r.caller}</code>`,
      Address: r.address,
      Node: r.node,
      Route: r.route && html`<code>${r.route}</code>`,
      'Request ID': html`<code>${r.id}</code>`,
    }} />
    ${
      r.errorId &&
      html`<p>To find the cause, an operator can search the log of ${r.node ?? 'each node'} for this error ID:</p>
      <${Snippet} code=${r.errorId} />`
    }
    <div class="actions">
      ${change && r.caller && html`<button onClick=${search(r.caller)}>Requests of this caller</button>`}
      ${change && r.address && html`<button onClick=${search(r.address)}>Requests from this address</button>`}
    </div>
    <p class="quiet">Query strings, bodies and error messages are not recorded, because they may contain credentials.</p>
  <//>`
}
