// The list of slow queries on the performance page.

import { stringify } from './api.js'
import { Details } from './manage.js'
import { ApplicationLink, MissingNodes, duration } from './operate.js'
import {
  html,
  usePolling,
  useRequest,
  useState,
  Badge,
  Card,
  Dialog,
  Empty,
  Loaded,
  Snippet,
  Table,
  Time,
  count,
} from './ui.js'
/** @import { State } from './ui.js' */

export function SlowQueries() {
  const loaded = useRequest('/system/queries/slow', { scope: 'cluster' })
  /** @type {State<{query: string, runs: number, total: number, slowest: number}>} */
  const [selected, select] = useState()
  usePolling(5000, () => !selected && loaded.reload())
  return html`<${Card} title="Slow queries"
      description="The last 100 slow queries of each node, grouped by query and sorted by total time.">
    <${Loaded} of=${loaded}>${({ data, missing }) => html`
      <${MissingNodes} nodes=${missing} />
      <${QueryTable} groups=${group(data)} select=${select} />`}
    <//>
    ${selected && html`<${QueryDetails} ...${selected} close=${() => select()} />`}
  <//>`
}

/** Combines the runs of each query, given newest first. A group has the fields of its newest run. */
function group(runs) {
  const groups = new Map()
  for (const run of runs) {
    const key = stringify([run.application, run.collection, run.query])
    const g = groups.get(key) ?? { ...run, runs: 0, total: 0, slowest: 0 }
    g.runs++
    g.total += run.took
    g.slowest = Math.max(g.slowest, run.took)
    groups.set(key, g)
  }
  return [...groups.values()].sort((a, b) => b.total - a.total)
}

function QueryTable({ groups, select }) {
  if (!groups.length)
    return html`<${Empty} icon="gauge" title="No slow queries">
      No query has exceeded the <code>--slow-query</code> threshold.
    <//>`
  return html`<${Table} rows=${groups} open=${select} columns=${[
    [
      'Query',
      (q) => html`<button class="plain ops-open"><code>${q.query || 'select *'}</code></button>`,
    ],
    ['Application', (q) => q.application],
    ['Collection', (q) => q.collection],
    ['Runs', (q) => count(q.runs), 'end'],
    ['Slowest', (q) => duration(q.slowest / 1000), 'end'],
    ['Examined', (q) => count(q.examined), 'end'],
    ['Returned', (q) => count(q.returned), 'end'],
    ['', (q) => q.advice && html`<${Badge} tone="warn">advice<//>`],
  ]} />`
}

function QueryDetails({ close, ...q }) {
  return html`<${Dialog} drawer title="Slow query" close=${close}>
    <${Snippet} code=${q.query || 'select *'} />
    ${q.advice && html`<p class="notice">${q.advice}</p>`}
    <${Details} of=${{
      Application: q.application && html`<${ApplicationLink} name=${q.application} />`,
      Collection: q.collection,
      'Last run': html`<${Time} at=${q.at} />`,
      Node: q.node,
      Duration: duration(q.took / 1000),
      'Keys examined': count(q.examined),
      'Entities returned': count(q.returned),
    }} />
    ${q.plan && html`<h3>Plan</h3><pre>${stringify(q.plan, 2)}</pre>`}
  <//>`
}
