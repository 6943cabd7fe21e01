// The health of an application: its requests, errors and latency over time, and recent failures.

import { Choice } from './manage.js'
import { MissingNodes, duration } from './operate.js'
import { RequestDetails, RequestTable } from './requests.js'
import { Run } from './runs.js'
import { count, html, useState, Card, Empty, Loaded, Shortened, Table, Time } from './ui.js'
/** @import { RequestRecord } from './requests.js' */
/** @import { FunctionRun } from './runs.js' */
/** @import { State } from './ui.js' */

export const periods = { hour: 'Last hour', day: 'Last 24 hours' }

const clock = new Intl.DateTimeFormat(undefined, { timeStyle: 'short' })
const percent = new Intl.NumberFormat(undefined, { style: 'percent', maximumSignificantDigits: 2 })
const compact = new Intl.NumberFormat(undefined, { notation: 'compact' })
const latency = (ms) => (ms ? duration(Number((ms / 1000).toPrecision(2))) : '–')
const errorsOf = (s) => s.clientErrors + s.serverErrors

// Each series is [field of the statistics, label]. Bars are stacked, and lines overlap.
const charts = [
  {
    title: 'Requests',
    headline: (s) => count(s.requests),
    series: [['requests', 'All requests']],
  },
  {
    title: 'Errors',
    headline: (s) => count(errorsOf(s)),
    note: (s) => errorsOf(s) > 0 && `${percent.format(errorsOf(s) / s.requests)} of requests`,
    series: [
      ['serverErrors', 'Server (5xx)'],
      ['clientErrors', 'Client (4xx)'],
    ],
  },
  {
    title: 'Latency',
    headline: (s) => latency(s.p95),
    note: () => '95th percentile',
    series: [
      ['p95', 'p95'],
      ['p50', 'Median'],
    ],
    lines: true,
    format: latency,
  },
]

/** Displays the result of useRequest for GET …/health. */
export function Traffic({ health, period }) {
  /** @type {State<number>} */
  const [pointed, point] = useState()
  const content = ({
    data,
    missing,
  }) => html`<${MissingNodes} nodes=${missing} subject="This page" />
    ${
      data.total.requests === 0
        ? html`<${Card} title="Health"><${Empty} icon="activity" title="No requests in the ${periods[period].toLowerCase()}">
            Requests, errors and latency appear once clients connect.
          <//><//>`
        : html`<div class="charts">
            ${charts.map((chart) => html`<${Chart} ...${chart} ...${data} period=${period} pointed=${pointed} point=${point} />`)}
          </div>
          <${IntervalTable} intervals=${data.intervals} />`
    }`
  return html`<${Loaded} of=${health}>${content}<//>`
}

/** Returns the smallest of 2, 4, 6, 8 or 10 times a power of ten that is at least value. */
function axisMaximum(value) {
  const step = 2 * 10 ** Math.floor(Math.log10(Math.max(1, value)))
  return Math.max(1, Math.ceil(value / step)) * step
}

