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
/** @import { State } from './ui.js' */

const path = '/system/cluster/moves'
const tones = { moved: 'good', done: 'good', aborted: 'warn' }

export const percent = (fraction) => `${Math.round(100 * fraction)}%`

/** Offers to move the heaviest applications of saturated partitions, unless they are dedicated. */
export function MoveButtons({ partitions, move }) {
  const buttons = ({ partition, heaviest = [], dedicatedTo }) =>
    heaviest
      .filter(({ application }) => application !== dedicatedTo)
      .map(
        ({ application }) =>
          html`<button onClick=${() => move({ application, from: partition })}>Move ${application}</button>`,
      )
  return html`<p>${partitions.flatMap(buttons)}</p>`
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
  /** @type {State<{partition: number, utilization: number, dedicatedTo?: string}[]>} */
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
