// The past runs and the queued calls of an application's functions.

import { request } from './api.js'
import {
  count,
  html,
  usePolling,
  useRequest,
  useState,
  Badge,
  Button,
  Dialog,
  Loaded,
  Snippet,
  Table,
  Time,
} from './ui.js'
import { Choice, DeleteButton, Details, PagedList } from './manage.js'
/** @import { State } from './ui.js' */

/**
 * The log of one run of a function.
 * @typedef {object} FunctionRun
 * @property {string} id
 * @property {string} function
 * @property {string} node
 * @property {number} time
 * @property {number} durationMs
 * @property {string} outcome
 * @property {string} [error]
 * @property {string} [stack]
 */

const maxRuns = 200
const tones = { ok: 'good', rejected: 'warn', retrying: 'warn', failed: 'bad', overloaded: 'bad' }
const badge = (state) => html`<${Badge} tone=${tones[state]}>${state}<//>`
const duration = (run) => `${count(Math.round(run.durationMs))} ms`

/** Lists the newest runs of the named function, or of all functions if name is empty. */
export function FunctionLog({ path, functions, name, select }) {
  const loaded = useRequest(path, { function: name, limit: maxRuns })
  const [text, setText] = useState('')
  const [live, setLive] = useState(true)
  /** @type {State<FunctionRun>} */
  const [selected, setSelected] = useState()
  usePolling(3000, () => live && !selected && loaded.reload())
  const names = new Set(['', ...functions.map((fn) => fn.name), '_email', name])
  const matches = (run) =>
    [
      run.id,
      run.function,
      run.caller,
      run.outcome,
      run.error,
      ...run.console.map((line) => line.text),
    ]
      .join('\n')
      .toLowerCase()
      .includes(text.trim().toLowerCase())
  const columns = [
    ['Function', (run) => html`<button class="plain row-title">${run.function}</button>`],
    ['Outcome', (run) => badge(run.outcome)],
    ['Time', (run) => html`<${Time} at=${run.time} />`],
    ['Caller', (run) => run.caller],
    ['Duration', duration, 'end'],
    ['Output', (run) => html`<code>${run.error ?? run.console[0]?.text}</code>`],
  ]
  const list = ({ data, unreachable }) => html`
    ${unreachable?.length > 0 && html`<p class="notice">The runs on these nodes are missing: ${unreachable.join(', ')}.</p>`}
    <${Table} rows=${data.filter(matches).reverse()} columns=${columns} open=${setSelected}
      empty=${text ? 'No matching runs.' : 'No runs yet.'} />
    <p class="quiet">Covers the newest ${maxRuns} runs. Restarting a node clears its log.</p>`
  return html`<div class="list-filters">
      <input type="search" aria-label="Filter runs" placeholder="Filter by outcome, caller or output"
        value=${text} onInput=${(e) => setText(e.target.value)} />
      <${Choice} label="Function" value=${name} select=${select}
        options=${[...names].map((name) => [name, name || 'All functions'])} />
      <button aria-pressed=${live} onClick=${() => setLive(!live)}>Live</button>
    </div>
    <${Loaded} of=${loaded}>${list}<//>
    ${selected && html`<${Run} run=${selected} close=${() => setSelected()} />`}`
}

export function Run({ run, close }) {
  const details = {
    Outcome: badge(run.outcome),
    Time: html`<${Time} at=${run.time} />`,
    Caller: run.caller,
    Duration: duration(run),
    Attempts: run.attempts,
    Node: run.node,
    'Run ID': html`<code>${run.id}</code>`,
  }
  const output = run.console.map(({ level, text }) => `${level}: ${text}`).join('\n')
  return html`<${Dialog} drawer title=${run.function} close=${close}>
    <${Details} of=${details} />
    ${run.error && html`<h3>Error</h3><${Snippet} code=${[run.error, run.stack].join('\n')} />`}
    <h3>Console</h3>
    ${output ? html`<${Snippet} code=${output} />` : html`<p class="quiet">No output.</p>`}
  <//>`
}

/** Lists, retries and deletes queued calls. */
export function CallQueue({ path }) {
  const [state, setState] = useState('')
  const states = { '': 'All states', waiting: 'Waiting', retrying: 'Retrying', failed: 'Failed' }
  const retry = ({ id }) => html`<${Button} key=${id} class="plain"
    action=${() => request('POST', `${path}/${id}/retry`)}>Retry now<//>`
  const actions = (call) => html`${call.state !== 'waiting' && retry(call)}
    <${DeleteButton} path="${path}/${call.id}"
      confirm="Delete this call of ${call.function}? It will not run.">Delete<//>`
  const columns = [
    ['Function', (call) => html`<code>${call.function}</code>`],
    ['State', (call) => badge(call.state)],
    ['Due', (call) => call.state !== 'failed' && html`<${Time} at=${call.due} />`],
    ['Attempts', (call) => call.attempts],
    ['Last error', (call) => call.lastError, 'wrap'],
    ['', actions, 'end'],
  ]
  const list = ({ data, cursor }) => html`<${Table} rows=${data} columns=${columns}
    empty=${cursor ? 'No calls on this page.' : `No ${state || 'queued'} calls.`} />`
  return html`<div class="list-filters">
      <${Choice} label="State" options=${Object.entries(states)} value=${state} select=${setState} />
      <small>Triggers, scheduled calls and emails wait here, and are retried if they fail.</small>
    </div>
    <${PagedList} poll path=${path} query=${{ state }}>${list}<//>`
}
