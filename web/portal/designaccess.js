// The access report: what a guest and a new user can do with a sample of the stored entities.

import { managementPath } from './api.js'
import { html, useRequest, Badge, Card, Loaded, Table } from './ui.js'

const formatCounts = (counts) => `${counts.read} / ${counts.update} / ${counts.delete}`

const columns = [
  ['Collection', (row) => row.collection],
  ['Sampled', (row) => row.sampled],
  ['Guest: read / update / delete', (row) => formatCounts(row.guest)],
  ['New user', (row) => formatCounts(row.newUser)],
  ['Deletable by cascade', (row) => row.cascaded],
  [
    '',
    (row) => html`${row.widened > 0 && html`<${Badge} tone="bad">Widened: ${row.widened}<//>`}
      ${row.incomplete && html`<${Badge} tone="warn">Incomplete<//>`}`,
  ],
]

/** Displays rows of the access report, and those of the warnings that come from the report. */
export function AccessTable({ rows, warnings }) {
  const prefix = 'access:'
  return html`${rows.length > 0 && html`<${Table} columns=${columns} rows=${rows} />`}
    ${warnings
      .filter((text) => text.startsWith(prefix))
      .map((text) => html`<p class="notice">Warning: ${text.slice(prefix.length)}</p>`)}`
}

/** Displays the access report for the saved settings of an application. */
export function AccessReport({ path }) {
  const report = useRequest(managementPath(path) + '/access-report', undefined, { quiet: true })
  return html`<${Card} title="Access report"
      description="What a guest and a new user can do with each collection’s oldest 100 and newest 100 entities, under the saved settings.">
    <${Loaded} of=${report}>${({ data, warnings }) =>
      data.length
        ? html`<${AccessTable} rows=${data} warnings=${warnings} />`
        : html`<p class="quiet">The application has no entities yet.</p>`}<//>
  <//>`
}
