// The parts of the cluster page that move applications between partitions.

import { request } from './api.js'
import { FormDialog } from './manage.js'
import {
  html,
  usePolling,
  useRequest,
  useState,
  Badge,
  Button,
  Card,
  Field,
  Loaded,
  Table,
  Time,
  size,
} from './ui.js'

const path = '/system/cluster/moves'
const tones = { moved: 'good', done: 'good', aborted: 'warn' }

export const percent = (fraction) => `${Math.round(100 * fraction)}%`

/** Names the saturated partitions, and offers to move their heaviest applications. */
export function Saturation({ partitions, move }) {
  const application = (p, a) =>
    html`<li>${a.application}: ${percent(a.share)} of the work ${
      a.application === p.dedicatedTo
        ? '(already in a dedicated partition)'
        : html`<button onClick=${() => move({ application: a.application, from: p.partition })}>Move ${a.application}</button>`
    }</li>`
  return partitions
    .filter((p) => p.saturated)
    .map(
      (p) => html`<div class="problem">
        <span role="alert">Partition ${p.partition} is saturated, so its writes wait for each other.</span>
        ${p.heaviest && html`<ul>${p.heaviest.map((a) => application(p, a))}</ul>`}
      </div>`,
    )
}

/** Lists the moves, newest first. If draft is set, it also displays the dialog that starts one. */
export function Moves({ partitions, draft, setDraft }) {
  const loaded = useRequest(path)
  usePolling(2000, loaded.reload)
  const cancel = (m) =>
    m.state === 'copying' &&
    html`<${Button} class="plain" confirm=${`Cancel the move? ${m.application} stays in partition ${m.from}.`}
      action=${() => request('DELETE', `${path}/${m.id}`).then(loaded.reload)}>Cancel move<//>`
  const columns = [
    ['Move', (m) => m.id],
    ['Application', (m) => m.application],
    ['Partition', (m) => `${m.from} to ${m.to}`],
    ['State', (m) => html`<${Badge} tone=${tones[m.state]}>${m.state}<//> ${m.error}`],
    ['Copied', (m) => `${m.percent}% (${size(m.bytes)})`, 'end'],
    ['Attempts', (m) => m.attempts, 'end'],
    ['Started', (m) => html`<${Time} at=${m.started} />`],
    ['', cancel, 'end'],
  ]
  return html`<${Card} title="Moves" description="An application serves requests while it moves to another partition."
      actions=${html`<button onClick=${() => setDraft({})}>Move an application</button>`}>
      <${Loaded} of=${loaded}>${({ data }) => html`<${Table} rows=${[...data].reverse()} columns=${columns} empty="No application has been moved." />`}<//>
    <//>
    ${draft && html`<${MoveDialog} ...${draft} partitions=${partitions} started=${loaded.reload} close=${() => setDraft()} />`}`
}

function MoveDialog({ application, from, partitions, started, close }) {
  // The options must not change while the user chooses one.
  const [targets] = useState(partitions.filter((p) => p.partition !== 0 && p.partition !== from))
  const describe = (p) =>
    `Partition ${p.partition} (${percent(p.utilization)} utilized${p.dedicatedTo ? `, dedicated to ${p.dedicatedTo}` : ''})`
  const start = async ({ application, to }) => {
    await request('POST', path, { body: { application: application.trim(), to: Number(to) || to } })
    started()
  }
  return html`<${FormDialog} title="Move an application" button="Start move" action=${start} close=${close}>
    <${Field} label="Application" name="application" defaultValue=${application} placeholder="organization/application" required />
    <${Field} label="Target" hint="A new partition cannot be removed later.">
      <select name="to">
        <option value="new">A new, dedicated partition</option>
        ${targets.map((p) => html`<option value=${p.partition}>${describe(p)}</option>`)}
      </select>
    <//>
  <//>`
}
