// The audit log of an application or of its whole organization.

import { segment, stringify } from './api.js'
import {
  count,
  html,
  useMemo,
  useState,
  Badge,
  Dialog,
  PageHeader,
  Snippet,
  Table,
  Time,
} from './ui.js'
import { splitWords, useDebounced, Choice, Details, PagedList } from './manage.js'
/** @import { State } from './ui.js' */

/**
 * An event of the audit log.
 * @typedef {object} AuditRecord
 * @property {string} action
 * @property {number} time
 * @property {number} [count]
 * @property {number} [lastTime]
 * @property {{type: string}} [actor]
 * @property {string} [address]
 * @property {string} [application]
 * @property {string} [target]
 * @property {string} [detail]
 * @property {string} [route]
 * @property {string} [request]
 * @property {string} [error]
 */

const tones = { success: 'good', denied: 'warn', failure: 'bad' }
const results = {
  '': 'All results',
  success: 'Success',
  denied: 'Denied',
  failure: 'Failure',
  unknown: 'Unknown',
}
const periods = [
  ['', 'Any time'],
  ['1', 'Last hour'],
  ['24', 'Last day'],
  ['168', 'Last week'],
  ['720', 'Last 30 days'],
]
const actionGroups = `access admin application collection credentials entities export functions group
  host import key member organization provider quota ratelimits role signin site team user webhook`

const applicationPrefix = /^\/management\/orgs\/[^/]+\/apps\/[^/]+(?=\/)/
const actorName = ({ actor }) => actor?.name ?? actor?.uuid ?? actor?.type
const result = (event) => html`<${Badge} tone=${tones[event.result]}>
  ${event.result}${event.count > 1 && ` × ${count(event.count)}`}
<//>`

const columns = [
  ['Action', (event) => html`<button class="plain row-title">${event.action}</button>`],
  ['Result', result],
  ['Actor', actorName],
  ['Time', (event) => html`<${Time} at=${event.time} />`],
  [
    'Details',
    (event) => event.error ?? event.detail ?? event.target?.replace(applicationPrefix, ''),
  ],
]

export function Audit({ org, app }) {
  /** @type {State<Record<string, string>>} */
  const [filters, setFilters] = useState({ application: app })
  /** @type {State<AuditRecord>} */
  const [selected, setSelected] = useState()
  const { hours, ...query } = useDebounced(filters)
  const since = useMemo(() => hours && Date.now() - hours * 3600_000, [hours])
  const set = (name, value) => setFilters((old) => ({ ...old, [name]: value }))
  const input = (name, label, list) => html`<input type="search" aria-label=${label}
    placeholder=${label} list=${list} onInput=${(e) => set(name, e.target.value.trim())} />`
  const choice = (name, label, options) => html`<${Choice} label=${label} options=${options}
    value=${filters[name] ?? ''} select=${(value) => set(name, value)} />`
  const scopes = [
    [app, 'This application'],
    ['', 'Whole organization'],
  ]
  const list = ({ data, cursor }) => html`<${Table} rows=${data} columns=${columns}
    open=${setSelected}
    empty=${cursor ? 'No matches yet. Select Next to search older events.' : 'No matching events.'} />`
  return html`<${PageHeader} title="Audit log"
      description="Changes to credentials, permissions, settings and code, kept for up to 90 days." />
    <div class="list-filters">
      ${input('action', 'Action', 'audit-actions')}
      ${input('actor', 'Actor')}
      ${input('target', 'Target')}
      ${choice('result', 'Result', Object.entries(results))}
      ${choice('hours', 'Period', periods)}
      ${choice('application', 'Scope', scopes)}
    </div>
    <datalist id="audit-actions">
      ${splitWords(actionGroups).map((group) => html`<option value=${group} />`)}
    </datalist>
    <${PagedList} path="/management/orgs/${segment(org)}/audit" query=${{ ...query, since }}>
      ${list}
    <//>
    ${selected && html`<${AuditEvent} event=${selected} close=${() => setSelected()} />`}`
}

function AuditEvent({ event, close }) {
  const details = {
    Result: result(event),
    Error: event.error,
    Time: html`<${Time} at=${event.time} />`,
    'Last repeated': event.count > 1 && html`<${Time} at=${event.lastTime} />`,
    Actor: actorName(event),
    'Actor type': event.actor?.type,
    'IP address': event.address,
    Application: event.application,
    Target: event.target,
    Detail: event.detail,
    Route: event.route,
    'Request ID': event.request,
  }
  return html`<${Dialog} drawer title=${event.action} close=${close}>
    <${Details} of=${details} />
    <details><summary>JSON</summary><${Snippet} code=${stringify(event, 2)} /></details>
  <//>`
}