/** Plots series over time. Its numbers describe the interval under the pointer, or the period. */
function Chart({ total, intervals, period, pointed, point, ...chart }) {
  const { title, headline, note, series, lines, format = count } = chart
  const shown = intervals[pointed] ?? total
  const sum = (s, series) => series.reduce((sum, [field]) => sum + (s[field] ?? 0), 0)
  const height = (s) => sum(s, lines ? series.slice(0, 1) : series)
  const peak = intervals.reduce((a, b) => (height(b) > height(a) ? b : a))
  const top = axisMaximum(height(peak))
  const y = (value) => 100 - (100 * value) / top
  const bars = ([field], n) =>
    intervals.map((s, i) => {
      const from = y(sum(s, series.slice(0, n + 1)))
      return s[field] > 0 ? `M${i + 0.12} ${from}h.76v${(100 * s[field]) / top}h-.76z` : ''
    })
  // An interval without requests interrupts a line. "h.4" makes an isolated value visible.
  const line = ([field]) =>
    intervals.map((s, i) =>
      s[field] ? `${intervals[i - 1]?.[field] ? 'L' : 'M'}${i + 0.3} ${y(s[field])}h.4` : '',
    )
  const onPointerMove = (e) => {
    const { left, width } = e.currentTarget.getBoundingClientRect()
    point(Math.floor(((e.clientX - left) / width) * intervals.length))
  }
  const summary =
    `${title} in the ${periods[period].toLowerCase()}: ${headline(total)}.` +
    (height(peak) ? ` The peak was ${format(height(peak))} at ${clock.format(peak.start)}.` : '')
  return html`<figure class="card chart">
    <figcaption>
      <small>${title}${shown !== total && ` at ${clock.format(shown.start)}`}</small>
      <div><b>${headline(shown)}</b> <small>${note?.(shown)}</small></div>
    </figcaption>
    <div class="chart-plot">
      <div class="chart-values" aria-hidden="true">
        ${[top, top / 2].map((value) => html`<span>${(lines ? format : compact.format)(value)}</span>`)}<span>0</span>
      </div>
      <svg viewBox="0 0 ${intervals.length} 100" preserveAspectRatio="none" role="img" aria-label=${summary}
        onPointerMove=${onPointerMove} onPointerLeave=${() => point()}>
        ${shown !== total && html`<rect x=${pointed} width="1" height="100" />`}
        <path class="chart-grid" d=${[0, 50, 100].map((at) => `M0 ${at}H${intervals.length}`).join('')} />
        ${series.map((s, n) => html`<path class="${lines ? 'chart-line' : 'chart-bars'} series-${s[0]}" d=${(lines ? line(s) : bars(s, n)).join('')} />`)}
      </svg>
      <div class="chart-times" aria-hidden="true">
        <span>${clock.format(intervals[0].start)}</span>
        <span>${clock.format(intervals[intervals.length / 2].start)}</span>
        <span>now</span>
      </div>
    </div>
    <ul class="chart-legend">
      ${series.map(([field, label]) => html`<li><i class="series-${field}" />${label} <b>${format(shown[field])}</b></li>`)}
    </ul>
  </figure>`
}

/** The text alternative of the charts. */
function IntervalTable({ intervals }) {
  const columns = charts.flatMap(({ series, format = count }) =>
    series.map(([field, label]) => [label, (s) => format(s[field]), 'end']),
  )
  return html`<details class="chart-table">
    <summary class="quiet">Show the charts as a table</summary>
    <${Table} rows=${intervals.filter((s) => s.requests > 0).reverse()}
      columns=${[['From', (s) => html`<${Time} at=${s.start} />`], ...columns]} />
  </details>`
}

export function FailedRequests({ failures }) {
  const [lowest, setLowest] = useState('400')
  /** @type {State<RequestRecord>} */
  const [selected, select] = useState()
  const options = Object.entries({ 400: 'All errors', 500: 'Server errors (5xx)' })
  const rows = failures.filter(({ status }) => status >= Number(lowest))
  return html`<${Card} title="Recent failed requests"
    actions=${html`<${Choice} label="Status" options=${options} value=${lowest} select=${setLowest} />`}>
    ${
      rows.length
        ? html`<${Shortened} rows=${rows}>${(rows) => html`<${RequestTable} requests=${rows} select=${select} />`}<//>`
        : html`<p class="quiet">None in this period.</p>`
    }
    ${selected && html`<${RequestDetails} request=${selected} close=${() => select()} />`}
  <//>`
}

/** Displays the result of useRequest for the failed runs in GET …/functions/logs, if there are any. */
export function FunctionErrors({ path, runs }) {
  /** @type {State<FunctionRun>} */
  const [selected, select] = useState()
  if (runs.data?.data.length === 0 && !runs.data.unreachable?.length) return null
  const columns = [
    ['Function', (run) => html`<button class="plain row-title">${run.function}</button>`],
    ['Error', (run) => html`<code>${run.error}</code>`, 'wrap'],
    ['Time', (run) => html`<${Time} at=${run.time} />`],
  ]
  const table = (rows) =>
    html`<${Table} rows=${rows} columns=${columns} open=${select} empty="No failed runs in the logs." />`
  const list = ({ data, unreachable = [] }) => html`
    <${MissingNodes} nodes=${unreachable.map((id) => ({ node: id.split('~')[0], reason: 'unreachable' }))} />
    <${Shortened} rows=${[...data].reverse()}>${table}<//>`
  return html`<${Card} title="Recent function errors"
    actions=${html`<a class="button" href="#${path}/functions?tab=logs">All logs</a>`}>
    <${Loaded} of=${runs}>${list}<//>
    ${selected && html`<${Run} run=${selected} close=${() => select()} />`}
  <//>`
}
