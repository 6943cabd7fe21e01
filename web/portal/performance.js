// The performance page (superuser only): request latency and slow queries.

import { duration } from './operate.js'
import { SlowQueries } from './slowqueries.js'
import {
  html,
  useEffect,
  usePolling,
  useRequest,
  useState,
  count,
  Badge,
  Card,
  Loaded,
  PageHeader,
  Table,
} from './ui.js'
/** @import { State } from './ui.js' */

export function Performance() {
  const metrics = useRequest('/metrics')
  usePolling(3000, metrics.reload)
  return html`<${PageHeader} title="Performance" description="Find slow routes and queries that need an index." />
    <${Card} title="Latency" description="Requests to the node that serves this page, since you opened it.">
      <${Latency} text=${metrics.data?.text} />
    <//>
    <${SlowQueries} />
    <${Card} title="Routes" description="Requests to the node that serves this page, since it started.">
    <${Loaded} of=${metrics}>${({ text }) =>
      html`<${Table} rows=${parseRoutes(text)} columns=${[
        ['Route', (r) => html`<code>${r.method} ${r.route}</code>`],
        ['Requests', (r) => count(r.count), 'end'],
        ['Latency (0.1 ms to 10 s)', (r) => html`<${Histogram} ...${r} />`],
        ['p50', (r) => percentile(r, 0.5), 'end'],
        ['p95', (r) => percentile(r, 0.95), 'end'],
        ['p99', (r) => percentile(r, 0.99), 'end'],
        ['4xx', (r) => count(r.clientErrors), 'end'],
        ['5xx', (r) => (r.failed ? html`<${Badge} tone="bad">${count(r.failed)}<//>` : 0), 'end'],
      ]} />`}<//>
    <//>`
}

// Number of samples in each plot.
const maxSamples = 60
const quantiles = { p50: 0.5, p95: 0.95, p99: 0.99 }

/** Plots the latency percentiles of the requests between consecutive metrics samples. */
function Latency({ text }) {
  /** @type {State<Map<string, number>[]>} */
  const [samples, setSamples] = useState([])
  useEffect(() => {
    if (!text) return
    const sum = new Map()
    // Exclude long polling, which is slow by design, and this page's own metrics requests.
    for (const r of parseRoutes(text).filter((r) => !/\/(_changes|metrics)$/.test(r.route))) {
      for (const [le, n] of r.buckets) sum.set(le, (sum.get(le) ?? 0) + n)
    }
    setSamples((old) => [...old.slice(-maxSamples), sum])
  }, [text])
  const steps = samples
    .slice(1)
    .map((now, i) => new Map([...now].map(([le, n]) => [le, n - (samples[i].get(le) ?? 0)])))
    .map((buckets) => ({ buckets, count: buckets.get('+Inf') }))
    // Differences can be negative after a restart, which resets the counters.
    .filter((step) => step.count > 0)
  return html`<div class="plots">${Object.entries(quantiles).map(([title, quantile]) => {
    const last = steps.length ? percentile(steps.at(-1), quantile) : '…'
    return html`<figure><figcaption>${title} <b>${last}</b></figcaption>
      <svg viewBox="0 0 ${maxSamples} 20" preserveAspectRatio="none" role="img" aria-label=${`${title} ${last}`}>${steps.map(
        (step, i) => {
          const bucket = [...step.buckets.values()].findIndex((n) => n >= quantile * step.count)
          const height = (20 * (bucket + 1)) / step.buckets.size
          return html`<rect x=${maxSamples - steps.length + i + 0.1} width=".8" y=${20 - height} height=${height}><title>${percentile(step, quantile)} (${count(step.count)} requests)</title></rect>`
        },
      )}</svg>
      <small><span>3 minutes ago</span><span>now</span></small></figure>`
  })}</div>`
}

/** Parses the per-route latency histograms in the /metrics output, busiest route first. */
function parseRoutes(text) {
  const routes = new Map()
  for (const [, kind, labels, value] of text.matchAll(
    /^trellis_http_request_duration_seconds_(bucket|count)\{(.*)\} (\S+)$/gm,
  )) {
    const {
      method,
      route,
      class: status,
      le,
    } = Object.fromEntries(
      [...labels.matchAll(/(\w+)="((?:[^"\\]|\\.)*)"/g)].map(([, name, value]) => [name, value]),
    )
    const key = method + ' ' + route
    if (!routes.has(key))
      routes.set(key, { method, route, count: 0, clientErrors: 0, failed: 0, buckets: new Map() })
    const r = routes.get(key),
      n = Number(value)
    if (kind === 'bucket') r.buckets.set(le, (r.buckets.get(le) ?? 0) + n)
    else {
      r.count += n
      if (status === '4xx') r.clientErrors += n
      if (status === '5xx') r.failed += n
    }
  }
  return [...routes.values()]
    .filter((r) => !r.route.startsWith('/portal'))
    .sort((a, b) => b.count - a.count)
}

/** Draws a latency histogram. */
function Histogram({ buckets, count: all }) {
  const cumulative = [...buckets.values()],
    largest = Math.max(...cumulative.map((n, i) => n - (cumulative[i - 1] ?? 0)))
  return html`<svg class="spread" viewBox="0 0 ${cumulative.length} 10" preserveAspectRatio="none" role="img" aria-label=${`Latency of ${count(all)} requests`}>
    ${[...buckets].map(([le, n], i) => {
      const height = (10 * (n - (cumulative[i - 1] ?? 0))) / largest
      return (
        height > 0 &&
        html`<rect x=${i + 0.1} width=".8" y=${10 - height} height=${height}><title>${le === '+Inf' ? 'over 10 s' : 'up to ' + duration(Number(le))}: ${count(n - (cumulative[i - 1] ?? 0))}</title></rect>`
      )
    })}
  </svg>`
}

/** Returns the formatted upper bound of the histogram bucket that contains the quantile. */
function percentile({ buckets, count }, quantile) {
  const [le] = [...buckets].find(([, n]) => n >= quantile * count) ?? []
  return le === '+Inf' ? 'over 10 s' : duration(Number(le))
}
