// The counters page, which plots each counter over time.

import { count, html, useRequest, useState, Card, Field, Loaded, PageHeader, Time } from './ui.js'

// Each range is [resolution, bucket width in milliseconds, number of buckets].
const timeRanges = {
  'last hour': ['minute', 60e3, 60],
  'last day': ['half_hour', 18e5, 48],
  'last month': ['day', 864e5, 30],
  'last year': ['week', 6048e5, 52],
}

export function Counters({ path }) {
  const names = useRequest(path + '/counters')
  const [span, setSpan] = useState('last day')
  const [filter, setFilter] = useState('')
  return html`<${PageHeader} title="Counters"
      description="Counters are incremented by your events and by the server." />
    <${Card}><small>Posting <code>{"timestamp": 0, "counters": {"sold": 3}}</code> to <code>/events</code> adds 3 to <code>sold</code>.</small>
    <div class="row">
      <${Field} label="Time range"><select value=${span} onChange=${(e) => setSpan(e.target.value)}>${Object.keys(timeRanges).map((s) => html`<option>${s}</option>`)}</select><//>
      <${Field} label="Filter by name" type="search" value=${filter} onInput=${(e) => setFilter(e.target.value)} />
    </div><//>
    <${Loaded} of=${names}>${({ data }) =>
      html`<div class="plots">${data
        .filter((name) => name.includes(filter))
        .sort((a, b) => a.startsWith('application.') - b.startsWith('application.'))
        .slice(0, 24)
        .map(
          (name) => html`<${Plot} key=${name} path=${path} name=${name} span=${span} />`,
        )}</div>`}<//>`
}

/** Draws one counter as a bar chart. */
function Plot({ path, name, span }) {
  const [resolution, bucketMillis, bucketCount] = timeRanges[span]
  const first = Math.floor(Date.now() / bucketMillis) - bucketCount + 1
  const loaded = useRequest(path + '/counters', {
    counter: name,
    resolution,
    start_time: first * bucketMillis,
  })
  const values = new Map(
    (loaded.data?.counters?.[0]?.values ?? []).map((v) => [
      Math.round(v.timestamp / bucketMillis) - first,
      v.value,
    ]),
  )
  const largest = Math.max(1, ...values.values()),
    sum = [...values.values()].reduce((a, b) => a + b, 0)
  return html`<figure><figcaption>${name} <b>${count(sum)}</b></figcaption>
    <svg viewBox="0 0 ${bucketCount} 20" preserveAspectRatio="none" role="img" aria-label=${`${name}: ${count(sum)} in the ${span}, maximum ${count(largest)}`}>
      ${[...values].map(([i, value]) => value > 0 && html`<rect x=${i + 0.1} width=".8" y=${20 - (20 * value) / largest} height=${(20 * value) / largest}><title>${new Date((first + i) * bucketMillis).toLocaleString()}: ${count(value)}</title></rect>`)}
    </svg>
    <small><${Time} at=${first * bucketMillis} /><span>now</span></small></figure>`
}
